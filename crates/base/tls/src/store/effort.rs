//! Limits the cost of opening a store. A store specifies its own key derivation parameters, so it could demand hours of
//! CPU time or all memory.

use pkcs8::pkcs5::EncryptionScheme;
use pkcs8::pkcs5::pbes2::{Kdf, SCRYPT_OID};

use crate::der::{INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, element};

/// The limit on the key derivation rounds of one store, which take a second or two. It allows 600,000 rounds each for
/// the MAC, the certificates and the key.
const MAX_ROUNDS: u64 = 2_000_000;
/// The limit on the memory that scrypt processes, in bytes.
const MAX_SCRYPT_BYTES: u64 = 128 * 1024 * 1024;
/// The maximum nesting depth that is inspected. No salt is nested that deeply.
const MAX_DEPTH: u32 = 32;

/// The tag bit which marks content that consists of elements.
const CONSTRUCTED: u8 = 0x20;

/// Whether decrypting a private key with this scheme is within the limits.
pub(super) fn is_key_within_limits(scheme: &EncryptionScheme) -> bool {
    match scheme.pbes2().map(|parameters| &parameters.kdf) {
        Some(Kdf::Pbkdf2(kdf)) => u64::from(kdf.iteration_count) <= MAX_ROUNDS,
        Some(Kdf::Scrypt(kdf)) => {
            // scrypt processes 128 · N · r · p bytes, for the cost N, the block size r and the parallelization p.
            let blocks = kdf.cost_parameter.saturating_mul(kdf.block_size.into());
            let bytes = blocks.saturating_mul(kdf.parallelization.into()).saturating_mul(128);
            // The range excludes 0, because a cost of 0 would make the library panic.
            (1..=MAX_SCRYPT_BYTES).contains(&bytes)
        }
        // The cost of another key derivation function is unknown.
        Some(_) => false,
        // A scheme older than PBES2 does not get here: the caller decrypts it with another library, or rejects it.
        None => true,
    }
}

/// Whether opening this PKCS#12 store is within the limits, judging by its unencrypted parts. The parameters of each
/// key derivation are a salt followed by the number of rounds. Scrypt, which no tool uses in PKCS#12, always exceeds
/// the limit.
pub(super) fn is_store_within_limits(der: &[u8]) -> bool {
    rounds(der, MAX_DEPTH) <= MAX_ROUNDS
}

/// The sum of the round counts in these elements, down to `depth` further levels. Any integer that follows an octet
/// string counts as one, because that string may be a salt.
fn rounds(mut der: &[u8], depth: u32) -> u64 {
    let mut sum = 0u64;
    let mut follows_salt = false;
    while let Some((tag, content, rest)) = element(der) {
        let holds_elements = tag & CONSTRUCTED != 0 || (tag == OCTET_STRING && is_sequence(content));
        sum = sum.saturating_add(match tag {
            INTEGER if follows_salt => number(content),
            OBJECT_IDENTIFIER if content == SCRYPT_OID.as_bytes() => u64::MAX,
            _ if holds_elements && depth > 0 => rounds(content, depth - 1),
            _ => 0,
        });
        follows_salt = tag == OCTET_STRING;
        der = rest;
    }
    sum
}

/// Whether the bytes are exactly one SEQUENCE. A store nests some elements in octet strings.
fn is_sequence(der: &[u8]) -> bool {
    matches!(element(der), Some((SEQUENCE, _, [])))
}

/// Decodes a round count. A longer integer cannot be one, because the library reads 32 bits.
fn number(content: &[u8]) -> u64 {
    // 32 bits can take five bytes, with a leading zero for the sign.
    if content.len() > 5 { 0 } else { content.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)) }
}

#[cfg(test)]
mod tests {
    use pkcs8::ObjectIdentifier;
    use pkcs8::der::Encode;
    use pkcs8::pkcs5::pbes2::{EncryptionScheme as Cipher, Parameters, ScryptParams};

    use super::super::pem::decrypt_key;
    use super::super::{StoreError, StoreKind, identity, roots};
    use super::*;
    use crate::der::tlv;

    const DATA: &str = "1.2.840.113549.1.7.1";
    const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
    const PBES2: &str = "1.2.840.113549.1.5.13";
    const PROTECTED_KEY: &str = "1.2.840.113549.1.12.10.1.2";

