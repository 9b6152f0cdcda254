//! Topics as server-sent events.

use serde_json::json;
use vltava_client::TopicPartition;

use crate::harness::{admin, broker, read_until, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_resumes_after_the_last_event_id() {
    let broker = broker(2, &[]).await;
    let (_proxy, api) = start(&broker, &[("http.idle.timeout.ms", "3000")]).await;
    api.produce(0..4, 2).await;
    let mut socket = api.raw("GET /topics/t/events", "\r\n").await;
    assert!(read_until(&mut socket, "id: 0:2,1:2@").await.contains("content-type: text/event-stream"));
    api.produce(4..5, 2).await;
    let event = read_until(&mut socket, "id: 0:3,1:2@").await;
    assert!(
        event.contains(r#"data: {"topic":"t","key":null,"value":4,"partition":0,"offset":2,"timestamp":"#),
        "{event}"
    );
    drop(socket);

    api.produce(5..6, 2).await;
    let mut socket = api.raw("GET /topics/t/events", "last-event-id: 0:3,1:2\r\n\r\n").await;
    let text = read_until(&mut socket, "id: 0:3,1:3@").await;
    assert_eq!((text.matches("data:").count(), text.contains(r#""value":5"#)), (1, true), "{text}");
    let cluster = api.get("/v3/clusters").await["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    api.ok(&format!("PATCH /v3/clusters/{cluster}/topics/t"), json!({"partitions_count": 3})).await;
    let binary = api.with("content-type", "application/vnd.kafka.binary.v2+json");
    binary.ok("POST /topics/t/partitions/2", json!({"records": [{"value": "/w=="}]})).await;
    assert!(read_until(&mut socket, "id: 0:3,1:3,2:1@").await.contains("event: undecodable\ndata: {"));

    admin(&broker).delete_records([(TopicPartition::new("t", 0), 2)]).await;
    let mut socket = api.raw("GET /topics/t/events?partition=0&last_event_id=0:0", "\r\n").await;
    let text = read_until(&mut socket, "id: 0:3@").await;
    assert!(text.contains("event: skipped\ndata: {") && text.contains(r#""count":2"#), "{text}");

    let mut socket = api.raw("GET /topics/t/events?partition=0&last_event_id=0:3@deleted", "\r\n").await;
    assert!(read_until(&mut socket, "data: ").await.contains("id: 0:2@"), "offsets of another topic are not used");
}
