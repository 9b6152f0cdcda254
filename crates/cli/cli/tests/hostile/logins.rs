//! Authentication: truncated, mixed and reordered SASL exchanges, and other requests during an exchange.

use bytes::Bytes;
use security::sasl::{MIN_ITERATIONS, ScramClient, ScramHash};
use testkit::{Client, eventually_eq};
use wire::alter_user_scram_credentials_request::Upsertion;
use wire::describe_user_scram_credentials_request::User as UserName;
use wire::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, MetadataRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};

use crate::hostile::stage::{Row, Stage, ask, code, crowd_size, reaction, row};

const NONCE: &str = "a-nonce-of-a-test";
const SALT: &[u8] = b"0123456789abcdef";

pub const ROWS: &[Row] = &[
    row!("a request instead of a login", "closed", async |it: &Stage| metadata(&mut it.connect_sasl().await).await),
    row!("a request between handshake and token", "closed", kafka("NONE"), async |it: &Stage| {
        let mut client = shaken(it, "PLAIN").await;
        metadata(&mut client).await
    }),
    row!("a token without a handshake", "closed", async |it: &Stage| say(
        &mut it.connect_sasl().await,
        b"\0alice\0alice-secret"
    )
    .await),
    row!("a mechanism that is not enabled", "UNSUPPORTED_SASL_MECHANISM", async |it: &Stage| handshake(
        &mut it.connect_sasl().await,
        "OAUTHBEARER"
    )
    .await),
    row!("a second handshake instead of a token", "ILLEGAL_SASL_STATE", async |it: &Stage| {
        let mut client = shaken(it, "PLAIN").await;
        handshake(&mut client, "PLAIN").await
    }),
    row!("a handshake right after a login", "ILLEGAL_SASL_STATE", async |it: &Stage| {
        handshake(&mut it.connect_sasl().await.authenticated("alice").await, "PLAIN").await
    }),
    row!("a login where none is asked for", "ILLEGAL_SASL_STATE", async |it: &Stage| handshake(
        &mut it.connect().await,
        "PLAIN"
    )
    .await),
    row!("a wrong password", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| plain(it, b"\0alice\0guess").await),
    row!("a password without a user", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| plain(it, b"\0\0alice-secret")
        .await),
    row!("PLAIN with another authorization id", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| plain(
        it,
        b"admin\0alice\0alice-secret"
    )
    .await),
    row!("a user in one piece", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| plain(it, b"alice").await),
    row!("a token of 1 MiB", "closed", async |it: &Stage| {
        let mut client = shaken(it, "PLAIN").await;
        reaction(&mut client, &(1i32 << 20).to_be_bytes()).await
    }),
    row!("SCRAM with the proof first", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| scram(
        it,
        b"c=biws,r=abc,p=AAAA"
    )
    .await),
    row!("SCRAM that asks for a binding to the channel", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| scram(
        it,
        b"p=tls-unique,,n=alice,r=abc"
    )
    .await),
    row!("SCRAM without a user", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| scram(it, b"n,,n=,r=abc").await),
    row!("SCRAM with a proof that is too short", "SASL_AUTHENTICATION_FAILED", kafka("closed"), async |it: &Stage| {
        let mut client = shaken(it, "SCRAM-SHA-256").await;
        let first =
            SaslAuthenticateRequest { auth_bytes: Bytes::from_static(b"n,,n=nobody,r=abc"), ..Default::default() };
        let challenge = client.ask(2, &first).await.auth_bytes;
        let nonce = String::from_utf8_lossy(&challenge).split(',').next().unwrap_or_default().to_owned();
        say(&mut client, format!("c=biws,{nonce},p=AA==").as_bytes()).await
    }),
    row!("SCRAM as it should be", "NONE", writes("__cluster_metadata"), async |it: &Stage| sam(
        it,
        sams("one"),
        str::to_owned
    )
    .await),
    row!(
        "SCRAM with another password",
        "SASL_AUTHENTICATION_FAILED",
        writes("__cluster_metadata"),
        async |it: &Stage| { sam(it, sams("two"), str::to_owned).await }
    ),
    row!(
        "SCRAM that repeats half of the nonce",
        "SASL_AUTHENTICATION_FAILED",
        writes("__cluster_metadata"),
        async |it: &Stage| {
            // The server's half was enough for Kafka once (CVE-2024-56128).
            sam(it, sams("one"), |last| last.replace(NONCE, "")).await
        }
    ),
    row!(
        "SCRAM that repeats another header",
        "SASL_AUTHENTICATION_FAILED",
        writes("__cluster_metadata"),
        async |it: &Stage| { sam(it, sams("one"), |last| last.replace("c=biws", "c=eSws")).await }
    ),
    row!(
        "SCRAM of a user who says that he is a token",
        "SASL_AUTHENTICATION_FAILED",
        writes("__cluster_metadata"),
        async |it: &Stage| { sam(it, sams("one").with_token(), str::to_owned).await }
    ),
    row!("SCRAM with another authorization id", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| scram(
        it,
        b"n,a=admin,n=sam,r=abc"
    )
    .await),
    row!("SCRAM with a name that is escaped as none is", "SASL_AUTHENTICATION_FAILED", async |it: &Stage| {
        scram(it, b"n,,n=sa=6D,r=abc").await
    }),
    row!("ten thousand logins that nobody ends", "others are served", async |it: &Stage| {
        // One round trip for each connection in turn takes minutes on a busy machine, so the handshakes overlap.
        let mut crowd = Vec::new();
        for _ in 0..crowd_size() {
            let mut client = it.connect_sasl().await;
            let correlation = client.send(1, &SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".into() }).await;
            crowd.push((client, correlation));
        }
        let first =
            SaslAuthenticateRequest { auth_bytes: Bytes::from_static(b"n,,n=nobody,r=abc"), ..Default::default() };
        for (client, correlation) in &mut crowd {
            let response =
                testkit::in_time("a handshake", client.receive::<SaslHandshakeRequest>(1, *correlation)).await;
            assert_eq!(code(response.expect("the connection is open").error_code), "NONE");
            client.send(2, &first).await;
        }
        it.others().await
    }),
];

/// The response to a SaslHandshake for this mechanism.
pub async fn handshake(client: &mut Client, mechanism: &str) -> String {
    ask(client, 1, &SaslHandshakeRequest { mechanism: mechanism.into() }, |answer| answer.error_code).await
}

/// A connection that has agreed on a mechanism.
async fn shaken(it: &Stage, mechanism: &str) -> Client {
    let mut client = it.connect_sasl().await;
    assert_eq!(handshake(&mut client, mechanism).await, "NONE");
    client
}

/// The response to a token of the mechanism.
pub async fn say(client: &mut Client, token: &[u8]) -> String {
    let request = SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(token), ..Default::default() };
    ask(client, 2, &request, |answer| answer.error_code).await
}

