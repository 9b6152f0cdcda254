//! TLS and SASL: each security protocol, the errors for a wrong password or an untrusted CA, and session expiry.

use std::time::Duration;

use testkit::{Authority, Proxy, Socket, TestBroker, in_time};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::TopicPartition;
use vltava_client::{
    Admin, AdminConfig, AdminError, ConnectFailure, Consumer, ConsumerConfig, Execution, NewTopic, Producer,
    ProducerConfig, ProducerRecord, RequestError, Secret,
};

/// Makes a call fail as soon as the server closes the connection, instead of retrying until the API timeout.
const FAIL_FAST: (&str, &str) = ("bootstrap.connect.timeout.ms", "1");

const EXPIRED_CONNECTIONS_METRIC: &str = "kafka_server_socket_server_metrics_expired_connections_killed_count";
const LISTENERS: &str = "SSL://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"admin-secret\" user_alice=\"alice-secret\";";

async fn broker(authority: &Authority, settings: &[(&str, &str)]) -> TestBroker {
    let (key, chain) = authority.issue("localhost");
    let roots = authority.certificate();
    let mut all = vec![
        ("listeners", LISTENERS),
        ("listener.name.sasl_ssl.plain.sasl.jaas.config", PLAIN),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", &key),
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.truststore.certificates", &roots),
        ("ssl.client.auth", "required"),
        ("super.users", "User:admin;User:CN=admin"),
        ("connection.failed.authentication.delay.ms", "0"),
    ];
    all.extend(settings);
    TestBroker::secured_with(&all).await
}

fn jaas_config(user: &str, password: &str) -> String {
    format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{user}\" password=\"{password}\";"
    )
}

fn admin(broker: &TestBroker, protocol: &str, settings: &[(&str, &str)]) -> Admin {
    let servers = broker.address_of(protocol).to_string();
    let mut all = vec![("bootstrap.servers", servers.as_str()), ("security.protocol", protocol)];
    all.extend(settings);
    let (config, warnings) = AdminConfig::from_properties(all).expect("a valid configuration");
    assert!(warnings.is_empty(), "{warnings:?}");
    Admin::new(config).expect("valid")
}

