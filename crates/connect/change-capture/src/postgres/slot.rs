//! The replication slot: its state, its creation, and whether it still has the changes after the stored offset.

use std::time::Duration;

use connect_api::{Error, Result};

use super::capture::Start;
use super::catalog::{Catalog, get};
use super::config::Settings;
use super::connection::identifier;
use super::offset::{Lsn, Offset};
use super::wire::{Purpose, Wire};
use crate::incremental::{Gap, repairs_itself};

const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

const WAL_END: &str = "SELECT (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
    ELSE pg_current_wal_lsn() END)::text";

const SLOT: &str = "
    SELECT coalesce(plugin = 'pgoutput' AND database = current_database(), false), active_pid,
        coalesce(wal_status = 'lost' OR (to_jsonb(s) ->> 'conflicting')::bool, false)
            OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL,
        confirmed_flush_lsn::text, restart_lsn::text
    FROM pg_replication_slots s WHERE slot_name = $1";

#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    /// Whether it belongs to this database and uses pgoutput.
    is_suitable: bool,
    /// The server process that uses it.
    user: Option<i32>,
    pub is_invalidated: bool,
    /// It is missing while the slot is being created.
    pub confirmed: Option<Lsn>,
    /// The start of the WAL that it retains.
    pub restart: Option<Lsn>,
}

