//! Kafka's wire protocol: frames, headers, every request and response, version negotiation.
//!
//! The messages are generated from `protocol.txt` in the crate `schema`: one module each, their top-level structs re-exported here.
//! So is all of `wire-codec`, which has the [`Reader`], the [`Writer`] and the messages of the request path.

pub mod fitness;
mod newer_apis;
#[cfg(test)]
mod tests;

#[doc(inline)]
pub use wire_codec::*;

#[allow(unused_qualifications, clippy::all, reason = "generated code says paths in full and repeats itself")]
mod generated {
    use wire_codec::*;

    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}

#[doc(inline)]
pub use generated::*;