async fn failure(admin: &Admin) -> ConnectFailure {
    match admin.describe_cluster(false).await.expect_err("the connection fails") {
        AdminError::Request(RequestError::Connect(error)) => error.reason,
        other => panic!("not a connection error: {other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn error_suggests_sasl_to_a_client_without_it() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let config = AdminConfig::new(broker.sasl_address().to_string().as_str()).api_timeout(Duration::from_secs(3));
    let rejection =
        Admin::new(config).expect("valid").list_topics().await.expect_err("the listener requires authentication");
    assert!(rejection.to_string().contains("the listener may require SASL"), "{rejection}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn valid_credentials_work_with_every_security_protocol() {
    let authority = Authority::default();
    let broker = broker(&authority, &[]).await;
    let (key, chain) = authority.issue("admin");
    let roots = authority.certificate();
    let jaas = jaas_config("admin", "admin-secret");
    let trust = ("ssl.truststore.certificates", roots.as_str());
    let keystore = [("ssl.keystore.key", key.as_str()), ("ssl.keystore.certificate.chain", chain.as_str())];
    let sasl = [("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", jaas.as_str())];
    for (protocol, settings) in [
        ("SSL", [&keystore[..], &[trust]].concat()),
        ("SASL_SSL", [&sasl[..], &[trust]].concat()),
        ("SASL_PLAINTEXT", sasl.to_vec()),
    ] {
        let nodes = admin(&broker, protocol, &settings).describe_cluster(false).await.expect("authenticated").nodes;
        assert_eq!(nodes.len(), 1, "{protocol}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authentication_and_tls_failures_report_their_cause() {
    let authority = Authority::default();
    let broker = broker(&authority, &[]).await;
    let roots = authority.certificate();
    let untrusted_roots = Authority::default().certificate();
    let right = jaas_config("admin", "admin-secret");
    let wrong = jaas_config("admin", "x");
    let with = |protocol: &str, settings: &[(&str, &str)]| admin(&broker, protocol, settings);
    let plain = ("sasl.mechanism", "PLAIN");
    let rejection = failure(&with("SASL_PLAINTEXT", &[plain, ("sasl.jaas.config", &wrong)])).await;
    assert!(
        matches!(&rejection, ConnectFailure::Authentication(message) if message.contains("Invalid username or password")),
        "{rejection:?}"
    );
    let scram = ("sasl.mechanism", "SCRAM-SHA-256");
    let rejection = failure(&with("SASL_PLAINTEXT", &[scram, ("sasl.jaas.config", &right)])).await;
    assert!(
        matches!(&rejection, ConnectFailure::Authentication(message) if message.contains("invalid credentials")),
        "{rejection:?}"
    );
    let sasl = [plain, ("sasl.jaas.config", right.as_str())];
    let rejection =
        failure(&with("SASL_SSL", &[&sasl[..], &[("ssl.truststore.certificates", &untrusted_roots)]].concat())).await;
    assert!(matches!(rejection, ConnectFailure::TlsHandshake(_)), "{rejection:?}");
    // A TLS client connects to a plaintext listener.
    let trust = ("ssl.truststore.certificates", roots.as_str());
    let servers = broker.address_of("PLAINTEXT").to_string();
    let pairs = [("bootstrap.servers", servers.as_str()), ("security.protocol", "SSL"), trust, FAIL_FAST];
    let (config, _) = AdminConfig::from_properties(pairs).expect("a valid configuration");
    let rejection = failure(&Admin::new(config).expect("valid")).await;
    assert!(matches!(rejection, ConnectFailure::NoTls | ConnectFailure::ClosedInTlsHandshake), "{rejection:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_certificates_are_rejected() {
    let authority = Authority::default();
    let roots = authority.certificate();
    let trust = ("ssl.truststore.certificates", roots.as_str());
    // The first day of 2020.
    let (key, chain) = authority.issue_until("localhost", 1_577_836_800);
    let expired_broker =
        broker(&authority, &[("ssl.keystore.key", &key), ("ssl.keystore.certificate.chain", &chain)]).await;
    let jaas = jaas_config("admin", "admin-secret");
    let sasl = [("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", jaas.as_str()), trust];
    let rejection = failure(&admin(&expired_broker, "SASL_SSL", &sasl)).await;
    assert!(
        matches!(&rejection, ConnectFailure::TlsHandshake(message) if message == "the certificate expired on 2020-01-01"),
        "{rejection:?}"
    );
    let valid_broker = broker(&authority, &[]).await;
    let (key, chain) = authority.issue_until("admin", 1_577_836_800);
    let keystore = [("ssl.keystore.key", key.as_str()), ("ssl.keystore.certificate.chain", chain.as_str()), trust];
    let rejection = failure(&admin(&valid_broker, "SSL", &[&keystore[..], &[FAIL_FAST]].concat())).await;
    // The TLS alert may be lost if the server closes the connection before the client reads it.
    assert!(matches!(rejection, ConnectFailure::TlsHandshake(_) | ConnectFailure::ClosedAtOnce), "{rejection:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_consumer_continues_after_a_short_tls_rejection() {
    let authority = Authority::default();
    let trusted = broker(&authority, &[]).await;
    let untrusted = broker(&Authority::default(), &[]).await;
    let proxy = Proxy::start().await;
    let roots = authority.certificate();
    let (key, chain) = authority.issue("admin");
    let properties = |server: std::net::SocketAddr| {
        [
            ("bootstrap.servers", server.to_string()),
            ("security.protocol", "SSL".to_owned()),
            ("ssl.truststore.certificates", roots.clone()),
            ("ssl.keystore.key", key.clone()),
            ("ssl.keystore.certificate.chain", chain.clone()),
            ("metadata.max.age.ms", "86400000".to_owned()),
            ("auto.offset.reset", "earliest".to_owned()),
        ]
    };
    let config = ProducerConfig::from_properties(properties(trusted.address_of("SSL"))).expect("valid").0;
    let producer = Producer::new(config).expect("valid");
    let created = producer.admin().create_topics([NewTopic::new("orders", 1, 1)], Execution::Apply).await;
    created["orders"].as_ref().expect("created");
    producer.send(ProducerRecord::to("orders").value("one")).await.expect("accepted").await.expect("delivered");

    proxy.pass_to(untrusted.address_of("SSL"));
    let config = ConsumerConfig::from_properties(properties(proxy.address())).expect("valid").0;
    let mut consumer = Consumer::new(config).expect("valid");
    consumer.assign([TopicPartition::new("orders", 0)]).expect("assigned");
    let admin = consumer.admin().clone();
    let fault = async {
        assert!(matches!(failure(&admin).await, ConnectFailure::TlsHandshake(_)));
        // The fault outlasts the refreshes that have been requested so far.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        proxy.pass_to(trusted.address_of("SSL"));
    };

    // A further poll would request a refresh, so there is only one.
    let polling = async { tokio::join!(consumer.poll(Duration::from_secs(86_400)), fault).0 };
    assert_eq!(in_time("the consumer reads", polling).await.expect("polled").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn client_keeps_working_across_session_expiry() {
    testkit::simulate();
    let authority = Authority::default();
    let broker = broker(&authority, &[("connections.max.reauth.ms", "300")]).await;
    let jaas = jaas_config("admin", "admin-secret");
    let admin = admin(&broker, "SASL_PLAINTEXT", &[("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &jaas)]);
    let end = tokio::time::Instant::now() + Duration::from_secs(1);
    while tokio::time::Instant::now() < end {
        admin.describe_cluster(false).await.expect("the session is renewed in time");
    }
}

/// Forwards a connection, and delays each response.
async fn delay_responses(client: Socket, server: Socket, delay: Duration) -> std::io::Result<()> {
    let (mut requests, mut to_client) = tokio::io::split(client);
    let (mut responses, mut to_server) = tokio::io::split(server);
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });

    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = responses.read(&mut buffer).await {
        tokio::time::sleep(delay).await;
        to_client.write_all(&buffer[..length]).await?;
    }
    to_client.shutdown().await
}

#[tokio::test(start_paused = true)]
async fn client_reauthenticates_in_time_when_responses_are_slow() {
    testkit::simulate();
    let mut listener = testkit::Listener::bind().await;
    let slow = listener.address().to_string();
    let advertised = format!("SASL_PLAINTEXT://{slow},PLAINTEXT://127.0.0.1:0");
    let settings = [("connections.max.reauth.ms", "4000"), ("advertised.listeners", &advertised)];
    let broker = TestBroker::secured_with(&settings).await;
    let target = broker.sasl_address();
    tokio::spawn(async move {
        while let Ok(client) = listener.accept().await {
            let server = testkit::connect(target).await.expect("a connection");
            // The client renews at 85 % of the session lifetime. If it measured from the delayed response, it would
            // renew only after the third request, which is too late.
            tokio::spawn(delay_responses(client, server, Duration::from_millis(1_400)));
        }
    });

    let jaas = jaas_config("admin", "admin-secret");
    let settings = [("bootstrap.servers", slow.as_str()), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &jaas)];
    let admin = admin(&broker, "SASL_PLAINTEXT", &settings);
    for _ in 0..10 {
        admin.describe_cluster(false).await.expect("a response");
    }
    assert_eq!(broker.metric(EXPIRED_CONNECTIONS_METRIC), Some(0.0));
}

/// The broker grants such a short session for a token that is about to expire.
#[tokio::test(start_paused = true)]
async fn client_awaiting_renewal_keeps_its_connection_after_a_subsecond_session() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[("connections.max.reauth.ms", "500")]).await;
    let pairs = [
        ("bootstrap.servers", &*broker.sasl_address().to_string()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "admin"),
        ("sasl.password", "admin-secret"),
    ];
    let (mut config, _) = AdminConfig::from_properties(pairs).expect("valid");
    config.client.sasl_password = config.client.sasl_password.map(Secret::awaiting_renewal);
    let admin = Admin::new(config).expect("valid");

    for _ in 0..3 {
        admin.describe_cluster(false).await.expect("a response");
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    assert_eq!(broker.metric(EXPIRED_CONNECTIONS_METRIC), Some(0.0));
}

#[test]
fn configuration_errors_name_the_key_and_hide_secrets() {
    let rejection = |settings: &[(&str, &str)]| {
        let all = [&[("bootstrap.servers", "a:1")], settings].concat();
        AdminConfig::from_properties(all).expect_err("an invalid configuration").to_string()
    };
    assert!(
        rejection(&[("security.protocol", "SSL"), ("ssl.ca.location", "/absent")]).contains("ssl.truststore.location")
    );
    assert!(rejection(&[("security.protocol", "SASL_PLAINTEXT")]).contains("GSSAPI"));

    let plain = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN")];
    assert!(rejection(&plain).contains("sasl.jaas.config"));

    let broken = [&plain[..], &[("sasl.jaas.config", "x required password=\"my-secret\"")]].concat();
    assert!(!rejection(&broken).contains("my-secret"));

    let jaas = jaas_config("a", "my-secret");
    let all = [&[("bootstrap.servers", "a:1")], &plain[..], &[("sasl.jaas.config", jaas.as_str())]].concat();
    let (config, _) = AdminConfig::from_properties(all).expect("a valid configuration");
    assert!(!format!("{config:?}").contains("my-secret"));
}
