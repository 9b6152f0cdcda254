//! [avro-example]: Codec#avro
//! [protobuf-example]: Codec#protobuf
//! [json-example]: Codec#json-schema
//! [check-example]: schema::Schema::check
//!
// In rustdoc, the link targets above replace those of the README, because the first definition of a label applies.
#![doc = include_str!("../README.md")]

pub mod avro;
mod cache;
pub mod client;
mod codec;
mod compatibility;
mod decoder;
mod encoder;
mod error;
pub mod json;
pub mod protobuf;
mod sample;
pub mod schema;
pub mod text;
mod tree;
pub mod values;
pub mod wire;

pub use data;

pub use self::codec::Codec;
pub use self::decoder::{Decoder, Lookup, Payload};
pub use self::encoder::{Encoder, EncoderOptions, Selection, SubjectStrategy, Writer};
pub use self::error::{DataError, Error};
