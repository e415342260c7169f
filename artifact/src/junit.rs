//! Test results in JUnit XML, and their changes between two runs.
//!
//! The format has no standard. `testcase` elements count, however they are nested, and so does the error of a whole
//! suite. The numbers that suites state are ignored.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use quick_xml::{
    Reader,
    escape::unescape,
    events::{BytesStart, Event},
};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap};

/// Characters that are kept of a message, and of each part of a name.
const TEXT_MAX: usize = 300;
/// Innermost suites that are part of a test's name.
const SUITES_MAX: usize = 4;

/// The result of a test, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names say it")]
pub enum TestStatus {
    Passed,
    Skipped,
    Failed,
    Error,
}

/// The difference to the previous run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names say it")]
pub enum TestChange {
    Unchanged,
    Regressed,
    Recovered,
    Added,
    Removed,
}

/// One test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestCase {
    /// Its suites, class and name.
    pub name: String,
    /// Its result.
    pub status: TestStatus,
    /// `Added` until it is compared.
    pub change: TestChange,
    /// The beginning of its message.
    pub message: String,
}

/// A file that cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct JunitError {
    line: usize,
    why: String,
}

/// Reads the tests of a file. Other XML has none.
///
/// # Errors
/// When the XML is broken or incomplete.
pub fn read(bytes: &[u8]) -> Result<Vec<TestCase>, JunitError> {
    let text = decoded(bytes);
    let mut reader = Reader::from_str(&text);
    reader.config_mut().expand_empty_elements = true;
    reader.config_mut().allow_dangling_amp = true;
    cases(&mut reader).map_err(|why| {
        let before = text.bytes().take(reader.buffer_position().try_into().unwrap_or(0));
        JunitError { line: before.filter(|it| *it == b'\n').count() + 1, why: line(&why) }
    })
}

fn cases(reader: &mut Reader<&[u8]>) -> Result<Vec<TestCase>, String> {
    let (mut all, mut suites, mut depth) = (Vec::new(), Vec::new(), 0_usize);
    let (mut open, mut is_of_suite) = (None::<TestCase>, false);
    // The text of a result without the attribute `message`.
    let mut text: Option<String> = None;
    loop {
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(tag) => {
                depth += 1;
                match (tag.local_name().into_inner(), &mut open) {
                    ("testsuite", _) => suites.push(attribute(&tag, "name")),
                    ("testcase", _) => all.extend(open.replace(case(&tag, &suites))),
                    // Node.js adds the expected failure of an unfinished test.
                    ("skipped", Some(case)) if attribute(&tag, "type") == "todo" => {
                        case.status = TestStatus::Skipped;
                        all.extend(open.take());
                    }
                    // Ant writes this for a class that cannot be loaded.
                    (name @ ("error" | "failure"), None) if !suites.is_empty() => {
                        let (status, message) = (status_of(name), attribute(&tag, "message"));
                        text = message.is_empty().then(String::new);
                        let name = suites[suites.len().saturating_sub(SUITES_MAX)..].join(" / ");
                        (open, is_of_suite) = (
                            Some(TestCase { name, status, change: TestChange::Added, message }),
                            true,
                        );
                    }
                    (name, Some(case)) if status_of(name) > case.status => {
                        (case.status, case.message) = (status_of(name), attribute(&tag, "message"));
                        text = case.message.is_empty().then(String::new);
                    }
                    _ => {}
                }
            }
            Event::End(tag) => {
                depth = depth.saturating_sub(1);
                if let (Some(case), Some(text)) = (&mut open, text.take()) {
                    case.message = line(&text);
                }
                match tag.local_name().into_inner() {
                    "testsuite" => drop(suites.pop()),
                    "testcase" => all.extend(open.take()),
                    "error" | "failure" if std::mem::take(&mut is_of_suite) => {
                        all.extend(open.take())
                    }
                    _ => {}
                }
            }
            Event::Text(part) => text.iter_mut().for_each(|it| it.push_str(&part)),
            Event::CData(part) => text.iter_mut().for_each(|it| it.push_str(&part)),
            Event::GeneralRef(name) => {
                text.iter_mut().for_each(|it| it.push_str(&unescaped(&format!("&{};", &*name))))
            }
            Event::Eof if depth > 0 => return Err("the file ends inside an element".to_owned()),
            Event::Eof => return Ok(all),
            _ => {}
        }
    }
}

/// The result that an element of a test stands for. Those of earlier tries, such as `flakyFailure`, stand for none.
fn status_of(element: &str) -> TestStatus {
    match element {
        "skipped" => TestStatus::Skipped,
        "failure" => TestStatus::Failed,
        "error" => TestStatus::Error,
        _ => TestStatus::Passed,
    }
}

fn case(tag: &BytesStart<'_>, suites: &[String]) -> TestCase {
    let mut parts = suites[suites.len().saturating_sub(SUITES_MAX)..].to_vec();
    parts.extend([attribute(tag, "classname"), attribute(tag, "name")]);
    parts.retain(|part| !part.is_empty());
    parts.dedup();
    // GoogleTest and CTest mark disabled tests this way.
    let is_off = matches!(attribute(tag, "status").as_str(), "notrun" | "disabled");
    let status = if is_off { TestStatus::Skipped } else { TestStatus::Passed };
    TestCase { name: parts.join(" / "), status, change: TestChange::Added, message: String::new() }
}

fn attribute(tag: &BytesStart<'_>, name: &str) -> String {
    tag.try_get_attribute(name)
        .ok()
        .flatten()
        .map(|it| line(&unescaped(&it.value)))
        .unwrap_or_default()
}

