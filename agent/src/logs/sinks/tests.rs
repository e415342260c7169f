//! Tests with real log files, and with servers on loopback.

mod otlp;
mod pod_logs;
mod servers;

use guard::logs::{LogStream, RotatedLog};
use guard::spec::LogLimits;
use model::{JobKey, LogSinkType, Slot};
use tempfile::TempDir;

use super::batch::Batch;
use super::label::LogLabel;
use super::lines::LineRules;
use super::positions::PositionFiles;
use super::reader::LogReader;
use super::*;
use crate::driver::JobId;
use crate::host::naming::{self, JOBS};

/// The creation of the sink.
const CREATED_MS: u64 = 1_700_000_000_000;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn key(deployment: &str) -> JobKey {
    JobKey {
        tenant: name("acme"),
        deployment: name(deployment),
        cluster: name("north"),
        application: name("web"),
        slot: Slot::Partition(0),
    }
}

/// Each job has a password. The host lacks that of the deployment `locked`.
fn masks() -> Masks {
    let mask = identity::Mask::of(&[Secret::new(b"open-sesame".to_vec())]);
    Arc::new(move |job: &JobId| (!job.as_str().starts_with("locked.")).then(|| mask.clone()))
}

fn order(kind: LogSinkType, address: &str) -> SinkOrder {
    let sink = LogSink {
        kind,
        address: address.to_owned(),
        credentials: None,
        ca: String::new(),
        selector: Default::default(),
        metered: false,
        deployments: Default::default(),
        headers: Default::default(),
        secret_headers: Default::default(),
        streams: Default::default(),
        pods: Some(true).into(),
    };
    let (id, created_at) = ("central@7-0".to_owned(), Timestamp(CREATED_MS));
    SinkOrder { id, name: name("central"), sink, keys: Vec::new(), created_at }
}

/// An agent's folder. Times are in ms after the creation of the sink.
struct Folder {
    data: TempDir,
    limits: LogLimits,
    order: SinkOrder,
}

impl Folder {
    fn new() -> Self {
        let order = order(LogSinkType::Otlp, "http://localhost:1/v1/logs");
        Self { data: tempfile::tempdir().unwrap(), limits: LogLimits::default(), order }
    }

    fn dir(&self, folder: &str, deployment: &str) -> PathBuf {
        self.data.path().join(folder).join(naming::job_id(&key(deployment)).unwrap().as_str())
    }

    fn start(&self, deployment: &str, version: &str, at_ms: u64) {
        let dir = self.dir(JOBS, deployment);
        fs::create_dir_all(&dir).unwrap();
        LogLabel::write(&dir, &key(deployment), version, CREATED_MS + at_ms).unwrap();
    }

    fn write(&self, deployment: &str, stream: LogStream, bytes: &[u8], at_ms: i64) {
        let mut log = RotatedLog::open(&self.dir(JOBS, deployment), stream, &self.limits).unwrap();
        log.append(bytes, CREATED_MS.saturating_add_signed(at_ms));
    }

    fn print(&self, deployment: &str, text: &str, at_ms: i64) {
        self.write(deployment, LogStream::Stdout, text.as_bytes(), at_ms);
    }

    fn remove(&self, deployment: &str) {
        let kept = self.dir(FORMER_LOGS, deployment);
        removed(fs::remove_dir_all(&kept)).unwrap();
        fs::create_dir_all(kept.parent().unwrap()).unwrap();
        fs::rename(self.dir(JOBS, deployment), kept).unwrap();
    }

    fn bring_back(&self, deployment: &str, at_ms: u64) {
        fs::rename(self.dir(FORMER_LOGS, deployment), self.dir(JOBS, deployment)).unwrap();
        self.start(deployment, "1", at_ms);
    }

    fn reader(&self, boot_id: &str) -> LogReader {
        let files = PositionFiles::new(self.data.path(), &self.order.id, boot_id);
        LogReader::open(self.data.path(), &name("acme"), files, masks())
    }

    fn batch(&self, reader: &mut LogReader, at_ms: u64) -> Batch {
        let rules = LineRules { bytes_max: 10_000, now_ms: CREATED_MS + at_ms };
        reader.next_batch(&self.order, rules, 1 << 20).unwrap()
    }

