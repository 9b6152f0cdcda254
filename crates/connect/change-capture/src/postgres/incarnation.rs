//! Finds out whether a stored WAL position belongs to this server's history. A restored or another server can have a
//! slot of the same name, and other changes at the same positions.

use connect_api::{Error, Result, SourceOffset};
use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use super::config::Settings;
use super::connection::identifier;
use super::offset::{Lsn, Offset};
use super::wire::{Purpose, Wire, literal};

/// The key of the source offset for an [`Incarnation`] as JSON text.
pub(super) const OFFSET_KEY: &str = "vltava_server";
/// The microseconds from 1970 to 2000, from which pgoutput counts.
const EPOCH_US: i64 = 946_684_800_000_000;

#[derive(Deserialize, Serialize)]
pub(super) struct Incarnation {
    system: String,
    timeline: u32,
    started_us: i64,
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
        })
    }

    /// Why this server's WAL before `stored` is not the one that was streamed. Debezium's offsets cannot be checked.
    pub(super) async fn divergence(
        &self,
        stored: &SourceOffset,
        settings: &Settings,
        catalog: &Catalog,
    ) -> Result<Option<String>> {
        let text = stored.get(OFFSET_KEY).and_then(|value| value.as_str());
        let Some(old) = text.and_then(|text| serde_json::from_str::<Incarnation>(text).ok()) else { return Ok(None) };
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
            return Ok(end.is_none_or(|end| end < resume).then_some(diverged));
        } else if self.started_us <= old.started_us.max(time_us) {
            return Ok(None);
        }
        // Every commit before the offset must be older than a start of the server after it. A BEGIN message has the
        // commit's position and time. If the slot cannot be read, the stream reports that.
        let sql = format!(
            "SELECT EXISTS (SELECT FROM pg_logical_slot_peek_binary_changes({}, '{resume}', NULL, 'proto_version', '1',
                'publication_names', {}) WHERE get_byte(data, 0) = 66
                AND substr(data, 2, 8) < int8send({}::int8) AND substr(data, 10, 8) > int8send({}::int8))",
            literal(settings.slot()),
            literal(&identifier(settings.publication())),
            resume.0,
            self.started_us - EPOCH_US,
        );
        let is_restored = catalog.value(&sql).await.unwrap_or(false);
        Ok(is_restored.then(|| "has new changes before the stored offset, so the database was restored".to_owned()))
    }

    /// Where this server's history has left an earlier timeline.
    async fn end_of(&self, timeline: u32, settings: &Settings) -> Result<Option<Lsn>> {
        if timeline > self.timeline {
            return Ok(None);
        }
        let mut wire = Wire::connect(&settings.endpoint, Purpose::Replication).await?;
        let history = wire.query(&format!("TIMELINE_HISTORY {}", self.timeline)).await?.pop().unwrap_or_default();
        let rest = history.lines().find_map(|line| line.strip_prefix(&format!("{timeline}\t")));
        rest.and_then(|rest| rest.split('\t').next()).map(str::parse).transpose()
    }
}
