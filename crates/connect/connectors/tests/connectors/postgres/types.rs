//! Schemas and values of each type, in snapshots and in the stream.

use connect_api::{Record, Schema, Type};

use super::{Fixture, field, lines};

/// A column's type, a value in SQL, the field's schema, and its value as Java prints it with bytes in base64.
type Case = (&'static str, &'static str, &'static str, &'static str);

const DEFAULT_MODES: &[Case] = &[
    ("bool", "true", "boolean", "true"),
    ("int2", "-32768", "int16", "-32768"),
    ("int4", "7", "int32", "7"),
    ("int8", "9223372036854775807", "int64", "9223372036854775807"),
    ("oid", "4294967295", "int64", "4294967295"),
    ("float4", "'NaN'", "float32", "NaN"),
    ("float8", "0.1::float8 + 0.2", "float64", "0.30000000000000004"),
    ("text", r"E'a\tb\\N\nž'", "string", "a\tb\\N\nž"),
    ("char(3)", "'a'", "string", "a  "),
    ("bytea", r"'\x00ff'", "bytes", "AP8="),
    ("bit(1)", "'1'", "boolean", "true"),
    ("bit(10)", "'1000000001'", "bytes data.Bits length=10", "AQI="),
    ("varbit(9)", "'101'", "bytes data.Bits length=9 __debezium.source.column.type=VARBIT", "BQ=="),
    ("varbit", "'0000000001'", "bytes data.Bits length=2147483647", "AQ=="),
    ("numeric(10,2)", "-12.5", "bytes Decimal scale=2 connect.decimal.precision=10", "-12.50"),
    ("numeric(10,2)", "'NaN'", "bytes Decimal scale=2 connect.decimal.precision=10", "null"),
    ("numeric(3,-2)", "1200", "bytes Decimal scale=-2 connect.decimal.precision=3", "1.2E+3"),
    ("numeric", "1.2800", "struct data.VariableScaleDecimal", "Struct{scale=2,value=AIA=}"),
    ("money", "-1234.5", "bytes Decimal scale=2", "-1234.50"),
    ("price", "1.5", "bytes Decimal scale=3 connect.decimal.precision=6", "1.500"),
    ("date", "'2024-02-29'", "int32 time.Date", "19782"),
    ("time(3)", "'00:00:01.5'", "int32 time.Time", "1500"),
    ("time", "'00:00:01.5'", "int64 time.MicroTime", "1500000"),
    ("timetz", "'01:02:03+02'", "string time.ZonedTime", "23:02:03Z"),
    ("timestamp(0)", "'2024-02-29 01:02:03'", "int64 time.Timestamp", "1709168523000"),
    ("timestamp", "'2024-02-29 01:02:03.4'", "int64 time.MicroTimestamp", "1709168523400000"),
    ("timestamptz", "'2024-02-29 03:02:03.4+02'", "string time.ZonedTimestamp", "2024-02-29T01:02:03.400000Z"),
    ("interval", "'1 mon 1 sec'", "int64 time.MicroDuration", "2629801000000"),
    ("uuid", "'a0eebc999c0b4ef8bb6d6bb9bd380a11'", "string data.Uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
    ("jsonb", r#"'{"a":1}'"#, "string data.Json", r#"{"a": 1}"#),
    ("xml", "'<a/>'", "string data.Xml", "<a/>"),
    ("mood", "'sad'", "string data.Enum allowed=ok,sad", "sad"),
    ("inet", "'10.0.0.1/8'", "string", "10.0.0.1/8"),
    ("int4range", "'[1,2]'", "string", "[1,3)"),
    ("hstore", r#"'b=>NULL, aa=>"x\"y"'"#, "string data.Json", r#"{"aa":"x\"y","b":null}"#),
    ("point", "'(1,2)'", "struct data.geometry.Point", "Struct{x=1.0,y=2.0,wkb=AQEAAAAAAAAAAADwPwAAAAAAAABA}"),
    ("line", "'{1,2,3}'", "struct data.geometry.Line", "Struct{a=1.0,b=2.0,c=3.0}"),
    ("int4[]", "'[0:1]={1,NULL}'", "array of int32", "[1, null]"),
    ("text[]", r#"ARRAY['', 'NULL', 'a,"{']"#, "array of string", r#"[, NULL, a,"{]"#),
    ("bytea[]", r"ARRAY['\x01'::bytea]", "array of bytes", "[AQ==]"),
    ("mood[]", "'{ok}'", "array of string data.Enum allowed=ok,sad", "[ok]"),
    ("timestamp(3)[]", "'{1970-01-01 00:00:01}'", "array of int64 time.Timestamp", "[1000]"),
    ("tsquery", "'a'", "left out", "null"),
];

fn describe(schema: &Schema) -> String {
    if let Type::Array(items) = &schema.kind {
        return format!("array of {}", describe(items));
    }
    let name =
        schema.name.iter().map(|name| name.replace("io.debezium.", "").replace("org.apache.kafka.connect.data.", ""));
    let parameters = schema.parameters.iter().map(|(key, value)| format!("{key}={value}"));
    [schema.kind.name().to_owned()].into_iter().chain(name).chain(parameters).collect::<Vec<_>>().join(" ")
}

fn row_schema(record: &Record) -> &Schema {
    &record.value.schema.as_ref().unwrap().fields()[1].schema
}

async fn check(config: &[(&str, &str)], cases: &[Case]) {
    let columns: String = cases.iter().enumerate().map(|(index, case)| format!(", c{index} {}", case.0)).collect();
    let values: String = cases.iter().map(|case| format!(", {}", case.1)).collect();
    let sql = format!(
        "CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('ok', 'sad'); CREATE DOMAIN price AS numeric(6,3);
         CREATE TABLE t (id int PRIMARY KEY{columns}); INSERT INTO t VALUES (1{values})"
    );
    let Some(mut fixture) = Fixture::new(&sql, config).await else { return };
    let name = &fixture.db.name;
    let styles = ["TimeZone = 'Asia/Tokyo'", "DateStyle = German", "bytea_output = escape", "extra_float_digits = 0"];
    fixture.db.execute(&styles.map(|style| format!("ALTER DATABASE {name} SET {style};")).concat()).await;
    fixture.start().await.unwrap();
    let snapshot = fixture.take(1).await.remove(0);
    fixture.db.execute(&format!("INSERT INTO t VALUES (2{values})")).await;
    let insert = fixture.take(1).await.remove(0);
    assert_eq!(snapshot.value.schema, insert.value.schema);
    for record in [&snapshot, &insert] {
        for (index, (sql, _, schema, value)) in cases.iter().enumerate() {
            let found = row_schema(record).fields().iter().find(|field| *field.name == format!("c{index}"));
            let described = found.map_or("left out".to_owned(), |field| describe(&field.schema));
            let printed = field(record, &format!("after.c{index}")).to_string();
            assert_eq!((&*described, &*printed), (*schema, *value), "{sql}");
        }
    }
}

#[tokio::test]
async fn types_in_the_default_modes() {
    check(&[], DEFAULT_MODES).await;
}

#[tokio::test]
async fn types_in_the_text_modes() {
    let config = [
        ("decimal.handling.mode", "string"),
        ("time.precision.mode", "isostring"),
        ("binary.handling.mode", "hex"),
        ("interval.handling.mode", "string"),
        ("hstore.handling.mode", "map"),
        ("include.unknown.datatypes", "true"),
    ];
    let cases = [
        ("numeric", "'NaN'", "string", "NAN"),
        ("money", "-1234.5", "string", "-1234.50"),
        ("date", "'2024-02-29'", "string time.IsoDate", "2024-02-29Z"),
        ("timestamp", "'2024-02-29 01:02:03.4'", "string time.IsoTimestamp", "2024-02-29T01:02:03.4Z"),
        ("bytea", r"'\x00ff'", "string", "00ff"),
        ("interval", "'14 mon 3 days 4.5 sec'", "string time.Interval", "P1Y2M3DT0H0M4.5S"),
        ("hstore", "'a=>1'", "map", "{a=1}"),
        ("pg_lsn", "'0/1'", "string", "302f31"),
    ];
    check(&config, &cases).await;
}

#[tokio::test]
async fn required_columns_of_a_deleted_row_have_their_default_or_zero() {
    let sql =
        "CREATE TABLE t (id serial PRIMARY KEY, a text NOT NULL DEFAULT 'it''s', b int NOT NULL, c int DEFAULT -1,
        d timestamptz NOT NULL DEFAULT now(), e numeric(4,1) NOT NULL DEFAULT 2, f date NOT NULL)";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t (b, f) VALUES (5, now()); DELETE FROM t").await;
    let records = fixture.drain().await;
    assert_eq!(lines(&records)[1], "d {id=1} {id=1,a=it's,b=0,d=1970-01-01T00:00:00.000000Z,e=2.0,f=0} null");
    let defaults =
        row_schema(&records[0]).fields().iter().map(|field| field.schema.default.clone().unwrap_or_default());
    let defaults: Vec<String> = defaults.map(|value| value.to_string()).collect();
    assert_eq!(defaults, ["0", "it's", "null", "-1", "1970-01-01T00:00:00.000000Z", "2.0", "null"]);
}

#[tokio::test]
async fn header_names_the_varbit_fields_of_a_key() {
    let sql =
        "CREATE TABLE t (v varbit(9), b bit(2), w varbit(9), PRIMARY KEY (v, b)); CREATE TABLE u (n int PRIMARY KEY)";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES ('101', '01'); DELETE FROM t; INSERT INTO u VALUES (1)").await;
    let records = fixture.take(4).await;
    let headers = records.iter().map(|record| record.headers.iter().find(|it| *it.key == *"__vltava.varbit.keys"));
    let named = Some(r#"["v"]"#);
    assert_eq!(Vec::from_iter(headers.map(|it| it?.data.value.as_str())), [named, named, named, None]);
}
