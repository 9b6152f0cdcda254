//! The SQL page.

use serde_json::json;
use testkit::TestBroker;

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
    assert_eq!(page["tables"]["sales"][1], json!({ "name": "total", "kind": "real" }));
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

    let acl = [
        ("principal", "User:alice"),
        ("permission", "Allow"),
        ("ALL", "true"),
        ("resource_type", "Topic"),
        ("pattern", "Literal"),
        ("resource", "cards"),
        ("host", "*"),
    ];
    admin.submit("/security/create-acl", &acl).await;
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
