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
//! | What does a commit require and change? | `metadata.rs`, `commit.rs` |
//! | Where is the current metadata? | `catalog/` |

mod avro;
pub mod catalog;
mod column;
mod commit;
pub mod data_file;
mod error;
mod files;
mod manifest;
pub mod metadata;
mod schema;
mod table;

pub use column::{Batch, Column, Span};
pub use commit::{Change, Expiry};
pub use error::{Error, Result};
pub use files::{Files, Warehouse};
pub use manifest::{Content, DataFile};
pub use schema::{Field, Kind, Schema};
pub use table::{LiveFile, LiveFiles, Table};
