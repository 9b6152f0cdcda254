//! TLS listeners: client authentication, principals, large responses from files, and certificate changes at run time.

use std::sync::Arc;
use std::time::Duration;

use testkit::{Authority, Client, TestBroker, eventually, in_time, produce_request, values_of};
use tls::rustls::ClientConfig;
use tls::{Choice, ClientTls, client_config, store};
use tokio::io::AsyncReadExt;
use types::ErrorCode;
use wire::create_acls_request::Creation;
use wire::{CreateAclsRequest, MetadataRequest};

const LISTENERS: &str = "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";

async fn broker(authority: &Authority, set: &[(&str, &str)]) -> TestBroker {
    let (key, chain) = authority.issue("localhost");
    let roots = authority.certificate();
    let mut all = vec![
        ("listeners", LISTENERS),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", &key),
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", &roots),
        (
            "listener.name.sasl_ssl.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";",
        ),
    ];
    all.extend(set);
    TestBroker::secured_with(&all).await
}

async fn ssl(broker: &TestBroker, config: Arc<ClientConfig>) -> Option<Client> {
    let mut client = Client::connect_tls(broker.address_of("SSL"), config).await.ok()?;
    // In TLS 1.3, the server rejects a certificate after the client has finished its handshake.
    client.try_ask(9, &MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await.ok()?;
    Some(client)
}

const SET: i8 = 0;
const SUBTRACT: i8 = 3;

/// Changes a broker config. Returns the error code and the message.
async fn alter(admin: &mut Client, name: &str, config_operation: i8, value: &str) -> (ErrorCode, String) {
    use wire::incremental_alter_configs_request::{Config, Resource};
    let configs = vec![Config { name: name.into(), config_operation, value: Some(value.into()), ..Default::default() }];
    let resources = vec![Resource { resource_type: 4, resource_name: "1".into(), configs, ..Default::default() }];
    let answer = admin.ask(1, &wire::IncrementalAlterConfigsRequest { resources, ..Default::default() }).await;
    let told = &answer.responses[0];
    (ErrorCode::from_code(told.error_code), told.error_message.as_deref().unwrap_or_default().to_owned())
}

async fn topic(broker: &TestBroker, name: &str) {
    let mut admin = Client::login(broker.address_of("SASL_PLAINTEXT"), "admin").await;
    let topic = wire::create_topics_request::Topic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let answer = admin.ask(5, &wire::CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    assert_eq!(answer.topics[0].error_code, 0);
}

async fn allow(broker: &TestBroker, principal: &str, topic: &str) {
    let mut admin = Client::login(broker.address_of("SASL_PLAINTEXT"), "admin").await;
    let entry = Creation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: 3,
        principal: principal.into(),
        host: "*".into(),
        operation: 2,
        permission_type: 3,
        ..Creation::default()
    };
    let answer = admin.ask(3, &CreateAclsRequest { creations: vec![entry], ..Default::default() }).await;
    assert_eq!(answer.results[0].error_code, 0);
}

async fn write(client: &mut Client, topic: &str, value: &str) -> ErrorCode {
    let answer = client.ask(9, &produce_request(topic, 0, &[value])).await;
    ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_gives_the_principal_and_other_clients_are_rejected() {
    let authority = Authority::default();
    let broker = broker(&authority, &[("ssl.client.auth", "required")]).await;
    topic(&broker, "t").await;
    allow(&broker, "User:CN=alice", "t").await;
    let mut alice = ssl(&broker, authority.client(Some("alice"))).await.expect("a certificate of the authority");
    assert_eq!(write(&mut alice, "t", "x").await, ErrorCode::None);
    let mut bob = ssl(&broker, authority.client(Some("bob"))).await.expect("a certificate of the authority");
    assert_eq!(write(&mut bob, "t", "x").await, ErrorCode::TopicAuthorizationFailed);
    assert!(ssl(&broker, authority.client(None)).await.is_none(), "a certificate is required");
    assert!(ssl(&broker, Authority::default().client(Some("alice"))).await.is_none(), "another authority");
    // On SASL_SSL the global key does not apply, and the password determines the principal.
    let client = Client::connect_tls(broker.address_of("SASL_SSL"), authority.client(None))
        .await
        .expect("no certificate needed");
    let mut client = client.authenticated("alice").await;
    assert_eq!(
        write(&mut client, "t", "x").await,
        ErrorCode::TopicAuthorizationFailed,
        "User:alice is not User:CN=alice"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_turn_certificates_into_names() {
    let authority = Authority::default();
    let rules = [("ssl.client.auth", "requested"), ("ssl.principal.mapping.rules", "RULE:^CN=(a.*)$/$1/U")];
    let broker = broker(&authority, &rules).await;
    topic(&broker, "t").await;
    allow(&broker, "User:ALICE", "t").await;
    let mut alice = ssl(&broker, authority.client(Some("alice"))).await.expect("a rule fits");
    assert_eq!(write(&mut alice, "t", "x").await, ErrorCode::None);
    assert!(ssl(&broker, authority.client(Some("bob"))).await.is_none(), "no rule fits");
    let mut anybody = ssl(&broker, authority.client(None)).await.expect("a certificate is not required");
    assert_eq!(write(&mut anybody, "t", "x").await, ErrorCode::TopicAuthorizationFailed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_arrive_complete() {
    let authority = Authority::default();
    let broker = broker(&authority, &[("super.users", "User:admin;User:ANONYMOUS")]).await;
    topic(&broker, "t").await;
    let mut client = ssl(&broker, authority.client(None)).await.expect("anybody may come");
    let values: Vec<String> = (0..12).map(|index| index.to_string().repeat(300_000)).collect();
    for value in &values {
        assert_eq!(write(&mut client, "t", value).await, ErrorCode::None);
    }
    let partition = wire::fetch_request::Partition { partition_max_bytes: 1 << 30, ..Default::default() };
    let asked = wire::fetch_request::Topic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = wire::FetchRequest { replica_id: -1, max_bytes: 1 << 30, topics: vec![asked], ..Default::default() };
    let answer = client.ask(11, &request).await;
    let records = answer.responses[0].partitions[0].records.as_ref().and_then(|records| records.as_bytes());
    assert_eq!(values_of(records.expect("records")), values);
    // Later small requests are served too.
    assert_eq!(write(&mut client, "t", "small").await, ErrorCode::None);
}

async fn replace_certificate(broker: &TestBroker, listener: &str, authority: &Authority) {
    let (key, chain) = authority.issue("localhost");
    let mut admin = Client::login(broker.address_of("SASL_PLAINTEXT"), "admin").await;
    let config = |name: &str, value: &str| wire::incremental_alter_configs_request::Config {
        name: format!("listener.name.{listener}.{name}").into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let resource = wire::incremental_alter_configs_request::Resource {
        resource_type: 4,
        resource_name: "1".into(),
        configs: vec![config("ssl.keystore.key", &key), config("ssl.keystore.certificate.chain", &chain)],
        ..Default::default()
    };
    let request = wire::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = admin.ask(1, &request).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_certificates_are_for_new_connections() {
    let (old, new) = (Authority::default(), Authority::default());
    let broker = broker(&old, &[("super.users", "User:admin;User:ANONYMOUS")]).await;
    topic(&broker, "t").await;
    let mut before = ssl(&broker, old.client(None)).await.expect("the old certificate");
    replace_certificate(&broker, "ssl", &new).await;
    assert!(ssl(&broker, new.client(None)).await.is_some());
    assert!(ssl(&broker, old.client(None)).await.is_none());
    assert_eq!(write(&mut before, "t", "x").await, ErrorCode::None, "what was open stays open");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_connection_reauthenticates_after_a_new_certificate() {
    let (old, new) = (Authority::default(), Authority::default());
    let settings = [("super.users", "User:admin;User:alice"), ("connections.max.reauth.ms", "600000")];
    let broker = broker(&old, &settings).await;
    topic(&broker, "t").await;
    let connect = async || Client::connect_tls(broker.address_of("SASL_SSL"), old.client(None)).await;
    let client = connect().await.expect("the old certificate").authenticated("alice").await;
    replace_certificate(&broker, "sasl_ssl", &new).await;
    eventually("new connections get the new certificate", async || connect().await.is_err()).await;
    // A node rejects a re-authentication in the first second of a session.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let mut client = client.authenticated("alice").await;
    assert_eq!(write(&mut client, "t", "x").await, ErrorCode::None);
    assert_eq!(broker.metric("kafka_server_socket_server_metrics_successful_reauthentication_total"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_that_cannot_be_applied_are_rejected() {
    let authority = Authority::default();
    let broker = broker(&authority, &[("listener.name.ssl.ssl.cipher.suites", "TLS_AES_256_GCM_SHA384,NONE")]).await;
    let mut admin = Client::login(broker.address_of("SASL_PLAINTEXT"), "admin").await;
    let (another_key, _) = authority.issue("localhost");
    for (key, operation, value, reason) in [
        ("ssl.keystore.key", SET, another_key.as_str(), "does not match the certificate chain"),
        ("ssl.keystore.certificate.chain", SET, "no certificate", "ssl.keystore.key"),
        ("ssl.truststore.location", SET, "/nowhere", "/nowhere"),
        ("ssl.cipher.suites", SUBTRACT, "TLS_AES_256_GCM_SHA384", "ssl.cipher.suites"),
    ] {
        let (code, message) = alter(&mut admin, &format!("listener.name.ssl.{key}"), operation, value).await;
        assert_eq!(code, ErrorCode::InvalidRequest, "{key}");
        assert!(message.contains(reason) && !message.contains("PRIVATE"), "{key}: {message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_file_fails_only_the_request_that_names_it_again() {
    let (authority, files) = (Authority::default(), tempfile::tempdir().expect("a directory"));
    let [path, pipe] = ["node.pem", "pipe"].map(|name| files.path().join(name).display().to_string());
    let write = |text: &str| runtime::Disk::os().write_replacing(path.as_ref(), text.as_bytes()).expect("a file");
    let (key, chain) = authority.issue("localhost");
    write(&(key + &chain));
    let listeners = ("listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0");
    let broker =
        TestBroker::on_disk_with(&[listeners, ("ssl.keystore.type", "PEM"), ("ssl.keystore.location", &path)]).await;
    let (mut admin, location) = (Client::connect(broker.address()).await, "listener.name.ssl.ssl.keystore.location");
    assert_eq!(alter(&mut admin, location, SET, &path).await.0, ErrorCode::None);
    let (key, chain) = authority.issue_until("localhost", 86_400);
    write(&(key + &chain));
    assert!(alter(&mut admin, location, SET, &path).await.1.contains("expired on 1970-01-02"));
    write("broken");
    assert_eq!(alter(&mut admin, location, SET, &path).await.0, ErrorCode::InvalidRequest);
    assert_eq!(alter(&mut admin, "listener.name.ssl.max.connections", SET, "9").await.0, ErrorCode::None);
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    assert!(alter(&mut admin, location, SET, &pipe).await.1.contains("not a regular file"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sasl_listener_requests_certificates_once_it_is_configured_to() {
    let authority = Authority::default();
    // Without the listener prefix, the key does not apply to this listener.
    let broker = broker(&authority, &[("ssl.client.auth", "required")]).await;
    let gets_in = async |name| {
        let connected = Client::connect_tls(broker.address_of("SASL_SSL"), authority.client(name)).await;
        let Ok(mut client) = connected else { return false };
        client.try_ask(0, &wire::ApiVersionsRequest::default()).await.is_ok()
    };
    assert!(gets_in(None).await);
    let mut admin = Client::login(broker.address_of("SASL_PLAINTEXT"), "admin").await;
    assert_eq!(alter(&mut admin, "listener.name.sasl_ssl.ssl.client.auth", SET, "required").await.0, ErrorCode::None);
    assert!(!gets_in(None).await && gets_in(Some("alice")).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_file_is_reloaded_without_a_request() {
    let (old, new, files) = (Authority::default(), Authority::default(), tempfile::tempdir().expect("a directory"));
    let path = files.path().join("node.pem").display().to_string();
    let issue = |authority: &Authority| {
        let (key, chain) = authority.issue("localhost");
        runtime::Disk::os().write_replacing(path.as_ref(), (key + &chain).as_bytes()).expect("a file can be written");
    };
    issue(&old);
    let listeners = ("listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0");
    let broker =
        TestBroker::on_disk_with(&[listeners, ("ssl.keystore.type", "PEM"), ("ssl.keystore.location", &path)]).await;
    assert!(ssl(&broker, old.client(None)).await.is_some());
    issue(&new);
    eventually("the new certificate is shown", async || ssl(&broker, new.client(None)).await.is_some()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_configured_cipher_suites_are_used() {
    let authority = Authority::default();
    let broker = broker(&authority, &[("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384")]).await;
    for (suite, is_spoken) in [("TLS_AES_256_GCM_SHA384", true), ("TLS_AES_128_GCM_SHA256", false)] {
        let roots = store::roots_of_pem(authority.certificate().as_bytes()).expect("a certificate");
        let choice = Choice::read(&["TLSv1.3".to_owned()], &[suite.to_owned()]).expect("it is served");
        let client = client_config(ClientTls { identity: None, roots, checks_name: true, choice }).expect("they fit");
        assert_eq!(ssl(&broker, client).await.is_some(), is_spoken, "{suite}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connection_is_closed() {
    let (login, idle) = ("vltava.unauthenticated.timeout.ms", "connections.max.idle.ms");
    for (key, other, listeners) in
        [(login, idle, &["SSL", "SASL_SSL", "SASL_PLAINTEXT"][..]), (idle, login, &["PLAINTEXT"])]
    {
        // The other limit is beyond the deadline.
        let broker = broker(&Authority::default(), &[(key, "1000"), (other, "3600000")]).await;
        // Also in the middle of a frame.
        for (listener, begun) in listeners.iter().flat_map(|it| [(it, &[][..]), (it, &[0, 0, 1, 0, 0][..])]) {
            let mut silent = Client::connect(broker.address_of(listener)).await;
            silent.send_raw(begun).await;
            let case = format!("{key}, {listener}");
            assert_eq!(in_time(&case, silent.receive_raw()).await, None, "{case}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_handshake_closes_only_its_own_connection() {
    let authority = Authority::default();
    // The timeout must not be what ends the connections.
    let broker = broker(&authority, &[("vltava.unauthenticated.timeout.ms", "3600000")]).await;
    let mut waiting = Vec::new();
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff], &[0xff; 20_000]]
    {
        let mut client = Client::connect(broker.address_of("SSL")).await;
        client.send_raw(bytes).await;
        assert_eq!(client.receive_raw().await, None);
    }
    for _ in 0..50 {
        // The beginning of a handshake, and then nothing.
        let mut client = Client::connect(broker.address_of("SSL")).await;
        client.send_raw(&[0x16, 0x03, 0x01, 0x40, 0x00]).await;
        waiting.push(client);
    }
    assert!(ssl(&broker, authority.client(None)).await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_a_connection_sends_close_notify() {
    let authority = Authority::default();
    let broker = broker(&authority, &[]).await;
    let stream = tokio::net::TcpStream::connect(broker.address_of("SASL_SSL")).await.expect("it listens");
    let connector = tokio_rustls::TlsConnector::from(authority.client(None));
    let name = tls::rustls::pki_types::ServerName::try_from("localhost").expect("a name");
    let mut stream = connector.connect(name, stream).await.expect("a handshake");
    // A request before authentication ends the connection; rustls would report a cut as an error.
    tokio::io::AsyncWriteExt::write_all(&mut stream, &[0, 0, 0, 10, 0, 3, 0, 9, 0, 0, 0, 1, 0xff, 0xff])
        .await
        .expect("sent");
    let mut rest = Vec::new();
    assert_eq!(stream.read_to_end(&mut rest).await.expect("a goodbye"), 0);
}
