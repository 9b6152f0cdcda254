//! What a user seems to have that does not exist, so that from outside nobody learns which users there are.

use super::{DEFAULT_ITERATIONS, ScramCredential, ScramHash};

/// Bytes of a salt where there is no other to go by.
const SALT_LENGTH: usize = 16;
/// What salts consist of that Kafka's tools have made.
const KAFKAS_LETTERS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

impl ScramCredential {
    /// The credential of a user that does not exist: no proof fits it. The salt follows from the name and a secret, so it is the same as
    /// long as that is. In its form, and in the iterations, it is like the credential of a user that exists (salt and iterations).
    pub fn of_nobody(hash: ScramHash, user: &str, secret: &[u8], like: Option<(&[u8], u32)>) -> ScramCredential {
        let (length, iterations) = like.map_or((SALT_LENGTH, DEFAULT_ITERATIONS), |(salt, it)| (salt.len(), it));
        let has_letters = like.is_some_and(|(salt, _)| salt.iter().all(|byte| KAFKAS_LETTERS.contains(byte)));
        let mut salt = Vec::with_capacity(length);
        let mut block = hash.hmac(secret, user.as_bytes());
        while salt.len() < length {
            salt.extend(block.iter().take(length - salt.len()));
            block = hash.hmac(secret, &block);
        }
        if has_letters {
            salt.iter_mut().for_each(|byte| *byte = KAFKAS_LETTERS[usize::from(*byte) % KAFKAS_LETTERS.len()]);
        }
        ScramCredential { salt, stored_key: Vec::new(), server_key: Vec::new(), iterations }
    }

    /// Is it that of a user that does not exist?
    pub(super) fn is_of_nobody(&self) -> bool {
        self.stored_key.is_empty()
    }
}