    /// Confirms the next batch, and returns its lines.
    fn send(&self, reader: &mut LogReader) -> Vec<String> {
        let batch = self.batch(reader, 100);
        reader.confirm(&batch, 0);
        texts(&batch)
    }
}

fn texts(batch: &Batch) -> Vec<String> {
    batch.records.iter().map(|record| String::from_utf8_lossy(&record.text).into_owned()).collect()
}

#[test]
fn lines_since_the_creation_come_oldest_first_with_their_times_and_versions() {
    let folder = Folder::new();
    folder.start("shop", "1.0", 0);
    folder.start("sign", "7", 0);
    folder.print("shop", "before the sink\n", -5);
    folder.print("shop", "one\n", 1);
    folder.print("sign", "two\r\n", 2);
    folder.write("shop", LogStream::Stderr, b"three\n", 3);
    folder.start("shop", "1.1", 4);
    folder.print("shop", "four\n", 4);
    let mut reader = folder.reader("first");
    let batch = folder.batch(&mut reader, 100);
    assert_eq!(texts(&batch), ["one", "two", "three", "four"]);
    let origins = batch.records.iter().map(|record| {
        let source = record.source.as_deref().unwrap();
        (record.time_ms - CREATED_MS, source.version.as_str(), source.stream)
    });
    let expected =
        [(1, "1.0", "stdout"), (2, "7", "stdout"), (3, "1.0", "stderr"), (4, "1.1", "stdout")];
    assert_eq!(origins.collect::<Vec<_>>(), expected);
    assert_eq!(folder.send(&mut reader).len(), 4, "unconfirmed lines come again");

    folder.start("late", "1", 5);
    folder.print("late", "the clock was set back\n", -1_000);
    assert_eq!(folder.send(&mut reader), ["the clock was set back"]);
}

#[test]
fn clock_that_was_set_back_hides_no_line_from_a_new_sink() {
    let folder = Folder::new();
    let sent_after = |lines: &[(&str, i64)], boot_id: &str| {
        lines.iter().for_each(|(text, at_ms)| folder.print("shop", &format!("{text}\n"), *at_ms));
        folder.send(&mut folder.reader(boot_id))
    };
    folder.start("shop", "1", 0);
    let lines = [("old", -9), ("old", -9_000), ("old", -5), ("maybe new", -8_000)];
    assert_eq!(sent_after(&lines, "first"), ["maybe new"]);
    // No position was synced, so the sink begins anew.
    let lines = [("new", 1), ("a", -7_003), ("b", -7_002), ("c", -7_001), ("d", -7_000)];
    assert_eq!(sent_after(&lines, "second"), ["maybe new", "new", "a", "b", "c", "d"]);
}

#[test]
fn only_logs_of_this_tenant_and_the_named_deployments_are_sent() {
    let mut folder = Folder::new();
    folder.order.sink.deployments = [name("shop"), name("other"), name("task")].into();
    folder.start("shop", "1", 0);
    folder.start("sign", "1", 0);
    let foreign = JobKey { tenant: name("beta"), ..key("other") };
    for deployment in ["other", "task"] {
        fs::create_dir_all(folder.dir(JOBS, deployment)).unwrap();
    }
    LogLabel::write(&folder.dir(JOBS, "other"), &foreign, "1", 0).unwrap();
    for deployment in ["shop", "sign", "other", "task"] {
        folder.print(deployment, &format!("{deployment}\n"), 1);
    }
    assert_eq!(folder.send(&mut folder.reader("first")), ["shop"]);
}

#[test]
fn unfinished_line_waits_and_long_line_is_split() {
    let folder = Folder::new();
    folder.start("shop", "1", 0);
    let mut reader = folder.reader("first");
    folder.print("shop", "hal", 1);
    assert!(folder.send(&mut reader).is_empty());
    folder.print("shop", &format!("f\n{}\nlast words", "x".repeat(15_000)), 2);
    let lengths: Vec<usize> = folder.send(&mut reader).iter().map(String::len).collect();
    assert_eq!(lengths, [4, 10_000, 5_000]);
    assert_eq!(texts(&folder.batch(&mut reader, 61_000)), ["last words"]);
}

