//! A file keeps every cell however it is saved, and an ambiguous one is rejected.

use std::cell::RefCell;

use runtime::Random;
use serde_json::Value;

use super::header::DELIMITERS;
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
        let mut rows = CsvRows::open(input, false, 1_000, mapping.clone(), &warn)?;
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
    const CELLS: [&str; 12] = ["", "007", "1,5", "a;b", " x ", "5\" disk", "\"", "a\r\nb", "c\nd", "é|😀", "=1", "\tt"];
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
    assert_eq!(read("name\n\"a, b\"\n\"c\nd\"\n"), Ok(vec![r#"{"name":"a, b"}"#.into(), r#"{"name":"c\nd"}"#.into()]));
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
        ("\"a\",\"b\"\n\"1\",2,3\n", "line 2: the row has 3 cells and the header 2; if it starts with R's row name"),
        ("a,b,\n1,2,3\n", "line 2: the row has 3 cells and the header only 2 names; give column 3 a name"),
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
    assert_eq!(read_with("item,count\ntea,2\njam,3\n", 8).1, "");
}

#[test]
fn a_repeated_header_is_rejected_unless_the_header_is_given() {
    for text in ["a,b\n1,2\n\u{feff}\"a\",b\n", ",a\n0,2\n,a\n", "a, b\n1, 2\na, b\n"] {
        let error = read(text).unwrap_err();
        assert!(error.starts_with("line 3: this row repeats the header") && error.ends_with("line 1"), "{error}");
    }

    let mut mapping = Mapping::default();
    mapping.flags.header_line = Some(1);
    let warn = |_: u64, _: &str| {};
    let input = Box::new("a,b\na,b\n".as_bytes());
    let mut rows = CsvRows::open(input, false, 1_000, mapping, &warn).unwrap();
    let record = rows.next_row().unwrap().unwrap().1.unwrap();
    assert_eq!(record.value.unwrap(), br#"{"a":"a","b":"b"}"#);
}

#[test]
fn an_export_keeps_its_names_or_is_rejected() {
    assert_eq!(read("\"a \",\"b\"\n\"x\",\"y\"\n").unwrap(), [r#"{"a ":"x","b":"y"}"#]);
    assert!(read("\"offset\",\"value.age\"\n0,\"22\"\n").unwrap_err().contains("'value.NAME as NAME'"));
    assert_eq!(read("value.age\n22\n").unwrap(), [r#"{"value.age":"22"}"#]);
    assert_eq!(read("\"id\",\"value.x\"\n1,2\n").unwrap(), [r#"{"id":"1","value.x":"2"}"#]);
}
