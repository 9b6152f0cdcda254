//! The iteration order of Java's hash maps. Kafka's tools print some lists in this order, and scripts rely on it.
//!
//! An entry's bucket follows from its hash code, with the upper half mixed into the lower. The table doubles when it is
//! three quarters full. Entries within a bucket keep their insertion order.

pub(crate) use server_commands::log::described::double;
pub(crate) use types::java_hash as string_hash;
use types::{SharedSort, TopicPartition};

/// The number of buckets in a map with the default capacity.
pub(crate) const ANY_SIZE: usize = 16;

/// `TopicPartition.hashCode()` of Kafka's client.
pub(crate) fn partition_hash(key: &TopicPartition) -> i32 {
    let first = 31_i32.wrapping_add(key.partition);
    first.wrapping_mul(31).wrapping_add(string_hash(&key.topic))
}

/// The items in the iteration order of a hash map into which they were inserted. `size` is its initial capacity.
pub(crate) fn in_hash_order<T>(items: Vec<T>, size: usize, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let order = bucket_order(items.iter().map(hash).collect(), size);
    let mut items: Vec<Option<T>> = items.into_iter().map(Some).collect();
    order.into_iter().filter_map(|index| items[index].take()).collect()
}

/// The indices of the hashes, ordered by bucket. It is not generic, so that the sort is compiled once.
fn bucket_order(hashes: Vec<i32>, size: usize) -> Vec<usize> {
    let mut buckets = size.next_power_of_two();
    while hashes.len() > buckets * 3 / 4 {
        buckets *= 2;
    }
    // The sort is stable, which keeps the insertion order within a bucket.
    let mut order: Vec<usize> = (0..hashes.len()).collect();
    order.shared_sort_by_key(|&index| {
        let hash = hashes[index] as u32;
        (hash ^ (hash >> 16)) as usize & (buckets - 1)
    });
    order
}

/// The items in the iteration order of a hash map's copy, whose capacity is a third more than its size.
pub(crate) fn copied<T>(items: Vec<T>, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let size = items.len() * 4 / 3 + 1;
    in_hash_order(items, size, hash)
}

/// Strings in the iteration order of a hash map.
pub(crate) fn texts<T: AsRef<str>>(items: Vec<T>) -> Vec<T> {
    in_hash_order(items, ANY_SIZE, |text| string_hash(text.as_ref()))
}

/// Partitions in the iteration order of a hash map.
pub(crate) fn partitions(items: Vec<TopicPartition>) -> Vec<TopicPartition> {
    in_hash_order(items, ANY_SIZE, partition_hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_codes_are_javas() {
        assert_eq!(string_hash(""), 0);
        assert_eq!(string_hash("orders"), -1_008_770_331);
        assert_eq!(string_hash("ä"), 228);
        assert_eq!(partition_hash(&TopicPartition::new("a", 2)), 31 * 33 + 97);
    }

    #[test]
    fn large_and_small_numbers_have_exponents() {
        let shown = [0.0, 1024.0, 12.5, 9_999_999.0, 10_000_000.0, 10_485_760.0, 0.000_5].map(double);
        assert_eq!(shown, ["0.0", "1024.0", "12.5", "9999999.0", "1.0E7", "1.048576E7", "5.0E-4"]);
    }

    #[test]
    fn a_copy_of_a_full_table_has_the_double_of_its_buckets() {
        let twelve: Vec<i32> = (0..11).chain([16]).collect();
        let hash = |number: &i32| *number;
        assert_eq!(in_hash_order(twelve.clone(), 12, hash)[1], 16);
        assert_eq!(copied(twelve, hash)[11], 16);
    }

    #[test]
    fn small_keys_are_in_bucket_order() {
        let order = texts(vec!["p", "b", "a", "q"]);
        // p is 112 and in the bucket 0, q is 113 and in bucket 1 like a (97), which came first.
        assert_eq!(order, ["p", "a", "q", "b"]);
    }
}
