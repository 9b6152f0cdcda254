//! An identity provider that signs any input, so that a fuzzer's bytes pass the signature check.

use std::sync::LazyLock;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use security::jwt::KeySet;

/// With this first byte, an input of the target `sasl` is the header and the claims of a token.
pub const CLAIMS: u8 = 0x7f;

static KEY: LazyLock<EcdsaKeyPair> =
    LazyLock::new(|| EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key"));

/// Its published keys.
pub static KEYS: LazyLock<KeySet> = LazyLock::new(|| {
    let (x, y) = KEY.public_key().as_ref()[1..].split_at(32);
    let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
    KeySet::parse(format!(r#"{{"keys":[{{"kty":"EC","crv":"P-256","x":"{x}","y":"{y}"}}]}}"#).as_bytes())
        .expect("a key")
});

/// A token without a signature, and the same with one.
pub fn unsigned_and_signed(header: &[u8], claims: &[u8]) -> (String, String) {
    let said = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    let signature = KEY.sign(&SystemRandom::new(), said.as_bytes()).expect("a signature");
    (format!("{said}."), format!("{said}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
