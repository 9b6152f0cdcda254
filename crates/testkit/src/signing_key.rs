//! `SigningKey`: signs valid and invalid tokens for an identity provider.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The private key of an identity provider.
#[derive(Debug)]
pub struct SigningKey {
    id: String,
    pair: Pair,
}

#[derive(Debug)]
enum Pair {
    Rsa(RsaKeyPair),
    Ec(EcdsaKeyPair),
}

impl SigningKey {
    /// For RS256.
    pub fn rsa(id: &str) -> SigningKey {
        SigningKey { id: id.to_owned(), pair: Pair::Rsa(RsaKeyPair::generate(KeySize::Rsa2048).expect("a key")) }
    }

    /// For ES256.
    pub fn ec(id: &str) -> SigningKey {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
        SigningKey { id: id.to_owned(), pair: Pair::Ec(pair) }
    }

    /// The name of its algorithm.
    pub fn algorithm(&self) -> &'static str {
        match self.pair {
            Pair::Rsa(_) => "RS256",
            Pair::Ec(_) => "ES256",
        }
    }

    /// The public key in the form that servers store. For RSA, this is the encoding of RFC 8017.
    pub fn public_key(&self) -> &[u8] {
        match &self.pair {
            Pair::Rsa(pair) => pair.public_key().as_ref(),
            Pair::Ec(pair) => pair.public_key().as_ref(),
        }
    }

    /// The public key as JSON (JWK).
    pub fn jwk(&self) -> String {
        let SigningKey { id, pair } = self;
        match pair {
            // SEQUENCE (4 bytes), INTEGER (4 bytes and a zero), 2048 bits of modulus, then 65537.
            Pair::Rsa(pair) => {
                let modulus = encode(&pair.public_key().as_ref()[9..265]);
                format!(r#"{{"kty":"RSA","use":"sig","kid":"{id}","n":"{modulus}","e":"AQAB"}}"#)
            }
            // A format byte, then both coordinates.
            Pair::Ec(pair) => {
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                let (x, y) = (encode(x), encode(y));
                format!(r#"{{"kty":"EC","crv":"P-256","kid":"{id}","x":"{x}","y":"{y}"}}"#)
            }
        }
    }

    /// A token with these claims.
    pub fn sign(&self, claims: &str) -> String {
        let header = format!(r#"{{"alg":"{}","kid":"{}","typ":"JWT"}}"#, self.algorithm(), self.id);
        self.sign_with(&header, claims)
    }

    /// A token with this header, which is not validated.
    pub fn sign_with(&self, header: &str, claims: &str) -> String {
        let signed = format!("{}.{}", encode(header.as_bytes()), encode(claims.as_bytes()));
        let random = SystemRandom::new();
        let signature = match &self.pair {
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut signature).expect("signed");
                signature
            }
            Pair::Ec(pair) => pair.sign(&random, signed.as_bytes()).expect("signed").as_ref().to_vec(),
        };
        format!("{signed}.{}", encode(&signature))
    }

    /// A forged token: its signature is an HMAC with the public key as the secret.
    pub fn sign_publicly(&self, claims: &str) -> String {
        let header = format!(r#"{{"alg":"HS256","kid":"{}","typ":"JWT"}}"#, self.id);
        let signed = format!("{}.{}", encode(header.as_bytes()), encode(claims.as_bytes()));
        let secret = hmac::Key::new(hmac::HMAC_SHA256, self.public_key());
        format!("{signed}.{}", encode(hmac::sign(&secret, signed.as_bytes()).as_ref()))
    }
}

/// The public keys as a JWK Set, the form in which a provider serves them.
pub fn jwk_set(keys: &[&SigningKey]) -> String {
    let keys: Vec<String> = keys.iter().map(|key| key.jwk()).collect();
    format!(r#"{{"keys":[{}]}}"#, keys.join(","))
}

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
