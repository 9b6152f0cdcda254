//! The pages of Connect, against a worker inside the test's process.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::path::Path;

use http_server::encode_segment;
use serde_json::Value;
use testkit::{Client, ClosedPort, TestBroker, committed_values, eventually_eq, wait_until};
use vltava_connect::{Mode, Plugins, Worker, WorkerConfig};

use crate::support::{self, Browser, MARKUP};

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
const HTTP_SINK: &str = "io.aiven.kafka.connect.http.HttpSinkConnector";
const QUICK: [(&str, &str); 2] = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
/// A worker that loses its session restarts its tasks, which changes the states that a test reads.
pub const LONG_SESSION: (&str, &str) = ("session.timeout.ms", "120000");

async fn worker(servers: &str, set: &[(&str, &str)]) -> Worker {
    let usual = [
        ("bootstrap.servers", servers),
        ("listeners", "http://127.0.0.1:0"),
        ("config.storage.topic", "configs"),
        ("offset.storage.partitions", "1"),
        ("status.storage.partitions", "1"),
        LONG_SESSION,
    ];
    let config = WorkerConfig::from_properties(Mode::Distributed, usual.iter().chain(set).copied()).unwrap().0;
    Worker::start(config, Plugins::new(connectors::all())).await.unwrap()
}

pub async fn start(directory: &Path) -> (TestBroker, Worker, Browser) {
    // A failed task stays failed while a test reads the pages.
    let (first, longest) = ("vltava.task.restart.backoff.ms", "vltava.task.restart.backoff.max.ms");
    let set = [("vltava.allowed.directories", directory.to_str().unwrap()), (first, "3600000"), (longest, "3600000")];
    let broker = TestBroker::in_memory_with(&QUICK).await;
    let servers = broker.address().to_string();
    let worker = worker(&servers, &set).await;
    let browser = support::start(&servers, &[("connect.url", worker.url())]).await;
    (broker, worker, browser)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_pass_over_a_worker_that_is_down() {
    let broker = TestBroker::in_memory_with(&QUICK).await;
    let servers = broker.address().to_string();
    let worker = worker(&servers, &[]).await;
    let closed = ClosedPort::bind();
    let down = format!("http://{closed}");
    let urls = format!("{down}, {}", worker.url());

    let browser = support::start(&servers, &[("connect.url", &urls)]).await;
    eventually_eq("the list is served", async || browser.get("/connect").await.status == 200, true).await;
    // The first request of this console is a change, which the worker rejects.
    let browser = support::start(&servers, &[("connect.url", &urls)]).await;
    assert_eq!(browser.post("/connect/missing/pause", &[]).await.status, 404);

    let browser = support::start(&servers, &[("connect.url", &format!("{down}/a,{down}/b"))]).await;
    let page = browser.get("/connect").await;
    assert!(page.status == 503 && page.text.contains("nor at"), "{}", page.text);
}

async fn until_task(browser: &Browser, path: &str, state: &str) {
    eventually_eq(state, async || browser.json(path).await["connector"]["tasks"][0]["state"].clone(), state).await;
}

/// The value of a page that a form with errors returns.
async fn rejected(browser: &Browser, path: &str, fields: &[(&str, &str)]) -> Value {
    let page = browser.post(&format!("{path}?as=json"), fields).await;
    assert_eq!(page.status, 422, "{}", page.text);
    serde_json::from_str(&page.text).unwrap()
}

/// The fields that a browser submits for the form of a page, with these changes.
fn form_of<'a>(page: &'a Value, changes: &[(&'a str, &'a str)]) -> Vec<(String, &'a str)> {
    let fields = page["sections"].as_array().unwrap().iter().flat_map(|it| it["fields"].as_array().unwrap());
    let field = |it: &'a Value| (format!("config.{}", it["key"].as_str().unwrap()), it["value"].as_str().unwrap());
    let mut form: Vec<(String, &str)> = fields.map(field).collect();
    form.extend(["class", "draft"].map(|name| (name.to_owned(), page[name].as_str().unwrap())));
    form.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    form.extend(changes.iter().map(|(name, value)| ((*name).to_owned(), *value)));
    form
}

