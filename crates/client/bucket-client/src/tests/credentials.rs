//! Federation, new keys and a bucket's settings, against a server on the loopback address.

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;

/// Records each request as text, and responds with the status and the body that `respond` returns for it.
struct Server {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(respond: impl Fn(&str) -> (u16, String) + Send + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Server { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = server.requests.clone();
        tokio::spawn(async move {
            loop {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                let mut request = String::new();
                let mut length = 0;
                while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                    length = line.strip_prefix("content-length: ").map_or(length, |it| it.parse().unwrap());
                    request += &(line + "\n");
                }
                let mut body = vec![0; length];
                lines.get_mut().read_exact(&mut body).await.unwrap();
                request += &String::from_utf8_lossy(&body);
                let (status, body) = respond(&request);
                requests.lock().push(request);
                lines.get_mut().write_all(response(status, &body, 0).unwrap().as_bytes()).await.unwrap();
            }
        });
        server
    }

    fn config(&self, provider: StoreProvider, secret: &str) -> StoreConfig {
        let mut config = StoreConfig::new(provider, "bucket", "");
        config.endpoint = Some(self.url.clone());
        config.access_key_id = Some("id".to_owned());
        config.secret_access_key = Some(secret.to_owned());
        config.uses_environment = false;
        config.retries = 0;
        config
    }

    fn federation_file(&self, source: &Value) -> Value {
        json!({
            "type": "external_account", "audience": "//pool", "subject_token_type": "jwt",
            "token_url": format!("{}/token", self.url), "credential_source": source,
        })
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

/// Exchanges the subject token `a` for `for-a`, and so on. Only the token for `lasting` does not expire at once.
fn google(request: &str) -> (u16, String) {
    let subject = request.rsplit_once("&subject_token=").unwrap_or_default().1;
    let body = match request.split(' ').nth(1).unwrap() {
        "/token" if subject == SECRET => return (400, json!({ "error_description": subject }).to_string()),
        "/token" => {
            json!({ "access_token": format!("for-{subject}"), "expires_in": if subject == "lasting" { 3600 } else { 0 } })
        }
        "/subject" => json!({ "value": "lasting" }),
        "/impersonate" => json!({ "accessToken": "of-account" }),
        _ => json!("object"),
    };
    (200, body.to_string())
}

#[tokio::test]
async fn federation_exchanges_the_current_subject_token_and_survives_a_failed_renewal() {
    let server = Server::start(google).await;
    let folder = tempfile::tempdir().unwrap();
    let subject = folder.path().join("token");
    let write = |token: &str| runtime::Disk::os().write_replacing(&subject, format!("{token}\n").as_bytes()).unwrap();
    let config = server.config(StoreProvider::Google, &server.federation_file(&json!({ "file": subject })).to_string());
    let store = Store::open(&config).unwrap();

    write(SECRET);
    let error = store.get("x", 100).await.unwrap_err().to_string();
    assert!(error.contains("token_url: HTTP 400") && error.contains("federation file"), "{error}");
    assert!(!error.contains(SECRET));
    assert!(server.take()[0].contains("audience=%2F%2Fpool"));
    for (token, bearer, requests) in
        [("a", "for-a", 2), (SECRET, "for-a", 2), ("lasting", "for-lasting", 2), ("b", "for-lasting", 1)]
    {
        write(token);
        store.get("x", 100).await.unwrap();
        let sent = server.take();
        assert_eq!(sent.len(), requests, "{token}");
        assert!(sent[requests - 1].contains(&format!("Bearer {bearer}\n")), "{token}: {sent:?}");
    }
}

#[tokio::test]
async fn federation_reads_a_url_and_impersonates_a_service_account() {
    let server = Server::start(google).await;
    let format = json!({ "type": "json", "subject_token_field_name": "value" });
    let source = json!({ "url": format!("{}/subject", server.url), "headers": { "Agent": "yes" }, "format": format });
    let mut file = server.federation_file(&source);
    file["service_account_impersonation_url"] = format!("{}/impersonate", server.url).into();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("credentials.json");
    runtime::Disk::os().write_replacing(&path, file.to_string().as_bytes()).unwrap();
    let mut config = server.config(StoreProvider::Google, "");
    config.secret_access_key = None;
    config.options.insert("application_credentials".to_owned(), path.display().to_string());

    Store::open(&config).unwrap().get("x", 100).await.unwrap();
    let sent = server.take();
    let expected = ["agent: yes", "subject_token=lasting", "Bearer for-lasting", "Bearer of-account"];
    assert!(sent.len() == 4 && sent.iter().zip(expected).all(|(request, it)| request.contains(it)), "{sent:?}");

    let file = server.federation_file(&json!({ "environment_id": "aws1", "url": server.url }));
    let error = Store::open(&server.config(StoreProvider::Google, &file.to_string())).unwrap_err();
    assert!(error.to_string().contains("must be a file or a URL"), "{error}");
}

#[tokio::test]
async fn new_keys_apply_to_all_clones_but_only_for_the_same_store() {
    let server = Server::start(|_| (200, String::new())).await;
    let mut config = server.config(StoreProvider::S3, SECRET);
    let store = Store::open(&config).unwrap();
    let clone = store.clone();
    assert!(!store.renew_keys(&config).unwrap());
    config.access_key_id = Some("renewed".to_owned());
    assert!(store.renew_keys(&config).unwrap());
    config.access_key_id = Some("foreign".to_owned());
    config.url = "s3://other".to_owned();
    assert!(!store.renew_keys(&config).unwrap());
    clone.put("x", Bytes::new()).await.unwrap();
    assert!(server.take()[0].contains("Credential=renewed/"));
}

#[tokio::test]
async fn soft_delete_is_read_from_the_settings_where_that_is_allowed() {
    use StoreProvider::{Azure, Google};
    let policy = |name: &str, is_on: bool| format!("<{name}><Enabled>{is_on}</Enabled></{name}>");
    let azure = |is_on| policy("ContainerDeleteRetentionPolicy", true) + &policy("DeleteRetentionPolicy", is_on);
    let google = |seconds: &str| json!({ "softDeletePolicy": { "retentionDurationSeconds": seconds } }).to_string();
    for (provider, status, settings, expected) in [
        (Google, 200, google("604800"), Some("soft delete is on")),
        (Google, 200, google("0"), None),
        (Google, 200, json!({ "versioning": { "enabled": true } }).to_string(), Some("keeps versions")),
        (Google, 403, String::new(), Some("by default")),
        (Azure, 200, azure(true), Some("soft delete is on")),
        (Azure, 200, azure(false), None),
    ] {
        let is_read = |request: &str| request.starts_with("GET") && request.contains("authorization: ");
        let server =
            Server::start(move |it| if is_read(it) { (status, settings.clone()) } else { (403, String::new()) }).await;
        let mut config = server.config(provider, SECRET);
        if provider == Google {
            config.session_token = config.secret_access_key.take();
        }
        let warnings = Store::open(&config).unwrap().cost_warnings().await;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{provider:?}: {warnings:?}");
        assert!(expected.is_none_or(|it| warnings[0].contains(it)), "{provider:?}: {warnings:?}");
    }
}