fn unescaped(text: &str) -> Cow<'_, str> {
    unescape(text).unwrap_or(text.into())
}

/// The beginning of a text as one line without control characters.
fn line(text: &str) -> String {
    text.trim().chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Decodes by byte order mark, else by declaration, else as UTF-8 or Windows-1252.
fn decoded(bytes: &[u8]) -> Cow<'_, str> {
    let head = String::from_utf8_lossy(&bytes[..bytes.len().min(100)]);
    let label = head
        .split_once("?>")
        .and_then(|(it, _)| it.split_once("encoding")?.1.split(['"', '\'']).nth(1));
    let encoding = match (bytes, label.and_then(|it| Encoding::for_label(it.as_bytes()))) {
        ([b'<', 0, ..], _) => UTF_16LE,
        ([0, b'<', ..], _) => UTF_16BE,
        // A declaration that reads as ASCII is not UTF-16, whatever it says.
        (_, Some(declared)) => declared.output_encoding(),
        _ if std::str::from_utf8(bytes).is_ok() => UTF_8,
        _ => WINDOWS_1252,
    };
    encoding.decode(bytes).0
}

/// Marks each test's change, and adds the removed ones. Tests of equal names get numbers.
pub fn compare(mut now: Vec<TestCase>, before: Vec<TestCase>) -> Vec<TestCase> {
    let before = before.into_iter().filter(|it| it.change != TestChange::Removed);
    let mut before: BTreeMap<_, _> = before.map(|it| (it.name.clone(), it)).collect();
    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    for case in &mut now {
        let number = *seen.entry(case.name.clone()).and_modify(|it| *it += 1).or_insert(1);
        if number > 1 {
            case.name = format!("{} #{number}", case.name);
        }
        case.change = match before.remove(&case.name).map(|it| it.status >= TestStatus::Failed) {
            None => TestChange::Added,
            Some(false) if case.status >= TestStatus::Failed => TestChange::Regressed,
            Some(true) if case.status == TestStatus::Passed => TestChange::Recovered,
            Some(_) => TestChange::Unchanged,
        };
    }
    now.extend(before.into_values().map(|it| TestCase { change: TestChange::Removed, ..it }));
    now
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &[u8]) -> Vec<String> {
        read(bytes)
            .unwrap()
            .iter()
            .map(|it| format!("{} {:?} {}", it.name, it.status, it.message))
            .collect()
    }

    #[test]
    fn tests_are_found_in_nested_suites_and_several_roots() {
        let text = r#"<?xml version="1.0"?><testsuites tests="99"><testsuite name="a"><testsuite name="b">
            <testcase classname="b" name="x &amp; y"><flakyFailure/><system-out>a & b</system-out></testcase>
            <testcase name="both"><failure message="no"/><error>1 &lt; 2<![CDATA[ <testcase/>]]></error></testcase>
            </testsuite><testcase name="off" status="notrun"/></testsuite></testsuites>
            <?xml version="1.0"?><testsuite><testcase name='s'><skipped message="a&#10;b"/></testcase></testsuite>"#;
        let expected = [
            "a / b / x & y Passed ",
            "a / b / both Error 1 < 2 <testcase/>",
            "a / off Skipped ",
            "s Skipped a b",
        ];
        assert_eq!(lines(text.as_bytes()), expected);
        assert_eq!(
            lines(b"<testcase name='t'><skipped type='todo'/><failure/></testcase>"),
            ["t Skipped "]
        );
        assert!(lines(b"<coverage/>").is_empty());
        assert_eq!(read(b"<testsuite>\n<testcase/>").unwrap_err().line, 2);
    }

    #[test]
    fn encodings_are_recognised() {
        let text = |label: &str| {
            format!("<?xml version='1.0' encoding='{label}'?><testcase name='größe'/>")
        };
        let marked = format!("\u{feff}{}", text("utf-8"));
        for bytes in [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text("UTF-16").encode_utf16().flat_map(u16::to_be_bytes).collect(),
            WINDOWS_1252.encode(&text("ISO-8859-1")).0.to_vec(),
            WINDOWS_1252.encode(&text("")).0.to_vec(),
            text("utf-16").into_bytes(),
            marked.into_bytes(),
        ] {
            assert_eq!(lines(&bytes), ["größe Passed "]);
        }
    }

    #[test]
    fn error_of_a_whole_suite_counts() {
        let text = "<testsuite name='pay'><error>no class</error><testcase name='a'><error message='b'/></testcase></testsuite>";
        assert_eq!(lines(text.as_bytes()), ["pay Error no class", "pay / a Error b"]);
    }

    #[test]
    fn each_test_is_compared_with_the_previous_run() {
        use TestChange::*;
        let run = |tests: &[(&str, &str)]| {
            let tests = tests
                .iter()
                .map(|(name, result)| format!("<testcase name='{name}'><{result}/></testcase>"));
            read(tests.collect::<String>().as_bytes()).unwrap()
        };
        let first =
            compare(run(&[("a", "ok"), ("a", "ok"), ("b", "error"), ("c", "ok")]), Vec::new());
        let second =
            compare(run(&[("a", "ok"), ("a", "failure"), ("b", "ok"), ("d", "ok")]), first);
        assert_eq!(
            second.iter().map(|it| it.change).collect::<Vec<_>>(),
            [Unchanged, Regressed, Recovered, Added, Removed]
        );
        assert_eq!(compare(run(&[("c", "ok")]), second)[0].change, Added);
    }
}
