//! Turns the rows of a CSV file into JSON objects, for `vltava produce --csv`.
//!
//! The header names the members. Its line also decides the delimiter. Every cell is a string, unless a schema gives its
//! column another type. What is ambiguous, such as a row with more or fewer cells than the header, is an error.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead};

use config::text::excerpt;
use serde_json::Value;
use serde_json::value::RawValue;
use terminal::output::counted;

use super::json_values::compact;
use super::lines::{Warn, invalid, text_of};
use crate::csv::{self, Splitter, UNCLOSED_QUOTE};

/// The delimiters. Of two that a header has equally often, the later one is taken.
const DELIMITERS: [char; 4] = [',', '|', ';', '\t'];
/// After so many lines with one cell, they are no title, and the file has one column.
const MAX_TITLE_LINES: usize = 10;
/// In milliseconds, this is in 1973.
const MIN_TIMESTAMP: u64 = 100_000_000_000;

/// What a schema says about its fields, by name.
pub(crate) type Kinds = BTreeMap<String, CellKind>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CellKind {
    pub(crate) cell_type: CellType,
    /// An empty cell leaves the field out.
    pub(crate) is_optional: bool,
    /// That would give the field its default, so an empty cell is null instead.
    pub(crate) has_default: bool,
}

#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(not(feature = "registry"), allow(dead_code, reason = "only a schema gives a cell a type"))]
pub(crate) enum CellType {
    #[default]
    Text,
    Number,
    /// Text, or a number that is too large for seconds since 1970 and for a date such as 20260304.
    Timestamp,
    Boolean,
    /// An array or an object, written as JSON.
    Nested,
}

impl CellKind {
    /// True for a number such as `1.234`. Spreadsheets save semicolons where that means 1234.
    fn may_be_thousands(self, cell: &str) -> bool {
        let Some((whole, rest)) = cell.trim().split_once('.') else { return false };
        let starts_a_group = whole.parse::<i16>().is_ok_and(|whole| (1..1_000).contains(&whole.unsigned_abs()));
        let is_group = rest.len() == 3 && rest.bytes().all(|byte| byte.is_ascii_digit());
        matches!(self.cell_type, CellType::Number) && starts_a_group && is_group
    }

    /// The JSON of a cell. One that does not have its type stays a string, which the schema then rejects.
    fn json(self, cell: &str) -> Option<String> {
        let trimmed = cell.trim();
        let is_json = |starts: fn(char) -> bool| {
            trimmed.starts_with(starts) && serde_json::from_str::<&RawValue>(trimmed).is_ok()
        };
        Some(match self.cell_type {
            _ if cell.is_empty() && self.is_optional => return self.has_default.then(|| "null".to_owned()),
            CellType::Timestamp if trimmed.parse::<i64>().is_ok_and(|it| it.unsigned_abs() >= MIN_TIMESTAMP) => {
                trimmed.trim_start_matches(['+', '0']).to_owned()
            }
            CellType::Number if is_json(|first| first == '-' || first.is_ascii_digit()) => trimmed.to_owned(),
            CellType::Nested if is_json(|first| matches!(first, '[' | '{')) => compact(trimmed),
            CellType::Boolean if ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(trimmed)) => {
                trimmed.to_ascii_lowercase()
            }
            _ => Value::from(cell).to_string(),
        })
    }
}

pub(super) struct CsvRows<'a> {
    lines: PhysicalLines<'a>,
    delimiter: char,
    /// True if the header has a space after each delimiter, as in a file that was typed.
    trims: bool,
    /// The name of each column as a JSON string, with its kind. A column without a name must stay empty.
    columns: Vec<Option<(String, CellKind)>>,
}

impl<'a> CsvRows<'a> {
    /// Reads up to the header. `limit` is the most bytes of a row.
    pub(super) fn open(
        input: Box<dyn BufRead + 'a>,
        limit: usize,
        kinds: &Kinds,
        warn: Warn<'a>,
    ) -> io::Result<CsvRows<'a>> {
        let lines =
            PhysicalLines { input, limit, warn, ahead: VecDeque::new(), count: 0, has_ended: false, is_latin_1: false };
        let mut rows = CsvRows { lines, delimiter: ',', trims: false, columns: Vec::new() };
        rows.skip_to_header()?;
        let Some((line, mut names)) = rows.next_row()? else { return Ok(rows) };

