//! Hostile input, limits, and pages of other origins.

use std::time::Duration;

use serde_json::json;
use testkit::wait_until;
use tokio::io::AsyncWriteExt;

use crate::harness::{Api, broker, list, read_until, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_requests_are_rejected_and_store_nothing() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let instance = api.subscriber("g", "a", false).await;
    let deep = "[".repeat(100_000);
    let produce = "POST /topics/t".to_owned();
    let record = |members: &str| format!(r#"{{"records": [{{"value": 1}}, {{{members}}}]}}"#);
    let at = |method: &str, rest: &str| format!("{method} {instance}/{rest}");
    let entry = |members: &str| format!(r#"{{"offsets": [{{"topic": "t", {members}}}]}}"#);
    let rows = [
        (produce.clone(), String::new(), 422),
        (produce.clone(), "[]".to_owned(), 400),
        (produce.clone(), r#"{"records": []}"#.to_owned(), 422),
        (produce.clone(), r#"{"records": [{}], "records": [{}]}"#.to_owned(), 422),
        (produce.clone(), r#"{"records": [{"value": 1}"#.to_owned(), 400),
        (produce.clone(), record("") + "x", 400),
        (produce.clone(), record(&format!(r#""value": {deep}"#)), 400),
        (produce.clone(), record(r#""value": 01"#), 400),
        (produce.clone(), record(r#""value": ["\ud83d", 01]"#), 400),
        (produce.clone(), record(r#""valve": 1"#), 422),
        (produce.clone(), record(r#""partition": 2147483648"#), 400),
        (produce.clone(), record(r#""partition": -1"#), 40402),
        (produce.clone(), record(r#""headers": [{"key": "a", "value": "?"}]"#), 400),
        (produce.clone(), record(&format!(r#""headers": [{}{{}}]"#, r#"{"key": ""},"#.repeat(1000))), 413),
        (produce.clone(), format!(r#"{{"records": [{}{{}}]}}"#, "{},".repeat(100_000)), 413),
        (format!("POST /topics/{}", "t".repeat(250)), record(""), 40002),
        ("POST /topics/%ff".to_owned(), record(""), 400),
        ("POST /topics/t/partitions/x".to_owned(), record(""), 404),
        ("PUT /topics/t".to_owned(), record(""), 405),
        ("POST /v3/clusters/c/topics/t/records".to_owned(), String::new(), 42206),
        (
            "POST /v3/clusters/c/topics/t/records:batch".to_owned(),
            json!({"entries": vec![json!({}); 11]}).to_string(),
            42208,
        ),
        ("POST /consumers/g".to_owned(), format!(r#"{{"name": {deep}"#), 400),
        ("POST /consumers/g".to_owned(), r#"{"name": ".."}"#.to_owned(), 422),
        ("POST /consumers/g".to_owned(), r#"{"auto.offset.reset": "x"}"#.to_owned(), 42204),
        (at("POST", "offsets"), entry(r#""partition": 0, "offset": 9223372036854775807"#), 422),
        (at("POST", "positions"), entry(r#""partition": -1, "offset": 0"#), 422),
        (at("POST", "positions"), entry(r#""partition": 9, "offset": 0"#), 40903),
        (at("POST", "subscription"), r#"{"topic_pattern": "t"}"#.to_owned(), 40903),
        (at("GET", "records?timeout=x"), String::new(), 400),
        ("POST /queues/q/receive".to_owned(), r#"{"topic": "t", "timeout": 18446744073709551615}"#.to_owned(), 422),
        ("POST /queues/q/receive".to_owned(), r#"{"topic": "t", "max_records": 0}"#.to_owned(), 422),
        ("POST /queues/q/renew".to_owned(), json!({"receipts": vec![""; 1001]}).to_string(), 422),
        ("GET /topics/t/events?last_event_id=0:-1".to_owned(), String::new(), 400),
        ("GET /vltava/instances/g/a".to_owned(), String::new(), 40403),
    ];
    for (request, body, code) in rows {
        api.fails(&request, &body, code).await;
    }
    api.with("vltava-forwarded", "1 0 ::1 VXNlcjph AAAA").fails(&at("GET", "subscription"), "", 40403).await;
    for start in [format!("{{\"key\": {}", &deep[..100]), "\"text\"".to_owned(), "{".to_owned()] {
        assert_eq!(api.call("POST /v3/clusters/c/topics/t/records", &start).await.json["error_code"], 400);
    }
    for request in [&produce, "POST /consumers/g"] {
        read_until(&mut api.raw(request, "content-length: 9000000\r\n\r\n").await, r#""error_code":413"#).await;
    }
    assert_eq!(api.get("/topics/t/partitions/0/offsets").await["end_offset"], 0);
    api.until_metric("memory_bytes", 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_uploads_fill_the_budget_only_for_large_requests() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[("memory.bytes", "400000")]).await;
    let mut slow = api.raw("POST /topics/t", "content-length: 290001\r\n\r\n").await;
    slow.write_all(&[b' '; 290_000]).await.unwrap();
    api.until_metric("memory_bytes", 290_000.0).await;
    let large = json!({"records": [{"value": "x".repeat(12_000)}]}).to_string();
    assert!(api.fails("POST /topics/t", &large, 429).await.contains("memory.bytes"));
    api.produce(0..1, 1).await;
    let record = json!({"value": {"type": "STRING", "data": "x".repeat(20_000)}}).to_string();
    let release = async {
        wait_until(
            "the condition is raised",
            async || api.call("GET /metrics", "").await.text,
            |it| it.contains("proxy-at-limit"),
        )
        .await;
        drop(slow);
    };
    let (streamed, ()) = tokio::join!(api.call("POST /v3/clusters/c/topics/t/records", &record), release);
    assert_eq!(streamed.json["offset"], 1, "a stream waits for the budget: {streamed:?}");
    assert_eq!(api.call("POST /topics/t", &large).await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetched_records_are_charged_or_fetched_again() {
    let broker = broker(1, &[]).await;
    let keys = [("producer.batch.size", "400000"), ("producer.linger.ms", "200"), ("consumer.max.poll.records", "5")];
    let (_proxy, api) = start(&broker, &keys).await;
    // One reader may keep 125 KB there, and the batch has 200 KB.
    let (_small, small) = start(&broker, &[&keys[..], &[("memory.bytes", "1000000")]].concat()).await;
    let records = vec![json!({"value": "x".repeat(10_000)}); 20];
    api.ok("POST /topics/t", json!({"records": records})).await;
    let read = async |api: &Api, instance: &str| {
        let records = api.get(&format!("{instance}/records?timeout=60000&max_bytes=30010")).await;
        Vec::from_iter(list(&records).iter().map(|record| record["offset"].as_i64().unwrap()))
    };
    let instance = api.subscriber("kept", "a", false).await;
    wait_until(
        "an idle instance is charged for its fetch response",
        async || {
            api.call(&format!("POST {instance}/positions/beginning"), r#"{"partitions": []}"#).await;
            read(&api, &instance).await;
            api.metric("memory_bytes").await
        },
        |it| *it > 150_000.0,
    )
    .await;
    api.call(&format!("DELETE {instance}"), "").await;
    api.until_metric("memory_bytes", 0.0).await;

    let instance = small.subscriber("dropped", "a", false).await;
    let mut offsets = Vec::new();
    while offsets.len() < 20 {
        offsets.extend(read(&small, &instance).await);
    }
    assert_eq!(offsets, Vec::from_iter(0..20));
    let mut socket = small.raw("GET /topics/t/events?from=earliest", "\r\n").await;
    assert_eq!(read_until(&mut socket, "id: 0:20@").await.matches("data: ").count(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_that_are_shorter_than_a_fetch_get_records_that_cannot_be_kept() {
    let broker = broker(1, &[]).await;
    // One reader may keep 125 KB, and every fetch takes its whole wait of 20 ms.
    let keys = ["memory.bytes", "consumer.fetch.min.bytes", "consumer.fetch.max.bytes"].map(|key| (key, "1000000"));
    let (_proxy, api) = start(&broker, &keys).await;
    api.ok("POST /topics/t", json!({"records": [{"value": "x".repeat(130_000)}]})).await;
    let read = format!("{}/records?timeout=1", api.subscriber("g", "a", false).await);
    wait_until(
        "a read returns the record",
        async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            api.get(&read).await
        },
        |it| *it != json!([]),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_budget_ends_a_waiting_receive_before_it_acquires_jobs() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[("memory.bytes", "400000")]).await;
    let body = r#"{"topic":"t","timeout":60000}"#;
    let mut waiting = api.raw("POST /queues/q/receive", &format!("content-length: {}\r\n\r\n{body}", body.len())).await;
    api.until_metric("queues", 1.0).await;
    let mut uploads = Vec::new();
    let mut charged = body.len();
    for bytes in [290_000, 16_000] {
        let mut upload = api.raw("POST /topics/t", "content-length: 290001\r\n\r\n").await;
        upload.write_all(&vec![b' '; bytes]).await.unwrap();
        uploads.push(upload);
        charged += bytes;
        wait_until(
            "it is charged",
            async || api.metric("memory_bytes").await as usize + body.len(),
            |it| *it >= charged,
        )
        .await;
    }
    read_until(&mut waiting, "memory.bytes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_cannot_use_an_open_proxy_under_its_own_name() {
    let broker = broker(1, &[]).await;
    let keys = [
        ("listeners", "http://0.0.0.0:0"),
        ("advertised.listeners", "http://advertised.example"),
        ("http.allowed.hosts", "allowed.example"),
        ("access.control.allow.origin", "https://shop.example"),
    ];
    let (proxy, _) = start(&broker, &keys).await;
    let api = Api::new(&format!("http://127.0.0.1:{}", proxy.address().port()), &[]);
    let unknown = api.with("host", "unknown.example");
    let produce = ("POST /topics/t", r#"{"records": [{"value": 1}]}"#);
    for page in [
        unknown.with("origin", "http://unknown.example"),
        unknown.with("user-agent", "curl/8").with("accept-language", ""),
        unknown.with("user-agent", "Mozilla/5.0 (KHTML, like Gecko) HeadlessChrome/150"),
    ] {
        for request in ["GET /topics/t/events", "GET /topics"] {
            assert!(page.fails(request, "", 403).await.contains("http.allowed.hosts"));
        }
        let page = page.with("origin", "http://unknown.example");
        assert!(page.fails(produce.0, produce.1, 403).await.contains("http.allowed.hosts"));
    }
    let phone = unknown.with("user-agent", "Shop/1 CFNetwork/1490 Darwin/23").with("accept-language", "en-GB");
    assert_eq!(phone.call(produce.0, produce.1).await.status, 200);
    let browser = unknown.with("accept-language", "en");
    for caller in [
        unknown.with("user-agent", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7"),
        browser.with("user-agent", "node").with("sec-fetch-mode", "cors"),
        browser.with("origin", "https://shop.example"),
        browser.with("host", "allowed.example"),
        browser.with("host", "advertised.example"),
        browser.with("host", "10.1.2.3:8082"),
        unknown,
    ] {
        assert_eq!(caller.call(produce.0, produce.1).await.status, 200);
        caller.get("/topics").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_queues_and_event_streams_have_limits() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) =
        start(&broker, &[("instances.max", "1"), ("queues.max", "1"), ("event.streams.max", "1")]).await;
    let instance = api.subscriber("g", "a", true).await;
    assert!(api.fails("POST /consumers/g", "", 429).await.contains("instances.max"));
    api.call(&format!("DELETE {instance}"), "").await;
    api.subscriber("g", "a", true).await;
    let body = r#"{"topic":"t","timeout":60000}"#;
    let _waiting = api.raw("POST /queues/q/receive", &format!("content-length: {}\r\n\r\n{body}", body.len())).await;
    api.until_metric("queues", 1.0).await;
    assert!(api.fails("POST /queues/other/receive", body, 429).await.contains("queues.max"));
    let stream = api.open("GET /topics/t/events", "").await;
    assert!(api.fails("GET /topics/t/events", "", 429).await.contains("event.streams.max"));
    let browser = api.with("accept", "text/event-stream").call("GET /topics/t/events", "").await;
    assert!(browser.status == 200 && browser.text.starts_with("event: failure\n"), "{browser:?}");
    drop(stream);
    api.until_metric("event_streams", 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_of_another_origin_needs_cors() {
    let broker = broker(1, &[]).await;
    let keys = [("access.control.allow.origin", "https://shop.example"), ("access.control.allow.methods", "POST")];
    let (_proxy, api) = start(&broker, &keys).await;
    let instance = api.subscriber("g", "a", true).await;
    let body = r#"{"records": [{"value": 1}]}"#;
    for request in
        ["POST /topics/t", &format!("GET {instance}/records"), "GET /topics/t/events", "POST /queues/q/receive"]
    {
        api.with("origin", "https://evil.example").fails(request, body, 403).await;
        api.with("sec-fetch-site", "cross-site").fails(request, body, 40301).await;
        api.with("host", "evil.example").with("origin", "http://evil.example").fails(request, body, 403).await;
    }
    api.with("host", "upstream-of-nginx").get("/topics").await;
    let browser = api.with("user-agent", "Mozilla/5.0").with("accept-language", "en");
    browser.fails(&format!("GET {instance}/records"), "", 40301).await;
    browser.with("referer", &format!("{}/page", api.url)).get(&format!("{instance}/records?timeout=1")).await;
    api.with("content-type", "text/plain").fails("POST /topics/t", body, 415).await;
    let shop = api.with("origin", "https://shop.example").with("sec-fetch-site", "cross-site");
    assert_eq!(shop.call("OPTIONS /topics/t", "").await.headers["access-control-allow-methods"], "POST");
    let reply = shop.call("POST /topics/t", body).await;
    assert_eq!(reply.json["offsets"][0]["offset"], 0);
    assert_eq!(reply.headers["access-control-allow-origin"], "https://shop.example");
    let beacon = shop.with("content-type", "text/plain;charset=UTF-8").call("POST /topics/t", body).await;
    assert_eq!(beacon.json["offsets"][0]["offset"], 1);
    shop.fails("GET /topics/t/events", "", 403).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_of_endpoints_also_cover_queues_and_events() {
    let broker = broker(1, &[]).await;
    let blocked = "api.v2.consumers.create,api.v2.produce-to-topic.binary,api.v3.topics.*";
    for keys in [("api.endpoints.blocklist", blocked), ("api.endpoints.allowlist", "api.v2.produce-to-topic.json")] {
        let (_proxy, api) = start(&broker, &[keys]).await;
        api.produce(0..1, 1).await;
        api.with("content-type", "application/vnd.kafka.binary.v2+json").fails("POST /topics/t", "", 405).await;
        for (request, code) in [
            ("POST /consumers/g", 405),
            ("POST /queues/q/receive", 405),
            ("GET /topics/t/events", 404),
            ("DELETE /v3/clusters/c/topics/t", 405),
        ] {
            assert!(api.fails(request, "", code).await.contains("disables"));
        }
    }
    let (_proxy, api) = start(&broker, &[("api.v2.enable", "false")]).await;
    api.fails("GET /topics", "", 404).await;
    api.get("/v3/clusters").await;
}
