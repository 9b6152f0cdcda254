//! Delegation tokens over the wire: an authenticated user creates, uses, renews, describes and expires them.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use security::sasl::{ScramClient, ScramHash};
use security::{Operation, ResourceType};
use testkit::{Client, TestBroker};
use types::ErrorCode;
use wire::alter_user_scram_credentials_request::Deletion;
use wire::create_delegation_token_request::Renewer;
use wire::{
    AlterUserScramCredentialsRequest, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, MetadataRequest, RenewDelegationTokenRequest,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use crate::authentication::upsertion;

const KEY: (&str, &str) = ("delegation.token.secret.key", "the-key-of-the-nodes");

fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number)
}

async fn create(client: &mut Client, owner: Option<&str>) -> CreateDelegationTokenResponse {
    let renewer = Renewer { principal_type: "User".into(), principal_name: "bob".into(), ..Renewer::default() };
    let request = CreateDelegationTokenRequest {
        owner_principal_type: owner.map(|_| "User".into()),
        owner_principal_name: owner.map(Into::into),
        renewers: vec![renewer],
        max_lifetime_ms: -1,
        ..CreateDelegationTokenRequest::default()
    };
    client.ask(3, &request).await
}

async fn described(client: &mut Client) -> Vec<(String, String)> {
    let request = DescribeDelegationTokenRequest { owners: None, ..DescribeDelegationTokenRequest::default() };
    let answer = client.ask(3, &request).await;
    assert_eq!(answer.error_code, 0);
    answer.tokens.iter().map(|token| (token.token_id.to_string(), token.principal_name.to_string())).collect()
}

/// Authenticates with a token's id and secret.
async fn login(broker: &TestBroker, id: &str, hmac: &[u8]) -> (Client, SaslAuthenticateResponse) {
    let mut client = Client::connect(broker.sasl_address()).await;
    client.ask(1, &SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".into() }).await;
    let mut scram = ScramClient::new(ScramHash::Sha256, id, &STANDARD.encode(hmac), "a-nonce").with_token();
    let say = |bytes: Vec<u8>| SaslAuthenticateRequest { auth_bytes: Bytes::from(bytes), ..Default::default() };
    let challenge = client.ask(2, &say(scram.first())).await;
    assert_eq!(challenge.error_code, 0, "whether there is such a token shows at the end only");
    let answer = client.ask(2, &say(scram.prove(&challenge.auth_bytes).expect("a challenge"))).await;
    (client, answer)
}

#[tokio::test(start_paused = true)]
async fn a_token_authenticates_as_its_owner_until_it_expires() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[KEY]).await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let token = create(&mut alice, None).await;
    assert_eq!((token.error_code, token.principal_name.as_str(), token.hmac.len()), (0, "alice", 64));

    let (mut by_token, answer) = login(&broker, &token.token_id, &token.hmac).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let day = Duration::from_secs(86_400).as_millis() as i64;
    assert!((1..=day).contains(&answer.session_lifetime_ms), "the session ends with the token");
    let refused = create(&mut by_token, None).await;
    assert_eq!(code(refused.error_code), ErrorCode::DelegationTokenRequestNotAllowed);

    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let renew =
        RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: 600_000, ..Default::default() };
    let renewed = bob.ask(2, &renew).await;
    assert!(renewed.error_code == 0 && renewed.expiry_timestamp_ms < token.expiry_timestamp_ms);
    assert_eq!(described(&mut bob).await.len(), 1, "renewers see it");

    let end =
        ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms: -1, ..Default::default() };
    assert_eq!(alice.ask(2, &end).await.error_code, 0);
    assert_eq!(code(alice.ask(2, &end).await.error_code), ErrorCode::DelegationTokenNotFound);
    let (_, answer) = login(&broker, &token.token_id, &token.hmac).await;
    assert_eq!(code(answer.error_code), ErrorCode::SaslAuthenticationFailed);
}

#[tokio::test(start_paused = true)]
async fn user_loses_its_tokens_and_their_connections_with_its_last_credential() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[KEY]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let hashes = [ScramHash::Sha256, ScramHash::Sha512];
    for hash in hashes {
        let upsertions = vec![upsertion("alice", hash, "one")];
        admin.ask(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
    }
    broker.allow("alice", Operation::CreateTokens, ResourceType::User, "User:carol").await;
    let owned = create(&mut admin, Some("alice")).await;
    create(&mut Client::login(broker.sasl_address(), "alice").await, Some("carol")).await;
    let other = create(&mut admin, Some("carol")).await;
    let (mut by_owned, _) = login(&broker, &owned.token_id, &owned.hmac).await;
    let (mut by_other, _) = login(&broker, &other.token_id, &other.hmac).await;

    for (hash, remaining) in hashes.into_iter().zip([3, 1]) {
        let deletions = vec![Deletion { name: "alice".into(), mechanism: hash.code(), ..Default::default() }];
        let response = admin.ask(0, &AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await;
        assert_eq!((response.results[0].error_code, described(&mut admin).await.len()), (0, remaining));
    }
    assert!(by_owned.try_ask(9, &MetadataRequest::default()).await.is_err());
    by_other.ask(9, &MetadataRequest::default()).await;
}

#[tokio::test(start_paused = true)]
async fn creating_and_describing_tokens_of_others_need_acls() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[KEY]).await;
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    let refused = create(&mut alice, Some("carol")).await;
    assert_eq!(code(refused.error_code), ErrorCode::DelegationTokenAuthorizationFailed);
    broker.allow("alice", Operation::CreateTokens, ResourceType::User, "User:carol").await;
    let token = create(&mut alice, Some("carol")).await;
    assert_eq!((token.error_code, token.principal_name.as_str()), (0, "carol"));
    assert_eq!(token.token_requester_principal_name, "alice");
    assert_eq!(described(&mut alice).await.len(), 1, "who has asked for it sees it");
    broker.allow("alice", Operation::DescribeTokens, ResourceType::User, "User:carol").await;
    assert_eq!(described(&mut alice).await, [(token.token_id.to_string(), "carol".to_owned())]);
    let broker = broker.restart().await;
    let (_, answer) = login(&broker, &token.token_id, &token.hmac).await;
    assert_eq!(answer.error_code, 0, "a token outlives the node");
}

#[tokio::test(start_paused = true)]
async fn tokens_need_an_authenticated_user_and_a_secret_key() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let refused = create(&mut Client::connect(broker.address()).await, None).await;
    assert_eq!(code(refused.error_code), ErrorCode::DelegationTokenRequestNotAllowed);
    let mut alice = Client::login(broker.sasl_address(), "alice").await;
    assert_eq!(code(create(&mut alice, None).await.error_code), ErrorCode::DelegationTokenAuthDisabled);
}
