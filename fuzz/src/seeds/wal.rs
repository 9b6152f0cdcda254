//! The directory of a WAL object, with and without its trailer.

use tiering::wal::{Directory, Section};

use crate::messages::Seed;

pub fn seeds() -> Vec<Seed> {
    let sections = [0, 5].map(|first| Section { first, next: first + 5, ..Section::default() }).to_vec();
    let bytes = Directory { metadata_offset: 1, sections }.encode();
    vec![("directory".into(), bytes.to_vec()), ("entries".into(), bytes[..bytes.len() - 14].to_vec())]
}
