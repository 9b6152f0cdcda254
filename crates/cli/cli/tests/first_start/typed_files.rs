//! Files with a schema: cells get the types of their columns, nothing is invented, and a copy gets its subjects.

use runtime::Random;
use serde_json::{Value, json};

use super::schemas::Shop;

const AVRO: &str = r#"{"type": "record", "name": "Row", "fields": [
    {"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"]},
    {"name": "price", "type": ["null", "double"]}, {"name": "paid", "type": "boolean"},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "tags", "type": {"type": "array", "items": "string"}}, {"name": "next", "type": ["null", "Row"]}]}"#;
const PROTOBUF: &str = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto';
    message Row { int64 id = 1; optional string note = 2; optional double price = 3; bool paid = 4;
    google.protobuf.Timestamp at = 5; repeated string tags = 6; Row next = 7; }";
const JSON_SCHEMA: &str = r##"{"type": "object", "required": ["id"], "additionalProperties": false, "properties": {
    "id": {"$ref": "#/definitions/id"}, "note": {"type": ["null", "string"]},
    "price": {"oneOf": [{"type": "null"}, {"type": "number"}]}, "paid": {"type": "boolean"},
    "at": {"type": "string", "format": "date-time"}, "tags": {"type": "array"}, "next": {"$ref": "#"}}, "definitions": {"id": {"type": "integer"}}}"##;
const SCHEMAS: [(&str, &str); 3] = [("row.avsc", AVRO), ("row.proto", PROTOBUF), ("row.json", JSON_SCHEMA)];

fn shop() -> Shop {
    let shop = Shop::start();
    SCHEMAS.iter().for_each(|(file, text)| shop.write(file, text));
    shop
}

#[test]
fn generated_rows_come_back_equal_with_each_kind_of_schema() {
    const NOTES: [&str; 8] = ["", "007", "NA", "a,\"b\"\n", "=1", "\u{1}", " é ", "true"];
    let shop = shop();
    for seed in types::test_size::seeds(0..4) {
        let random = Random::seeded(seed);
        let note = || NOTES.get(random.next_u64() as usize % (NOTES.len() + 1));
        let row = |_| {
            let price = Some(f64::from_bits(random.next_u64())).filter(|it| it.is_finite() && note().is_some());
            let at = format!("2026-03-04T12:30:{:02}.{:03}Z", random.next_u64() % 60, 1 + random.next_u64() % 999);
            let tags = Vec::from_iter(note());
            let id = random.next_u64() as i64 >> (random.next_u64() % 64);
            format!(
                "{}\n",
                json!({"id": id, "note": note(), "price": price, "paid": id % 2 == 0, "at": at, "tags": tags})
            )
        };
        let rows: String = (0..200).map(row).collect();
        for (file, _) in SCHEMAS {
            let source = format!("{file}-{seed}");
            shop.run(0, &format!("produce {source} --schema {file}"), &rows);
            let export = shop.ok(&format!("consume {source} --csv --fields value.*"));
            shop.run(0, &format!("produce {source}-copy --csv --subject {source}-value"), &export);
            let stored = |topic: &str| shop.ok(&format!("consume {topic} --raw --fields value"));
            assert!(stored(&source) == stored(&format!("{source}-copy")), "seed {seed}: {file}");
        }
    }
}

