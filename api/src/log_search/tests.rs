//! Tests of searches.

use super::*;

fn search(text: &str) -> v1::LogSearch {
    v1::LogSearch { text: text.to_owned(), ..Default::default() }
}

fn matches(search: &v1::LogSearch, line: &str, written_at_ms: Option<u64>, size: usize) -> bool {
    let mut filter = LineFilter::of(search).unwrap();
    filter.begin(written_at_ms);
    line.as_bytes().chunks(size).any(|piece| filter.push(piece) == Verdict::Matches)
}

#[test]
fn text_is_found_in_any_case_and_through_colours_wherever_pieces_end() {
    let lines = [
        "\x1b[1;31mERROR\x1b[0m order 4711\n",
        "\x1b]0;title\x07ZWÖLF\x1b(B ΟΔΟΣ\n",
        "a.*b\n",
        "no end",
    ];
    for size in [1, 2, 3, 5, 8, 100] {
        let found = |text| {
            Vec::from_iter((0..4).filter(|at| matches(&search(text), lines[*at], None, size)))
        };
        for (text, line) in [("error Order", 0), ("zwölf οδος", 1), (".*", 2), ("END", 3)] {
            assert_eq!(found(text), [line], "{text}, {size} bytes at a time");
        }
        assert!(found("31").is_empty() && found("title").is_empty(), "{size} bytes at a time");
    }
}

#[test]
fn range_has_its_beginning_but_not_its_end() {
    let range = v1::LogSearch { since: time_at(2), until: time_at(4), ..search("") };
    let found = [Some(1), Some(2), Some(3), Some(4), None].map(|ms| matches(&range, "a\n", ms, 9));
    assert_eq!(found, [false, true, true, false, true]);
}

#[test]
fn long_line_is_searched_up_to_the_limit() {
    for (before, is_found) in [(LINE_BYTES_MAX - 3, true), (LINE_BYTES_MAX - 2, false)] {
        let long = format!("{}hit and more\n", "x".repeat(before));
        assert_eq!(matches(&search("hit"), &long, None, 60_000), is_found);
    }
}

#[test]
fn invalid_searches_name_their_field() {
    let time = time_at(5);
    for (search, field) in [
        (search(&"x".repeat(TEXT_BYTES_MAX + 1)), "text"),
        (search("two\nlines"), "text"),
        (v1::LogSearch { since: time, until: time, ..search("") }, "until"),
        (v1::LogSearch { newest: Some(NEWEST_MAX + 1), ..search("") }, "newest"),
    ] {
        assert_eq!(LineFilter::of(&search).unwrap_err().field, field);
    }
}

#[test]
fn mark_survives_its_text() {
    let mark = Mark([(3, u64::MAX), (0, 7)]);
    assert_eq!(Mark::parse(&mark.to_string()), Some(mark));
    for text in ["", "1.2.3", "1.2.3.4.5", "1.2.3.x", "1.2.3.-4"] {
        assert_eq!(Mark::parse(text), None, "{text}");
    }
}
