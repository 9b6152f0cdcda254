//! The records that the two sides of a foreign-key join exchange, in Java's formats.

use crate::binary::{Reader, put_sized, split_last_i32};

/// Set in the version byte of a message without a hash.
const NO_HASH: u8 = 0x80;
/// Set in the version byte of a response whose right row has zero bytes. Java has no such flag, and loses these rows.
const EMPTY_VALUE: u8 = 0x40;
const SUBSCRIPTION_VERSION: u8 = 1;
const RESPONSE_VERSION: u8 = 0;

/// The hash of a left row or of its foreign key. A response repeats the hash of its subscription.
pub(super) type Hash = [u8; 16];

/// What the right side does with a subscription.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Instruction {
    /// Removes the subscription, and sends no response.
    Unsubscribe = 0,
    UnsubscribeAndRespondNull = 1,
    /// Stores the subscription, and responds even if there is no right row.
    AlwaysRespond = 2,
    /// Stores the subscription, and responds only if there is a right row.
    RespondIfPresent = 3,
}

pub(super) struct Subscription<'a> {
    pub instruction: Instruction,
    pub hash: Option<Hash>,
    pub primary_key: &'a [u8],
    pub primary_partition: i32,
}

impl<'a> Subscription<'a> {
    /// The version byte, the instruction, the hash if there is one, the primary key and the partition.
    pub fn encode(&self) -> Vec<u8> {
        let head = [version_byte(SUBSCRIPTION_VERSION, self.hash), self.instruction as u8];
        [&head, hash_bytes(&self.hash), self.primary_key, &self.primary_partition.to_be_bytes()].concat()
    }

    /// Returns `None` if the bytes are malformed or have another version.
    pub fn decode(bytes: &'a [u8]) -> Option<Subscription<'a>> {
        use Instruction::{AlwaysRespond, RespondIfPresent, Unsubscribe, UnsubscribeAndRespondNull};
        let mut reader = Reader(bytes);
        let version = reader.u8()?;
        let instruction = usize::from(reader.u8()?);
        let instruction =
            *[Unsubscribe, UnsubscribeAndRespondNull, AlwaysRespond, RespondIfPresent].get(instruction)?;
        let hash = read_hash(&mut reader, version, SUBSCRIPTION_VERSION)?;
        let (primary_key, primary_partition) = split_last_i32(reader.0)?;
        Some(Subscription { instruction, hash, primary_key, primary_partition })
    }
}

pub(super) struct Response<'a> {
    pub hash: Option<Hash>,
    /// The right row.
    pub value: Option<&'a [u8]>,
}

impl<'a> Response<'a> {
    /// The version byte, the hash if there is one, and the right row. An absent row has no bytes.
    pub fn encode(&self) -> Vec<u8> {
        let flag = if self.value.is_some_and(<[u8]>::is_empty) { EMPTY_VALUE } else { 0 };
        [&[version_byte(RESPONSE_VERSION, self.hash) | flag], hash_bytes(&self.hash), self.value.unwrap_or_default()]
            .concat()
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Response<'a>> {
        let mut reader = Reader(bytes);
        let version = reader.u8()?;
        let hash = read_hash(&mut reader, version & !EMPTY_VALUE, RESPONSE_VERSION)?;
        Some(Response { hash, value: Some(reader.0).filter(|value| !value.is_empty() || version & EMPTY_VALUE != 0) })
    }
}

fn version_byte(version: u8, hash: Option<Hash>) -> u8 {
    if hash.is_some() { version } else { version | NO_HASH }
}

fn hash_bytes(hash: &Option<Hash>) -> &[u8] {
    hash.as_ref().map_or(&[], |hash| hash)
}

/// Reads the hash that the version byte announces. Returns `Some(None)` for a message without a hash, and `None` for
/// another version or too few bytes.
fn read_hash(reader: &mut Reader<'_>, version_byte: u8, expected: u8) -> Option<Option<Hash>> {
    if version_byte == expected {
        reader.array().map(Some)
    } else {
        (version_byte == expected | NO_HASH).then_some(None)
    }
}

/// Returns the key of a subscription in its store. With an empty primary key, it is the prefix of all subscriptions to
/// the foreign key.
pub(super) fn subscription_key(foreign_key: &[u8], primary_key: &[u8]) -> Vec<u8> {
    // The foreign key's 4-byte length keeps it from being the prefix of a longer one.
    let mut key = Vec::with_capacity(4 + foreign_key.len() + primary_key.len());
    put_sized(&mut key, Some(foreign_key));
    key.extend_from_slice(primary_key);
    key
}

/// The hash of a subscription that is valid for every left row with this foreign key. It is inverted, because a row can
/// have the same bytes as a key.
pub(super) fn foreign_key_hash(foreign_key: &[u8]) -> Hash {
    hash(foreign_key).map(|byte| !byte)
}

/// MurmurHash3 x64-128 with Kafka Streams' seed, as two big-endian numbers.
pub(super) fn hash(bytes: &[u8]) -> Hash {
    const SEED: u64 = 104_729;
    const C1: u64 = 0x87c3_7b91_1142_53d5;
    const C2: u64 = 0x4cf5_ad43_2745_937f;
    let mix = |block: [u8; 16]| {
        let block = u128::from_le_bytes(block);
        let low = block as u64;
        let high = (block >> 64) as u64;
        (low.wrapping_mul(C1).rotate_left(31).wrapping_mul(C2), high.wrapping_mul(C2).rotate_left(33).wrapping_mul(C1))
    };
    let finish = |mut h: u64| {
        h = (h ^ h >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
        h = (h ^ h >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        h ^ h >> 33
    };

    let (blocks, tail) = bytes.as_chunks();
    let mut h1 = SEED;
    let mut h2 = SEED;
    for (k1, k2) in blocks.iter().copied().map(mix) {
        h1 = (h1 ^ k1).rotate_left(27).wrapping_add(h2).wrapping_mul(5).wrapping_add(0x52dc_e729);
        h2 = (h2 ^ k2).rotate_left(31).wrapping_add(h1).wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }

    // The tail is padded with zeros. A zero mixes to zero, so an empty tail changes nothing.
    let mut last = [0; 16];
    last[..tail.len()].copy_from_slice(tail);
    let (k1, k2) = mix(last);

    let length = bytes.len() as u64;
    h1 = h1 ^ k1 ^ length;
    h2 = h2 ^ k2 ^ length;
    h1 = h1.wrapping_add(h2);
    (h1, h2) = (finish(h1), finish(h2.wrapping_add(h1)));
    h1 = h1.wrapping_add(h2);
    (u128::from(h1) << 64 | u128::from(h2.wrapping_add(h1))).to_be_bytes()
}
