//! Topics as server-sent events.

use serde_json::json;
use vltava_client::{Execution, NewTopic, TopicPartition};

use crate::harness::{admin, broker, read_until, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_resumes_after_the_last_event_id() {
    let broker = broker(2, &[]).await;
    let (_proxy, api) = start(&broker, &[("http.idle.timeout.ms", "9000")]).await;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_topic_is_delivered_once() {
    for old_records in [0, 2] {
        // A refresh of the producer's metadata would create the deleted topic before the test does.
        let broker = broker(1, &[("auto.create.topics.enable", "false")]).await;
        let admin = admin(&broker);
        let (_proxy, api) = start(&broker, &[]).await;
        let mut socket = api.raw("GET /topics/t/events", "\r\n").await;
        read_until(&mut socket, "id: 0:0@").await;
        if old_records > 0 {
            api.produce(0..old_records, 1).await;
            read_until(&mut socket, "id: 0:2@").await;
        }
        admin.delete_topics(["t"]).await.into_values().for_each(Result::unwrap);
        assert!(admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await["t"].is_ok());
        api.produce(10..13, 1).await;
        let id = admin.describe_topics(["t"]).await["t"].as_ref().unwrap().id.to_string();
        let text = read_until(&mut socket, &format!("id: 0:3@{id:.8}")).await;
        assert_eq!(text.matches("data:").count(), 3, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_query_parameter_is_rejected_except_on_confluents_routes() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let message = api.fails("GET /topics/t/events?format=json&form=earliest", "", 400).await;
    assert!(message.ends_with("`form`: this route takes format, from, partition, last_event_id"), "{message}");
    api.fails("POST /queues/q/receive?timeout=5", r#"{"topic": "t"}"#, 400).await;
    assert_eq!(api.get("/topics?other=1").await, json!(["t"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_that_cannot_start_now_lets_a_browser_try_again() {
    let broker = broker(1, &[]).await;
    // Nothing listens there once the listener is dropped.
    let down = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let keys = [
        ("http.authentication.bootstrap.servers", down.as_str()),
        ("http.authentication.security.protocol", "SASL_PLAINTEXT"),
        ("http.authentication.sasl.mechanism", "PLAIN"),
    ];
    let (_proxy, api) = start(&broker, &keys).await;
    let reply = api.user("alice").with("last-event-id", "0:7").call("GET /topics/t/events", "").await;
    assert_eq!((reply.status, reply.headers["content-type"].as_bytes()), (200, &b"text/event-stream"[..]));
    assert!(reply.text.starts_with("id: 0:7\nevent: failure\ndata: {\"error_code\":503"), "{reply:?}");
    api.fails("GET /topics/t/events", "", 401).await;
}
