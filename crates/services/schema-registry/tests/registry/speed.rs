//! A large topic. With `--nocapture`, the test prints the time to load it and the time of a lookup by id.

use serde_json::json;
use testkit::TestBroker;
use tokio::time::Instant;

use crate::harness::{Api, compacted, fill_topic, record, start};

const LOOKUPS: u32 = 2000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn a_large_topic_loads_completely() {
    for count in [10_000, 100_000] {
        let entry = |id: u32| {
            let (subject, schema) = (format!("topic-{id}-value"), record(&["a", "b", "c", &format!("f{id}")]));
            let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
            (key, json!({"subject": subject, "version": 1, "id": id, "schema": schema["schema"]}).to_string())
        };
        let broker = TestBroker::in_memory().await;
        fill_topic(&broker, compacted(), &(1..=count).map(entry).collect::<Vec<_>>()).await;
        let registry = start(&broker, &[]).await;
        let (started, api) = (Instant::now(), Api::of(&registry));
        registry.load().await.unwrap();
        println!("{count} schemas: loaded in {:?}", started.elapsed());
        for path in ["/", &format!("/schemas/ids/{count}")] {
            let started = Instant::now();
            for _ in 0..LOOKUPS {
                api.get(path).await;
            }
            println!("GET {path}: {:?}", started.elapsed() / LOOKUPS);
        }
        assert_eq!(api.register("new", record(&[])).await, i64::from(count) + 1);
    }
}
