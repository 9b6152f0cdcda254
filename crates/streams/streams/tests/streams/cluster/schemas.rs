//! Avro, Protobuf and JSON Schema with a Schema Registry.

use schema_registry::{Registry, RegistryConfig};
use serde::{Deserialize, Serialize};
use vltava_streams::ErrorHandler;
use vltava_streams::codec::{Codec, Field, Registered};
use vltava_streams::formats::client::{Client, ClientOptions, ResolvedSchema};
use vltava_streams::formats::schema::SchemaType;
use vltava_streams::testing::{TestDriver, TestOptions, TestTopic};

use super::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    cents: i64,
}

const AVRO: &str = r#"{"type": "record", "name": "Price", "fields": [{"name": "cents", "type": "long"}]}"#;
const PROTOBUF: &str = "syntax = 'proto3'; message Price { int64 cents = 1; }";
const JSON: &str = r#"{"type": "object", "properties": {"cents": {"type": "integer"}}}"#;

fn codec(client: &Client, schema_type: SchemaType, text: &str) -> Registered {
    Registered::new(client, ResolvedSchema::parse(schema_type, text).unwrap())
}

async fn start_registry(app: &App) -> (Registry, Client) {
    let keys = [("listeners", "http://127.0.0.1:0"), ("kafkastore.bootstrap.servers", app.servers.as_str())];
    let registry = Registry::start(RegistryConfig::from_properties(keys).unwrap().0).await.unwrap();
    let client = Client::new(ClientOptions::new(&registry.urls()[0])).unwrap();
    (registry, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn all_formats_pass_through_topics_and_stores_across_a_restart() {
    let app = App::new().await;
    app.create(&[("prices", 1), ("orders", 1), ("totals", 1)]).await;
    let (registry, client) = start_registry(&app).await;
    let start = async || {
        let topology = Topology::new(&app.id);
        let prices = topology.table::<String, Price>(&app.topic("prices"), "rows", Str, Registered::reader(&client));
        topology
            .stream::<String, String>(app.topic("orders"), Str, Str)
            .join_table(&prices, |_, price| price.clone())
            .group_by(Str, codec(&client, SchemaType::Protobuf, PROTOBUF), |_, _| "all".to_owned())
            .reduce("sums", |sum: &mut Price, price: &Price| sum.cents += price.cents)
            .to(&app.topic("totals"), Str, codec(&client, SchemaType::Json, JSON));
        Streams::start(topology, app.config("a").error_handler(ErrorHandler::skip())).await.unwrap()
    };
    let (field, mut price) = (Field::value(&app.topic("prices")), Vec::new());
    codec(&client, SchemaType::Avro, AVRO).encode(&field, &Price { cents: 21 }, &mut price).unwrap();
    let unknown_schema: &[u8] = &[0, 0, 0, 0, 99, 2];
    app.produce("prices", &[("tea", &price[..], 0), ("tea", unknown_schema, 0)]).await;

    // The second run has new codecs, and meets the Avro schema first in its store.
    for (total, failed) in [(r#"{"cents":21}"#, 1), (r#"{"cents":42}"#, 0)] {
        app.produce("orders", &[("tea", &b""[..], 1)]).await;
        let streams = start().await;
        let has_total = |record: &ConsumerRecord| record.value.as_ref().is_some_and(|it| it[5..] == *total.as_bytes());
        app.read("totals", |records| records.iter().any(has_total)).await;
        streams.close().await.unwrap();
        assert_eq!(streams.metrics().failed, failed);
    }
    let mut subjects = client.subjects(Some(&app.id), false).await.unwrap();
    subjects.sort();
    let topics = ["prices", "sums-changelog", "sums-repartition", "totals"];
    assert_eq!(subjects, topics.map(|topic| app.topic(&format!("{topic}-value"))));

    // A valid record is not skipped when the codec is at fault.
    let topology = Topology::new("app");
    topology.stream("in", Str, I64).map_values(|cents| Price { cents: *cents }).to(
        "out",
        Str,
        Registered::reader(&client),
    );
    let options = TestOptions::default().error_handler(ErrorHandler::skip());
    let mut driver = TestDriver::with_options(&topology, options).unwrap();
    let error = driver.send(&TestTopic::new("in", Str, I64), "tea", 1_i64, 0).unwrap_err().to_string();
    assert!(error.contains("no schema to write out with"), "{error}");
    registry.stop().await;
}
