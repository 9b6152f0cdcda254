//! Producing in both APIs and all formats.

use schema_registry::{Registry, RegistryConfig};
use serde_json::{Value, json};
use testkit::TestBroker;

use crate::harness::{Api, broker, list, read_until, start, write_chunk};

pub async fn start_registry(set: &[(&str, &str)]) -> Registry {
    let (config, _) = RegistryConfig::from_properties([&[("listeners", "http://127.0.0.1:0")], set].concat()).unwrap();
    Registry::start(config).await.unwrap()
}

async fn with_registry(broker: &TestBroker) -> (Registry, rest_proxy::Proxy, Api) {
    let registry = start_registry(&[("kafkastore.bootstrap.servers", &broker.address().to_string())]).await;
    let (proxy, api) = start(broker, &[("schema.registry.url", &registry.urls()[0])]).await;
    (registry, proxy, api)
}

/// The text of the first read of a topic.
async fn read_text(api: &Api, topic: &str, options: Value) -> String {
    let created = api.ok("POST /consumers/g", options).await;
    let path = created["base_uri"].as_str().unwrap().strip_prefix(&api.url).unwrap();
    api.ok(&format!("POST {path}/assignments"), json!({"partitions": [{"topic": topic, "partition": 0}]})).await;
    api.call(&format!("GET {path}/records?timeout=60000"), "").await.text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_of_all_five_formats_keep_their_digits() {
    let broker = broker(1, &[]).await;
    let (_registry, _proxy, api) = with_registry(&broker).await;
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","long"]}]}"#;
    for (format, schema, value) in [
        ("binary", None, r#""AP8=""#),
        ("json", None, r#"{"z":0.12345678901234567890,"a":123456789012345678901234567890,"cut":"\ud83d"}"#),
        ("avro", Some(avro), r#"{"n":{"long":9007199254740993}}"#),
        ("jsonschema", Some(r#"{"type":"object"}"#), r#"{"n":0.12345678901234567890}"#),
        (
            "protobuf",
            Some("syntax = \"proto3\"; message M { int64 big_n = 1; bool b = 2; }"),
            r#"{"bigN":"9007199254740993","b":false}"#,
        ),
    ] {
        let media_type = format!("application/vnd.kafka.{format}.v2+json");
        let api = api.with("content-type", &media_type).with("accept", &media_type);
        let request = format!("POST /topics/{format}");
        let schemas = format!(r#""key_schema": {0}, "value_schema": {0}"#, json!(schema));
        let body = format!(r#"{{"records": [{{"key": {value}, "value": {value}}}, {{"key": {value}}}], {schemas}}}"#);
        let reply = api.call(&request, &body).await;
        assert_eq!(
            reply.json["offsets"][1],
            json!({"partition": 0, "offset": 1, "error_code": null, "error": null}),
            "{reply:?}"
        );
        assert_eq!(reply.headers["content-type"], "application/vnd.kafka.v2+json");
        let record = |data, offset| {
            format!(r#"{{"topic":"{format}","key":{value},"value":{data},"partition":0,"offset":{offset}}}"#)
        };
        assert_eq!(
            read_text(&api, format, json!({"format": format})).await,
            format!("[{},{}]", record(value, 0), record("null", 1))
        );
        if schema.is_some() {
            let records = format!(r#""records": [{{"value": {value}}}]"#);
            let by_id = format!(r#"{{{records}, "value_schema_id": {}}}"#, reply.json["value_schema_id"]);
            assert_eq!(api.call(&request, &by_id).await.json["offsets"][0]["offset"], 2);
            api.fails(&request, &format!("{{{records}}}"), 42202).await;
            api.fails(&request, &format!(r#"{{{records}, "value_schema": "{{"}}"#), 42205).await;
            api.fails(&request, &format!(r#"{{{records}, "value_schema_id": 99}}"#), 42207).await;
            api.fails(&request, &format!(r#"{{"records": [{{"value": 7}}], {schemas}}}"#), 400).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn field_that_the_schema_lacks_is_rejected() {
    let broker = broker(1, &[]).await;
    let (_registry, _proxy, api) = with_registry(&broker).await;
    let avro =
        r#"{"type":"record","name":"R","fields":[{"name":"i","type":"int"},{"name":"f","type":"int","default":0}]}"#;
    for (format, schema) in
        [("avro", avro), ("protobuf", "syntax = \"proto3\"; message M { int32 i = 1; int32 f = 2; }")]
    {
        let api = api.with("content-type", &format!("application/vnd.kafka.{format}.v2+json"));
        let request = format!("POST /topics/{format}");
        let body = |value: &str| format!(r#"{{"value_schema": {}, "records": [{{"value": {value}}}]}}"#, json!(schema));
        for value in [r#"{"i":1,"ff":3}"#, r#"{"ff":3,"i":1}"#] {
            let message = api.fails(&request, &body(value), 400).await;
            assert!(message.contains("ff"), "{message}");
        }
        if format == "avro" {
            for value in [r#"{"i":1,"i":2}"#, r#"{"f":1,"f":2,"i":1}"#, r#"{"f":1,"i":1,"f":2}"#] {
                assert!(api.fails(&request, &body(value), 400).await.contains("repeated field"));
            }
        }
        assert_eq!(api.call(&request, &body(r#"{"f":3,"i":1}"#)).await.json["offsets"][0]["offset"], 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_json_is_stored_without_spaces_and_headers_are_returned_on_request() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let body = r#"{"records": [{"value": { "b" : 1, "a" : [ 2 ] }, "headers": [{"key": "h", "value": "eA=="}, {"key": "n"}]}]}"#;
    assert_eq!(api.call("POST /topics/t", body).await.headers["content-type"], "application/json");
    let record = r#"[{"topic":"t","key":null,"value":"{\"b\":1,\"a\":[2]}","partition":0,"offset":0"#;
    assert_eq!(read_text(&api, "t", json!({"format": "string"})).await, format!("{record}}}]"));
    let headers = r#""headers":[{"key":"h","value":"eA=="},{"key":"n","value":null}]"#;
    assert_eq!(
        read_text(&api, "t", json!({"format": "string", "headers": true})).await,
        format!("{record},{headers}}}]")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_record_stops_the_whole_request_and_a_rejected_one_only_itself() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let binary = api.with("content-type", "application/vnd.kafka.binary.v2+json");
    let message = binary.fails("POST /topics/t", r#"{"records": [{"value": "eA=="}, {"value": "?"}]}"#, 400).await;
    assert!(message.starts_with("record 1:"), "{message}");
    let records =
        json!([{"value": 1}, {"value": "x".repeat(2 << 20)}, {"partition": 5}, {"partition": 6}, {"value": 2}]);
    let response = api.ok("POST /topics/t", json!({"records": records})).await;
    let results: Value = list(&response["offsets"]).iter().map(|it| json!([it["offset"], it["error_code"]])).collect();
    assert_eq!(results, json!([[0, null], [null, 50002], [null, 40402], [null, 40402], [1, null]]));
    assert_eq!((api.metric("produced_records_total").await, api.metric("failed_records_total").await), (2.0, 3.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_returns_each_result_before_the_request_ends() {
    let broker = broker(1, &[]).await;
    let (_registry, _proxy, api) = with_registry(&broker).await;
    let mut socket = api.raw("POST /v3/clusters/c/topics/t/records", "transfer-encoding: chunked\r\n\r\n").await;
    write_chunk(
        &mut socket,
        r#"{"timestamp": "2021-03-09T00:25:35.520Z", "value": {"type": "JSON", "data": [1, 2]}} {"val"#,
    )
    .await;
    let first = r#"{"error_code":200,"cluster_id":"c","topic_name":"t","partition_id":0,"offset":0,"timestamp":"2021-03-09T00:25:35.520Z","value":{"type":"JSON","size":5}}"#;
    read_until(&mut socket, &format!("{first}\r\n")).await;
    write_chunk(&mut socket, r#"ue": {"type": "BINARY", "data": "?"}}"#).await;
    assert!(read_until(&mut socket, "}\r\n").await.contains(r#"{"error_code":400,"message":"invalid base64"#));
    for (offset, schema) in
        [r#""type": "AVRO", "schema": "\"int\"","#, r#""schema_id": 1,"#, r#""schema_version": 1,"#, ""]
            .iter()
            .enumerate()
    {
        write_chunk(&mut socket, &format!(r#"{{"key": {{{schema} "data": 1}}}}"#)).await;
        let text = read_until(&mut socket, "}\r\n").await;
        assert!(text.contains(&format!(r#""offset":{},"#, offset + 1)), "{text}");
        assert!(
            text.contains(r#""key":{"type":"AVRO","subject":"t-key","schema_id":1,"schema_version":1,"size":6}"#),
            "{text}"
        );
    }
    write_chunk(&mut socket, "]").await;
    assert!(read_until(&mut socket, "\r\n0\r\n\r\n").await.contains("expected an object"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_that_is_larger_than_the_budget_keeps_its_order() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[("memory.bytes", "131072"), ("http.max.request.bytes", "1000")]).await;
    let record = json!({"value": {"type": "STRING", "data": "x".repeat(500)}}).to_string();
    let text = api.call("POST /v3/clusters/c/topics/t/records", &record.repeat(1000)).await.text;
    let offsets = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["offset"].as_i64());
    assert!(offsets.eq((0..1000).map(Some)), "{text:.1000}");
    api.until_metric("memory_bytes", 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configuration_cannot_weaken_acks() {
    let broker = broker(1, &[]).await;
    let servers = broker.address().to_string();
    let keys = [("listeners", "http://127.0.0.1:0"), ("bootstrap.servers", &servers), ("producer.acks", "0")];
    let (config, warnings) = rest_proxy::ProxyConfig::from_properties(keys).unwrap();
    assert!(warnings.concat().starts_with("`producer.acks` is ignored"), "{warnings:?}");
    let proxy = rest_proxy::Proxy::start(config).await.unwrap();
    let response = Api::new(&proxy.urls()[0], &[]).ok("POST /topics/t", json!({"records": [{"value": 1}]})).await;
    assert_eq!(response["offsets"][0]["offset"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_record_does_not_fail_the_others_of_its_batch() {
    let broker = broker(1, &[("log.cleanup.policy", "compact")]).await;
    let (_proxy, api) = start(&broker, &[("producer.linger.ms", "200")]).await;
    let api = api.with("content-type", "application/vnd.kafka.json.v2+json");
    let send = async |record: Value| api.call("POST /topics/t", &json!({"records": [record]}).to_string()).await;

    let (invalid, valid) = tokio::join!(send(json!({"value": 1})), send(json!({"key": 2, "value": 2})));
    assert!(invalid.text.contains("INVALID_RECORD"), "{invalid:?}");
    assert_eq!(valid.json["offsets"][0]["offset"], 0, "{valid:?}");
}
