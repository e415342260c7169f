//! Exchanges that a power cut or a failed rename interrupts.

use super::*;
use crate::volumes::{
    VolumeInventory,
    tests::{Host, key},
};

const CLUSTER: &str = "data/acme/db/north";
/// Two volumes that are replaced, one that is new, and one that is removed.
const NAMES: [&str; 4] = ["db/north/a", "db/north/b", "db/north/new", "db/north/gone"];

fn prepare(purpose: Purpose) -> (Host, Vec<Filling>, Exchange) {
    let old = ["a", "b", "gone"].map(|name| format!("{CLUSTER}/+named/{name}/old"));
    let host = Host::with(&old.each_ref().map(String::as_str));
    let fillings = NAMES.map(|name| {
        let new = (name != "db/north/gone").then(|| host.store.temporary().unwrap().keep());
        if let Some(folder) = &new {
            fs::create_dir(folder).and_then(|()| fs::write(folder.join("new"), "")).unwrap();
        }
        Filling { key: key(name), driver: None, new }
    });
    (host, fillings.into(), Exchange { purpose, revision: Revision(9), replace: true })
}

/// Each volume with its file.
fn contents(host: &Host) -> String {
    let files = host.names().into_iter().map(|name| {
        let file = fs::read_dir(host.folder(&name)).unwrap().next().unwrap().unwrap().file_name();
        format!("{}:{}", name.trim_start_matches("db/north/"), file.display())
    });
    Vec::from_iter(files).join(" ")
}

#[tokio::test]
async fn start_after_a_power_cut_finds_all_new_volumes() {
    let kept = " replaced-9-a:old replaced-9-b:old replaced-9-gone:old";
    for purpose in [Purpose::Import, Purpose::Restore] {
        for renames in 0..=7 {
            let (host, all, terms) = prepare(purpose);
            let (root, mut trash) = (host.root.path(), Vec::new());
            let intent = host.store.plan(&all, terms, &mut trash).unwrap();
            write_json(&root.join(CLUSTER).join(INTENT), &intent).unwrap();
            let steps = intent.moves.iter().flat_map(|one| {
                let new = one.new.iter().map(|new| (new, &one.folder));
                [(&one.folder, &one.aside)].into_iter().chain(new)
            });
            steps.take(renames).for_each(|(from, to)| shift(root, from, to).unwrap());

            let next = std::sync::Arc::new(VolumeStore::new(root.to_owned(), Vec::new()));
            next.hold(&root.join(CLUSTER).join("pg/0@7-0")).await.unwrap();
            assert_eq!(contents(&host), format!("a:new b:new new:new{kept}"), "{renames} renames");
            assert_eq!(next.mark(&key(NAMES[1])).unwrap().revision, Revision(9));
            assert_eq!(
                next.has_restored(&root.join(CLUSTER), Revision(9)),
                purpose == Purpose::Restore
            );
            assert!(!root.join(CLUSTER).join(INTENT).exists());
        }
    }
}

#[tokio::test]
async fn claim_is_filled_after_a_power_cut_without_kubernetes() {
    use crate::volumes::claims::{Claims, testing::FakeClaims};
    let (host, mut all, terms) = prepare(Purpose::Restore);
    let (root, claims) = (host.root.path(), FakeClaims::of(&host.store));
    all[0].key = key("db/north/db/0/claim:shop/data");
    let folder = claims.create(&all[0].key, FakeClaims::DEFINITION).unwrap().folder.unwrap();
    fs::write(folder.join("old"), "").unwrap();
    let mut trash = Vec::new();
    let intent = host.store.plan(&all[..1], terms, &mut trash).unwrap();
    write_json(&root.join(CLUSTER).join(INTENT), &intent).unwrap();
    intent.moves[0].forward(root).unwrap();
    fs::write(folder.join("half"), "").unwrap();

    let next = std::sync::Arc::new(VolumeStore::new(root.to_owned(), Vec::new()));
    next.hold(&root.join(CLUSTER).join("db/0@7-0")).await.unwrap();
    let names = fs::read_dir(&folder).unwrap().map(|file| file.unwrap().file_name());
    assert_eq!(Vec::from_iter(names), ["new"]);
}

#[test]
fn failed_rename_brings_all_old_volumes_back() {
    let (host, all, terms) = prepare(Purpose::Restore);
    let mut intent = host.store.plan(&all, terms, &mut Vec::new()).unwrap();
    // A folder cannot be moved into itself.
    intent.moves[3].aside = intent.moves[3].folder.join("inside");
    write_json(&host.root.path().join(CLUSTER).join(INTENT), &intent).unwrap();
    assert!(host.store.settle_all());
    assert_eq!(contents(&host), "a:old b:old gone:old");
    assert!(!host.store.has_restored(&host.root.path().join(CLUSTER), Revision(9)));
}

#[tokio::test]
async fn exchange_that_cannot_end_bars_only_its_deployment_and_keeps_its_folders() {
    let host = Host::with(&[&format!("{CLUSTER}/{INTENT}"), "data/+tmp/earlier-0/new"]);
    let (root, store) = (host.root.path(), std::sync::Arc::new(host.store));
    let error = store.hold(&root.join(CLUSTER).join("pg/0")).await.unwrap_err();
    assert!(error.to_string().contains(INTENT), "{error}");
    store.hold(&root.join("data/acme/web/north/web/0")).await.unwrap();
    store.remove_remains();
    assert!(root.join("data/+tmp/earlier-0/new").exists());
}

#[test]
fn kept_data_has_a_valid_name_of_its_own() {
    let long = format!("db/north/pg/0/{}/Ü+x", "d".repeat(46));
    for name in ["db/north/data", "db/north/pg/0", &long] {
        let names = [1, 2].map(|number| key(name).id.kept_name(Revision(9), number));
        assert_ne!(names[0], names[1]);
        assert!(
            names
                .iter()
                .all(|own| model::VolumeId::Named(model::Name::new(own).unwrap()).is_replaced())
        );
    }
}
