//! The client, the decoder and the encoder against a scripted HTTP server on the loopback interface.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tls::rustls::{self, pki_types::PrivateKeyDer};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use vltava_formats::client::{Client, ClientOptions, ResolvedSchema};
use vltava_formats::schema::SchemaType;
use vltava_formats::wire::{Guid, SchemaId};
use vltava_formats::{Decoder, Encoder, EncoderOptions, Error, Lookup, Selection, SubjectStrategy};

const GUID: &str = "00112233-4455-6677-8899-aabbccddeeff";

/// Responses by method and target. An `error_code` determines the status.
type Script = Vec<(String, Value)>;

struct Server {
    address: String,
    /// The method and target, the authorization and the body of each request.
    requests: Arc<Mutex<Vec<[String; 3]>>>,
}

impl Server {
    async fn start(script: &[(&str, Value)], tls: Option<TlsAcceptor>) -> Self {
        let script: Script =
            script.iter().map(|(request, response)| ((*request).to_owned(), response.clone())).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { address: listener.local_addr().unwrap().to_string(), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                match &tls {
                    None => respond(stream, &script, &requests).await,
                    Some(tls) => {
                        let Ok(stream) = tls.accept(stream).await else { continue };
                        respond(stream, &script, &requests).await;
                    }
                }
            }
        });
        server
    }

    fn client(&self) -> Client {
        Client::new(ClientOptions::new(&format!("http://{}", self.address))).unwrap()
    }

    fn count(&self) -> usize {
        self.requests.lock().len()
    }
}

async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin, script: &Script, requests: &Mutex<Vec<[String; 3]>>) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let mut body = vec![0; header("content-length: ").parse().unwrap_or(0)];
    stream.read_exact(&mut body).await.unwrap();
    let target = head.split(" HTTP/").next().unwrap();
    requests.lock().push([target.into(), header("authorization: ").into(), String::from_utf8(body).unwrap()]);
    let not_found = json!({"error_code": 40403, "message": target});
    let response = script.iter().find(|(request, _)| request == target).map_or(&not_found, |(_, response)| response);
    let status = response["error_code"].as_u64().map_or(200, status_of);
    let body = response.to_string();
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

/// A registry's own codes have five digits, and an unknown route gets the plain status.
fn status_of(error_code: u64) -> u64 {
    if error_code < 1000 { error_code } else { error_code / 100 }
}

fn version(schema: &str, references: Value) -> Value {
    json!({"subject": "s", "version": 1, "id": 9, "schema": schema, "references": references})
}

