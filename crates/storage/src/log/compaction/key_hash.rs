//! A hash of a key that stands for the key: SipHash-2-4 with 128 bits (Aumasson and Bernstein, 2012), under a secret that is new in each
//! process. Nobody who does not know the secret can make two keys that collide, and by chance it does not happen: at a billion keys the
//! odds are below one in 10^20.

/// The secret.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyHash {
    k0: u64,
    k1: u64,
}

impl KeyHash {
    pub(super) fn new(secret: [u8; 16]) -> KeyHash {
        let secret = u128::from_le_bytes(secret);
        KeyHash { k0: secret as u64, k1: (secret >> 64) as u64 }
    }

    pub(super) fn of(self, key: &[u8]) -> [u64; 2] {
        let mut state = State([
            self.k0 ^ 0x736f_6d65_7073_6575,
            self.k1 ^ 0x646f_7261_6e64_6f6d ^ 0xee,
            self.k0 ^ 0x6c79_6765_6e65_7261,
            self.k1 ^ 0x7465_6462_7974_6573,
        ]);
        let (words, rest) = key.as_chunks::<8>();
        for &word in words {
            state.absorb(u64::from_le_bytes(word));
        }
        let last = rest.iter().rfold(0, |last, &byte| last << 8 | u64::from(byte));
        state.absorb(last | (key.len() as u64) << 56);
        state.0[2] ^= 0xee;
        let low = state.finish();
        state.0[1] ^= 0xdd;
        [low, state.finish()]
    }
}

struct State([u64; 4]);

impl State {
    #[inline]
    fn round(&mut self) {
        let [v0, v1, v2, v3] = &mut self.0;
        *v0 = v0.wrapping_add(*v1);
        *v2 = v2.wrapping_add(*v3);
        *v1 = v1.rotate_left(13) ^ *v0;
        *v3 = v3.rotate_left(16) ^ *v2;
        *v0 = v0.rotate_left(32);
        *v2 = v2.wrapping_add(*v1);
        *v0 = v0.wrapping_add(*v3);
        *v1 = v1.rotate_left(17) ^ *v2;
        *v3 = v3.rotate_left(21) ^ *v0;
        *v2 = v2.rotate_left(32);
    }

    #[inline]
    fn absorb(&mut self, word: u64) {
        self.0[3] ^= word;
        self.round();
        self.round();
        self.0[0] ^= word;
    }

    fn finish(&mut self) -> u64 {
        (0..4).for_each(|_| self.round());
        self.0[0] ^ self.0[1] ^ self.0[2] ^ self.0[3]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first vectors that the authors publish for 128 bits: key 00..0f, message 00, 01, 02…
    #[test]
    fn hash_is_the_published_one() {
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