#[test]
fn a_missing_value_is_never_invented_and_a_failed_check_registers_nothing() {
    let shop = shop();
    let header = "\"\",id,note,price,paid,at,tags\n";
    for (file, _) in SCHEMAS {
        let produce = format!("produce {file} --csv rows --schema {file}");
        shop.write(
            "rows",
            &format!("{header}0,130.0,a,.097,t,2026-03-04T12:30:00Z,[]\n1,,b,NA,1,2026-03-04T12:30:00Z,[]\n"),
        );
        assert!(shop.run(1, &produce, "").1.contains("line 3: column id: the cell has no value"), "{file}");
        shop.write("rows", &format!("{header}0,130.0,a,.097,t,2026-03-04T12:30:00Z,[]\n"));
        shop.ok(&format!("{produce} --dry-run"));
        assert!(!shop.ok("schemas list").contains(file));

        assert!(shop.run(0, &produce, "").1.contains("column index: it is left out"), "{file}");
        let stored: Value = serde_json::from_str(&shop.ok(&format!("consume {file}"))).expect("JSON");
        assert_eq!([&stored["id"], &stored["price"], &stored["paid"]], [&json!(130), &json!(0.097), &json!(true)]);

        let row = "id,paid,at,tags\n1e+05,t,4.3.2026,[]\nNA,t,4.3.2026,[]\n";
        let keyed = format!("produce keyed-{file} --csv --schema {file} --key-column id --date-format %d.%m.%Y");
        assert!(shop.run(1, &keyed, row).1.contains("line 3: column id"), "{file}");
        let line = shop.ok(&format!("consume keyed-{file} --csv --fields key,value.at"));
        assert!(line.contains("\n\"100000\",\"2026-03-04T00:00:00"), "{file}: {line}");

        let row = "\"ID\",\"Note\",\"paid\",\"at\",\"tags\"\n\"7\",\"\",\"t\",\"2026-03-04T12:30:00Z\",\"[]\"\n";
        shop.run(0, &format!("produce {file} --csv --schema {file}"), row);
        let quoted = shop.ok(&format!("consume {file} --from 1 --csv --fields value.id,value.note"));
        assert!(quoted.ends_with("\n\"7\",\n"), "{file}: {quoted}");
    }

    let warnings = |file: &str, code: i32, value: Value| {
        shop.run(code, &format!("produce {file} --schema {file}"), &value.to_string()).1
    };
    let at = |at: Value| json!({"id": 1, "paid": true, "at": at, "tags": []});
    assert!(warnings("row.proto", 0, json!({"paid": true})).contains("id is missing"));
    assert!(warnings("row.avsc", 1, at(json!(1_767_225_600))).contains("is in the year 1970"));
    shop.run(0, "produce row.avsc --schema row.avsc --no-time-check", &at(json!(1_767_225_600)).to_string());
    for placeholder in [0, 253_402_214_400_000_i64] {
        warnings("row.avsc", 0, at(json!(placeholder)));
    }
    assert!(warnings("row.avsc", 1, at(json!("2026-03-04T12:30:00.123456Z"))).contains("more digits"));
    assert!(warnings("row.json", 1, at(json!("soon"))).contains("does not have its `format`"));
    shop.run(0, "produce row.json --schema row.json --no-time-check", &at(json!("soon")).to_string());
    shop.write("count.avsc", r#"{"type":"record","name":"C","fields":[{"name":"n","type":"int","default":0}]}"#);
    assert!(warnings("count.avsc", 0, json!({})).contains("n is missing, and gets its default"));
    assert!(shop.run(1, "produce row.avsc --schema note.avsc --dry-run", "").1.contains("not compatible"));
}

#[test]
fn a_long_is_decoded_only_with_a_schema_of_its_topic() {
    let shop = Shop::start();
    shop.ok("schemas register other-value note.avsc");
    // The key 16,908,897 is also the schema id 1, the number 1 and the text "a".
    shop.run(
        0,
        "produce users --json-lines",
        r#"{"key": {"base64": "AAAAAAECAmE="}, "value": {"base64": "AAAAAAECAmE="}}"#,
    );
    let (line, warning) = shop.run(0, "consume users --long", "");
    assert!(
        line.ends_with("  16908897 (int64)  16908897 (int64)\n") && warning.contains("not decoded"),
        "{line}{warning}"
    );
    assert!(warning.contains("`vltava schemas get --id 1 | vltava schemas register users-key -`"), "{warning}");
    shop.run(0, "schemas register users-key -", &shop.ok("schemas get --id 1"));
    assert_eq!(shop.ok("consume users --fields key"), "{\"key\":{\"id\":1,\"note\":\"a\"}}\n");
}

#[test]
fn a_copy_gets_every_version_of_its_subjects() {
    let shop = Shop::start();
    shop.run(0, "produce t --schema order.avsc", "{\"id\":1}");
    shop.ok("schemas config t-value --compatibility forward");
    shop.ok("schemas register t-value note.avsc");
    shop.ok("schemas register t-shop.Order order.avsc");
    let report = shop.ok("topics copy t copy");
    assert!(report.contains("copy-value") && report.contains("copy-shop.Order"), "{report}");
    for command in ["schemas get TOPIC-value@1", "schemas get TOPIC-value", "schemas config TOPIC-value"] {
        assert_eq!(shop.ok(&command.replace("TOPIC", "copy")), shop.ok(&command.replace("TOPIC", "t")));
    }

    shop.ok("schemas register taken-value note.avsc");
    assert!(shop.run(0, "topics copy t taken", "").1.contains("already has other schemas"));
}

#[test]
fn json_and_fully_quoted_rows_follow_the_rules_of_cells() {
    let shop = shop();
    let line = r#"{"id": 517.0, "paid": true, "at": "2013-01-01T10:00:00.000", "tags": []}"#;
    assert!(shop.run(0, "produce t --schema row.avsc", line).1.contains("read as UTC"));
    assert_eq!(
        shop.ok("consume t --fields value.id,value.at"),
        "{\"value.id\":517,\"value.at\":\"2013-01-01T10:00:00Z\"}\n"
    );
    assert!(shop.run(1, "produce t --schema row.avsc", &line.replace("517.0", "1.5")).1.contains("at id"));
    assert_eq!(shop.ok("consume t --raw --filter value.id==517"), shop.ok("consume t --raw"));

    for (file, _) in SCHEMAS {
        shop.ok(&format!("topics create case-{file} --config retention.ms=-1"));
        let flags = format!("--schema {file} --key-column ID --timestamp-column At");
        shop.run(0, &format!("produce case-{file} --csv {flags}"), "ID,paid,At,tags\n7,t,2026-03-04T12:30:00Z,[]\n");
        assert!(shop.ok(&format!("consume case-{file} --csv --fields value.id")).ends_with("\n\"7\"\n"), "{file}");
    }
    let export = shop.ok("consume t --csv --fields value.*");
    assert!(export.contains("\"2013-01-01T10:00:00.000Z\""), "{export}");
    let export = shop.ok("consume case-row.proto --csv --fields value.*");
    assert!(export.starts_with("\"id\",\"note\",\"price\",\"paid\","), "{export}");
    let seconds = line.replace("\"2013-01-01T10:00:00.000\"", "1357034400");
    shop.run(0, "produce seconds --schema row.avsc --date-format %s", &seconds);
    assert_eq!(shop.ok("consume seconds"), shop.ok("consume t"));

    let quoted = |note: &str, price: &str| format!("\"1\",{note},{price},\"t\",\"2026-03-04T12:30:00Z\",\"{{a}}\"\n");
    let body = quoted("\"\"", "\"2\"") + &quoted("\"\"", "");
    let rows = format!("\"id\",\"note\",\"price\",\"paid\",\"at\",\"tags\"\n{body}");
    assert!(shop.run(0, "produce all --csv --schema row.avsc", &rows).1.contains("is sent as null"));
    shop.run(0, "produce all --csv --schema row.avsc --null=", &rows);
    // PostgreSQL's FORCE_QUOTE leaves the header and null without quotes.
    shop.run(0, "produce all --csv --schema row.avsc", &format!("id,note,price,paid,at,tags\n{body}"));
    let notes = shop.ok("consume all --fields value.note").replace("{\"value.note\":", "");
    assert_eq!(notes, "null}\n".repeat(2) + &"\"\"}\n".repeat(4));
}

#[test]
fn a_forgotten_and_a_corrected_schema_get_their_remedies() {
    let shop = shop();
    shop.run(0, "produce t --csv --schema order.avsc", "id\n1\n");
    assert!(shop.run(0, "produce t --csv", "id\n1\n").1.contains("--subject t-value"));
    let corrected = "produce t --csv --schema note.avsc";
    assert!(shop.run(1, corrected, "id,note\n1,a\n").1.contains("`vltava schemas delete t-value`"));
    shop.ok("schemas delete t-value");
    shop.run(0, corrected, "id,note\n1,a\n");
}

#[test]
fn keys_and_values_are_compared_with_the_subjects_in_each_form_of_input() {
    let shop = Shop::start();
    shop.run(0, "produce t --key-column id --key-schema order.avsc --schema note.avsc", r#"{"id":1,"note":"abc"}"#);
    for (flags, input) in [
        ("--csv --key-column id --subject t-value", "id,note\n1,a\n"),
        ("--key-column id --subject t-value", r#"{"id":1,"note":"a"}"#),
        ("--key-separator : --null NULL", "1:NULL"),
        ("--json-lines", r#"{"key":"1"}"#),
    ] {
        assert!(shop.run(1, &format!("produce t {flags}"), input).1.contains("--key-subject t-key"), "{flags}");
        shop.run(0, &format!("produce t {flags} --raw --dry-run"), input);
    }
    for (flags, input) in [("", "{}"), (" --json-values", "[{}]"), (" --json-lines", r#"{"value":{}}"#)] {
        assert!(shop.run(0, &format!("produce t --dry-run{flags}"), input).1.contains("--subject t-value"), "{flags}");
    }

    let export = shop.ok("consume t --json --raw");
    assert!(!shop.run(0, "produce same --json-lines", &export).1.contains("schema"));
    // To this registry, the records of `other` are like those of another cluster.
    shop.ok("schemas register other-value order.avsc");
    let foreign = export.replace(r#""topic":"t""#, r#""topic":"other""#);
    assert!(shop.run(1, "produce other --json-lines", &foreign).1.contains("is not in other-value"));
    shop.run(0, "produce other --json-lines --raw", &foreign);
}

fn record_of(fields: Value) -> String {
    json!({"type": "record", "name": "Row", "fields": fields}).to_string()
}

#[test]
fn an_export_of_unusual_values_is_read_back_equal() {
    let shop = Shop::start();
    let avro = |kind: Value| ("avro", record_of(json!([{"name": "x", "type": kind}])));
    let inner = json!({"type": "record", "name": "I", "fields": [{"name": "a", "type": "string"}]});
    let untyped = json!({"type": "object", "properties": {"x": {}}}).to_string();
    let cases = [
        (avro(json!([inner, "string"])), json!([{"string": "[1]"}, {"a": "b"}])),
        (avro(json!(["long", "string"])), json!([{"string": "{\"long\":5}"}, 5, "5"])),
        (avro(json!({"type": "long", "logicalType": "timestamp-millis"})), json!([i64::MAX])),
        (avro(json!(["null", "string"])), json!([null, "a", "", null])),
        (("json", untyped), json!([5, "5", true, {"z": 1}, ""])),
    ];
    for (number, ((kind, schema), values)) in cases.into_iter().enumerate() {
        shop.write("schema", &schema);
        let lines: String = values.as_array().unwrap().iter().map(|it| format!("{}\n", json!({"x": it}))).collect();
        shop.run(0, &format!("produce t{number} --schema schema --schema-type {kind}"), &lines);
        let export = shop.ok(&format!("consume t{number} --csv --fields value.*"));
        shop.run(0, &format!("produce u{number} --csv --subject t{number}-value"), &export);
        assert_eq!(shop.ok(&format!("consume u{number}")), shop.ok(&format!("consume t{number}")), "{export}");
        assert_eq!(shop.ok(&format!("schemas get u{number}-value")), shop.ok(&format!("schemas get t{number}-value")));
    }
}

#[test]
fn a_reload_gives_an_old_record_the_defaults_of_later_fields() {
    let shop = Shop::start();
    let id = json!({"name": "id", "type": "long"});
    shop.write("1.avsc", &record_of(json!([id])));
    let later = |name: &str, kind: Value, default: Value| json!({"name": name, "type": kind, "default": default});
    let text = later("a", json!("string"), json!("EUR"));
    let nullable = later("c", json!(["string", "null"]), json!("x"));
    shop.write("2.avsc", &record_of(json!([id, text, later("b", json!("int"), json!(7)), nullable])));
    let new = "{\"id\":2,\"a\":\"\",\"b\":1,\"c\":null}\n";
    shop.run(0, "produce t --schema 1.avsc", "{\"id\":1}");
    shop.run(0, "produce t --schema 2.avsc", new);
    shop.run(0, "produce u --csv --subject t-value", &shop.ok("consume t --csv --fields value.*"));
    assert_eq!(shop.ok("consume u"), format!("{{\"id\":1,\"a\":\"EUR\",\"b\":7,\"c\":\"x\"}}\n{new}"));
    assert_eq!(shop.ok("consume t --csv --fields offset,value.c"), "\"offset\",\"value.c\"\n0,\"x\"\n1,\n");
}

#[test]
fn json_has_the_keys_bytes_and_uuids_of_csv() {
    let shop = Shop::start();
    let uuid = json!({"name": "u", "type": ["null", {"type": "string", "logicalType": "uuid"}]});
    let field = |name: &str, kind: &str| json!({"name": name, "type": kind});
    shop.write("s.avsc", &record_of(json!([field("id", "long"), field("b", "bytes"), field("ok", "boolean"), uuid])));
    shop.write("s.proto", "syntax = 'proto3'; message R { int64 id = 1; bytes b = 2; bool ok = 3; }");
    for file in ["s.avsc", "s.proto"] {
        let flags = format!("--schema {file} --key-column id");
        shop.run(0, &format!("produce c{file} --csv {flags}"), "id,b,ok\n2004.0,\\xdeadbeef,1\n");
        shop.run(0, &format!("produce j{file} {flags}"), r#"{"id":2004.0,"b":"\\xdeadbeef","ok":1}"#);
        let stored = |topic: &str| shop.ok(&format!("consume {topic}{file} --fields key,value"));
        assert_eq!(stored("j"), stored("c"));
    }
    let invalid = r#"{"id":1,"b":"","ok":true,"u":"nope"}"#;
    assert!(shop.run(1, "produce t --schema s.avsc", invalid).1.contains("is not a UUID"));
}

#[test]
fn a_file_continues_with_the_schema_that_it_began_with() {
    let shop = Shop::start();
    shop.ok("topics create t --config max.message.bytes=20000");
    shop.ok("schemas register t-value note.avsc");
    shop.ok("schemas config t-value --compatibility none");
    // The check does not know the size of a compressed batch, and the last record hardly shrinks.
    let random = Random::seeded(1);
    let noise: String = (0..5_000).map(|_| format!("{:016x}", random.next_u64())).collect();
    shop.write("rows", &format!("id,note\n1,first\n2,{noise}\n"));
    let line = "produce t --csv rows --subject t-value --compression lz4 --set batch.size=1";
    shop.run(1, line, "");
    shop.ok("schemas register t-value order.avsc");
    shop.ok("configs alter --topic t --set max.message.bytes=1000000");
    shop.ok(line);
    assert_eq!(shop.ok("consume t --csv --fields value.id"), "\"value.id\"\n\"1\"\n\"2\"\n");
}
