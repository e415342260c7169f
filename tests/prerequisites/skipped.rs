//! Ends `cargo test` with the list of the tests that were skipped.
#![expect(clippy::print_stdout, reason = "the list is this program's output")]

use std::{collections::BTreeSet, fs};

fn main() {
    // A test runner asks for the tests of this program, and there are none.
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let path = prerequisites::list_path();
    let Ok(list) = fs::read_to_string(&path) else { return println!("no test was skipped") };
    let lines: BTreeSet<&str> = list.lines().collect();
    println!("skipped tests, which did not run although they show as ok:");
    for line in lines {
        println!("  {line}");
    }
    drop(fs::remove_file(path));
}
