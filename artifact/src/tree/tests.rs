//! Paths stay inside the tree, and files are packed as from a disk.

use super::*;
use crate::{ImageLimits, app_image, chart::PackagedChart, content::PackedContent};
use std::{fs, io::Cursor, os::unix::fs::PermissionsExt};

const POINTER: &str = "version https://git-lfs.example.com/spec/v1\noid sha256:00\nsize 9\n";

/// A loaded tree. `->TARGET` is a link, and `submodule` is one.
fn tree(entries: &[(&str, &str)]) -> Tree {
    let mut tree = Tree::new(1 << 20);
    for (path, text) in entries {
        let entry = match text.strip_prefix("->") {
            Some(target) => Entry::Link(target.to_owned()),
            None if *text == "submodule" => Entry::Submodule,
            None => {
                Entry::File { bytes: text.to_string().into(), executable: text.starts_with("#!") }
            }
        };
        tree.insert(path, entry).unwrap();
    }
    tree.mark_loaded("");
    tree
}

fn find(tree: &Tree, path: &str) -> Result<String, TreeError> {
    Reader::new(tree).find(path).map(|place| place.path)
}

#[test]
fn paths_and_links_resolve_only_inside_the_tree() {
    let tree = tree(&[
        ("a/b/file", ""),
        ("near", "->a/b"),
        ("root", "->/a"),
        ("up", "->../a"),
        ("self", "->self"),
        ("module", "submodule"),
    ]);
    for (path, found) in [
        ("./near/file", Ok("a/b/file".to_owned())),
        ("near/..", Ok("a".to_owned())),
        ("a/..", Ok(String::new())),
        ("near/none", Err(TreeError::NotFound("a/b/none".into()))),
        ("/a", Err(TreeError::Escapes("/a".into()))),
        ("root/b", Err(TreeError::Escapes("root".into()))),
        ("up", Err(TreeError::Escapes("up".into()))),
        ("self", Err(TreeError::Loop("self".into()))),
        ("module/file", Err(TreeError::Submodule("module".into()))),
    ] {
        assert_eq!(find(&tree, path), found, "{path}");
    }
}

#[test]
fn a_path_that_is_not_loaded_is_not_taken_for_a_missing_one() {
    let mut tree = Tree::new(4);
    tree.insert("a/b/link", Entry::Link("../c".into())).unwrap();
    tree.mark_loaded("a/b");
    for (path, wanted) in [("a/b/link", "a/c"), ("a/b/..", "a"), ("d/../a/b", "d")] {
        assert_eq!(find(&tree, path), Err(TreeError::NotLoaded(vec![wanted.into()])));
    }
    assert_eq!(tree.insert("e", Entry::Link("f".into())), Err(TreeError::TooLarge(4)));
    assert!(matches!(tree.insert("a/../e", Entry::Submodule), Err(TreeError::BadPath(_))));
}

#[test]
fn links_cannot_multiply_the_files_of_a_chart_without_bound() {
    let mut entries = vec![("0/Chart.yaml".to_owned(), String::new())];
    for level in 0..12 {
        entries.push((format!("{}/file", level + 1), String::new()));
        entries
            .extend((0..9).map(|link| (format!("{level}/{link}"), format!("->../{}", level + 1))));
    }
    let entries: Vec<_> =
        entries.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
    let error = |tree: Tree| NamedFiles::image(&Reader::new(&tree), "0").unwrap_err();
    assert_eq!(error(tree(&entries)), TreeError::TooMany);
    let mutual = tree(&[("0/Chart.yaml", ""), ("0/there", "->../1"), ("1/back", "->../0")]);
    assert_eq!(error(mutual), TreeError::Loop("1/back".into()));
}

#[test]
fn submodules_and_pointers_are_never_packed() {
    for marker in ["Chart.yaml", "application.json", "other.yaml"] {
        for text in ["submodule", POINTER] {
            let tree = tree(&[(format!("web/{marker}").as_str(), ""), ("web/a.json", text)]);
            let reader = Reader::new(&tree);
            for found in [NamedFiles::image(&reader, "web"), NamedFiles::content(&reader, "web")] {
                assert!(matches!(found, Err(TreeError::Submodule(_) | TreeError::LfsPointer(_))));
            }
        }
    }
}

#[test]
fn a_tree_and_a_disk_give_the_same_digests() {
    let files = [("application.json", "{}"), ("a/package.exe.x86_64", "#!"), ("a.b/c", "c")];
    let root = tempfile::tempdir().unwrap();
    let mode = |path: &str, mode| {
        fs::set_permissions(root.path().join(path), fs::Permissions::from_mode(mode)).unwrap();
    };
    for (path, text) in files {
        fs::create_dir_all(root.path().join(parent(path))).unwrap();
        fs::write(root.path().join(path), text).unwrap();
        mode(parent(path), 0o755);
        mode(path, if text == "#!" { 0o755 } else { 0o644 });
    }
    let (plain, limits) = (tree(&files), ImageLimits::default());
    let image = NamedFiles::image(&Reader::new(&plain), "").unwrap();
    let image = image.files().map(|(path, bytes)| (path, &bytes[..])).collect();
    let on_disk = app_image::pack(root.path(), &mut Cursor::new(Vec::new()), &limits).unwrap();
    assert_eq!(Digest::of(&app_image::pack_files(&image, &limits).unwrap()), on_disk.digest);

    std::os::unix::fs::symlink("/dev/stdout", root.path().join("log")).unwrap();
    let linked = tree(&[&files[..], &[("log", "->/dev/stdout")][..]].concat());
    for path in ["", "a.b/c"] {
        let content = NamedFiles::content(&Reader::new(&linked), path).unwrap();
        let place = root.path().join(path);
        assert_eq!(content.pack_content().unwrap(), PackedContent::of_path(&place).unwrap());
        // The umask of a checkout does not count.
        mode("application.json", 0o664);
        assert_eq!(
            NamedFiles::on_disk(&place, NamedFiles::content).unwrap().digest(),
            content.digest()
        );
    }
}

#[test]
fn a_chart_has_to_pass_the_checks_of_helm() {
    const ABOUT: &str = r#"{"name": "web", "version": "v1.2", "dependencies": [{"name": "db"}]}"#;
    let json = |text: &str| -> Result<Vec<String>, String> { Ok(vec![text.to_owned()]) };
    let package = |more: &[(&str, &str)]| {
        let tree = tree(&[&[("Chart.yaml", ABOUT)][..], more].concat());
        let files = NamedFiles::image(&Reader::new(&tree), "").unwrap();
        PackagedChart::of_folder(&files, &json).map(drop).map_err(|error| error.to_string())
    };
    let vendored = ("charts/any/Chart.yaml", r#"{"name": "db", "version": "1.0.0"}"#);
    package(&[vendored, ("charts/.keep", "")]).unwrap();
    for (other, words) in [
        ((".helmignore", "charts/"), "\"db\" is not in charts/"),
        ((".helmignore", "!keep.txt"), "Chart.yaml is missing"),
        (("charts/README.md", ""), "charts/README.md/Chart.yaml is missing"),
        (("charts/db.tgz", "text"), "charts/db.tgz cannot be read"),
        (("values.schema.json", "{"), "not valid JSON"),
        (("Chart.yaml", r#"{"name": "../web", "version": "1"}"#), "`name`"),
        (("Chart.yaml", r#"{"name": "web", "version": "1.2.3.4"}"#), "`version`"),
    ] {
        let message = package(&[vendored, other]).unwrap_err();
        assert!(message.contains(words), "{message}");
    }
}
