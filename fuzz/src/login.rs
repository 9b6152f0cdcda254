//! A node that knows one user, `alice`, by every mechanism, and one key of an identity provider. Its nonces are always the same.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use security::jaas::LoginModule;
use security::jwt::{Accepted, KeySet, SignedRules, TokenError};
use security::sasl::{
    MIN_ITERATIONS, PlainServer, PlainUsers, SaslServer, ScramCredential, ScramHash, ScramName, ScramServer,
};

/// The only user.
pub const USER: &str = "alice";
/// Her password.
pub const PASSWORD: &str = "alice-secret";
/// The mechanisms, in the order of their numbers in an input.
pub const HASHES: [ScramHash; 2] = [ScramHash::Sha256, ScramHash::Sha512];

/// An hour before the token of RFC 7515, A.3 expires. That token is signed with this key.
pub const NOW_MS: i64 = 1_300_815_780_000;
const KEY: &[u8] = br#"{"keys":[{"kty":"EC","crv":"P-256",
    "x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;

static KEYS: LazyLock<KeySet> = LazyLock::new(|| KeySet::parse(KEY).expect("a key"));
static USERS: LazyLock<Arc<PlainUsers>> = LazyLock::new(|| {
    let module = LoginModule::parse(&format!("x required user_{USER}=\"{PASSWORD}\";")).expect("a login module");
    Arc::new(PlainUsers::of(&module[0]))
});
static CREDENTIALS: LazyLock<[ScramCredential; 2]> =
    LazyLock::new(|| HASHES.map(|hash| ScramCredential::of_password(hash, PASSWORD, b"salt", MIN_ITERATIONS)));

/// The server's side of an exchange: 0 and 1 are SCRAM, 2 is PLAIN, and the rest OAUTHBEARER.
pub fn server(mechanism: u8) -> SaslServer {
    match mechanism {
        0 | 1 => {
            let hash = HASHES[usize::from(mechanism)];
            SaslServer::Scram(Box::new(ScramServer::new(hash, "of-the-server".to_owned(), [7; 16])))
        }
        2 => SaslServer::Plain(PlainServer::new(USERS.clone())),
        _ => SaslServer::OAuthBearer,
    }
}

/// The credential of a user.
pub fn credential(hash: ScramHash, name: ScramName<'_>) -> Option<ScramCredential> {
    let place = HASHES.iter().position(|known| *known == hash)?;
    (name == ScramName::User(USER)).then(|| CREDENTIALS[place].clone())
}

/// Validates a token, and returns its identity.
pub fn judge(token: &str) -> Result<Accepted, TokenError> {
    rules().judge(token, &KEYS, NOW_MS)
}

/// The required claims of a signed token.
pub fn rules() -> SignedRules {
    SignedRules {
        issuer: "joe".to_owned(),
        audiences: vec!["kafka".to_owned()],
        clock_skew: Duration::ZERO,
        subject_claim: "sub".to_owned(),
        scope_claim: "scope".to_owned(),
    }
}
