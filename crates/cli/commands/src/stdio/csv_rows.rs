//! Turns the rows of a CSV file into records, for `vltava produce --csv`.
//!
//! The header names the columns. Its line also decides the delimiter. What is ambiguous, such as a row with more or fewer
//! cells than the header, is an error.

use std::collections::VecDeque;
use std::io::{self, BufRead};

use config::text::excerpt;
use terminal::output::counted;

use super::cells::{Escape, Notation};
use super::charset::Charset;
use super::columns::{Columns, Mapping};
use super::escapes;
use super::line_format::Outgoing;
use super::lines::{Warn, invalid};
use crate::csv::{self, Cell, Splitter, UNCLOSED_QUOTE};

/// The delimiters. Of two that a header has equally often, the later one is taken.
const DELIMITERS: [char; 4] = [',', '|', ';', '\t'];
/// After so many lines with one cell, they are no title, and the file has one column.
const MAX_TITLE_LINES: usize = 10;
/// A title without delimiters or `#` may have so many lines.
const MAX_PLAIN_TITLE_LINES: usize = 2;
/// The limit for all lines, with the empty ones.
const MAX_LINES_ABOVE_HEADER: usize = 1_000;

/// The number of a row's first line, and its record or what is wrong with it.
type Row = (u64, Result<Outgoing, String>);

pub(super) struct CsvRows<'a> {
    lines: PhysicalLines<'a>,
    delimiter: char,
    notation: Notation,
    /// True if the header has a space after each delimiter, as in a file that was typed.
    trims: bool,
    /// True for a file of `consume --csv`, which has apostrophes before formulas.
    is_guarded: bool,
    has_quoted_header: bool,
    /// `None` for an empty file.
    columns: Option<Columns>,
    /// The header's cells, with the empty ones at its end.
    header_cells: usize,
    rows: u64,
    has_wide_row: bool,
    /// The line of the first row, if that has only words. It is the real header if the next row has a number.
    possible_header: Option<u64>,
}

impl<'a> CsvRows<'a> {
    /// Reads up to the header. `limit` is the most bytes of a row, and `has_mark` is true after UTF-8's byte-order mark.
    pub(super) fn open(
        input: Box<dyn BufRead + 'a>,
        (charset, has_mark): (Charset, bool),
        limit: usize,
        mut mapping: Mapping,
        warn: Warn<'a>,
    ) -> io::Result<CsvRows<'a>> {
        let lines = PhysicalLines { input, limit, charset, warn, ahead: VecDeque::new(), count: 0, has_ended: false };
        let mut rows = CsvRows {
            lines,
            delimiter: ',',
            notation: mapping.flags.notation.clone(),
            trims: false,
            is_guarded: false,
            has_quoted_header: false,
            columns: None,
            header_cells: 0,
            rows: 0,
            has_wide_row: false,
            possible_header: None,
        };
        for _ in 1..mapping.flags.header_line.unwrap_or(1) {
            if rows.lines.next()?.is_none() {
                return Err(invalid(rows.lines.count, "the file ends before --header-line"));
            }
        }
        rows.skip_to_header()?;
        let Some((line, text)) = rows.next_text()? else { return Ok(rows) };

        let cells = split(&text, rows.delimiter, false).map_err(|reason| invalid(line, reason))?;
        rows.has_quoted_header = cells.iter().all(|it| it.is_quoted);
        rows.is_guarded = has_mark && line == 1 && rows.has_quoted_header && text.ends_with("\"\n");
        let mut cells = rows.unguarded(line, cells);
        rows.header_cells = cells.len();
        while cells.pop_if(|name| name.text.trim().is_empty()).is_some() {}
        rows.trims = cells.len() > 1 && cells[1..].iter().all(|name| name.text.starts_with(' '));
        // Spaces around a name count if the schema has them, or an export.
        let is_declared = |name: &str| mapping.value.as_ref().is_some_and(|table| table.declared(name).is_some());
        let is_exact = |name: &str| is_declared(name) || (rows.is_guarded && !is_declared(name.trim()));
        let names: Vec<&str> =
            cells.iter().map(|it| if is_exact(&it.text) { &it.text } else { it.text.trim() }).collect();
        if names
            .iter()
            .any(|name| !name.is_empty() && name.bytes().all(|it| it.is_ascii_digit() || b"-.:".contains(&it)))
        {
            warn(
                line,
                "this row is taken as the header, and is not sent; if it is data, add a line with the columns' names, \
                 and if it is a title, add --header-line",
            );
        }

