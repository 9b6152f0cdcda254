//! The converters against a real registry.

use connect_api::{Decimal, ErrorKind, Field, Logical, Struct, json};
use formats::client::{Client, ClientOptions, Definition};
use schema_registry::{Registry, RegistryConfig};
use testkit::TestBroker;

use super::*;
use crate::plugins::tests::properties;

struct Stage {
    client: Client,
    url: String,
    _running: (Registry, TestBroker),
}

/// A converter with methods that fetch what it lacks, and the headers of its record.
struct Driver(Box<dyn Converter>, Vec<RawHeader>);

impl Stage {
    async fn start() -> Stage {
        let broker = TestBroker::in_memory().await;
        let servers = broker.address().to_string();
        let keys = [("listeners", "http://127.0.0.1:0"), ("kafkastore.bootstrap.servers", servers.as_str())];
        let registry = Registry::start(RegistryConfig::from_properties(keys).unwrap().0).await.unwrap();
        let url = registry.urls()[0].to_string();
        Stage { client: Client::new(ClientOptions::new(&url)).unwrap(), url, _running: (registry, broker) }
    }

    fn converter(&self, class: &str, keys: &[(&str, &str)]) -> Driver {
        self.converter_of(Plugins::new(Vec::new()), class, keys)
    }

    fn converter_of(&self, plugins: Plugins, class: &str, keys: &[(&str, &str)]) -> Driver {
        let mut all = properties(&[("c", class), ("c.schema.registry.url", &self.url)]);
        all.extend(keys.iter().map(|(key, value)| (format!("c.{key}"), value.to_string())));
        Driver(plugins.converter("c", Role::Value, &all).unwrap(), Vec::new())
    }

    /// Registers a schema for a topic, and returns a record with this JSON value.
    async fn record(&self, topic: &str, format: SchemaType, schema: &str, value: &str) -> Bytes {
        let schema = ResolvedSchema::parse(format, schema).unwrap();
        let writer = Encoder::new(self.client.clone(), Default::default()).fetch(topic, Some(&schema)).await;
        let mut bytes = Vec::new();
        writer.unwrap().encode_json(value, &mut bytes).unwrap();
        bytes.into()
    }
}

impl Driver {
    async fn encode(&mut self, topic: &str, data: &Data) -> Result<Bytes> {
        let mut out = Vec::new();
        while self.0.encode(topic, data, &mut out, &mut self.1)? == Step::Fetch {
            self.0.fetch().await?;
        }
        Ok(out.into())
    }

    async fn decode(&mut self, bytes: &Bytes) -> Result<Data> {
        loop {
            match self.0.decode("t", Some(bytes), &self.1)? {
                Step::Done(data) => return Ok(data),
                Step::Fetch => self.0.fetch().await?,
            }
        }
    }
}

fn row(name: &str, fields: Vec<(&str, Schema, Value)>) -> Data {
    let schema =
        Schema::structure(fields.iter().map(|(name, schema, _)| Field::new(*name, schema.clone()))).named(name);
    Data::new(schema.clone(), Struct::new(schema, fields.into_iter().map(|field| field.2).collect()))
}

fn optional(kind: Type) -> Schema {
    Schema::of(kind).with_optional(true)
}

