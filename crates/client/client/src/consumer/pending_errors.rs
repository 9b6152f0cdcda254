//! Errors that have not been reported to the application yet.
//!
//! Only the latest error of a partition is kept, and a seek or a revocation discards it. An application that rarely
//! polls therefore gets at most one error for each partition, and none that it has already handled.

use std::collections::{BTreeMap, VecDeque};

use types::TopicPartition;

use super::error::ConsumerError;

/// The maximum number of errors without a partition. At the limit, the oldest is dropped.
const MAX_OTHERS: usize = 100;

/// The queue of unreported errors.
#[derive(Debug, Default)]
pub(super) struct PendingErrors {
    by_partition: BTreeMap<TopicPartition, ConsumerError>,
    others: VecDeque<ConsumerError>,
}

impl PendingErrors {
    /// Queues an error. It replaces an earlier error of its partition. An error without a partition is dropped if an
    /// equal one is already queued.
    pub(super) fn add(&mut self, error: ConsumerError) {
        if let Some(partition) = error.partition().cloned() {
            self.by_partition.insert(partition, error);
        } else if !self.others.contains(&error) {
            if self.others.len() == MAX_OTHERS {
                self.others.pop_front();
            }
            self.others.push_back(error);
        }
    }

    /// Discards the error of this partition.
    pub(super) fn discard(&mut self, partition: &TopicPartition) {
        self.by_partition.remove(partition);
    }

    /// Takes the next error, skipping those of partitions that are no longer assigned.
    /// Errors without a partition come first, and a skipped error is discarded.
    pub(super) fn take(&mut self, is_assigned: impl Fn(&TopicPartition) -> bool) -> Option<ConsumerError> {
        if let Some(error) = self.others.pop_front() {
            return Some(error);
        }
        while let Some((partition, error)) = self.by_partition.pop_first() {
            if is_assigned(&partition) {
                return Some(error);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use types::ErrorCode;

    use super::*;

    fn partition(number: i32) -> TopicPartition {
        TopicPartition::new("t", number)
    }

    #[test]
    fn one_error_is_reported_for_each_assigned_partition() {
        let mut pending_errors = PendingErrors::default();
        for number in [1, 0, 1, 2, 1] {
            pending_errors.add(ConsumerError::NoOffset { partition: partition(number) });
        }
        let last = ConsumerError::OffsetOutOfRange { partition: partition(1), offset: 7 };
        pending_errors.add(last.clone());
        pending_errors.discard(&partition(0));
        assert_eq!(pending_errors.take(|partition| partition.partition != 2), Some(last));
        assert_eq!(pending_errors.take(|partition| partition.partition != 2), None);
    }

    #[test]
    fn repeated_error_is_reported_once() {
        let mut pending_errors = PendingErrors::default();
        let denied = |number: usize| ConsumerError::Topic {
            topic: number.to_string(),
            code: ErrorCode::TopicAuthorizationFailed,
        };
        (0..3 * MAX_OTHERS).for_each(|number| pending_errors.add(denied(number % 2)));
        assert_eq!([pending_errors.take(|_| true), pending_errors.take(|_| true)], [Some(denied(0)), Some(denied(1))]);
        assert_eq!(pending_errors.take(|_| true), None);
        (0..3 * MAX_OTHERS).for_each(|number| pending_errors.add(denied(number)));
        assert_eq!(pending_errors.take(|_| true), Some(denied(2 * MAX_OTHERS)));
    }
}
