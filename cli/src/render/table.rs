//! Tables for people, in the style of kubectl: three spaces between columns, no lines.

use crate::render::Column;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets::NOTHING};
use serde_json::Value;

/// Columns with free text, which may be cut.
const TEXTS: [&str; 4] = ["STATUS", "DETAIL", "EVENT", "DESCRIPTION"];

/// Free text keeps at least this many characters.
const TEXT_MIN: usize = 24;

/// Space between two columns.
const GAP: u16 = 3;

/// Formats rows as a table. Cuts free text to keep the lines within `width` characters.
pub(crate) fn table(
    columns: &[Column],
    rows: &[Value],
    headers: bool,
    width: Option<usize>,
) -> String {
    let header = columns.iter().map(|column| column.header).collect();
    let row = |row| columns.iter().map(|column| (column.cell)(row)).collect();
    let mut rows: Vec<Vec<String>> = rows.iter().map(row).collect();
    if let Some(width) = width {
        cut_text(columns, &mut rows, width);
    }
    cells(headers.then_some(header), rows.into_iter())
}

fn cut_text(columns: &[Column], rows: &mut [Vec<String>], width: usize) {
    let is_text = |column: &Column| TEXTS.contains(&column.header);
    let Some(text) = columns.iter().position(is_text) else { return };
    let length = |cell: &String| cell.chars().count();
    let widest = |(at, column): (usize, &Column)| {
        let cells = rows.iter().filter_map(|row| row.get(at)).map(length);
        cells.chain([column.header.len()]).max().unwrap_or(0) + usize::from(GAP)
    };
    let others = columns.iter().enumerate().filter(|(at, _)| *at != text).map(widest);
    let room = width.saturating_sub(others.sum()).max(TEXT_MIN);
    for cell in rows.iter_mut().filter_map(|row| row.get_mut(text)) {
        if length(cell) > room {
            *cell = cell.chars().take(room - 1).chain(['…']).collect();
        }
    }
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
    use serde_json::json;

    #[test]
    fn table_columns_are_aligned() {
        let columns = [
            Column { header: "NAME", cell: |row| row["n"].as_str().unwrap_or("-").to_owned() },
            Column { header: "STATE", cell: |row| row["s"].as_str().unwrap_or("-").to_owned() },
        ];
        let rows = [json!({"n": "a-long-name", "s": "up"}), json!({"n": "b"})];
        let expected = "NAME          STATE\na-long-name   up\nb             -\n";
        assert_eq!(table(&columns, &rows, true, None), expected);
        assert_eq!(table(&columns, &rows[1..], false, None), "b   -\n");
    }

    #[test]
    fn text_cannot_forge_a_row() {
        let row = vec!["2".to_owned(), "fix\n3   forged\u{2028}".to_owned()];
        assert_eq!(cells(None, [row].into_iter()), "2   fix 3   forged\\u2028\n");
    }

    #[test]
    fn long_text_is_cut_to_the_width() {
        let columns = [
            Column { header: "STATUS", cell: |row| row["s"].as_str().unwrap_or("-").to_owned() },
            Column { header: "AGE", cell: |_| "5m".to_owned() },
        ];
        let rows = [json!({"s": "x".repeat(90)}), json!({"s": "up"})];
        let wide = table(&columns, &rows, false, Some(50));
        assert_eq!(wide.lines().map(|line| line.chars().count()).max(), Some(49));
        assert!(wide.contains("xx…   5m") && wide.contains("\nup "), "{wide}");
        assert!(table(&columns, &rows, false, None).contains(&"x".repeat(90)));
    }
}
