//! Finds what the stream does not report, by comparing the [fingerprints](super::fingerprint) of the tables.
//!
//! A background job reads them regularly. The capture compares them with the last ones, and stores them in one offset with
//! the reads that they have caused. So a task that was stopped or killed misses nothing.
//!
//! A fingerprint is a table's definition in the catalog, and an observation has those of all captured tables. A copy is
//! what a sink builds from a table's events, and a read is a new snapshot of the table that repairs its copies. A
//! difference is a stored warning that copies differ from their table. A change has an effect, in rising order: copies
//! are probably equal (`Rewritten`), equal if they follow column ids and types (`Followed`), usually equal (`Unsure`),
//! or not (`Differs`).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Result, SourceOffset};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::capture::Capture;
use super::catalog::{Catalog, Definition, Listed};
use super::config::Settings;
use super::fingerprint::{Change, Fingerprint, Fingerprints, NEW_KEY, Observation};
use super::pgoutput::Relation;
use super::publication;
use crate::debezium::{coverage, packed};
use crate::incremental::{Cause, Effect};

/// The key of the source offset for the fingerprints.
pub(super) const OFFSET_KEY: &str = "vltava_tables";
/// The key for [`Observation::summary`]. It counts only in an offset without fingerprints.
const SUMMARY_KEY: &str = "ddl_fingerprint";
/// The key for the names of dropped and renamed columns, which the catalog forgets.
const VACATED_KEY: &str = "vltava_vacated";
const MAX_STORED_BYTES: usize = 256 << 10;

const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The pause is this many times as long as the last check, so a large catalog is read less often.
const PAUSE_FACTOR: u32 = 30;

/// Finds a partition that existed before it was attached. ATTACH PARTITION rewrites all its rows in `pg_attribute`,
/// whereas PARTITION OF writes them in an earlier command than the row in `pg_inherits`.
const ATTACHED: &str = "SELECT FROM pg_inherits i JOIN pg_class c ON c.oid = inhrelid JOIN pg_type t ON t.oid = reltype
    WHERE inhrelid = $1 AND (NOT i.xmin = t.xmin OR NOT EXISTS (
        SELECT FROM pg_attribute a WHERE attrelid = inhrelid AND attnum > 0 AND NOT attisdropped
            AND a.xmin = i.xmin AND a.cmin::text::int8 < i.cmin::text::int8))";

const RENAMED: &str = "the table has had another name, so its topic lacks the earlier rows";

/// The background job. It also keeps the publication complete, or reports the tables that it lacks.
pub(super) struct Watcher {
    settings: Arc<Settings>,
    catalog: Catalog,
    /// The captured tables that the publication lacks, and whether that is stored as a difference.
    unpublished: HashMap<u32, bool>,
}

impl Watcher {
    pub(super) fn new(settings: Arc<Settings>, catalog: Catalog) -> Watcher {
        Watcher { settings, catalog, unpublished: HashMap::new() }
    }

