//! The work on a table that waits for I/O. It runs in a task of its own, which has the table's writer meanwhile.

use std::sync::Arc;

use vltava_client::ConsumerRecord;

use crate::Shared;
use crate::error::{Error, Result};
use crate::lake::TableState;
use crate::topics::is_standby;
use crate::writer::{Need, Writer};

pub(super) enum Job {
    /// Loads the table and creates its writer.
    Open(Arc<TableState>),
    /// Provides what is needed, and then appends the record that has needed it.
    Provide(Box<Writer>, Need, Option<ConsumerRecord>),
    /// Commits what the writer has, and ends it with this outcome.
    Close(Box<Writer>, Error),
}

impl Job {
    /// Runs the job for the Iceberg table of the topic `name`, and returns the writer, ready for more records. An error
    /// ends the writer. `Error::Dormant` is no failure: it means that this process should not write the table at
    /// present.
    pub(super) async fn run(self, shared: &Shared, name: &str) -> Result<Box<Writer>> {
        match self {
            Job::Open(state) => {
                // The list of topics that have a table enabled can be out of date, so the topic is described again. A
                // table that was disabled and dropped since must not be rebuilt.
                let topic =
                    shared.describe_whole(name).await?.filter(|topic| topic.is_enabled).ok_or(Error::Dormant)?;
                // A mirror keeps a read-only copy of another cluster's topic, and the rehearsal of a restore has such
                // copies too. The other cluster writes the table.
                if is_standby(&shared.admin, name).await? {
                    return Err(Error::Dormant);
                }
                let mut writer = Writer::open(shared.lake.clone(), state, Arc::new(topic)).await?;
                // A topic that is named like an internal topic of Connect or a Schema Registry may have secrets, and
                // gets no table. A name can mislead, so a table that exists continues. `Need::Exclusion` takes the
                // topic off the list, and always fails.
                if writer.topic.has_service_name && !writer.has_table() {
                    provide(shared, &mut writer, Need::Exclusion).await?;
                }
                Ok(Box::new(writer))
            }
            Job::Provide(mut writer, mut need, record) => loop {
                provide(shared, &mut writer, need).await?;
                // `append` does no I/O. It fails with what must happen first, such as a schema lookup, a new table or a
                // commit. One record can have several such needs, one after another.
                match record.as_ref().map(|record| writer.append(record)) {
                    Some(Err(next)) => need = next,
                    _ => return Ok(writer),
                }
            },
            Job::Close(mut writer, outcome) => {
                if writer.has_changes() {
                    provide(shared, &mut writer, Need::Commit).await?;
                }
                Err(outcome)
            }
        }
    }
}

/// Lets the writer do what it needs, after the steps that involve the whole service.
async fn provide(shared: &Shared, writer: &mut Writer, need: Need) -> Result<()> {
    // Both needs commit. `confirm` first checks that the topic has not been recreated since the writer was opened.
    if matches!(need, Need::Commit | Need::Stop) && writer.has_changes() {
        shared.confirm(&writer.topic).await?;
    }
    if matches!(need, Need::Exclusion) && !writer.has_table() {
        tracing::info!(topic = writer.topic.name, "the pattern `topics` leaves out the topic of a service");
        // From the next listing on, the pattern no longer enables a topic with this id.
        shared.service_topics.lock().insert(writer.topic.id);
    }
    writer.provide(need).await
}
