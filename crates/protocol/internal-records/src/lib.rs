//! The records that brokers and controllers write for themselves.
//!
//! The structs are generated from `schema/records.txt`, one module for each record, and the top-level ones are
//! re-exported here. Each log also has an enum of its records ([`MetadataRecord`], [`GroupRecordKey`], …). The framing
//! is not generated: see [`metadata`], [`remote_log`], [`coordinator`] and [`control`].

pub mod control;
pub mod coordinator;
pub mod describe;
mod error;
mod frame;
pub mod metadata;
pub mod remote_log;
#[cfg(test)]
mod tests;

pub use error::RecordError;

#[allow(unused_qualifications, clippy::all, reason = "generated code says paths in full and repeats itself")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/records.rs"));
}

#[doc(inline)]
pub use generated::*;

/// The numbers and `fixed` structs of the private tagged fields in records, beside those of [`wire::tags`].
pub mod tags {
    pub use wire::tags::*;

    include!(concat!(env!("OUT_DIR"), "/tags.rs"));
}
