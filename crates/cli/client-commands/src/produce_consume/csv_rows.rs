//! Turns the rows of a CSV file into records, for `vltava produce --csv`.
//!
//! The header names the columns. Its line also decides the delimiter. What is ambiguous, such as a row with more or fewer
//! cells than the header, is an error.
//!
//! A *dump* is a tab-separated file of PostgreSQL or MySQL, in which quotes have no special meaning. An *export* is the
//! output of `consume --csv`.

mod header;
mod physical_lines;
#[cfg(test)]
mod tests;

use std::io::{self, BufRead};

use terminal::output::counted;

use self::header::MAX_TITLE_LINES;
use self::physical_lines::PhysicalLines;
use super::cells::{Escape, Notation};
use super::columns::{Columns, Mapping};
use super::escapes;
use super::line_format::Outgoing;
use super::lines::{Warn, invalid};
use crate::csv::{Cell, Splitter, UNCLOSED_QUOTE};

/// The number of a row's first line, and its record or what is wrong with it.
type Row = (u64, Result<Outgoing, String>);

pub(super) struct CsvRows<'a> {
    lines: PhysicalLines<'a>,
    delimiter: char,
    /// The flags that say how the file writes null, numbers and special characters.
    notation: Notation,
    /// True if the header has a space after each delimiter, as in a file that was typed.
    trims: bool,
    /// True for a file of `consume --csv --spreadsheet`, which has apostrophes before formulas.
    is_guarded: bool,
    /// True if every cell of the header is quoted, as in an export.
    has_quoted_header: bool,
    /// `None` for an empty file.
    columns: Option<Columns>,
    /// The header's cells, with the empty ones at its end.
    header_cells: usize,
    /// The header's names as written, without spaces around them.
    names: Vec<String>,
    header_line: u64,
    /// True with `--header-line`, which says that every later row is data.
    is_header_given: bool,
    /// The number of data rows so far.
    rows: u64,
    /// True once a row had more cells than the header. Only the first such row may be the real header.
    has_wide_row: bool,
    /// The line of the first row, if that has only words. It is the real header if the next row has a number.
    possible_header: Option<u64>,
}

impl<'a> CsvRows<'a> {
    /// Reads the input through the header. `limit` is the maximum size of a row in bytes, and `has_mark` is true if the
    /// input began with UTF-8's byte-order mark. `mapping` has the flags and the schemas that turn columns into a key
    /// and a value. `warn` prints a warning about a line.
    pub(super) fn open(
        input: Box<dyn BufRead + 'a>,
        has_mark: bool,
        limit: usize,
        mut mapping: Mapping,
        warn: Warn<'a>,
    ) -> io::Result<CsvRows<'a>> {
        let lines = PhysicalLines::new(input, limit, warn);
        let mut rows = CsvRows {
            lines,
            delimiter: ',',
            notation: mapping.flags.notation.clone(),
            trims: false,
            is_guarded: false,
            has_quoted_header: false,
            columns: None,
            header_cells: 0,
            names: Vec::new(),
            header_line: 0,
            is_header_given: mapping.flags.header_line.is_some(),
            rows: 0,
            has_wide_row: false,
            possible_header: None,
        };

        for _ in 1..mapping.flags.header_line.unwrap_or(1) {
            if rows.lines.next()?.is_none() {
                return Err(invalid(rows.lines.count, "the file ends before --header-line"));
            }
        }
        // This drops a `sep=` line and a title above the header, and finds the delimiter.
        rows.skip_to_header()?;
        let Some((line, text)) = rows.next_text()? else { return Ok(rows) };

        // Whether to trim spaces is not known before the header is read.
        let trims = false;
        let cells = split(&text, rows.delimiter, trims).map_err(|reason| invalid(line, reason))?;
        rows.has_quoted_header = cells.iter().all(|cell| cell.is_quoted);
        // An export for a spreadsheet starts with a byte-order mark and a fully quoted header, and ends its lines with
        // LF alone.
        rows.is_guarded = has_mark && line == 1 && rows.has_quoted_header && text.ends_with("\"\n");
        let mut cells = rows.unguarded(line, cells);
        rows.header_cells = cells.len();
        // Empty names at the end of the header are no columns.
        while cells.pop_if(|name| name.text.trim().is_empty()).is_some() {}
        rows.trims = cells.len() > 1 && cells[1..].iter().all(|name| name.text.starts_with(' '));
        rows.names = cells.iter().map(|cell| cell.text.trim().to_owned()).collect();
        rows.header_line = line;

