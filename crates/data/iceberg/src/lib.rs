//! Apache Iceberg tables of format version 2, as far as a writer needs them. The crate knows nothing about Kafka.
//!
//! ```text
//! Catalog ─▶ Metadata ─▶ Snapshot ─▶ manifest list ─▶ manifests ─▶ data files and position delete files
//! ```
//!
//! | question | file |
//! |---|---|
//! | Which types are there, and which levels does a field have? | `schema.rs` |
//! | How are rows held in memory? | `column.rs` |
//! | How are Parquet files written and read? | `data_file/` |
//! | What is in a manifest? | `manifest.rs`, `avro.rs` |
//! | Which partition does a row have? | `partition.rs` |
//! | What does a commit require and change? | `metadata.rs`, `metadata/updates.rs`, `commit.rs` |
//! | Which snapshots expire? | `expiry.rs` |
//! | Where is the current metadata? | `catalog/` |

mod avro;
pub mod catalog;
mod column;
mod commit;
pub mod data_file;
mod error;
mod expiry;
mod files;
mod manifest;
pub mod metadata;
mod partition;
mod schema;
mod table;

pub use column::{Batch, Column, Span};
pub use commit::Change;
pub use error::{Error, Result};
pub use expiry::Expiry;
pub use files::{Files, Warehouse};
pub use manifest::{Content, DataFile};
pub use partition::{Part, Partition, PartitionValue, Partitioner};
pub use schema::{Field, Kind, Schema};
pub use table::{LiveFile, LiveFiles, Table};
