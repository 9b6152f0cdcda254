//! Offsets of groups in CSV, as Kafka's tool writes and reads them: `[GROUP,]TOPIC,PARTITION,OFFSET`.
//!
//! The reader also accepts what spreadsheets save: a header, semicolons or tabs, empty rows and empty last columns.

use config::text::{decode, excerpt};
use config::units::{has_comment, without_separators};
use record_filter::csv::quoted_if_needed;
use types::{TopicPartition, validate_topic_name};

use crate::csv::{self, Splitter};

/// The columns, in the order of a file without a header.
const COLUMNS: [&str; 4] = ["group", "topic", "partition", "offset"];

/// The probable cause of a row with too many fields.
pub(crate) const SPLIT_OFFSET: &str = "a thousands separator splits the offset into several fields; remove it";
const NO_COMMENTS: &str = "a CSV file has no comments, so remove the text from #";

/// A row of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// The line on which it starts, from 1.
    pub(crate) line: usize,
    pub(crate) group: Option<String>,
    pub(crate) partition: TopicPartition,
    pub(crate) offset: i64,
    /// Whether the row may also be one without a group, whose offset has a thousands separator: `orders,0,1,234` also
    /// reads as the group `orders` and the topic `0`. If the row is not used, the warning then gives `SPLIT_OFFSET`.
    pub(crate) may_be_split: bool,
}

/// Parses the rows of a file. The first invalid row fails the whole file, with its line number and its start.
pub(crate) fn offsets(bytes: &[u8]) -> Result<Vec<Row>, String> {
    let text = decode(bytes).map_err(|error| error.to_string())?;
    let mut reader = Reader::new(&text);
    let mut rows = Vec::new();
    let mut header = None;
    while !reader.fields.rest.is_empty() {
        let line = reader.line;
        let start = reader.fields.rest;
        let text = start.split(['\n', '\r']).next().unwrap_or_default();
        let may_be_split = has_split_offset(text);
        // Formats an error of this row, with the probable cause if the row looks like a common mistake. `has_comment`
        // looks for a `#` after a space or a tab.
        let row_error = |reason: &str| {
            let reason = match () {
                () if may_be_split => SPLIT_OFFSET,
                () if has_comment(text) || text.starts_with('#') => &format!("{reason}; {NO_COMMENTS}"),
                () => reason,
            };
            format!("line {line}: '{}': {reason}", excerpt(text))
        };
        let mut fields = reader.record().map_err(row_error)?;
        // Drop the empty last columns, and skip a row that has nothing else.
        while fields.pop_if(|field| field.is_empty()).is_some() {}
        if fields.is_empty() {
            continue;
        }
        // Only the first row with content can be a header.
        match (rows.is_empty() && header.is_none()).then(|| columns_of(&fields)).flatten() {
            Some(columns) => header = Some(columns),
            None => rows.push(Row { may_be_split, ..row(line, &fields, header.as_deref()).map_err(row_error)? }),
        }
    }
    Ok(rows)
}

/// If the fields are a header, the index in [`COLUMNS`] of each.
fn columns_of(fields: &[String]) -> Option<Vec<usize>> {
    let column = |field: &String| {
        // This also accepts names such as `Group ID` and `NEW-OFFSET`.
        let name = field.to_ascii_lowercase().replace(['-', '_'], " ");
        COLUMNS.iter().position(|known| *known == name.trim_start_matches("new ").trim_end_matches(" id"))
    };
    let columns: Vec<usize> = fields.iter().map(column).collect::<Option<_>>()?;
    let count = |column: usize| columns.iter().filter(|other| **other == column).count();
    // The group column is optional, and each other column must appear exactly once.
    (count(0) <= 1 && (1..COLUMNS.len()).all(|column| count(column) == 1)).then_some(columns)
}