#[tokio::test]
async fn decoder_fetches_each_schema_once_and_tells_errors_apart() {
    let reference = |name: &str| json!([{"name": name, "subject": name, "version": 1}]);
    let script = [
        ("GET /schemas/ids/1?subject=%3A.c%3A", version(r#"{"type":"array","items":"B"}"#, reference("B"))),
        (
            "GET /subjects/%3A.c%3AB/versions/1?deleted=true",
            version(r#"{"type":"record","name":"B","fields":[{"name":"e","type":"E"}]}"#, reference("E")),
        ),
        (
            "GET /subjects/%3A.c%3AE/versions/1?deleted=true",
            version(r#"{"type":"enum","name":"E","symbols":["X"]}"#, Value::Null),
        ),
        ("GET /schemas/ids/3?subject=%3A.c%3A", version("\"L\"", reference("L"))),
        ("GET /subjects/%3A.c%3AL/versions/1?deleted=true", version("\"L\"", reference("L"))),
    ];
    let server = Server::start(&script, None).await;
    let (decoder, record) = (Decoder::in_context(server.client(), ".c"), [0, 0, 0, 0, 1, 2, 0, 0]);
    assert!(matches!(decoder.open_cached(&record, None), Ok(Lookup::Missing(SchemaId::Id(1)))));
    assert_eq!(decoder.open(&record, None).await.unwrap().decode::<Value>().unwrap(), json!([{"e": "X"}]));
    let Ok(Lookup::Ready(truncated)) = decoder.open_cached(&record[..7], None) else {
        panic!("the schema is not cached")
    };
    assert!(matches!(truncated.decode_json(&mut Vec::new()), Err(Error::CorruptPayload(_))));
    assert_eq!(server.count(), 3);
    assert!(matches!(decoder.open(&[0, 0, 0, 0, 2], None).await, Err(Error::UnknownSchema(SchemaId::Id(2)))));
    assert!(matches!(decoder.open(b"plain text", None).await, Err(Error::NotFramed(_))));
    assert!(decoder.open(&[0, 0, 0, 0, 3], None).await.unwrap_err().to_string().contains("cycle"));
}

#[tokio::test]
async fn encoder_registers_once_and_can_put_the_guid_in_a_header() {
    let text = "syntax = 'proto3'; package p; message A {} message B { int32 n = 1; }";
    let by_guid = format!("GET /schemas/guids/{GUID}");
    let script = [
        ("POST /subjects/t-p.B/versions", json!({"id": 258, "guid": GUID})),
        (&by_guid, json!({"schemaType": "PROTOBUF", "schema": text})),
    ];
    let server = Server::start(&script, None).await;
    let schema = || ResolvedSchema::parse(SchemaType::Protobuf, text).unwrap();
    let mut options = EncoderOptions::default();
    (options.subject, options.message) = (SubjectStrategy::TopicRecord, Some("B".into()));
    let (encoder, mut value) = (Encoder::new(server.client(), options.clone()), Vec::new());
    assert!(encoder.cached("t", Some(&schema())).is_none());
    encoder.fetch("t", Some(&schema())).await.unwrap();
    encoder.cached("t", Some(&schema())).unwrap().encode_json(r#"{"n":5}"#, &mut value).unwrap();
    assert_eq!((value, server.count()), (vec![0, 0, 0, 1, 2, 2, 2, 8, 5], 1));
    assert_eq!(
        server.requests.lock()[0][2].parse::<Value>().unwrap(),
        json!({"schemaType": "PROTOBUF", "schema": text})
    );

    options.guid_in_header = true;
    let (writer, mut value) =
        (Encoder::new(server.client(), options).fetch("t", Some(&schema())).await.unwrap(), Vec::new());
    writer.encode(&json!({"n": 5}), &mut value).unwrap();
    let (name, header) = writer.header().unwrap();
    assert_eq!(
        (name, &value[..], &header[..3], &header[16..]),
        ("__value_schema_id", &[8, 5][..], &[1, 0, 0x11][..], &[0xff, 2, 2][..])
    );
    let payload = Decoder::new(server.client()).open(&value, Some(&header)).await.unwrap();
    assert_eq!(payload.decode::<Value>().unwrap(), json!({"n": 5}));
}

#[tokio::test]
async fn encoder_can_use_the_latest_version_an_id_or_a_lookup() {
    let long = || version("\"long\"", Value::Null);
    let script = [
        ("GET /subjects/t-key/versions/latest", long()),
        ("GET /schemas/ids/4?subject=t-key", long()),
        ("POST /subjects/t-key", long()),
    ];
    let server = Server::start(&script, None).await;
    let own = ResolvedSchema::parse(SchemaType::Avro, "\"long\"").unwrap();
    for (selection, schema, id) in
        [(Selection::Latest, None, 9), (Selection::Id(4), None, 4), (Selection::Lookup, Some(&own), 9)]
    {
        let (mut options, mut key) = (EncoderOptions::default(), Vec::new());
        (options.is_key, options.selection) = (true, selection);
        Encoder::new(server.client(), options).fetch("t", schema).await.unwrap().encode(&1, &mut key).unwrap();
        assert_eq!(key, [0, 0, 0, 0, id, 2]);
    }
}

#[tokio::test]
async fn client_fails_over_after_a_server_error_but_not_after_a_rejection() {
    let failing = Server::start(&[("GET /subjects/a%2Fb%20c/versions", json!({"error_code": 50004}))], None).await;
    let working = Server::start(&[("GET /sr/subjects/a%2Fb%20c/versions", json!([1, 2]))], None).await;
    let urls = format!("http://{}, http://u:p%40@{}/sr/", failing.address, working.address);
    let options =
        ClientOptions::from_properties([("schema.registry.url", &*urls), ("bearer.auth.token", "secret")]).unwrap();
    let client = Client::new(options).unwrap();
    assert_eq!(client.versions("a/b c", false).await.unwrap(), [1, 2]);
    assert!(matches!(client.contexts().await, Err(Error::Registry { status: 404, code: 40403, .. })));
    assert!(matches!(client.delete_subject("..", false).await, Err(Error::Config(_))));
    assert_eq!((failing.count(), working.count()), (1, 2));
    assert_eq!(
        [&failing, &working].map(|server| server.requests.lock()[0][1].clone()),
        ["Bearer secret", "Basic dTpwQA=="]
    );
    assert!(!format!("{client:?}").contains("secret"));
}

#[tokio::test]
async fn client_verifies_the_certificate_against_its_trust_store() {
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into()))
        .unwrap();
    let server =
        Server::start(&[("GET /mode?defaultToGlobal=true", json!({"mode": "IMPORT"}))], Some(Arc::new(config).into()))
            .await;
    let trusting = |pem: String| {
        let url = format!("https://{}", server.address);
        let properties = [
            ("schema.registry.url", &*url),
            ("schema.registry.ssl.truststore.certificates", &pem),
            ("max.retries", "0"),
        ];
        Client::new(ClientOptions::from_properties(properties).unwrap()).unwrap()
    };
    assert_eq!(trusting(own.cert.pem()).mode(None, true).await.unwrap().unwrap(), "IMPORT");
    assert!(matches!(trusting(other.cert.pem()).mode(None, true).await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn id_that_the_client_may_not_read_is_compared_with_the_subjects_versions() {
    let denied = json!({"error_code": 40301, "message": "denied"});
    let script = [
        ("GET /schemas/ids/1/subjects?subject=t-value&deleted=true", denied.clone()),
        ("GET /schemas/ids/9/subjects?subject=t-value&deleted=true", denied.clone()),
        ("GET /subjects/t-value/versions?deleted=true", json!([1])),
        ("GET /subjects/t-value/versions/1?deleted=true", version("\"int\"", Value::Null)),
        ("GET /subjects/t-value/versions/2?deleted=true", json!({"error_code": 40402, "message": "no version"})),
        ("GET /schemas/ids/1/subjects?subject=hidden-value&deleted=true", denied.clone()),
        ("GET /subjects/hidden-value/versions?deleted=true", denied),
    ];
    let client = Server::start(&script, None).await.client();
    let look_up = async |id, topic| client.is_registered(SchemaId::Id(id), topic, false, &SubjectStrategy::Topic).await;

    assert!(!look_up(1, "t").await.unwrap());
    assert!(look_up(9, "t").await.unwrap());
    assert!(matches!(look_up(1, "hidden").await, Err(Error::Registry { status: 403, .. })));
}

#[tokio::test]
async fn id_of_another_context_is_found_by_its_record_name() {
    let named = |name: &str| version(&json!({"type": "record", "name": name, "fields": []}).to_string(), Value::Null);
    let script = [
        ("GET /schemas/ids/1/subjects?deleted=true", json!(["other-value"])),
        ("GET /schemas/ids/1", named("Other")),
        ("GET /contexts", json!([".", ".empty", ".stage"])),
        ("GET /schemas/ids/1/subjects?subject=%3A.stage%3A&deleted=true", json!([":.stage:t-A"])),
        ("GET /schemas/ids/1?subject=%3A.stage%3A", named("A")),
    ];
    let client = Server::start(&script, None).await.client();
    let look_up =
        async |topic| client.is_registered(SchemaId::Id(1), topic, false, &SubjectStrategy::TopicRecord).await;

    assert!(look_up("t").await.unwrap());
    assert!(!look_up("u").await.unwrap());
}

#[tokio::test]
async fn id_of_another_context_counts_only_if_the_own_context_lacks_the_subject() {
    let script = [
        ("GET /schemas/ids/1/subjects?subject=t-value&deleted=true", json!([":.stage:t-value"])),
        ("GET /schemas/ids/1?subject=t-value", version("\"long\"", Value::Null)),
        ("GET /subjects/t-value/versions?deleted=true", json!([1])),
        ("GET /schemas/ids/1/subjects?subject=u-value&deleted=true", json!([":.stage:u-value"])),
        ("GET /subjects/u-value/versions?deleted=true", json!({"error_code": 40401, "message": "no subject"})),
    ];
    let client = Server::start(&script, None).await.client();
    let look_up = async |topic| client.is_registered(SchemaId::Id(1), topic, false, &SubjectStrategy::Topic).await;

    assert!(!look_up("t").await.unwrap());
    assert!(look_up("u").await.unwrap());
}

#[tokio::test]
async fn guid_is_unknown_to_a_registry_without_guids_but_not_to_another_server() {
    let no_route = json!({"error_code": 404, "message": "HTTP 404 Not Found"});
    let route = format!("GET /schemas/guids/{GUID}/ids");
    let look_up = async |types: Value| {
        let script = [(route.as_str(), no_route.clone()), ("GET /schemas/types", types)];
        let client = Server::start(&script, None).await.client();
        let guid = SchemaId::Guid(Guid::parse(GUID).unwrap());
        client.is_registered(guid, "t", false, &SubjectStrategy::Topic).await
    };

    assert!(!look_up(json!(["AVRO", "JSON", "PROTOBUF"])).await.unwrap());
    assert!(matches!(look_up(no_route.clone()).await, Err(Error::Registry { status: 404, .. })));
}
