//! Deltas between layers in memory. The agent's tests unpack them.

use super::{matches::without_versions, *};
use crate::Digest;
use std::{collections::BTreeMap, fs, io::Read, path::Path};

type Files = BTreeMap<String, Vec<u8>>;

/// Bytes that do not compress.
fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let digests =
        std::iter::successors(Some(Digest::of(&[seed])), |last| Some(Digest::of(last.as_bytes())));
    let mut noise = Vec::new();
    digests.take(bytes.div_ceil(32)).for_each(|digest| noise.extend(digest.as_bytes()));
    noise
}

fn layer(files: &Files) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, &content[..]).unwrap();
    }
    archive.into_inner().unwrap()
}

/// The delta from the second of two base layers.
fn delta(old: &Files, new: &Files) -> Option<Vec<u8>> {
    delta_in((Format::First, true), old, new)
}

fn delta_in((format, has_time): (Format, bool), old: &Files, new: &Files) -> Option<Vec<u8>> {
    let folder = tempfile::tempdir().unwrap();
    let [old_path, new_path] = ["old", "new"].map(|name| folder.path().join(name));
    fs::write(&old_path, layer(old)).and_then(|()| fs::write(&new_path, layer(new))).unwrap();
    let (spool, mut delta) = (tempfile::tempfile().unwrap(), Vec::new());
    let [new_layer, old_layer] = [new_path, old_path].map(Source::Layer);
    let is_worth = make(
        (&new_layer, &[None, Some(old_layer)]),
        (format, &|| has_time),
        &spool,
        &mut delta,
        &|| Ok(()),
    );
    is_worth.unwrap().then_some(delta)
}

fn applied(old: &Files, delta: &[u8]) -> io::Result<Vec<u8>> {
    let open = |number, path: &Path| {
        let found = old.get(path.to_str().unwrap()).filter(|_| number == 1);
        Ok(io::Cursor::new(found.ok_or(io::ErrorKind::NotFound)?))
    };
    let mut plain = Vec::new();
    DeltaReader::new(delta, open)?.read_to_end(&mut plain).map(|_| plain)
}

fn files<const COUNT: usize>(all: [(&str, Vec<u8>); COUNT]) -> Files {
    all.map(|(path, content)| (path.to_owned(), content)).into()
}

fn edited(mut content: Vec<u8>) -> Vec<u8> {
    let middle = content.len() / 2;
    content.splice(middle..middle + 10, *b"a longer line than before");
    content
}

#[test]
fn moved_changed_and_renamed_files_cost_little() {
    let part = |seed| noise(seed, 100_000);
    let old = files([
        ("a", part(1)),
        ("bin/app", part(2)),
        ("lib/ssl-3.1.so", part(3)),
        ("gone", part(4)),
    ]);
    let new = files([
        ("moved/a", part(1)),
        ("bin/app", edited(part(2))),
        ("lib/ssl-3.12.so", edited(part(3))),
        ("new", noise(5, 1_000)),
    ]);
    let made = delta(&old, &new).unwrap();
    assert!(made.len() < 2_000, "{}", made.len());
    assert!(applied(&old, &made).unwrap() == layer(&new));
    assert_eq!(delta(&old, &new), Some(made), "another node makes the same bytes");
}

#[test]
fn file_beyond_a_segment_is_patched_in_windows() {
    let large = noise(1, Format::First.source_bytes_max() + Format::First.new_bytes_max() / 2);
    let shifted = edited([&noise(2, 100_000), &large[..]].concat());
    let (old, new) = (files([("model", large)]), files([("model", shifted)]));
    let made = delta(&old, &new).unwrap();
    assert!(made.len() < 130_000, "{}", made.len());
    assert!(applied(&old, &made).unwrap() == layer(&new));
}

#[test]
fn many_files_take_several_plans() {
    let all = (0..1_000).map(|number| (format!("{}/{number}", "deep/".repeat(500)), number));
    let all: Files = all
        .map(|(path, number)| (path.replace("//", "/"), format!("{number:2000}").into()))
        .collect();
    assert!(applied(&all, &delta(&all, &all).unwrap()).unwrap() == layer(&all));
}

#[test]
fn layer_with_other_content_gets_no_delta() {
    let old = files([("app", noise(1, 100_000))]);
    assert_eq!(delta(&old, &files([("app", noise(2, 100_000))])), None);
    assert_eq!(delta(&old, &files([("other", vec![0; 100_000])])), None);
}

#[test]
fn cut_delta_and_short_old_file_are_errors() {
    let old = files([("kept", noise(1, 5_000)), ("changed", noise(2, 5_000))]);
    let made =
        delta(&old, &files([("kept", noise(1, 5_000)), ("changed", edited(noise(2, 5_000)))]))
            .unwrap();
    (0..made.len()).for_each(|end| drop(applied(&old, &made[..end]).unwrap_err()));
    for path in old.keys() {
        let mut damaged = old.clone();
        damaged.get_mut(path).unwrap().pop();
        assert!(applied(&damaged, &made).unwrap_err().to_string().contains("an old file"));
    }
}

#[test]
fn versions_and_hashes_do_not_count_in_a_name() {
    for (one, other) in [
        ("usr/lib/python3.11/os.py", "usr/lib/python3.12/os.py"),
        ("static/main.ab12cd.js", "static/main.9f0e11.js"),
    ] {
        assert_eq!(without_versions(one), without_versions(other));
    }
    assert_ne!(without_versions("bin/add"), without_versions("bin/dd"));
}

#[test]
fn program_whose_addresses_have_shifted_is_patched_in_the_second_format() {
    let program = [&b"\x7fELF"[..], &noise(1, 2_000_000)].concat();
    let mut shifted = edited(program.clone());
    shifted.iter_mut().skip(4).step_by(24).for_each(|byte| *byte = byte.wrapping_add(16));
    let (old, new) = (files([("app", program)]), files([("app", shifted)]));
    let [first, mut second] =
        Format::ALL.map(|format| delta_in((format, true), &old, &new).unwrap());
    assert!(second.len() < first.len() / 3, "{} and {}", first.len(), second.len());
    assert!(first.starts_with(b"muster delta 1"), "the first format");
    assert!(applied(&old, &second).unwrap() == layer(&new));
    let hurried = delta_in((Format::Second, false), &old, &new).unwrap();
    assert!(hurried.len() > second.len() && applied(&old, &hurried).unwrap() == layer(&new));

    let header = second.windows(8).position(|bytes| bytes == PATCH_MARK).unwrap() + 8;
    second[header..header + 8].fill(0xff);
    assert!(applied(&old, &second).unwrap_err().to_string().contains("beyond its limit"));
}
