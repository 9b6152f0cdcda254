//! Configs in requests that would read files or environment variables, contact another server, or run the sender's
//! code.
//!
//! Kafka has had each of these vulnerabilities: variables of `config.providers` (CVE-2024-31141), login modules that
//! fetch classes (CVE-2023-25194, CVE-2025-27818, CVE-2025-27819), addresses of identity providers (CVE-2025-27817),
//! and lookups in log messages (CVE-2021-44228).

use std::time::Duration;

use tokio::net::TcpListener;
use wire::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, MetadataRequest,
    alter_configs_request as whole, describe_configs_request as asked, incremental_alter_configs_request as single,
    metadata_request::Topic,
};

use crate::hostile::stage::{Row, SECRET, Stage, code, row};

const BROKERS: i8 = 4;
const NODE: &str = "1";
/// This key accepts any text, and has no effect here.
const TEXT: &str = "ssl.secure.random.implementation";
const LOGIN: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";

pub const ROWS: &[Row] = &[
    row!("a number that stands in a file of the node", "INVALID_REQUEST", async |it: &Stage| {
        // The value would be valid if the placeholder were resolved.
        set(it, "log.cleaner.threads", &format!("${{file:{}:threads}}", it.secrets())).await
    }),
    row!(
        "a text that stands in a file of the node",
        "NONE, shown as it was sent",
        writes("__cluster_metadata"),
        async |it: &Stage| { text(it, &format!("${{file:{}:name}}", it.secrets())).await }
    ),
    row!(
        "a text that stands in the node's environment",
        "NONE, shown as it was sent",
        writes("__cluster_metadata"),
        async |it: &Stage| { text(it, "${env:PATH}").await }
    ),
    row!("Kafka's own login module", "NONE", writes("__cluster_metadata"), async |it: &Stage| {
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";";
        set(it, LOGIN, module).await
    }),
    row!("login modules that fetch what they run", "INVALID_REQUEST", async |it: &Stage| {
        let modules = ["JndiLoginModule", "LdapLoginModule", "KeyStoreLoginModule"];
        let modules =
            modules.map(|name| format!("com.sun.security.auth.module.{name} required a=\"ldap://127.0.0.1\";"));
        let mut seen = Vec::new();
        for key in [LOGIN, "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config", "sasl.jaas.config"] {
            for module in &modules {
                seen.push(set(it, key, module).await);
            }
        }
        all(seen)
    }),
    row!("classes of one's own", "INVALID_REQUEST", async |it: &Stage| {
        let mut seen = Vec::new();
        for key in [
            "alter.config.policy.class.name",
            "authorizer.class.name",
            "client.quota.callback.class",
            "create.topic.policy.class.name",
            "listener.name.sasl_plaintext.plain.sasl.server.callback.handler.class",
            "listener.name.ssl.ssl.engine.factory.class",
            "metric.reporters",
            "principal.builder.class",
            "sasl.client.callback.handler.class",
            "sasl.login.callback.handler.class",
            "sasl.login.class",
            "sasl.oauthbearer.jwt.validator.class",
        ] {
            seen.push(set(it, key, "com.sun.security.auth.module.JndiLoginModule").await);
        }
        all(seen)
    }),
    row!("identity providers of one's own", "INVALID_REQUEST", async |it: &Stage| {
        let mut seen = Vec::new();
        for key in ["sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.token.endpoint.url"] {
            for url in ["file:///etc/passwd", "http://169.254.169.254/latest/meta-data"] {
                seen.push(set(it, key, url).await);
                seen.push(set(it, &format!("listener.name.sasl_ssl.oauthbearer.{key}"), url).await);
            }
        }
        all(seen)
    }),
    row!(
        "key stores that are missing, no file, without an end, or something else",
        "INVALID_REQUEST",
        async |it: &Stage| {
            let mut seen = Vec::new();
            for path in
                ["/nowhere", "/", "/dev/zero", "/proc/self/environ", env!("CARGO_BIN_EXE_vltava"), &it.secrets()]
            {
                seen.push(set(it, "listener.name.ssl.ssl.keystore.location", path).await);
                seen.push(set(it, "listener.name.ssl.ssl.truststore.location", path).await);
            }
            all(seen)
        }
    ),
    row!("a name that a log could look up", "TOPIC_AUTHORIZATION_FAILED, logged as it was sent", async |it: &Stage| {
        let called = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let name = format!("${{jndi:ldap://{}/x}}", called.local_addr().expect("it has an address"));
        let topic = Topic { name: Some(name.as_str().into()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        // A denial is logged.
        let answer = it.connect_sasl().await.authenticated("alice").await.ask(9, &request).await;
        it.logs(&name).await;
        let logged = match tokio::time::timeout(Duration::ZERO, called.accept()).await {
            Err(_) => "logged as it was sent",
            Ok(_) => "the broker connected to the address",
        };
        format!("{}, {logged}", code(answer.topics[0].error_code))
    }),
];

/// The distinct results, as one text.
fn all(mut seen: Vec<String>) -> String {
    seen.sort_unstable();
    seen.dedup();
    seen.join(", ")
}

/// Sets a text value, and reads it back.
async fn text(it: &Stage, value: &str) -> String {
    let seen = set(it, TEXT, value).await;
    let resource = asked::Resource {
        resource_type: BROKERS,
        resource_name: NODE.into(),
        configuration_keys: Some(vec![TEXT.into()]),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let answer = it.connect().await.ask(4, &request).await;
    let shown = answer.results[0].configs[0].value.as_deref();
    format!("{seen}, shown {}", if shown == Some(value) { "as it was sent" } else { "changed" })
}

/// Sets a broker config with both APIs. No response may reveal a file's content.
async fn set(it: &Stage, name: &str, value: &str) -> String {
    let mut client = it.connect().await;
    let config = single::Config { name: name.into(), value: Some(value.into()), ..Default::default() };
    let resource = single::Resource {
        resource_type: BROKERS,
        resource_name: NODE.into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let one = client.ask(1, &request).await;
    let config = whole::Config { name: name.into(), value: Some(value.into()), ..Default::default() };
    let resource = whole::Resource {
        resource_type: BROKERS,
        resource_name: NODE.into(),
        configs: vec![config],
        ..Default::default()
    };
    let other = client.ask(2, &AlterConfigsRequest { resources: vec![resource], ..Default::default() }).await;
    assert!(!format!("{one:?}{other:?}").contains(SECRET), "{one:?}, {other:?}");
    all(vec![code(one.responses[0].error_code), code(other.responses[0].error_code)])
}
