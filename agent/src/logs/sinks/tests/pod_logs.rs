//! The copies of the output of pods.

use super::*;
use crate::driver::pods::ContainerName;

fn start_pod(folder: &Folder) -> (PathBuf, ContainerName) {
    let dir = folder.data.path().join(POD_LOGS).join("shop@1.main");
    fs::create_dir_all(&dir).unwrap();
    let [namespace, pod, name] = ["default", "web-0", "main"].map(str::to_owned);
    let container = ContainerName { namespace, pod, name };
    LogLabel::write_for_pod(&dir, &key("shop"), "1", &container).unwrap();
    (dir, container)
}

#[test]
fn sink_gets_the_lines_of_pods_only_while_it_asks_for_them() {
    let mut folder = Folder::new();
    let (dir, _) = start_pod(&folder);
    let mut log = RotatedLog::open(&dir, LogStream::Stdout, &folder.limits).unwrap();
    let mut reader = folder.reader("first");
    let cases = [(None, vec![]), (Some(true), vec!["line", "line"]), (Some(false), vec![])];
    for (pods, lines) in cases {
        folder.order.sink.pods = pods.into();
        log.append(b"line\n", CREATED_MS + 1);
        assert_eq!(folder.send(&mut reader), lines, "{pods:?}");
    }
}

#[test]
fn lines_of_a_pod_are_masked_and_outlast_it_and_its_agent() {
    let folder = Folder::new();
    let (dir, container) = start_pod(&folder);
    let mut log = RotatedLog::open(&dir, LogStream::Stdout, &folder.limits).unwrap();
    log.append(b"is open-sesame\n", CREATED_MS + 1);
    let mut reader = folder.reader("first");
    let source = folder.batch(&mut reader, 100).records[0].source.clone().unwrap();
    assert_eq!((source.container.as_ref(), source.stream), (Some(&container), ""));
    assert_eq!(folder.send(&mut reader), ["is ***"]);

    log.append(b"second\n", CREATED_MS + 2);
    assert_eq!(folder.send(&mut reader), ["second"]);
    // An agent in a new pod has no positions. Further lines may have the time of the last one.
    assert_eq!(folder.send(&mut folder.reader("second")), ["second"]);

    log.append(b"last\n", CREATED_MS + 3);
    let driver: Arc<dyn crate::driver::Driver> =
        Arc::new(crate::drivers::fake::FakeHost::new().driver());
    PodCollectors::default().follow(BTreeMap::new(), &driver, folder.data.path());
    assert!(!dir.exists());
    let (data, job) = (folder.data.path(), naming::job_id(&key("shop")).unwrap());
    let is_kept = |resuming: &[JobId]| {
        let sink = PositionFiles::new(data, &folder.order.id, "second").load();
        crate::logs::sinks::pods::delete_sent(data, &[sink], resuming).unwrap();
        data.join(FORMER_POD_LOGS).join("shop@1.main").exists()
    };
    assert!(is_kept(&[]));
    assert_eq!(folder.send(&mut folder.reader("second")), ["last"]);
    assert!(folder.send(&mut folder.reader("second")).is_empty());
    assert!(is_kept(&[job]) && !is_kept(&[]));
    assert!(folder.send(&mut folder.reader("second")).is_empty(), "no loss is reported");
}
