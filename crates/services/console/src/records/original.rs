//! Checks that the record at a dead letter's offset is still its original. A restore, a recreated topic and an unclean
//! election reuse offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use redrive::{Letter, Mismatch};
use types::Uuid;
use vltava_client::{Admin, ConfigResource, ConsumerRecord, DescribeConfigs, IsolationLevel};

use super::dead_letter::DeadLetter;
use super::reader::Event;
use super::row::Row;
use super::source::{Scope, Source};
use super::view::View;
use crate::frame::{Context, Error, Form};
use crate::pages::{self, Position};

/// What a share group's dead letter knows about its original.
#[derive(Clone, Debug, Default)]
pub(super) struct Identity {
    topic_id: Option<Uuid>,
    leader_epoch: Option<i32>,
    /// A hash of the copied key and value, so that a row does not keep the whole batch.
    copy: Option<u64>,
}

impl Identity {
    pub(super) fn of(letter: &ConsumerRecord) -> Identity {
        let header = |name: &str| {
            let found = letter.headers.iter().rfind(|header| header.key == name.as_bytes())?;
            str::from_utf8(found.value.as_deref()?).ok()
        };
        Identity {
            topic_id: header("vltava.dlq.topic.id").and_then(|text| text.parse().ok()),
            leader_epoch: header("vltava.dlq.leader.epoch").and_then(|text| text.parse().ok()),
            copy: Letter(letter).copy().map(|(key, value)| hash([&key, &value])),
        }
    }

    /// Returns how the record `found` at the letter's offset differs from the original, or `None` if nothing shows a
    /// difference. `topic_ids` are the ids that its topic has or had.
    /// `content` is the hash of the record, if it is comparable.
    fn mismatch(&self, found: &ConsumerRecord, content: Option<u64>, topic_ids: Option<&[Uuid]>) -> Option<Mismatch> {
        if self.topic_id.zip(topic_ids).is_some_and(|(id, ids)| !ids.contains(&id)) {
            Some(Mismatch::Recreated)
        } else if self.leader_epoch.zip(found.leader_epoch).is_some_and(|(expected, actual)| expected != actual) {
            Some(Mismatch::Truncated)
        } else {
            self.copy.zip(content).is_some_and(|(copy, content)| copy != content).then_some(Mismatch::Differs)
        }
    }
}

fn hash(parts: [&Option<Bytes>; 2]) -> u64 {
    let mut hasher = DefaultHasher::new();
    parts.hash(&mut hasher);
    hasher.finish()
}

/// Marks the letters in a list whose original is deleted. It reads no record.
pub(super) async fn mark_gone(admin: &Admin, rows: &mut [Row]) {
    let positions: BTreeSet<Position> = rows.iter().filter_map(|row| row.dead_letter.as_ref()?.position()).collect();
    let absent = pages::absent_records(admin, positions).await;
    for letter in rows.iter_mut().filter_map(|row| row.dead_letter.as_deref_mut()) {
        letter.is_gone = letter.position().is_some_and(|position| absent.contains(&position));
    }
}

/// Sets the warning of each letter whose offset has another record now, and marks those whose original is deleted.
pub(super) async fn verify(context: &Context, mut letters: Vec<&mut DeadLetter>) {
    let topics: BTreeSet<String> = letters.iter().map(|letter| letter.topic.clone()).collect();
    let all = async {
        for topic in &topics {
            // If an existing topic cannot be read, the link leads to that error and not to a wrong record.
            let verified = verify_topic(context, topic, &mut letters).await;
            if verified.is_err_and(|error| error.status == axum::http::StatusCode::NOT_FOUND) {
                for letter in letters.iter_mut().filter(|letter| letter.topic == *topic) {
                    letter.is_gone = true;
                }
            }
        }
    };
    if tokio::time::timeout(context.config().timeout, all).await.is_err() {
        // `missing` adds the sentence to the page's notice about missing information.
        context.missing("The check of the original records has timed out, so a link may lead to another record.");
    }
}

/// Reads the originals of the letters that name `topic`, and sets their `is_gone` and `warning`.
/// A letter is a record in a dead letter topic, and its headers name the position of the failed record, its original.
async fn verify_topic(context: &Context, topic: &str, letters: &mut [&mut DeadLetter]) -> Result<(), Error> {
    // An empty form and the default scope mean automatic decoding, and all offsets of all partitions. `extent.ranges`
    // has the offsets that each partition still has.
    let source = Source::of(context, IsolationLevel::ReadUncommitted, View::of(context, topic, &mut Form::default()))?;
    let extent = source.extent(Scope::default()).await?;
    let ids = topic_ids(&source.admin, topic).await;

    let mut offsets: BTreeMap<i32, BTreeSet<i64>> = BTreeMap::new();
    for letter in letters.iter_mut().filter(|letter| letter.topic == topic) {
        // A letter whose headers lack the position, or whose partition has no known range, stays as it is.
        let Some((partition, offset)) = letter.partition.zip(letter.offset) else { continue };
        let Some(range) = extent.ranges.get(&partition) else { continue };
        letter.is_gone = !range.contains(&offset);
        // Only a share group's letters have the topic id, leader epoch and content with which the record can be
        // compared. Those of Connect have no `group`.
        if !letter.is_gone && letter.group.is_some() {
            offsets.entry(partition).or_default().insert(offset);
        }
    }

    let mut reader = source.reader();
    for (partition, offsets) in offsets {
        reader.add(partition, &Vec::from_iter(offsets.into_iter().map(|offset| offset..offset + 1)));
    }

    while let Some(event) = reader.next().await {
        // The other events report progress or read errors. A letter whose record is not read gets no warning.
        let Event::Record(found) = event else { continue };
        // A letter and its original can have different masks, so the content is compared only if no masking rule
        // applies to the user (`view.scope`) and the reader has hidden no secret.
        let is_comparable = source.view.scope.is_none() && !reader.has_masked;
        let content = is_comparable.then(|| hash([&found.key, &found.value]));
        let position = (Some(found.partition.partition), Some(found.offset));
        for letter in
            letters.iter_mut().filter(|letter| letter.topic == topic && (letter.partition, letter.offset) == position)
        {
            let mismatch = letter.identity.mismatch(&found, content, ids.as_deref());
            letter.warning = mismatch.map(|difference| format!("The record at this offset {difference}."));
        }
    }
    Ok(())
}

/// The topic's id, and those of the topics that it has mirrored. `None` if they cannot be read.
async fn topic_ids(admin: &Admin, topic: &str) -> Option<Vec<Uuid>> {
    let id = admin.describe_topics([topic.to_owned()]).await.into_values().next()?.ok()?.id;
    let configs = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    let entries = configs.into_values().next()?.ok()?;
    let former =
        entries.iter().find(|entry| entry.name == "vltava.former.topic.ids").and_then(|entry| entry.value.as_deref());
    Some(former.unwrap_or_default().split(',').filter_map(|earlier| earlier.parse().ok()).chain([id]).collect())
}
