//! What went wrong and has not been told to the program yet.
//!
//! Of a partition only the last thing counts, and nothing does any more once it is sought elsewhere or given up. So a program that
//! polls seldom finds one error for each partition, however often it was met, and none that it has dealt with already.

use std::collections::{BTreeMap, VecDeque};

use types::TopicPartition;

use super::error::ConsumerError;

/// Errors that are not about a partition. The oldest give way to new ones.
const MAX_OTHERS: usize = 100;

/// Errors on their way to the program.
#[derive(Debug, Default)]
pub(super) struct Untold {
    of_partitions: BTreeMap<TopicPartition, ConsumerError>,
    others: VecDeque<ConsumerError>,
}

impl Untold {
    pub(super) fn add(&mut self, error: ConsumerError) {
        if let Some(partition) = error.partition().cloned() {
            self.of_partitions.insert(partition, error);
        } else if !self.others.contains(&error) {
            if self.others.len() == MAX_OTHERS {
                self.others.pop_front();
            }
            self.others.push_back(error);
        }
    }

    /// What was said of this partition does not hold any more.
    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.of_partitions.remove(partition);
    }

    /// The next error; those of partitions that are not read any more are passed over.
    pub(super) fn take(&mut self, is_read: impl Fn(&TopicPartition) -> bool) -> Option<ConsumerError> {
        if let Some(error) = self.others.pop_front() {
            return Some(error);
        }
        while let Some((partition, error)) = self.of_partitions.pop_first() {
            if is_read(&partition) {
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
    fn one_error_is_told_of_each_partition_that_is_read() {
        let mut untold = Untold::default();
        for number in [1, 0, 1, 2, 1] {
            untold.add(ConsumerError::NoOffset { partition: partition(number) });
        }
        let last = ConsumerError::OffsetOutOfRange { partition: partition(1), offset: 7 };
        untold.add(last.clone());
        untold.forget(&partition(0));
        assert_eq!(untold.take(|partition| partition.partition != 2), Some(last));
        assert_eq!(untold.take(|partition| partition.partition != 2), None);
    }

    #[test]
    fn what_comes_again_and_again_is_told_once() {
        let mut untold = Untold::default();
        let refused = |number: usize| ConsumerError::Topic {
            topic: number.to_string(),
            code: ErrorCode::TopicAuthorizationFailed,
        };
        (0..3 * MAX_OTHERS).for_each(|number| untold.add(refused(number % 2)));
        assert_eq!([untold.take(|_| true), untold.take(|_| true)], [Some(refused(0)), Some(refused(1))]);
        assert_eq!(untold.take(|_| true), None);
        (0..3 * MAX_OTHERS).for_each(|number| untold.add(refused(number)));
        assert_eq!(untold.take(|_| true), Some(refused(2 * MAX_OTHERS)));
    }
}
