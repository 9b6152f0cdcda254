//! Runs statements with and without their guards, on a table of plain SQLite.

use runtime::Random;
use rusqlite::Connection;

use super::*;
use crate::fields::Layer;
use crate::functions::TIME_COLLATION;
use crate::guards::{self, Guards};
use crate::operand::Sort;
use crate::{Type, Value, collation, columns, dialect};

const NOW_MS: i64 = 1_769_860_800_000;

struct Database {
    connection: Connection,
    columns: Vec<Column>,
}

/// The rows and the guards' warnings, or the failure with the offset of its record.
type Outcome = Result<(Vec<Vec<Value>>, Vec<String>), (String, Option<i64>)>;

impl Database {
    /// Each row has the values of `n, x, name, price, at, maybe, data`. The sample of `maybe` had only nulls.
    fn new(rows: &[String]) -> Database {
        let fields = [
            ("n", Type::Integer, &[][..]),
            ("x", Type::Real, &[]),
            ("name", Type::Text, &[]),
            ("price", Type::Text, &["9.5", "NA", "10.5"]),
            ("at", Type::Text, &["2026-01-31T12:00:00Z"]),
            ("maybe", Type::Unknown, &[]),
            ("data", Type::Json, &[]),
            ("wait", Type::Text, &["9.500s", "120s"]),
        ];
        let column = |(name, kind, texts): (&str, Type, &[&str])| {
            let mut column = Column { kind, is_hidden: false, ..Column::of_field(Layer::Outer, name) };
            texts.iter().for_each(|text| Sort::add_text(&mut column.texts, text));
            column
        };
        let columns = columns::of_fields([Type::Text; 2], fields.map(column).into(), &[]);

        // It must come before the first connection of the process, or the tests of the heap's limits fail.
        crate::prepare_heap_limits();
        let connection = Connection::open_in_memory().unwrap();
        connection.create_collation(TIME_COLLATION, collation::compare).unwrap();
        let flags = rusqlite::functions::FunctionFlags::default();
        connection.create_scalar_function("ago", 1, flags, |_| Ok(NOW_MS - 3_600_000)).unwrap();
        connection
            .create_scalar_function("try_cast", 2, flags, |context| {
                Ok(guards::try_cast(&Value::of_sql(context.get_raw(0)), &Value::of_sql(context.get_raw(1))).unwrap())
            })
            .unwrap();
        let start_of_day = |context: &mut rusqlite::functions::Context<'_>| {
            Ok(format!("{}T00:00:00Z", &context.get::<String>(1)?[..10]))
        };
        connection.create_scalar_function("date_trunc", 2, flags, start_of_day).unwrap();
        connection.create_scalar_function("regexp_substr", 2, flags, |context| context.get::<String>(0)).unwrap();
        // An ordinary table has no hidden columns, so a statement with `*` must use a subquery.
        connection.execute_batch(&columns::declaration(&columns).replace("TABLE x", "TABLE t")).unwrap();
        for (offset, row) in rows.iter().enumerate() {
            let names = "_partition, _offset, _timestamp, n, x, name, price, at, maybe, data";
            connection.execute_batch(&format!("INSERT INTO t({names}) VALUES (0, {offset}, {NOW_MS}, {row})")).unwrap();
        }
        Database { connection, columns }
    }

    /// Only `maybe` and the member `v` of `data` have these values, which are JSON.
    fn of_values(values: &[&str]) -> Database {
        let row = |json: &&str| format!("1, 1.0, 'a', '1', NULL, '{json}' ->> '$', '{{\"v\":{json}}}'");
        Database::new(&values.iter().map(row).collect::<Vec<_>>())
    }

    fn of_waits(waits: &[&str]) -> Database {
        let database = Database::new(&[]);
        for wait in waits {
            database.connection.execute("INSERT INTO t(name, wait) VALUES (?1, ?1)", [wait]).unwrap();
        }
        database
    }

    fn analyze(&self, text: &str) -> Analysis {
        Analysis::of(&dialect::translated(text), &[("t", &self.columns)], &|| false)
    }

    fn rows(&self, text: &str) -> rusqlite::Result<Vec<Vec<Value>>> {
        let mut statement = self.connection.prepare(text)?;
        let count = statement.column_count();
        let values = |row: &rusqlite::Row<'_>| (0..count).map(|at| row.get_ref(at).map(Value::of_sql)).collect();
        statement.query_map([], values)?.collect()
    }

    fn run(&self, text: &str, is_tolerant: bool) -> Outcome {
        let analysis = self.analyze(text);
        assert!(!analysis.is_incomplete, "{text}");
        let guards = Guards::register(&self.connection, analysis.guards, is_tolerant).unwrap();
        let guarded = analysis.text.unwrap_or_else(|| dialect::translated(text));
        match self.rows(&guarded) {
            Ok(rows) => Ok((rows, guards.take_warnings().into_iter().map(|report| report.message).collect())),
            Err(error) => {
                let report = guards.take_failure().unwrap_or_else(|| panic!("{text}\n{guarded}\n{error}"));
                let search = |place: &guards::Place| {
                    self.connection.query_row(&place.search(&[]), &[(":value", &report.value)], |row| row.get(1)).ok()
                };
                let offset = report.places.iter().find_map(search);
                Err((report.message, offset))
            }
        }
    }

    fn answer(&self, text: &str, is_tolerant: bool) -> String {
        let (rows, _) = self.run(text, is_tolerant).unwrap_or_else(|failure| panic!("{text}: {failure:?}"));
        let cells = rows.iter().flatten().map(|value| value.text().unwrap_or_else(|| "null".to_owned()));
        cells.collect::<Vec<_>>().join(" ")
    }
}

