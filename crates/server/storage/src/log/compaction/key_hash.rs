//! The hash that represents a key in the offset map: 128-bit SipHash-2-4 (Aumasson and Bernstein, 2012) with a random
//! secret. A client cannot construct colliding keys without the secret. With a billion keys, the probability of an
//! accidental collision is below one in 10^20.

use siphasher::sip128::SipHasher24;

/// The hash function with its secret.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyHash(SipHasher24);

impl KeyHash {
    pub(super) fn new(secret: [u8; 16]) -> KeyHash {
        KeyHash(SipHasher24::new_with_key(&secret))
    }

    /// The two 64-bit halves of the key's hash.
    pub(super) fn of(self, key: &[u8]) -> [u64; 2] {
        let hash = self.0.hash(key);
        [hash.h1, hash.h2]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first of the published 128-bit test vectors: key 00..0f, message 00, 01, 02…
    #[test]
    fn hash_matches_published_test_vectors() {
        let mut secret = [0; 16];
        (0..16).for_each(|index| secret[index] = index as u8);
        let hash = KeyHash::new(secret);
        let message: Vec<u8> = (0..64).collect();
        let bytes = |length: usize| -> Vec<u8> {
            hash.of(&message[..length]).iter().flat_map(|half| half.to_le_bytes()).collect()
        };
        assert_eq!(
            bytes(0),
            [0xa3, 0x81, 0x7f, 0x04, 0xba, 0x25, 0xa8, 0xe6, 0x6d, 0xf6, 0x72, 0x14, 0xc7, 0x55, 0x02, 0x93]
        );
        assert_eq!(
            bytes(1),
            [0xda, 0x87, 0xc1, 0xd8, 0x6b, 0x99, 0xaf, 0x44, 0x34, 0x76, 0x59, 0x11, 0x9b, 0x22, 0xfc, 0x45]
        );
        assert_eq!(
            bytes(2),
            [0x81, 0x77, 0x22, 0x8d, 0xa4, 0xa4, 0x5d, 0xc7, 0xfc, 0xa3, 0x8b, 0xde, 0xf6, 0x0a, 0xff, 0xe4]
        );
    }
}
