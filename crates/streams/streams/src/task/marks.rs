//! Each commit records which topics it relies on, so that any instance can tell that one was recreated or truncated.
//!
//! A mark is a named number in the commit metadata, which Java and earlier versions ignore. The name is `#` and three
//! hexadecimal numbers: the topic's hash, the hash of its id, and the start offset. The number is the end offset.

use vltava_client::murmur2;

use super::metadata::CommitMetadata;
use crate::store::StoreId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicMark {
    /// Covers the cluster id too, because offsets can be mirrored to a cluster whose topics have other ids.
    pub topic: u32,
    id: u32,
    /// A changelog must have its records from this offset on.
    pub start: i64,
    /// A changelog ends at this offset or later.
    pub end: i64,
}

/// How a task uses a marked topic.
#[derive(Clone, Copy)]
pub(crate) enum TopicUse {
    Input(usize),
    Changelog(StoreId),
    RepartitionOutput,
}

impl TopicMark {
    pub fn new(cluster_id: &str, topic: &str, id: [u8; 16]) -> TopicMark {
        TopicMark { topic: murmur2(format!("{cluster_id}/{topic}").as_bytes()), id: murmur2(&id), start: 0, end: 0 }
    }

    pub fn has_id(&self, id: [u8; 16]) -> bool {
        self.id == murmur2(&id)
    }

    /// Returns the marks in the metadata of a committed offset.
    pub fn read(metadata: &str) -> impl Iterator<Item = TopicMark> + use<> {
        CommitMetadata::decode(metadata).into_iter().flat_map(|it| it.clocks).filter_map(|(name, end)| {
            let digits = name.strip_prefix('#')?;
            let hash = |at: usize| u32::from_str_radix(digits.get(at..at + 8)?, 16).ok();
            Some(TopicMark {
                topic: hash(0)?,
                id: hash(8)?,
                start: i64::from_str_radix(digits.get(16..)?, 16).ok()?,
                end,
            })
        })
    }

    pub(super) fn entry(&self) -> (String, i64) {
        (format!("#{:08x}{:08x}{:x}", self.topic, self.id, self.start), self.end)
    }
}