fn objections(text: &str) -> Vec<String> {
    let analysis = Database::new(&[]).analyze(text);
    assert!(!analysis.is_incomplete, "{text}");
    analysis.errors.into_iter().chain(analysis.warnings).collect()
}

#[test]
fn misleading_usages_are_found_in_every_clause() {
    for (text, remedy) in [
        ("SELECT sum(CASE WHEN _timestamp >= '2026-01-01' THEN 1 END) FROM t", "epoch_ms('2026"),
        ("SELECT count(*) FILTER (WHERE at > n) FROM t", "epoch_ms(at)"),
        ("SELECT n FROM t GROUP BY 1 HAVING max(price) > 200", "CAST(max(price) AS REAL)"),
        ("SELECT 1 FROM t WHERE strftime('%H', at) NOT BETWEEN 9 AND 17", "CAST(strftime('%H', at) AS REAL)"),
        ("WITH h AS (SELECT strftime('%m', at) m FROM t) SELECT 1 FROM h WHERE m IN (3, 4)", "CAST(m AS REAL)"),
        ("SELECT CASE strftime('%w', at) WHEN 0 THEN 'Sunday' END FROM t", "CAST(strftime"),
        (
            "SELECT 1 FROM t AS u HAVING max(u.at) >= '2026-01-31 12:00'",
            "epoch_ms(max(u.at)) with epoch_ms('2026-01-31 12:00')",
        ),
        ("SELECT 1 FROM t WHERE iso_time(at) BETWEEN '2026-01-01' AND '2026-01-31'", "epoch_ms('2026-01-31')"),
        ("SELECT 1 FROM t WHERE _timestamp >= current_date - 7", "epoch_ms(CURRENT_DATE)"),
        ("SELECT 1 FROM t WHERE _timestamp > unixepoch() - 3600", "1000 * (unixepoch() - 3600)"),
        ("SELECT 1 FROM t WHERE _timestamp > datetime('now')", "ago('15m')"),
        ("SELECT CAST(n * 0.5 AS INTEGER) FROM t", "fraction of n * 0.5"),
        ("SELECT max(at) - min(at) span FROM t", "epoch_ms(max(at))"),
        ("SELECT DISTINCT n, price AS p FROM t ORDER BY 2 DESC", "CAST(price AS REAL)"),
        ("SELECT rank() OVER (PARTITION BY n ORDER BY price) FROM t", "CAST(price AS REAL)"),
        ("SELECT 1 FROM t WHERE price > '100'", "CAST(price AS REAL)"),
        ("SELECT 1 FROM t GROUP BY n HAVING count(*) > '5'", "without quotes"),
        // The name has another meaning in each scope.
        ("SELECT 1 FROM (SELECT name AS n FROM t WHERE n > 5) WHERE n > 5", "CAST(n AS REAL)"),
        ("SELECT 1 FROM (SELECT * FROM t) u WHERE EXISTS (SELECT 1 WHERE u.price > 5)", "CAST(u.price AS REAL)"),
        ("SELECT 1 FROM t WHERE at > '01/02/2027'", "write a time such as"),
        ("SELECT 1 FROM t WHERE '2026-1-5' = at", "write a time such as"),
        ("SELECT 1 FROM t WHERE wait BETWEEN '10' AND '1m'", "write a duration such as"),
        ("SELECT 1 FROM t WHERE at > '2026-11-31'", "write a time such as"),
        ("SELECT 1 FROM t WHERE at > '2026-10-05 12:00 Europe/Prague'", "write a time such as"),
        ("SELECT 1 FROM t WHERE date_trunc('day', at, 'Europe/Prague') = '2026-10-05'", "epoch_ms('2026-10-05', ZONE)"),
        ("SELECT 1 FROM (SELECT '2026-01-31' AS at) JOIN t USING (at)", "join with ON"),
        ("SELECT 1 FROM t WHERE CAST(_new AS TEXT) = 'true'", "iif(_new, 'true', 'false')"),
        ("SELECT name || _new FROM t", "iif(_new, 'true', 'false')"),
        ("SELECT name, avg(x) AS x FROM t GROUP BY 1 HAVING x > 90", "another alias"),
        ("SELECT name, max(n), sum(x) + 1 AS x FROM t GROUP BY 1 ORDER BY -x", "another alias"),
        ("SELECT 1 FROM t WHERE length(data) > 0", "json_array_length"),
        ("SELECT 1 FROM t WHERE 'tea' IN (data)", "json_each"),
        ("SELECT 1 FROM t WHERE wait = 120", "duration(wait)"),
        ("SELECT sum(n > 5) / count(*) FROM t", "divides integers"),
        ("SELECT name, x, count(*) FROM t GROUP BY name", "x is neither grouped nor aggregated"),
        ("SELECT upper(t.name), sum(n) FROM t", "t.name is neither"),
        ("SELECT name, avg(x) FROM t GROUP BY 1 ORDER BY x DESC", "x is neither"),
        ("SELECT name, avg(x) AS x, rank() OVER (ORDER BY x) FROM t GROUP BY 1", "x is neither"),
        ("SELECT name, rank() OVER w FROM t GROUP BY 1 WINDOW w AS (PARTITION BY n)", "n is neither"),
        ("SELECT a.name, b.name, count(*) FROM t a JOIN t b USING (n) GROUP BY a.name", "b.name is neither"),
        ("SELECT name AS n, count(*) FROM t GROUP BY n", "name is neither"),
        ("SELECT percentile_disc(x, 0.2 ORDER BY x DESC) FROM t", "-percentile_disc(-x"),
        ("SELECT 1 FROM t WHERE _timestamp = 1769860800", "1000 * (1769860800)"),
        ("SELECT 1 FROM t WHERE name IN (1, 18446744073709551613)", "with '18446744073709551613'"),
        ("SELECT 1 FROM t WHERE data ->> 'id' = x'09'", "from_base64(data ->> 'id')"),
        ("SELECT hex(data ->> 'id') FROM t", "hex(from_base64("),
        ("SELECT 1 FROM t WHERE 10 < n < 100", "a < x AND x < b"),
        ("SELECT 1 FROM t a NATURAL JOIN t b", "with USING"),
        ("SELECT 1 + 1 || '0'", "add parentheses"),
        ("SELECT name, min(x), avg(x) FROM t GROUP BY 1 HAVING x > 100", "x in HAVING is neither"),
        ("SELECT name FROM t GROUP BY 1 HAVING max(n) > 1 AND x > 100", "x in HAVING is neither"),
        ("SELECT name, min(x), avg(x) FROM t GROUP BY 1 ORDER BY x", "x is neither"),
        ("SELECT name, min(n), max(n) FROM t", "name is neither"),
        ("SELECT * FROM t GROUP BY name", "a column of * is neither"),
    ] {
        let found = objections(text);
        assert!(found.iter().any(|objection| objection.contains(remedy)), "{text}: {found:?}");
    }
}

