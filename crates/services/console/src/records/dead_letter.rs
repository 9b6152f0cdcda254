//! What the headers of a dead letter say, whether a share group or Connect has written it.

use record_filter::Filter;
use serde::Serialize;
use types::TopicPartition;
use vltava_client::{ConsumerRecord, IsolationLevel};

use super::original::{self, Identity};
use super::scan::{Direction, Matcher, Scan};
use super::slots::{self, Kind};
use super::source::{Scope, Source};
use super::view::View;
use crate::frame::{Context, Error, Form, url};
use crate::pages::Position;

/// How the headers of a share group's dead letter start, and those of Connect's.
pub(super) const SHARE_PREFIX: &str = "__dlq.errors.";
pub(super) const CONNECT_PREFIX: &str = "__connect.errors.";
/// A longer header is truncated.
const MAX_TEXT_BYTES: usize = 1_000;
/// The most letters that a page lists.
const LISTED: usize = 50;

/// Any producer can write these headers, so each can be absent or wrong.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct DeadLetter {
    pub(super) topic: String,
    pub(super) partition: Option<i32>,
    pub(super) offset: Option<i64>,
    /// The share group in which the record has failed, or the connector.
    pub(super) group: Option<String>,
    pub(super) connector: Option<String>,
    pub(crate) cause: String,
    pub(crate) deliveries: Option<i16>,
    /// Whether its key and value are those of the original.
    pub(super) has_copy: bool,
    #[serde(skip)]
    pub(super) identity: Identity,
    /// Set by [`original::verify`] if another record now has the original's offset.
    pub(crate) warning: Option<String>,
    /// Set by [`original::verify`] and [`original::mark_gone`] if the original's topic or offset does not exist.
    pub(crate) is_gone: bool,
}

impl DeadLetter {
    /// Reads the headers of a record that a share group or Connect has written to a dead letter topic. Returns `None`
    /// unless it has the header with the original record's topic.
    pub(super) fn of(record: &ConsumerRecord) -> Option<DeadLetter> {
        // Connect appends its headers to those of the record, which may itself be a dead letter. So the last `topic`
        // header selects the prefix, and the last header of each name counts.
        let is_source = |prefix: &&str, key: &[u8]| key.strip_prefix(prefix.as_bytes()) == Some(b"topic");
        let prefix_of = |key: &[u8]| [SHARE_PREFIX, CONNECT_PREFIX].into_iter().find(|prefix| is_source(prefix, key));
        let prefix = record.headers.iter().rev().find_map(|header| prefix_of(&header.key))?;
        let header = |name: &str| {
            let found = record
                .headers
                .iter()
                .rfind(|header| header.key.strip_prefix(prefix.as_bytes()) == Some(name.as_bytes()));
            let value = found?.value.as_deref()?;
            Some(String::from_utf8_lossy(&value[..value.len().min(MAX_TEXT_BYTES)]).into_owned())
        };
        // A share group writes `group`, `message` and `delivery.count`. Connect writes `connector.name` and
        // `exception.message`. Connect always copies the key and the value, and a share group may leave them out, which
        // `copy` detects. The identity, which only a share group's letter has, is the original's topic id, leader epoch
        // and a hash of the copy. It lets `original::verify` check that the offset still holds the same record.
        Some(DeadLetter {
            topic: header("topic")?,
            partition: header("partition").and_then(|text| text.parse().ok()),
            offset: header("offset").and_then(|text| text.parse().ok()),
            group: header("group"),
            connector: header("connector.name"),
            cause: header("message").or_else(|| header("exception.message")).unwrap_or_default(),
            deliveries: header("delivery.count").and_then(|text| text.parse().ok()),
            has_copy: prefix == CONNECT_PREFIX || redrive::Letter(record).copy().is_some(),
            identity: if prefix == SHARE_PREFIX { Identity::of(record) } else { Identity::default() },
            warning: None,
            is_gone: false,
        })
    }

    pub(super) fn position(&self) -> Option<Position> {
        Some((TopicPartition::new(self.topic.clone(), self.partition?), self.offset?))
    }

    /// The label and the link of the original record.
    pub(crate) fn original(&self) -> Option<(String, String)> {
        let topic = &self.topic;
        let (partition, offset) = self.partition.zip(self.offset)?;
        let link = format!("records/{}/{partition}/{offset}", url::segment(topic));
        Some((format!("{topic}-{partition} at offset {offset}"), link))
    }
}

/// The newest dead letters of a share group.
#[derive(Default, Serialize)]
#[serde(transparent)]
pub(crate) struct Letters {
    pub(crate) rows: Vec<LetterRow>,
}

#[derive(Serialize)]
pub(crate) struct LetterRow {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) letter: DeadLetter,
}

impl Letters {
    /// Searches the dead letter topic backwards for the letters of `group`. Several groups can share that topic.
    pub(crate) async fn newest(context: &Context, topic: &str, group: &str) -> Result<Letters, Error> {
        // The slot limits how many pages of records the node reads at once.
        let _slot = slots::acquire(context, Kind::Page).await?;
        // An empty form and the default scope mean automatic decoding, and all offsets of all partitions.
        let source =
            Source::of(context, IsolationLevel::ReadCommitted, View::of(context, topic, &mut Form::default()))?;
        let extent = source.extent(Scope::default()).await?;

        let mut filter = Filter::default();
        filter.require_exact_header(&format!("{SHARE_PREFIX}group"), group);
        let matcher = Matcher::new(&source, filter, Scope::default());
        let mut scan = Scan::new(source, matcher, extent.ranges, Direction::Older, LISTED);
        scan.failures = extent.failures;
        // `run` returns false if the time has ended before the page was complete.
        if !scan.run(context.config().timeout).await {
            context.missing("Older dead letters: the search has stopped early. Search the topic's records for them.");
        }

        let rows = scan.rows().await.into_iter().filter_map(|row| {
            let letter = *row.dead_letter?;
            Some(LetterRow { partition: row.partition, offset: row.offset, timestamp_ms: row.timestamp_ms, letter })
        });
        // A missing Read permission is an error. Other failures become notices on the page.
        scan.failures.check_access()?;
        for warning in scan.warnings() {
            context.missing(warning);
        }
        let mut rows: Vec<LetterRow> = rows.collect();
        original::verify(context, rows.iter_mut().map(|row| &mut row.letter).collect()).await;
        Ok(Letters { rows })
    }
}
