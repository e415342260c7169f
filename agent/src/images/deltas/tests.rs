//! The choice of bases, and deltas between generated layers.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;

use artifact::container::ImageProcess;
use proptest::prelude::*;
use tar::{EntryType, Header};

use super::*;
use crate::images::layer::{ATTRIBUTE, unpack};

/// An image whose layers each have a number and a size in MB.
fn image(layers: &[(u8, u64)]) -> DescribedImage {
    let layers = layers.iter().map(|&(number, size)| DescribedLayer {
        packed: Digest([number; 32]),
        size_bytes: size << 20,
        diff_id: artifact::Digest::from_bytes([number; 32]),
        name: number.to_string(),
        keeps_archive: false,
    });
    DescribedImage { layers: layers.collect(), process: ImageProcess::default() }
}

#[test]
fn bases_are_the_same_layer_or_the_replaced_ones_of_the_previous_version() {
    let old =
        [image(&[(1, 30), (2, 90)]), image(&[(1, 30), (3, 900), (4, 5), (5, 1)]), image(&[(6, 5)])];
    let names = |new: DescribedImage, at, previous: usize| {
        let bases = bases_of(&new, at, old.get(previous), old.iter());
        Vec::from_iter(bases.iter().map(|base| base.name.clone()))
    };
    let web = || image(&[(1, 30), (13, 900), (14, 5), (15, 1)]);
    assert_eq!(names(web(), 2, 1), ["4", "5"]);
    assert_eq!(names(web(), 1, 1), ["3", "4", "5"]);
    assert_eq!(names(image(&[(11, 30), (3, 900)]), 1, 9), ["3"]);
    assert!(names(web(), 1, 9).is_empty(), "another job's image is no base");
    assert!(names(image(&[(6, 5), (7, 5)]), 1, 2).is_empty());
}

/// An entry: its kind, the seed of its content, an edit of that, and its owner.
type Entry = (u8, u8, u8, u8);

fn layer(entries: &BTreeMap<(u8, u8), Entry>) -> Vec<u8> {
    let (mut archive, mut last_file) = (tar::Builder::new(Vec::new()), None);
    // This file makes every delta worth its while.
    let common = ((9, 9), (0, 9, 0, 0));
    for ((folder, name), (kind, seed, edit, owner)) in entries.clone().into_iter().chain([common]) {
        let (mut header, mut path) = (Header::new_gnu(), format!("v{folder}/{name}"));
        let blocks = (0..=u32::from(seed) * 150)
            .map(|at| artifact::Digest::of(format!("{seed} {at}").as_bytes()));
        let mut content: Vec<u8> = blocks.flat_map(|block| *block.as_bytes()).collect();
        content.splice(5..5, vec![edit; usize::from(edit)]);
        header.set_mode(0o600 + u32::from(owner));
        header.set_uid(u64::from(owner));
        header.set_mtime(u64::from(edit));
        match (kind, &last_file) {
            (1, _) => path = format!("v{folder}/.wh.{name}"),
            (2, _) => header.set_entry_type(EntryType::Directory),
            (3 | 4, Some(target)) => {
                header.set_entry_type(if kind == 3 { EntryType::Symlink } else { EntryType::Link });
                header.set_link_name(target).unwrap();
            }
            _ => {
                let key = format!("{ATTRIBUTE}user.note");
                archive.append_pax_extensions([(&*key, &[b'a' + edit][..])]).unwrap();
                last_file = Some(path.clone());
            }
        }
        content.retain(|_| last_file.as_ref() == Some(&path));
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, &content[..]).unwrap();
    }
    archive.into_inner().unwrap()
}

/// All that a container sees of the entries of a layer.
fn tree(root: &Path) -> BTreeMap<PathBuf, String> {
    let inside = |folder: PathBuf| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let described = inside(root.to_owned()).flat_map(inside).map(|path| {
        let own = fs::symlink_metadata(&path).unwrap();
        let content =
            own.is_file().then(|| (artifact::Digest::of(&fs::read(&path).unwrap()), own.mtime()));
        let (target, note) = (fs::read_link(&path).ok(), xattr::get(&path, "user.note").ok());
        let text = format!("{:?}", (own.mode(), own.uid(), own.nlink(), content, target, note));
        (path.strip_prefix(root).unwrap().to_owned(), text)
    });
    described.collect()
}

fn entries() -> impl Strategy<Value = BTreeMap<(u8, u8), Entry>> {
    prop::collection::btree_map((0..3_u8, 0..4_u8), (0..9_u8, 0..3_u8, 0..3_u8, 0..3_u8), 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn delta_gives_the_same_tree_as_the_layer(old in entries(), new in entries()) {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let (old, new) = (layer(&old), layer(&new));
        for (name, bytes) in [("old", &old), ("new", &new)] {
            fs::write(at(name).with_extension("tar"), bytes).unwrap();
            unpack(&bytes[..], &artifact::Digest::of(bytes), &at(name), &[]).unwrap();
        }
        let (spool, delta) = (tempfile::tempfile().unwrap(), File::create(at("delta")).unwrap());
        let source = |name| artifact::delta::Source::Layer(at(name));
        let layers = (&source("new.tar"), &[Some(source("old.tar"))][..]);
        prop_assert!(artifact::delta::make(layers, (Format::Second, &|| true), &spool, delta, &|| Ok(())).unwrap());
        let plain = applied(File::open(at("delta")).unwrap(), &[at("old")]).unwrap();
        unpack(plain, &artifact::Digest::of(&new), &at("patched"), &[]).unwrap();
        prop_assert_eq!(tree(&at("patched")), tree(&at("new")));
    }
}
