//! OAUTHBEARER with tokens from an identity provider or a file, unsigned tokens, and reauthentication.

use std::time::Duration;

use runtime::Disk;
use testkit::{Authority, IdentityProvider, TestBroker};
use vltava_client::{
    Admin, AdminConfig, AdminError, ConnectFailure, Consumer, ConsumerConfig, Execution, NewTopic, RequestError,
    Secret, TopicPartition,
};

const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const UNSECURED: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured";

fn admin_with(broker: &TestBroker, overrides: &[(&str, &str)]) -> Result<Admin, String> {
    let servers = broker.sasl_address().to_string();
    let mut all = vec![
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
    ];
    all.extend(overrides);
    let (config, warnings) = AdminConfig::from_properties(all).map_err(|error| error.to_string())?;
    assert!(warnings.is_empty(), "{warnings:?}");
    assert!(!format!("{config:?}").contains("admin-secret"));
    Ok(Admin::new(config).expect("valid"))
}

async fn connect_failure(admin: &Admin) -> ConnectFailure {
    match admin.describe_cluster(false).await.expect_err("the connection fails") {
        AdminError::Request(RequestError::Connect(error)) => error.reason,
        other => panic!("not a connection error: {other}"),
    }
}

/// Returns how many requests the broker has handled for an API, summed over all versions.
fn request_count(broker: &TestBroker, api: &str) -> u64 {
    let prefix = format!("kafka_network_requestmetrics_requests_total{{request=\"{api}\",");
    let metrics = broker.server().metrics();
    let samples = metrics.lines().filter(|line| line.starts_with(&prefix));
    samples.map(|line| line.rsplit(' ').next().expect("a value").parse::<u64>().expect("a number")).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_come_from_a_provider_or_a_file() {
    let authority = Authority::default();
    let provider = IdentityProvider::encrypted(&authority).await;
    let roots = authority.certificate();
    let broker_jaas = format!("{MODULE} ssl.truststore.certificates=\"{roots}\";");
    let broker = provider.broker(&[("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", &broker_jaas)]).await;
    let url = provider.tokens_url();
    let url = ("sasl.oauthbearer.token.endpoint.url", url.as_str());

    let login =
        format!("{MODULE} clientId=\"admin\" clientSecret=\"admin-secret\" ssl.truststore.certificates=\"{roots}\";");
    let admin = admin_with(&broker, &[url, ("sasl.jaas.config", &login)]).expect("a valid configuration");
    admin.describe_cluster(false).await.expect("authenticated");

    let wrong = [("sasl.jaas.config", &*login.replace("admin-secret", "guess")), url];
    let rejection = connect_failure(&admin_with(&broker, &wrong).expect("a valid configuration")).await;
    assert!(
        matches!(&rejection, ConnectFailure::Authentication(message) if message.contains("invalid_client")),
        "{rejection:?}"
    );

    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("token");
    Disk::os().write_replacing(&file, provider.token("admin").as_bytes()).expect("written");
    let file = format!("file://{}", file.display());
    let admin = admin_with(&broker, &[("sasl.oauthbearer.token.endpoint.url", &file)]).expect("a valid configuration");
    admin.describe_cluster(false).await.expect("authenticated");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_token_reports_the_brokers_error() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[("sasl.oauthbearer.expected.audience", "somebody-else")]).await;
    let url = provider.tokens_url();
    let settings = [
        ("sasl.oauthbearer.token.endpoint.url", url.as_str()),
        ("sasl.oauthbearer.client.credentials.client.id", "admin"),
        ("sasl.oauthbearer.client.credentials.client.secret", "admin-secret"),
    ];
    let rejection = connect_failure(&admin_with(&broker, &settings).expect("a valid configuration")).await;
    assert!(
        matches!(&rejection, ConnectFailure::Authentication(message) if message.contains("invalid_token")),
        "{rejection:?}"
    );
}

