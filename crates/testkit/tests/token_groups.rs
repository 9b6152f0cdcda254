//! ACLs for the groups of an OAuth token, and Strimzi's validator during an outage of its provider.

use security::sasl::bearer_token;
use security::{Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};
use testkit::{
    AUDIENCE, Authority, Client, ISSUER, IdentityProvider, TestBroker, TestCluster, eventually, eventually_eq,
};
use types::ErrorCode;
use wire::create_acls_request::Creation;
use wire::{CreateAclsRequest, CreateDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::cluster::forwarding::create_topic;
use crate::cluster::secured::secured;
use crate::connection_cache::{self, ALLOWED, DENIED, produce_and_fetch};

const CLAIM: (&str, &str) = ("vltava.acl.groups.claim", "$.realm.groups");

fn token(provider: &IdentityProvider, groups: Value) -> String {
    let claims = json!({
        "iss": ISSUER, "aud": AUDIENCE, "typ": "Bearer", "sub": "alice", "iat": 1, "exp": 99_999_999_999_u64,
        "realm": { "groups": groups },
    });
    provider.key().sign(&claims.to_string())
}

/// Authenticates, or re-authenticates as soon as the broker allows it. Returns whether the token is accepted.
async fn authenticates(client: &mut Client, token: &str) -> bool {
    let handshake = SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() };
    eventually_eq("the handshake succeeds", async || client.ask(1, &handshake).await.error_code, 0).await;
    let auth_bytes = bearer_token(token, &[].into()).expect("no extensions").into();
    let response = client.try_ask(2, &SaslAuthenticateRequest { auth_bytes, ..Default::default() }).await;
    response.is_ok_and(|response| response.error_code == 0 && response.auth_bytes.is_empty())
}

async fn connect(address: std::net::SocketAddr, token: &str) -> Client {
    let mut client = Client::connect(address).await;
    assert!(authenticates(&mut client, token).await);
    client
}

/// `Group:staff` may create the topics that start with `t`, alice those with `own`, and `Group:guests` none.
async fn create_acls(address: std::net::SocketAddr) {
    let acls = [
        ("Group:staff", "t", Permission::Allow),
        ("User:alice", "own", Permission::Allow),
        ("Group:guests", "*", Permission::Deny),
    ];
    let creations = acls.map(|(principal, name, permission)| Creation {
        resource_type: ResourceType::Topic.code(),
        resource_name: name.into(),
        resource_pattern_type: if name == "*" { PatternType::Literal } else { PatternType::Prefixed }.code(),
        principal: principal.into(),
        host: "*".into(),
        operation: Operation::Create.code(),
        permission_type: permission.code(),
        ..Default::default()
    });
    let request = CreateAclsRequest { creations: creations.to_vec(), ..Default::default() };
    let response = Client::login(address, "admin").await.ask(3, &request).await;
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

async fn may_create(client: &mut Client, topic: &str) -> bool {
    match create_topic(client, topic).await {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => true,
        ErrorCode::TopicAuthorizationFailed => false,
        other => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_apply_only_with_the_claim_and_denials_win() {
    let provider = IdentityProvider::start().await;
    for is_enabled in [false, true] {
        let broker = provider.broker(if is_enabled { &[CLAIM] } else { &[] }).await;
        create_acls(broker.sasl_address()).await;
        for (groups, expected) in [
            (json!(null), [false, true]),
            (json!(["Staff", "alice"]), [false, true]),
            (json!("staff"), [true, true]),
            (json!(["staff", "guests"]), [false, false]),
        ] {
            let client = &mut connect(broker.sasl_address(), &token(&provider, groups.clone())).await;
            let found = [may_create(client, "t").await, may_create(client, "own").await];
            assert_eq!(found, if is_enabled { expected } else { [false, true] }, "{groups} {is_enabled}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reauthentication_replaces_the_groups_and_the_cached_decisions() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[CLAIM]).await;
    create_acls(broker.sasl_address()).await;
    let client = &mut Client::connect(broker.sasl_address()).await;
    for (groups, expected) in
        [(json!(["staff"]), [true, true]), (json!([]), [false, true]), (json!(["guests"]), [false, false])]
    {
        assert!(authenticates(client, &token(&provider, groups.clone())).await);
        assert_eq!([may_create(client, "t").await, may_create(client, "own").await], expected, "{groups}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reauthentication_applies_to_the_next_produce_and_fetch() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[CLAIM]).await;
    let admin = &mut Client::login(broker.sasl_address(), "admin").await;
    let id = connection_cache::create_topic(admin).await;
    connection_cache::allow(admin, "Group:staff").await;

    let client = &mut Client::connect(broker.sasl_address()).await;
    for (group, expected) in [("staff", ALLOWED), ("guests", DENIED)] {
        assert!(authenticates(client, &token(&provider, json!([group]))).await);
        for id in [None, Some(id), None, Some(id)] {
            assert_eq!(produce_and_fetch(client, id).await, expected, "{group}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_applies_the_groups_of_a_forwarded_request() {
    let provider = IdentityProvider::start().await;
    let cluster = secured(TestCluster::separate(1, 1), "SASL_PLAINTEXT", &Authority::default())
        .set("listener.name.client.sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER")
        .set("sasl.oauthbearer.jwks.endpoint.url", &provider.keys_url())
        .set("sasl.oauthbearer.expected.issuer", ISSUER)
        .set("sasl.oauthbearer.expected.audience", AUDIENCE)
        .set_for(1, CLAIM.0, CLAIM.1);
    let cluster = cluster.start().await;
    create_acls(cluster.address(1)).await;
    for (groups, expected) in
        [(json!(["staff"]), [true, true]), (json!([]), [false, true]), (json!(["guests"]), [false, false])]
    {
        let client = &mut connect(cluster.address(1), &token(&provider, groups.clone())).await;
        assert_eq!([may_create(client, "t").await, may_create(client, "own").await], expected, "{groups}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_of_a_group_cannot_create_its_own_delegation_token() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[CLAIM, ("delegation.token.secret.key", "secret")]).await;
    for (groups, code) in
        [(json!([]), ErrorCode::None), (json!(["guests"]), ErrorCode::DelegationTokenRequestNotAllowed)]
    {
        let client = &mut connect(broker.sasl_address(), &token(&provider, groups)).await;
        let request = CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() };
        assert_eq!(ErrorCode::from_code(client.ask(3, &request).await.error_code), code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_keys_reject_new_connections_but_close_none() {
    let provider = IdentityProvider::start().await;
    let options = format!(
        r#"{} required oauth.jwks.endpoint.uri="{}" oauth.valid.issuer.uri="{ISSUER}" oauth.jwks.ignore.key.use=true
           oauth.jwks.refresh.seconds=1 oauth.jwks.expiry.seconds=2;"#,
        security::jaas::OAUTH_LOGIN_MODULE,
        provider.keys_url(),
    );
    let broker = TestBroker::secured_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", security::strimzi::VALIDATOR),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", &options),
    ])
    .await;
    let token = token(&provider, json!([]));
    let accepts_new = async || {
        let mut client = Client::connect(broker.sasl_address()).await;
        authenticates(&mut client, &token).await.then_some(client)
    };
    let mut open = None;
    eventually("the keys are loaded", async || {
        open = accepts_new().await;
        open.is_some()
    })
    .await;
    provider.answer_instead(Some("down"));
    eventually("the keys expire", async || accepts_new().await.is_none()).await;
    assert!(authenticates(&mut open.expect("a connection"), &token).await);
    provider.answer_instead(None);
    eventually("the keys are refreshed", async || accepts_new().await.is_some()).await;
}
