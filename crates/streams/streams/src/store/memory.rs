//! The backend that keeps a store in memory.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use parking_lot::RwLock;

use super::backend::{Backend, Visitor, WriteBatch};
use crate::StoreError;

/// A B-tree behind a lock. Its content is restored from the changelog after every restart.
#[derive(Default)]
pub(crate) struct MemoryBackend(RwLock<Content>);

#[derive(Default)]
struct Content {
    entries: BTreeMap<Box<[u8]>, Box<[u8]>>,
    /// The next offset to read from each partition of the changelog.
    offsets: BTreeMap<i32, i64>,
}

impl Backend for MemoryBackend {
    fn get(&self, key: &[u8], value: &mut Vec<u8>) -> Result<bool, StoreError> {
        Ok(self.0.read().entries.get(key).map(|found| found[..].clone_into(value)).is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut Visitor<'_>) -> Result<(), StoreError> {
        let content = self.0.read();
        let mut range = content.entries.range::<[u8], _>((Included(from), Excluded(to)));
        while let Some((key, value)) = if reverse { range.next_back() } else { range.next() } {
            if !visit(key, value) {
                break;
            }
        }
        Ok(())
    }

    /// Applies the batch, in which the value `None` deletes its key. `offset` is a partition of the changelog and the
    /// next offset to read from it. One lock covers both, so they change together.
    fn write(&self, batch: WriteBatch, offset: Option<(i32, i64)>) -> Result<(), StoreError> {
        let mut content = self.0.write();
        for (key, value) in batch {
            match value {
                Some(value) => content.entries.insert(key.into(), value.into()),
                None => content.entries.remove(&key[..]),
            };
        }
        content.offsets.extend(offset);
        Ok(())
    }

    fn is_in_memory(&self) -> bool {
        true
    }

    fn offset(&self, partition: i32) -> Result<Option<i64>, StoreError> {
        Ok(self.0.read().offsets.get(&partition).copied())
    }
}
