//! Debezium's routers and Confluent's transforms. The interop suite compares the former with Debezium.

use connect_api::Header;
use runtime::Random;
use serde_json::json;

use super::*;

fn outbox(op: &str, payload: &str) -> Record {
    let names = ["id", "aggregatetype", "aggregateid", "payload"];
    let row = structure(names.map(|name| (name, optional(Type::String)))).with_optional(true).named("db.users.Value");
    let parts =
        [("before", row.clone()), ("after", row), ("op", optional(Type::String)), ("ts_ms", optional(Type::Int64))];
    let after = json!({"id": "e1", "aggregatetype": "order", "aggregateid": "7", "payload": payload});
    record(
        Some(structure(parts).named("db.users.Envelope")),
        &json!({"op": op, "after": after, "ts_ms": 5}).to_string(),
    )
}

#[test]
fn outbox_routes_only_inserts() {
    let spec = "EventRouter table.fields.additional.placement=id:envelope:event,aggregateid:header";
    let event = apply(spec, outbox("c", "text"));
    assert_eq!((&*event.topic, event.timestamp_ms, event.partition), ("outbox.event.order", Some(5), None));
    assert_eq!([text(&event.key), headers(&event)], [r#""7""#, "id=e1 aggregateid=7"]);
    assert_eq!(text(&event.value), r#"{"payload":"text","event":"e1"}"#);
    assert_eq!(event.value.schema.unwrap().name.as_deref(), Some("db.users.order.Value"));
    for op in ["u", "d", "t"] {
        assert_eq!(try_apply("EventRouter", outbox(op, "")), Ok(None));
    }
    assert!(try_apply("EventRouter table.op.invalid.behavior=fatal", outbox("u", "")).is_err());
    assert!(try_apply("EventRouter route.by.field=absent", outbox("c", "")).is_err());
    assert_eq!(apply("EventRouter route.tombstone.on.empty.payload=true", outbox("r", " ")).value, Data::NULL);
}

#[test]
fn numbers_of_an_array_get_the_narrowest_type_that_holds_all() {
    for (payload, expected) in [
        (r#"{"a":[{"p":10},{"p":19.9}]}"#, r#"{"a":[{"p":10.0},{"p":19.9}]}"#),
        (r#"{"a":[3000000000,1]}"#, r#"{"a":[3000000000,1]}"#),
        (r#"{"a":[0.5,9007199254740993]}"#, r#""{\"a\":[0.5,9007199254740993]}""#),
    ] {
        assert_eq!(text(&apply("EventRouter table.expand.json.payload=true", outbox("c", payload)).value), expected);
    }
}

#[test]
fn local_timestamp_follows_its_zone_and_never_lies_hours_ahead() {
    let mut columns =
        Vec::from(["id", "aggregatetype", "aggregateid", "payload"].map(|it| (it, optional(Type::String))));
    columns.push(("at", optional(Type::Int64).named("io.debezium.time.Timestamp")));
    columns.push(("iso", optional(Type::String).named("io.debezium.time.IsoTimestamp")));
    let row = Schema::structure(columns.into_iter().map(|(name, schema)| Field::new(name, schema)));
    let parts = [
        ("before", row.clone().with_optional(true)),
        ("after", row),
        ("op", optional(Type::String)),
        ("ts_ms", optional(Type::Int64)),
    ];
    let after = json!({"aggregatetype": "a", "at": 19_807_000, "iso": "1970-01-01T05:30:07Z"});
    let event = json!({"op": "c", "ts_ms": 9000, "after": after});
    let event = record(Some(structure(parts).named("db.users.Envelope")), &event.to_string());
    for (zone, expected) in [("", 9000), ("Asia/Kolkata", 7000), ("UTC", 19_807_000)] {
        for column in ["at", "iso"] {
            let key = "table.field.event.timestamp";
            let spec = format!("EventRouter {key}={column} {key}.timezone={zone}");
            assert_eq!(apply(&spec, event.clone()).timestamp_ms, Some(expected), "{zone} {column}");
        }
    }
}

fn generate(random: &Random, kind: u64, depth: u32) -> serde_json::Value {
    let any = || random.next_u64() % 8;
    match kind {
        0 => json!(null),
        1 => json!(random.next_u64() as i64 >> (any() * 8)),
        2 => json!(any() as f64 + 0.5),
        3 | 4 if depth > 0 => {
            let usual = any();
            (0..any() / 2).map(|_| generate(random, if any() == 0 { any() } else { usual }, depth - 1)).collect()
        }
        5 | 6 if depth > 0 => {
            (0..any() / 2).map(|_| (format!("f{}", any()), generate(random, any(), depth - 1))).collect()
        }
        _ => json!("é\""),
    }
}

fn without_nulls(value: serde_json::Value) -> serde_json::Value {
    match value {
        serde_json::Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        serde_json::Value::Object(all) => {
            all.into_iter().filter(|(_, it)| !it.is_null()).map(|(key, it)| (key, without_nulls(it))).collect()
        }
        // An integer among fractions becomes a double.
        serde_json::Value::Number(it) if it.as_i64().is_some_and(|it| it.unsigned_abs() <= 1 << 53) => {
            json!(it.as_f64())
        }
        other => other,
    }
}

#[test]
fn expanded_payload_keeps_its_values_or_the_task_warns() {
    let mut expanded = 0;
    for seed in 0..200 {
        let (warnings, payload) = (connect_api::Warnings::default(), generate(&Random::seeded(seed), 5, 4));
        let arrays = ["ignore", "optional_string"][seed as usize % 2];
        let spec = format!(
            "EventRouter table.expand.json.payload=true table.json.payload.null.behavior=optional_bytes \
             table.json.payload.empty.array.behavior={arrays}"
        );
        let mut event = outbox("c", &payload.to_string());
        Plugins::new(Vec::new())
            .reporting_to(&warnings)
            .transform("t", &config(&spec))
            .unwrap()
            .apply(&mut event)
            .unwrap();
        let is_same = without_nulls(text(&event.value).parse().unwrap()) == without_nulls(payload);
        assert_eq!(is_same, warnings.messages().is_empty(), "seed {seed}");
        expanded += usize::from(is_same);
    }
    assert!(expanded > 100, "{expanded}");
    let wide = serde_json::Value::from_iter((0..4000).map(|number| (number.to_string(), json!({}))));
    let event = outbox("c", &json!({("k".repeat(10_000)): wide}).to_string());
    assert!(apply("EventRouter table.expand.json.payload=true", event).value.value.as_str().is_some());
}

#[test]
fn logical_routers_keep_the_keys_of_shards_apart() {
    for (class, field) in [("ToLogicalTopicRouter", "source"), ("ByLogicalTableRouter", "physicalTable")] {
        let key = record(Some(structure([("id", Schema::of(Type::Int64))])), r#"{"id":1}"#).value;
        let (spec, event) = (format!(r"{class} topic.regex=(.*)\.users topic.replacement=$1.all"), outbox("c", ""));
        let routed = apply(&spec, Record { key, ..event.clone() });
        assert_eq!(text(&routed.key), format!(r#"{{"id":1,"__dbz__{field}Identifier":"db.users"}}"#));
        assert_eq!((&*routed.topic, text(&routed.value)), ("db.all", text(&event.value)));
        assert_eq!(routed.value.schema.unwrap().fields()[1].schema.name.as_deref(), Some("db.all.Value"));
    }
}

/// `None` for an invalid condition, and otherwise whether the record is kept or fails.
fn filter(condition: &str, mut record: Record) -> Option<Option<bool>> {
    let mut config = config("io.confluent.connect.transforms.Filter$Value filter.type=include");
    config.insert("t.filter.condition".to_owned(), condition.to_owned());
    let mut filter = Plugins::new(Vec::new()).transform("t", &config).ok()?;
    Some(filter.apply(&mut record).ok().map(|verdict| verdict == Verdict::Keep))
}

#[test]
fn filter_evaluates_json_paths() {
    let value =
        r#"{"id":9007199254740993,"n":1.5,"s":"it's é","z":null,"at":{"a b":true},"l":[{"x":1},{"x":2}],"t":["a"]}"#;
    let cases = [
        (r"$[?(@.s == 'it\'s é' && @.n > 1 && @.n <= 1.50)]", Some(true)),
        ("$[?(@.id == 9007199254740992)]", Some(false)),
        (r#"$.at.[?(@["a b"] == true)]"#, Some(true)),
        ("$.l[?(@.x > $.n)].x", Some(true)),
        ("$[?(@.l[-1].x IN [2, 'b'] && @.l[0].x nin [2] && @.t contains 'a' && @.t size 1)]", Some(true)),
        ("$[?(@.s =~ /IT.*/i && !(@.s =~ /it/))]", Some(true)),
        ("$[?(@.z != null || @.t empty true)]", Some(false)),
        ("$[?(@.absent && @.absent == 1)]", Some(false)),
        ("$[?(@.absent == 1 || @.n == 1.5)]", Some(true)),
        ("$[?(@.absent != 1)]", None),
        ("$[?(@.id == 9007199254740993.00 && @.id < 9007199254740993.01 && -1 > -1.00000000000000000001)]", Some(true)),
        ("$.z", None),
        ("l[*].x", Some(true)),
    ];
    for (condition, expected) in cases {
        assert_eq!(filter(condition, record(None, value)), Some(expected), "{condition}");
        let unclosed = condition.char_indices().map(|(end, _)| &condition[..end]).filter(|it| it.starts_with("$[?"));
        unclosed.for_each(|start| assert!(super::super::json_path::Path::parse(start).is_err(), "{start}"));
    }
    for invalid in ["$..x", "$.l[0:1]", "$.l.length()", "$[?(@.l[*].x == 1)]", &"$[?(!".repeat(10_000)] {
        assert_eq!(filter(invalid, record(None, value)), None);
    }
    assert_eq!(filter("$[?(@.at.city == 'Brno')]", record(Some(user()), USER)), Some(Some(true)));
    assert_eq!(filter("$[?(@.id)]", record(None, r#""text""#)), Some(None));
    let spec = "Filter$Key filter.condition=$.a filter.type=exclude missing.or.null.behavior=exclude";
    assert_eq!(try_apply(spec, record(None, value)), Ok(None));
}

#[test]
fn topic_is_extracted_and_tombstones_are_handled() {
    let headers = ["first", "last"].map(|text| Header { key: "h".into(), data: Data::schemaless(text) }).to_vec();
    let input = Record { key: Data::schemaless("key"), headers, ..record(Some(user()), USER) };
    for (spec, topic) in [
        ("ExtractTopic$Key", Some("key")),
        ("ExtractTopic$Value field=id", Some("300")),
        ("ExtractTopic$Value field=$[\"at\"].city field.format=JSON_PATH", Some("Brno")),
        ("ExtractTopic$Header field=h", Some("last")),
        ("ExtractTopic$Value field=absent skip.missing.or.null=true", Some("db.users")),
        ("ExtractTopic$Value field=absent", None),
        ("ExtractTopic$Value", None),
        ("TombstoneHandler behavior=fail", Some("db.users")),
    ] {
        assert_eq!(try_apply(spec, input.clone()).ok().map(|it| it.unwrap().topic).as_deref(), topic, "{spec}");
    }
    assert_eq!(try_apply("TombstoneHandler", record(None, "null")), Ok(None));
    assert!(try_apply("TombstoneHandler behavior=fail", record(None, "null")).is_err());
}