#[test]
fn sound_statements_get_no_objection() {
    for text in [
        "SELECT * FROM t WHERE at >= '2026-01-01' AND '2026-02' > at AND at <= '2026-01-31T12:00:00Z' ORDER BY at, 2",
        "SELECT 1 FROM t WHERE n = '5' AND price = 10 AND n > price AND CAST(price AS REAL) > 1e-5 AND price * 1 > 2",
        "SELECT 1 FROM t WHERE strftime('%H', at) BETWEEN '09' AND '17' AND date(at) = '2026-01-31'",
        "SELECT 1 FROM (SELECT epoch_ms(at) at, CASE WHEN n THEN 1 END price FROM t) WHERE at > 5 AND price > 5",
        "WITH u(price, at) AS (VALUES (1, 2)) SELECT at - 1 FROM u WHERE price > 0",
        "SELECT 1 FROM t, json_each(_value) j WHERE j.value > 5",
        "SELECT price LIKE '9%' = 1, n > 1 = (price = 'it''s > 1'), at IS NULL AS at2 FROM t ORDER BY at2 -- at > 1",
        "SELECT 1 FROM t a JOIN t b ON a.at < b.at WHERE epoch_ms(b.at) - epoch_ms(a.at) < duration('5s')",
        "SELECT CAST(round(n * 0.5) AS INT) % 2 FROM t WHERE _timestamp > 1000 * (unixepoch() - 60)",
        "SELECT a AS b, b AS a, max(at) AS at FROM t WHERE a > b",
        "SELECT 1 FROM t WHERE at NOT IN ('', 'NA') AND at > '2026' AND at < 'infinity' AND wait > '1h30m'",
        "SELECT name, max(x) AS x, sum(n) AS n FROM t GROUP BY 1 HAVING x > 90 AND sum(n) > 1 ORDER BY n",
        "SELECT n / 2.0, x / n, CAST(n / 2 AS INTEGER), floor(n / 2) FROM t",
        "SELECT T.name, n % 3 + 1 AS r, upper(name), sum(x) AS s FROM t GROUP BY \"name\", n%3 HAVING s > 1",
        "SELECT name, n + 1 AS m, count(*) FROM t GROUP BY 1, m",
        "SELECT name, max(x), count(*) FROM t",
        "SELECT n, name AS last, x, max(at) FROM t GROUP BY 1 HAVING last = 'a' AND n > 1 ORDER BY x",
        "SELECT t.name, sum(x) AS x, rank() OVER (ORDER BY sum(n)) FROM t GROUP BY name ORDER BY x, t.name, avg(n)",
        "SELECT name, sum(n) OVER (), max(n, 1), (SELECT count(*) + t.n FROM t u) FROM t",
    ] {
        assert_eq!(objections(text), [""; 0], "{text}");
    }
}