        mapping.flags.notation.has_semicolons = rows.delimiter == ';';
        let columns = Columns::new(mapping, &names, rows.has_quoted_header, &|message| warn(line, message));
        rows.columns = Some(columns.map_err(|errors| invalid(line, errors.join(&format!("\nline {line}: "))))?);
        Ok(rows)
    }

    /// Finds the delimiter, and drops the lines above the header: `sep=`, and a title.
    fn skip_to_header(&mut self) -> io::Result<()> {
        let mut named = None;
        let mut above: Vec<(u64, String)> = Vec::new();
        // A title is set apart by an empty line, or a spreadsheet has filled its row with delimiters.
        let mut is_title = false;
        let mut titles = 0;
        while (titles < MAX_TITLE_LINES || above.iter().all(|(_, text)| text.starts_with('#')))
            && above.len() < MAX_LINES_ABOVE_HEADER
            && let Some((line, text)) = self.lines.next()?
        {
            let content = text.trim_end_matches(['\n', '\r']);
            if let Some(delimiter) = csv::named_delimiter(content.trim_matches('"')).filter(|_| line == 1) {
                named = Some(delimiter);
                continue;
            }
            // The first name may have a line break, and the delimiters then follow it.
            if above.is_empty() && content.starts_with('"') && content.matches('"').count() % 2 == 1 {
                let mut text = text;
                self.add_lines_up_to_quote(line, &mut text)?;
                self.lines.ahead.push_back((line, text));
                continue;
            }
            let used = DELIMITERS.into_iter().max_by_key(|it| csv::count_delimiters(content, *it));
            let delimiter = named.or(used).unwrap_or(',');
            // A line that cannot be split alone starts a header with a line break in a name.
            let cells = split(content, delimiter, true).map(|cells| match &cells[..] {
                // The header of one series, whose index has no name.
                [index, name] if index.text.is_empty() && !name.text.is_empty() => 2,
                _ => cells.iter().filter(|it| !it.text.is_empty()).count(),
            });
            match cells {
                Ok(0) => {
                    is_title = true;
                    // In a file with one column, it is a row.
                    above.extend((titles > 0).then_some((line, text)));
                }
                Ok(1) => {
                    titles += 1;
                    is_title = content.ends_with(delimiter) || content.starts_with('#');
                    above.push((line, text));
                }
                // A cell of the only column has a line break.
                Err(_) if !above.is_empty() && !is_title => {
                    above.push((line, text));
                    break;
                }
                _ => {
                    if named.is_none() && delimiter == ',' && csv::count_delimiters(content, ';') > 0 {
                        let advice = "the header is split at its commas, but also has semicolons; a first line `sep=;` \
                                      selects those";
                        (self.lines.warn)(line, advice);
                    }
                    self.delimiter = delimiter;
                    self.lines.ahead.push_back((line, text));
                    return self.skip_title(&above, is_title, line);
                }
            }
        }
        self.delimiter = named.unwrap_or(',');
        self.lines.ahead.extend(above);
        Ok(())
    }

    fn skip_title(&self, above: &[(u64, String)], is_title: bool, header_line: u64) -> io::Result<()> {
        let Some((line, text)) = above.first() else { return Ok(()) };
        let text = excerpt(text.trim_end());
        // More lines are rather the rows of a file with one column, one of which is empty.
        let has_rows = above
            .iter()
            .filter(|(_, text)| !text.trim().is_empty() && !text.starts_with('#'))
            .filter(|(_, text)| !text.trim_end().ends_with(self.delimiter))
            .count()
            > MAX_PLAIN_TITLE_LINES;
        if !is_title || has_rows {
            return Err(invalid(
                *line,
                format!(
                    "'{text}' has one cell, and line {header_line} has several; add --header-line {header_line}, or \
                     quote the cells of a file with one column"
                ),
            ));
        }
        (self.lines.warn)(*line, &format!("'{text}' is skipped as a title; the header is line {header_line}"));
        Ok(())
    }

    /// The next row that has any content. An error ends the file.
    pub(super) fn next_row(&mut self) -> io::Result<Option<Row>> {
        let is_dump = matches!(self.notation.escape, Some(Escape::Backslash | Escape::None));
        while let Some((line, mut text)) = self.lines.next()? {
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
            if let Err(reason) = self.check_signs_of_dump(line, &cells) {
                return Ok(Some((line, Err(reason))));
            }
            if self.notation.marks_every_null() {
                cells.iter_mut().for_each(|cell| cell.is_quoted |= cell.text.is_empty());
            }
            return Ok(Some((line, self.record(line, &cells))));
        }
        Ok(None)
    }

    fn may_be_dump(&self) -> bool {
        self.delimiter == '\t' && !self.has_quoted_header && self.notation.escape.is_none()
    }

    /// Fails for a row that is probably not CSV, and warns of one that may not be.
    fn check_signs_of_dump(&self, line: u64, cells: &[Cell<'_>]) -> Result<(), String> {
        for cell in cells.iter().filter(|_| self.may_be_dump()) {
            let text = &*cell.text;
            let has_rows = text.contains('\n') && text.matches('\t').count() + 1 >= cells.len();
            let has_needless_quotes = !text.is_empty() && !text.contains(['\t', '\n', '\r', '"', ',']);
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
            if !more.ends_with("\\\n") || more.ends_with("\\\\\n") {
                return Ok(());
            }
        }
    }

    fn record(&mut self, line: u64, cells: &[Cell<'_>]) -> Result<Outgoing, String> {
        let columns = self.columns.as_mut().ok_or("the file has no header")?;
        let filled = cells.iter().rposition(|cell| !cell.text.trim().is_empty()).map_or(0, |last| last + 1);
        if cells.len() < columns.len() || filled > columns.len() {
            let delimiter = self.delimiter.escape_debug();
            let is_first_wide = filled > columns.len() && !std::mem::replace(&mut self.has_wide_row, true);
            let advice = match filled > columns.len() {
                true if filled <= self.header_cells => {
                    format!("give column {filled} a name in the header, or quote a cell that contains '{delimiter}'")
                }
                true if filled == columns.len() + 1 && cells[0].is_quoted && self.has_quoted_header => format!(
                    "if it starts with R's row name, save the file with row.names=FALSE or col.names=NA; otherwise \
                     quote a cell that contains '{delimiter}'"
                ),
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
            return Err(format!(
                "the row has {} and the header {}; {advice}",
                counted(cells.len(), "cell"),
                columns.len()
            ));
        }
        columns.record(cells, &|message| (self.lines.warn)(line, message))
    }

    fn warn_of_layout(&mut self, line: u64, cells: &[Cell<'_>]) {
        let warn = self.lines.warn;
        self.rows += 1;
        if self.columns.as_ref().is_some_and(|columns| columns.is_header(cells)) {
            warn(line, "this row repeats the header, and is sent as a record; remove it, or name each file by itself");
        }
        if self.rows == 1 {
            let is_word = |cell: &Cell<'_>| cell.text.len() > 1 && !cell.text.contains(|it: char| it.is_ascii_digit());
            let is_name = |cell: &Cell<'_>| is_word(cell) && !["NA", "NULL", "NaN"].contains(&&*cell.text);
            self.possible_header = cells.iter().all(is_name).then_some(line);
        } else if let Some(first) = self.possible_header.take()
            && cells.iter().any(|cell| cell.text.trim().parse::<f64>().is_ok_and(f64::is_finite))
        {
            warn(first, &format!("this row looks like the header; if a title is above it, add --header-line {first}"));
        }
    }

    fn unguarded<'c>(&self, line: u64, mut cells: Vec<Cell<'c>>) -> Vec<Cell<'c>> {
        for cell in &mut cells {
            let exact = selection::csv::unguarded(&cell.text);
            if exact.len() < cell.text.len() && !self.is_guarded {
                (self.lines.warn)(
                    line,
                    "an apostrophe before a formula is sent too; `consume --csv` adds it only in a file",
                );
            } else if exact.len() < cell.text.len() {
                cell.text = exact.into_owned().into();
                (self.lines.warn)(line, "the apostrophes that `consume --csv` puts before formulas are removed");
            }
        }
        cells
    }

    /// The text of the header, which may span lines.
    fn next_text(&mut self) -> io::Result<Option<(u64, String)>> {
        let Some((line, mut text)) = self.lines.next()? else { return Ok(None) };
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
            if more.replace("\"\"", "").contains('"') {
                return Ok(());
            }
        }
    }
}