async fn plain(it: &Stage, token: &[u8]) -> String {
    say(&mut shaken(it, "PLAIN").await, token).await
}

async fn scram(it: &Stage, token: &[u8]) -> String {
    say(&mut shaken(it, "SCRAM-SHA-256").await, token).await
}

/// The client's side of SCRAM for `sam`, with this password.
fn sams(password: &str) -> ScramClient {
    ScramClient::new(ScramHash::Sha256, "sam", password, NONCE)
}

/// The result of authenticating as `sam`, whose password is `one`. `change` modifies the client's last message.
async fn sam(it: &Stage, mut scram: ScramClient, change: impl Fn(&str) -> String) -> String {
    let mut admin = it.connect().await;
    let salted = ScramHash::Sha256.salted_password("one", SALT, MIN_ITERATIONS);
    let credential = Upsertion {
        name: "sam".into(),
        mechanism: ScramHash::Sha256.code(),
        iterations: MIN_ITERATIONS as i32,
        salt: Bytes::from_static(SALT),
        salted_password: salted.into(),
        ..Default::default()
    };
    admin.ask(0, &AlterUserScramCredentialsRequest { upsertions: vec![credential], ..Default::default() }).await;
    let request = DescribeUserScramCredentialsRequest {
        users: Some(vec![UserName { name: "sam".into(), ..Default::default() }]),
        ..Default::default()
    };
    eventually_eq("sam is known", async || admin.ask(0, &request).await.results[0].error_code, 0).await;

    let mut client = shaken(it, "SCRAM-SHA-256").await;
    let first = SaslAuthenticateRequest { auth_bytes: scram.first().into(), ..Default::default() };
    let challenge = client.ask(2, &first).await;
    if challenge.error_code != 0 {
        return code(challenge.error_code);
    }
    let last = scram.prove(&challenge.auth_bytes).expect("a challenge");
    say(&mut client, change(&String::from_utf8_lossy(&last)).as_bytes()).await
}

/// The response to a request that needs authentication.
pub async fn metadata(client: &mut Client) -> String {
    ask(client, 9, &MetadataRequest { topics: None, ..Default::default() }, |answer| answer.error_code).await
}