    /// Sends an observation after each pause, and never returns. It changes the publication only once the capture has
    /// set that up and has taken its receiver.
    pub(super) async fn run(mut self, observations: watch::Sender<Option<Arc<Observation>>>) {
        let mut pause = MIN_INTERVAL;
        // `retrying` reports failed checks in the task's status. They do not stop the task.
        let mut retrying = self.settings.config.warnings().retrying_in_background("check for DDL");
        loop {
            sleep(pause).await;
            let began = Instant::now();
            match self.check(began, observations.receiver_count() > 0).await {
                Ok(observation) => {
                    retrying.succeeded();
                    observations.send_replace(Some(Arc::new(observation)));
                }
                Err(error) => {
                    self.settings.warn("database", "catalog", format_args!("cannot check for DDL: {error}"));
                    retrying.failed(error);
                }
            }
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    /// Takes an observation. With `may_publish`, it first adds new tables to the publication, and reports those that it
    /// lacks.
    async fn check(&mut self, began: Instant, may_publish: bool) -> Result<Observation> {
        let tables = self.catalog.tables().await?;
        if may_publish {
            let added = publication::add_new(&self.catalog, &self.settings, &tables).await?;
            let others = Vec::from_iter(tables.iter().filter(|table| !added.contains(&table.oid)).cloned());
            self.check_published(&others).await?;
        }
        Observation::of(tables, began, &self.catalog, &self.settings).await
    }

    /// Reports the captured tables that have rows while the publication lacks them.
    pub(super) async fn check_published(&mut self, tables: &[Listed]) -> Result<()> {
        let missing = publication::report(&self.catalog, &self.settings, tables).await?;
        let before = std::mem::take(&mut self.unpublished);
        for table in tables.iter().filter(|table| missing.contains_key(&table.oid) || before.contains_key(&table.oid)) {
            let id = table.id();
            let mut is_stored = before.get(&table.oid) == Some(&true);
            // The table is published by now, so its warning ends.
            let Some(message) = missing.get(&table.oid) else {
                self.settings.config.warnings().withdraw(&format!("{id} (unpublished)"));
                continue;
            };
            // The copies of an empty table lack nothing yet, so it is checked again next time.
            if !is_stored && self.catalog.may_have_rows(table).await {
                // The first two arguments form the difference's key, and the third names the table whose snapshot
                // repairs it.
                self.settings.copy_differs(&id, "unpublished", Some(&id), message);
                is_stored = true;
            }
            self.unpublished.insert(table.oid, is_stored);
        }
        Ok(())
    }
}

/// The capture's side.
pub(super) struct Drift {
    observations: watch::Sender<Option<Arc<Observation>>>,
    receiver: Option<watch::Receiver<Option<Arc<Observation>>>>,
    last: Fingerprints,
    /// By table: see [`Fingerprint::reused_names`].
    vacated: BTreeMap<String, Vec<String>>,
    /// The names of all tables in the last observation of this task.
    names: HashMap<u32, String>,
    /// An observation that began before this time may be older than the last one.
    observed: Instant,
}

impl Drift {
    pub(super) fn new() -> Drift {
        Drift {
            observations: watch::Sender::new(None),
            receiver: None,
            last: Fingerprints::default(),
            vacated: BTreeMap::new(),
            names: HashMap::new(),
            observed: Instant::now(),
        }
    }

    /// For [`Watcher::run`].
    pub(super) fn sender(&self) -> watch::Sender<Option<Arc<Observation>>> {
        self.observations.clone()
    }
}

impl Capture {
    /// Takes the first fingerprints, and compares them with those of the offset at which the stream continues.
    pub(super) async fn start_watching(&mut self, stored: Option<SourceOffset>) -> Result<()> {
        let observation = Observation::read(&self.catalog, &self.settings).await?;
        if let Some(stored) = &stored {
            self.drift.vacated = packed::decompress(stored, VACATED_KEY).unwrap_or_default();
            // The stored include and exclude lists show whether the configuration has changed since.
            let lists = stored.get(coverage::OFFSET_KEY);
            let has_new_lists = lists.is_some_and(|lists| Some(lists) != self.details.get(coverage::OFFSET_KEY));
            match packed::decompress::<Fingerprints>(stored, OFFSET_KEY) {
                Some(before) => self.compare(&before, &observation, has_new_lists).await?,
                None => self.compare_summary(stored, &observation),
            }
        }

        // The topics of tables that never change must keep their rows too.
        let reported = observation.fingerprints.tables.iter().filter(|(_, table)| table.is_reported);
        let keyed_by = Vec::from_iter(reported.map(|(table, fingerprint)| fingerprint.keyed_by(table)));
        self.declarations.add(&*self.host, &self.settings.config, &self.settings.selection, &keyed_by)?;

        self.remember(&observation);
        self.drift.observed = Instant::now();
        // The receiver also lets the background job begin to change the publication.
        self.drift.receiver = Some(self.drift.observations.subscribe());
        Ok(())
    }

    /// Compares the background job's newest fingerprints, if it has some.
    pub(super) async fn check_drift(&mut self) -> Result<()> {
        let Some(receiver) = self.drift.receiver.as_mut().filter(|receiver| receiver.has_changed().unwrap_or(false))
        else {
            return Ok(());
        };
        let observation = receiver.borrow_and_update().clone();
        // An older observation would look like a reversal of the changes that the capture has already seen.
        match observation.filter(|observation| observation.began >= self.drift.observed) {
            Some(observation) => self.observe(&observation).await,
            None => Ok(()),
        }
    }

    /// Checks a table that the stream has described. `was_renamed` says that the stream had another name for it.
    pub(super) async fn check_relation(
        &mut self,
        relation: &Relation,
        definition: &Definition,
        was_renamed: bool,
    ) -> Result<()> {
        let table = format!("{}.{}", relation.schema, relation.name);
        let agrees =
            |last: &Fingerprints| last.tables.get(&table).is_some_and(|table| table.agrees_with(relation, definition));
        if agrees(&self.drift.last) && !was_renamed {
            return Ok(());
        }

        // The stream is ahead of the fingerprints. Its next event must already say that a read is due.
        let observation = self.observe_now().await?;

        // Otherwise it is behind the catalog, and may show states that no fingerprint has had.
        let present = observation.listed.get(&relation.oid).map(Listed::id);
        if let Some(present) = present.filter(|present| *present != table || was_renamed) {
            // `of_rows` is a change with the effect `Differs` that matters only if the table has rows.
            self.report_change(&present, &Change::of_rows(RENAMED), &observation).await;
        }
        let change = match self.drift.last.tables.get(&table) {
            Some(fingerprint) if fingerprint.oid != relation.oid => {
                Change::of_table(Effect::Differs, "another table has taken the name")
            }
            Some(_) if agrees(&self.drift.last) => return Ok(()),
            Some(_) => Change::of_table(Effect::Followed, "the table's columns or key have changed"),
            None => {
                // The catalog no longer has the name. With this effect, only `auto.repair` notes that, so no message is
                // needed.
                self.report_gone(&table, &Cause::new(Effect::Followed, &table, "DDL", ""));
                return Ok(());
            }
        };
        self.report_change(&table, &change, &observation).await;
        Ok(())
    }

    /// Compares the catalog as it is now, without waiting for the background job.
    pub(super) async fn observe_now(&mut self) -> Result<Observation> {
        let observation = Observation::read(&self.catalog, &self.settings).await?;
        self.drift.observed = Instant::now();
        self.observe(&observation).await?;
        Ok(observation)
    }

    /// Reports the changes since the last observation, and remembers this one.
    async fn observe(&mut self, observation: &Observation) -> Result<()> {
        if observation.fingerprints != self.drift.last {
            let before = std::mem::take(&mut self.drift.last);
            if before.tables != observation.fingerprints.tables {
                // A migration may still be running, so `auto.repair` delays its reads.
                self.repairs.note_ddl();
            }
            let has_new_lists = false;
            self.compare(&before, observation, has_new_lists).await?;
            self.remember(observation);
        }
        Ok(())
    }

    /// Makes `observation` the last one, and puts it into `details`, the keys that each of the next offsets carries.
    fn remember(&mut self, observation: &Observation) {
        let fingerprints = &observation.fingerprints;
        let max_oid = fingerprints.tables.values().map(|table| table.oid).max().unwrap_or(0);
        self.details.insert(SUMMARY_KEY.to_owned(), observation.summary(max_oid).into());
        // Fingerprints that are too large are left out, and the next start uses the summary.
        self.details.remove(OFFSET_KEY);
        self.details
            .extend(packed::compress(fingerprints, MAX_STORED_BYTES).map(|text| (OFFSET_KEY.to_owned(), text.into())));

        // These are the former names of columns, which a later column may reuse.
        let vacated = &mut self.drift.vacated;
        vacated.retain(|table, names| !names.is_empty() && fingerprints.tables.contains_key(table));
        let text = packed::compress(&*vacated, MAX_STORED_BYTES).filter(|_| !vacated.is_empty());
        self.details.remove(VACATED_KEY);
        self.details.extend(text.map(|text| (VACATED_KEY.to_owned(), text.into())));
        // The next flush then stores an offset even if the stream has not moved.
        self.mark_changed();

        self.drift.last = fingerprints.clone();
        self.drift.names = observation.listed.values().map(|table| (table.oid, table.id())).collect();
    }

    /// Reports the tables that are gone, changed or new since `before`. `has_new_lists` means that the configuration's
    /// include and exclude lists have changed. An older table without a fingerprint is then not reported as renamed,
    /// because the check of the lists reports it as an added one.
    async fn compare(&mut self, before: &Fingerprints, now: &Observation, has_new_lists: bool) -> Result<()> {
        let settings = self.settings.clone();
        for (table, old) in before.tables.iter().filter(|(table, _)| !now.fingerprints.tables.contains_key(*table)) {
            // `listed` has all tables, captured or not. One that still exists under its name has only been left out of
            // the include list, or excluded.
            let is_left_out = now.listed.get(&old.oid).is_some_and(|listed| listed.id() == *table);
            if !is_left_out {
                // With `auto.repair`, this remembers the name. Otherwise it stores a difference, in whose key "DDL" is
                // the kind.
                self.report_gone(table, &Cause::new(Effect::Differs, table, "DDL", "the table was renamed or dropped"));
            }
        }

        // Only PostgreSQL 18 and later can publish stored generated columns.
        let has_stored_columns = self.catalog.version >= publication::GENERATED_VERSION;
        for (table, new) in &now.fingerprints.tables {
            // Whether events have this column. `generated` is empty for an ordinary column, and `s` for a stored
            // generated one. A column counts as included if matching it against the column lists fails.
            let is_streamed = |column: &str, generated: &str| {
                (generated.is_empty() || generated == "s" && has_stored_columns)
                    && settings.selection.columns.allows(&format!("{table}.{column}")) != Ok(false)
            };
            let mut changes = match before.tables.get(table) {
                Some(old) if old == new => continue,
                Some(old) => {
                    let attached = self.check_partitions(before, old, new, now).await?;
                    // These are new columns with the name of a dropped or renamed one, whose values copies still have.
                    // The call also updates the table's former column names in `vacated`.
                    let mut reused = new.reused_names(old, self.drift.vacated.entry(table.clone()).or_default());
                    reused.retain(|change| change.column.as_ref().is_some_and(|column| is_streamed(column, "")));
                    // `since` gives the changes of the table's own definition and files.
                    new.since(old, is_streamed).into_iter().chain(attached).chain(reused).collect()
                }
                // A higher OID means that the table was created since. `since_creation` gives a change if the stream
                // may lack its first rows or values.
                None if new.oid > before.max_oid => Vec::from_iter(new.since_creation()),
                // An older table has got a captured name by a rename. `of_rows` is a change with the effect `Differs`
                // that matters only if the table has rows.
                None => Vec::from_iter((!has_new_lists).then(|| Change::of_rows(RENAMED))),
            };
            // With `message.key.columns`, the records do not have the table's own key, so a change of that key
            // (`NEW_KEY`) does not affect copies.
            if settings.selection.has_key_columns(table)? {
                changes.retain(|change| change.message != NEW_KEY);
            }

            if !before.tables.contains_key(table) {
                // This has an effect only if copies may have the rows of an earlier table with this name.
                self.report_new(table);
            }
            for change in &changes {
                self.report_change(table, change, now).await;
            }
        }
        Ok(())
    }

    /// Finds a partition that has brought rows. If events name the partitions, only a copy that merges them differs.
    /// It then stores that difference itself, and returns `None`.
    async fn check_partitions(
        &mut self,
        before: &Fingerprints,
        old: &Fingerprint,
        new: &Fingerprint,
        now: &Observation,
    ) -> Result<Option<Change>> {
        let mut attached = Vec::new();
        for part in new.files.keys().filter(|part| !old.files.contains_key(part) && old.oid == new.oid) {
            // A partition that is older than the last fingerprints was attached. For a newer one, the catalog shows
            // that.
            if *part <= before.max_oid || !self.catalog.query(ATTACHED, &[part]).await?.is_empty() {
                attached.push(part);
            }
        }
        // `is_reported` means that events name this table, and not its partitions.
        if new.is_reported {
            for part in attached {
                // Only its first file shows that it has never been truncated.
                // The first file has the partition's OID, and a partition with partitions of its own has the file 0.
                let is_first = [0, *part].contains(&new.files[part]);
                if !is_first || self.catalog.may_have_rows(&now.listed[part]).await {
                    return Ok(Some(Change::of_rows("a partition was attached")));
                }
            }
            return Ok(None);
        }

        // Only a transform can route several partitions to one topic. Without one, `auto.repair` handles each as a
        // table.
        if !self.repairs.is_automatic() || self.settings.config.get("transforms").is_some() {
            let detached = old.files.keys().filter(|part| !new.files.contains_key(part));
            for part in attached.into_iter().chain(detached) {
                let name = now.listed.get(part).map(Listed::id).or_else(|| self.drift.names.get(part).cloned());
                let message = "the partition was attached, detached or dropped without events for its rows, so a copy \
                    that merges the partitions differs";
                // With `None`, no table's snapshot is recorded as the repair of this difference.
                name.inspect(|name| self.settings.copy_differs(name, "DDL", None, message));
            }
        }
        Ok(None)
    }

    /// Reports a change, unless events have another name for the table, or the change cannot affect its copies.
    async fn report_change(&mut self, table: &str, change: &Change, now: &Observation) {
        let Some(fingerprint) = now.fingerprints.tables.get(table).filter(|table| table.is_reported) else { return };
        let matters = change.effect > Effect::Followed || self.repairs.is_automatic();
        // The read of an empty table lets its copies take the column's new type.
        let needs_rows = change.needs_rows && !(change.column.is_some() && self.repairs.is_automatic());
        if !matters || (needs_rows && !self.catalog.may_have_rows(&now.listed[&fingerprint.oid]).await) {
            return;
        }

        if change.message == NEW_KEY && !self.repairs.is_automatic() {
            // The connector reports the new key, so copies need not report it themselves.
            self.queue_mut().note_new_key(table);
        }
        let subject = change.column.as_ref().map_or_else(|| table.to_owned(), |column| format!("{table}.{column}"));
        self.report(table, Cause::new(change.effect, subject, change.kind, change.message));
    }

    /// For the offset of an earlier release, or of too many tables. Debezium's has no summary either.
    /// The summary has the highest OID, and hashes of the definitions, the columns' versions, the files and the rest.
    /// It does not show which table has changed, so the report is for all.
    fn compare_summary(&mut self, offset: &SourceOffset, now: &Observation) {
        let stored = offset.get(SUMMARY_KEY).and_then(serde_json::Value::as_str).unwrap_or_default();
        let Some(max_oid) = stored.split_once(':').and_then(|(oid, _)| oid.parse::<u32>().ok()) else { return };
        let current = now.summary(max_oid);
        // The oldest summaries have only the first hash.
        let differs = Vec::from_iter(stored.split(':').zip(current.split(':')).skip(1).map(|(old, new)| old != new));
        let change = match differs[..] {
            [true, ..] => "the captured tables, their columns or partitions changed while the task was stopped",
            // New versions together with new files suggest a rewrite. Either alone is usually harmless.
            [_, true, true, ..] => {
                "ALTER COLUMN may have rewritten the values of a captured table while the task was stopped"
            }
            [_, _, _, true] if self.repairs.is_automatic() => "a captured table changed while the task was stopped",
            _ => return,
        };

        if !self.repairs.is_automatic() {
            let message =
                format_args!("{change}; take a snapshot with --replace of the tables that migrations have changed");
            return self.settings.copy_differs("database", "DDL", None, message);
        }
        for table in
            now.fingerprints.tables.iter().filter(|(_, fingerprint)| fingerprint.is_reported).map(|(table, _)| table)
        {
            self.report(table, Cause::new(Effect::Differs, table, "DDL", change));
        }
    }
}
