//! Tables for people, in the style of kubectl: three spaces between columns, no lines.

use crate::render::Column;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets::NOTHING};
use serde_json::Value;

/// Columns with free text, which may be cut. Names, addresses and ids are never cut, because people copy them.
const TEXTS: [&str; 15] = [
    "CHANGE",
    "STATUS",
    "DETAIL",
    "EVENT",
    "DESCRIPTION",
    "PROBLEM",
    "REASON",
    "MESSAGE",
    "COMMENT",
    "SUBJECT",
    "NOTE",
    "LABELS",
    "WAITS FOR",
    "NEXT",
    "LAST ERROR",
];

/// Columns that a narrow terminal shows too, as it does the first one and those with free text.
const ESSENTIAL: [&str; 14] = [
    "NAME", "HOST", "STATE", "PHASE", "CONTACT", "HEALTH", "RESOURCE", "BY", "ACTION", "OUTCOME",
    "RESULT", "PLAN", "DIGEST", "RUNNING",
];

/// Free text keeps at least this many characters.
const TEXT_MIN: usize = 24;

/// Space between two columns.
const GAP: u16 = 3;

/// The headings and the cells of rows.
pub(super) fn cells_of(
    columns: &[Column],
    rows: &[Value],
) -> (Vec<&'static str>, Vec<Vec<String>>) {
    let row = |row| columns.iter().map(|column| (column.cell)(row)).collect();
    (columns.iter().map(|column| column.header).collect(), rows.iter().map(row).collect())
}

/// A table that can be made narrower.
pub(super) struct Cells<'a> {
    headings: Vec<&'a str>,
    rows: Vec<Vec<String>>,
}

impl<'a> Cells<'a> {
    pub(super) fn new(headings: &[&'a str], mut rows: Vec<Vec<String>>) -> Self {
        for row in &mut rows {
            row.resize(headings.len().max(row.len()), String::new());
            for cell in row {
                *cell = super::visible(&super::plain(cell));
            }
        }
        Self { headings: headings.to_vec(), rows }
    }

    /// Hides columns from the right and cuts free text, until the lines fit. Returns the hidden headings.
    pub(super) fn fit(&mut self, width: usize) -> Vec<&'a str> {
        let mut hidden = Vec::new();
        for cell in self.rows.iter_mut().flatten().filter(|cell| cell.starts_with("image/sha256:"))
        {
            *cell = format!("image/{}", super::short_digest(&cell["image/".len()..].into()));
        }
        while line_width(&self.widths(TEXT_MIN)) > width {
            let is_kept = |heading: &&str| TEXTS.contains(heading) || ESSENTIAL.contains(heading);
            let last = self.headings.iter().rposition(|heading| !is_kept(heading));
            let Some(at) = last.filter(|at| *at > 0) else { break };
            hidden.insert(0, self.headings.remove(at));
            for row in &mut self.rows {
                row.remove(at);
            }
        }
        self.cut_texts(width);
        hidden
    }

    /// Cuts free text as little as the width allows.
    pub(super) fn cut_texts(&mut self, width: usize) {
        let whole = self.widths(usize::MAX);
        let line = |room: &usize| {
            let cut = whole.iter().zip(&self.headings);
            let cut = cut
                .map(|(own, heading)| if TEXTS.contains(heading) { *own.min(room) } else { *own });
            line_width(&cut.collect::<Vec<_>>())
        };
        let room = (TEXT_MIN / 2..=width).rfind(|room| line(room) <= width).unwrap_or(TEXT_MIN);
        for row in &mut self.rows {
            let texts = row.iter_mut().zip(&self.headings).filter(|(_, own)| TEXTS.contains(own));
            for (cell, _) in texts {
                cut(cell, room);
            }
        }
    }

    /// The width of each column, if free text has at most `room` characters.
    fn widths(&self, room: usize) -> Vec<usize> {
        let width = |(at, heading): (usize, &&str)| {
            let widest = self.rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
            if TEXTS.contains(heading) { widest.min(room) } else { widest }.max(heading.len())
        };
        self.headings.iter().enumerate().map(width).collect()
    }

    pub(super) fn text(self, with_headings: bool) -> String {
        cells(with_headings.then_some(self.headings), self.rows.into_iter())
    }
}

/// Cuts a text to `room` characters, and marks the cut.
pub(super) fn cut(text: &mut String, room: usize) {
    if text.chars().count() > room {
        *text = text.chars().take(room.saturating_sub(1)).chain(['…']).collect();
    }
}

fn line_width(columns: &[usize]) -> usize {
    columns.iter().sum::<usize>() + usize::from(GAP) * columns.len().saturating_sub(1)
}

/// Formats finished cells as a table. Each row is one line, whatever text its cells have.
pub(crate) fn cells(
    headings: Option<Vec<&str>>,
    rows: impl Iterator<Item = Vec<String>>,
) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_content_arrangement(ContentArrangement::Disabled);
    if let Some(headings) = headings {
        table.set_header(headings);
    }
    for row in rows {
        table.add_row(row.iter().map(|cell| super::visible(cell).replace(['\n', '\t'], " ")));
    }
    let last = table.column_count().saturating_sub(1);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, if index == last { 0 } else { GAP }));
        column.set_cell_alignment(CellAlignment::Left);
    }
    let mut text = String::new();
    for line in table.to_string().lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs() -> Cells<'static> {
        let row = |name: &str, detail: &str| {
            [name, "RUNNING", "10.0.0.1:8080", detail, "5m"].map(str::to_owned).to_vec()
        };
        let rows = vec![row("shop/north/web/0", &"x".repeat(90)), row("b", "up")];
        Cells::new(&["JOB", "PHASE", "ADDRESS", "DETAIL", "AGE"], rows)
    }

    #[test]
    fn table_columns_are_aligned() {
        let rows = [["a-long-name", "up"], ["b", "-"]].map(|row| row.map(str::to_owned).to_vec());
        let table = || Cells::new(&["NAME", "STATE"], rows.to_vec());
        assert_eq!(table().text(true), "NAME          STATE\na-long-name   up\nb             -\n");
        assert_eq!(table().text(false), "a-long-name   up\nb             -\n");
    }

    #[test]
    fn text_cannot_forge_a_row() {
        let row = vec!["2".to_owned(), "fix\n3   forged\u{2028}".to_owned()];
        assert_eq!(cells(None, [row].into_iter()), "2   fix 3   forged\\u2028\n");
    }

    #[test]
    fn table_fits_every_width_and_keeps_its_names_whole() {
        for width in 1..200 {
            let mut table = jobs();
            let hidden = table.fit(width);
            let expected: &[&str] = match width {
                ..69 => &["ADDRESS", "AGE"],
                69..75 => &["AGE"],
                _ => &[],
            };
            assert_eq!(hidden, expected, "{width}");
            let text = table.text(true);
            let longest = text.lines().map(|line| line.chars().count()).max().unwrap();
            assert!(longest <= width || width < 41, "{width}\n{text}");
            assert!(text.contains("shop/north/web/0   RUNNING"), "{text}");
            assert_eq!(text.contains('…'), width < 141, "{width}\n{text}");
        }
    }
}
