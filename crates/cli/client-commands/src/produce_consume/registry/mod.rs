//! Keys and values in the Schema Registry's wire format. `absent.rs` replaces this module in a build without the
//! feature `registry`.

mod decoding;
mod doubts;
mod encoding;
mod subjects;
mod types;

pub(super) use self::decoding::{Decoded, Decoding};
pub(super) use self::encoding::{Encoding, SchemaFlags};
pub(super) use crate::schemas::connection::Registry;