#[test]
fn rotation_that_overtakes_the_position_is_reported_once() {
    let mut folder = Folder::new();
    folder.limits = LogLimits { file_bytes_max: 8, files_max: 2 };
    folder.start("shop", "1", 0);
    let mut reader = folder.reader("first");
    folder.print("shop", "line 01\n", 1);
    assert_eq!(folder.send(&mut reader), ["line 01"]);
    folder.print("shop", "line 02\n", 2);
    assert_eq!(folder.send(&mut reader), ["line 02"], "a rotation alone is no gap");
    folder.print("shop", "line 03\nline 04\nline 05\n", 3);
    let lines = folder.send(&mut reader);
    assert!(lines[0].starts_with("[muster: lines are missing"), "{lines:?}");
    assert_eq!(lines[1..], ["line 04", "line 05"]);
    assert!(folder.send(&mut reader).is_empty());
}

#[test]
fn secret_is_masked_also_across_records_and_lines_wait_for_their_mask() {
    let folder = Folder::new();
    let mut reader = folder.reader("first");
    for deployment in ["shop", "locked"] {
        folder.start(deployment, "1", 0);
        folder.print(deployment, "with open-sesame\r\nthen open-s", 1);
    }
    let mut send = || {
        let batch = folder.batch(&mut reader, 100_000);
        reader.confirm(&batch, 0);
        Vec::from_iter(batch.records.into_iter().map(|own| String::from_utf8(own.text).unwrap()))
    };
    assert_eq!(send(), ["with ***", "then ***"]);
    folder.print("shop", "esame again\n", 2);
    assert_eq!(send(), ["*** again"]);
}

#[test]
fn log_of_a_removed_job_is_finished_and_its_next_one_begins_anew() {
    let folder = Folder::new();
    folder.start("shop", "1", 0);
    let mut reader = folder.reader("first");
    folder.print("shop", "one\n", 1);
    assert_eq!(folder.send(&mut reader), ["one"]);
    folder.print("shop", "two", 2);
    folder.remove("shop");
    folder.start("shop", "1", 3);
    folder.print("shop", "three, longer than the first log\n", 4);
    assert_eq!(folder.send(&mut reader), ["two", "three, longer than the first log"]);
    assert!(folder.send(&mut reader).is_empty());

    // This replaces the first log, which is sent.
    folder.print("shop", "never sent\n", 5);
    folder.remove("shop");
    assert_eq!(texts(&folder.batch(&mut reader, 100)), ["never sent"]);
    fs::remove_dir_all(folder.dir(FORMER_LOGS, "shop")).unwrap();
    let lines = folder.send(&mut reader);
    assert!(lines.len() == 1 && lines[0].contains("its log was deleted"), "{lines:?}");
    assert!(folder.send(&mut reader).is_empty());
}

#[test]
fn log_of_a_job_that_returns_is_sent_once() {
    let folder = Folder::new();
    folder.start("shop", "1", 0);
    let mut reader = folder.reader("first");
    folder.print("shop", "one\n", 1);
    folder.remove("shop");
    assert_eq!(folder.send(&mut reader), ["one"]);
    assert!(folder.send(&mut reader).is_empty());
    folder.bring_back("shop", 2);
    folder.print("shop", "two\n", 2);
    assert_eq!(folder.send(&mut reader), ["two"]);
    folder.remove("shop");
    assert!(folder.send(&mut reader).is_empty());

    // The job comes and goes between two rounds.
    folder.bring_back("shop", 3);
    folder.print("shop", "three\n", 3);
    folder.remove("shop");
    assert_eq!(folder.send(&mut folder.reader("first")), ["three"]);
}

#[test]
fn job_that_returns_sends_no_lines_from_before_the_sink() {
    let folder = Folder::new();
    fs::create_dir_all(folder.dir(JOBS, "shop")).unwrap();
    folder.print("shop", "before the sink\n", -5);
    folder.remove("shop");
    let mut reader = folder.reader("first");
    assert!(folder.send(&mut reader).is_empty());
    folder.bring_back("shop", 1);
    folder.print("shop", "one\n", 2);
    assert_eq!(folder.send(&mut reader), ["one"]);
}

