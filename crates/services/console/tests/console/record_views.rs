//! Decoders, columns, masking, and the produce form's samples and copies.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use formats::client::Definition;
use formats::schema::SchemaType;
use reqwest::Method;
use serde_json::{Value, json};
use testkit::TestBroker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use crate::schemas::{Setup, setup};
use crate::support::{self, Browser, admin, create_topic, produce_fields};

async fn produce_hex(browser: &Browser, hex: &str) {
    browser.submit("/records/t/produce", &[("value_encoding", "hex"), ("value", hex)]).await;
}

/// Submits the produce form of a page unchanged.
async fn submit_form(browser: &Browser, topic: &str, page: &str) {
    let fields = produce_fields(&browser.html(&format!("/records/{topic}/{page}")).await);
    let fields: Vec<_> = fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let validated = browser.post(&format!("/records/{topic}/validate"), &fields).await;
    assert!(validated.text.contains("The record is valid."), "{}", validated.text);
    browser.submit(&format!("/records/{topic}/produce"), &fields).await;
}

async fn contents(browser: &Browser, topic: &str) -> Vec<[Value; 4]> {
    let export = browser.html(&format!("/records/{topic}/export")).await;
    let records = export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.map(|it| ["key", "value", "headers", "value_schema_id"].map(|member| it[member].clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn chosen_decoders_apply_to_lists_searches_and_exports() {
    let (broker, browser) = support::open().await;
    create_topic(&admin(&broker), "t", 1).await;
    let files = [
        ("file:order.proto", "syntax = 'proto3'; import 'shop/money.proto'; message Order { Money total = 1; }"),
        ("file:money.proto", "syntax = 'proto3'; message Money { int32 cents = 1; }"),
    ];
    assert_eq!(browser.post("/records/t/protobuf", &files[..1]).await.status, 422);
    let uploaded = browser.post("/records/t/protobuf", &files).await;
    for (decoder, hex, text) in [
        ("int", "fffe", "-2"),
        ("uint", "ffffffffffffffff", "18446744073709551615"),
        ("int-le", "01020000", "513"),
        ("float", "3fc00000", "1.5"),
        ("hex", "6162", "61 62"),
        ("uuid", "00112233445566778899aabbccddeeff", "00112233-4455-6677-8899-aabbccddeeff"),
        ("msgpack", "82 a161 93 ff d1ff00 c0 07 c40101", r#"{"a":[-1,-256,null],"7":{"base64":"AQ=="}}"#),
        ("msgpack", "92 d6ff0000003c ca3dcccccd", r#"["1970-01-01T00:01:00Z",0.1]"#),
        ("cbor", "bf 7f61616162ff 82 f9c100 3bffffffffffffffff ff", r#"{"ab":[-2.5,-18446744073709551616]}"#),
        ("cbor", "c1 f97e00", r#"{"tag":1,"value":"NaN"}"#),
        (uploaded.header("location").split_once("value_as=").unwrap().1, "0a020807", r#"{"total":{"cents":7}}"#),
    ] {
        produce_hex(&browser, hex).await;
        let query = format!("value_as={decoder}&value={}", http_server::encode_segment(text));
        assert_eq!(browser.json(&format!("/records/t?{query}")).await["rows"][0]["value"]["text"], text);
        let export = browser.html(&format!("/records/t/export?{query}")).await;
        assert!(export.contains(text) && serde_json::from_str::<Value>(&export).is_ok(), "{export}");
    }
    let page = browser.json("/records/t?value_as=msgpack&offset=6&columns=value.a[*],header.absent").await;
    assert_eq!([0, 1].map(|column| page["rows"][0]["columns"][column]["text"].clone()), ["-1, -256, null", ""]);
    assert_eq!(page["rows"][1]["value"]["reason"], "Not decoded: as MessagePack, more bytes follow the value.");
    for (value, cell) in [(r#"{"a":1,"a":2}"#, "1, 2"), (r#"{"a":1 000}"#, ""), ("=1", "")] {
        browser.submit("/records/t/produce", &[("value", value)]).await;
        assert_eq!(browser.json("/records/t?columns=value.a").await["rows"][0]["columns"][0]["text"], cell);
    }
    assert!(browser.html("/records/t/export?format=csv").await.contains(r#""'=1",text-escaped,"#));
    for query in ["value_as=absent.Order", "columns=total"] {
        assert_eq!(browser.get(&format!("/records/t?{query}")).await.status, 422);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_upload_is_rejected_before_its_body_arrives() {
    let (_broker, browser) = support::open().await;
    let address = browser.request(Method::GET, "/").build().unwrap().url().authority().to_owned();
    let (mut stream, mut status) = (tokio::net::TcpStream::connect(address).await.unwrap(), [0; 12]);
    stream
        .write_all(b"POST /records/t/protobuf HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2000000\r\n\r\n")
        .await
        .unwrap();
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_are_valid_and_a_copy_keeps_its_schema() {
    let Setup { broker, registry: _registry, client, browser } = setup().await;
    let types = json!([
        ["null", "Node"], {"type": "array", "items": "Node"}, {"type": "map", "values": ["int", "long"]},
        {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}, {"type": "string", "logicalType": "uuid"},
        {"type": "long", "logicalType": "timestamp-millis"}, {"type": "enum", "name": "E", "symbols": ["A"]},
        {"type": "fixed", "name": "F", "size": 2}, "double",
    ]);
    let fields =
        types.as_array().unwrap().iter().zip(0..).map(|(kind, n)| json!({"name": format!("f{n}"), "type": kind}));
    let avro = json!({"type": "record", "name": "Node", "fields": Vec::from_iter(fields)});
    let protobuf = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; message Node { Node f0 = 1; int64 f1 = 2;
        repeated string f2 = 3; map<string, int32> f3 = 4; oneof o { bool a = 5; string b = 6; } google.protobuf.Timestamp t = 7; }";
    let json = json!({"type": "object", "required": ["f1", "f2", "f3", "f4"], "properties": {
        "f0": {"$ref": "#"}, "f1": {"type": "integer", "exclusiveMinimum": 10, "multipleOf": 5},
        "f2": {"type": "array", "minItems": 2, "items": {"type": ["null", "string"], "minLength": 6}},
        "f3": {"type": "string", "enum": ["EUR"]}, "f4": {"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1},
    }});
    browser.submit("/schema-level", &[("level", "NONE")]).await;
    for (kind, schema) in [
        (SchemaType::Avro, avro.to_string()),
        (SchemaType::Protobuf, protobuf.to_owned()),
        (SchemaType::Json, json.to_string()),
    ] {
        let (topic, subject) = (kind.as_str(), format!("{kind}-value"));
        create_topic(&admin(&broker), topic, 1).await;
        client.register(&subject, &Definition::new(kind, schema), false).await.unwrap();
        submit_form(&browser, topic, "produce").await;
        client.register(&subject, &Definition::new(SchemaType::Avro, r#""int""#), false).await.unwrap();
        assert!(browser.html(&format!("/records/{topic}/0/0/edit")).await.contains(r#""schema" selected"#));
        submit_form(&browser, topic, "0/0/edit").await;
        let records = contents(&browser, topic).await;
        assert!(records.len() == 2 && records[0] == records[1] && !records[0][1]["f1"].is_null(), "{records:?}");
    }
    browser
        .submit("/records/PROTOBUF/produce", &[("value_encoding", "hex"), ("value", "00 00000003 00 1001 1002")])
        .await;
    assert!(browser.html("/records/PROTOBUF/0/2/edit").await.contains("encodes the same fields differently"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unedited_copy_of_a_generated_record_is_identical() {
    let (broker, browser) = support::open().await;
    create_topic(&admin(&broker), "t", 1).await;
    let (producer, random) =
        (Producer::new(ProducerConfig::new(broker.address().to_string())).unwrap(), runtime::Random::seeded(8));
    let texts: [&[u8]; 8] =
        [b"", b"a", b"\n a \n", b"a\r\nb", b"\xff\0", b"{ \"a\": 1.0 }", b"%41=&#34;", "ž".as_bytes()];
    let pick = || texts.get(random.next_u64() as usize % 9).copied();
    for number in 0..24 {
        let headers = [(["a", " a", "a=b"][number % 3], pick()), ("a", pick())];
        let record = ProducerRecord { key: pick(), value: pick(), headers: &headers, ..ProducerRecord::to("t") };
        producer.send(record).await.unwrap().await.unwrap();
        submit_form(&browser, "t", &format!("0/{}/edit", 2 * number)).await;
    }
    let records = contents(&browser, "t").await;
    assert_eq!(records.len(), 48);
    records.chunks(2).for_each(|pair| assert_eq!(pair[0], pair[1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_view_search_or_decoder_reveals_a_masked_field() {
    let Setup { broker: _store, registry, client, .. } = setup().await;
    let schema =
        Definition::new(SchemaType::Protobuf, "syntax = 'proto3'; message Card { string pin = 1; string owner = 2; }");
    client.register("t-value", &schema, false).await.unwrap();
    let (broker, url) = (TestBroker::secured_with(&[]).await, registry.urls()[0].clone());
    let keys = [
        ("registry.url", url.as_str()),
        ("masking.cards.topics", "t*"),
        ("masking.cards.fields", "key, value.pin, header.pin"),
        ("masking.cards.exempt.principals", "User:admin"),
    ];
    let console = support::secured(&broker, &keys).await;
    let (admin, alice) = (console.login("admin").await, console.login("alice").await);
    admin.submit("/create-topic", &[("name", "t")]).await;
    let acl = [
        ("principal", "User:alice"),
        ("permission", "Allow"),
        ("ALL", "true"),
        ("resource_type", "Topic"),
        ("pattern", "Literal"),
        ("resource", "t"),
        ("host", "*"),
    ];
    admin.submit("/security/create-acl", &acl).await;
    let card = r#"{"pin":"s3cret","owner":"Ada"}"#;
    for (encoding, value) in [("json", card), ("schema", card), ("text", &card[..20]), ("hex", "a6 733363726574")] {
        admin
            .submit(
                "/records/t/produce",
                &[("key", "s3cret"), ("headers", "PIN=s3cret"), ("value_encoding", encoding), ("value", value)],
            )
            .await;
    }
    let lists =
        ["", "?as=json", "?value_as=msgpack", "?value_as=hex", "?columns=value.pin,header.PIN", "/search?value=d"];
    let others =
        ["/export", "/export?format=csv", "/export?value_as=text", "/0/0", "/0/1/bytes", "/0/0/bytes?part=key", "/0/3"];
    let mut views = vec![String::new()];
    let mut tail = alice.request(Method::GET, "/records/t/tail?after=0").send().await.unwrap();
    while !views[0].contains("\"warning\"") {
        views[0] += &String::from_utf8_lossy(&tail.chunk().await.unwrap().unwrap());
    }
    for path in lists.iter().chain(&others) {
        views.push(alice.html(&format!("/records/t{path}")).await);
    }
    views
        .iter()
        .for_each(|it| assert!(it.contains("[hidden]") && !it.contains("s3cret") && !it.contains("73 33"), "{it}"));
    for (query, expected) in
        [("value=s3c", [4, 0]), ("key=s3c", [4, 0]), ("header=PIN=s", [4, 0]), ("filter=value.owner=='Ada'", [2, 2])]
    {
        let path = format!("/records/t/export?{query}");
        assert_eq!(
            [admin.html(&path).await, alice.html(&path).await].map(|it| it.lines().count()),
            expected,
            "{query}"
        );
    }
    assert_eq!(contents(&alice, "t").await[1][1], json!({"pin": "[hidden]", "owner": "Ada"}));
    registry.stop().await;
    assert!(alice.json("/records/t?value=Ada").await["warnings"][0].as_str().unwrap().contains("all of it is masked"));
    assert_eq!(alice.get("/records/t/0/0/edit").await.status, 400);
    assert_eq!(alice.post("/records/t/0/1/resend", &[("topic", "t")]).await.status, 400);
}
