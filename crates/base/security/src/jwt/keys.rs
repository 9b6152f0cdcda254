//! `KeySet`: the public keys of an identity provider (JWK Set, RFC 7517), and the supported signature algorithms (RFC
//! 7518).
//!
//! Only asymmetric algorithms are supported. `none` and the HMACs are excluded on purpose: with an HMAC, the public key
//! would serve as the secret.

use std::fmt;

use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::{Jwt, TokenError, json};

/// A supported signature algorithm.
struct Algorithm {
    name: &'static str,
    family: Family,
}

enum Family {
    Rsa(&'static RsaParameters),
    /// The name of the elliptic curve, and its verification algorithm.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

const ALGORITHMS: &[Algorithm] = &[
    Algorithm { name: "RS256", family: Family::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256) },
    Algorithm { name: "RS384", family: Family::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384) },
    Algorithm { name: "RS512", family: Family::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512) },
    Algorithm { name: "PS256", family: Family::Rsa(&signature::RSA_PSS_2048_8192_SHA256) },
    Algorithm { name: "PS384", family: Family::Rsa(&signature::RSA_PSS_2048_8192_SHA384) },
    Algorithm { name: "PS512", family: Family::Rsa(&signature::RSA_PSS_2048_8192_SHA512) },
    Algorithm { name: "ES256", family: Family::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED) },
    Algorithm { name: "ES384", family: Family::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED) },
    Algorithm { name: "ES512", family: Family::Curve("P-521", &signature::ECDSA_P521_SHA512_FIXED) },
    Algorithm { name: "EdDSA", family: Family::Curve("Ed25519", &signature::ED25519) },
];

/// The public keys of an identity provider.
#[derive(Default, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

/// Which keys of a JWK Set verify tokens, by their `use`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyUse {
    /// Those that are not marked for another use.
    #[default]
    NotOther,
    /// Only those with `"use": "sig"`.
    Signature,
    /// All, whatever their `use` and `key_ops` say.
    Any,
}

/// The identity provider's response is not a JWK Set with a usable key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not a JWK Set with a usable signature verification key")]
pub struct MalformedKeys;

#[derive(PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that may use this key, if the JWK has `alg`.
    algorithm: Option<String>,
    public: Public,
}

#[derive(PartialEq, Eq)]
enum Public {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Point { curve: String, point: Vec<u8> },
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeySet({} keys)", self.0.len())
    }
}

impl KeySet {
    /// Parses a JWK Set. As RFC 7517 §5 recommends, it skips keys of unsupported types and keys for other uses.
    pub fn parse(bytes: &[u8]) -> Result<KeySet, MalformedKeys> {
        Some(KeySet::parse_allowing_empty(bytes)?).filter(|keys| !keys.is_empty()).ok_or(MalformedKeys)
    }

    /// Like [`KeySet::parse`], but a set without a usable key is not an error.
    pub fn parse_allowing_empty(bytes: &[u8]) -> Result<KeySet, MalformedKeys> {
        KeySet::parse_for(bytes, KeyUse::NotOther)
    }

    /// Like [`KeySet::parse_allowing_empty`], with another rule for `use`.
    pub fn parse_for(bytes: &[u8], key_use: KeyUse) -> Result<KeySet, MalformedKeys> {
        let set = json::object(bytes).ok_or(MalformedKeys)?;
        let keys = set.get("keys").and_then(Value::as_array).ok_or(MalformedKeys)?;
        Ok(KeySet(keys.iter().filter_map(|jwk| Key::of(jwk, key_use)).collect()))
    }

    /// Whether the set has no usable key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of usable keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the token needs a key that this set lacks, so that refreshing the set could help.
    pub fn may_lack_key_of(&self, token: &str) -> bool {
        Jwt::parse(token).is_ok_and(|jwt| self.find(&jwt).is_err_and(|error| error == TokenError::UnknownKey))
    }

    /// Verifies the token's signature with the key that its header selects.
    pub(super) fn verify(&self, jwt: &Jwt<'_>) -> Result<(), TokenError> {
        let (algorithm, key) = self.find(jwt)?;
        let signed = jwt.signed.as_bytes();
        let signature = jwt.signature.as_slice();
        let verdict = match (&algorithm.family, &key.public) {
            (Family::Rsa(parameters), Public::Rsa { modulus, exponent }) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, signed, signature)
            }
            (Family::Curve(_, algorithm), Public::Point { point, .. }) => {
                UnparsedPublicKey::new(*algorithm, point).verify(signed, signature)
            }
            // `find` returns only a key that fits the algorithm, so this cannot happen.
            _ => return Err(TokenError::UnknownKey),
        };
        verdict.map_err(|_| TokenError::Signature)
    }

    /// The token's algorithm, and the key with the token's key id (`kid`). Without a key id, exactly one key must fit
    /// the algorithm.
    fn find(&self, jwt: &Jwt<'_>) -> Result<(&'static Algorithm, &Key), TokenError> {
        let algorithm =
            ALGORITHMS.iter().find(|algorithm| algorithm.name == jwt.algorithm).ok_or(TokenError::Algorithm)?;
        let mut fitting = self.0.iter().filter(|key| key.fits(algorithm));
        let key = match &jwt.key_id {
            Some(id) => fitting.find(|key| key.id.as_ref() == Some(id)),
            None => {
                let first = fitting.next();
                if fitting.next().is_some() {
                    return Err(TokenError::WhichKey);
                }
                first
            }
        };
        key.map(|key| (algorithm, key)).ok_or(TokenError::UnknownKey)
    }
}

impl Key {
    /// Parses one JWK. `None` if it is malformed, has an unsupported type, or has a purpose that `key_use` excludes.
    fn of(jwk: &Value, key_use: KeyUse) -> Option<Key> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let bytes = |name: &str| decode_leniently(text(name)?);
        let is_verify = |operation: &Value| operation == "verify";
        // A JWK can state its purpose in `use` and in `key_ops`. Without `use`, only `KeyUse::Signature` rejects it.
        let verifies = text("use").map_or(key_use != KeyUse::Signature, |purpose| purpose == "sig")
            && jwk.get("key_ops").and_then(Value::as_array).is_none_or(|all| all.iter().any(is_verify));
        if !verifies && key_use != KeyUse::Any {
            return None;
        }

        let public = match text("kty")? {
            "RSA" => Public::Rsa {
                // Some providers include the leading zero byte of Java's `BigInteger` (RFC 7518, 6.3.1.1).
                modulus: bytes("n")?.into_iter().skip_while(|byte| *byte == 0).collect(),
                exponent: bytes("e")?,
            },
            // The uncompressed point format of SEC 1: the byte 4, then both coordinates.
            "EC" => {
                Public::Point { curve: text("crv")?.to_owned(), point: [vec![4], bytes("x")?, bytes("y")?].concat() }
            }
            // An octet key pair (RFC 8037), as for Ed25519.
            "OKP" => Public::Point { curve: text("crv")?.to_owned(), point: bytes("x")? },
            _ => return None,
        };
        Some(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), public })
    }

    /// Whether the key may be used with this algorithm (RFC 8725 §3.1).
    fn fits(&self, algorithm: &Algorithm) -> bool {
        self.algorithm.as_ref().is_none_or(|own| own == algorithm.name)
            && match (&algorithm.family, &self.public) {
                (Family::Rsa(_), Public::Rsa { .. }) => true,
                (Family::Curve(name, _), Public::Point { curve, .. }) => curve == name,
                _ => false,
            }
    }
}

/// RFC 7517 requires Base64url without padding, but some providers pad it or use the standard alphabet.
fn decode_leniently(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}
