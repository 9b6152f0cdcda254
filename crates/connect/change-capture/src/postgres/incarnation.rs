//! Finds out whether a stored WAL position belongs to this server's history. A restored or another server can have a
//! slot of the same name, and other changes at the same positions.

use connect_api::{Error, Result, SourceOffset};
use serde::{Deserialize, Serialize};

use super::capture::PUBLICATION_KEY;
use super::catalog::{Catalog, get};
use super::config::Settings;
use super::connection::identifier;
use super::offset::{Lsn, Offset};
use super::replication::MESSAGES_VERSION;
use super::wire::{Purpose, Wire, literal};

/// The key of the source offset for an [`Incarnation`] as JSON text.
pub(super) const OFFSET_KEY: &str = "vltava_server";
/// The key of the source offset for where the commit record of the last streamed transaction starts.
pub(super) const COMMIT_KEY: &str = "vltava_last_commit";
/// The microseconds from 1970 to 2000, from which pgoutput counts.
const EPOCH_US: i64 = 946_684_800_000_000;

/// Identifies a server's WAL history, and one run of that server.
#[derive(Deserialize, Serialize)]
pub(super) struct Incarnation {
    /// The system identifier, which `initdb` chooses and which a backup keeps.
    system: String,
    timeline: u32,
    /// When the server was started, in microseconds since 1970.
    started_us: i64,
    /// A standby changes its timeline while the stream continues, so the offset can be on a later one.
    #[serde(default)]
    is_standby: bool,
}

impl Incarnation {
    pub(super) async fn current(settings: &Settings, catalog: &Catalog) -> Result<Incarnation> {
        let row = Wire::connect(&settings.endpoint, Purpose::Replication).await?.query("IDENTIFY_SYSTEM").await?;
        let [system, timeline, ..] = &row[..] else {
            return Err(Error::failed("the server has not identified itself"));
        };
        Ok(Incarnation {
            system: system.clone(),
            timeline: timeline.parse().map_err(Error::failed)?,
            started_us: catalog.value("SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::int8").await?,
            is_standby: catalog.value("SELECT pg_is_in_recovery()").await?,
        })
    }

    /// Why this server's WAL before `stored` is not the one that was streamed. Debezium's offsets cannot be checked.
    /// `None` means that no divergence was found.
    pub(super) async fn divergence(
        &self,
        stored: &SourceOffset,
        settings: &Settings,
        catalog: &Catalog,
    ) -> Result<Option<String>> {
        let text = stored.get(OFFSET_KEY).and_then(|value| value.as_str());
        let Some(old) = text.and_then(|text| serde_json::from_str::<Incarnation>(text).ok()) else { return Ok(None) };
        // All transactions whose commit record starts before `resume` are processed. `time_us` is the offset's
        // timestamp.
        let Offset { resume, time_us, .. } = Offset::read(stored)?;
        if old.system != self.system {
            return Ok(Some(format!(
                "belongs to the database system {}, but the offset to {}",
                self.system, old.system
            )));
        } else if old.timeline != self.timeline {
            let end = self.end_of(old.timeline, settings).await?;
            let diverged =
                format!("is on the timeline {}, which left the offset's timeline before the offset", self.timeline);
            return Ok(old.is_left_before(end, resume).then_some(diverged));
        } else if self.started_us <= old.started_us.max(time_us) {
            // A restore needs a restart. So the WAL is the same if the server has run since the offset was written.
            return Ok(None);
        }
        // The server has started again. If the slot cannot be read, the stream reports that.
        Ok(self.find_restore(stored, resume, settings, catalog).await.unwrap_or(None).map(str::to_owned))
    }

