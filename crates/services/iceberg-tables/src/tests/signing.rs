//! A catalog that verifies AWS Signature Version 4 from the specification, with no code of the signer.

use std::sync::Arc;

use aws_lc_rs::{digest, hmac};
use axum::Router;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use bytes::Bytes;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::json;

use super::{World, append, record};
use crate::TablesConfig;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const WAREHOUSE: &str = "arn:aws:s3tables:eu-west-1:1:bucket/lake";
const SECRET: &str = "test-secret";

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn is_signed(method: &Method, uri: &Uri, headers: &HeaderMap, body: &[u8]) -> bool {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let sha256 = |bytes: &[u8]| hex(digest::digest(&digest::SHA256, bytes));
    let names =
        header("authorization").split(", ").find_map(|it| it.strip_prefix("SignedHeaders=")).unwrap_or_default();
    let lines: String = names.split(';').map(|name| format!("{name}:{}\n", header(name))).collect();
    // Services other than S3 encode the path a second time.
    let path = Vec::from_iter(uri.path().split('/').map(encode)).join("/");
    let pairs = uri.query().into_iter().flat_map(|query| query.split('&')).filter_map(|pair| pair.split_once('='));
    let mut pairs = Vec::from_iter(
        pairs.map(|(key, value)| format!("{key}={}", encode(&percent_decode_str(value).decode_utf8_lossy()))),
    );
    pairs.sort();
    let request = format!("{method}\n{path}\n{}\n{lines}\n{names}\n{}", pairs.join("&"), sha256(body));
    let time = header("x-amz-date");
    let scope = format!("{}/eu-west-1/s3tables/aws4_request", time.get(..8).unwrap_or_default());
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(request.as_bytes()));
    let sign = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    };
    let signature = hex(scope.split('/').chain([text.as_str()]).fold(format!("AWS4{SECRET}").into_bytes(), sign));
    let expected =
        format!("AWS4-HMAC-SHA256 Credential=test-key/{scope}, SignedHeaders={names}, Signature={signature}");
    header("authorization") == expected
        && header("x-amz-security-token") == "test-session"
        && ["host", "x-amz-date", "x-amz-security-token"].iter().all(|name| names.split(';').any(|it| it == *name))
}

#[tokio::test]
async fn requests_to_a_catalog_have_valid_signatures() {
    let accepted = Arc::new(Mutex::new(Vec::new()));
    let log = accepted.clone();
    let routes = Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| async move {
        if !is_signed(&method, &uri, &headers, &body) {
            return (StatusCode::FORBIDDEN, json!({"message": "wrong signature"}).to_string());
        }
        log.lock().push(format!("{method} {uri}"));
        match (uri.path(), method) {
            ("/iceberg/v1/config", _) => {
                (StatusCode::OK, json!({"defaults": {"prefix": encode(WAREHOUSE)}}).to_string())
            }
            (_, Method::POST) => (StatusCode::BAD_REQUEST, json!({"message": "signed, but full"}).to_string()),
            _ => (StatusCode::NOT_FOUND, String::new()),
        }
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    let world_with = |secret: &str| {
        let keys = [
            ("catalog.uri", format!("{url}/iceberg")),
            ("catalog.warehouse", WAREHOUSE.to_owned()),
            ("catalog.rest.sigv4-enabled", "true".to_owned()),
            ("catalog.rest.signing-name", "s3tables".to_owned()),
            ("catalog.rest.signing-region", "eu-west-1".to_owned()),
            ("store.endpoint", url.clone()),
            ("store.access.key.id", "test-key".to_owned()),
            ("store.secret.access.key", secret.to_owned()),
            ("store.session.token", "test-session".to_owned()),
        ];
        let keys = Vec::from(keys.map(|(key, value)| (key.to_owned(), value)));
        let (config, _) = TablesConfig::from_properties(keys, Vec::new()).unwrap();
        let world = World::new(1, &[], None);
        World { lake: Arc::new(crate::open_lake(&config, &world.lake.clock, &world.lake.random).unwrap()), ..world }
    };
    let error = world_with("another").lake.catalog.names().await.unwrap_err().to_string();
    assert!(error.contains("403 Forbidden: wrong signature"), "{error}");

    let world = world_with(SECRET);
    let mut writer = world.open(&world.process()).await.unwrap();
    let error = append(&mut writer, &record(0, 0, None, Some("{}".into()))).await.unwrap_err().to_string();
    assert!(error.contains("signed, but full"), "{error}");
    assert!(!world.lake.catalog.drop_table("a.b").await.unwrap());
    let tables = format!("/iceberg/v1/{}/namespaces/kafka/tables", encode(WAREHOUSE));
    let expected = [
        format!("GET /iceberg/v1/config?warehouse={}", encode(WAREHOUSE)),
        format!("GET {tables}/events"),
        format!("GET {tables}/events"),
        format!("POST {tables}"),
        format!("DELETE {tables}/a.b?purgeRequested=true"),
    ];
    assert_eq!(*accepted.lock(), expected);
}
