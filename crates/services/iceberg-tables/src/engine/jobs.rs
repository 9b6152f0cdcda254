//! The work on a table that waits for I/O. It runs in a task of its own, which has the table's writer meanwhile.

use std::sync::Arc;

use vltava_client::ConsumerRecord;

use crate::Shared;
use crate::error::{Error, Result};
use crate::lake::TableState;
use crate::topics::is_standby;
use crate::writer::{Need, Writer};

pub(super) enum Job {
    Open(Arc<TableState>),
    /// Provides what is needed, and then appends the record that has needed it.
    Provide(Box<Writer>, Need, Option<ConsumerRecord>),
    /// Commits what the writer has, and ends it with this outcome.
    Close(Box<Writer>, Error),
}

impl Job {
    pub(super) async fn run(self, shared: &Shared, name: &str) -> Result<Box<Writer>> {
        match self {
            Job::Open(state) => {
                // The list of enabled topics lags. A table that was disabled and dropped since must not be rebuilt.
                let topic =
                    shared.describe_whole(name).await?.filter(|topic| topic.is_enabled).ok_or(Error::Dormant)?;
                if is_standby(&shared.admin, name).await? {
                    return Err(Error::Dormant);
                }
                let mut writer = Writer::open(shared.lake.clone(), state, Arc::new(topic)).await?;
                // A name can mislead, so it ends no table that exists.
                if writer.topic.has_service_name && !writer.has_table() {
                    provide(shared, &mut writer, Need::Exclusion).await?;
                }
                Ok(Box::new(writer))
            }
            Job::Provide(mut writer, mut need, record) => loop {
                provide(shared, &mut writer, need).await?;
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

async fn provide(shared: &Shared, writer: &mut Writer, need: Need) -> Result<()> {
    if matches!(need, Need::Commit | Need::Stop) && writer.has_changes() {
        shared.confirm(&writer.topic).await?;
    }
    if matches!(need, Need::Exclusion) && !writer.has_table() {
        tracing::info!(topic = writer.topic.name, "the pattern `topics` leaves out the topic of a service");
        shared.service_topics.lock().insert(writer.topic.id);
    }
    writer.provide(need).await
}
