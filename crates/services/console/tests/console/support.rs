//! Starts consoles, and calls them as a browser does.

use std::collections::BTreeMap;
use std::sync::Arc;

use console::{Console, ConsoleConfig};
use parking_lot::Mutex;
use reqwest::header::{self, HeaderMap};
use reqwest::{Method, RequestBuilder};
use serde_json::Value;
use testkit::{TestBroker, TestCluster};
use vltava_client::{Admin, AdminConfig, ClientConfig, ErrorCode, Execution, NewTopic, SecurityProtocol};

/// A name that must never reach a page unescaped.
pub const MARKUP: &str = "<img src=x onerror=alert(1)>\"'/..";

/// A console for these bootstrap servers, with further keys such as `registry.url`.
pub async fn start(servers: &str, set: &[(&str, &str)]) -> Browser {
    start_with(config(servers, set)).await
}

pub fn config(servers: &str, set: &[(&str, &str)]) -> ConsoleConfig {
    // A slow machine must not turn a page into a partial one.
    let usual = [("listeners", "http://127.0.0.1:0"), ("bootstrap.servers", servers), ("page.timeout.ms", "20000")];
    let (config, warnings) = ConsoleConfig::from_properties(usual.iter().chain(set).copied()).expect("valid keys");
    assert_eq!(warnings, [""; 0]);
    config
}

pub async fn start_with(config: ConsoleConfig) -> Browser {
    Browser::new(Arc::new(Console::start(config).await.expect("the console starts")))
}

/// A broker without authentication, and its console.
pub async fn open() -> (TestBroker, Browser) {
    let broker = TestBroker::in_memory().await;
    let browser = start(&broker.address().to_string(), &[]).await;
    (broker, browser)
}

/// The console of a broker from `TestBroker::secured_with`. No user is logged in.
pub async fn secured(broker: &TestBroker, set: &[(&str, &str)]) -> Browser {
    let sasl = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.enabled.mechanisms", "PLAIN")];
    start(&broker.sasl_address().to_string(), &[&sasl, set].concat()).await
}

pub fn admin(broker: &TestBroker) -> Admin {
    Admin::new(AdminConfig::new(broker.address().to_string())).expect("valid settings")
}

/// The client settings of `admin`, `alice` or `bob` on a secured broker.
pub fn client_of(broker: &TestBroker, user: &str) -> ClientConfig {
    let mut client = ClientConfig::new(&broker.sasl_address().to_string());
    (client.security_protocol, client.sasl_mechanism) = (SecurityProtocol::SaslPlaintext, "PLAIN".to_owned());
    (client.sasl_username, client.sasl_password) = (Some(user.to_owned()), Some(format!("{user}-secret").into()));
    client
}

pub async fn create_topic(admin: &Admin, name: &str, partitions: i32) {
    let created = admin.create_topics([NewTopic::new(name, partitions, 1)], Execution::Apply).await;
    created[name].as_ref().expect("the topic is created");
}

/// Returns when every broker serves the topic.
pub async fn create_in_cluster(cluster: &TestCluster, topic: NewTopic) {
    let admin = Admin::new(AdminConfig::new(cluster.bootstrap_servers())).expect("valid settings");
    for error in admin.create_topics([topic], Execution::Apply).await.into_values().filter_map(Result::err) {
        // During a change of the controller, the request may be repeated after it has taken effect.
        assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists), "{error}");
    }
    cluster.await_metadata().await;
}

/// An HTTP client with cookies. It follows no redirect, and keeps its console running.
pub struct Browser {
    console: Arc<Console>,
    http: reqwest::Client,
    cookies: Mutex<BTreeMap<String, String>>,
}

#[derive(Debug)]
pub struct Page {
    pub status: u16,
    pub headers: HeaderMap,
    pub text: String,
}

impl Browser {
    fn new(console: Arc<Console>) -> Browser {
        let http = http_client::Builder::new(None).build().expect("a client");
        Browser { console, http, cookies: Mutex::default() }
    }

    /// Another browser for the same console, logged in as `admin`, `alice` or `bob`.
    pub async fn login(&self, user: &str) -> Browser {
        let browser = Browser::new(self.console.clone());
        let page = browser.post("/login", &[("user", user), ("password", &format!("{user}-secret"))]).await;
        assert_eq!(page.status, 303, "{}", page.text);
        browser
    }

    /// A request with the cookies. `path` begins with a slash. Use `send().await` and `chunk()` for an event stream.
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let cookies: Vec<String> = self.cookies.lock().iter().map(|(name, value)| format!("{name}={value}")).collect();
        let url = format!("{}{path}", self.console.urls()[0]);
        self.http.request(method, url).header(header::COOKIE, cookies.join("; "))
    }

    pub fn form(&self, path: &str, fields: &[(&str, &str)]) -> RequestBuilder {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.request(Method::POST, path).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(body)
    }

    pub async fn send(&self, request: RequestBuilder) -> Page {
        let response = request.send().await.expect("a response");
        for cookie in response.headers().get_all(header::SET_COOKIE) {
            let pair = cookie.to_str().ok().and_then(|text| text.split(';').next()?.split_once('='));
            match pair.expect("a cookie") {
                (name, "") => self.cookies.lock().remove(name),
                (name, value) => self.cookies.lock().insert(name.to_owned(), value.to_owned()),
            };
        }
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        Page { status, headers, text: response.text().await.expect("a body") }
    }

    pub async fn get(&self, path: &str) -> Page {
        self.send(self.request(Method::GET, path)).await
    }

    pub async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Page {
        self.send(self.form(path, fields)).await
    }

    /// The HTML of a page that must have the status 200.
    pub async fn html(&self, path: &str) -> String {
        let page = self.get(path).await;
        assert_eq!(page.status, 200, "{path}: {}", page.text);
        page.text
    }

    /// The value of a page that must have the status 200.
    pub async fn json(&self, path: &str) -> Value {
        let page = self.send(self.request(Method::GET, path).header(header::ACCEPT, "application/json")).await;
        assert_eq!(page.status, 200, "{path}: {}", page.text);
        serde_json::from_str(&page.text).expect("JSON")
    }

    /// Submits a form that must succeed, and returns the HTML of the page that it redirects to.
    pub async fn submit(&self, path: &str, fields: &[(&str, &str)]) -> String {
        let page = self.post(path, fields).await;
        assert_eq!(page.status, 303, "{path}: {}", page.text);
        self.html(page.header("location")).await
    }
}

impl Page {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// The fields of the produce form, as a browser would submit them.
pub fn produce_fields(html: &str) -> Vec<(String, String)> {
    let patterns = [
        r#"<input name="(\w+)" value="([^"]*)""#,
        r#"<input type="checkbox" name="(\w+)" value="(true)" checked"#,
        r#"<textarea name="(\w+)"[^>]*>\n([^<]*)"#,
        r#"<select name="(\w+)">(?:\s*<option[^<]*</option>)*\s*<option value="(\w+)" selected"#,
    ];
    let escapes =
        [("&#34;", "\""), ("&#39;", "'"), ("&#60;", "<"), ("&#62;", ">"), ("&#38;", "&"), ("\r", "\n"), ("\n", "\r\n")];
    let unescape = |text: &str| escapes.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    let patterns = patterns.map(|pattern| regex::Regex::new(pattern).expect("a valid pattern"));
    patterns.iter().flat_map(|it| it.captures_iter(html)).map(|it| (it[1].to_owned(), unescape(&it[2]))).collect()
}