/// The client renews its token and reauthenticates without reconnecting.
#[tokio::test(start_paused = true)]
async fn session_is_renewed_without_reconnecting() {
    testkit::simulate();
    let validator = format!("{UNSECURED}.OAuthBearerUnsecuredValidatorCallbackHandler");
    let broker = TestBroker::secured_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", &validator),
    ])
    .await;
    let handler = format!("{UNSECURED}.OAuthBearerUnsecuredLoginCallbackHandler");
    let login = format!("{MODULE} unsecuredLoginStringClaim_sub=\"admin\" unsecuredLoginLifetimeSeconds=\"5\";");
    let settings = [("sasl.login.callback.handler.class", handler.as_str()), ("sasl.jaas.config", login.as_str())];
    let admin = admin_with(&broker, &settings).expect("a valid configuration");
    admin.describe_cluster(false).await.expect("authenticated");
    let connections = request_count(&broker, "ApiVersions");
    let handshakes = request_count(&broker, "SaslHandshake");

    // The loop runs for four token lifetimes.
    for _ in 0..200 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        admin.describe_cluster(false).await.expect("the session continues");
    }
    assert!(request_count(&broker, "SaslHandshake") >= handshakes + 3);
    assert_eq!(request_count(&broker, "ApiVersions"), connections, "the client has reconnected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_succeed_while_the_providers_tokens_are_replaced() {
    let provider = IdentityProvider::start().await;
    provider.set_lifetime(Duration::from_secs(5));
    let broker = provider.broker(&[]).await;
    let url = provider.tokens_url();
    let login = format!("{MODULE} clientId=\"admin\" clientSecret=\"admin-secret\";");
    let settings = [("sasl.oauthbearer.token.endpoint.url", url.as_str()), ("sasl.jaas.config", login.as_str())];
    let admin = admin_with(&broker, &settings).expect("a valid configuration");

    let counts = async || {
        admin.describe_cluster(false).await.expect("the session continues");
        (provider.asked_for_tokens(), request_count(&broker, "SaslHandshake"))
    };
    let (_, initial_handshakes) = counts().await;
    let has_renewed = |&(tokens, handshakes): &(usize, u64)| tokens > 2 && handshakes >= initial_handshakes + 3;
    testkit::wait_until("the client has authenticated with new tokens", counts, has_renewed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_oauth_configuration_is_named_in_the_error() {
    let broker = TestBroker::secured_with(&[]).await;
    let rejection =
        |overrides: &[(&str, &str)]| admin_with(&broker, overrides).map(|_| ()).expect_err("an invalid configuration");
    assert!(rejection(&[]).contains("sasl.oauthbearer.token.endpoint.url"));
    assert!(rejection(&[("sasl.oauthbearer.token.endpoint.url", "ftp://x/")]).contains("ftp://x/"));
    assert!(rejection(&[("sasl.oauthbearer.token.endpoint.url", "http://localhost/")]).contains("client.id"));
    assert!(rejection(&[("sasl.login.callback.handler.class", "com.example.Mine")]).contains("com.example.Mine"));

    let extension = format!("{MODULE} unsecuredLoginStringClaim_sub=\"a\" unsecuredLoginExtension_auth=\"b\";");
    assert!(rejection(&[("sasl.jaas.config", &extension)]).contains("auth"));

    let unsecured = format!("{UNSECURED}.OAuthBearerUnsecuredLoginCallbackHandler");
    let login = format!("{MODULE} unsecuredLoginStringClaim_sub=\"admin\";");
    let admin = admin_with(&broker, &[("sasl.login.callback.handler.class", &unsecured), ("sasl.jaas.config", &login)]);
    let rejection = connect_failure(&admin.expect("a valid configuration")).await;
    assert!(
        matches!(&rejection, ConnectFailure::Authentication(message) if message.contains("SCRAM-SHA-512")),
        "{rejection:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_with_an_expired_static_token_gets_an_error() {
    let provider = IdentityProvider::start().await;
    let keys = [("sasl.oauthbearer.clock.skew.seconds", "0"), ("connections.max.reauth.ms", "600000")];
    let broker = provider.broker(&keys).await;
    let admin =
        admin_with(&broker, &[("sasl.oauthbearer.token", &provider.token("admin"))]).expect("a valid configuration");
    admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await;
    provider.set_lifetime(Duration::from_secs(2));

    let servers = broker.sasl_address().to_string();
    let token = provider.token("admin");
    let keys = [
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.token", &token),
        ("request.timeout.ms", "3000"),
    ];
    let mut consumer =
        Consumer::new(ConsumerConfig::from_properties(keys).expect("a valid configuration").0).expect("valid");
    consumer.assign([TopicPartition::new("t", 0)]).expect("no group");
    let error = consumer.poll(Duration::from_secs(60)).await.expect_err("the poll fails before its timeout");
    assert!(error.to_string().contains("authentication"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn consumer_reports_only_persistent_authentication_failures() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[("connections.max.reauth.ms", "2000")]).await;
    let servers = broker.sasl_address().to_string();
    let keys = [
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "admin"),
        ("sasl.password", "admin-secret"),
    ];
    let admin = Admin::new(AdminConfig::from_properties(keys).expect("a valid configuration").0).expect("valid");
    admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await;
    let (config, _) = ConsumerConfig::from_properties(keys).expect("a valid configuration");
    let password = config.client.sasl_password.clone().expect("the password is set");
    let mut consumer = Consumer::new(config).expect("valid");
    consumer.assign([TopicPartition::new("t", 0)]).expect("no group");

    // Together, the rejections last longer than `request.timeout.ms`.
    for text in ["admin-secret", "wrong"].repeat(3) {
        password.renew_token(&Secret::from(text));
        consumer.poll(Duration::from_secs(20)).await.expect("the rejection may be temporary");
    }
    let error = consumer.poll(Duration::from_secs(60)).await.expect_err("the rejection is persistent");
    assert!(error.to_string().contains("authentication"), "{error}");
}
