//! Keeps `orders-0` and `Orders-0` out of one directory on a disk that ignores case.
//!
//! A controller on such a disk rejects the second topic. This check covers the other cases: a controller on another
//! machine, and topics that existed before. It holds for the whole node, because a log can move between directories.

use std::collections::HashMap;

use parking_lot::Mutex;
use storage::StorageError;
use types::TopicPartition;

/// The node's logs by their names in lower case.
#[derive(Debug, Default)]
pub(super) struct Spellings(Mutex<HashMap<TopicPartition, TopicPartition>>);

impl Spellings {
    /// Starts with the logs that are on disk.
    pub(super) fn of<'n>(found: impl Iterator<Item = &'n TopicPartition>) -> Spellings {
        Spellings(Mutex::new(found.map(|name| (folded(name), name.clone())).collect()))
    }

    /// Reserves the name for a new log. It fails if a name that differs only in case has it. The error is that of an
    /// offline log directory, KAFKA_STORAGE_ERROR, but it concerns only this replica.
    pub(super) fn claim(&self, name: &TopicPartition) -> Result<(), StorageError> {
        let mut names = self.0.lock();
        let owner = names.entry(folded(name)).or_insert_with(|| name.clone());
        if owner == name {
            return Ok(());
        }
        let reason = format!(
            "the log directory ignores case, and {owner} has the same name there; delete the topic {}, or use a disk \
             that tells them apart",
            name.topic
        );
        Err(StorageError::Offline { reason: reason.into() })
    }

    /// Frees the name after the log's directory has been renamed or removed, unless another spelling holds it.
    pub(super) fn release(&self, name: &TopicPartition) {
        let mut names = self.0.lock();
        let key = folded(name);
        if names.get(&key) == Some(name) {
            names.remove(&key);
        }
    }
}

fn folded(name: &TopicPartition) -> TopicPartition {
    TopicPartition::new(name.topic.to_ascii_lowercase().as_str(), name.partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_spelling_is_rejected_until_the_first_is_gone() {
        let lower = TopicPartition::new("orders", 0);
        let upper = TopicPartition::new("Orders", 0);
        let spellings = Spellings::of([&lower].into_iter());
        assert!(spellings.claim(&lower).is_ok());
        assert!(spellings.claim(&TopicPartition::new("Orders", 1)).is_ok());

        spellings.release(&upper);
        assert!(spellings.claim(&upper).unwrap_err().to_string().contains("orders-0 has the same name"));
        spellings.release(&lower);
        assert!(spellings.claim(&upper).is_ok());
    }
}
