//! Keeps a partition's former owner from replacing newer documents.
//!
//! An offset commit proves that the task owns its partitions, and lets it start commands for [`TERM`]. A new owner
//! waits that long, and then for the running commands. An update or a delete carries the end of the lease by the
//! server's clock, so the server rejects it if it arrives later. Other commands that may have been late are reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{CommittedOffset, Config, Error, ErrorKind, Result, SinkOffsets, SinkRecord, TaskContext, TaskHost};
use connector_support::stamps::Stamps;
use mongodb::bson::{DateTime, Document, doc};
use tokio::time::Instant;

use super::writes::{Command, DELETE, INSERT};
use crate::mongo::client::{Client, failure};
use crate::mongo::{Namespace, encode};

pub(super) const TERM: Duration = Duration::from_secs(2);
const MAX_TERM: Duration = Duration::from_secs(1000);
/// The server's error quotes this text.
const EXPIRED: &str = "the sink's lease has expired";

pub(super) struct Lease {
    host: Arc<dyn TaskHost>,
    config: Config,
    /// The task's and the server's time before the last commit. The server's is `None` if it has not reported one.
    start: Option<(Instant, Option<DateTime>)>,
    /// It exceeds [`TERM`] while commands need longer to reach the server.
    term: Duration,
    /// Where the server accepts the deadline of each command that it was tested for. `None` if it checks none.
    forms: BTreeMap<Command, Option<Form>>,
    /// The first offsets of writes that wait. No commit passes them.
    pub floor: SinkOffsets,
    /// The metadata of all commits.
    /// It identifies the collection that each topic was written to, so that a later task notices a replaced one.
    pub stamps: Stamps,
    /// The batch of a command that the server may accept after [`TERM`].
    in_doubt: SinkOffsets,
}

/// An expression whose evaluation fails if the command starts too late, and its place in the command.
pub(super) enum Deadline {
    /// In `let`. An upsert's query allows no `$expr`.
    InCommand(Document),
    /// In each statement's `$expr`. Through `mongos`, the `let` of a delete lacks `$$NOW`.
    InQuery(Document),
}

/// A way to put the deadline into a command: one of the constructors of `Deadline`.
type Form = fn(Document) -> Deadline;

/// An expression that is 1 before `end`. After that, it fails to convert `EXPIRED` to a number, and the error quotes it.
fn check(end: DateTime) -> Document {
    doc! {"$toInt": {"$cond": [{"$lt": ["$$NOW", end]}, 1, EXPIRED]}}
}

/// Sends expired commands that match no document, and returns the first form that the server rejects for that reason.
/// It is `None` if the server checks no form. `command` is an update or a delete.
async fn find_form(client: &Client, (database, collection): &Namespace, command: Command) -> Result<Option<Form>> {
    let expired = check(DateTime::from_millis(0));
    let nothing = doc! {"$in": []};
    let (name, list) = command;
    let mut probes: Vec<(Form, Document)> = Vec::new();
    // A probe cannot change anything, because no `_id` is in the empty list.
    if command == DELETE {
        let statement = doc! {"q": {"_id": &nothing}, "limit": 0};
        probes.push((Deadline::InCommand, doc! {name: collection, list: [statement], "let": {"lease": &expired}}));
        let statement = doc! {"q": {"_id": nothing, "$expr": expired}, "limit": 0};
        probes.push((Deadline::InQuery, doc! {name: collection, list: [statement]}));
    } else {
        let statement = doc! {"q": {"_id": nothing}, "u": {"$unset": {"vltava-lease": 1}}};
        probes.push((Deadline::InCommand, doc! {name: collection, list: [statement], "let": {"lease": expired}}));
    }

    for (form, probe) in probes {
        // The last argument is a session, which only a retryable write needs.
        let is_checked = match client.command(database, encode(&probe)?, None).await.map_err(failure) {
            Err(error) if error.kind == ErrorKind::Retriable => return Err(error),
            Err(error) => error.message.contains(EXPIRED),
            Ok(response) => {
                let message =
                    response.get_array("writeErrors").and_then(|errors| errors.get_document(0)?.get_str("errmsg"));
                message.is_ok_and(|message| message.contains(EXPIRED))
            }
        };
        if is_checked {
            return Ok(Some(form));
        }
    }
    Ok(None)
}

/// Gives each partition of `floor` at most its offset there.
pub(super) fn lower(offsets: &mut SinkOffsets, floor: &SinkOffsets) {
    for (partition, first) in floor {
        if offsets.get(partition).is_none_or(|offset| offset.offset > first.offset) {
            offsets.insert(partition.clone(), first.clone());
        }
    }
}

