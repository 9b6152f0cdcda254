//! Stops a table at events in which a connector of an earlier release has guessed which column is which.
//!
//! Such events have a `Doubt` in their header of column ids, which names the change of the source table that made the
//! connector guess. A table accepts one such change: the one that was the last when it was emptied for a new snapshot,
//! or the one at which it was resumed.

use bytes::Bytes;
use config::shell_word;
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;

use super::{Need, Writer};
use crate::error::{Error, Result};
use crate::values::debezium;

/// The start of the cause.
pub(crate) const UNPROVEN: &str =
    "the source has reused or renamed columns, and its connector cannot prove which is which";
/// The limit on the names in a `Doubt`, which are stored with each snapshot of the table.
const MAX_NAME_BYTES: usize = 1024;

#[derive(Deserialize)]
struct Header {
    doubt: Doubt,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Doubt {
    /// It rises with each such change.
    time_us: i64,
    connector: String,
    table: String,
    /// Only the events from before the change may disagree with the later ones.
    #[serde(default)]
    is_replacement: bool,
}

/// The last such change that a table has met.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unproven {
    doubt: Doubt,
    /// The table began after the change, with an event of this time. So it cannot take events from before the change.
    began_ms: Option<i64>,
    is_accepted: bool,
}

impl Unproven {
    /// The state after a `resume`. A change that an operator accepts also admits the events from before it.
    pub(crate) fn accepted(self) -> Unproven {
        if self.is_accepted { self } else { Unproven { is_accepted: true, began_ms: None, ..self } }
    }

    /// Why the table of this topic has stopped, if it has.
    pub(crate) fn obstacle(&self, topic: &str) -> Option<String> {
        let connector = shell_word(&self.doubt.connector);
        let table = shell_word(&self.doubt.table);
        (!self.is_accepted).then(|| {
            format!(
                "{UNPROVEN}, so further values could reach the wrong column; the topic cannot repair that, so copy the \
                 source again with `vltava tables empty {topic}` and then \
                 `vltava connect snapshot {connector} {table}`"
            )
        })
    }
}

/// The change that a header of column ids names, if any. Its names go into a printed command, so they are limited and
/// have no control characters.
fn doubt_of(header: &[u8]) -> Option<Doubt> {
    let Header { mut doubt } = debezium::parse_header(header)?;
    for name in [&mut doubt.connector, &mut doubt.table] {
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
        name.retain(|letter| !letter.is_control());
    }
    Some(doubt)
}

impl Writer {
    /// Fails at an event from before such a change if the table's rows are from after it, and the reverse.
    /// The error `Need::Stop` asks the caller to run `stop`.
    #[inline]
    pub(super) fn check_proven(&mut self, record: &ConsumerRecord) -> std::result::Result<(), Need> {
        // `target` is the open table, and is `None` until that exists.
        let Some(target) = self.target.as_mut().filter(|target| target.mode.has_change_events()) else { return Ok(()) };
        let header = debezium::ids_header(record);
        // `target.doubt` is the pair of the last header and its parsed doubt. Most events repeat the header.
        if target.doubt.0.as_ref() != header {
            target.doubt =
                (header.map(|header| Bytes::copy_from_slice(header)), header.and_then(|header| doubt_of(header)));
        }
        let doubt = target.doubt.1.as_ref();
        // The time of a change identifies it. `None`, for no change, compares as earlier than any time.
        let own_us = doubt.map(|doubt| doubt.time_us);
        let known_us = self.progress.unproven.as_ref().map(|known| known.doubt.time_us);

        // The event names a later change than the known one. Only a table without values accepts it, because it has no
        // rows from before the change: if it was emptied for a new snapshot, or if only earlier events may disagree.
        if let Some(doubt) = doubt.filter(|_| own_us > known_us) {
            // `emptied_below` has the offsets at which `vltava tables empty` has emptied the table, and `is_blank`
            // means that no column has values.
            let was_emptied = !self.progress.emptied_below.is_empty();
            let is_accepted = target.rows.is_blank && (was_emptied || doubt.is_replacement);
            let began_ms = is_accepted.then_some(record.timestamp_ms);
            self.progress.unproven = Some(Unproven { doubt: doubt.clone(), began_ms, is_accepted });
        }
        let Some(known) = &mut self.progress.unproven else { return Ok(()) };

        // An event from before the change can still arrive from another partition, and stops a table that began after
        // the change. A tombstone has no header either, but also no columns that could be wrong.
        let is_older = own_us < known_us && known.began_ms.is_some_and(|began_ms| record.timestamp_ms < began_ms);
        if is_older && record.value.is_some() {
            known.is_accepted = false;
        }
        if known.is_accepted { Ok(()) } else { Err(Need::Stop) }
    }

    /// Commits the earlier rows with the cause, so that `describe` shows it and `resume` can accept it.
    pub(super) async fn stop(&mut self) -> Result<()> {
        self.commit().await?;
        let cause = self.progress.unproven.as_ref().and_then(|unproven| unproven.obstacle(&self.topic.name));
        cause.map_or(Ok(()), |cause| Err(Error::Stopped(cause)))
    }
}