#[test]
fn what_is_known_to_be_harmless_is_not_rewritten() {
    for text in [
        "SELECT name, sum(n), avg(x * n), max(at) FROM t WHERE n > 5 AND name <> '' GROUP BY 1 ORDER BY 2",
        "SELECT 1 FROM t WHERE _timestamp > ago('1h') AND _offset BETWEEN 5 AND 5 + 5 AND _partition IN (1, '2')",
        "SELECT 1 FROM t a JOIN t b USING (_key) WHERE abs(a._timestamp - b._timestamp) <= 5000 AND (a._new OR b._new)",
        "SELECT 1 FROM t a JOIN t b ON b.n = a.data ->> 'id' AND a.name = b.name AND b._timestamp < a._timestamp + 5",
        "SELECT 1 FROM t WHERE data ->> 'status' IN ('paid', 'sent')",
    ] {
        assert_eq!(Database::new(&[]).analyze(text).text, None, "{text}");
    }
}

#[test]
fn a_column_that_limits_a_scan_stays_outside_of_guards() {
    for condition in ["_timestamp > maybe", "_offset BETWEEN maybe AND data ->> 'v'", "_timestamp < at"] {
        let text = Database::new(&[]).analyze(&format!("SELECT 1 FROM t WHERE {condition}")).text.unwrap();
        let column_and_operator = condition.split(' ').take(2).collect::<Vec<_>>().join(" ");
        assert!(text.contains(&format!("WHERE {column_and_operator} _guard(")), "{text}");
    }
}

/// The same statement for a top-level field, a nested one, and one that has come through a subquery.
fn at_each_level(text: &str) -> [String; 4] {
    let through = text.replace("FROM t", "FROM (SELECT data ->> 'v' AS w, _timestamp FROM t LIMIT 99)");
    let listed = text.replace("FROM t", "FROM t, json_each(data)");
    [
        text.replace('$', "maybe"),
        text.replace('$', "(data ->> 'v')"),
        through.replace('$', "w"),
        listed.replace('$', "value"),
    ]
}