    fn oid(text: &str) -> Vec<u8> {
        tlv(OBJECT_IDENTIFIER, &[ObjectIdentifier::new_unwrap(text).as_bytes()])
    }

    fn scrypt(cost_parameter: u64) -> Parameters {
        let salt = [7u8; 16].as_slice().try_into().unwrap();
        let kdf = ScryptParams { salt, cost_parameter, block_size: 8, parallelization: 1, key_length: None };
        Parameters { kdf: kdf.into(), encryption: Cipher::Aes256Cbc { iv: [0; 16] } }
    }

    fn pbkdf2(rounds: u32) -> Parameters {
        Parameters::generate_pbkdf2_sha256_aes256cbc(rounds, &[7; 16], [0; 16]).unwrap()
    }

    fn algorithm(parameters: &Parameters) -> Vec<u8> {
        tlv(SEQUENCE, &[&oid(PBES2), &parameters.to_der().unwrap()])
    }

    fn protected_key(parameters: &Parameters) -> Vec<u8> {
        tlv(SEQUENCE, &[&algorithm(parameters), &tlv(OCTET_STRING, &[&[9; 32]])])
    }

    /// The content of a store with one encrypted key.
    fn key(parameters: &Parameters) -> Vec<u8> {
        tlv(SEQUENCE, &[&tlv(SEQUENCE, &[&oid(PROTECTED_KEY), &tlv(0xa0, &[&protected_key(parameters)])])])
    }

    /// A store with this content, either unencrypted or encrypted with the password `secret`.
    fn store(content: &[u8], protection: Option<&Parameters>) -> Vec<u8> {
        let open = |content: &[u8]| tlv(SEQUENCE, &[&oid(DATA), &tlv(0xa0, &[&tlv(OCTET_STRING, &[content])])]);
        let part = match protection {
            None => open(content),
            Some(parameters) => {
                let hidden = tlv(0x80, &[&parameters.encrypt("secret", content).unwrap()]);
                let hidden = tlv(SEQUENCE, &[&oid(DATA), &algorithm(parameters), &hidden]);
                tlv(SEQUENCE, &[&oid(ENCRYPTED_DATA), &tlv(0xa0, &[&tlv(SEQUENCE, &[&[INTEGER, 1, 0], &hidden])])])
            }
        };
        tlv(SEQUENCE, &[&[INTEGER, 1, 3], &open(&tlv(SEQUENCE, &[&part]))])
    }

    fn open(store: &[u8]) -> StoreError {
        identity(store, StoreKind::Java, Some("secret"), None).map(|_| ()).unwrap_err()
    }

    #[test]
    fn store_with_too_many_rounds_is_rejected_before_decryption() {
        let most = u32::try_from(MAX_ROUNDS).unwrap();
        assert_eq!(open(&store(&key(&pbkdf2(most + 1)), None)), StoreError::Effort);
        let many = [key(&pbkdf2(most / 2 + 1)), key(&pbkdf2(most / 2 + 1))].concat();
        assert!(!is_store_within_limits(&store(&tlv(SEQUENCE, &[&many]), None)), "the rounds are summed");
        assert_ne!(open(&store(&key(&pbkdf2(1)), None)), StoreError::Effort);
        assert_eq!(open(&store(&key(&scrypt(1 << 14)), None)), StoreError::Effort);
    }

    #[test]
    fn encrypted_invalid_parameters_do_not_crash_the_process() {
        let hidden = store(&key(&scrypt(0)), Some(&pbkdf2(1)));
        assert!(is_store_within_limits(&hidden), "the parameters are encrypted");
        assert_eq!(open(&hidden), StoreError::Malformed("PKCS#12"));
        assert_eq!(roots(&hidden, StoreKind::Java, Some("secret")), Err(StoreError::Malformed("PKCS#12")));
    }

    #[test]
    fn pem_key_may_have_openssl_default_cost_but_not_unbounded_memory() {
        let refused = |parameters: Parameters| decrypt_key(&protected_key(&parameters), "secret").unwrap_err();
        assert_eq!(refused(scrypt(1 << 14)), StoreError::Password);
        assert_eq!(refused(pbkdf2(2048)), StoreError::Password);
        for cost in [0, 1 << 30, u64::MAX] {
            assert_eq!(refused(scrypt(cost)), StoreError::Effort, "{cost}");
        }
        assert_eq!(refused(pbkdf2(100_000_000)), StoreError::Effort);
    }
}
