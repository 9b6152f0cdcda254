//! Tiered storage (KIP-405) without I/O: which segments are in the object store, which of them form a replica's log,
//! which can be deleted, and the formats of the objects.
//!
//! ```text
//!  __remote_log_metadata ─▶ Catalog ─▶ with a replica's leader epochs: Chain ─▶ read, copy, expire, delete
//! ```
//!
//! The records are Apache Kafka's, and the objects are those of Aiven's plug-in. All ranges of offsets are half-open.

mod catalog;
mod chain;
mod chunks;
mod cut;
pub mod diskless;
mod events;
mod manifest;
mod owner;
pub mod rebuild;
mod segment;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod wal;

pub use catalog::{Catalog, PartitionCatalog, State};
pub use chain::{Chain, Piece, history_of};
pub use chunks::{CHUNK_BYTES, ChunkChecksums, Chunks};
pub use cut::Cut;
pub use events::{Author, Event};
pub use manifest::{MANIFEST_SUFFIX, MAX_INDEXES_BYTES, MAX_MANIFEST_BYTES, Manifest, Sections};
pub use owner::{Lineage, Owner};
pub use segment::{INDEXES_SUFFIX, LOG_SUFFIX, PartitionId, PartitionKey, RemoteSegment, epochs_within};

/// Why the content of an object is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(pub String);

impl From<&str> for FormatError {
    fn from(reason: &str) -> FormatError {
        FormatError(reason.to_owned())
    }
}