#[test]
fn text_that_is_no_number_fails_with_its_record_or_is_null() {
    let database = Database::of_values(&["4", r#""8""#, r#""n/a""#, "null"]);
    for (text, tolerated) in [
        ("SELECT $ + 1 FROM t", "5 9 null null"),
        ("SELECT -$ FROM t", "-4 -8 null null"),
        ("SELECT 16 / $ FROM t", "4 2 null null"),
        ("SELECT $ % 3 FROM t", "1 2 null null"),
        ("SELECT CAST($ AS REAL) FROM t", "4.0 8.0 null null"),
        ("SELECT total($) FROM t GROUP BY $ IS NULL", "12.0 0.0"),
        ("SELECT avg(coalesce($, 0)) FROM t", "4.0"),
        ("SELECT max(abs($)) FROM t", "8.0"),
        ("SELECT printf('%s%%%*lld', 'a', 1, $) FROM t", "a%4 a%8 a%0 a%0"),
    ] {
        for text in at_each_level(text) {
            let (message, offset) = database.run(&text, false).unwrap_err();
            assert!(message.contains("try_cast(") && !message.contains("n/a"), "{text}: {message}");
            assert!(offset == Some(2) || text.contains("coalesce(w"), "{text}: {offset:?}");

            assert_eq!(database.answer(&text, true), tolerated, "{text}");
            let (_, warnings) = database.run(&text, true).unwrap();
            assert!(matches!(&warnings[..], [only] if only.contains("takes null")), "{text}: {warnings:?}");
        }
    }
}

#[test]
fn comparisons_are_right_or_fail_at_every_level() {
    let seconds = (NOW_MS / 1_000).to_string();
    let [fraction, micros, nanos] = [".25", "000000", "000000000"].map(|digits| format!("{seconds}{digits}"));
    let times = [r#""2026-01-31T12:30:00+02:00""#, r#""2026-01-31T11:30:00Z""#];
    let cases: [(&[&str], &str, Result<&str, &str>); 26] = [
        (&[r#""7.00""#], "$ > 1000", Err("AS REAL)")),
        (&[r#""7.00""#], "$ NOT BETWEEN 1 AND 5", Err("AS REAL)")),
        (&[r#""9""#], "$ < '10'", Err("9 is more than 10")),
        (&["9", "11", "null"], "$ < '10'", Ok("1 0 null")),
        (&["6", r#""6.0""#, r#""six""#, "7"], "$ = 6", Ok("1 1 0 0")),
        (&["6", r#""6""#, r#""6.0""#], "$ IN ('6', 'x')", Ok("1 1 0")),
        (&[r#""9007199254740993""#], "$ = 9007199254740992", Ok("0")),
        (&["true"], "$ = 'true'", Err("without quotes")),
        (&[r#""true""#], "$ = true", Err("in quotes")),
        (&[r#""yes""#], "NOT $", Err("neither true nor false")),
        (&[&seconds], "$ > ago('1h')", Err("write 1000 * (")),
        (&[&fraction], "_timestamp <= $", Err("looks like seconds")),
        (&[&micros], "$ BETWEEN ago('1h') AND _timestamp", Err(") / 1000.0")),
        (&[&nanos], "$ > 1769860800000", Err(") / 1000000.0")),
        (&[&seconds], "$ * 1000 > ago('1h')", Ok("1")),
        (&[&seconds, "9223372036854775807"], "$ > 1000000000000", Ok("0 1")),
        (&times, "$ > ago('1h')", Ok("0 1")),
        (&times, "$ < '2026-01-31 11:00'", Ok("1 0")),
        (&times, "$ > 'yesterday'", Err("write a time such as")),
        (&[r#""12:00:00""#], "$ < '1 pm'", Err("write a time of day such as")),
        (&[r#""7.00""#], "max($, 100)", Err("AS REAL)")),
        (&["7", "700"], "min(100, $)", Ok("7 100")),
        (&[r#""7.00""#], "(1, $) > (1, 1000)", Err("AS REAL)")),
        (&[r#""7.00""#], "$ COLLATE NOCASE > 1000", Err("AS REAL)")),
        (&times, "count(*) OVER (ORDER BY $ RANGE 1000 PRECEDING)", Err("epoch_ms(")),
        (&["1e30"], "CAST($ AS INTEGER)", Err("beyond the integers")),
    ];
    for (values, expression, expected) in cases {
        let database = Database::of_values(values);
        for text in at_each_level(&format!("SELECT {expression} FROM t")) {
            match expected {
                Ok(answer) => assert_eq!(database.answer(&text, false), answer, "{text}"),
                Err(remedy) => {
                    let (message, offset) = database.run(&text, false).expect_err(&text);
                    assert!(message.contains(remedy) && offset == Some(0), "{text}: {message} {offset:?}");
                }
            }
        }
    }
}

#[test]
fn a_tolerant_alert_goes_on_for_amounts_that_are_text() {
    let database = Database::of_values(&[r#""7.00""#, r#""5000.00""#, r#""n/a""#]);
    assert_eq!(database.answer("SELECT data ->> 'v' > 1000 FROM t", true), "0 1 null");
}

#[test]
fn nested_values_join_sort_and_divide_as_columns_do() {
    let ids = Database::of_values(&["42", r#""42""#, r#""x""#]);
    assert_eq!(ids.answer("SELECT count(*) FROM t a JOIN t b ON a.data ->> 'v' = b.data ->> 'v'", false), "5");
    assert_eq!(ids.answer("SELECT data -> 'v' = 'x', data -> 'v' = '\"x\"' FROM t WHERE _offset = 2", false), "1 1");

    let durations = Database::of_values(&[r#""120s""#, r#""9.500s""#]);
    assert_eq!(durations.answer("SELECT data ->> 'v' FROM t ORDER BY 1", false), "9.500s 120s");
    assert_eq!(durations.answer("SELECT max(data ->> 'v') FROM t", false), "120s");

    let warnings = |divisor| ids.run(&format!("SELECT data ->> 'v' / {divisor} FROM t LIMIT 2"), false).unwrap().1;
    assert!(warnings(2).is_empty() && warnings(5)[0].contains("divides integers"));
}

#[test]
fn durations_keep_their_order_after_a_function() {
    let database = Database::of_waits(&["120s", "9.500s"]);
    for (text, expected) in [
        ("SELECT max(wait) FROM t GROUP BY name ORDER BY 1", "9.500s 120s"),
        ("SELECT name FROM t ORDER BY coalesce(wait, '1m')", "9.500s 120s"),
        ("SELECT name FROM t GROUP BY 1 HAVING max(wait) > '1m'", "120s"),
        ("SELECT name FROM t GROUP BY 1 HAVING max(wait) = '2m'", "120s"),
        ("SELECT name FROM t WHERE coalesce(wait, '0s') BETWEEN '10s' AND '1h'", "120s"),
        ("SELECT max(longest) FROM (SELECT max(wait) AS longest FROM t GROUP BY name)", "120s"),
    ] {
        assert_eq!(database.answer(text, false), expected, "{text}");
    }
}

#[test]
fn a_literal_among_durations_equals_each_of_its_forms() {
    let database = Database::of_values(&[r#""120s""#, "null"]);
    for (text, expected) in [
        ("SELECT count(nullif(data ->> 'v', '2m')) FROM t", "0"),
        ("SELECT count(DISTINCT coalesce(data ->> 'v', '2m')) FROM t", "1"),
        ("SELECT count(*) FROM t GROUP BY CASE WHEN _offset = 0 THEN data ->> 'v' ELSE '2m' END", "2"),
    ] {
        assert_eq!(database.answer(text, false), expected, "{text}");
    }
}

#[test]
fn the_times_of_logs_are_compared_by_their_instants() {
    for time in ["2027/01/04 20:00:00", "2027-01-04T21:00:00+01:00[Europe/Prague]"] {
        assert!(Sort::of_text(time).is_ordered_by_time(), "{time}");
        let database = Database::of_values(&[&format!("\"{time}\"")]);
        assert_eq!(database.answer("SELECT data ->> 'v' < '2027-01-04 21:00' FROM t", false), "1", "{time}");
    }
}

#[test]
fn a_day_matches_in_each_of_its_forms() {
    let database = Database::new(&["1, 1.0, 'a', '1', '2026-01-31T12:00:00Z', NULL, '{}'".to_owned()]);
    let tables = "WITH RECURSIVE days AS (SELECT date(at) AS day FROM t GROUP BY 1), \
        starts AS (SELECT date_trunc('day', at) AS day FROM t GROUP BY 1), \
        calendar(day) AS (SELECT '2026-01-30' UNION ALL SELECT date(day, '+1 day') FROM calendar LIMIT 3)";
    for rows in [
        "days JOIN starts ON days.day = starts.day",
        "days JOIN starts USING (day)",
        "starts JOIN days USING (day)",
        "calendar JOIN starts ON calendar.day = starts.day",
        "days WHERE day IN (SELECT day FROM starts)",
        "(SELECT day FROM days UNION SELECT day FROM starts)",
    ] {
        assert_eq!(database.answer(&format!("{tables} SELECT count(*) FROM {rows}"), false), "1", "{rows}");
    }
}

#[test]
fn the_order_of_extracted_numbers_gets_a_warning() {
    let warnings = |values: &[&str], text: &str| {
        let text = text.replace('$', "regexp_substr(maybe, '.*')");
        Database::of_values(values).run(&text, false).unwrap().1
    };
    let numbers = [r#""99.9""#, r#""""#, r#""893""#];
    for text in
        ["SELECT max($) FROM t", "SELECT $ AS took FROM t ORDER BY took", "SELECT min(x) FROM (SELECT $ AS x FROM t)"]
    {
        assert!(warnings(&numbers, text)[0].contains("9 sorts after 10"), "{text}");
        assert!(warnings(&[r#""/cart/1""#, r#""7""#, r#""10""#], text).is_empty(), "{text}");
    }
    assert!(warnings(&numbers, "SELECT $, max(try_cast($ AS REAL)) FROM t").is_empty());
}

#[test]
fn items_of_an_array_match_numbers_as_text_or_fail() {
    let database = Database::of_values(&[r#""1""#]);
    for text in [
        "SELECT count(*) FROM t, json_each('[1]') WHERE price = value",
        "SELECT count(*) FROM t WHERE price IN (SELECT value FROM json_each('[1]'))",
        "SELECT count(*) FROM (SELECT value FROM json_each('[1]') LIMIT 9), (SELECT data ->> 'v' AS v FROM t) WHERE v = value",
    ] {
        assert_eq!(database.run(text, false), Ok((vec![vec![Value::Integer(1)]], Vec::new())), "{text}");
    }

    let run = |items: &str, is_tolerant: bool| {
        let text = format!("SELECT 1 FROM t WHERE data ->> 'v' IN (SELECT value FROM json_each('{items}'))");
        database.run(&text, is_tolerant)
    };
    assert!(run("[1]", false).unwrap_err().0.contains("CAST both"));
    assert!(run("[1]", true).unwrap().1[0].contains("CAST both"));
    assert!(run(r#"["1"]"#, false).unwrap().1.is_empty());
}

#[test]
fn names_that_are_compared_with_a_number_get_a_warning() {
    for text in at_each_level("SELECT count(*) FROM t WHERE $ = 1") {
        let warnings = |values: &[&str]| Database::of_values(values).run(&text, false).unwrap().1;
        assert!(warnings(&[r#""PAID""#, "null"])[0].contains("an enum has the name"), "{text}");
        assert!(warnings(&[r#""none""#, r#""7""#]).is_empty(), "{text}");
    }
}

#[test]
fn an_analysis_ends_when_it_must_stop() {
    let text = format!("SELECT {} FROM t", vec!["maybe + 1, (SELECT data ->> 'v' * 2)"; 50].join(", "));
    let database = Database::new(&[]);
    let calls = std::cell::Cell::new(0);
    let must_stop = || calls.replace(calls.get() + 1) >= 5;
    let stopped = Analysis::of(&text, &[("t", &database.columns)], &must_stop);
    assert_eq!((stopped.paths.len(), database.analyze(&text).paths.len()), (0, 1));
    assert!(calls.get() < 110, "it has visited the operands of later columns");
}

#[test]
fn tables_that_double_their_columns_take_limited_memory() {
    let tables: String = (1..=60).map(|number| format!(", c{number} AS (SELECT *, * FROM c{})", number - 1)).collect();
    let text = format!("WITH c0 AS (SELECT 1){tables} SELECT maybe + 1 FROM t");
    assert_eq!(Database::of_values(&["1"]).answer(&text, false), "2");
}

#[test]
fn try_cast_gives_null_and_keeps_its_name() {
    let database = Database::of_values(&[r#"" 1e3""#, r#""9007199254740993.5""#, r#""12 kg""#, "1e30"]);
    let text = "SELECT try_cast(maybe AS INT) FROM t";
    assert_eq!(database.answer(text, false), "1000 9007199254740993 null null");
    assert_eq!(database.answer("SELECT CAST(maybe AS INT) FROM t LIMIT 2", false), "1000 9007199254740993");

    let text = "SELECT TRY_CAST(CAST('é' AS TEXT) AS\nDOUBLE PRECISION), try_cast(1 AS TEXT)";
    let translated = dialect::translated(text);
    let statement = database.connection.prepare(&translated).unwrap();
    let name = dialect::written_name(statement.column_name(0).unwrap(), &translated, text);
    assert_eq!(name, "TRY_CAST(CAST('é' AS TEXT) AS\nDOUBLE PRECISION)");
    assert_eq!(database.answer(text, false), "null 1");
}

#[test]
fn a_subquery_keeps_the_names_of_its_columns() {
    let text = r#"SELECT "count(*)", "sum(maybe+1)" * 2 FROM (SELECT count(*), sum(maybe+1) FROM t)"#;
    assert_eq!(Database::of_values(&["1", "2"]).answer(text, false), "2 10");
}

/// Makes statements in which each value is used as what it is.
struct Generator(Random);

impl Generator {
    fn pick<'a>(&self, choices: &[&'a str]) -> &'a str {
        choices[self.0.next_u64() as usize % choices.len()]
    }

    /// Replaces `#` with a number, `@` with a text, and `?` with a condition.
    fn expand(&self, template: &str, depth: u32) -> String {
        let mut text = String::new();
        for character in template.chars() {
            let (leaves, branches) = match character {
                '#' => (NUMBERS, NUMBER_FORMS),
                '@' => (TEXTS, TEXT_FORMS),
                '?' => (CONDITIONS, CONDITION_FORMS),
                _ => {
                    text.push(character);
                    continue;
                }
            };
            let is_leaf = depth == 0 || self.0.next_u64().is_multiple_of(4);
            text.push_str(&self.expand(self.pick(if is_leaf { leaves } else { branches }), depth.saturating_sub(1)));
        }
        text
    }

    fn row(&self) -> String {
        let number = || self.pick(&["null", "0", "1", "-3", "7", "12", "2.5", "-0.25"]);
        let integer = || self.pick(&["null", "0", "1", "-3", "7"]);
        let word = || self.pick(&["", "a", "b", "A b", "é"]);
        let data = format!(r#"{{"v":{},"s":"{}","list":[{},{}]}}"#, number(), word(), number(), number());
        format!("{}, {}, '{}', '1', NULL, {}, '{data}'", integer(), number(), word(), number())
    }
}

const NUMBERS: &[&str] = &[
    "n",
    "t.x",
    "maybe",
    "\"maybe\"",
    "(data ->> 'v')",
    "json_extract(data, '$.v')",
    "_offset",
    "0",
    "7",
    "2.5",
    "NULL",
];
const NUMBER_FORMS: &[&str] = &[
    "# + #",
    "# - #",
    "# * #",
    "# / #",
    "# % #",
    "(# & #)",
    "- #",
    "(#)",
    "(?)",
    "abs(#)",
    "coalesce(#, #)",
    "max(#, #)",
    "iif(?, #, #)",
    "length(@)",
    "CAST(# AS INTEGER)",
    "CAST(# AS double  precision)",
    "CASE WHEN ? THEN # END",
    "CASE # WHEN 7 THEN # WHEN # THEN 1 ELSE # END",
    "(SELECT max(#) FROM t WHERE ?)",
    "(SELECT total(value * #) FROM json_each(data, '$.list') WHERE value > #)",
];
const TEXTS: &[&str] = &["name", "(data ->> 's')", "'a'", "'it''s'", "NULL"];
const TEXT_FORMS: &[&str] =
    &["@ || @", "upper(@)", "coalesce(@, @)", "(@ COLLATE NOCASE)", "iif(?, @, @)", "substr(@, #)"];
const CONDITIONS: &[&str] = &["true", "maybe", "# < #", "# = #", "@ >= @"];
const CONDITION_FORMS: &[&str] = &[
    "# <= #",
    "# > #",
    "# != #",
    "# == #",
    "# IS #",
    "# IS DISTINCT FROM #",
    "# IS NOT DISTINCT FROM NOT #",
    "# IS NOT TRUE",
    "# NOT NULL",
    "# BETWEEN # AND #",
    "# NOT BETWEEN # AND #",
    "# IN (1, 7, #)",
    "# NOT IN (SELECT # FROM t)",
    "(#, @) < (#, @)",
    "@ = @",
    "@ < @",
    "@ BETWEEN @ AND @",
    "@ LIKE 'a%'",
    "? AND ?",
    "? OR ?",
    "NOT ?",
    "(?)",
    "EXISTS (SELECT 1 FROM t u WHERE u.maybe > t.n + #)",
];
const STATEMENTS: &[&str] = &[
    "SELECT #, @, ? FROM t WHERE ?",
    "SELECT # AS a, @ b FROM t WHERE a > # OR ? ORDER BY b DESC, 1, _offset LIMIT 1, 5",
    "SELECT @ AS k, sum(#), min(#), count(*) FILTER (WHERE ?) FROM t GROUP BY k HAVING avg(#) > 0 ORDER BY 1",
    "SELECT sum(#) OVER w, lag(#) OVER (ORDER BY _offset) + 1 FROM t WINDOW w AS (PARTITION BY ? ORDER BY _offset)",
    "WITH c(a, b) AS (SELECT #, @ FROM t) SELECT a * 2, b FROM c WHERE a BETWEEN 0 AND 7 OR b > 'a'",
    "SELECT a + 1 FROM (SELECT # AS a FROM t UNION ALL SELECT # FROM t) WHERE a <> 1",
    "SELECT maybe + 1 FROM t WHERE ? UNION SELECT # FROM t ORDER BY maybe + 1",
    "SELECT a, # FROM t left outer join (SELECT # AS a, _offset AS o FROM t) ON a = # OR a < # ORDER BY _offset, o",
    "SELECT * FROM (SELECT n, # AS a FROM t) NATURAL FULL JOIN (SELECT n, # AS b FROM t) WHERE a >= b ORDER BY 1, 2, 3",
    "WITH RECURSIVE r(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM r WHERE i < 3) SELECT i * # FROM r CROSS JOIN t;",
];

#[test]
fn guards_do_not_change_the_rows_of_well_typed_statements() {
    let mut rewritten = 0;
    for seed in 0..40 {
        let generator = Generator(Random::seeded(seed));
        let database = Database::new(&(0..6).map(|_| generator.row()).collect::<Vec<_>>());
        for _ in 0..25 {
            let text = generator.expand(generator.pick(STATEMENTS), 2);
            let expected = database.rows(&text).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let analysis = database.analyze(&text);
            assert_eq!(analysis.errors, [""; 0], "seed {seed}: {text}");
            assert_eq!(database.run(&text, false).map(|(rows, _)| rows), Ok(expected), "seed {seed}: {text}");
            rewritten += usize::from(analysis.text.is_some());
        }
    }
    assert!(rewritten > 500, "only {rewritten} statements have needed a guard");
}

#[test]
fn damaged_statements_cause_no_panic_and_stay_valid() {
    let database = Database::new(&[]);
    for seed in 0..1_500 {
        let generator = Generator(Random::seeded(seed));
        let whole = generator.expand(generator.pick(STATEMENTS), 1);
        let mut words: Vec<&str> = tokens::of(&whole).iter().map(|token| token.text).collect();
        let position = generator.0.next_u64() as usize % words.len();
        let other = generator.pick(&words);
        let odd =
            generator.pick(&["", "::", "'", "[", "é", "x'00'", "try_cast (", "AS", "->", "NOT", "-", "/*", "1_0"]);
        words[position] = generator.pick(&[other, odd]);

        let written = words.join(" ");
        let text = dialect::translated(&written);
        assert_eq!(text.len(), written.len());
        dialect::misreadings(&text);
        dialect::for_syntax_error(&text, generator.0.next_u64() as usize % text.len());
        if database.connection.prepare(&text).is_ok()
            && let Analysis { text: Some(guarded), guards, .. } = database.analyze(&text)
        {
            Guards::register(&database.connection, guards, false).unwrap();
            database.connection.prepare(&guarded).unwrap_or_else(|error| panic!("seed {seed}: {text}\n{error}"));
        }
    }
}
