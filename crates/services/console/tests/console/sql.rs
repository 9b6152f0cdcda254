//! The SQL page.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use formats::client::Definition;
use formats::schema::SchemaType;
use reqwest::Method;
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq, wait_until};

use crate::support::{self, Browser, MARKUP};

fn url(path: &str, query: &str, more: &str) -> String {
    format!("{path}?q={}{more}", form_urlencoded::byte_serialize(query.as_bytes()).collect::<String>())
}

async fn fill(browser: &Browser, topic: &str, values: &[&str]) {
    browser.submit("/create-topic", &[("name", topic)]).await;
    for value in values {
        browser.submit(&format!("/records/{topic}/produce"), &[("key", value), ("value", value)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_is_a_table_a_chart_or_a_file() {
    let (_broker, browser) = support::open().await;
    let markup = json!({ "shop": MARKUP, "total": 1 }).to_string();
    fill(&browser, "sales", &[r#"{"shop":"=brno","total":0.10}"#, r#"{"shop":"=brno","total":0.20}"#, &markup]).await;
    let query = "SELECT shop, sum(total) AS total FROM sales GROUP BY 1 ORDER BY 2";

    let page = browser.json(&url("/sql", query, "")).await;
    assert_eq!(page["result"]["rows"], json!([["=brno", "0.3"], [MARKUP, "1.0"]]));
    assert_eq!(page["tables"]["sales"][1], json!({ "name": "total", "kind": "real", "meaning": null }));
    assert!(browser.html(&url("/sql", query, "&view=chart")).await.contains(r#"<progress value="0.3""#));

    let csv = browser.get(&url("/sql/export", query, "&format=csv")).await.text;
    assert!(csv.starts_with("\u{feff}\"shop\",\"total\"\r\n") && csv.contains(",0.3\r\n"), "{csv}");
    let over_time = "SELECT iso_time(1767225600000 + _offset * 60000), total FROM sales";
    assert!(browser.html(&url("/sql", over_time, "&view=chart")).await.contains(r#"<figure class="chart">"#));
    let by_month = "VALUES ('2026-01-01', -5), ('2026-02-01', 10), ('2026-03-01', 0)";
    let chart = browser.html(&url("/sql", by_month, "&view=chart")).await;
    assert!(chart.contains("L315.3 0.0L600.0 62.5") && chart.contains("<span>2026-03-01</span>"), "{chart}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_says_when_it_lacks_rows_and_shows_none_of_a_failed_query() {
    let (_broker, browser) = support::open().await;
    let numbers = "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT";
    assert!(browser.html(&url("/sql", &format!("{numbers} n FROM r"), "")).await.contains("an export has all"));

    let failing = format!("{numbers} duration(iif(n < 3, '1s', 'soon')) FROM r");
    let page = browser.get(&url("/sql", &failing, "")).await;
    assert!(page.status == 422 && page.text.contains("expected a duration") && !page.text.contains("id=\"result\""));
    assert_eq!(browser.get(&url("/sql/export", &failing, "")).await.status, 400);
    let after_the_page = failing.replace("n < 3", "n < 1010");
    assert!(browser.get(&url("/sql", &after_the_page, "")).await.text.contains("expected a duration"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_reads_no_more_than_its_user_and_no_masked_field() {
    let broker = TestBroker::secured_with(&[]).await;
    let keys = [
        ("masking.cards.topics", "cards"),
        ("masking.cards.fields", "key, value.pin"),
        ("masking.cards.exempt.principals", "User:admin"),
    ];
    let console = support::secured(&broker, &keys).await;
    let (admin, alice) = (console.login("admin").await, console.login("alice").await);
    fill(&admin, "cards", &[r#"{"pin":4711,"owner":"Ada"}"#, r#"{"pin":815,"owner":"Bela"}"#]).await;
    let denied = alice.get(&url("/sql", "SELECT owner FROM cards", "")).await;
    assert!(denied.text.contains("allows READ") && !denied.text.contains("Ada"), "{denied:?}");

    allow(&admin, "alice", "cards").await;
    let rows =
        async |browser: &Browser, query: &str| browser.json(&url("/sql", query, "")).await["result"]["rows"].take();
    for table in ["cards", "\"cards@latest\""] {
        let probe =
            format!("SELECT count(*), count(*) FILTER (WHERE pin = 4711 OR _value || _key LIKE '%4711%') FROM {table}");
        assert_eq!(rows(&admin, &probe).await, json!([["2", "1"]]));
        assert_eq!(rows(&alice, &probe).await, json!([["2", "0"]]));
    }
    let warnings =
        async |browser: &Browser, query: &str| browser.json(&url("/sql", query, "")).await["warnings"].to_string();
    let distinct = "SELECT count(DISTINCT _key), count(DISTINCT pin), count(owner) FROM cards";
    assert!(warnings(&alice, distinct).await.contains("cards has masked values in _key, pin;"));
    assert_eq!(warnings(&admin, distinct).await, "[]");
    assert_eq!(warnings(&alice, "SELECT count(DISTINCT owner) FROM cards").await, "[]");

    let export = alice.get(&url("/sql/export", "SELECT *, _value FROM cards", "")).await.text;
    assert!(export.contains("Ada") && !export.contains(":4711"), "{export}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mask_does_not_hide_a_failure_of_the_registry() {
    let broker = TestBroker::in_memory().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = format!("http://{}", listener.local_addr().unwrap());
    let denying = axum::Router::new().fallback(async || axum::http::StatusCode::UNAUTHORIZED);
    tokio::spawn(axum::serve(listener, denying).into_future());

    let keys = [("registry.url", &*registry), ("masking.cards.topics", "cards"), ("masking.cards.fields", "value.pin")];
    let browser = support::start(&broker.address().to_string(), &keys).await;
    fill(&browser, "cards", &[]).await;
    let framed = [("value_encoding", "hex"), ("value", "00 00000001 04 435a")];
    browser.submit("/records/cards/produce", &framed).await;

    let page = browser.get(&url("/sql", "SELECT count(*) FROM cards WHERE _value LIKE '%CZ%'", "")).await;
    assert!(page.text.contains("The query failed: the Schema Registry returned error 401"), "{page:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_masked_record_keeps_the_types_of_its_schema() {
    let setup = crate::schemas::setup().await;
    let date = json!({ "type": "int", "connect.name": "io.debezium.time.Date" });
    let fields = json!([{ "name": "pin", "type": "int" }, { "name": "expires", "type": date }]);
    let schema = json!({ "type": "record", "name": "Card", "fields": fields }).to_string();
    setup.client.register("cards-value", &Definition::new(SchemaType::Avro, schema), false).await.unwrap();

    let registry = setup.registry.urls()[0].clone();
    let keys = [("registry.url", &*registry), ("masking.cards.topics", "cards"), ("masking.cards.fields", "value.pin")];
    let browser = support::start(&setup.broker.address().to_string(), &keys).await;
    fill(&browser, "cards", &[]).await;
    browser.submit("/records/cards/produce", &[("value_encoding", "hex"), ("value", "00 00000001 2a 02")]).await;

    let page = browser.json(&url("/sql", "SELECT pin, expires FROM cards", "")).await;
    assert_eq!(page["result"]["rows"], json!([[config::secrets::MASK, "1970-01-02"]]));
}

/// Gives a user all operations on a topic.
async fn allow(admin: &Browser, user: &str, topic: &str) {
    let principal = format!("User:{user}");
    let acl = [
        ("principal", principal.as_str()),
        ("permission", "Allow"),
        ("ALL", "true"),
        ("resource_type", "Topic"),
        ("pattern", "Literal"),
        ("resource", topic),
        ("host", "*"),
    ];
    admin.submit("/security/create-acl", &acl).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_click_on_a_topic_replaces_the_query_and_every_example_runs() {
    let (_broker, browser) = support::open().await;
    fill(&browser, "shop.sales", &[r#"{"id":1,"group":"an error","unit \"price\"":2.5}"#]).await;
    fill(&browser, "logs", &["an error", "fine"]).await;
    fill(&browser, "unwritten", &[]).await;

    let start = browser.json("/sql").await;
    assert!(start["examples"][0] == "logs" && start["tables"] == json!({}), "{start}");
    assert!(browser.html("/sql").await.contains("<b>time_bucket</b>(DURATION, TIME [, ZONE])"));

    let second = browser.json(&url("/sql", "SELECT 1", "&topic=logs")).await;
    assert_eq!(second["result"]["rows"].as_array().unwrap().len(), 2, "{second}");
    let described = browser.html(&url("/sql", "SELECT 4711", "&columns=logs")).await;
    assert!(described.contains("SELECT 4711</textarea>") && described.contains("<h2>logs</h2>"), "{described}");

    let mut titles = Vec::new();
    for topic in ["shop.sales", "logs", "unwritten"] {
        let page = browser.json(&format!("/sql?topic={topic}")).await;
        for example in page["examples"][1].as_array().unwrap() {
            let result = browser.json(&url("/sql", example["query"].as_str().unwrap(), "")).await;
            assert_eq!(result["warnings"], json!([]), "{example}");
            assert!(topic == "unwritten" || result["result"]["rows"] != json!([]), "{example}");
            titles.push(example["title"].as_str().unwrap().to_owned());
        }
    }
    for title in ["Count by group", "Percentiles of unit \"price\"", "Search the text", "Latest of each key"] {
        assert!(titles.iter().any(|listed| listed == title), "{title} is not among {titles:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chart_draws_no_line_across_an_empty_interval() {
    let (_broker, browser) = support::open().await;
    let query = "SELECT time_bucket('1s', 1767225600000 + column1 * 1000), 1 FROM (VALUES (0), (1), (5), (9), (10))";
    let chart = browser.html(&url("/sql", query, "&view=chart")).await;
    let line = r#"class="line" d="M0.0 0.0L0.0 0.0L60.0 0.0M300.0 0.0L300.0 0.0M540.0 0.0L540.0 0.0L600.0 0.0""#;
    assert!(chart.contains(line) && chart.contains(r#"class="line dots" d="M300.0 0.0h0""#), "{chart}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_query_learns_who_holds_the_slots() {
    let broker = TestBroker::secured_with(&[]).await;
    let console = support::secured(&broker, &[]).await;
    let admin = console.login("admin").await;
    let alice = console.login("alice").await;
    let bob = console.login("bob").await;
    // An export holds its slot while its download is not read.
    let endless = "WITH RECURSIVE r(n) AS (SELECT 4711 UNION ALL SELECT n FROM r) SELECT zeroblob(9000) FROM r";
    let export =
        async |browser: &Browser| browser.request(Method::GET, &url("/sql/export", endless, "")).send().await.unwrap();
    let rejection = async |browser: &Browser| browser.get(&url("/sql/export", "SELECT 1", "")).await.text;

    let downloads = [export(&alice).await, export(&bob).await];
    let (of_admin, of_bob) = tokio::join!(rejection(&admin), rejection(&bob));
    assert!(of_admin.contains("an export of a query by alice, for ") && of_admin.contains("by bob"), "{of_admin}");
    assert!(of_bob.contains("by another user") && of_bob.contains("by you") && !of_bob.contains("alice"), "{of_bob}");
    assert!(!of_admin.contains("4711"), "{of_admin}");

    drop(downloads);
    eventually_eq("a free slot", async || admin.get(&url("/sql", "SELECT 1", "")).await.status, 200).await;
}

/// The errors of the form for a standing query, which must be rejected.
async fn rejected_standing(browser: &Browser, fields: &[(&str, &str)]) -> Value {
    let page = browser.post("/create-standing-query?as=json", fields).await;
    assert_eq!(page.status, 422, "{}", page.text);
    serde_json::from_str::<Value>(&page.text).unwrap()["form"]["errors"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standing_query_is_checked_created_and_found_in_the_flow() {
    let directory = tempfile::tempdir().unwrap();
    let (_broker, _worker, browser) = crate::connect::start(directory.path()).await;
    fill(&browser, "sales", &[r#"{"cents":5}"#]).await;
    let valid = [("q", "SELECT cents\r\nFROM sales"), ("topic", "copies"), ("every", "200ms")];

    // The first of two fields with one name counts.
    for (mistake, field, message) in [
        (("q", "SELECT cent FROM sales"), "", "did you mean cents?"),
        (("topic", "sales"), "", "The query reads sales, so it cannot write to it."),
        (("topic", "a b"), "topic", "."),
        (("window", "1s"), "", "add `_new` to WHERE"),
        (("window", "300ms"), "", "a whole number of steps"),
        (("alert", "true"), "", "_key"),
        (("every", "often"), "every", "Enter a duration"),
        (("start", "soon"), "start", "Enter earliest"),
    ] {
        let errors = rejected_standing(&browser, &[&[mistake], &valid[..]].concat()).await;
        assert!(errors[field].as_str().is_some_and(|error| error.contains(message)), "{mistake:?}: {errors}");
    }
    assert_eq!(browser.json("/connect").await["connectors"], json!([]));
    assert_eq!(browser.get("/topics/copies").await.status, 404);

    assert_eq!(browser.post("/create-standing-query", &valid).await.status, 303);
    browser.submit("/records/sales/produce", &[("value", r#"{"cents":7}"#)]).await;
    let copies = async || browser.get(&url("/sql/export", "SELECT cents FROM copies", "")).await.text;
    wait_until("the new record is copied", copies, |rows| rows.contains(r#"{"cents":7}"#)).await;
    assert!(rejected_standing(&browser, &valid).await["name"].as_str().unwrap().contains("exists"));

    let drawing = async || {
        let page = browser.html("/flow").await;
        page.split_once("<svg class=\"flow\"").and_then(|(_, rest)| rest.split_once("</svg>")).unwrap().0.to_owned()
    };
    let drawing = wait_until("the query's arrow", drawing, |svg| svg.contains("writes to copies")).await;
    assert_eq!(drawing.matches("href=\"/sql?connector=copies\"").count(), 1, "{drawing}");
    let page = browser.json("/sql?connector=copies").await;
    assert_eq!(page["standing"]["text"], "SELECT cents\nFROM sales");
    assert_eq!(page["result"], Value::Null);

    let alert = [("q", "SELECT 'all' AS _key FROM sales"), ("topic", "alarms"), ("every", "1m"), ("alert", "true")];
    assert_eq!(browser.post("/create-standing-query", &alert).await.status, 303);
    let config = async || serde_json::from_str::<Value>(&browser.get("/connect/alarms?as=json").await.text).unwrap();
    eventually_eq("the alert's key", async || config().await["config"]["alert"].take(), "true").await;

    assert!(browser.html("/sql?demo=two-countries").await.contains("LEFT JOIN"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standing_query_needs_the_permissions_of_its_creator_and_copies_no_masked_field() {
    let quick = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
    let broker = TestBroker::secured_with(&quick).await;
    let (_registry, worker) = crate::every_route::services(&broker).await;
    let keys =
        [("connect.url", worker.url()), ("masking.cards.topics", "cards"), ("masking.cards.fields", "value.pin")];
    let console = support::secured(&broker, &keys).await;
    let admin = console.login("admin").await;
    let alice = console.login("alice").await;
    fill(&admin, "cards", &[r#"{"pin":4711}"#]).await;
    fill(&admin, "sales", &[r#"{"cents":5}"#]).await;
    let error = async |browser: &Browser, query: &str| {
        rejected_standing(browser, &[("q", query), ("topic", "copies"), ("every", "1s")]).await[""].to_string()
    };

    assert!(error(&admin, "SELECT pin FROM cards").await.contains("masked for you"));
    assert!(error(&alice, "SELECT cents FROM sales").await.contains("allows READ"));
    allow(&admin, "alice", "sales").await;
    allow(&admin, "alice", "copies").await;
    assert!(error(&alice, "SELECT cents FROM sales").await.contains("needs Alter on the cluster"));
    assert_eq!(admin.json("/connect").await["connectors"], json!([]));
    assert_eq!(admin.get("/topics/copies").await.status, 404);
}

const NESTED: &str = r#"{"order":{"paid":true,"items":1,"tags":["a"]}}"#;
const OF_NESTED: &str = "SELECT \"order\" ->> 'paid' AS paid, \"order\" ->> 'items' AS items, \
                         json_object('n', 1) AS made, \"order\" -> 'tags' AS tags, '[1]' AS text FROM sales";
const TYPED: &str = r#"{"paid":true,"items":1,"made":{"n":1},"tags":["a"],"text":"[1]"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn results_keep_their_booleans_json_and_times() {
    let (_broker, browser) = support::open().await;
    fill(&browser, "sales", &[NESTED]).await;
    let exported = async |query: &str| browser.get(&url("/sql/export", query, "")).await.text.trim().to_owned();
    assert_eq!(exported(OF_NESTED).await, TYPED);
    assert_eq!(exported(&format!("SELECT * FROM ({OF_NESTED}) ORDER BY items")).await, TYPED);

    // A number at the same path must not become a boolean.
    let mixed = r#"SELECT column1 ->> 'a' AS a FROM (VALUES ('{"a":true}'), ('{"a":1}'))"#;
    assert_eq!(exported(mixed).await, "{\"a\":true}\n{\"a\":1}");

    let times = "SELECT max(_timestamp) AS last_seen, epoch_ms(max(_timestamp)) AS ms FROM sales";
    let row: Value = serde_json::from_str(&exported(times).await).unwrap();
    let last_ms = row["last_seen"].as_i64().unwrap();
    let shown = json!([[record_filter::time::format(last_ms), last_ms.to_string()]]);
    assert_eq!(browser.json(&url("/sql", times, "")).await["result"]["rows"], shown);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_connector_writes_typed_json() {
    let directory = tempfile::tempdir().unwrap();
    let (_broker, worker, browser) = crate::connect::start(directory.path()).await;
    fill(&browser, "sales", &[NESTED]).await;
    fill(&browser, "old", &[]).await;
    let fields = [("q", OF_NESTED), ("topic", "new"), ("every", "200ms"), ("start", "earliest")];
    assert_eq!(browser.post("/create-standing-query", &fields).await.status, 303);

    let stored = json!({
        "connector.class": "sql-query", "query": OF_NESTED, "topic": "old", "every.ms": "200", "from": "earliest",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false",
    });
    let http = http_client::Builder::new(None).build().unwrap();
    let request = http.put(format!("{}/connectors/old/config", worker.url())).body(stored.to_string());
    assert_eq!(request.header("content-type", "application/json").send().await.unwrap().status(), 201);

    let untyped = r#"{"paid":1,"items":1,"made":"{\"n\":1}","tags":"[\"a\"]","text":"[1]"}"#;
    for (topic, expected) in [("new", TYPED), ("old", untyped)] {
        let values = async || {
            let page = browser.get(&url("/sql", &format!("SELECT _value FROM \"{topic}\""), "&as=json")).await;
            serde_json::from_str::<Value>(&page.text).unwrap()["result"]["rows"].take()
        };
        eventually_eq(topic, values, json!([[expected]])).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_connector_keeps_the_columns_and_types_of_change_events() {
    let directory = tempfile::tempdir().unwrap();
    let (_broker, worker, browser) = crate::connect::start(directory.path()).await;
    let row =
        r#"{"field":"after","type":"struct","fields":[{"field":"due","type":"int32","name":"io.debezium.time.Date"}]}"#;
    let source = r#"{"field":"source","type":"struct","fields":[]}"#;
    let schema = format!(r#"{{"type":"struct","fields":[{row},{source},{{"field":"op","type":"string"}}]}}"#);
    let payload = r#"{"after":{"due":20484},"source":{},"op":"c"}"#;
    fill(&browser, "bills", &[&format!(r#"{{"schema":{schema},"payload":{payload}}}"#)]).await;

    let http = http_client::Builder::new(None).build().unwrap();
    let create = async |name: &str, query: &str| {
        fill(&browser, name, &[]).await;
        let stored = json!({
            "connector.class": "sql-query", "query": query, "topic": name, "every.ms": "200", "from": "earliest",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false",
        });
        let request = http.put(format!("{}/connectors/{name}/config", worker.url())).body(stored.to_string());
        assert_eq!(request.header("content-type", "application/json").send().await.unwrap().status(), 201);
    };
    let has_remedy = async |name: &str| {
        let response = http.get(format!("{}/connectors/{name}/status", worker.url())).send().await.unwrap();
        response.text().await.unwrap().contains("typed.json=true")
    };

    // With the table's columns, `due` would be ambiguous.
    create("old", "SELECT payload ->> 'after.due' + 1 AS day, due, bills.* FROM bills, (SELECT 7 AS due)").await;
    let written = async || {
        let query = "SELECT _value ->> 'day', _value ->> 'due', _value -> 'payload.after' FROM old";
        let page = browser.get(&url("/sql", query, "&as=json")).await;
        serde_json::from_str::<Value>(&page.text).unwrap()["result"]["rows"].take()
    };
    eventually_eq("the row", written, json!([["20485", "7", r#"{"due":20484}"#]])).await;
    eventually_eq("the warning", async || has_remedy("old").await, true).await;

    create("new", "SELECT due FROM bills").await;
    eventually_eq("the error", async || has_remedy("new").await, true).await;
    let typed = browser.json(&url("/sql", "SELECT due FROM bills", "")).await;
    assert_eq!(typed["result"]["rows"], json!([["2026-01-31"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_would_be_wrong_or_too_costly_fails_with_the_way_on() {
    let (_broker, browser) = support::open().await;
    let items: Vec<_> = (0..2_001).map(|number| format!("'{number}'+1")).collect();
    let unchecked = format!("SELECT 1 IN ({})", items.join(","));
    for (query, remedy) in [
        ("SELECT date(20484)", "multiply it by 86400000"),
        (&unchecked, "skip errors to run it without the checks"),
        (r"SELECT regexp_like(printf('%.*c', 4000000, 'a'), '\w{10}')", "shorten it with substr"),
        ("SELECT regexp_replace(printf('%.*c', 1000, 'a'), 'a', printf('%.*c', 10000, 'b'), 'g')", "is longer than"),
    ] {
        let page = browser.get(&url("/sql", query, "")).await;
        assert!(page.status == 422 && page.text.contains(remedy), "{remedy}: {}", page.status);
    }
    let sound = browser.json(&url("/sql", "SELECT date(20484 * 86400000), date(0, 'unixepoch')", "")).await;
    assert_eq!(sound["result"]["rows"], json!([["2026-01-31", "1970-01-01"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_a_captured_table_compute_over_its_rows() {
    let (_broker, browser) = support::open().await;
    fill(&browser, "orders", &[r#"{"after":{"status":"new","total":5},"source":{},"op":"c"}"#]).await;
    let page = browser.html("/sql?topic=orders").await;
    for end in ["records%0AFROM+%22orders%40latest%22%0AGROUP+BY+1+ORDER", "max%0AFROM+%22orders%40latest%22"] {
        assert!(page.contains(end), "{end}: {page}");
    }
}
