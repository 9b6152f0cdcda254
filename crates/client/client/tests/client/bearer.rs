//! OAUTHBEARER: tokens from an identity provider, from a file, unsigned ones, and sessions that are renewed while they are in use.

use std::time::Duration;

use runtime::Disk;
use testkit::{Authority, IdentityProvider, TestBroker};
use vltava_client::{
    Admin, AdminConfig, AdminError, ConnectFailure, Consumer, ConsumerConfig, Execution, NewTopic, RequestError,
    Secret, TopicPartition,
};

const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const UNSECURED: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured";

fn configured(broker: &TestBroker, set: &[(&str, &str)]) -> Result<Admin, String> {
    let servers = broker.sasl_address().to_string();
    let mut all = vec![
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
    ];
    all.extend(set);
    let (config, warnings) = AdminConfig::from_properties(all).map_err(|error| error.to_string())?;
    assert!(warnings.is_empty(), "{warnings:?}");
    assert!(!format!("{config:?}").contains("admin-secret"));
    Ok(Admin::new(config).expect("valid"))
}

async fn failure(admin: &Admin) -> ConnectFailure {
    match admin.describe_cluster(false).await.expect_err("it cannot connect") {
        AdminError::Request(RequestError::Connect(error)) => error.reason,
        other => panic!("not about the connection: {other}"),
    }
}

/// How many requests of an API the broker has answered, whatever their version.
fn answered(broker: &TestBroker, api: &str) -> u64 {
    let line = format!("kafka_network_requestmetrics_requests_total{{request=\"{api}\",");
    let metrics = broker.server().metrics();
    let counted = metrics.lines().filter(|found| found.starts_with(&line));
    counted.map(|found| found.rsplit(' ').next().expect("a value").parse::<u64>().expect("a number")).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_come_from_a_provider_or_a_file() {
    let authority = Authority::default();
    let provider = IdentityProvider::encrypted(&authority).await;
    let roots = authority.certificate();
    let of_node = format!("{MODULE} ssl.truststore.certificates=\"{roots}\";");
    let broker = provider.broker(&[("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", &of_node)]).await;
    let url = provider.tokens_url();
    let url = ("sasl.oauthbearer.token.endpoint.url", url.as_str());

    let login =
        format!("{MODULE} clientId=\"admin\" clientSecret=\"admin-secret\" ssl.truststore.certificates=\"{roots}\";");
    let admin = configured(&broker, &[url, ("sasl.jaas.config", &login)]).expect("it fits");
    admin.describe_cluster(false).await.expect("let in");

    let wrong = [("sasl.jaas.config", &*login.replace("admin-secret", "guess")), url];
    let refused = failure(&configured(&broker, &wrong).expect("it fits")).await;
    assert!(matches!(&refused, ConnectFailure::Authentication(told) if told.contains("invalid_client")), "{refused:?}");

    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("token");
    Disk::os().write_replacing(&file, provider.token("admin").as_bytes()).expect("written");
    let file = format!("file://{}", file.display());
    let admin = configured(&broker, &[("sasl.oauthbearer.token.endpoint.url", &file)]).expect("it fits");
    admin.describe_cluster(false).await.expect("let in");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_token_is_told_as_the_broker_says_it() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[("sasl.oauthbearer.expected.audience", "somebody-else")]).await;
    let url = provider.tokens_url();
    let set = [
        ("sasl.oauthbearer.token.endpoint.url", url.as_str()),
        ("sasl.oauthbearer.client.credentials.client.id", "admin"),
        ("sasl.oauthbearer.client.credentials.client.secret", "admin-secret"),
    ];
    let refused = failure(&configured(&broker, &set).expect("it fits")).await;
    assert!(matches!(&refused, ConnectFailure::Authentication(told) if told.contains("invalid_token")), "{refused:?}");
}

