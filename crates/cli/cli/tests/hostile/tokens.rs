//! OAUTHBEARER tokens: unsigned, signed with another key, for another audience, not yet valid and expired. Also
//! re-authentication as another user.

use std::cell::Cell;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runtime::Clock;
use security::sasl::{BEARER_NOTED, bearer_token};
use serde_json::{Value, json};
use testkit::{AUDIENCE, Client, ISSUER, IdentityProvider, SigningKey, eventually_eq};
use wire::SaslAuthenticateRequest;

use crate::hostile::logins::{handshake, metadata, say};
use crate::hostile::stage::{Row, Stage, ask, row};

/// Longer than the allowed clock skew, in seconds.
const LONG: i64 = 3_600;

pub const ROWS: &[Row] = &[
    row!("a good token", "NONE", async |it: &Stage| show(it, &it.key().sign(&claims(&json!({})))).await),
    row!("a token that nobody has signed", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        let encode = |part: &str| URL_SAFE_NO_PAD.encode(part);
        show(it, &format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(&claims(&json!({}))))).await
    }),
    row!("a token whose secret is the public key", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        show(it, &it.key().sign_publicly(&claims(&json!({})))).await
    }),
    row!("a token signed with an untrusted key", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        show(it, &SigningKey::rsa("first").sign(&claims(&json!({})))).await
    }),
    row!("a token that has expired", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "iat": now() - 2 * LONG, "exp": now() - LONG })).await
    }),
    row!("a token without an end", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| changed(
        it,
        json!({ "exp": null })
    )
    .await),
    row!("a token that is valid tomorrow", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "nbf": now() + LONG, "exp": now() + 2 * LONG })).await
    }),
    row!("a token for nobody in particular", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "aud": null })).await
    }),
    row!("a token for another audience", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "aud": "another" })).await
    }),
    row!("a token of no issuer", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| changed(it, json!({ "iss": null }))
        .await),
    row!("a token of another issuer", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "iss": "https://identity.test.evil" })).await
    }),
    row!("a token whose key is a path", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        let header = r#"{"alg":"RS256","kid":"../../../../../../etc/passwd"}"#;
        show(it, &it.key().sign_with(header, &claims(&json!({})))).await
    }),
    row!(
        "a token that says where its key is found",
        "SASL_AUTHENTICATION_FAILED, the URL was not fetched",
        async |it: &Stage| {
            let elsewhere = IdentityProvider::start().await;
            let keys = elsewhere.keys_url();
            let header = format!(r#"{{"alg":"RS256","kid":"first","jku":"{keys}","x5u":"{keys}"}}"#);
            let seen = show(it, &elsewhere.key().sign_with(&header, &claims(&json!({})))).await;
            let looked = if elsewhere.asked_for_keys() == 0 { "not fetched" } else { "fetched" };
            format!("{seen}, the URL was {looked}")
        }
    ),
    row!("a token that brings its key along", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        let own = SigningKey::rsa("first");
        let header = format!(r#"{{"alg":"RS256","kid":"first","jwk":{}}}"#, own.jwk());
        show(it, &own.sign_with(&header, &claims(&json!({})))).await
    }),
    row!("a token of 100,000 letters", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "sub": "a".repeat(100_000) })).await
    }),
    row!("a token with 1,000 groups", "NONE", async |it: &Stage| with_groups(it, 1_000).await),
    row!("a token with 1,001 groups", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| with_groups(it, 1_001).await),
    row!("a token whose groups are not strings", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "groups": ["a", { "name": "denied" }] })).await
    }),
    row!("a token that only refers to its groups", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        changed(it, json!({ "_claim_names": { "groups": "src1" } })).await
    }),
    row!("a token of 1 MiB", "closed", async |it: &Stage| changed(it, json!({ "sub": "a".repeat(1 << 20) })).await),
    row!("a token for one user from one who wants to be another", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        let token = it.key().sign(&claims(&json!({})));
        say(&mut shaken(it).await, format!("n,a=admin,\x01auth=Bearer {token}\x01\x01").as_bytes()).await
    }),
    row!("the same user once more on his connection", "NONE", async |it: &Stage| again(it, "alice").await),
    row!("another user on a connection that is open", "SASL_AUTHENTICATION_FAILED, closed", async |it: &Stage| {
        again(it, "bob").await
    }),
    row!("another mechanism on a connection that is open", "SASL_AUTHENTICATION_FAILED, closed", async |it: &Stage| {
        let mut client = opened(it).await;
        until_agreed(&mut client, "SCRAM-SHA-256").await;
        let seen = say(&mut client, b"n,,n=alice,r=abc").await;
        format!("{seen}, {}", metadata(&mut client).await)
    }),
];

/// Now, in seconds since 1970.
fn now() -> i64 {
    Clock::system().now_ms() / 1_000
}

/// The claims of a valid token, with these overrides. A null removes a claim.
fn claims(instead: &Value) -> String {
    let mut claims = json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "iat": now(), "exp": now() + LONG });
    let all = claims.as_object_mut().expect("claims have names");
    all.extend(instead.as_object().expect("claims have names").clone());
    all.retain(|_, value| !value.is_null());
    claims.to_string()
}

async fn changed(it: &Stage, instead: Value) -> String {
    show(it, &it.key().sign(&claims(&instead))).await
}

async fn with_groups(it: &Stage, count: usize) -> String {
    changed(it, json!({ "groups": (0..count).map(|number| number.to_string()).collect::<Vec<_>>() })).await
}

/// A connection that has negotiated OAUTHBEARER.
async fn shaken(it: &Stage) -> Client {
    let mut client = it.connect_for_tokens().await;
    assert_eq!(handshake(&mut client, "OAUTHBEARER").await, "NONE");
    client
}

async fn show(it: &Stage, token: &str) -> String {
    shown(&mut shaken(it).await, token).await
}

/// The result for a client that presents this token. A rejection first comes as the mechanism's own error, and the
/// error code follows once the client has acknowledged that.
async fn shown(client: &mut Client, token: &str) -> String {
    let first = bearer_token(token, &BTreeMap::new()).expect("it can be sent");
    let request = SaslAuthenticateRequest { auth_bytes: first.into(), ..Default::default() };
    let is_refused = Cell::new(false);
    let seen = ask(client, 2, &request, |answer| {
        is_refused.set(!answer.auth_bytes.is_empty());
        answer.error_code
    })
    .await;
    if is_refused.get() { say(client, BEARER_NOTED).await } else { seen }
}

/// A connection that has authenticated with a valid token.
async fn opened(it: &Stage) -> Client {
    let mut client = shaken(it).await;
    assert_eq!(shown(&mut client, &it.key().sign(&claims(&json!({})))).await, "NONE");
    client
}

/// Presents a token for this user on a connection of `alice`. If that fails, also tries a request on the connection.
async fn again(it: &Stage, user: &str) -> String {
    let mut client = opened(it).await;
    until_agreed(&mut client, "OAUTHBEARER").await;
    let seen = shown(&mut client, &it.key().sign(&claims(&json!({ "sub": user })))).await;
    match metadata(&mut client).await {
        asked if asked == seen => seen,
        asked => format!("{seen}, {asked}"),
    }
}

/// A session that has just begun is not renewed.
async fn until_agreed(client: &mut Client, mechanism: &str) {
    eventually_eq("the session can be renewed", async || handshake(client, mechanism).await, "NONE").await;
}