    /// Detects a restore that has kept the timeline, and returns its symptom as the end of a message about the server.
    ///
    /// It decodes the WAL from the slot to `resume` again, without advancing the slot. The task streamed that WAL
    /// before the server's last start, so its commits must be older than that start. They must also include the last
    /// commit that was streamed, unless the slot has passed it.
    async fn find_restore(
        &self,
        stored: &SourceOffset,
        resume: Lsn,
        settings: &Settings,
        catalog: &Catalog,
    ) -> Result<Option<&'static str>> {
        // A key that the offset lacks counts as 0. No slot or publication matches that, so no commit is expected then.
        let number = |key| stored.get(key).and_then(serde_json::Value::as_u64).unwrap_or(0);
        let commit = Lsn(number(COMMIT_KEY));
        let slot = literal(settings.slot());
        let publication = settings.publication();
        // Another publication would select other transactions, so the query passes the stream's options: its
        // publication, and `messages` where the server supports it.
        //
        // The query selects the BEGIN messages: the type byte 66, then the commit's position and its time, each in 8
        // big-endian bytes. The first column is true if the last streamed commit is missing, although the slot has not
        // passed it and the publication still has the stored OID. The second is true if a commit before `resume` is
        // newer than the server's start.
        let sql = format!(
            "SELECT EXISTS (SELECT FROM pg_replication_slots, pg_publication p WHERE slot_name = {slot}
                    AND confirmed_flush_lsn <= '{commit}' AND pubname = {name} AND p.oid::int8 = {oid})
                AND count(*) FILTER (WHERE substr(data, 2, 8) = int8send({commit_number}::int8)) = 0,
                count(*) FILTER (WHERE substr(data, 2, 8) < int8send({resume_number}::int8)
                    AND substr(data, 10, 8) > int8send({started}::int8)) > 0
            FROM pg_logical_slot_peek_binary_changes({slot}, '{resume}', NULL, 'proto_version', '1',
                'publication_names', {names}{messages}) WHERE get_byte(data, 0) = 66",
            name = literal(publication),
            oid = number(PUBLICATION_KEY),
            commit_number = commit.0,
            resume_number = resume.0,
            started = self.started_us - EPOCH_US,
            names = literal(&identifier(publication)),
            messages = if catalog.version >= MESSAGES_VERSION as i32 { ", 'messages', 'true'" } else { "" },
        );
        let rows = catalog.query(&sql, &[]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        // Only a commit before `resume` is certain to be within the decoded range.
        if commit < resume && get::<bool>(row, 0)? {
            return Ok(Some("lacks the last transaction that was captured, so the database was restored"));
        }
        Ok(get::<bool>(row, 1)?.then_some("has new changes before the stored offset, so the database was restored"))
    }

    /// Whether a history that has left this timeline at `end` lacks WAL that was streamed before `resume`.
    /// `None` means that the history does not include this timeline at all.
    fn is_left_before(&self, end: Option<Lsn>, resume: Lsn) -> bool {
        end.is_none_or(|end| end < resume && !self.is_standby)
    }

    /// Where this server's history has left an earlier timeline.
    /// It is `None` if that timeline is not in the history.
    async fn end_of(&self, timeline: u32, settings: &Settings) -> Result<Option<Lsn>> {
        if timeline > self.timeline {
            return Ok(None);
        }
        let mut wire = Wire::connect(&settings.endpoint, Purpose::Replication).await?;
        let history = wire.query(&format!("TIMELINE_HISTORY {}", self.timeline)).await?.pop().unwrap_or_default();
        // Each line of the history has a timeline, the position at which it ended, and a reason, separated by tabs.
        let rest = history.lines().find_map(|line| line.strip_prefix(&format!("{timeline}\t")));
        rest.and_then(|rest| rest.split('\t').next()).map(str::parse).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_after_the_promotion_of_the_streamed_standby_has_not_diverged() {
        for is_standby in [false, true] {
            let old = Incarnation { system: String::new(), timeline: 1, started_us: 0, is_standby };
            let found = [None, Some(Lsn(4)), Some(Lsn(5))].map(|end| old.is_left_before(end, Lsn(5)));
            assert_eq!(found, [true, !is_standby, false]);
        }
    }
}
