//! SASL over the wire: valid and invalid credentials for each mechanism, requests before authentication, and session
//! expiry.

use std::time::Duration;

use bytes::Bytes;
use security::sasl::{ScramClient, ScramHash, plain_token};
use testkit::{Client, ClientError, TestBroker, wait_until};
use tokio::time::Instant;
use types::ErrorCode;
use wire::alter_user_scram_credentials_request::{Deletion, Upsertion};
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, DescribeUserScramCredentialsRequest,
    IncrementalAlterConfigsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};

/// No delay after a failed authentication, because no test here measures it.
const QUICK: (&str, &str) = ("connection.failed.authentication.delay.ms", "0");
/// Beyond the deadline, so that this timeout is never what closes a connection.
const NO_LOGIN_TIMEOUT: (&str, &str) = ("vltava.unauthenticated.timeout.ms", "3600000");
const SALT: &[u8] = b"0123456789abcdef";

fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number)
}

async fn handshake(client: &mut Client, mechanism: &str) -> SaslHandshakeResponse {
    client.ask(1, &SaslHandshakeRequest { mechanism: mechanism.into() }).await
}

async fn token(client: &mut Client, token: Vec<u8>) -> SaslAuthenticateResponse {
    client.ask(2, &SaslAuthenticateRequest { auth_bytes: Bytes::from(token), ..Default::default() }).await
}

async fn is_closed(client: &mut Client) -> bool {
    client.receive_raw().await.is_none()
}

async fn can_ask(client: &mut Client) -> bool {
    client.try_ask(9, &MetadataRequest { topics: None, ..Default::default() }).await.is_ok()
}

pub(crate) fn upsertion(user: &str, hash: ScramHash, password: &str) -> Upsertion {
    Upsertion {
        name: user.into(),
        mechanism: hash.code(),
        iterations: 4096,
        salt: Bytes::from_static(SALT),
        salted_password: hash.salted_password(password, SALT, 4096).into(),
        ..Default::default()
    }
}

/// Runs a SCRAM exchange and returns the last response.
pub(crate) async fn scram(
    client: &mut Client,
    mechanism: &str,
    user: &str,
    password: &str,
) -> SaslAuthenticateResponse {
    let hash = if mechanism == "SCRAM-SHA-256" { ScramHash::Sha256 } else { ScramHash::Sha512 };
    assert_eq!(handshake(client, mechanism).await.error_code, 0);
    let mut scram = ScramClient::new(hash, user, password, "a-nonce-of-a-test");
    let challenge = token(client, scram.first()).await;
    assert_eq!(challenge.error_code, 0, "whether there is such a user shows at the end only");
    let answer = token(client, scram.prove(&challenge.auth_bytes).expect("a challenge")).await;
    if answer.error_code == 0 {
        scram.check(&answer.auth_bytes).expect("the broker knows the credential");
    }
    answer
}

#[tokio::test(start_paused = true)]
async fn plain_accepts_only_the_correct_password() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    assert!(can_ask(&mut Client::login(broker.sasl_address(), "alice").await).await);
    for wrong in
        [plain_token("alice", "x"), plain_token("carol", "alice-secret"), b"bob\0alice\0alice-secret".to_vec(), vec![]]
    {
        let mut client = Client::connect(broker.sasl_address()).await;
        handshake(&mut client, "PLAIN").await;
        let answer = token(&mut client, wrong).await;
        assert_eq!(code(answer.error_code), ErrorCode::SaslAuthenticationFailed);
        assert!(answer.error_message.is_some_and(|message| !message.contains("alice-secret")));
        assert!(is_closed(&mut client).await);
    }
}

/// Whether the user can authenticate with PLAIN and its own password.
async fn gets_in(broker: &TestBroker, user: &str) -> bool {
    let mut client = Client::connect(broker.sasl_address()).await;
    handshake(&mut client, "PLAIN").await;
    token(&mut client, plain_token(user, &format!("{user}-secret"))).await.error_code == 0
}