async fn submit(browser: &Browser, path: &str, page: &Value, changes: &[(&str, &str)]) -> String {
    let form = form_of(page, changes);
    browser.submit(path, &form.iter().map(|(name, value)| (name.as_str(), *value)).collect::<Vec<_>>()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_is_created_repaired_paused_and_deleted() {
    let directory = tempfile::Builder::new().prefix("console").tempdir().unwrap();
    let file = directory.path().join("lines.txt");
    tokio::fs::write(&file, "a line of more than five bytes\n").await.unwrap();
    let (_broker, worker, browser) = start(directory.path()).await;
    assert!(browser.html("/connect").await.contains("No connectors"));
    assert!(browser.html("/create-connector").await.contains(FILE_SOURCE));
    assert!(browser.html(&format!("/create-connector?class={FILE_SOURCE}")).await.contains("config.batch.size"));
    assert_eq!(browser.get("/create-connector?class=unknown").await.status, 404);

    let form = [
        ("class", FILE_SOURCE),
        ("name", MARKUP),
        ("config.file", file.to_str().unwrap()),
        ("config.batch.size", "many"),
        ("config.max.line.bytes", "5"),
        ("extra", "transforms=route\r\ntransforms.route.type=RegexRouter\r\nnote=\r\nno value"),
    ];
    let page = rejected(&browser, "/create-connector", &form).await;
    let errors = page["form"]["errors"].as_object().unwrap();
    let wrong = ["config.batch.size", "config.topic", "config.transforms.route.regex", "extra"];
    assert!(wrong.iter().all(|field| errors.contains_key(*field)), "{errors:?}");
    let html = browser.post("/create-connector", &form).await.text;
    assert!(html.contains("value=\"many\"") && html.contains("\nno value<") && html.contains("\"empty.note\""));
    assert!(html.contains("<code>note</code>: this key is unknown"), "{html}");

    let fixes = [
        ("name", MARKUP),
        ("config.topic", "lines"),
        ("config.note", "unused"),
        ("config.batch.size", ""),
        ("config.transforms.route.regex", r"(\w+)"),
        ("config.transforms.route.replacement", "routed-$1"),
    ];
    submit(&browser, "/create-connector", &page, &fixes).await;
    let path = format!("/connect/{}", encode_segment(MARKUP));
    until_task(&browser, &path, "FAILED").await;
    wait_until("the warning", async || browser.html(&path).await, |it| it.contains("<code>note</code>")).await;
    for page in [path.clone(), "/connect".to_owned(), format!("{path}/edit")] {
        let html = browser.html(&page).await;
        assert!(html.contains("max.line.bytes") && html.contains("onerror") && !html.contains("<img"), "{html}");
    }

    let edit = format!("{path}/edit");
    submit(&browser, &edit, &browser.json(&edit).await, &[("config.max.line.bytes", "")]).await;
    eventually_eq("the routed record", async || browser.json(&path).await["topics"][0].clone(), "routed-lines").await;
    for (action, state) in
        [("pause", "PAUSED"), ("resume", "RUNNING"), ("restart", "RUNNING"), ("tasks/0/restart", "RUNNING")]
    {
        browser.submit(&format!("{path}/{action}"), &[]).await;
        until_task(&browser, &path, state).await;
    }
    assert_eq!(browser.post(&format!("{path}/delete"), &[("confirm", "other")]).await.status, 422);
    assert!(browser.submit(&format!("{path}/delete"), &[("confirm", MARKUP)]).await.contains("No connectors"));

    worker.stop().await;
    let page = browser.get("/connect").await;
    assert!(page.status == 503 && page.text.contains("Cannot reach Connect"), "{}", page.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_never_returned_and_survive_errors_and_edits() {
    let directory = tempfile::tempdir().unwrap();
    let (broker, _worker, browser) = start(directory.path()).await;
    let port = ClosedPort::bind();
    let url = format!("http://{port}/?token=secret-1");
    let form = [
        ("class", HTTP_SINK),
        ("name", "hook"),
        ("config.http.url", &url),
        ("config.http.headers.additional", "a:secret-2"),
        ("extra", "custom.password=secret-3"),
    ];
    let html = browser.post("/create-connector", &form).await.text;
    let page = rejected(&browser, "/create-connector", &form).await;
    assert!(!html.contains("secret-") && !page.to_string().contains("secret-"), "{html}");
    let expired = [&form[..2], &[("draft", "0"), ("config.custom.password", "[hidden]")]].concat();
    let errors = &rejected(&browser, "/create-connector", &expired).await["form"]["errors"];
    assert!(errors["config.custom.password"].as_str().unwrap().contains("type it again"));

    submit(&browser, "/create-connector", &page, &[("name", "hook"), ("config.topics", "events")]).await;
    for path in ["/connect", "/connect/hook", "/connect/hook/edit"] {
        let both = browser.html(path).await + &browser.json(path).await.to_string();
        assert!(!both.contains("secret-"), "{path}");
    }
    let changes = [("config.topics", "changed"), ("config.custom.password", "secret-4")];
    submit(&browser, "/connect/hook/edit", &browser.json("/connect/hook/edit").await, &changes).await;
    let stored = committed_values(&mut Client::connect(broker.address()).await, "configs", 0).await;
    let stored = stored.iter().find(|value| value.contains("changed")).unwrap();
    assert!(["secret-1", "secret-2", "secret-4"].iter().all(|secret| stored.contains(secret)), "{stored}");

    let again = [&form[..], &[("config.topics", "events")]].concat();
    assert!(rejected(&browser, "/create-connector", &again).await["form"]["errors"]["name"].is_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_worker_gets_the_credentials_of_the_user() {
    let broker = TestBroker::secured_with(&QUICK).await;
    let jaas =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret";"#;
    let set = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", jaas),
        ("super.users", "User:admin"),
    ];
    let worker = worker(&broker.sasl_address().to_string(), &set).await;
    let console = support::secured(&broker, &[("connect.url", worker.url())]).await;
    let (admin, alice) = (console.login("admin").await, console.login("alice").await);
    let port = ClosedPort::bind();
    let url = format!("http://{port}/");
    let form = [("class", HTTP_SINK), ("name", "hook"), ("config.http.url", &url), ("config.topics", "events")];
    admin.submit("/create-connector", &form).await;

    assert!(alice.html("/connect").await.contains("No connectors"));
    assert_eq!(alice.get("/connect/hook").await.status, 403);
    for path in ["/create-connector", "/connect/hook/pause", "/connect/hook/edit", "/connect/hook/delete"] {
        assert_eq!(alice.post(path, &[&form[..], &[("confirm", "hook")]].concat()).await.status, 403, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_worker_the_page_names_the_keys() {
    let (_broker, browser) = support::open().await;
    assert!(browser.html("/connect").await.contains("vltava.connect.listener="));
    assert_eq!(browser.get("/create-connector").await.status, 404);
    // Conditions and dead letters link to this page.
    assert!(browser.html("/connect/archive").await.contains("only what the brokers know"));
}
