//! OAUTHBEARER over the wire: an identity provider's tokens authenticate connections until they expire.

use std::time::Duration;

use bytes::Bytes;
use security::jwt::unsecured_token;
use security::sasl::{BEARER_NOTED, bearer_token};
use testkit::{Client, IdentityProvider, SigningKey, TestBroker, wait_until};
use types::ErrorCode;
use wire::{MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};

const UNSECURED: &str =
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";

async fn say(client: &mut Client, message: &[u8]) -> SaslAuthenticateResponse {
    client.ask(2, &SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(message), ..Default::default() }).await
}

async fn handshake(client: &mut Client) -> ErrorCode {
    let answer = client.ask(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }).await;
    ErrorCode::from_code(answer.error_code)
}

async fn show(client: &mut Client, token: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client).await, ErrorCode::None);
    say(client, &bearer_token(token, &[("traceId".to_owned(), "1".to_owned())].into()).expect("it can be sent")).await
}

/// Presents a token on a new connection.
async fn login(broker: &TestBroker, token: &str) -> (Client, SaslAuthenticateResponse) {
    let mut client = Client::connect(broker.sasl_address()).await;
    let answer = show(&mut client, token).await;
    (client, answer)
}

async fn can_ask(client: &mut Client) -> bool {
    client.try_ask(9, &MetadataRequest { topics: None, ..Default::default() }).await.is_ok()
}