#[test]
fn log_is_not_read_while_its_files_move() {
    let folder = Folder::new();
    folder.start("shop", "1", 0);
    let mut reader = folder.reader("first");
    folder.print("shop", "one\n", 1);
    assert_eq!(folder.send(&mut reader), ["one"]);
    folder.print("shop", "two\n", 2);
    let (from, to) = (folder.dir(JOBS, "shop"), folder.dir(FORMER_LOGS, "shop"));
    fs::create_dir_all(&to).unwrap();
    for file in [LOG_LABEL, "stdout.0.times", "stdout.0"] {
        fs::rename(from.join(file), to.join(file)).unwrap();
        assert_eq!(folder.send(&mut reader).len(), usize::from(file == "stdout.0"), "{file}");
    }
}

#[test]
fn restart_repeats_nothing_and_power_cut_loses_nothing() {
    let folder = Folder::new();
    folder.start("shop", "1", 0);
    let mut reader = folder.reader("first");
    folder.print("shop", "one\n", 1);
    folder.send(&mut reader);
    reader.sync().unwrap();
    folder.print("shop", "two\n", 2);
    folder.send(&mut reader);
    assert!(folder.send(&mut folder.reader("first")).is_empty());

    let log = fs::OpenOptions::new().write(true).open(folder.dir(JOBS, "shop").join("stdout.0"));
    log.unwrap().set_len(4).unwrap();
    folder.print("shop", "after the boot\n", 3);
    assert_eq!(folder.send(&mut folder.reader("second")), ["after the boot"]);
}

#[test]
fn positions_of_a_few_former_sinks_are_kept() {
    let folder = Folder::new();
    folder.start("shop", "1", 0);
    folder.print("shop", "one\n", 1);
    assert_eq!(folder.send(&mut folder.reader("first")), ["one"]);
    let sinks = folder.data.path().join(LOG_SINKS);
    write_orders(&sinks, &[]).unwrap();
    folder.print("shop", "two\n", 2);
    write_orders(&sinks, std::slice::from_ref(&folder.order)).unwrap();
    assert_eq!(folder.send(&mut folder.reader("first")), ["two"]);

    for number in 0..FORMER_FILES_MAX {
        fs::write(sinks.join(format!("other@{number}-0.json")), "{}").unwrap();
    }
    write_orders(&sinks, &[]).unwrap();
    assert_eq!(fs::read_dir(&sinks).unwrap().count(), FORMER_FILES_MAX);
}

#[tokio::test]
async fn orders_outlast_a_restart_and_a_new_sink_has_its_own_positions() {
    let (folder, mut forwarding) = (Folder::new(), LogSinks::default());
    let (data, host) = (folder.data.path(), servers::host(&folder));
    let sent = |uid: &str, age_ms| {
        let spec = Some(api::convert::log_sink::to_proto(&folder.order.sink));
        let (name, uid) = ("central".to_owned(), uid.to_owned());
        v1::LogSinkOrders {
            sinks: vec![v1::LogSinkOrder { name, uid, spec, keys: Vec::new(), age_ms }],
        }
    };
    let mut accept = async |sent: v1::LogSinkOrders| {
        let orders = forwarding.orders_of(sent, Timestamp(CREATED_MS + 50));
        forwarding.follow(orders, &host);
        forwarding.save(data).await;
        LogSinks::saved_orders(data).await
    };
    assert_eq!(accept(sent("7-0", 50)).await, std::slice::from_ref(&folder.order));
    assert_eq!(accept(sent("7-0", 9_000)).await[0].created_at, Timestamp(CREATED_MS));
    let again = accept(sent("9-0", 10)).await;
    assert_eq!((again[0].id.as_str(), again[0].created_at.0), ("central@9-0", CREATED_MS + 40));
    assert_eq!(SinkOrder::of(sent("../x", 0).sinks.remove(0), Timestamp(0)), None);
}
