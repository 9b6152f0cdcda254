//! The Schemas pages, and records in the registry's formats.

use formats::client::{Client, ClientOptions, Definition};
use formats::schema::SchemaType;
use schema_registry::{Registry, RegistryConfig};
use serde_json::{Value, json};
use testkit::TestBroker;

use crate::support::{Browser, MARKUP, admin, create_topic, open, start};

pub struct Setup {
    pub broker: TestBroker,
    pub registry: Registry,
    pub client: Client,
    pub browser: Browser,
}

pub async fn setup() -> Setup {
    let broker = TestBroker::in_memory().await;
    let servers = broker.address().to_string();
    let keys = [("listeners", "http://127.0.0.1:0"), ("kafkastore.bootstrap.servers", &servers)];
    let registry =
        Registry::start(RegistryConfig::from_properties(keys).expect("a registry").0).await.expect("a registry");
    let url = registry.urls()[0].clone();
    let browser = start(&servers, &[("registry.url", &url)]).await;
    Setup { broker, registry, client: Client::new(ClientOptions::new(&url)).expect("valid options"), browser }
}

fn avro(fields: Value) -> Definition {
    let schema = json!({"type": "record", "name": "Order", "doc": MARKUP, "fields": fields});
    Definition::new(SchemaType::Avro, schema.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn page_without_a_registry_names_the_key() {
    let (_broker, browser) = open().await;
    assert!(browser.html("/schemas").await.contains("vltava.registry.listener"));
    assert_eq!(browser.get("/schemas/orders-value").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn subjects_are_listed_compared_and_checked() {
    let Setup { broker: _broker, registry: _registry, client, browser } = setup().await;
    assert!(browser.html("/schemas").await.contains("No subjects"));
    let (id, note) = (json!({"name": "id", "type": "long"}), json!({"name": "note", "type": "string", "doc": MARKUP}));
    client.register(MARKUP, &avro(json!([id, note])), false).await.unwrap();
    client.register(MARKUP, &avro(json!([id])), false).await.unwrap();
    for number in 0..55 {
        client.register(&format!("topic-{number:02}-value"), &avro(json!([id])), false).await.unwrap();
    }
    assert_eq!(browser.json("/schemas?q=TOPIC&page=2").await["subjects"].as_array().unwrap().len(), 5);

    let subject = format!("/schemas/{}", http_server::encode_segment(MARKUP));
    let pages = ["", "?version=1", "/diff", "/check"].map(|page| format!("{subject}{page}"));
    for path in pages.iter().map(String::as_str).chain(["/schemas", "/schema-ids/1"]) {
        let html = browser.html(path).await;
        assert!(html.contains("&#60;img") && !html.contains("<img"), "{path}: {html}");
    }
    let latest = browser.json(&subject).await;
    assert_eq!(
        [&latest["versions"], &latest["version"], &latest["level"]],
        [&json!([1, 2]), &json!(2), &json!("BACKWARD")]
    );
    let diff = browser.json(&format!("{subject}/diff")).await;
    assert!(diff["lines"].as_array().unwrap().contains(&json!({"removed": "      \"name\": \"note\","})), "{diff}");
    assert_eq!(diff["verdicts"][0], json!({"direction": "backward", "differences": []}));
    assert!(diff["verdicts"][1]["differences"][0].as_str().unwrap().contains("note"));
    for path in [&format!("{subject}?version=3"), "/schemas/absent", "/schema-ids/99"] {
        assert_eq!(browser.get(path).await.status, 404, "{path}");
    }

    let check =
        async |schema: &str| browser.post(&format!("{subject}/check"), &[("type", "AVRO"), ("schema", schema)]).await;
    assert!(check(&avro(json!([])).schema).await.text.contains("The schema is compatible."));
    let page = check(&avro(json!([id, note])).schema).await;
    assert!(page.text.contains("is not compatible.") && page.text.contains("READER_FIELD_MISSING_DEFAULT_VALUE"));
    let page = check("{typed").await;
    assert!(page.status == 422 && page.text.contains("\n{typed<") && page.text.contains("aria-invalid"), "{page:?}");
    assert_eq!(client.versions(MARKUP, false).await.unwrap(), [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_form_warns_of_changed_values() {
    let Setup { broker, registry: _registry, client, browser } = setup().await;
    create_topic(&admin(&broker), "orders", 1).await;
    let definition = Definition::new(SchemaType::Protobuf, "syntax = 'proto3'; message Order { float n = 1; }");
    client.register("orders-value", &definition, false).await.unwrap();
    for (number, expected) in [("0.5", [false, false]), ("0.123456789012", [true, false]), ("null", [false, true])] {
        let value = format!(r#"{{"n":{number}}}"#);
        let page = browser.submit("/records/orders/produce", &[("value_encoding", "schema"), ("value", &value)]).await;
        let unwarned = [("value_encoding", "schema"), ("value", &value), ("warned", "")];
        assert_eq!(browser.post("/records/orders/produce", &unwarned).await.status == 422, expected.contains(&true));
        let warnings = ["in the value, a number was rounded", "in the value, a null was written"];
        assert_eq!(warnings.map(|warning| page.contains(warning)), expected, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_encoded_decoded_and_searched_with_their_schemas() {
    let Setup { broker, registry, client, browser } = setup().await;
    create_topic(&admin(&broker), "orders", 1).await;
    let definitions = [
        ("Avro", avro(json!([{"name": "id", "type": "long"}]))),
        ("Protobuf", Definition::new(SchemaType::Protobuf, "syntax = 'proto3'; message Order { int64 id = 1; }")),
        ("JSON Schema", Definition::new(SchemaType::Json, r#"{"properties": {"id": {"type": "integer"}}}"#)),
    ];
    let produce = "/records/orders/produce";
    for (id, (format, definition)) in definitions.iter().enumerate() {
        let subject = format!("orders-Order{id}");
        client.register(&subject, definition, false).await.unwrap();
        let form = [("value_encoding", "schema"), ("value_subject", &subject)];
        browser.submit(produce, &[&form[..], &[("value", &json!({"id": id + 10}).to_string())]].concat()).await;
        let page = browser.json(&format!("/records/orders?filter=value.id=={}", id + 10)).await;
        assert_eq!((page["rows"].as_array().unwrap().len(), &page["rows"][0]["value"]["format"]), (1, &json!(format)));
        let page = browser.post(produce, &[&form[..], &[("value", r#"{"id": "x"}"#)]].concat()).await;
        assert!(page.status == 422 && page.text.contains("does not match the schema"), "{page:?}");
    }
    let export = browser.get("/records/orders/export").await.text;
    assert!(export.contains(r#""value":{"id":11},"value_schema_id":2"#), "{export}");

    for (hex, reason) in
        [("00 00000063 02", "has no schema with id 99"), ("00 00000001 ff", "cannot decode the payload")]
    {
        assert!(browser.submit(produce, &[("value_encoding", "hex"), ("value", hex)]).await.contains(reason));
    }
    registry.stop().await;
    let page = browser.json("/records/orders?value=absent").await;
    assert!(page["warnings"][0].as_str().unwrap().contains("cannot reach the Schema Registry"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_checked_schema_is_registered_and_a_deleted_one_keeps_its_id() {
    let Setup { broker: _broker, registry: _registry, client, browser } = setup().await;
    let register = async |checked: &str, sent: &str| {
        let page = browser.post("/schemas/s/check?as=json", &[("type", "AVRO"), ("schema", checked)]).await;
        let page: Value = serde_json::from_str(&page.text).unwrap();
        let fields = [("type", "AVRO"), ("schema", sent), ("checked", page["checked"].as_str().unwrap())];
        browser.post("/schemas/s/register", &fields).await.status
    };
    let [int, long, string] = [r#""int""#, r#""long""#, r#""string""#];
    assert_eq!([register(int, long).await, register(int, int).await, register(string, string).await], [422, 303, 422]);
    browser.submit("/schemas/s/level", &[("level", "NONE")]).await;
    assert_eq!(register(string, string).await, 303);
    assert_eq!(
        browser.json("/schemas").await["details"],
        json!([{"schema_type": "Avro", "latest_version": 2, "level": "NONE"}])
    );
    browser.submit("/schema-level", &[("level", "FULL")]).await;
    assert!(browser.submit("/schemas/s/level", &[]).await.contains("FULL"));
    for (version, confirm, status) in [("2", "x", 422), ("", "s", 422), ("two", "s", 422), ("2", "s", 303)] {
        assert_eq!(
            browser.post("/schemas/s/delete", &[("version", version), ("confirm", confirm)]).await.status,
            status
        );
    }
    assert_eq!(client.versions("s", false).await.unwrap(), [1]);
    assert!(browser.submit("/schemas/s/delete", &[("version", "all"), ("confirm", "s")]).await.contains("No subjects"));
    assert_eq!(browser.json("/schema-ids/2").await["schema"], string);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_is_decoded_only_with_a_schema_of_its_topic() {
    let Setup { broker, registry: _registry, client, browser } = setup().await;
    let schema = avro(json!([{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]));
    client.register("other-value", &schema, false).await.unwrap();
    create_topic(&admin(&broker), "users", 1).await;
    // The number 16,908,897 is also the schema id 1, the number 1 and the text "a".
    let long = "0000000001020261";
    let form = [("key", long), ("key_encoding", "hex"), ("value", long), ("value_encoding", "hex")];
    browser.submit("/records/users/produce", &form).await;
    let export = browser.html("/records/users/export").await;
    assert!(export.contains("only by chance") && !export.contains("note"), "{export}");
    client.register("users-key", &schema, false).await.unwrap();
    assert!(browser.html("/records/users/export").await.contains(r#"{"id":1,"note":"a"}"#));
}