/// Parses the fields of a row. Columns are indexes into `COLUMNS`: 0 is the group, 1 the topic, 2 the partition and 3
/// the offset.
fn row(line: usize, fields: &[String], header: Option<&[usize]>) -> Result<Row, &'static str> {
    let columns: &[usize] = match (header, fields.len()) {
        (Some(columns), count) if columns.len() == count => columns,
        (Some(_), _) => return Err("the row does not have the columns of the header"),
        (None, 3) => &[1, 2, 3],
        (None, 4) => &[0, 1, 2, 3],
        (None, _) => return Err("expected TOPIC,PARTITION,OFFSET or GROUP,TOPIC,PARTITION,OFFSET"),
    };
    let field = |column: usize| columns.iter().position(|other| *other == column).map(|index| fields[index].as_str());
    // Three column names in a row are a header that was not recognized.
    if fields.iter().filter(|field| COLUMNS.iter().any(|name| name.eq_ignore_ascii_case(field))).count() >= 3 {
        return Err("a header must be the first row, with only the columns GROUP, TOPIC, PARTITION and OFFSET");
    }
    let partition = field(2).and_then(number).ok_or("the partition must be a whole number")?;
    let offset =
        field(3).and_then(number).ok_or("the offset must be a whole number, without separators or an exponent")?;
    let topic = field(1).filter(|topic| validate_topic_name(topic).is_ok());
    let topic = topic.ok_or("the topic must be a name of ASCII letters, digits, '.', '_' and '-'")?;
    let partition = TopicPartition::new(topic, partition);
    Ok(Row { line, group: field(0).map(str::to_owned), partition, offset, may_be_split: false })
}

/// Data tools write whole numbers as `5.0`, and spreadsheets with thousands separators. `5.000` and `5,000` are
/// rejected, because they may mean five or five thousand.
fn number<T: std::str::FromStr>(field: &str) -> Option<T> {
    let field = field.trim();
    let is_ambiguous = field.split_once(['.', ',']).is_some_and(|(_, rest)| rest == "000");
    match without_separators(field).filter(|_| !is_ambiguous) {
        Some(digits) => digits.parse().ok(),
        None => field.strip_suffix(".0").unwrap_or(field).parse().ok(),
    }
}

/// True if the line ends in a partition and an offset that is split by commas, as in `orders,0,1,234`.
fn has_split_offset(line: &str) -> bool {
    // The partition follows the first comma, or the second if the line has a group.
    let mut rests = line.match_indices(',').take(2).map(|(index, _)| &line[index + 1..]);
    rests.any(|rest| {
        let (partition, offset) = rest.split_once(',').unwrap_or_default();
        partition.trim().parse::<u32>().is_ok() && offset.contains(',') && without_separators(offset.trim()).is_some()
    })
}

/// Splits a text into records of fields.
struct Reader<'a> {
    fields: Splitter<'a>,
    line: usize,
}

impl<'a> Reader<'a> {
    /// The delimiter is the one that a line `sep=` names, or else the one that the first row uses.
    fn new(text: &'a str) -> Reader<'a> {
        let first = text.split(['\n', '\r']).find(|line| !line.trim().is_empty()).unwrap_or_default();
        // A `sep=` line counts only at the very start of the text, and is then skipped.
        let named = csv::named_delimiter(first).filter(|_| text.starts_with(first));
        // A row has at least three fields, and so two delimiters.
        let used = [',', ';', '\t', '|'].into_iter().find(|delimiter| csv::count_delimiters(first, *delimiter) >= 2);
        let rest = if named.is_some() { &text[first.len()..] } else { text };
        // `trims` drops the white space around unquoted fields.
        Reader { fields: Splitter { rest, delimiter: named.or(used).unwrap_or(','), trims: true }, line: 1 }
    }

    /// The next row's fields, at most four. It also advances the line number.
    fn record(&mut self) -> Result<Vec<String>, &'static str> {
        let mut fields = Vec::new();
        loop {
            let field = self.fields.field()?;
            self.line += field.matches('\n').count();
            // Empty cells after the last column are not kept, so a line of delimiters takes no memory.
            if fields.len() < COLUMNS.len() {
                fields.push(field);
            } else if !field.is_empty() {
                return Err("the row has more than four fields");
            }
            // `has_more` consumes the delimiter or the line end after the field.
            if !self.fields.has_more()? {
                self.line += 1;
                return Ok(fields);
            }
        }
    }
}

