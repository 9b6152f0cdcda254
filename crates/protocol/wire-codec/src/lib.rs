//! The part of Kafka's wire protocol that runs for each request: frames, headers, the table of APIs, the codec of all types, and
//! the messages that carry records, offsets and transactions. Use it through `vltava-wire`, which adds the other messages.
//!
//! A [`Reader`] decodes a message and shares the received buffer. A [`Writer`] encodes one, and keeps large record
//! batches as separate pieces ([`Encoded`]). Invalid input gives a [`DecodeError`], never a panic. No declared count
//! causes a larger allocation than the remaining input can fill.

mod api_key;
pub mod codec;
mod encoded;
mod error;
pub mod frame;
mod message;
mod private_tags;
#[cfg(any(test, feature = "arbitrary"))]
mod probe;
mod reader;
mod records;
#[cfg(any(test, feature = "arbitrary"))]
mod sampler;
mod unknown_tags;
mod value;
mod writer;

pub use encoded::{Encoded, Piece};
pub use error::{DecodeError, EncodeError};
pub use message::{Message, Request};
#[cfg(any(test, feature = "arbitrary"))]
pub use probe::{Decoded, Probe};
pub use reader::{MAX_TEXT_LENGTH, Reader};
pub use records::Records;
#[cfg(any(test, feature = "arbitrary"))]
pub use sampler::{Sample, Sampler};
pub use unknown_tags::UnknownTags;
pub use value::{TaggedStruct, Value, Writable};
pub use writer::{COPY_LIMIT, KnownTag, Writer};

#[allow(unused_qualifications, clippy::all, reason = "generated code says paths in full and repeats itself")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}

#[doc(inline)]
pub use generated::*;

/// The numbers of Vltava's private tagged fields, for tests, and the `fixed` structs that some of the fields hold.
pub mod tags {
    include!(concat!(env!("OUT_DIR"), "/tags.rs"));
}
