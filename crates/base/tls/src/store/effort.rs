//! What it may cost to open a store. Whoever makes one says how often its password is hashed, and could ask for hours, or for all memory.

use pkcs8::pkcs5::EncryptionScheme;
use pkcs8::pkcs5::pbes2::{Kdf, SCRYPT_OID};

use crate::der::{INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, element};

/// The most rounds of hashing in one store: a second or two. Enough for 600,000 rounds for its sum, its certificates and its key each.
const MOST_ROUNDS: u64 = 2_000_000;
/// The most memory that scrypt may go through, in bytes.
const MOST_SCRYPT_BYTES: u64 = 128 * 1024 * 1024;
/// How deep the elements of a store are looked into; salts lie less deep.
const DEPTH: u32 = 32;

/// This bit of a tag says that the content is made of elements.
const CONSTRUCTED: u8 = 0x20;

/// Does it take little to undo this protection of a private key?
pub(super) fn is_small(scheme: &EncryptionScheme) -> bool {
    match scheme.pbes2().map(|parameters| &parameters.kdf) {
        Some(Kdf::Pbkdf2(kdf)) => u64::from(kdf.iteration_count) <= MOST_ROUNDS,
        // A cost of 0 would make the library panic.
        Some(Kdf::Scrypt(kdf)) => {
            let blocks = kdf.cost_parameter.saturating_mul(kdf.block_size.into());
            let bytes = blocks.saturating_mul(kdf.parallelization.into()).saturating_mul(128);
            (1..=MOST_SCRYPT_BYTES).contains(&bytes)
        }
        Some(_) => false,
        // Older protections do not get here.
        None => true,
    }
}

/// Does it take little to open this PKCS#12 store, as far as that shows from outside? Wherever a key is derived there stands a salt, and behind it the
/// number of rounds. Scrypt, which no tool uses there, counts as too much.
pub(super) fn of_store_is_small(der: &[u8]) -> bool {
    rounds(der, DEPTH) <= MOST_ROUNDS
}

fn rounds(mut der: &[u8], depth: u32) -> u64 {
    let mut sum = 0u64;
    let mut is_behind_salt = false;
    while let Some((tag, content, rest)) = element(der) {
        let holds_elements = tag & CONSTRUCTED != 0 || (tag == OCTET_STRING && is_sequence(content));
        sum = sum.saturating_add(match tag {
            INTEGER if is_behind_salt => number(content),
            OBJECT_IDENTIFIER if content == SCRYPT_OID.as_bytes() => u64::MAX,
            _ if holds_elements && depth > 0 => rounds(content, depth - 1),
            _ => 0,
        });
        is_behind_salt = tag == OCTET_STRING;
        der = rest;
    }
    sum
}

/// Is this one sequence and nothing else? Elements stand in octet strings at some places of a store.
fn is_sequence(der: &[u8]) -> bool {
    matches!(element(der), Some((SEQUENCE, _, [])))
}

/// A longer number is no count of rounds: the library reads 32 bits.
fn number(content: &[u8]) -> u64 {
    if content.len() > 5 { 0 } else { content.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)) }
}

#[cfg(test)]
mod tests {
    use pkcs8::ObjectIdentifier;
    use pkcs8::der::Encode;
    use pkcs8::pkcs5::pbes2::{EncryptionScheme as Cipher, Parameters, ScryptParams};

    use super::super::pem::unprotected;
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

    /// The content of a store with a protected key.
    fn key(parameters: &Parameters) -> Vec<u8> {
        tlv(SEQUENCE, &[&tlv(SEQUENCE, &[&oid(PROTECTED_KEY), &tlv(0xa0, &[&protected_key(parameters)])])])
    }

    /// A store with this content, which stands there open, or under the password `secret`.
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
    fn a_store_that_asks_for_hours_is_refused_at_once() {
        let most = u32::try_from(MOST_ROUNDS).unwrap();
        assert_eq!(open(&store(&key(&pbkdf2(most + 1)), None)), StoreError::Effort);
        let many = [key(&pbkdf2(most / 2 + 1)), key(&pbkdf2(most / 2 + 1))].concat();
        assert!(!of_store_is_small(&store(&tlv(SEQUENCE, &[&many]), None)), "all of them together count");
        assert_ne!(open(&store(&key(&pbkdf2(1)), None)), StoreError::Effort);
        assert_eq!(open(&store(&key(&scrypt(1 << 14)), None)), StoreError::Effort);
    }

    #[test]
    fn what_lies_hidden_cannot_end_the_program() {
        let hidden = store(&key(&scrypt(0)), Some(&pbkdf2(1)));
        assert!(of_store_is_small(&hidden), "it does not show from outside");
        assert_eq!(open(&hidden), StoreError::Malformed("PKCS#12"));
        assert_eq!(roots(&hidden, StoreKind::Java, Some("secret")), Err(StoreError::Malformed("PKCS#12")));
    }

    #[test]
    fn a_key_in_pem_may_cost_what_openssl_makes_it_cost_and_not_all_memory() {
        let refused = |parameters: Parameters| unprotected(&protected_key(&parameters), "secret").unwrap_err();
        assert_eq!(refused(scrypt(1 << 14)), StoreError::Password);
        assert_eq!(refused(pbkdf2(2048)), StoreError::Password);
        for cost in [0, 1 << 30, u64::MAX] {
            assert_eq!(refused(scrypt(cost)), StoreError::Effort, "{cost}");
        }
        assert_eq!(refused(pbkdf2(100_000_000)), StoreError::Effort);
    }
}