#[tokio::test(start_paused = true)]
async fn plain_users_are_added_and_removed_at_run_time() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"admin-secret\" \
                 user_carol=\"carol-secret\";";
    let config = Config {
        name: "listener.name.sasl_plaintext.plain.sasl.jaas.config".into(),
        value: Some(users.into()),
        ..Config::default()
    };
    let node = Resource { resource_type: 4, resource_name: "1".into(), configs: vec![config], ..Resource::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![node], ..Default::default() };
    let answer = Client::login(broker.sasl_address(), "admin").await.ask(1, &request).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
    assert!(gets_in(&broker, "carol").await && !gets_in(&broker, "alice").await);
    assert!(!can_ask(&mut alice).await, "a removed user loses its connections");
    let broker = broker.restart().await;
    assert!(gets_in(&broker, "carol").await && !gets_in(&broker, "alice").await);
}

#[tokio::test(start_paused = true)]
async fn scram_credentials_are_created_used_and_deleted() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let upsertions = vec![upsertion("sam", ScramHash::Sha256, "one"), upsertion("tom", ScramHash::Sha512, "two")];
    let answer = admin.ask(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
    assert!(answer.results.iter().all(|result| result.error_code == 0), "{answer:?}");

    for (mechanism, user, password) in [("SCRAM-SHA-256", "sam", "one"), ("SCRAM-SHA-512", "tom", "two")] {
        let mut client = Client::connect(broker.sasl_address()).await;
        assert_eq!(scram(&mut client, mechanism, user, password).await.error_code, 0);
        assert!(can_ask(&mut client).await);
    }
    let wrong = [("SCRAM-SHA-256", "sam", "two"), ("SCRAM-SHA-512", "sam", "one"), ("SCRAM-SHA-256", "nobody", "one")];
    for (mechanism, user, password) in wrong {
        let mut client = Client::connect(broker.sasl_address()).await;
        let answer = scram(&mut client, mechanism, user, password).await;
        assert_eq!(code(answer.error_code), ErrorCode::SaslAuthenticationFailed);
        let expected = format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
        );
        assert_eq!(answer.error_message.as_deref(), Some(expected.as_str()));
        assert!(is_closed(&mut client).await);
    }

    let described = admin.ask(0, &DescribeUserScramCredentialsRequest { users: None, ..Default::default() }).await;
    let shown: Vec<_> =
        described.results.iter().map(|user| (user.user.as_str(), user.credential_infos.len())).collect();
    assert_eq!(shown, [("sam", 1), ("tom", 1)]);
    let deletions = vec![Deletion { name: "sam".into(), mechanism: 1, ..Default::default() }];
    let answer = admin.ask(0, &AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await;
    assert_eq!(answer.results[0].error_code, 0);
    let mut client = Client::connect(broker.sasl_address()).await;
    assert_ne!(scram(&mut client, "SCRAM-SHA-256", "sam", "one").await.error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn deleted_user_loses_its_connections_and_the_exchanges_that_it_has_begun() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT, ("super.users", "User:admin;User:sam")]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let upsertions = ["sam", "tom"].map(|user| upsertion(user, ScramHash::Sha256, "one")).into();
    admin.ask(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
    let login = async |user| {
        let mut client = Client::connect(broker.sasl_address()).await;
        assert_eq!(scram(&mut client, "SCRAM-SHA-256", user, "one").await.error_code, 0);
        client
    };
    let (mut idle, mut caller, mut tom) = (login("sam").await, login("sam").await, login("tom").await);
    let mut slow = Client::connect(broker.sasl_address()).await;
    handshake(&mut slow, "SCRAM-SHA-256").await;
    let mut exchange = ScramClient::new(ScramHash::Sha256, "sam", "one", "a-nonce-of-a-test");
    let challenge = token(&mut slow, exchange.first()).await;

    let request = AlterUserScramCredentialsRequest {
        deletions: vec![Deletion { name: "sam".into(), mechanism: 1, ..Default::default() }],
        upsertions: vec![upsertion("tom", ScramHash::Sha256, "two")],
        ..Default::default()
    };
    let response = caller.ask(0, &request).await;
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");

    assert!(!can_ask(&mut idle).await && !can_ask(&mut caller).await);
    let proof = exchange.prove(&challenge.auth_bytes).expect("a challenge");
    assert_eq!(code(token(&mut slow, proof).await.error_code), ErrorCode::SaslAuthenticationFailed);
    assert!(can_ask(&mut tom).await, "a new password closes no connection");
}

/// Only a real socket's connection recognizes a node by its software name.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn deleted_user_cannot_keep_its_connection_by_naming_itself_a_node() {
    let own_login =
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"sam\" password=\"one\";";
    let broker = TestBroker::secured_with(&[
        ("super.users", "User:admin;User:sam;User:tom;User:ANONYMOUS"),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256"),
        ("listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config", own_login),
    ])
    .await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let upsertions = ["sam", "tom"].map(|user| upsertion(user, ScramHash::Sha256, "one")).into();
    admin.ask(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
    let login_as_node = async |user| {
        let mut client = Client::connect(broker.sasl_address()).await;
        let versions = ApiVersionsRequest {
            client_software_name: "vltava-node".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        client.ask(3, &versions).await;
        assert_eq!(scram(&mut client, "SCRAM-SHA-256", user, "one").await.error_code, 0);
        assert!(can_ask(&mut client).await);
        client
    };
    let (mut node, mut tom) = (login_as_node("sam").await, login_as_node("tom").await);

    let deletions =
        ["sam", "tom"].map(|user| Deletion { name: user.into(), mechanism: 1, ..Default::default() }).into();
    admin.ask(0, &AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await;

    wait_until("the other user is disconnected", async || can_ask(&mut tom).await, |is_open| !is_open).await;
    assert!(can_ask(&mut node).await, "the brokers' own user keeps replicating");
}

/// The salt and the iterations that the broker returns for a user.
async fn salt_and_iterations(broker: &TestBroker, user: &str) -> String {
    let mut client = Client::connect(broker.sasl_address()).await;
    assert_eq!(handshake(&mut client, "SCRAM-SHA-256").await.error_code, 0);
    let scram = ScramClient::new(ScramHash::Sha256, user, "x", "a-nonce-of-a-test");
    let challenge = token(&mut client, scram.first()).await.auth_bytes;
    let challenge = String::from_utf8_lossy(&challenge);
    challenge.split_once(",s=").expect("a salt").1.to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_restart_does_not_reveal_which_users_exist() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let salted_password = ScramHash::Sha256.salted_password("one", SALT, 8192).into();
    let upsertions =
        vec![Upsertion { iterations: 8192, salted_password, ..upsertion("sam", ScramHash::Sha256, "one") }];
    let answer = admin.ask(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
    assert_eq!(answer.results[0].error_code, 0);
    let before = [salt_and_iterations(&broker, "sam").await, salt_and_iterations(&broker, "nobody").await];
    assert!(before.iter().all(|told| told.ends_with(",i=8192") && told.len() == before[0].len()), "{before:?}");
    let broker = broker.restart().await;
    let after = [salt_and_iterations(&broker, "sam").await, salt_and_iterations(&broker, "nobody").await];
    assert_eq!(after, before);
}

#[tokio::test(start_paused = true)]
async fn invalid_credentials_are_rejected_individually() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let few = Upsertion { iterations: 4095, ..upsertion("few", ScramHash::Sha256, "x") };
    let many = Upsertion { iterations: 16385, ..upsertion("many", ScramHash::Sha256, "x") };
    let odd = Upsertion { mechanism: 9, ..upsertion("odd", ScramHash::Sha256, "x") };
    let twice = || upsertion("twice", ScramHash::Sha256, "x");
    let request = AlterUserScramCredentialsRequest {
        deletions: vec![Deletion { name: "gone".into(), mechanism: 1, ..Default::default() }],
        upsertions: vec![
            few,
            many,
            odd,
            twice(),
            twice(),
            upsertion("", ScramHash::Sha256, "x"),
            upsertion("fine", ScramHash::Sha256, "x"),
        ],
        ..Default::default()
    };
    let answer = admin.ask(0, &request).await;
    let mut told: Vec<(&str, ErrorCode)> =
        answer.results.iter().map(|result| (result.user.as_str(), code(result.error_code))).collect();
    told.sort_by_key(|(user, _)| *user);
    let expected = [
        ("", ErrorCode::UnacceptableCredential),
        ("few", ErrorCode::UnacceptableCredential),
        ("fine", ErrorCode::None),
        ("gone", ErrorCode::ResourceNotFound),
        ("many", ErrorCode::UnacceptableCredential),
        ("odd", ErrorCode::UnsupportedSaslMechanism),
        ("twice", ErrorCode::DuplicateResource),
    ];
    assert_eq!(told, expected);
    // A user without Alter on the cluster can neither change nor see credentials.
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let answer = alice.ask(0, &request).await;
    assert!(answer.results.iter().all(|result| code(result.error_code) == ErrorCode::ClusterAuthorizationFailed));
    let described = alice.ask(0, &DescribeUserScramCredentialsRequest { users: None, ..Default::default() }).await;
    assert_eq!((code(described.error_code), described.results.len()), (ErrorCode::ClusterAuthorizationFailed, 0));
}

#[tokio::test(start_paused = true)]
async fn nothing_but_authentication_is_served_before_it() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    let mut client = Client::connect(broker.sasl_address()).await;
    let name = ApiVersionsRequest {
        client_software_name: "t".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let keys = client.ask(3, &name).await.api_keys;
    for key in keys.iter().filter(|key| ![17, 18, 36].contains(&key.api_key)) {
        let mut client = Client::connect(broker.sasl_address()).await;
        // A header of version 1 is enough, because the broker rejects the API before it reads more.
        let mut frame = vec![0, 0, 0, 10];
        frame.extend_from_slice(&key.api_key.to_be_bytes());
        frame.extend_from_slice(&key.min_version.to_be_bytes());
        frame.extend_from_slice(&[0, 0, 0, 1, 0xff, 0xff]);
        client.send_raw(&frame).await;
        assert!(is_closed(&mut client).await, "api {}", key.api_key);
    }
    // Nor is a request served during an exchange, and a token without a handshake is no valid request.
    let mut client = Client::connect(broker.sasl_address()).await;
    handshake(&mut client, "PLAIN").await;
    assert!(!can_ask(&mut client).await);
    let mut client = Client::connect(broker.sasl_address()).await;
    let request =
        SaslAuthenticateRequest { auth_bytes: plain_token("alice", "alice-secret").into(), ..Default::default() };
    assert!(matches!(client.try_ask(2, &request).await, Err(ClientError::Closed)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_sent_along_with_a_failing_token_are_not_served() {
    let broker =
        TestBroker::secured_with(&[("connection.failed.authentication.delay.ms", "50"), NO_LOGIN_TIMEOUT]).await;
    let mut client = Client::connect(broker.sasl_address()).await;
    handshake(&mut client, "PLAIN").await;
    let wrong = SaslAuthenticateRequest { auth_bytes: plain_token("alice", "x").into(), ..Default::default() };
    let right =
        SaslAuthenticateRequest { auth_bytes: plain_token("alice", "alice-secret").into(), ..Default::default() };
    let first = client.send(2, &wrong).await;
    client.send(2, &right).await;
    client.send(9, &MetadataRequest::default()).await;
    let answer = client.receive::<SaslAuthenticateRequest>(2, first).await.expect("the failure is told");
    assert_eq!(code(answer.error_code), ErrorCode::SaslAuthenticationFailed);
    assert!(is_closed(&mut client).await);
}

#[tokio::test(start_paused = true)]
async fn handshake_for_a_disabled_mechanism_lists_the_enabled_ones() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    for name in ["GSSAPI", "plain", ""] {
        let mut client = Client::connect(broker.sasl_address()).await;
        let answer = handshake(&mut client, name).await;
        assert_eq!(code(answer.error_code), ErrorCode::UnsupportedSaslMechanism);
        assert_eq!(answer.mechanisms, ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]);
        assert!(is_closed(&mut client).await);
    }
    let answer = handshake(&mut Client::connect(broker.address()).await, "PLAIN").await;
    assert_eq!(code(answer.error_code), ErrorCode::IllegalSaslState, "a listener without SASL has nothing to agree on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_without_headers_follow_handshake_0() {
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    let framed = |token: &[u8]| [&(token.len() as u32).to_be_bytes()[..], token].concat();
    let hello = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    let mut client = Client::connect(broker.sasl_address()).await;
    assert_eq!(client.ask(0, &hello).await.error_code, 0);
    client.send_raw(&framed(&plain_token("alice", "alice-secret"))).await;
    assert_eq!(client.receive_raw().await.as_deref(), Some(&b""[..]));
    assert!(can_ask(&mut client).await);
    let mut client = Client::connect(broker.sasl_address()).await;
    client.ask(0, &hello).await;
    client.send_raw(&framed(&plain_token("alice", "x"))).await;
    assert!(is_closed(&mut client).await);
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_unless_it_is_renewed_by_the_same_user() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT, ("connections.max.reauth.ms", "1500")]).await;
    let mut client = Client::connect(broker.sasl_address()).await;
    handshake(&mut client, "PLAIN").await;
    assert_eq!(token(&mut client, plain_token("alice", "alice-secret")).await.session_lifetime_ms, 1500);

    // A stalled test may miss the second in which renewal is rejected, or a whole session.
    let began = Instant::now();
    let mut early = Client::login(broker.sasl_address(), "alice").await;
    let is_rejected = code(handshake(&mut early, "PLAIN").await.error_code) == ErrorCode::IllegalSaslState;
    assert!(is_rejected && can_ask(&mut early).await || began.elapsed() >= Duration::from_secs(1), "too soon");

    // Send requests until the session has expired. The next one closes the connection.
    let mut idle = Client::login(broker.sasl_address(), "alice").await;
    while can_ask(&mut idle).await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(handshake(&mut client, "PLAIN").await.error_code, 0, "renewed after its end");
    let began = Instant::now();
    assert_eq!(token(&mut client, plain_token("alice", "alice-secret")).await.error_code, 0);
    assert!(can_ask(&mut client).await || began.elapsed() >= Duration::from_millis(1500));

    let mut other = Client::login(broker.sasl_address(), "alice").await;
    while code(handshake(&mut other, "PLAIN").await.error_code) == ErrorCode::IllegalSaslState {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let answer = token(&mut other, plain_token("bob", "bob-secret")).await;
    assert_eq!(code(answer.error_code), ErrorCode::SaslAuthenticationFailed, "nobody becomes another");
    assert!(is_closed(&mut other).await);

    let logins = |name: &str| broker.metric(&format!("kafka_server_socket_server_metrics_{name}_total"));
    assert_eq!((logins("successful_authentication"), logins("failed_authentication")), (Some(4.0), Some(0.0)));
    assert_eq!((logins("successful_reauthentication"), logins("failed_reauthentication")), (Some(1.0), Some(1.0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_connections_cannot_announce_large_frames() {
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT, ("sasl.server.max.receive.size", "1000")]).await;
    let mut client = Client::connect(broker.sasl_address()).await;
    client.send_raw(&1001u32.to_be_bytes()).await;
    assert!(is_closed(&mut client).await);
    // An authenticated client may.
    let mut client = Client::login(broker.sasl_address(), "alice").await;
    let topics = (0..400)
        .map(|number| wire::metadata_request::Topic { name: Some(format!("t{number}").into()), ..Default::default() });
    let request = MetadataRequest { topics: Some(topics.collect()), ..Default::default() };
    assert_eq!(client.ask(9, &request).await.topics.len(), 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_connections_take_no_memory_from_authenticated_ones() {
    let broker = TestBroker::secured_with(&[]).await;
    let used =
        |kind: &str| broker.metric(&format!("vltava_memory_used_bytes{{for=\"{kind}\"}}")).expect("it is printed");
    let mut crowd = Vec::new();
    for _ in 0..5 {
        let mut unauthenticated = Client::connect(broker.sasl_address()).await;
        unauthenticated.send_raw(&400_000i32.to_be_bytes()).await;
        unauthenticated.send_raw(&[0; 200_000]).await;
        crowd.push(unauthenticated);
    }
    wait_until("what they have sent is somewhere", async || used("unauthenticated"), |it| *it > 0.0).await;
    assert_eq!(used("requests"), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_tokens_end_the_connection_that_sent_them() {
    let broker = TestBroker::secured_with(&[QUICK, NO_LOGIN_TIMEOUT]).await;
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        for bytes in [&b""[..], b"n,,n=alice", b"p=tls-unique,,n=a,r=b", &[0xff; 300], &[0; 9]] {
            let mut client = Client::connect(broker.sasl_address()).await;
            handshake(&mut client, mechanism).await;
            let answer = token(&mut client, bytes.to_vec()).await;
            assert_eq!(code(answer.error_code), ErrorCode::SaslAuthenticationFailed, "{mechanism} {bytes:?}");
            assert!(is_closed(&mut client).await);
        }
    }
    assert!(can_ask(&mut Client::login(broker.sasl_address(), "alice").await).await);
}
