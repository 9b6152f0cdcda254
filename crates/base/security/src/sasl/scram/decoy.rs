//! Decoy credentials for unknown users, which keep clients from discovering which users exist.

use super::{DEFAULT_ITERATIONS, ScramCredential, ScramHash};

/// The salt length in bytes if there is no real credential to imitate.
const SALT_LENGTH: usize = 16;
/// The characters in the salts that Kafka's tools generate.
const KAFKA_SALT_ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

impl ScramCredential {
    /// A decoy credential for an unknown user. No proof matches it.
    ///
    /// The salt is derived from the name and `secret`. The caller must keep using the same secret, because a salt that
    /// changes between attempts would reveal that the user does not exist. `like` is the salt and iteration count of a
    /// real credential, if the caller has one. The decoy imitates its salt length, alphabet and iteration count.
    pub fn of_nobody(hash: ScramHash, user: &str, secret: &[u8], like: Option<(&[u8], u32)>) -> ScramCredential {
        let (length, iterations) =
            like.map_or((SALT_LENGTH, DEFAULT_ITERATIONS), |(salt, iterations)| (salt.len(), iterations));
        let uses_alphabet = like.is_some_and(|(salt, _)| salt.iter().all(|byte| KAFKA_SALT_ALPHABET.contains(byte)));

        let mut salt = Vec::with_capacity(length);
        // A chain of HMACs gives as many bytes as the salt needs, and always the same ones for one name.
        let mut block = hash.hmac(secret, user.as_bytes());
        while salt.len() < length {
            salt.extend(block.iter().take(length - salt.len()));
            block = hash.hmac(secret, &block);
        }
        if uses_alphabet {
            salt.iter_mut()
                .for_each(|byte| *byte = KAFKA_SALT_ALPHABET[usize::from(*byte) % KAFKA_SALT_ALPHABET.len()]);
        }
        // The empty keys mark the decoy. No digest is empty, so no proof matches.
        ScramCredential { salt, stored_key: Vec::new(), server_key: Vec::new(), iterations }
    }

    /// Whether this is the decoy credential of an unknown user.
    pub(super) fn is_decoy(&self) -> bool {
        self.stored_key.is_empty()
    }
}