        while names.pop_if(|name| name.trim().is_empty()).is_some() {}
        rows.trims = names.len() > 1 && names[1..].iter().all(|name| name.starts_with(' '));
        let mut seen = std::collections::BTreeSet::new();
        for name in names.iter().map(|name| name.trim()) {
            if !name.is_empty() && !seen.insert(name) {
                return Err(invalid(line, format!("the header has the column '{}' twice; rename one", excerpt(name))));
            }
            let kind = kinds.get(name).copied().unwrap_or_default();
            rows.columns.push((!name.is_empty()).then(|| (Value::from(name).to_string(), kind)));
        }
        if seen.iter().any(|name| name.bytes().all(|byte| byte.is_ascii_digit() || b"-.:".contains(&byte))) {
            warn(
                line,
                "this row is taken as the header, and is not sent; if it is data, add a line with the columns' names",
            );
        }
        Ok(rows)
    }

    /// Finds the delimiter, and drops the lines above the header: `sep=`, and a title.
    fn skip_to_header(&mut self) -> io::Result<()> {
        let mut named = None;
        let mut above: Vec<(u64, String)> = Vec::new();
        // A title is set apart by an empty line, or a spreadsheet has filled its row with delimiters.
        let mut is_title = false;
        while above.len() < MAX_TITLE_LINES
            && let Some((line, text)) = self.lines.next()?
        {
            let content = text.trim_end_matches(['\n', '\r']);
            if let Some(delimiter) = csv::named_delimiter(content.trim_matches('"')).filter(|_| line == 1) {
                named = Some(delimiter);
                continue;
            }
            let used = DELIMITERS.into_iter().max_by_key(|it| csv::count_delimiters(content, *it));
            let delimiter = named.or(used).unwrap_or(',');
            // A line that cannot be split alone starts a header with a line break in a name.
            let cells = split(content, delimiter, true).map(|cells| cells.iter().filter(|it| !it.is_empty()).count());
            match cells {
                Ok(0) => is_title = true,
                Ok(1) => {
                    is_title = content.ends_with(delimiter) || content.starts_with('#');
                    above.push((line, text));
                }
                Err(_) if !above.is_empty() && !is_title => above.push((line, text)),
                _ => {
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
        if !is_title {
            return Err(invalid(
                *line,
                format!(
                    "'{text}' has one cell, and line {header_line} has several; remove the lines above the header, or \
                     quote the cells of a file with one column"
                ),
            ));
        }
        (self.lines.warn)(*line, &format!("'{text}' is skipped as a title; the header is line {header_line}"));
        Ok(())
    }

    /// The next row as JSON, with the number of its first line.
    pub(super) fn next_object(&mut self) -> io::Result<Option<(u64, String)>> {
        let Some((line, cells)) = self.next_row()? else { return Ok(None) };
        let filled = cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |last| last + 1);
        if cells.len() < self.columns.len() || filled > self.columns.len() {
            let delimiter = self.delimiter.escape_debug();
            let advice = match filled > self.columns.len() {
                true => format!("quote a cell that contains '{delimiter}'"),
                false => format!("end it with a '{delimiter}' for each empty cell, or remove it"),
            };
            let counts = format!("the row has {} and the header {}", counted(cells.len(), "cell"), self.columns.len());
            return Err(invalid(line, format!("{counts}; {advice}")));
        }

        let mut members = Vec::new();
        for (number, (column, cell)) in (1..).zip(self.columns.iter().zip(&cells)) {
            match column {
                Some((_, kind)) if self.delimiter == ';' && kind.may_be_thousands(cell) => {
                    let reason =
                        "in a file with semicolons, the point may separate thousands; remove it, or append a 0";
                    return Err(invalid(line, format!("{cell} is ambiguous: {reason}")));
                }
                Some((name, kind)) => members.extend(kind.json(cell).map(|json| format!("{name}:{json}"))),
                None if cell.trim().is_empty() => {}
                None => {
                    return Err(invalid(line, format!("column {number} has a value; give it a name in the header")));
                }
            }
        }
        Ok(Some((line, format!("{{{}}}", members.join(",")))))
    }

    /// The cells of the next row that has any content.
    fn next_row(&mut self) -> io::Result<Option<(u64, Vec<String>)>> {
        while let Some((line, mut text)) = self.lines.next()? {
            let cells = loop {
                match split(&text, self.delimiter, self.trims) {
                    Err(UNCLOSED_QUOTE) => self.add_lines_up_to_quote(line, &mut text)?,
                    cells => break cells.map_err(|reason| invalid(line, reason))?,
                }
            };
            if cells.iter().any(|cell| !cell.trim().is_empty()) {
                return Ok(Some((line, cells)));
            }
        }
        Ok(None)
    }

    /// Appends lines until one may close the open quote. Splitting the row after each line would take quadratic time.
    fn add_lines_up_to_quote(&mut self, first_line: u64, text: &mut String) -> io::Result<()> {
        loop {
            let (_, more) = self.lines.next()?.ok_or_else(|| invalid(first_line, UNCLOSED_QUOTE))?;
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

fn split(row: &str, delimiter: char, trims: bool) -> Result<Vec<String>, &'static str> {
    let mut splitter = Splitter { rest: row, delimiter, trims };
    let mut cells = vec![splitter.field()?];
    while splitter.has_more()? {
        cells.push(splitter.field()?);
    }
    Ok(cells)
}

/// The lines of an input with their ends, which a quoted cell keeps.
struct PhysicalLines<'a> {
    input: Box<dyn BufRead + 'a>,
    limit: usize,
    warn: Warn<'a>,
    /// The lines that the search for the header has put back.
    ahead: VecDeque<(u64, String)>,
    count: u64,
    /// A terminal reports its end only once.
    has_ended: bool,
    is_latin_1: bool,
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
        Ok(Some((self.count, text_of(bytes, self.count, &mut self.is_latin_1, self.warn)?)))
    }
}

#[cfg(test)]
mod tests {
    use runtime::Random;

    use super::*;

    fn read_with(text: &str, capacity: usize, kinds: &Kinds) -> Result<Vec<String>, String> {
        let input = Box::new(io::BufReader::with_capacity(capacity, text.as_bytes()));
        let mut rows = CsvRows::open(input, 1_000, kinds, &|_, _| {}).map_err(|error| error.to_string())?;
        let objects = std::iter::from_fn(|| rows.next_object().transpose());
        objects.map(|object| object.map(|(_, json)| json).map_err(|error| error.to_string())).collect()
    }

    fn read(text: &str) -> Result<Vec<String>, String> {
        read_with(text, 3, &Kinds::new())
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
                if cells.iter().any(|cell| !cell.is_empty()) {
                    expected.push(format!("{{{}}}", members.collect::<Vec<_>>().join(",")));
                }
            }
            assert_eq!(read_with(&text, 1 + below(9), &Kinds::new()), Ok(expected), "seed {seed}: {text:?}");
        }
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
        assert_eq!(read(""), Ok(vec![]));
    }

    #[test]
    fn an_ambiguous_file_is_rejected_with_its_line() {
        for (text, expected) in [
            ("a,b\n1,2,50\n", "line 2: the row has 3 cells and the header 2"),
            ("a,b\n\"x\ny\",2\nTotal\n", "line 4: the row has 1 cell and"),
            ("a,a\n", "line 1: the header has the column 'a' twice"),
            ("a,,b\n1,2,3\n", "line 2: column 2 has a value"),
            ("price\n1,5\n", "line 1: 'price' has one cell"),
            (",price\n0,12\n", "line 1: ',price' has one cell"),
            ("a,b\n1,\"2\n3,4\n", "line 2: a quote is not closed"),
            (&format!("a,b\n\"{}", "x\n".repeat(1_000)), "line 2: a quote is not closed within"),
        ] {
            assert!(read(text).unwrap_err().starts_with(expected), "{:?}", read(text));
        }
    }

    #[test]
    fn no_cell_becomes_a_default_or_a_time_in_1970() {
        let kind = CellKind { cell_type: CellType::Timestamp, is_optional: true, has_default: true };
        let cells = ["", "1767225600", "1767225600000"].map(|cell| kind.json(cell).unwrap());
        assert_eq!(cells, ["null", "\"1767225600\"", "1767225600000"]);
    }

    #[test]
    fn a_schema_gives_cells_their_types() {
        let types = [("n", CellType::Number), ("b", CellType::Boolean), ("l", CellType::Nested), ("t", CellType::Text)];
        let kinds = types.map(|(name, cell_type)| {
            (name.to_owned(), CellKind { cell_type, is_optional: name == "l", has_default: false })
        });
        let kinds = Kinds::from(kinds);
        assert!(read_with("n;t\n1;1.234\n1.234;a\n", 8, &kinds).unwrap_err().starts_with("line 3: 1.234 is ambiguous"));
        let objects = read_with("n;b;l;t\n12.50;TRUE;[1, 2];007\n12,50;yes;;\n", 8, &kinds).unwrap();
        assert_eq!(objects, [r#"{"n":12.50,"b":true,"l":[1,2],"t":"007"}"#, r#"{"n":"12,50","b":"yes","t":""}"#]);
    }
}