/// A change event with Debezium's structure and every type.
fn envelope() -> Data {
    let (int, text) = (Schema::of(Type::Int32), Schema::of(Type::String));
    let micros = Schema::of(Type::Int64).named("io.debezium.time.MicroTimestamp").with_version(1);
    let price =
        Schema::of_logical(Logical::Decimal(2)).with_parameter("connect.decimal.precision", "9").with_optional(true);
    let after = row(
        "shop.public.orders.Value",
        vec![
            ("id", Schema::of(Type::Int16).with_default(0_i16), 7_i16.into()),
            ("price", price, "-12.50".parse::<Decimal>().unwrap().into()),
            ("day", Schema::of_logical(Logical::Date), Value::Date(-3)),
            ("time", Schema::of_logical(Logical::Time), Value::Time(3_723_004)),
            ("at", Schema::of_logical(Logical::Timestamp), Value::Timestamp(-1500)),
            ("created", micros, 5_i64.into()),
            ("note", optional(Type::String), Value::Null),
            ("raw", Schema::of(Type::Bytes), Bytes::from_static(b"\xff").into()),
            ("ok", Schema::of(Type::Boolean), true.into()),
            ("weights", Schema::of(Type::Array(Schema::of(Type::Float32))), Value::Array(vec![1.5_f32.into()])),
            ("labels", Schema::of(Type::Map(text.clone(), int.clone())), Value::Map(vec![("a".into(), 1.into())])),
            ("names", Schema::of(Type::Map(int, text.clone())), Value::Map(vec![(1.into(), "a".into())])),
        ],
    );
    let (schema, mut after) = (after.schema.unwrap().with_optional(true), after.value);
    if let Value::Struct(after) = &mut after {
        after.schema = schema.clone();
    }
    let fields = vec![("before", schema.clone(), Value::Null), ("after", schema, after), ("op", text, "c".into())];
    row("shop.public.orders.Envelope", fields)
}

