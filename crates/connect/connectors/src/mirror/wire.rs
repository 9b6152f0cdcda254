//! The binary records of MirrorMaker's topics.
//!
//! An offset sync is Apache Kafka's, with one more int64 in its key and its value: the slot and the length of a run.
//! Apache Kafka's readers ignore them. The slot distinguishes the runs of a partition, and compaction keeps one run for
//! each slot.

use bytes::{Buf, BufMut, Bytes};
use connect_api::{CommittedOffset, Data, Record, Schema, TopicPartition, Type};

use super::runs::Run;

const VERSION: i16 = 0;

/// Writes a string with an int16 length, and truncates one that is too long for that.
fn put_string(out: &mut Vec<u8>, text: &str) {
    let text = &text[..text.floor_char_boundary(i16::MAX as usize)];
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

/// The key and the value of an offset sync. A run is a range of records with consecutive offsets in both clusters.
pub(super) fn write_sync(partition: &TopicPartition, slot: i64, run: Run) -> (Vec<u8>, Vec<u8>) {
    let mut key = Vec::new();
    put_string(&mut key, &partition.topic);
    key.put_i32(partition.partition);
    key.put_i64(slot);
    (key, [run.upstream, run.downstream, run.length].map(i64::to_be_bytes).concat())
}

/// A sync without a length is a run of one record.
/// It returns `None` for a malformed record.
pub(super) fn read_sync(mut key: &[u8], mut value: &[u8]) -> Option<(TopicPartition, Run)> {
    let length = key.try_get_u16().ok()?;
    let (topic, mut rest) = key.split_at_checked(length.into())?;
    let partition = TopicPartition::new(str::from_utf8(topic).ok()?, rest.try_get_i32().ok()?);
    let upstream = value.try_get_i64().ok()?;
    let downstream = value.try_get_i64().ok()?;
    let length = value.try_get_i64().unwrap_or(1);
    (upstream >= 0 && downstream >= 0 && length > 0).then_some((partition, Run { upstream, downstream, length }))
}

/// A record for the checkpoints `topic`, in MirrorMaker's format. It has a group's committed offset in the source
/// cluster (`upstream`), and the matching offset (`downstream`) in `copy`, the partition's copy in the target cluster.
pub(super) fn checkpoint(
    topic: &str,
    group: &str,
    copy: &TopicPartition,
    upstream: &CommittedOffset,
    downstream: i64,
) -> Record {
    let mut key = Vec::new();
    let mut value = Vec::new();
    put_string(&mut key, group);
    put_string(&mut key, &copy.topic);
    key.put_i32(copy.partition);
    value.put_i16(VERSION);
    value.put_i64(upstream.offset);
    value.put_i64(downstream);
    put_string(&mut value, &upstream.metadata);
    record(topic, key, value)
}

pub(super) fn heartbeat(topic: &str, source: &str, target: &str, now_ms: i64) -> Record {
    let mut key = Vec::new();
    let mut value = Vec::new();
    put_string(&mut key, source);
    put_string(&mut key, target);
    value.put_i16(VERSION);
    value.put_i64(now_ms);
    record(topic, key, value)
}

fn record(topic: &str, key: Vec<u8>, value: Vec<u8>) -> Record {
    let data = |bytes| Data::new(Schema::of(Type::Bytes), Bytes::from(bytes));
    Record { partition: Some(0), key: data(key), ..Record::new(topic.into(), data(value)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_begins_with_the_bytes_of_apache_kafka() {
        let (partition, run) = (TopicPartition::new("t", 2), Run { upstream: 5, downstream: 3, length: 9 });
        let (key, value) = write_sync(&partition, -1, run);
        assert_eq!(key[..7], [0, 1, b't', 0, 0, 0, 2]);
        assert_eq!(read_sync(&key, &value), Some((partition.clone(), run)));
        assert_eq!(read_sync(&key[..7], &value[..16]), Some((partition, Run { length: 1, ..run })));
        assert_eq!(read_sync(&key[..5], &value), None);
    }
}
