//! Each spelling of a value gives that value, and a cell with no or two meanings gives an error.

use runtime::Random;

use super::times::{MILLISECOND, TimeKind};
use super::*;

const LONG: Type = Type::Integer(i64::MIN as i128..=i64::MAX as i128);

/// The JSON or the error. A text in quotes stands for a quoted cell.
fn read_with(types: &[Type], null: Null, text: &str, notation: &Notation) -> String {
    let inner = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let cell = Cell { text: inner.unwrap_or(text).into(), is_quoted: inner.is_some() };
    let field = Field::new("x", types.to_vec(), null, Absence::Nothing);
    field
        .json(&cell, notation, &mut Notes::default())
        .map_or_else(|error| error, |json| json.unwrap_or_default().into())
}

fn read(types: &[Type], text: &str) -> String {
    read_with(types, Null::Allowed, text, &Notation::default())
}

fn array(item: Type) -> Type {
    Type::Array(Box::new(Field::new("", vec![item], Null::Allowed, Absence::Nothing)))
}

fn instant() -> Type {
    Type::Time(TimeType::new(TimeKind::Instant, MILLISECOND))
}

#[test]
fn generated_spellings_of_a_number_give_that_number() {
    for seed in 0..3_000 {
        let random = Random::seeded(seed);
        let pick = |choices: &[&'static str]| choices[random.next_u64() as usize % choices.len()];
        let whole = (random.next_u64() % 10_u64.pow(1 + seed as u32 % 18)).to_string();
        let fraction = pick(&["", "0", "00", "5", "097", "250"]);
        let (mark, other) = [(".", ","), (",", ".")][seed as usize % 2];
        let separator = pick(&["", other, " ", "\u{a0}", "'"]);
        let groups: Vec<&str> = whole.as_bytes().rchunks(3).rev().map(|it| str::from_utf8(it).unwrap()).collect();
        let sign = pick(&["", "+", "-", "−"]);
        let zeros = if separator.is_empty() { pick(&["", "00"]) } else { "" };
        let tail = |mark: &str| if fraction.is_empty() { String::new() } else { format!("{mark}{fraction}") };
        let text = format!("{sign}{zeros}{}{}", groups.join(separator), tail(mark));

        let minus = if ["-", "−"].contains(&sign) { "-" } else { "" };
        let expected = format!("{minus}{whole}{}", tail("."));
        let declared = Notation { decimal_comma: mark == ",", decimal_point: mark == ".", ..Notation::default() };
        assert_eq!(read_with(&[Type::Number], Null::Allowed, &text, &declared), expected, "seed {seed}: {text}");
        let integer = read_with(&[LONG], Null::Allowed, &text, &declared).parse::<i64>().ok();
        let is_double = fraction == "0" && whole.parse::<i64>().unwrap() >= 1 << 53;
        let is_whole = fraction.bytes().all(|digit| digit == b'0') && !is_double;
        assert_eq!(integer, is_whole.then(|| format!("{minus}{whole}").parse().unwrap()), "seed {seed}: {text}");

        // Without an option, the result is the same number or an error.
        let undeclared = Notation { has_semicolons: mark == ",", ..Notation::default() };
        let guessed = read_with(&[Type::Number], Null::Allowed, &text, &undeclared);
        assert!(guessed == expected || guessed.contains("--decimal-comma"), "seed {seed}: {text} gave {guessed}");
    }
}

#[test]
fn what_spreadsheets_pandas_r_and_psql_write_is_read() {
    let clock = Type::Time(TimeType::new(TimeKind::Clock, MILLISECOND));
    for (types, text, json) in [
        (&[Type::Float][..], ".097", "0.097"),
        (&[Type::Float], "-Inf", "\"-Infinity\""),
        (&[Type::Float], "+1.5E-3", "1.5E-3"),
        (&[LONG], "1e+05", "100000"),
        (&[LONG], "NA", "null"),
        (&[Type::Boolean], "t", "true"),
        (&[Type::Boolean], "FALSE", "false"),
        (&[Type::Boolean, LONG], "1", "1"),
        (&[LONG, Type::Float], "5.0", "5.0"),
        (&[LONG, Type::Text], "5", "5"),
        (&[LONG, Type::Text], "007", "\"007\""),
        (&[LONG, Type::Text], "\"5\"", "\"5\""),
        (&[Type::Text], "", "null"),
        (&[Type::Text], "\"\"", "\"\""),
        (&[Type::Text], "NA", "\"NA\""),
        (&[Type::Symbol(vec!["NA".into()])], "NA", "\"NA\""),
        (&[Type::Bytes { is_base64: true }], "\\x01ff", "\"Af8=\""),
        (&[Type::Structure], "[1, 2]", "[1,2]"),
        (&[array(Type::Text)], r#"{a,"b \"c\"",NULL,"NULL"}"#, r#"["a","b \"c\"",null,"NULL"]"#),
        (&[array(Type::Text)], "['a, b', None]", r#"["a, b",null]"#),
        (&[array(Type::Boolean)], "{t,f}", "[true,false]"),
        (&[array(LONG)], "{}", "[]"),
        (&[array(LONG), Type::Text], "{1}", r#""{1}""#),
        (&[Type::Float], "-05.", "-5"),
        (&[Type::TimeParts(TimeType::DATE)], "2024-01-02", r#"{"year":2024,"month":1,"day":2}"#),
        (
            &[Type::TimeParts(TimeType::new(TimeKind::Clock, 1))],
            "10:00:01.5",
            r#"{"hours":10,"minutes":0,"seconds":1,"nanos":500000000}"#,
        ),
        (&[LONG], "-0", "0"),
        (&[instant()], "253402300799000", "\"9999-12-31T23:59:59Z\""),
        (&[Type::TimeText(TimeType::DATE)], "4 Mar 2026", "\"2026-03-04\""),
        (
            &[Type::TimeText(TimeType::new(TimeKind::Instant, 1))],
            "2026-03-04T12:30:00+01:00",
            "\"2026-03-04T12:30:00+01:00\"",
        ),
        (&[Type::Time(TimeType::DATE)], "2026-03-04 00:00:00", "\"2026-03-04\""),
        (&[Type::Time(TimeType::DATE)], "4 Mar 2026", "\"2026-03-04\""),
        (&[clock], "1:05 PM", "\"13:05:00\""),
        (&[instant()], "2026-03-04 12:30:00.25+01", "\"2026-03-04T11:30:00.25Z\""),
        (&[instant()], "2026/03/04 12:30", "\"2026-03-04T12:30:00Z\""),
        (&[instant()], "9999-12-31 23:59:59", "\"9999-12-31T23:59:59Z\""),
        (&[instant()], "1767225600000", "\"2026-01-01T00:00:00Z\""),
    ] {
        assert_eq!(read(types, text), json, "{text}");
    }
}

#[test]
fn no_value_is_invented() {
    for (kind, text, cause) in [
        (LONG, "1.5", "is not an integer"),
        (LONG, "4.00012E+15", "lost its last digits"),
        (LONG, "1.2345678901234568e+16", "lost its last digits"),
        (LONG, "9007199254740992.0", "lost its last digits"),
        (Type::Uuid, "123e4567-e89b", "is not a UUID"),
        (LONG, "25.000", "is ambiguous"),
        (array(LONG), "[1 2]", "is not an array"),
        (array(LONG), "{{1},{2}}", "is not an array"),
        (Type::TimeText(TimeType::DATE), "soon", "is not a date"),
        (LONG, "9223372036854775808", "outside the field's range"),
        (LONG, "NULL", "add --null 'NULL'"),
        (Type::Number, "1,234", "is ambiguous"),
        (Type::Number, "12,5", "add --decimal-comma"),
        (Type::Number, "inf", "is not a number"),
        (Type::Number, ".", "is not a number"),
        (Type::Time(TimeType::DATE), "04/03/2026", "--date-format"),
        (Type::Time(TimeType::DATE), "04/03/26", "--date-format"),
        (Type::Time(TimeType::DATE), "46085", "is not a date"),
        (Type::Time(TimeType::DATE), "2026-03-04 12:00", "has a time of day"),
        (instant(), "1767225600", "is in the year 1970"),
        (instant(), "1767225600000000", "outside the years"),
        (instant(), "2026-03-04 12:30:00.123456", "more digits than the field's milliseconds"),
    ] {
        let error = read(&[kind], text);
        assert!(error.contains(cause), "{text}: {error}");
    }
    assert!(read_with(&[LONG], Null::Invalid("x"), "", &Notation::default()).contains("has no value"));
}

#[test]
fn options_name_the_null_and_the_form_of_dates() {
    let date_format = vec!["%d/%m/%Y".to_owned(), "%s".to_owned(), "%b-%Y".to_owned()];
    let notation = Notation { null: Some("-".to_owned()), date_format, ..Notation::default() };
    let read = |kind: Type, text: &str| read_with(&[kind], Null::Allowed, text, &notation);
    assert_eq!(["-", "\"-\"", ""].map(|text| read(Type::Text, text)), ["null", "\"-\"", "null"]);
    assert_eq!(read(Type::Time(TimeType::DATE), "4/3/2026"), "\"2026-03-04\"");
    assert_eq!(read(Type::Time(TimeType::DATE), "Mar-2018"), "\"2018-03-01\"");
    assert_eq!(read(instant(), "1767225600.500000"), "\"2026-01-01T00:00:00.5Z\"");
    assert_eq!(read(instant(), "1767225600"), "\"2026-01-01T00:00:00Z\"");
}

#[test]
fn declared_marks_make_a_grouped_cell_a_number_beside_text() {
    let read = |text, notation| read_with(&[Type::Number, Type::Text], Null::Allowed, text, notation);
    let comma = Notation { decimal_comma: true, ..Notation::default() };
    let point = Notation { decimal_point: true, ..Notation::default() };
    assert_eq!([read("1.234,50", &comma), read("12.000", &comma)], ["1234.50", "12000"]);
    assert_eq!([read("\"1,234.50\"", &point), read("\"12\"", &point)], ["1234.50", "\"12\""]);
    assert!(read("192.168.100.200", &comma).contains("may be an IP address"));
    assert_eq!(read("\"192.168.100.200\"", &comma), "\"192.168.100.200\"");
    assert_eq!(read("1.2.2026", &comma), "\"1.2.2026\"");
}

#[test]
fn the_advice_for_a_number_is_one_that_works() {
    assert!(read(&[Type::Number], "$1,200.50").ends_with("without its currency or percent sign"));
    let seconds = Notation { date_format: vec!["%s".to_owned()], ..Notation::default() };
    assert_eq!(read_with(&[Type::Time(TimeType::DATE)], Null::Allowed, "86400", &seconds), "\"1970-01-02\"");
}

#[test]
fn a_date_format_changes_no_time_silently() {
    let notation = Notation { date_format: vec!["%s".to_owned()], ..Notation::default() };
    for (text, milliseconds, warnings) in [
        ("1767225600", 1_767_225_600_000, 0),
        ("253402300799", 253_402_300_799_000, 1),
        ("86400000000", 86_400_000_000_000, 1),
        ("1767225600000", 1_767_225_600_000, 1),
    ] {
        let mut notes = Notes::default();
        assert_eq!(times::timestamp_ms(text, &notation, &mut notes), Ok(milliseconds), "{text}");
        assert_eq!(notes.take_new().len(), warnings, "{text}");
    }
    assert!(times::format("%d.%m.%Y %H:%m").unwrap_err().contains("%M"));
}
