//! Authentication as the cluster's users, and ACLs per subject.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use schema_registry::Registry;
use security::{Operation, ResourceType};
use serde_json::Value::Null;
use serde_json::json;
use testkit::{Authority, TestBroker, eventually};

use crate::harness::{Api, assert_fresh, record, start};

pub async fn start_as(broker: &TestBroker, user: &str, set: &[(&str, &str)]) -> Registry {
    let (servers, password) = (broker.sasl_address().to_string(), format!("{user}-secret"));
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let jaas = format!("{module} required username=\"{user}\" password=\"{password}\";");
    let usual = [
        ("kafkastore.bootstrap.servers", servers.as_str()),
        ("kafkastore.security.protocol", "SASL_PLAINTEXT"),
        ("kafkastore.sasl.mechanism", "PLAIN"),
        ("kafkastore.sasl.jaas.config", &jaas),
        ("http.authorization.refresh.ms", "10"),
    ];
    start(broker, &[&usual, set].concat()).await
}

fn with_password(registry: &Registry, user: &str, password: &str) -> Api {
    let mut api = Api::of(registry);
    api.authorization = Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
    api
}

pub fn user(registry: &Registry, name: &str) -> Api {
    with_password(registry, name, &format!("{name}-secret"))
}

async fn until_allowed(api: &Api, path: &str) {
    eventually("the ACL takes effect", async || !matches!(api.call("GET", path, &Null).await, Err((40301, _)))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_rejects_a_user_without_permissions() {
    let broker = TestBroker::secured_with(&[]).await;
    let registry = start_as(&broker, "admin", &[]).await;
    let (admin, bob) = (user(&registry, "admin"), user(&registry, "bob"));
    admin.register(":.c:s", record(&[])).await;
    let guid = admin.ok("POST /subjects/s/versions", record(&[])).await["guid"].as_str().unwrap().to_owned();
    let forbidden = format!(
        "GET /schemas/ids/1,GET /schemas/ids/1/schema,GET /schemas/ids/1/subjects,GET /schemas/ids/1/versions,\
         GET /schemas/guids/{guid},GET /schemas/guids/{guid}/ids,POST /subjects/s,DELETE /subjects/s,\
         GET /subjects/s/metadata,GET /subjects/s/versions,POST /subjects/s/versions,GET /subjects/s/versions/1,\
         GET /subjects/absent/versions/1,DELETE /subjects/s/versions/1,GET /subjects/s/versions/1/schema,\
         GET /subjects/s/versions/1/referencedby,POST /compatibility/subjects/s/versions,\
         POST /compatibility/subjects/s/versions/1,GET /config,GET /config/s,PUT /config,PUT /config/s,DELETE /config,\
         DELETE /config/s,GET /mode,GET /mode/s,PUT /mode,PUT /mode/s,DELETE /mode,DELETE /mode/s,DELETE /contexts/.c"
    );
    let (body, anonymous) = (json!({"schema": "\"int\"", "mode": "READONLY"}), Api::of(&registry));
    for request in forbidden.split(',') {
        bob.fails(request, body.clone(), 40301).await;
        bob.fails(&request.replacen(" /", " /contexts/.c/", 1), body.clone(), 40301).await;
        anonymous.fails(request, body.clone(), 401).await;
    }
    for (path, visible) in [("/subjects", json!([])), ("/schemas", json!([])), ("/contexts", json!(["."]))] {
        assert_eq!(bob.get(path).await, visible);
    }
    anonymous.fails("GET /", Null, 401).await;
    anonymous.fails("GET /metrics", Null, 401).await;
    bob.fails("GET /metrics", Null, 403).await;
    anonymous.fails("POST /vltava/writer/1", Null, 401).await;
    with_password(&registry, "admin", "wrong").fails("GET /subjects", Null, 401).await;
    with_password(&registry, "admin", "").fails("GET /subjects", Null, 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subjects_follow_their_topics_acls_also_through_the_writer() {
    let broker = TestBroker::secured_with(&[]).await;
    let writer = start_as(&broker, "admin", &[]).await;
    let follower = start_as(&broker, "admin", &[("leader.eligibility", "false")]).await;
    let (admin, alice, bob) = (user(&writer, "admin"), user(&follower, "alice"), user(&follower, "bob"));
    admin.register("shared", record(&[])).await;
    let referring = json!({"schema": "[\"R\"]", "references": [{"name": "R", "subject": "shared", "version": 1}]});
    broker.allow("alice", Operation::Write, ResourceType::Topic, "orders").await;
    broker.allow("bob", Operation::Read, ResourceType::Topic, "orders").await;
    until_allowed(&user(&writer, "bob"), "/subjects/orders-key/versions").await;
    until_allowed(&bob, "/subjects/orders-key/versions").await;
    assert_eq!(alice.register("orders-key", json!({"schema": "\"int\""})).await, 2);
    bob.fails("POST /subjects/orders-key/versions", json!({"schema": "\"long\""}), 40301).await;
    assert_fresh(async || bob.get("/subjects").await, &json!(["orders-key"])).await;
    assert_eq!(bob.get("/schemas/ids/2").await["schema"], "\"int\"");

    alice.fails("POST /subjects/orders-value/versions", referring.clone(), 40301).await;
    bob.fails("GET /subjects/shared/versions/1", Null, 40301).await;
    admin.register("orders-value", referring).await;
    assert_eq!(bob.get("/subjects/shared/versions/1").await["id"], 1);

    admin.register("secret", json!({"schema": "\"string\""})).await;
    admin.ok("PUT /config/orders", json!({"alias": "secret"})).await;
    bob.fails("GET /subjects/orders/versions/1", Null, 40301).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_cannot_read_the_acls_allows_nothing() {
    let broker = TestBroker::secured_with(&[]).await;
    let registry = start_as(&broker, "alice", &[]).await;
    user(&registry, "admin").fails("GET /subjects", Null, 503).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bearer_tokens_are_verified_by_the_cluster() {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"x\";";
    let validator =
        "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
    let broker = TestBroker::secured_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", module),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", validator),
    ])
    .await;
    let registry = start_as(&broker, "admin", &[]).await;
    let with_token = |subject: &str, expiry: u64| {
        let parts = [json!({"alg": "none"}), json!({"sub": subject, "exp": expiry})];
        let [header, claims] = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let mut api = Api::of(&registry);
        api.authorization = Some(format!("Bearer {header}.{claims}."));
        api
    };
    assert_eq!(with_token("admin", 4_000_000_000).get("/mode").await["mode"], "READWRITE");
    assert!(with_token("bob", 4_000_000_000).fails("GET /mode", Null, 40301).await.contains("User:bob"));
    with_token("admin", 1000).fails("GET /mode", Null, 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_is_a_principal() {
    let (broker, authority) = (TestBroker::secured_with(&[]).await, Authority::default());
    let (trusted, own, client) = (authority.certificate(), authority.issue("localhost"), authority.issue("alice"));
    let keys = |(key, chain): &'_ (String, String)| {
        [("ssl.keystore.key", key.clone()), ("ssl.keystore.certificate.chain", chain.clone())]
    };
    let (own, client) = (keys(&own), keys(&client));
    let mut set = vec![
        ("listeners", "https://localhost:0"),
        ("ssl.client.authentication", "REQUIRED"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        ("ssl.truststore.certificates", &trusted),
    ];
    set.extend(own.iter().map(|(key, value)| (*key, value.as_str())));
    let registry = start_as(&broker, "admin", &set).await;
    let mut set = vec![("ssl.truststore.certificates", trusted.as_str())];
    set.extend(client.iter().map(|(key, value)| (*key, value.as_str())));
    let alice = Api::with_keys(&registry.urls()[0], &set);
    assert!(alice.fails("GET /subjects/s/versions", Null, 40301).await.contains("User:alice lacks"));
    broker.allow("alice", Operation::Write, ResourceType::Topic, "s").await;
    until_allowed(&alice, "/subjects/s/versions").await;
    assert_eq!(alice.register("s", record(&[])).await, 1);
}
