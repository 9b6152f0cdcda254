//! SCRAM (RFC 5802, and RFC 7677 for SHA-256): mutual authentication that does not send the password.
//!
//! ```text
//!  client ── n,,n=user,r=C ─────────────────▶
//!         ◀───────────── r=CS,s=salt,i=4096 ── server
//!         ── c=biws,r=CS,p=proof ───────────▶
//!         ◀──────────────────── v=signature ──
//! ```
//!
//! The server stores the salt, the iteration count, `StoredKey` and `ServerKey`, as Kafka's metadata records do. These
//! suffice to verify a proof, but not to create one.

mod client;
mod decoy;
mod messages;
mod server;

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};

pub use client::ScramClient;
pub(super) use messages::authorization_id_of;
pub use server::{ScramPasswords, ScramServer, VerifiedPassword};

use super::{Refused, same_secret};

/// The minimum iteration count of a credential, as in Kafka.
pub const MIN_ITERATIONS: u32 = 4_096;
/// The maximum iteration count of a credential, as in Kafka.
pub const MAX_ITERATIONS: u32 = 16_384;
/// The default iteration count of Kafka's tools.
pub const DEFAULT_ITERATIONS: u32 = 4_096;

pub(super) const OTHER_AUTHORIZATION_ID: Refused = Refused::client_visible(
    "Authentication failed: Client requested an authorization id that is different from username",
);

/// The hash of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

/// The reason why a client aborts an exchange.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// A server message does not follow RFC 5802.
    #[error("the server's SCRAM message is malformed")]
    Malformed,
    /// The server's iteration count is out of range.
    #[error("the server requires {0} iterations; between {MIN_ITERATIONS} and {limit} are accepted", limit = client::MAX_CLIENT_ITERATIONS)]
    Iterations(u32),
    /// The server's nonce does not extend the client's nonce.
    #[error("the server's nonce does not begin with the client's nonce")]
    Nonce,
    /// The server failed to prove that it has the credential, so it may be an impostor.
    #[error("the server's signature is invalid: the server does not have the credential")]
    Signature,
}

/// The data that a server stores instead of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt.
    pub salt: Vec<u8>,
    /// `StoredKey`.
    pub stored_key: Vec<u8>,
    /// `ServerKey`.
    pub server_key: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: u32,
}

impl ScramCredential {
    /// Derives the credential from a password.
    pub fn of_password(hash: ScramHash, password: &str, salt: &[u8], iterations: u32) -> ScramCredential {
        ScramCredential::of_salted_password(hash, &hash.salted_password(password, salt, iterations), salt, iterations)
    }

    /// Derives the credential from a password that is already salted.
    pub fn of_salted_password(hash: ScramHash, salted: &[u8], salt: &[u8], iterations: u32) -> ScramCredential {
        ScramCredential {
            salt: salt.to_vec(),
            stored_key: hash.digest(&hash.hmac(salted, b"Client Key")),
            server_key: hash.hmac(salted, b"Server Key"),
            iterations,
        }
    }

    /// A one-way hash for comparing credentials. Unlike the keys, it lets no eavesdropper authenticate.
    pub fn check_value(&self) -> Vec<u8> {
        ScramHash::Sha512.hmac(&self.stored_key, b"Check Value")
    }

    /// The start of its check value. A server keeps it to know later which password a connection has used.
    pub fn id(&self) -> u64 {
        self.check_value().iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte))
    }

    /// Whether `value` is its check value.
    pub fn has_check_value(&self, value: &[u8]) -> bool {
        same_secret(&self.check_value(), value)
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScramCredential({} iterations, keys hidden)", self.iterations)
    }
}

impl ScramHash {
    /// The wire code (`ScramMechanism`).
    pub const fn code(self) -> i8 {
        match self {
            ScramHash::Sha256 => 1,
            ScramHash::Sha512 => 2,
        }
    }

    /// The hash with this wire code.
    pub const fn from_code(code: i8) -> Option<ScramHash> {
        match code {
            1 => Some(ScramHash::Sha256),
            2 => Some(ScramHash::Sha512),
            _ => None,
        }
    }

    /// Computes `SaltedPassword` with PBKDF2. An iteration count of 0 counts as 1.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, length) = match self {
            ScramHash::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            ScramHash::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let mut salted = vec![0; length];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    pub(crate) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            ScramHash::Sha256 => hmac::HMAC_SHA256,
            ScramHash::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec()
    }

    fn digest(self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            ScramHash::Sha256 => &digest::SHA256,
            ScramHash::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message).as_ref().to_vec()
    }
}

fn xor(one: &[u8], two: &[u8]) -> Vec<u8> {
    one.iter().zip(two).map(|(one, two)| one ^ two).collect()
}
