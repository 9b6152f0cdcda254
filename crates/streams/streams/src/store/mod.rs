//! State stores, in layers from the bottom up:
//!
//! | Module | Role |
//! |---|---|
//! | `backend`, `memory`, `disk` | Ordered bytes that hold committed state only. Other threads can read them. |
//! | `layout` | Maps Java's changelog keys to local keys that sort by key and by time. |
//! | `bytes` | One store of one task: uncommitted writes over a backend, and expiry. |
//! | `rows`, `cache` | The decoded rows of a table, with a write-back cache. |
//! | `typed`, `query` | Typed access for processors and for interactive queries. |

mod backend;
mod bytes;
mod cache;
mod disk;
mod layout;
mod materialized;
mod memory;
mod query;
mod rows;
mod typed;

use std::any::Any;
use std::sync::Arc;

pub(crate) use backend::{Backend, BackendProvider};
#[cfg(test)]
pub(crate) use backend::{Visitor, WriteBatch};
pub(crate) use bytes::{ByteStore, TimedEntry};
pub(crate) use disk::{Disk, StoreName};
pub(crate) use layout::{CLUSTER_KEY, DEFINITION_KEY, Layout, REWIND_HEADER};
pub use materialized::Materialized;
pub(crate) use memory::MemoryBackend;
pub(crate) use query::key_route;
pub use query::{KeyValueQuery, QueryError, SessionQuery, Stores, WindowQuery};
pub(crate) use rows::{Fold, RowWriter, Rows};
pub(crate) use typed::Codecs;
pub use typed::{KeyValueStore, SessionStore, StateStore, WindowStore};

use crate::StoreError;
use crate::topology::TopicId;

/// The index of a store in its topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StoreId(pub usize);

/// The definition of a store.
pub(crate) struct StoreInfo {
    pub id: StoreId,
    pub name: String,
    pub layout: Layout,
    /// How long entries stay visible, for layouts that have a time.
    pub retention: i64,
    /// `None` for global stores and for stores whose changelog is disabled.
    pub changelog: Option<TopicId>,
    /// Whether the user asked for the in-memory backend.
    pub in_memory: bool,
    /// Whether all tasks share one copy, which holds all partitions of a topic.
    pub is_global: bool,
    /// `None` if the store cannot be queried.
    pub codecs: Option<ErasedCodecs>,
}

/// The codecs of a store without their types.
pub(crate) struct ErasedCodecs {
    /// The [`Codecs`].
    pub both: Box<dyn Any + Send + Sync>,
    /// The `Serde` of the keys, for callers that do not know the type of the values.
    pub key: Box<dyn Any + Send + Sync>,
}

impl StoreInfo {
    pub fn corrupt(&self) -> StoreError {
        StoreError::Corrupt(self.name.as_str().into())
    }

    #[cfg(test)]
    fn for_tests(layout: Layout, retention: i64) -> Arc<StoreInfo> {
        let id = StoreId(0);
        let name = "rows".to_owned();
        Arc::new(StoreInfo {
            id,
            name,
            layout,
            retention,
            changelog: None,
            in_memory: false,
            is_global: false,
            codecs: None,
        })
    }
}

/// A row of a table with its timestamp.
pub(crate) struct Row<V> {
    pub value: Arc<V>,
    pub timestamp: i64,
}