/// A row as a line, without its end.
pub fn line(group: Option<&str>, key: &TopicPartition, offset: i64) -> String {
    let row = format!("{},{},{offset}", quoted_if_needed(&key.topic), key.partition);
    match group {
        Some(group) => format!("{},{row}", quoted_if_needed(group)),
        None => row,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(Option<String>, String, i64)> {
        let rows = offsets(text.as_bytes()).expect(text).into_iter();
        rows.map(|row| (row.group, row.partition.to_string(), row.offset)).collect()
    }

    #[test]
    fn files_from_spreadsheets_give_the_same_rows() {
        let clean = read("orders,0,5\norders,1,12\n");
        assert_eq!(clean, [(None, "orders-0".to_owned(), 5), (None, "orders-1".to_owned(), 12)]);
        for text in [
            "\u{feff}orders,0,5\r\norders,1,12\r\n",
            "orders,0,5\rorders,1,12",
            "orders,0.0,5.0\norders,1.0,12.0",
            "TOPIC,PARTITION,OFFSET\norders,0,5\norders,1,12\n",
            "New Offset;Topic;Partition\n5;orders;0\n12;orders;1\n",
            "orders,0,5,\n\n,,,\norders,1,12,,,,\n",
            "sep=;\r\norders;0;5\r\norders;1;12\r\n",
            "\"orders\"\t\"0\"\t\"5\"\n orders \t 1 \t 12 \n",
        ] {
            assert_eq!(read(text), clean, "{text:?}");
        }
        assert_eq!(read(" the group , orders , 2 , 7 "), [(Some("the group".to_owned()), "orders-2".to_owned(), 7)]);
    }

    #[test]
    fn an_invalid_row_is_rejected_with_its_line_and_the_cause() {
        for (row, cause) in [
            ("orders,0", "expected TOPIC"),
            ("TOPIC,PARTITION,OFFSET,Remarks", "a header must be"),
            (",0,1", "topic must be"),
            ("orders,0,5.000", "offset must be"),
            ("orders,x,1", "partition must be"),
            ("orders,0,1.2E+07", "offset must be"),
            ("orders,0,\"1\"7", "after a closing quote"),
            ("orders,0,\"1", "not closed"),
            ("g,orders,0,1,2", "more than four"),
            (&"x".repeat(1_000_000), "… (1000000 bytes)"),
        ] {
            let error = offsets(format!("\"a\nb\",orders,0,1\n{row}").as_bytes()).expect_err(cause);
            assert!(error.starts_with("line 3: ") && error.contains(cause) && error.len() < 300, "{error}");
        }
    }

    #[test]
    fn a_comment_is_named() {
        for text in ["orders,0,5 # five", "# exported today\norders,0,5"] {
            assert!(offsets(text.as_bytes()).unwrap_err().ends_with(NO_COMMENTS), "{text}");
        }
        assert_eq!(read("#1,orders,0,5"), [(Some("#1".to_owned()), "orders-0".to_owned(), 5)]);
    }

    #[test]
    fn a_thousands_separator_is_read_or_named() {
        for text in ["orders,0,\"1,234,000\"", "orders;0;1.234.000", "orders\t0\t1 234 000"] {
            assert_eq!(read(text), [(None, "orders-0".to_owned(), 1_234_000)], "{text}");
        }
        for text in ["orders,0,1,234,567", "g,orders,0,1,234", "TOPIC,PARTITION,OFFSET\norders,0,1,234"] {
            assert!(offsets(text.as_bytes()).unwrap_err().ends_with(SPLIT_OFFSET), "{text}");
        }
    }

    #[test]
    fn an_export_has_the_exact_names_and_can_be_imported() {
        let key = TopicPartition::new("a-topic-with-a-long-name-of-many-letters", 3);
        assert!(line(Some("-x"), &key, 7).starts_with("-x,"));
        let groups = ["billing", "a,b", " \"a\", b ", "two\r\nlines", "=1+1", "@x", "'=x", "'x", "a;=b;c", "a\u{a0}"];
        for group in groups.map(Some).into_iter().chain([None]) {
            let text = line(group, &key, 7);
            assert_eq!(read(&text), [(group.map(str::to_owned), key.to_string(), 7)], "{text}");
        }
    }
}
