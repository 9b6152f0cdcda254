//! Keeps a partition's former owner from replacing newer documents.
//!
//! An offset commit proves that the task owns its partitions, and lets it start commands for [`TERM`]. A new owner
//! waits that long, and then for the running commands. An update or a delete carries the end of the lease by the
//! server's clock, so the server rejects it if it arrives later. Other commands that may have been late are reported.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{CommittedOffset, Config, Error, ErrorKind, Result, SinkOffsets, SinkRecord, TaskContext, TaskHost};
use mongodb::bson::{DateTime, Document, doc};
use tokio::time::Instant;

use super::writes::{Command, INSERT};
use crate::mongo::client::{Client, failure};
use crate::mongo::{Namespace, encode};

pub(super) const TERM: Duration = Duration::from_secs(2);
const MAX_TERM: Duration = Duration::from_secs(1000);
/// The server's error quotes this text.
const EXPIRED: &str = "the sink's lease has expired";

pub(super) struct Lease {
    host: Arc<dyn TaskHost>,
    config: Config,
    /// The task's and the server's time before the last commit.
    start: Option<(Instant, Option<DateTime>)>,
    /// It exceeds [`TERM`] while commands need longer to reach the server.
    term: Duration,
    /// Whether the server checks deadlines, if that is known.
    is_enforced: Option<bool>,
    /// The batch of a command that the server may accept after [`TERM`].
    in_doubt: SinkOffsets,
}

/// A value for `let`, whose evaluation fails if the command starts after `end`. An upsert's query allows no `$expr`.
fn deadline(end: DateTime) -> Document {
    doc! {"lease": {"$toInt": {"$cond": [{"$lt": ["$$NOW", end]}, 0, EXPIRED]}}}
}

/// Sends an expired update that matches no document.
async fn checks_deadlines(client: &Client, (database, collection): &Namespace) -> Result<bool> {
    let nothing = doc! {"q": {"_id": {"$in": []}}, "u": {"$unset": {"vltava-lease": 1}}};
    let command = doc! {"update": collection, "updates": [nothing], "let": deadline(DateTime::from_millis(0))};
    match client.command(database, encode(&command)?, None).await.map_err(failure) {
        Err(error) if error.kind == ErrorKind::Retriable => Err(error),
        Err(error) => Ok(error.message.contains(EXPIRED)),
        Ok(response) => {
            let message = response.get_array("writeErrors").and_then(|it| it.get_document(0)?.get_str("errmsg"));
            Ok(message.is_ok_and(|it| it.contains(EXPIRED)))
        }
    }
}

fn first_offsets(records: &[SinkRecord]) -> SinkOffsets {
    let mut offsets = SinkOffsets::new();
    for SinkRecord { origin, .. } in records {
        offsets.entry(origin.partition.clone()).or_insert_with(|| CommittedOffset::new(origin.offset));
    }
    offsets
}

impl Lease {
    pub(super) fn new(context: &TaskContext) -> Lease {
        let (host, config) = (context.host.clone(), context.connector.config.clone());
        Lease { host, config, start: None, term: TERM, is_enforced: None, in_doubt: SinkOffsets::new() }
    }

    fn age(&self) -> Duration {
        self.start.map_or(Duration::MAX, |it| it.0.elapsed())
    }

    /// Call it before each command. It returns the command's `let`, and fails if the group has fenced the task.
    pub(super) async fn begin(
        &mut self,
        client: &Client,
        namespace: &Namespace,
        command: Command,
        records: &[SinkRecord],
    ) -> Result<Option<Document>> {
        if command != INSERT && self.is_enforced.is_none() {
            self.is_enforced = Some(checks_deadlines(client, namespace).await?);
        }
        if self.age() >= TERM / 2 {
            let now = Instant::now();
            let hello = client.command("admin", encode(&doc! {"hello": 1})?, None).await.map_err(failure)?;
            self.host.commit(first_offsets(records)).await?;
            self.start = Some((now, hello.get_datetime("localTime").ok()));
        }
        if self.age() >= self.term {
            return Err(self.retry_if_expired(Error::failed(EXPIRED)));
        }
        let start = self.start.and_then(|it| it.1).filter(|_| command != INSERT && self.is_enforced == Some(true));
        if start.is_none() || self.term > TERM {
            self.in_doubt = first_offsets(records);
        }
        Ok(start.map(|it| deadline(it.saturating_add_duration(self.term))))
    }

    /// The retry gets a longer lease, so that a slow network does not stop the task.
    pub(super) fn retry_if_expired(&mut self, error: Error) -> Error {
        if !error.message.contains(EXPIRED) {
            return error;
        }
        (self.start, self.term) = (None, (self.term * 2).min(MAX_TERM));
        Error::retriable(format!("{EXPIRED} before a write reached MongoDB"))
    }

    /// Call it when the server has responded, also with an error. A command that has ended within the term was not late.
    pub(super) fn responded(&mut self) {
        if self.age() < TERM {
            self.in_doubt.clear();
        }
    }

    /// Call it when the task has handled the response to a command.
    pub(super) async fn finish(&mut self, records: &[SinkRecord]) -> Result<()> {
        if self.age() < TERM {
            self.term = TERM;
        } else if !self.in_doubt.is_empty() {
            self.host.commit(first_offsets(records)).await?;
        }
        self.in_doubt.clear();
        Ok(())
    }

    /// The task loses partitions.
    pub(super) fn release(&mut self) {
        self.start = None;
        for (partition, CommittedOffset { offset, .. }) in std::mem::take(&mut self.in_doubt) {
            let message = "a write may reach MongoDB after those of the partition's next owner; check the documents, or \
                reset the connector to this offset";
            self.config.warnings().copy_differs(&format!("{partition} at offset {offset} (late write)"), None, message);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TopicPartition;
    use connect_api::testing::TestHost;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_command_without_a_response_within_the_term_is_reported() {
        for (response_time, expected) in [(Some(TERM / 2), 0), (Some(TERM * 2), 1), (None, 1)] {
            let config = Config::default();
            let mut lease = Lease {
                host: Arc::new(TestHost::default()),
                config: config.clone(),
                start: Some((Instant::now(), None)),
                term: TERM,
                is_enforced: None,
                in_doubt: [(TopicPartition::new("t", 0), CommittedOffset::new(0))].into(),
            };
            if let Some(time) = response_time {
                tokio::time::advance(time).await;
                lease.responded();
            }
            drop(lease);
            assert_eq!(config.warnings().messages().len(), expected);
        }
    }
}
