//! Tables that fit the terminal.
//!
//! Each column is as wide as its widest cell. On a narrower terminal, the widest columns shrink, and a truncated cell
//! ends in `…`. Nothing is truncated in a pipe or a file.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::size;
use crate::screen;

/// Between two columns.
const GAP: usize = 2;
/// No column gets narrower than this.
const MIN_COLUMN_WIDTH: usize = 8;

/// Rows under a header.
#[derive(Clone, Debug)]
pub struct Table {
    header: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these column titles.
    pub fn new(header: &[&'static str]) -> Table {
        Table { header: header.to_vec(), rows: Vec::new() }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: impl IntoIterator<Item = impl Into<String>>) {
        let cells = cells.into_iter().map(Into::<String>::into);
        // `visible` escapes control characters, so that a cell stays on one line and cannot control the terminal.
        let cells: Vec<String> = cells.map(|cell| screen::visible(&cell)).collect();
        debug_assert_eq!(cells.len(), self.header.len());
        self.rows.push(cells);
    }

    /// True if the table has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The width that the table needs.
    pub fn width(&self) -> usize {
        (0..self.header.len()).map(|column| self.widest(column) + GAP).sum::<usize>().saturating_sub(GAP)
    }

    /// The table as text of this width; without one as wide as it needs.
    pub fn text(&self, width: Option<usize>) -> String {
        let mut widths: Vec<usize> = (0..self.header.len()).map(|column| self.widest(column)).collect();
        if let Some(width) = width {
            shrink(&mut widths, width);
        }
        let numeric: Vec<bool> = (0..widths.len()).map(|column| self.is_numeric(column)).collect();
        let header: Vec<String> = self.header.iter().map(|name| (*name).to_owned()).collect();
        let mut text = screen::bold(&line(&header, &widths, &numeric));
        text.push('\n');
        for row in &self.rows {
            text.push_str(&line(row, &widths, &numeric));
            text.push('\n');
        }
        text
    }

    fn cells(&self, column: usize) -> impl Iterator<Item = &str> {
        self.rows.iter().filter_map(move |row| row.get(column)).map(String::as_str)
    }

    fn widest(&self, column: usize) -> usize {
        self.cells(column).map(length).max().unwrap_or(0).max(length(self.header[column]))
    }

    /// Numeric columns are right-aligned.
    /// A column is numeric if it has a value, and each cell is a number, a size such as `1.5 GiB`, or a dash.
    fn is_numeric(&self, column: usize) -> bool {
        let mut numbers = self.cells(column).filter(|cell| *cell != "-").peekable();
        numbers.peek().is_some()
            && numbers.all(|cell| {
                cell.parse::<f64>().is_ok()
                    || (cell.contains(' ') && size::parse(cell.trim_start_matches('-')).is_some())
            })
    }
}

/// The number of terminal columns that the text takes.
fn length(text: &str) -> usize {
    text.width()
}

/// Takes from the widest columns until all fit, or nothing is left to take.
fn shrink(widths: &mut [usize], width: usize) {
    let available = width.saturating_sub(GAP * widths.len().saturating_sub(1));
    loop {
        let total: usize = widths.iter().sum();
        let Some(widest) = widths.iter_mut().max() else { return };
        if total <= available || *widest <= MIN_COLUMN_WIDTH {
            return;
        }
        *widest -= 1;
    }
}

/// One row as text: each cell truncated or padded to its column's width, without trailing spaces.
fn line(cells: &[String], widths: &[usize], numeric: &[bool]) -> String {
    let mut line = String::new();
    for (column, cell) in cells.iter().enumerate() {
        let width = widths[column];
        let numeric = numeric[column];
        let cell = cut(cell, width);
        let padding = " ".repeat(width.saturating_sub(length(&cell)));
        if column > 0 {
            line.push_str("  ");
        }
        let (before, after) = if numeric { (padding.as_str(), "") } else { ("", padding.as_str()) };
        line.push_str(before);
        line.push_str(&cell);
        line.push_str(after);
    }
    line.truncate(line.trim_end().len());
    line
}

/// Truncates a cell to `width` terminal columns, including the final `…`.
fn cut(cell: &str, width: usize) -> String {
    if length(cell) <= width {
        return cell.to_owned();
    }
    let mut used = 0;
    let fits = |character: &char| {
        used += character.width().unwrap_or(0);
        // The strict comparison leaves one column for the ellipsis.
        used < width
    };
    cell.chars().take_while(fits).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&["NAME", "COUNT"]);
        table.row(["a-rather-long-name", "7"]);
        table.row(["short", "1234567"]);
        table
    }

    #[test]
    fn columns_are_as_wide_as_they_need_and_numbers_end_together() {
        let expected = "NAME                  COUNT\na-rather-long-name        7\nshort               1234567\n";
        assert_eq!(table().text(None), expected);
        assert_eq!(table().text(Some(200)), expected);
    }

    /// Clients choose their own ids and those of their groups.
    #[test]
    fn control_characters_and_line_breaks_in_cells_are_escaped() {
        let mut table = Table::new(&["NAME", "COUNT"]);
        table.row(["\x1b[2Ja\nb\rc", "7"]);
        assert_eq!(table.text(None), "NAME              COUNT\n\\u{1b}[2Ja\\nb\\rc      7\n");
    }

    #[test]
    fn the_widest_column_is_truncated_with_an_ellipsis() {
        assert_eq!(table().text(Some(20)), "NAME           COUNT\na-rather-l…        7\nshort        1234567\n");
        let narrow = table().text(Some(1));
        assert!(narrow.lines().all(|line| length(line) <= MIN_COLUMN_WIDTH * 2 + GAP), "{narrow}");
    }

    #[test]
    fn wide_and_combining_characters_are_measured_in_columns() {
        let mut table = Table::new(&["NAME", "SIZE"]);
        table.row(["注文処理班", "7 B"]);
        table.row(["e\u{301}", "1.5 GiB"]);
        assert_eq!(table.text(None), "NAME           SIZE\n注文処理班      7 B\ne\u{301}           1.5 GiB\n");
        assert_eq!(table.text(Some(17)).lines().nth(1), Some("注文処…       7 B"));
    }
}
