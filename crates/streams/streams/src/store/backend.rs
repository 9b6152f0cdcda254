//! The interface between state stores and storage engines.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::StoreInfo;
use crate::StoreError;

/// Writes by key. `None` deletes the key.
pub(crate) type WriteBatch = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Receives a key and a value of a scan, and returns whether the scan continues.
pub(crate) type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// An ordered map of bytes that holds the committed state of one store.
///
/// One task writes it, and any thread may read it. Keys are never empty; values may be.
pub(crate) trait Backend: Send + Sync {
    /// Replaces the content of `value` with the value of `key`. Returns false if the key is absent.
    fn get(&self, key: &[u8], value: &mut Vec<u8>) -> Result<bool, StoreError>;

    /// Visits the keys in `from..to`, in descending order if `reverse` is set. The caller ensures that `from < to`.
    /// The visitor does not call the backend.
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut Visitor<'_>) -> Result<(), StoreError>;

    /// Applies `batch` and saves `offset` in one atomic write, which needs no fsync.
    ///
    /// `offset` is a partition of the changelog and the next offset to read from it. A global store has one for each
    /// partition of its topic. `None` leaves the saved offsets unchanged.
    fn write(&self, batch: WriteBatch, offset: Option<(i32, i64)>) -> Result<(), StoreError>;

    /// The size above which a commit is split into several writes, if its topic can repair a partial one.
    fn preferred_write_bytes(&self) -> usize {
        usize::MAX
    }

    /// Whether dropping the backend loses its content.
    fn is_in_memory(&self) -> bool {
        false
    }

    /// Returns the saved offset of a partition.
    fn offset(&self, partition: i32) -> Result<Option<i64>, StoreError>;
}

/// Opens the backend of a store for the task that is being created. For a global store, it returns the backend that
/// all tasks share.
pub(crate) type BackendProvider<'a> = dyn FnMut(&StoreInfo) -> Result<Arc<dyn Backend>, StoreError> + 'a;