        // A name keeps its surrounding spaces if the value's schema, `mapping.value`, declares it with them, or if the
        // file may be an export. An exact export has no byte-order mark, so only its quoted header identifies it.
        let may_be_export = rows.is_guarded || (rows.has_quoted_header && mapping.value.is_none());
        let is_declared = |name: &str| mapping.value.as_ref().is_some_and(|table| table.declared(name).is_some());
        let is_exact = |name: &str| is_declared(name) || (may_be_export && !is_declared(name.trim()));
        let names: Vec<&str> =
            cells.iter().map(|cell| if is_exact(&cell.text) { &cell.text } else { cell.text.trim() }).collect();
        // A name that looks like a number, a date or a time suggests that the file has no header.
        if names
            .iter()
            .any(|name| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit() || b"-.:".contains(&byte)))
        {
            warn(
                line,
                "this row is taken as the header, and is not sent; if it is data, add a line with the columns' names, \
                 and if it is a title, add --header-line",
            );
        }

        // Spreadsheets write semicolons where the comma is the decimal mark. A number such as `1.234` is then rejected
        // as ambiguous, unless a flag declares the mark.
        mapping.flags.notation.has_semicolons = rows.delimiter == ';';
        // `Columns` turns a row's cells into a record. A quoted header is its first hint of whether quotes in this file
        // distinguish text from null and numbers.
        let columns = Columns::new(mapping, &names, rows.has_quoted_header, &|message| warn(line, message));
        rows.columns = Some(columns.map_err(|errors| invalid(line, errors.join(&format!("\nline {line}: "))))?);
        Ok(rows)
    }

    /// The next row that has any content. An error ends the file.
    /// The error within a `Row` concerns that row alone.
    pub(super) fn next_row(&mut self) -> io::Result<Option<Row>> {
        let is_dump = matches!(self.notation.escape, Some(Escape::Backslash | Escape::None));
        while let Some((line, mut text)) = self.lines.next()? {
            // A row continues on further lines while its line break is escaped or within quotes.
            let mut cells = loop {
                if is_dump {
                    match escapes::split(&text, self.delimiter, &self.notation) {
                        Some(cells) => break cells,
                        None => self.add_escaped_lines(line, &mut text)?,
                    }
                    continue;
                }
                match split(&text, self.delimiter, self.trims) {
                    Err(UNCLOSED_QUOTE) => self.add_lines_up_to_quote(line, &mut text)?,
                    Err(reason) if self.may_be_dump() => {
                        return Ok(Some((line, Err(format!("{reason}; {}", escapes::REMEDY)))));
                    }
                    Err(reason) => return Ok(Some((line, Err(reason.to_owned())))),
                    Ok(cells) => break self.unguarded(line, cells),
                }
            };

            // Spreadsheets write empty rows without quotes.
            // An empty line is a row only in an export with one column of optional text, where it stands for null.
            let is_null = cells.len() == 1 && self.columns.as_ref().is_some_and(Columns::takes_empty_line);
            let is_blank = |cell: &Cell<'_>| if is_dump { cell.text.is_empty() } else { cell.text.trim().is_empty() };
            if !is_null && cells.iter().all(|cell| !cell.is_quoted && is_blank(cell)) {
                if cells.len() > 1 {
                    (self.lines.warn)(line, "rows without any value are skipped");
                } else if self.columns.as_ref().is_some_and(|columns| columns.len() == 1) {
                    (self.lines.warn)(line, "empty lines are skipped; an empty value needs quotes, and a null --null");
                }
                continue;
            }

            self.warn_of_layout(line, &cells);
            let checked =
                self.check_repeated_header(line, &cells).and_then(|()| self.check_signs_of_dump(line, &cells));
            if let Err(reason) = checked {
                return Ok(Some((line, Err(reason))));
            }
            // If null is written `\N` or `NULL`, an empty cell is empty text. Marking it as quoted keeps it from
            // becoming null.
            if self.notation.marks_every_null() {
                for cell in cells.iter_mut() {
                    cell.is_quoted |= cell.text.is_empty();
                }
            }
            return Ok(Some((line, self.record(line, &cells))));
        }
        Ok(None)
    }

    /// Fails for a row with the header's names, as where one file was appended to another.
    fn check_repeated_header(&self, line: u64, cells: &[Cell<'_>]) -> Result<(), String> {
        // A byte-order mark in the middle of a file hides the quotes behind it.
        let has_name =
            |(name, cell): (&String, &Cell<'_>)| cell.text.trim_matches(['\u{feff}', '"']).trim() == name.as_str();
        if self.names.is_empty() || cells.len() < self.names.len() || !self.names.iter().zip(cells).all(has_name) {
            return Ok(());
        }
        if self.is_header_given {
            (self.lines.warn)(line, "this row repeats the header; with --header-line, it is sent as a record");
            return Ok(());
        }
        Err(format!(
            "this row repeats the header; remove it, or name each file by itself. If it is data, add --header-line {}",
            self.header_line
        ))
    }

    /// Whether the file could be a dump for which the user has not given `--escape`.
    fn may_be_dump(&self) -> bool {
        self.delimiter == '\t' && !self.has_quoted_header && self.notation.escape.is_none()
    }

    /// Fails for a row that is probably not CSV, and warns of one that may not be.
    fn check_signs_of_dump(&self, line: u64, cells: &[Cell<'_>]) -> Result<(), String> {
        for cell in cells.iter().filter(|_| self.may_be_dump()) {
            let text = &*cell.text;
            // The cell spans lines and has as many tabs as a whole row, so it has probably swallowed rows.
            let has_rows = text.contains('\n') && text.matches('\t').count() + 1 >= cells.len();
            // A CSV writer would not have to quote this text, so the quotes may be data.
            let has_needless_quotes = !text.is_empty() && !text.contains(['\t', '\n', '\r', '"', ',']);
            // A strong sign is an error, and a weak one a warning. Escapes are a strong sign if null is written as `\N`
            // or `NULL`, which are the markers of a database.
            let (sign, is_strong) = match cell.is_quoted {
                true if has_rows => ("a quote at the start of a cell takes in the next rows", true),
                true if has_needless_quotes => ("the quotes around a cell are removed", false),
                false if escapes::seems_escaped(text) => {
                    ("a cell has escapes such as \\n, which CSV keeps as text", self.notation.marks_every_null())
                }
                _ => continue,
            };
            let message = format!("{sign}; {}", escapes::REMEDY);
            if is_strong {
                return Err(message);
            }
            (self.lines.warn)(line, &message);
        }
        Ok(())
    }

    /// Appends lines up to one that does not end with a backslash.
    fn add_escaped_lines(&mut self, first_line: u64, text: &mut String) -> io::Result<()> {
        loop {
            let more = self.lines.next()?.filter(|_| text.len() <= self.lines.limit);
            let (_, more) =
                more.ok_or_else(|| invalid(first_line, "the row has no end after an escaped line break"))?;
            text.push_str(&more);
            // Two backslashes are an escaped backslash, after which the line break is real. The caller splits the row
            // again.
            if !more.ends_with("\\\n") || more.ends_with("\\\\\n") {
                return Ok(());
            }
        }
    }

    /// The record of a row. A row with too few or too many cells is an error, whose advice names the likely cause.
    fn record(&mut self, line: u64, cells: &[Cell<'_>]) -> Result<Outgoing, String> {
        let columns = self.columns.as_mut().ok_or("the file has no header")?;
        // Empty cells at the end of a row do not make it too wide.
        let filled = cells.iter().rposition(|cell| !cell.text.trim().is_empty()).map_or(0, |last| last + 1);
        if cells.len() < columns.len() || filled > columns.len() {
            let delimiter = self.delimiter.escape_debug();
            let is_first_wide = filled > columns.len() && !std::mem::replace(&mut self.has_wide_row, true);
            let advice = match filled > columns.len() {
                // The extra cells are below empty names at the end of the header.
                true if filled <= self.header_cells => {
                    format!("give column {filled} a name in the header, or quote a cell that contains '{delimiter}'")
                }
                true if filled == columns.len() + 1 && cells[0].is_quoted && self.has_quoted_header => format!(
                    "if it starts with R's row name, save the file with row.names=FALSE or col.names=NA; otherwise \
                     quote a cell that contains '{delimiter}'"
                ),
                // Near the top of the file, the line that was taken as the header may have been a title.
                true if is_first_wide && self.rows <= MAX_TITLE_LINES as u64 => {
                    format!(
                        "quote a cell that contains '{delimiter}', or if this is the header add --header-line {line}"
                    )
                }
                true => format!("quote a cell that contains '{delimiter}'"),
                false if cells[0].text.ends_with(" rows)") || cells[0].text == "(1 row)" => {
                    "remove this footer of psql, or export with `psql --csv`".to_owned()
                }
                false => format!("end it with a '{delimiter}' for each empty cell, or remove it"),
            };
            let row = counted(cells.len(), "cell");
            let is_unnamed = filled > columns.len() && filled <= self.header_cells;
            let header =
                if is_unnamed { format!("only {}", counted(columns.len(), "name")) } else { columns.len().to_string() };
            return Err(format!("the row has {row} and the header {header}; {advice}"));
        }
        columns.record(cells, &|message| (self.lines.warn)(line, message))
    }

    /// Counts a data row. It warns if the first row has only words and the second has a number, because the first is
    /// then probably the real header.
    fn warn_of_layout(&mut self, line: u64, cells: &[Cell<'_>]) {
        let warn = self.lines.warn;
        self.rows += 1;
        if self.rows == 1 {
            let is_word =
                |cell: &Cell<'_>| cell.text.len() > 1 && !cell.text.contains(|letter: char| letter.is_ascii_digit());
            let is_name = |cell: &Cell<'_>| is_word(cell) && !["NA", "NULL", "NaN"].contains(&&*cell.text);
            self.possible_header = cells.iter().all(is_name).then_some(line);
        } else if let Some(first) = self.possible_header.take()
            && cells.iter().any(|cell| cell.text.trim().parse::<f64>().is_ok_and(f64::is_finite))
        {
            warn(first, &format!("this row looks like the header; if a title is above it, add --header-line {first}"));
        }
    }

    /// Removes the apostrophes that an export puts before text which a spreadsheet would run as a formula. In any other
    /// file they may be data, so they stay, with a warning.
    fn unguarded<'c>(&self, line: u64, mut cells: Vec<Cell<'c>>) -> Vec<Cell<'c>> {
        for cell in &mut cells {
            let exact = record_filter::csv::unguarded(&cell.text);
            if exact.len() < cell.text.len() && !self.is_guarded {
                (self.lines.warn)(
                    line,
                    "an apostrophe before a formula is sent too, because this is no unchanged export of --spreadsheet",
                );
            } else if exact.len() < cell.text.len() {
                cell.text = exact.into_owned().into();
                (self.lines.warn)(
                    line,
                    "the apostrophes that `consume --spreadsheet` puts before formulas are removed",
                );
            }
        }
        cells
    }

    /// The text of the header, which may span lines.
    fn next_text(&mut self) -> io::Result<Option<(u64, String)>> {
        let Some((line, mut text)) = self.lines.next()? else { return Ok(None) };
        // As in `open`, the header is split without trimming spaces.
        while matches!(split(&text, self.delimiter, false), Err(UNCLOSED_QUOTE)) {
            self.add_lines_up_to_quote(line, &mut text)?;
        }
        Ok(Some((line, text)))
    }

    /// Appends lines until one may close the open quote. Splitting the row after each line would take quadratic time.
    fn add_lines_up_to_quote(&mut self, first_line: u64, text: &mut String) -> io::Result<()> {
        loop {
            let advice =
                if self.may_be_dump() { "; if the file has no quoting, add --escape none or backslash" } else { "" };
            let (_, more) =
                self.lines.next()?.ok_or_else(|| invalid(first_line, format!("{UNCLOSED_QUOTE}{advice}")))?;
            text.push_str(&more);
            if text.len() > self.lines.limit {
                return Err(invalid(first_line, format!("{UNCLOSED_QUOTE} within {} bytes", self.lines.limit)));
            }
            // Two quotes are an escaped one, so only a single quote can close the cell.
            if more.replace("\"\"", "").contains('"') {
                return Ok(());
            }
        }
    }
}

/// Splits a row into its cells. `trims` drops the spaces around each cell. The error `UNCLOSED_QUOTE` means that the
/// row may continue on the next line.
fn split(row: &str, delimiter: char, trims: bool) -> Result<Vec<Cell<'_>>, &'static str> {
    let mut splitter = Splitter { rest: row, delimiter, trims };
    let mut cells = vec![splitter.cell()?];
    while splitter.has_more()? {
        cells.push(splitter.cell()?);
    }
    Ok(cells)
}