pub(super) async fn find(catalog: &Catalog, name: &str) -> Result<Option<Slot>> {
    let rows = catalog.query(SLOT, &[&name]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let lsn = |column| get::<Option<String>>(row, column)?.map(|text| text.parse()).transpose();
    let is_suitable = get(row, 0)?;
    let user = get(row, 1)?;
    let is_invalidated = get(row, 2)?;
    Ok(Some(Slot { is_suitable, user, is_invalidated, confirmed: lsn(3)?, restart: lsn(4)? }))
}

/// Why the slot is taken, if another of Vltava's connectors streams from it. Each would miss what the other confirms.
pub(super) async fn other_user(catalog: &Catalog, settings: &Settings) -> Result<Option<String>> {
    // The connector's name follows the prefix `Vltava ` in the `application_name` of its stream.
    let sql = "SELECT substr(application_name, 8) FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid
        WHERE slot_name = $1 AND application_name LIKE 'Vltava %' AND application_name <> $2";
    let rows = catalog.query(sql, &[&settings.slot(), &settings.application]).await?;
    let other = rows.first().map(|row| get::<String>(row, 0)).transpose()?;
    Ok(other.map(|other| {
        format!("the connector {other} uses the replication slot {}; give this one its own slot", settings.slot())
    }))
}

/// The end of the WAL, or on a standby the position up to which it is applied.
pub(super) async fn wal_end(catalog: &Catalog) -> Result<Lsn> {
    catalog.value::<String>(WAL_END).await?.parse()
}

/// Like [`find`], but waits until no connection uses the slot. The server needs a moment to notice a closed one.
pub(super) async fn find_released(catalog: &Catalog, name: &str) -> Result<Option<Slot>> {
    let deadline = tokio::time::Instant::now() + RELEASE_TIMEOUT;
    loop {
        let slot = find(catalog, name).await?;
        // A missing or unsuitable slot is returned at once, because the connector cannot stream from it anyway.
        let Some(process) = slot.filter(|slot| slot.is_suitable).and_then(|slot| slot.user) else { return Ok(slot) };
        if tokio::time::Instant::now() >= deadline {
            return Err(Error::failed(format!(
                "the server process {process} uses the replication slot {name}; stop the other connector, or give \
                 this one its own `slot.name`; if that process hangs, end it on the server"
            )));
        }
        tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
    }
}

/// Drops the slot if it exists, once no connection uses it.
pub(super) async fn remove(catalog: &Catalog, name: &str) -> Result<()> {
    if find_released(catalog, name).await?.is_some() {
        catalog.query("SELECT pg_drop_replication_slot($1)", &[&name]).await?;
    }
    Ok(())
}

impl Slot {
    /// Why the connector cannot use it.
    pub(super) fn conflict(&self, name: &str) -> Option<String> {
        (!self.is_suitable).then(|| {
            format!("the replication slot {name} is not a pgoutput slot of this database; use another `slot.name`")
        })
    }
}

/// Decides whether the task continues in `slot`, and at which offset, or starts again with a new slot. It fails if
/// changes would be missed, unless the settings allow that. A `Gap` in the result describes changes that the task
/// skips. Its `starts_again` says that a new snapshot follows, and its `subject` names it in the connector's warnings.
///
/// `stored` is the connector's offset in Kafka, whose `resume` is the WAL position at which the stream must continue.
/// `divergence` says why the slot's WAL is not that of the stored offset. `follows_loss` says that the Kafka cluster
/// was restored or has failed over since the offset was stored, and so may have lost records and later offsets.
pub(super) fn continuation(
    slot: Option<Slot>,
    stored: Option<Offset>,
    wal_end: Lsn,
    divergence: Option<String>,
    follows_loss: bool,
    settings: &Settings,
) -> Result<Start> {
    let name = settings.slot();
    if let Some(conflict) = slot.and_then(|slot| slot.conflict(name)) {
        return Err(Error::fatal(conflict));
    }

    // `confirmed` is the earliest position from which the slot can stream. It is `None` if the slot is unusable.
    let confirmed = slot.filter(|slot| !slot.is_invalidated).and_then(|slot| slot.confirmed);
    // Without an offset, a usable slot continues at its own position, with a snapshot if the mode takes one.
    let Some(stored) = stored else {
        // The default is the progress of a snapshot that has not begun.
        let snapshot = settings.takes_snapshot().then(Default::default);
        let offset = confirmed.map(|resume| Offset { resume, snapshot, ..Offset::default() });
        return Ok(offset.map_or(Start::NewSlot(None), |offset| Start::Continue(offset, None)));
    };

    let trusts_slot = matches!(settings.config.text("offset.mismatch.strategy"), "trust_slot" | "trust_greater_lsn");
    let may_start_again = matches!(settings.snapshot_mode(), "when_needed" | "always");
    // With `auto.repair`, the connector reads tables again by itself if their copies downstream may differ from them.
    let repairs = repairs_itself(&settings.config);
    // Each arm either decides, or gives the slot's problem and the end of the changes that were missed.
    let (problem, end) = match confirmed {
        None if slot.is_none() => ("does not exist".to_owned(), wal_end),
        None => ("was invalidated, for example by `max_slot_wal_keep_size`".to_owned(), wal_end),
        Some(_) if stored.resume > wal_end => {
            let problem = format!(
                "the stored offset {} is beyond the end of the WAL at {wal_end}, so the database was restored or \
                 replaced",
                stored.resume
            );
            let remedy = "; reset the connector's offsets to take a new snapshot";
            // In this case, the task starts again by itself only if it also has `auto.repair`.
            return start_again(problem, remedy, may_start_again && repairs, settings);
        }
        Some(_) if let Some(problem) = divergence => (problem, wal_end),
        Some(confirmed) if confirmed <= stored.resume => return Ok(Start::Continue(stored, None)),
        // From here on, the slot is ahead of the stored offset. A task that skips to it drops `partial`, which is its
        // position within an unfinished transaction.
        // With `auto.repair`, all tables are read again after a loss anyway, so this gap needs no decision.
        Some(resume) if follows_loss && repairs => {
            let message = format!("the cluster has lost the offsets between {} and {resume}", stored.resume);
            let gap = Gap { subject: "slot", message, starts_again: false };
            return Ok(Start::Continue(Offset { resume, partial: None, ..stored }, Some(gap)));
        }
        // After a loss, the connector already raises the warning `copy-differs` for each table. The new read that this
        // calls for also covers the skipped changes, so no gap is reported.
        Some(resume) if follows_loss && !may_start_again => {
            return Ok(Start::Continue(Offset { resume, partial: None, ..stored }, None));
        }
        Some(confirmed) => (format!("is at {confirmed}, ahead of the stored offset"), confirmed),
    };

    // `time_us` is 0 if the stored offset has no time.
    let time = jiff::Timestamp::from_microsecond(stored.time_us).ok().filter(|_| stored.time_us > 0);
    let missed = format!(
        "the replication slot {name} {problem}: any changes between the WAL positions {}{} and {end} were missed",
        stored.resume,
        time.map(|time| format!(" (reached at {time})")).unwrap_or_default(),
    );
    // `offset.mismatch.strategy` can accept the gap.
    if let Some(resume) = confirmed.filter(|_| trusts_slot) {
        let message = format!("{missed}; `offset.mismatch.strategy` continues at the slot");
        let gap = Gap { subject: "slot", message, starts_again: false };
        return Ok(Start::Continue(Offset { resume, partial: None, ..stored }, Some(gap)));
    }

    let accept = if confirmed.is_some() { ", or set `offset.mismatch.strategy=trust_slot` to skip them" } else { "" };
    let remedy = format!(". Reset the connector's offsets to take a new snapshot{accept}");
    start_again(missed, &remedy, may_start_again, settings)
}

/// Starts with a new slot if `is_allowed`, and fails otherwise. A task that fails reports the gap too, because a reset
/// of the offsets removes all other evidence of it.
fn start_again(message: String, remedy: &str, is_allowed: bool, settings: &Settings) -> Result<Start> {
    let gap = Gap { subject: "slot", message, starts_again: true };
    if is_allowed {
        return Ok(Start::NewSlot(Some(gap)));
    }
    // This stores the warning `copy-differs`. The `None` means that it names no obstacle to `auto.repair`.
    gap.raise(&settings.config, None);
    let repair = ". Set `snapshot.mode=when_needed`, so that `auto.repair` reads all tables again";
    Err(Error::fatal(gap.message + if repairs_itself(&settings.config) { repair } else { remedy }))
}

/// A snapshot of the database that other connections can import while this value lives.
pub(super) struct Exported {
    /// The snapshot contains exactly the transactions whose commit record starts before this position.
    pub lsn: Lsn,
    pub name: String,
    _connection: Wire,
}

/// Creates the connector's slot. PostgreSQL waits for the running transactions to end.
pub(super) async fn create(settings: &Settings) -> Result<Exported> {
    let options =
        if settings.config.flag("slot.failover") { "(SNAPSHOT 'export', FAILOVER)" } else { "EXPORT_SNAPSHOT" };
    export(settings, settings.slot(), &format!("LOGICAL pgoutput {options}")).await
}

/// Exports a snapshot through a temporary slot, which the server drops with the connection.
pub(super) async fn export_now(settings: &Settings, run_id: &str) -> Result<Exported> {
    let name = format!("vltava_snapshot_{}", run_id.replace('-', ""));
    export(settings, &name, "TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT").await
}

/// Creates a slot on a new connection, which must stay open while its snapshot is imported.
async fn export(settings: &Settings, name: &str, options: &str) -> Result<Exported> {
    let mut connection = Wire::connect(&settings.endpoint, Purpose::Replication).await?;
    let row = connection.query(&format!("CREATE_REPLICATION_SLOT {} {options}", identifier(name))).await;
    match &row.map_err(|error| error.context(format!("cannot create the replication slot {name}")))?[..] {
        // The response has the slot's name, its consistent point, the snapshot's name and the plug-in.
        [_, lsn, snapshot, ..] => Ok(Exported { lsn: lsn.parse()?, name: snapshot.clone(), _connection: connection }),
        _ => Err(Error::failed(format!("the server exported no snapshot for the replication slot {name}"))),
    }
}