fn text(value: &Value) -> String {
    let mut text = Vec::new();
    json::write_payload(&mut text, None, value, json::Options { numeric_decimals: true, ..Default::default() })
        .unwrap();
    String::from_utf8(text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_event_round_trips_in_each_format() {
    let (stage, event) = (Stage::start().await, envelope());
    for (class, keys) in [
        ("io.confluent.connect.avro.AvroConverter", &[][..]),
        ("avro", &[("value.schema.id.serializer", "HeaderSchemaIdSerializer")]),
        ("io.confluent.connect.json.JsonSchemaConverter", &[("json.fail.invalid.schema", "true")]),
        ("json-schema", &[("decimal.format", "NUMERIC")]),
        ("io.confluent.connect.protobuf.ProtobufConverter", &[("optional.for.nullables", "true")]),
        ("protobuf", &[("wrapper.for.nullables", "true")]),
    ] {
        let mut converter = stage.converter(class, keys);
        let bytes = converter.encode(class, &event).await.expect(class);
        let read = converter.decode(&bytes).await.expect(class);
        assert_eq!(read.value.to_string(), event.value.to_string(), "{class}");
        assert_contains(&format!("{:?}", read.schema), &["io.debezium.time.MicroTimestamp"]);
        assert!(!class.contains("avro") || read == event, "{class}: {read:#?}");
        assert!(read.schema.as_ref().unwrap().is(&converter.decode(&bytes).await.unwrap().schema.unwrap()));
        let copy = converter.encode(&format!("{class}-copy"), &read).await.expect(class);
        assert_eq!(converter.decode(&copy).await.expect(class).value.to_string(), event.value.to_string(), "{class}");
        for length in [3, bytes.len() - 1] {
            assert_eq!(converter.decode(&bytes.slice(..length)).await.unwrap_err().kind, ErrorKind::Data, "{class}");
        }
    }
    let stored = stage.client.version("avro-value", None, false).await.unwrap().definition.schema;
    for part in [
        r#"{"name":"id","type":{"type":"int","connect.default":0,"connect.type":"int16"},"default":0}"#,
        r#"{"type":"bytes","scale":2,"precision":9,"connect.version":1,"connect.parameters":{"scale":"2","#,
        r#"{"name":"after","type":["null","Value"],"default":null}"#,
    ] {
        assert!(stored.contains(part), "{part} is not in {stored}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_other_producers_are_read_and_written_again() {
    let stage = Stage::start().await;
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"u","type":["null","int","string"]},
        {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]}},
        {"name":"f","type":{"type":"fixed","name":"F","size":3,"logicalType":"decimal","precision":5,"scale":1}}]}"#;
    let list = r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#;
    let protobuf = "syntax = 'proto3'; message M { uint32 n = 4; oneof o { string s = 1; E e = 2; }
        map<string, int64> m = 3; enum E { A = 0; B = 1; } }";
    let json = r##"{"type":"object","properties":{"a":{"type":["integer","string"]},"b":{"$ref":"#/definitions/b"}},
        "definitions":{"b":{"type":"boolean"}}}"##;
    let member = r#"{"io.confluent.connect.json.OneOf.field.0":null,"io.confluent.connect.json.OneOf.field.1":"x"}"#;
    let json_read = format!(r#"{{"a":{member},"b":null}}"#);
    for (index, (class, format, schema, value, expected)) in [
        (
            "avro",
            SchemaType::Avro,
            avro,
            r#"{"u":"x","e":"B","f":-1.5}"#,
            r#"{"u":{"int":null,"string":"x"},"e":"B","f":-1.5}"#,
        ),
        ("avro", SchemaType::Avro, list, r#"{"next":{"next":null}}"#, r#"{"next":{"next":null}}"#),
        (
            "protobuf",
            SchemaType::Protobuf,
            protobuf,
            r#"{"e":"B","m":{"k":2}}"#,
            r#"{"o_0":{"s":null,"e":"B"},"n":0,"m":{"k":2}}"#,
        ),
        ("json-schema", SchemaType::Json, json, r#"{"a":"x"}"#, &json_read),
    ]
    .into_iter()
    .enumerate()
    {
        let mut converter = stage.converter(class, &[]);
        let read = converter.decode(&stage.record(&format!("in{index}"), format, schema, value).await).await.unwrap();
        assert_eq!(text(&read.value), expected);
        let bytes = converter.encode(&format!("out{index}"), &read).await.unwrap();
        assert_eq!(text(&converter.decode(&bytes).await.unwrap().value), expected);
    }
    for (class, data) in [("avro", Data::schemaless("a")), ("protobuf", Data::new(Schema::of(Type::Int64), 5_i64))] {
        let mut converter = stage.converter(class, &[]);
        let bytes = converter.encode(class, &data).await.unwrap();
        assert_eq!(converter.decode(&bytes).await.unwrap(), data);
    }
}

impl Stage {
    /// Reads a record of another producer and writes it again. Returns the data and the schema that this registers.
    async fn copy(&self, class: &str, keys: &[(&str, &str)], schema: &str, value: &str) -> (Data, String) {
        let (mut converter, format) = (self.converter(class, keys), class.trim_end_matches("-schema").parse().unwrap());
        let data = converter.decode(&self.record(class, format, schema, value).await).await.unwrap();
        converter.encode(&format!("{class}-copy"), &data).await.unwrap();
        (data, self.client.version(&format!("{class}-copy-value"), None, false).await.unwrap().definition.schema)
    }
}

fn assert_contains(schema: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(schema.contains(part), "{part} is not in {schema}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_mapped_by_confluents_rules() {
    let stage = Stage::start().await;
    let avro = r#"{"type":"record","name":"p.R","doc":"a row","fields":[
        {"name":"n","type":"int","doc":"a count","default":1},
        {"name":"note","type":["string","null"],"default":"none"},
        {"name":"one","type":[{"type":"string","avro.java.string":"String"}]},
        {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"],"default":"A"},"default":"B"},
        {"name":"u","type":["int","E"]},
        {"name":"f","type":{"type":"fixed","name":"F","size":3,"logicalType":"decimal","precision":5,"scale":1}}]}"#;
    let value = r#"{"note":null,"one":"x","u":"A","f":-1.5}"#;
    let (data, stored) = stage.copy("avro", &[("enhanced.avro.schema.support", "true")], avro, value).await;
    assert_eq!(text(&data.value), r#"{"n":1,"note":null,"one":"x","e":"B","u":{"int":null,"p.E":"A"},"f":-1.5}"#);
    assert_contains(
        &stored,
        &[
            r#""doc":"a row","fields":[{"name":"n","type":"int","doc":"a count","default":1}"#,
            r#"{"name":"note","type":["null","string"],"default":null}"#,
            r#"{"type":"string","connect.parameters":{"avro.java.string":"String"},"avro.java.string":"String"}"#,
            r#""symbols":["A","B"],"default":"A","connect.parameters":{"io.confluent.connect.avro.enum.default.E":"A","#,
            r#"{"name":"u","type":["int","E"]}"#,
            r#"{"type":"fixed","name":"Decimal","namespace":"org.apache.kafka.connect.data","size":3,"#,
        ],
    );

    let protobuf = "syntax = 'proto3'; package p; message M { map<string, int32> unit_prices = 2;
        map<string, string> labels = 1; E e = 3; oneof o { bool b = 4; } } enum E { A = 0; }";
    let (data, stored) = stage.copy("protobuf", &[("enhanced.protobuf.schema.support", "true")], protobuf, "{}").await;
    let names: Vec<_> =
        data.schema.as_ref().unwrap().fields().iter().map(|it| it.schema.name.as_deref().unwrap()).collect();
    assert_eq!(names, ["io.confluent.connect.protobuf.Union.p.M.o", "p.M.unit_prices", "p.M.labels", "p.E"]);
    assert_contains(&stored, &["repeated UnitPricesEntry unit_prices = 2;", "repeated LabelsEntry labels = 1;"]);

    let json = r#"{"properties":{"state":{"type":"string","enum":["new","paid"]}},"required":["state"]}"#;
    let (data, stored) = stage.copy("json-schema", &[], json, r#"{"state":"new"}"#).await;
    assert_eq!(data.schema.unwrap().fields()[0].schema.parameter("io.confluent.connect.json.Enum.paid"), Some("paid"));
    assert!(stored.contains(r#""enum":["new","paid"]"#) && !stored.contains("connect.parameters"), "{stored}");
}

#[tokio::test(flavor = "multi_thread")]
async fn microseconds_keep_their_logical_type() {
    let micros = r#"{"type":"long","logicalType":"timestamp-micros"}"#;
    let (data, stored) = Stage::start().await.copy("avro", &[], micros, "7").await;
    assert_eq!((data.schema.unwrap().parameter("logicalType"), &*stored), (Some("timestamp-micros"), micros));
}

#[tokio::test(flavor = "multi_thread")]
async fn payloads_keep_their_bytes() {
    let stage = Stage::start().await;
    let raw = Data::new(Schema::of(Type::Bytes), Bytes::from_static(b"abc"));
    let price =
        row("Key", vec![("n", Schema::of_logical(Logical::Decimal(2)), "-1.25".parse::<Decimal>().unwrap().into())]);
    // Protobuf's decimal has the value -125 and the scale 2.
    for (class, keys, data, payload) in [
        ("avro", &[][..], raw.clone(), &b"abc"[..]),
        ("avro", &[("avro.bytes.length.prefix", "true")], raw, b"\x06abc"),
        ("protobuf", &[], price, b"\0\x0a\x05\x0a\x01\x83\x18\x02"),
    ] {
        let mut converter = stage.converter(class, keys);
        let bytes = converter.encode(class, &data).await.unwrap();
        assert_eq!(&bytes[5..], payload, "{class}");
        assert_eq!(converter.decode(&bytes).await.unwrap().value.to_string(), data.value.to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_select_the_subject_and_the_schema() {
    let stage = Stage::start().await;
    let data = row("my-db.Order", vec![("1st", Schema::of(Type::Int32), 1.into())]);
    let error = stage.converter("avro", &[]).encode("t", &data).await.unwrap_err();
    assert!(error.kind == ErrorKind::Failed && error.message.contains("scrub.invalid.names"), "{error}");

    let scrub = ("scrub.invalid.names", "true");
    let mut trial = Plugins::new(Vec::new());
    register(&mut trial, true);
    assert_eq!(stage.converter_of(trial, "avro", &[scrub]).encode("t", &data).await.unwrap(), &b"\0\0\0\0\0\x02"[..]);
    let lookup = ("auto.register.schemas", "false");
    assert_eq!(stage.converter("avro", &[scrub, lookup]).encode("t", &data).await.unwrap_err().kind, ErrorKind::Failed);
    assert!(stage.client.subjects(None, true).await.unwrap().is_empty());

    let strategy = ("value.subject.name.strategy", "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy");
    stage.converter("avro", &[scrub, strategy, ("connect.meta.data", "false")]).encode("t", &data).await.unwrap();
    let stored = stage.client.version("t-my_db.Order", None, false).await.unwrap().definition.schema;
    assert_eq!(
        stored,
        r#"{"type":"record","name":"Order","namespace":"my_db","fields":[{"name":"x1st","type":"int"}]}"#
    );

    let latest = r#"{"type":"record","name":"Order","fields":[
        {"name":"added","type":"string","default":"d"},{"name":"x1st","type":["null","long"]}]}"#;
    stage.client.register("t-value", &Definition::new(SchemaType::Avro, latest), false).await.unwrap();
    let mut converter = stage.converter("avro", &[scrub, lookup, ("use.latest.version", "true")]);
    let bytes = converter.encode("t", &data).await.unwrap();
    assert_eq!(text(&converter.decode(&bytes).await.unwrap().value), r#"{"added":"d","x1st":1}"#);
    let other = row("my-db.Order", vec![("1st", Schema::of(Type::Boolean), true.into())]);
    assert!(converter.encode("t", &other).await.unwrap_err().message.contains("cannot read the record's schema"));
    let unknown = converter.decode(&Bytes::from_static(b"\0\0\0\0\x63\x02")).await.unwrap_err();
    assert!(unknown.kind == ErrorKind::Data && unknown.message.contains("id 99"), "{unknown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protobuf_number_never_passes_to_another_field() {
    let stage = Stage::start().await;
    for (columns, expected) in [
        (&["id", "nickname", "email"][..], &["id = 1", "nickname = 2", "email = 3"][..]),
        (&["id", "email"], &["email = 3"]),
        (&["phone", "id"], &["phone = 4", "id = 1"]),
        (&["email", "city", "id"], &["email = 3", "city = 5"]),
    ] {
        let inner = row("Value", columns.iter().map(|name| (*name, optional(Type::String), (*name).into())).collect());
        let event = row(
            "Envelope",
            ["before", "after"].map(|it| (it, inner.schema.clone().unwrap(), inner.value.clone())).into(),
        );
        // Each converter is new, as after a restart.
        let mut converter = stage.converter("protobuf", &[]);
        let bytes = converter.encode("t", &event).await.unwrap();
        assert_eq!(text(&converter.decode(&bytes).await.unwrap().value), text(&event.value));
        assert_contains(&stage.client.version("t-value", None, false).await.unwrap().definition.schema, expected);
        assert_eq!(
            stage.converter("protobuf", &[("auto.register.schemas", "false")]).encode("t", &event).await,
            Ok(bytes)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_null_gives_a_warning_with_its_key() {
    let stage = Stage::start().await;
    let with_default = optional(Type::String).with_default("active");
    for (format, schema, key) in [
        (SchemaType::Avro, with_default.clone(), "ignore.default.for.nullables"),
        (SchemaType::Json, with_default.clone(), "ignore.default.for.nullables"),
        (SchemaType::Protobuf, with_default, "ignore.default.for.nullables"),
        (SchemaType::Protobuf, optional(Type::String), "optional.for.nullables"),
    ] {
        let config = Config::parse(&keys::keys(format), &properties(&[("schema.registry.url", &stage.url)])).unwrap();
        let mut converter = Driver(new(format, &config, Role::Value, false).unwrap(), Vec::new());
        for (value, expected) in [("x".into(), vec![]), (Value::Null, vec![key])] {
            converter.encode(format.as_str(), &row("R", vec![("state", schema.clone(), value)])).await.unwrap();
            assert_eq!(config.warnings().messages().into_keys().collect::<Vec<_>>(), expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn protobuf_keeps_the_source_type_of_a_varbit_also_in_an_existing_field() {
    const SOURCE_TYPE: &str = "__debezium.source.column.type";
    let stage = Stage::start().await;
    let mut converter = stage.converter("protobuf", &[]);
    let fixed = Schema::of(Type::Bytes).named("io.debezium.data.Bits").with_parameter("length", "9");
    for (schema, wanted) in [(fixed.clone(), None), (fixed.with_parameter(SOURCE_TYPE, "VARBIT"), Some("VARBIT"))] {
        let data = row("Value", vec![("v", schema, Bytes::from_static(b"\x05").into())]);
        let bytes = converter.encode("t", &data).await.unwrap();
        let read = converter.decode(&bytes).await.unwrap().schema.unwrap();
        assert_eq!(read.fields()[0].schema.parameter(SOURCE_TYPE), wanted);
    }
}