impl Lease {
    pub(super) fn new(context: &TaskContext) -> Lease {
        let host = context.host.clone();
        let config = context.connector.config.clone();
        let (forms, floor, stamps, in_doubt) = Default::default();
        Lease { host, config, start: None, term: TERM, forms, floor, stamps, in_doubt }
    }

    /// The offsets that are safe to commit while the task writes `records`.
    fn first_offsets(&self, records: &[SinkRecord]) -> SinkOffsets {
        let mut offsets = SinkOffsets::new();
        for SinkRecord { origin, .. } in records {
            offsets.entry(origin.partition.clone()).or_insert_with(|| CommittedOffset::new(origin.offset));
        }
        self.committable(offsets)
    }

    /// Lowers `offsets` to the writes that still wait, and adds the metadata.
    pub(super) fn committable(&self, mut offsets: SinkOffsets) -> SinkOffsets {
        lower(&mut offsets, &self.floor);
        self.stamps.stamp(offsets)
    }

    /// The time since the lease was renewed. Without a lease, it is infinite.
    fn age(&self) -> Duration {
        self.start.map_or(Duration::MAX, |(began, _)| began.elapsed())
    }

    /// Call it before each command. It fails if the group has fenced the task.
    /// It renews the lease if needed, and returns the deadline to put into the command, if the server can check one.
    /// `command` is an insert, an update or a delete of `records` in the collection `namespace`.
    pub(super) async fn begin(
        &mut self,
        client: &Client,
        namespace: &Namespace,
        command: Command,
        records: &[SinkRecord],
    ) -> Result<Option<Deadline>> {
        // An insert has no place for an expression. Each other command is probed once.
        if command != INSERT && !self.forms.contains_key(&command) {
            let form = find_form(client, namespace, command).await?;
            self.forms.insert(command, form);
        }

        // Renewing at half the term leaves each command time to arrive. Both clocks are read before the commit, so the
        // lease cannot end too late.
        if self.age() >= TERM / 2 {
            let now = Instant::now();
            // The response to `hello` has the server's time, as `localTime`.
            let hello = client.command("admin", encode(&doc! {"hello": 1})?, None).await.map_err(failure)?;
            // The records are not written yet, so the commit has the first offset of each of their partitions.
            self.host.commit(self.first_offsets(records)).await?;
            self.start = Some((now, hello.get_datetime("localTime").ok()));
        }

        // The commit can take so long that the renewed lease has already expired.
        if self.age() >= self.term {
            return Err(self.retry_if_expired(Error::failed(EXPIRED)));
        }

        let start =
            self.start.and_then(|(_, server_time)| server_time).zip(self.forms.get(&command).copied().flatten());
        // Without a deadline, or with a longer one than a new owner waits for, the command may be late. `release`
        // warns of `in_doubt` if the task loses its partitions before the command is known to have been in time.
        if start.is_none() || self.term > TERM {
            self.in_doubt = self.first_offsets(records);
        }
        Ok(start.map(|(time, form)| form(check(time.saturating_add_duration(self.term)))))
    }

    /// The retry gets a longer lease, so that a slow network does not stop the task.
    /// Other errors are returned unchanged.
    pub(super) fn retry_if_expired(&mut self, error: Error) -> Error {
        if !error.message.contains(EXPIRED) {
            return error;
        }
        self.start = None;
        self.term = (self.term * 2).min(MAX_TERM);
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
            // The command was fast enough, so an extended term is no longer needed.
            self.term = TERM;
        } else if !self.in_doubt.is_empty() {
            // A successful commit proves that the task still owns its partitions, so the command has overwritten no
            // other owner.
            self.host.commit(self.first_offsets(records)).await?;
        }
        self.in_doubt.clear();
        Ok(())
    }

    /// The task loses partitions.
    /// This ends the lease. For each command that may still arrive late, it warns that the collection may differ from
    /// the topic.
    pub(super) fn release(&mut self) {
        self.start = None;
        for (partition, CommittedOffset { offset, .. }) in std::mem::take(&mut self.in_doubt) {
            let message = "a write may reach MongoDB after those of the partition's next owner; check the documents, or \
                reset the connector to this offset";
            // `None` means that there is no table whose snapshot would repair the difference.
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
                forms: BTreeMap::new(),
                floor: SinkOffsets::new(),
                stamps: Stamps::default(),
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