/// The connection stays; what is renewed is the token and the session.
#[tokio::test(start_paused = true)]
async fn a_session_is_renewed_on_its_connection() {
    testkit::simulate();
    let validator = format!("{UNSECURED}.OAuthBearerUnsecuredValidatorCallbackHandler");
    let broker = TestBroker::secured_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", &validator),
    ])
    .await;
    let handler = format!("{UNSECURED}.OAuthBearerUnsecuredLoginCallbackHandler");
    let login = format!("{MODULE} unsecuredLoginStringClaim_sub=\"admin\" unsecuredLoginLifetimeSeconds=\"5\";");
    let set = [("sasl.login.callback.handler.class", handler.as_str()), ("sasl.jaas.config", login.as_str())];
    let admin = configured(&broker, &set).expect("it fits");
    admin.describe_cluster(false).await.expect("let in");
    let connections = answered(&broker, "ApiVersions");
    let logins = answered(&broker, "SaslHandshake");

    // This outlasts four tokens.
    for _ in 0..200 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        admin.describe_cluster(false).await.expect("the session continues");
    }
    assert!(answered(&broker, "SaslHandshake") >= logins + 3);
    assert_eq!(answered(&broker, "ApiVersions"), connections, "the client has reconnected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_succeed_while_the_providers_tokens_are_replaced() {
    let provider = IdentityProvider::start().await;
    provider.set_lifetime(Duration::from_secs(5));
    let broker = provider.broker(&[]).await;
    let url = provider.tokens_url();
    let login = format!("{MODULE} clientId=\"admin\" clientSecret=\"admin-secret\";");
    let set = [("sasl.oauthbearer.token.endpoint.url", url.as_str()), ("sasl.jaas.config", login.as_str())];
    let admin = configured(&broker, &set).expect("it fits");

    let counts = async || {
        admin.describe_cluster(false).await.expect("the session continues");
        (provider.asked_for_tokens(), answered(&broker, "SaslHandshake"))
    };
    let (_, first_logins) = counts().await;
    let has_renewed = |&(tokens, logins): &(usize, u64)| tokens > 2 && logins >= first_logins + 3;
    testkit::wait_until("the client has authenticated with new tokens", counts, has_renewed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_does_not_fit_is_named() {
    let broker = TestBroker::secured_with(&[]).await;
    let refused = |set: &[(&str, &str)]| configured(&broker, set).map(|_| ()).expect_err("it does not fit");
    assert!(refused(&[]).contains("sasl.oauthbearer.token.endpoint.url"));
    assert!(refused(&[("sasl.oauthbearer.token.endpoint.url", "ftp://x/")]).contains("ftp://x/"));
    assert!(refused(&[("sasl.oauthbearer.token.endpoint.url", "http://localhost/")]).contains("client.id"));
    assert!(refused(&[("sasl.login.callback.handler.class", "com.example.Mine")]).contains("com.example.Mine"));
    let extension = format!("{MODULE} unsecuredLoginStringClaim_sub=\"a\" unsecuredLoginExtension_auth=\"b\";");
    assert!(refused(&[("sasl.jaas.config", &extension)]).contains("auth"));
    let unsecured = format!("{UNSECURED}.OAuthBearerUnsecuredLoginCallbackHandler");
    let login = format!("{MODULE} unsecuredLoginStringClaim_sub=\"admin\";");
    let admin = configured(&broker, &[("sasl.login.callback.handler.class", &unsecured), ("sasl.jaas.config", &login)]);
    let refused = failure(&admin.expect("it fits")).await;
    assert!(matches!(&refused, ConnectFailure::Authentication(told) if told.contains("SCRAM-SHA-512")), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_whose_token_has_expired_for_good_gets_an_error() {
    let provider = IdentityProvider::start().await;
    let keys = [("sasl.oauthbearer.clock.skew.seconds", "0"), ("connections.max.reauth.ms", "600000")];
    let broker = provider.broker(&keys).await;
    let admin = configured(&broker, &[("sasl.oauthbearer.token", &provider.token("admin"))]).expect("it fits");
    admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await;
    provider.set_lifetime(Duration::from_secs(2));

    let (servers, token) = (broker.sasl_address().to_string(), provider.token("admin"));
    let keys = [
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.token", &token),
        ("request.timeout.ms", "3000"),
    ];
    let mut consumer = Consumer::new(ConsumerConfig::from_properties(keys).expect("it fits").0).expect("valid");
    consumer.assign([TopicPartition::new("t", 0)]).expect("it has no group");
    let error = consumer.poll(Duration::from_secs(60)).await.expect_err("the poll does not wait for ever");
    assert!(error.to_string().contains("authentication"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn consumer_reports_only_a_rejection_that_lasts() {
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
    let admin = Admin::new(AdminConfig::from_properties(keys).expect("it fits").0).expect("valid");
    admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await;
    let (config, _) = ConsumerConfig::from_properties(keys).expect("it fits");
    let password = config.client.sasl_password.clone().expect("it is set");
    let mut consumer = Consumer::new(config).expect("valid");
    consumer.assign([TopicPartition::new("t", 0)]).expect("it has no group");

    // Together, the rejections last longer than `request.timeout.ms`.
    for text in ["admin-secret", "wrong"].repeat(3) {
        password.renew_token(&Secret::from(text));
        consumer.poll(Duration::from_secs(20)).await.expect("the rejection may still pass");
    }
    let error = consumer.poll(Duration::from_secs(60)).await.expect_err("the rejection has lasted");
    assert!(error.to_string().contains("authentication"), "{error}");
}
