//! `Assertion`: a JWT that a client signs with its own private key, to exchange it for a token (KIP-1139).
//!
//! As in Kafka, the template file overrides the configured claims, and the algorithm, times and `jti` override both.

use std::fmt;
use std::path::PathBuf;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runtime::Disk;
use serde_json::{Map, Value};
use tls::StoreError;

use crate::field::{Unavailable, read};

type Object = Map<String, Value>;

/// The values of `sasl.oauthbearer.assertion.algorithm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssertionAlgorithm {
    /// RSA with PKCS#1 padding and SHA-256.
    Rs256,
    /// ECDSA on P-256 with SHA-256.
    Es256,
}

impl AssertionAlgorithm {
    /// Reads a name in any case.
    pub fn parse(name: &str) -> Option<AssertionAlgorithm> {
        [AssertionAlgorithm::Rs256, AssertionAlgorithm::Es256]
            .into_iter()
            .find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    fn name(self) -> &'static str {
        match self {
            AssertionAlgorithm::Rs256 => "RS256",
            AssertionAlgorithm::Es256 => "ES256",
        }
    }

    /// The signature, unless the key is of another type. The key is PKCS#8, PKCS#1 or SEC 1.
    fn sign(self, key: &[u8], message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            AssertionAlgorithm::Rs256 => {
                // `from_der` reads PKCS#1.
                let pair = RsaKeyPair::from_pkcs8(key).or_else(|_| RsaKeyPair::from_der(key)).ok()?;
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            AssertionAlgorithm::Es256 => {
                let pair = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, key).ok()?;
                Some(pair.sign(&random, message).ok()?.as_ref().to_vec())
            }
        }
    }
}

/// The keys `sasl.oauthbearer.assertion.*`.
pub struct Assertion {
    /// Where the files are.
    pub disk: Disk,
    /// How it is signed.
    pub algorithm: AssertionAlgorithm,
    /// The private key, in PEM.
    pub key_file: PathBuf,
    /// The passphrase of an encrypted key.
    pub passphrase: Option<String>,
    /// A JSON object with the optional objects `header` and `payload`.
    pub template_file: Option<PathBuf>,
    /// The configured ones of `iss`, `sub` and `aud`.
    pub claims: Vec<(&'static str, String)>,
    /// The seconds from `iat` to `exp`.
    pub lifetime_seconds: i64,
    /// The seconds from `nbf` to `iat`.
    pub not_before_seconds: i64,
    /// Whether it has a random `jti`.
    pub has_id: bool,
}

impl fmt::Debug for Assertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Assertion({})", self.key_file.display())
    }
}

impl Assertion {
    /// Signs a new assertion, and returns the JWT. Fails if the key file or the template file cannot be read or is
    /// invalid. It reads files and may derive a key from the passphrase, so it blocks.
    pub(crate) fn sign(&self, now_ms: i64) -> Result<String, Unavailable> {
        let (mut header, mut payload) = self.template()?;
        header.insert("alg".to_owned(), self.algorithm.name().into());
        header.insert("typ".to_owned(), "JWT".into());
        // A claim that the template has is kept.
        for (name, value) in &self.claims {
            payload.entry(*name).or_insert_with(|| value.as_str().into());
        }

        // A JWT has its times in seconds since the epoch: `iat` is when it was issued, `exp` when it expires, and `nbf`
        // when it becomes valid. `jti` is its unique id.
        let now = now_ms / 1_000;
        let times = [("iat", now), ("exp", now + self.lifetime_seconds), ("nbf", now - self.not_before_seconds)];
        payload.extend(times.map(|(name, seconds)| (name.to_owned(), seconds.into())));
        if self.has_id {
            payload.insert("jti".to_owned(), random_uuid().into());
        }

        // A JWT is the header, the payload and the signature of these two, each in Base64url and joined with dots.
        let signed = [header, payload].map(|part| URL_SAFE_NO_PAD.encode(Value::Object(part).to_string())).join(".");
        let signature = self.algorithm.sign(&self.private_key()?, signed.as_bytes()).ok_or_else(|| {
            let problem = "sasl.oauthbearer.assertion.algorithm does not match the key: RS256 needs an RSA key of at \
                           least 2048 bits, and ES256 a P-256 key";
            Unavailable::invalid(&self.key_file, problem)
        })?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Returns the header and the payload of the template file. Both are empty without a file.
    fn template(&self) -> Result<(Object, Object), Unavailable> {
        let Some(path) = &self.template_file else { return Ok(Default::default()) };
        let invalid =
            || Unavailable::invalid(path, "it must be a JSON object whose `header` and `payload` are objects");
        let mut template: Object = serde_json::from_str(&read(&self.disk, path)?).map_err(|_| invalid())?;
        let mut part = |name: &str| match template.remove(name) {
            None | Some(Value::Null) => Ok(Object::new()),
            Some(Value::Object(part)) => Ok(part),
            Some(_) => Err(invalid()),
        };
        Ok((part("header")?, part("payload")?))
    }

    /// Reads the key file, and returns the decrypted key in DER.
    fn private_key(&self) -> Result<Vec<u8>, Unavailable> {
        let mut text = read(&self.disk, &self.key_file)?;
        // Kafka also accepts the Base64 alone.
        if !text.contains("-----") {
            let label = if self.passphrase.is_some() { "ENCRYPTED PRIVATE KEY" } else { "PRIVATE KEY" };
            text = format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----");
        }
        let key = tls::store::private_key(text.as_bytes(), self.passphrase.as_deref());
        let problem = |error: StoreError| match error {
            StoreError::NoKey => "it contains no private key".to_owned(),
            StoreError::NoPassword => format!("{error}: set sasl.oauthbearer.assertion.private.key.passphrase"),
            _ => error.to_string(),
        };
        Ok(key.map_err(|error| Unavailable::invalid(&self.key_file, problem(error)))?.secret_der().to_vec())
    }
}

/// A UUID of version 4, in the form of Java's `UUID.randomUUID()`.
fn random_uuid() -> String {
    let bits = u128::from_be_bytes(runtime::random_bytes());
    // Bits 76 to 79 are set to the version, 4, and bits 62 and 63 to the variant of RFC 4122, 2.
    let hex = format!("{:032x}", (bits & !((0xf << 76) | (0x3 << 62))) | (0x4 << 76) | (0x2 << 62));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