async fn is_refused(broker: &TestBroker, token: &str) {
    let (mut client, answer) = login(broker, token).await;
    assert_eq!((answer.error_code, &answer.auth_bytes[..]), (0, &br#"{"status":"invalid_token"}"#[..]));
    let answer = say(&mut client, BEARER_NOTED).await;
    assert_eq!(ErrorCode::from_code(answer.error_code), ErrorCode::SaslAuthenticationFailed);
    assert_eq!(answer.error_message.as_deref(), Some(r#"{"status":"invalid_token"}"#));
    assert_eq!(client.receive_raw().await, None, "the connection ends");
}

/// The connection ends without a response, after which clients try again.
async fn is_undecided(broker: &TestBroker, token: &str) {
    let mut client = Client::connect(broker.sasl_address()).await;
    assert_eq!(handshake(&mut client).await, ErrorCode::None);
    let auth_bytes = bearer_token(token, &[].into()).expect("it can be sent").into();
    assert!(client.try_ask(2, &SaslAuthenticateRequest { auth_bytes, ..Default::default() }).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_is_not_rejected_for_a_key_that_cannot_be_loaded() {
    let provider = IdentityProvider::start().await;
    provider.answer_instead(Some("down"));
    let set = [
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "100"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "100"),
    ];
    let broker = provider.broker(&set).await;
    let first = provider.token("alice");
    is_undecided(&broker, &first).await;
    is_refused(&broker, "nonsense").await;

    provider.answer_instead(None);
    let asked = provider.asked_for_keys();
    wait_until("the keys are loaded", async || provider.asked_for_keys(), |it| *it > asked + 1).await;
    let unknown = SigningKey::ec("second").sign("{}");
    is_refused(&broker, &unknown).await;

    provider.answer_instead(Some("down"));
    let asked = provider.asked_for_keys();
    wait_until("a refresh has failed", async || provider.asked_for_keys(), |it| *it > asked + 1).await;
    is_undecided(&broker, &unknown).await;
    assert!(can_ask(&mut login(&broker, &first).await.0).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_authenticates_until_it_expires() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[]).await;
    let (mut client, answer) = login(&broker, &provider.token("alice")).await;
    assert_eq!((answer.error_code, answer.auth_bytes.len()), (0, 0));
    assert!((3_500_000..=3_600_000).contains(&answer.session_lifetime_ms), "{}", answer.session_lifetime_ms);
    assert!(can_ask(&mut client).await);
}

#[tokio::test(start_paused = true)]
async fn session_ends_with_its_token_unless_the_same_user_renews_it() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", UNSECURED),
    ])
    .await;
    let token = |user: &str, seconds: &str| {
        let options = [("unsecuredLoginStringClaim_sub", user), ("unsecuredLoginLifetimeSeconds", seconds)];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        unsecured_token(&options, testkit::now_ms()).expect("a token")
    };

    let (mut client, answer) = login(&broker, &token("alice", "2")).await;
    assert!((1..=2_000).contains(&answer.session_lifetime_ms), "{}", answer.session_lifetime_ms);
    assert!(can_ask(&mut client).await);
    tokio::time::sleep(Duration::from_millis(2_001)).await;
    assert!(!can_ask(&mut client).await);

    for (user, code) in [("alice", ErrorCode::None), ("bob", ErrorCode::SaslAuthenticationFailed)] {
        let (mut client, _) = login(&broker, &token("alice", "2")).await;
        wait_until("it may be renewed", async || handshake(&mut client).await, |it| *it != ErrorCode::IllegalSaslState)
            .await;
        let answer = say(&mut client, &bearer_token(&token(user, "3600"), &[].into()).expect("it can be sent")).await;
        assert_eq!(ErrorCode::from_code(answer.error_code), code, "{user}");
        assert_eq!(can_ask(&mut client).await, code == ErrorCode::None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_tokens_are_rejected_with_the_mechanisms_error() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[]).await;
    let good = provider.token("alice");
    let unsigned = [("unsecuredLoginStringClaim_sub".to_owned(), "admin".to_owned())].into();
    let unsigned = unsecured_token(&unsigned, runtime::Clock::system().now_ms()).expect("a token");
    for wrong in [SigningKey::rsa("first").sign("{}"), unsigned, "nonsense".to_owned(), good.replace('.', "..")] {
        is_refused(&broker, &wrong).await;
    }
    // A message that violates the mechanism does not get the mechanism's error.
    for message in [&b""[..], BEARER_NOTED, b"\0alice\0alice-secret", b"n,a=bob,\x01auth=Bearer x\x01\x01 "] {
        let mut client = Client::connect(broker.sasl_address()).await;
        handshake(&mut client).await;
        let answer = say(&mut client, message).await;
        assert_eq!(ErrorCode::from_code(answer.error_code), ErrorCode::SaslAuthenticationFailed, "{message:?}");
        assert_eq!(client.receive_raw().await, None);
    }
    // The client must acknowledge a rejection. Another attempt is no acknowledgement.
    let (mut client, _) = login(&broker, "nonsense").await;
    let answer = say(&mut client, &bearer_token(&good, &[].into()).expect("it can be sent")).await;
    assert_eq!(ErrorCode::from_code(answer.error_code), ErrorCode::SaslAuthenticationFailed);
    assert!(can_ask(&mut login(&broker, &good).await.0).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_rotation_at_the_provider_locks_no_client_out() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[]).await;
    assert!(can_ask(&mut login(&broker, &provider.token("alice")).await.0).await);
    provider.change_key(SigningKey::ec("second"));
    assert!(can_ask(&mut login(&broker, &provider.token("alice")).await.0).await, "the login has waited for the key");
    assert_eq!(provider.asked_for_keys(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsigned_tokens_are_accepted_only_if_configured_explicitly() {
    let broker = TestBroker::secured_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", UNSECURED),
        (
            "listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredValidatorRequiredScope=\"in\";",
        ),
    ])
    .await;
    let token = |scope: &str| {
        let options = [("unsecuredLoginStringClaim_sub", "alice"), ("unsecuredLoginStringClaim_scope", scope)];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        unsecured_token(&options, runtime::Clock::system().now_ms()).expect("a token")
    };
    assert!(can_ask(&mut login(&broker, &token("in")).await.0).await);
    let (_, answer) = login(&broker, &token("out")).await;
    assert_eq!(answer.auth_bytes, r#"{"scope":"in","status":"insufficient_scope"}"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_without_audience_is_accepted_only_when_the_check_is_turned_off() {
    let provider = IdentityProvider::start().await;
    let token_of =
        |issuer: &str| provider.key().sign(&format!(r#"{{"iss":"{issuer}","sub":"alice","iat":1,"exp":99999999999}}"#));
    let allowed = ("sasl.oauthbearer.allow.unverified.audience", "true");
    let unchecked = provider.broker(&[allowed, ("sasl.oauthbearer.expected.audience", "")]).await;
    assert!(can_ask(&mut login(&unchecked, &token_of(testkit::ISSUER)).await.0).await);
    is_refused(&unchecked, &token_of("https://other.test")).await;
    let any_issuer =
        [allowed, ("sasl.oauthbearer.expected.audience", ""), ("sasl.oauthbearer.allow.unverified.issuer", "true")];
    is_refused(&provider.broker(&any_issuer).await, &token_of("https://other.test")).await;
    let without_issuer =
        provider.broker(&[&any_issuer[..], &[("sasl.oauthbearer.expected.issuer", "")]].concat()).await;
    assert!(can_ask(&mut login(&without_issuer, &token_of("https://other.test")).await.0).await);
    let with_audience = provider.broker(&[allowed]).await;
    is_refused(&with_audience, &token_of(testkit::ISSUER)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_is_unhealthy_while_a_listener_has_no_keys() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let provider = IdentityProvider::start().await;
    provider.answer_instead(Some("not a key set"));
    let set = [("vltava.metrics.listener", "127.0.0.1:0"), ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "100")];
    let broker = provider.broker(&set).await;
    let address = broker.server().metrics_address().expect("a metrics listener");
    let health = async || {
        let mut stream = tokio::net::TcpStream::connect(address).await.expect("a connection");
        stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("a response");
        response
    };
    assert!(health().await.starts_with("HTTP/1.0 503"));
    provider.answer_instead(None);
    wait_until("the keys are loaded", &health, |it| it.starts_with("HTTP/1.0 200")).await;
    provider.answer_instead(Some(r#"{"keys":[]}"#));
    wait_until("the keys are withdrawn", &health, |it| it.starts_with("HTTP/1.0 503")).await;
    is_undecided(&broker, &provider.token("alice")).await;
}