fn split(row: &str, delimiter: char, trims: bool) -> Result<Vec<Cell<'_>>, &'static str> {
    let mut splitter = Splitter { rest: row, delimiter, trims };
    let mut cells = vec![splitter.cell()?];
    while splitter.has_more()? {
        cells.push(splitter.cell()?);
    }
    Ok(cells)
}

/// The lines of an input with their ends, which a quoted cell keeps.
struct PhysicalLines<'a> {
    input: Box<dyn BufRead + 'a>,
    limit: usize,
    charset: Charset,
    warn: Warn<'a>,
    /// The lines that the search for the header has put back.
    ahead: VecDeque<(u64, String)>,
    count: u64,
    /// A terminal reports its end only once.
    has_ended: bool,
}

impl PhysicalLines<'_> {
    fn next(&mut self) -> io::Result<Option<(u64, String)>> {
        if let Some(line) = self.ahead.pop_front() {
            return Ok(Some(line));
        }
        self.count += 1;
        let mut bytes = Vec::new();
        while !self.has_ended && !bytes.ends_with(b"\n") {
            let buffer = self.input.fill_buf()?;
            self.has_ended = buffer.is_empty();
            if bytes.ends_with(b"\r") && !buffer.starts_with(b"\n") {
                break;
            }
            let length =
                buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r')).map_or(buffer.len(), |end| end + 1);
            bytes.extend_from_slice(&buffer[..length]);
            self.input.consume(length);
            if bytes.len() > self.limit {
                let reason =
                    format!("the line is longer than {} bytes, a limit that follows `max.request.size`", self.limit);
                return Err(invalid(self.count, reason));
            }
        }

        // DOS ends a file with SUB.
        bytes.pop_if(|last| *last == 0x1a);
        if bytes.is_empty() {
            return Ok(None);
        }
        if self.count == 1 && (bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\x1f\x8b")) {
            return Err(invalid(1, "this is a workbook or a compressed file; save it as CSV"));
        }
        let text = self.charset.text(bytes, &|message| (self.warn)(self.count, message));
        Ok(Some((self.count, text.map_err(|reason| invalid(self.count, reason))?)))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use runtime::Random;
    use serde_json::Value;

    use super::*;

    /// The values or the first error, and the warnings.
    fn read_with(text: &str, capacity: usize) -> (Result<Vec<String>, String>, String) {
        read_as(text, capacity, &Notation::default())
    }

    fn read_as(text: &str, capacity: usize, notation: &Notation) -> (Result<Vec<String>, String>, String) {
        let mut mapping = Mapping::default();
        mapping.flags.notation = notation.clone();
        let warnings = RefCell::new(String::new());
        let warn = |line: u64, message: &str| *warnings.borrow_mut() += &format!("line {line}: {message}\n");
        let values = || {
            let input = Box::new(io::BufReader::with_capacity(capacity, text.as_bytes()));
            let mut rows = CsvRows::open(input, (Charset::Unknown, false), 1_000, mapping.clone(), &warn)?;
            let mut values = Vec::new();
            while let Some((line, record)) = rows.next_row()? {
                values.push(String::from_utf8(record.map_err(|why| invalid(line, why))?.value.unwrap()).unwrap());
            }
            Ok(values)
        };
        (values().map_err(|error: io::Error| error.to_string()), warnings.take())
    }

    fn read(text: &str) -> Result<Vec<String>, String> {
        read_with(text, 3).0
    }

    #[test]
    fn generated_tables_keep_every_cell_however_they_are_saved() {
        const CELLS: [&str; 12] =
            ["", "007", "1,5", "a;b", " x ", "5\" disk", "\"", "a\r\nb", "c\nd", "é|😀", "=1", "\tt"];
        for seed in 0..500 {
            let random = Random::seeded(seed);
            let below = |count: usize| random.next_u64() as usize % count;
            let delimiter = DELIMITERS[below(4)].to_string();
            let line_end = ["\n", "\r\n", "\r"][below(3)];
            let padding = delimiter.repeat(below(3));
            let quotes_all = below(2) == 0;
            let write = |cells: &[&str]| {
                let needs_quotes = |cell: &str| quotes_all || cell.contains(&delimiter) || cell.contains(['"', '\n']);
                let quote = |cell: &&str| match needs_quotes(cell) {
                    true => format!("\"{}\"", cell.replace('"', "\"\"")),
                    false => (*cell).to_owned(),
                };
                format!("{}{padding}{line_end}", cells.iter().map(quote).collect::<Vec<_>>().join(&delimiter))
            };

            let names = &["id", "unit price", "z", "a"][..2 + below(3)];
            let mut text = match below(4) {
                0 => format!("sep={delimiter}{line_end}"),
                1 => format!("Orders{line_end}{line_end}"),
                2 => format!("Orders{delimiter}{line_end}"),
                _ => String::new(),
            } + &write(names);
            let mut expected = Vec::new();
            for _ in 0..below(6) {
                let cells: Vec<&str> = names.iter().map(|_| CELLS[below(CELLS.len())]).collect();
                text += &(write(&cells) + &line_end.repeat(below(2)));
                let members = names.iter().zip(&cells).map(|(name, cell)| format!("\"{name}\":{}", Value::from(*cell)));
                if quotes_all || cells.iter().any(|cell| !cell.is_empty()) {
                    expected.push(format!("{{{}}}", members.collect::<Vec<_>>().join(",")));
                }
            }
            assert_eq!(read_with(&text, 1 + below(9)).0, Ok(expected), "seed {seed}: {text:?}");
        }
    }

    #[test]
    fn generated_dumps_keep_every_cell() {
        const PIECES: [&str; 9] = ["\\", "N", "n", "\t", "\n", "\"", "NULL", "é", " "];
        let notation = Notation { escape: Some(Escape::Backslash), null: Some("\\N".into()), ..Notation::default() };
        for seed in 0..2_000 {
            let random = Random::seeded(seed);
            let below = |count: usize| random.next_u64() as usize % count;
            let cell = || (below(5) > 0).then(|| (0..below(4)).map(|_| PIECES[below(9)]).collect::<String>());
            let cells = [cell(), cell()];
            // MySQL's INTO OUTFILE puts a backslash before the character itself.
            let [tab, line_break] = [["\\t", "\\n"], ["\\\t", "\\\n"]][below(2)];
            let escaped = |text: String| text.replace('\\', "\\\\").replace('\t', tab).replace('\n', line_break);
            let row = cells.clone().map(|cell| cell.map_or("\\N".to_owned(), escaped)).join("\t");
            let [a, b] = cells.map(Value::from);
            let read = read_as(&format!("a\tb\n{row}\n"), 5, &notation).0;
            assert_eq!(read, Ok(vec![format!(r#"{{"a":{a},"b":{b}}}"#)]), "seed {seed}: {row:?}");
        }
    }

    #[test]
    fn a_dump_is_not_read_as_csv_silently() {
        let marked = Notation { null: Some("NULL".into()), ..Notation::default() };
        let literal = Notation { escape: Some(Escape::None), ..marked.clone() };
        for row in ["1\tC:\\\\temp\n", "1\t\"open\n2\t5 in\"\n", "1\t\"Big\" Joe\n", "1\t\"open\n"] {
            let text = format!("id\tname\n{row}");
            assert!(read_as(&text, 8, &marked).0.unwrap_err().contains("--escape"), "{row}");
            assert_eq!(read_as(&text, 8, &literal).0.unwrap().len(), row.lines().count(), "{row}");
        }
        assert!(read_with("a\tb\n1\t\"Quoted\"\n", 8).1.contains("the quotes around a cell are removed"));
        assert!(read_with("a\tb\n1\tx\\ny\n", 8).1.contains("a cell has escapes"));
        assert_eq!(read_with("a\tb\nNULL\tNULL\n", 8).1.matches("--null NULL").count(), 1);
        assert_eq!(read_as("a\tb\n\tNULL\n", 8, &marked).0.unwrap(), [r#"{"a":"","b":null}"#]);
    }

    #[test]
    fn typed_files_and_files_with_one_column_are_read() {
        assert_eq!(
            read("id, name\n7, \"a, b\"\n8, c "),
            Ok(vec![r#"{"id":"7","name":"a, b"}"#.into(), r#"{"id":"8","name":"c"}"#.into()])
        );
        assert_eq!(
            read("name\n\"a, b\"\n\"c\nd\"\n"),
            Ok(vec![r#"{"name":"a, b"}"#.into(), r#"{"name":"c\nd"}"#.into()])
        );
        assert_eq!(read("a\n\"b\nc,d\"\n\"\"\n"), Ok(vec![r#"{"a":"b\nc,d"}"#.into(), r#"{"a":""}"#.into()]));
        assert_eq!(read("\"a\nb\",c\n1,2\n"), Ok(vec![r#"{"a\nb":"1","c":"2"}"#.into()]));
        assert!(read_with("a, x;b, y\n1,5;2,5\n", 8).1.contains("`sep=;`"));
        assert!(read_with("a,b\n'=1,2\n", 8).1.contains("an apostrophe before a formula"));
        assert_eq!(read(""), Ok(vec![]));
    }

    #[test]
    fn no_row_of_a_file_with_one_column_vanishes_silently() {
        assert_eq!(read("note\n\"\"\nx\n"), Ok(vec![r#"{"note":""}"#.into(), r#"{"note":"x"}"#.into()]));
        assert!(read_with("note\nx\n\ny\n", 8).1.contains("line 3: empty lines are skipped"));
        assert!(read_with("a,b\n1,2\n,\n", 8).1.contains("line 3: rows without any value are skipped"));
    }

    #[test]
    fn an_ambiguous_file_is_rejected_with_its_line() {
        for (text, expected) in [
            ("a,b\n1,2,50\n", "line 2: the row has 3 cells and the header 2"),
            ("a,b\n\"x\ny\",2\nTotal\n", "line 4: the row has 1 cell and"),
            (
                "\"a\",\"b\"\n\"1\",2,3\n",
                "line 2: the row has 3 cells and the header 2; if it starts with R's row name",
            ),
            ("a,b,\n1,2,3\n", "line 2: the row has 3 cells and the header 2; give column 3 a name"),
            ("a,a\n", "line 1: the header has the column 'a' twice"),
            ("a,,b\n1,2,3\n", "line 2: column 2: it has a value"),
            ("note\na\nb\n\nc;d\n", "line 1: 'note' has one cell"),
            ("price\n1,5\n", "line 1: 'price' has one cell"),
            ("a,b\n1,\"2\n3,4\n", "line 2: a quote is not closed"),
            (&format!("a,b\n\"{}", "x\n".repeat(1_000)), "line 2: a quote is not closed within"),
        ] {
            assert!(read(text).unwrap_err().starts_with(expected), "{:?}", read(text));
        }
    }

    #[test]
    fn an_unnamed_first_column_gets_a_name_unless_it_is_empty() {
        let (values, warnings) = read_with(",price\n0,12\n", 8);
        assert_eq!(values.unwrap(), [r#"{"index":"0","price":"12"}"#]);
        assert!(warnings.contains("has no name"), "{warnings}");
        assert_eq!(read(",index\n0,7\n").unwrap(), [r#"{"level_0":"0","index":"7"}"#]);
        assert_eq!(read_with(",a,b\n,1,2\n", 8), (Ok(vec![r#"{"a":"1","b":"2"}"#.into()]), String::new()));
    }

    #[test]
    fn a_title_that_is_as_wide_as_the_table_gets_a_warning() {
        assert!(read_with("Sales,Europe\nitem,count\ntea,2\n", 8).1.contains("add --header-line 2"));
        assert!(read("Source,Bank\n\na,b,c\n1,2,3\n").unwrap_err().contains("--header-line 3"));
        assert_eq!(read(&("# note\n".repeat(30) + "a,b\n1,2\n")).unwrap(), [r#"{"a":"1","b":"2"}"#]);
        assert!(read_with("a,b\n1,2\n\u{feff}\"a\",b\n", 8).1.contains("line 3: this row repeats the header"));
        assert_eq!(read_with("item,count\ntea,2\njam,3\n", 8).1, "");
    }
}
