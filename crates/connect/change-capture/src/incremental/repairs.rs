//! Decides what follows when a table's rows may have changed without events: a new read, a condition, or nothing.
//!
//! With `auto.repair`, the table becomes due. That is stored with the source offset, so no restart loses it. The read
//! starts when the database has been without DDL for a moment, so that a series of migrations causes one read.
//!
//! A copy is a table that a sink builds from the events, and a read emits all rows again to repair it. A difference is
//! a stored report that copies differ. It raises the condition `copy-differs`, an alert for the operator, until a read
//! or a user ends it. The `Queue` has the due tables and the reads, and is the part that is stored with the offset.

use std::collections::HashMap;
use std::fmt::Display;
use std::time::Duration;

use connect_api::{Config, Error, RecreatedTopic, Result};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::queue::{Job, MAX_DUE_TABLES, Queue, shorten};
use super::routes::{Route, Routes, route};
use super::{AUTO_REPAIR, DEFAULT_MAX_BYTES, MAX_BYTES, repairs_itself};
use crate::debezium::keys::has_short_name;
use crate::debezium::selection::Selection;

/// A read starts after this time without DDL, or at the latest after [`MAX_DELAY`].
const QUIET_TIME: Duration = Duration::from_secs(6);
const MAX_DELAY: Duration = Duration::from_secs(120);
/// A table can be read this often in a row, and then once in each [`READ_INTERVAL`].
const MAX_BURST: u32 = 30;
const READ_INTERVAL: Duration = Duration::from_secs(600);

/// The time between the reads for a table's changes without a key doubles within these limits, because such changes can
/// go on for ever.
const MIN_KEYLESS_GAP_MS: i64 = 10_000;
const MAX_KEYLESS_GAP_MS: i64 = 24 * 3_600_000;
/// The topic has a large value for a week after an event has left it out. The read must end before compaction removes it.
const LARGE_VALUE_DELAY_MS: i64 = 3 * 24 * 3_600_000;

const KEYLESS_CHANGE: &str = "an update or a delete has no key, so copies keep the earlier row; give the table a key";
const OMITTED_VALUE: &str = "updates have left out large values that compaction would remove from the topic; set \
    REPLICA IDENTITY FULL to avoid these reads";

/// A key's schema has the defaults of its columns, and most formats put the schema or its id into the key.
pub(crate) const KEY_DEFAULT: &str = "a column of the key has another default, so the keys may have other bytes, and \
    compaction then keeps deleted rows; if the topic is compacted, take a snapshot with --replace";

const LOST_RECORDS: &str = "a restore or a failover of the cluster may have lost the last changes of this table";

const RECREATED_TOPIC: &str =
    "the topic of this table may lack earlier rows, because it was deleted and created again, or was not compacted";

/// What a change has done to the copies of a table.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Effect {
    /// Copies are probably equal, as after pg_repack. Only `auto.repair` acts, if the table is small enough.
    Rewritten,
    /// A copy that follows column ids and types is equal. Only `auto.repair` acts, for the sake of other copies.
    Followed,
    /// Copies are equal unless the change was an unusual one. Without `auto.repair`, it causes a warning.
    Unsure,
    /// Copies differ from the table. Without `auto.repair`, it raises the condition `copy-differs`.
    Differs,
}

/// Why a table needs a new read.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Cause {
    /// The key of its warning or difference.
    key: String,
    pub message: String,
    pub effect: Effect,
    /// The read replaces a snapshot that `snapshot.mode` requests, so `auto.repair.max.bytes` does not apply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_snapshot: bool,
}

impl Cause {
    pub(crate) fn new(effect: Effect, subject: impl Display, kind: &str, message: impl Display) -> Cause {
        Cause { key: format!("{subject} ({kind})"), message: shorten(&message.to_string()), effect, is_snapshot: false }
    }

    /// Leaves the read to a user. `obstacle` says why `auto.repair` has not made it.
    pub(super) fn raise(&self, config: &Config, table: &str, obstacle: Option<&str>) {
        let is_refused = obstacle.is_some();
        let obstacle = obstacle.map(|why| format!("; `{AUTO_REPAIR}` has not read the table, because {why}"));
        let message = format!("{}{}", self.message, obstacle.unwrap_or_default());
        // An outbox table has events for applications, which a read would publish again. `copy_differs` suggests a
        // snapshot of the table in its second argument, so an outbox table is not passed there.
        let may_read = route(config, table) != Route::Outbox;
        match self.effect {
            // While a table is due, its events announce the read, so a sink whose copy needs it raises no condition.
            // The read is not coming, so the connector must raise one.
            Effect::Followed | Effect::Unsure if is_refused && may_read => {
                config.warnings().copy_differs(&self.key, Some(table), message);
            }
            Effect::Rewritten | Effect::Followed => {}
            Effect::Unsure => config.warnings().warn(&self.key, message),
            Effect::Differs => config.warnings().copy_differs(&self.key, may_read.then_some(table), message),
        }
    }
}

/// Changes that the database's log no longer has.
pub(crate) struct Gap {
    /// The subject in the key of its difference.
    pub subject: &'static str,
    pub message: String,
    /// The stream does not continue at its offset, but after a new snapshot.
    pub starts_again: bool,
}

impl Gap {
    fn key(&self) -> String {
        format!("{} (gap)", self.subject)
    }

    /// Stores it as a difference. `obstacle` says why `auto.repair` does not read the tables.
    pub(crate) fn raise(&self, config: &Config, obstacle: Option<&str>) {
        let loss = if self.starts_again { "; a new snapshot lacks the rows that were deleted" } else { "" };
        let obstacle = obstacle.map(|why| format!("; `{AUTO_REPAIR}` has not read the tables, because {why}"));
        let message = format_args!("{}{loss}{}", self.message, obstacle.unwrap_or_default());
        // The gap concerns all tables, so the difference names none for a snapshot.
        config.warnings().copy_differs(&self.key(), None, message);
    }
}

/// When the due tables are read. A restarted task begins with no history.
pub(crate) struct Repairs {
    config: Config,
    last_ddl: Instant,
    last_schedule: Instant,
    /// The time from which the due tables have waited.
    waiting_since: Option<Instant>,
    /// For each table, when its earlier reads no longer count against the rate limit.
    rested_at: HashMap<String, Instant>,
    /// For each table with changes without a key: the time of the last read for them, and the gap until the next.
    keyless: HashMap<String, (i64, i64)>,
    is_automatic: bool,
}

impl Repairs {
    pub(crate) fn new(config: &Config) -> Repairs {
        let now = Instant::now();
        Repairs {
            config: config.clone(),
            last_ddl: now,
            last_schedule: now,
            waiting_since: None,
            rested_at: HashMap::new(),
            keyless: HashMap::new(),
            is_automatic: repairs_itself(config),
        }
    }

    pub(crate) fn is_automatic(&self) -> bool {
        self.is_automatic
    }

    /// Notes that a migration may still be running.
    pub(crate) fn note_ddl(&mut self) {
        self.last_ddl = Instant::now();
    }

    /// Reports that a table's rows may have changed without events. With `auto.repair`, the table becomes due for a
    /// read. Otherwise the cause's effect decides between a condition, a warning and nothing.
    pub(crate) fn report(&mut self, queue: &mut Queue, table: &str, cause: Cause) {
        if !self.is_automatic() {
            return cause.raise(&self.config, table, None);
        }
        // Each report delays the reads as DDL does, so that a series of causes leads to one read.
        self.note_ddl();
        if let Err(cause) = queue.make_due(table, cause) {
            cause.raise(&self.config, table, Some("too many tables wait for a read"));
        }
    }

    /// Reports a table without a key whose records may be repeated. Its copies would have those rows twice.
    pub(crate) fn report_repeats(&mut self, queue: &mut Queue, table: &str) {
        let message =
            "a restart of the task, or a snapshot without a lock, may have repeated rows of this table without a key";
        self.report(queue, table, Cause::new(Effect::Unsure, table, "repeated", message));
    }

    /// Reports an update or a delete without a key, whose row no copy can find. Returns whether the queue has changed.
    pub(crate) fn report_keyless_change(&mut self, queue: &mut Queue, table: &str, now_ms: i64) -> bool {
        let is_planned = queue.later.get(table).is_some_and(|(_, cause)| cause.effect > Effect::Rewritten);
        if !self.is_automatic || is_planned || queue.later.len() >= MAX_DUE_TABLES {
            return false;
        }
        // A table that has been calm for long starts afresh.
        self.keyless.retain(|_, (read_ms, _)| now_ms < *read_ms + 2 * MAX_KEYLESS_GAP_MS);
        let (due_ms, gap_ms) = match self.keyless.get(table) {
            Some((read_ms, gap_ms)) => (now_ms.max(read_ms + gap_ms), (gap_ms * 2).min(MAX_KEYLESS_GAP_MS)),
            None => (now_ms, MIN_KEYLESS_GAP_MS),
        };
        self.keyless.insert(table.to_owned(), (due_ms, gap_ms));
        queue.later.insert(table.to_owned(), (due_ms, Cause::new(Effect::Followed, table, "no key", KEYLESS_CHANGE)));
        true
    }

    /// Reports an update that lacks an unchanged large value. Today's copies have that value, but one that is built after
    /// the topic's compaction would not. Returns whether the queue has changed.
    pub(crate) fn report_omitted_value(&self, queue: &mut Queue, table: &str, now_ms: i64) -> bool {
        let is_wanted = self.is_automatic && !queue.later.contains_key(table) && has_short_name(&self.config);
        if !is_wanted || queue.later.len() >= MAX_DUE_TABLES {
            return false;
        }
        let cause = Cause::new(Effect::Rewritten, table, "large value", OMITTED_VALUE);
        queue.later.insert(table.to_owned(), (now_ms + LARGE_VALUE_DELAY_MS, cause));
        true
    }

    /// Makes the tables due whose time has come. Returns whether there were any.
    pub(crate) fn release(&mut self, queue: &mut Queue, now_ms: i64) -> bool {
        let released = Vec::from_iter(queue.later.extract_if(.., |_, (due_ms, _)| *due_ms <= now_ms));
        let has_any = !released.is_empty();
        for (table, (_, cause)) in released {
            self.report(queue, &table, cause);
        }
        has_any
    }

    /// Reports a gap in the database's log, which may have affected any of the `captured` tables. Returns true if
    /// `auto.repair` has accepted the gap, so that the caller needs no new snapshot: each table has then been passed
    /// to `report` for a read. Otherwise this stores the gap as a difference, and returns false. `selection` has the
    /// connector's table filters.
    pub(crate) fn report_gap(
        &mut self,
        queue: &mut Queue,
        selection: &Selection,
        captured: &[String],
        gap: &Gap,
    ) -> Result<bool> {
        if !self.is_automatic() {
            gap.raise(&self.config, None);
            return Ok(false);
        }
        // The reads repair the gap only if every table can be read, so one obstacle leaves the whole gap to a user.
        // `Routes` knows the topic that each table reaches, and `MAX_DUE_TABLES` is the capacity of the queue.
        let routes = Routes::new(&self.config, captured);
        let mut obstacle = (captured.len() > MAX_DUE_TABLES).then(|| format!("there are over {MAX_DUE_TABLES}"));
        for table in captured {
            obstacle = obstacle.or(find_obstacle(&routes, selection, table)?.map(|why| format!("for {table}, {why}")));
        }
        if obstacle.is_some() {
            gap.raise(&self.config, obstacle.as_deref());
            return Ok(false);
        }

        // An earlier run of the task may have failed at this gap and stored it as a difference. `resolve` ends that
        // difference, because the reads take over. A read that fails raises a difference for its own table.
        self.config.warnings().resolve(&gap.key());
        // A read in progress lacks the lost changes too, so it starts again.
        queue.abandon_read();
        for table in captured {
            let cause = Cause::new(Effect::Differs, table, "gap", &gap.message);
            // If the stream starts again, these reads stand in for its snapshot, so no size limit applies to them.
            self.report(queue, table, Cause { is_snapshot: gap.starts_again, ..cause });
        }
        Ok(true)
    }

    /// Acts once on each restore or failover of the cluster, which `loss_id` identifies. The source offset may have
    /// outlived the last records of any topic, and does not say which. So all of the `written` tables are reported. A
    /// new connector has written none.
    ///
    /// The queue has both the loss id and the due reads, so one offset stores both or neither.
    pub(crate) fn report_loss(&mut self, queue: &mut Queue, loss_id: String, written: &[String]) {
        if !queue.is_older_than(&loss_id) {
            return;
        }
        queue.note_loss(loss_id);
        // The topic may lack rows of a read in progress too, so that read starts again.
        queue.abandon_read();
        for table in written {
            self.report(queue, table, Cause::new(Effect::Differs, table, "loss", LOST_RECORDS));
        }
    }

    /// Reports the `captured` tables whose topics may have lost earlier rows. The worker has stored a difference
    /// for each such topic. This replaces it with one for each table, which a read of that table ends.
    pub(crate) fn report_recreated(&mut self, queue: &mut Queue, topics: &[RecreatedTopic], captured: &[String]) {
        for table in captured {
            let Route::Topic(name) = route(&self.config, table) else { continue };
            let Some(topic) = topics.iter().find(|topic| topic.name == name) else { continue };
            let cause = Cause::new(Effect::Differs, table, "new topic", RECREATED_TOPIC);
            // It is raised also with `auto.repair`, because a restart before the next offset would forget the due read.
            cause.raise(&self.config, table, None);
            self.config.warnings().resolve(&topic.key);
            if self.is_automatic() {
                self.report(queue, table, cause);
            }
        }
    }

    /// Reports a table that was dropped or renamed. Its copies keep their rows until another table takes the name.
    pub(crate) fn report_gone(&mut self, queue: &mut Queue, table: &str, cause: &Cause) {
        if self.is_automatic() {
            tracing::info!(table, "a captured table is gone; its copies keep their rows");
            queue.note_gone(table);
        } else if cause.effect == Effect::Differs {
            // The table no longer exists, so the difference names none for a snapshot.
            self.config.warnings().copy_differs(&cause.key, None, &cause.message);
        }
    }

    /// Reports a table that has appeared. Copies may have the rows of an earlier one with its name, or of a dropped database.
    pub(crate) fn report_new(&mut self, queue: &mut Queue, table: &str) {
        if queue.take_gone(table) || queue.has_lost_database(table) {
            self.report(
                queue,
                table,
                Cause::new(Effect::Differs, table, "DDL", "the table was dropped and created again"),
            );
        }
    }

    /// Whether it is time for [`Repairs::schedule`].
    pub(crate) fn is_ready(&mut self, queue: &Queue) -> bool {
        if queue.due.is_empty() {
            self.waiting_since = None;
            return false;
        }
        let waited = self.waiting_since.get_or_insert_with(Instant::now).elapsed();
        // The last condition spaces the attempts, because a rate-limited table stays due.
        (self.last_ddl.elapsed() >= QUIET_TIME || waited >= MAX_DELAY) && self.last_schedule.elapsed() >= QUIET_TIME
    }

    /// Queues a read of each due table, unless it is missing from `captured`, is rate-limited, or needs a user.
    pub(crate) fn schedule(&mut self, queue: &mut Queue, selection: &Selection, captured: &[String]) -> Result<()> {
        let now = Instant::now();
        self.last_schedule = now;
        self.waiting_since = None;
        self.rested_at.retain(|_, time| *time > now);

        let routes = Routes::new(&self.config, captured);
        for (table, cause) in std::mem::take(&mut queue.due) {
            let obstacle = match self.is_automatic() {
                true => find_obstacle(&routes, selection, &table)?,
                false => Some("it has been turned off"),
            };
            let rested_at = self.rested_at.get(&table).copied().unwrap_or(now);

            if !captured.contains(&table) {
                queue.note_gone(&table);
            } else if obstacle.is_some() {
                cause.raise(&self.config, &table, obstacle);
            // Each read moves `rested_at` one interval ahead. At `MAX_BURST` intervals, the table stays due for a later
            // attempt.
            } else if rested_at >= now + READ_INTERVAL * MAX_BURST {
                queue.due.insert(table, cause);
            } else {
                self.rested_at.insert(table.clone(), rested_at + READ_INTERVAL);
                queue.add_repair(table, cause);
            }
        }
        Ok(())
    }
}

/// Why a user must request a table's read, or `None` if `auto.repair` may. `routes.obstacle` follows the table through
/// the connector's transforms, and finds the cases in which a read would harm its topic or its copies.
fn find_obstacle(routes: &Routes<'_>, selection: &Selection, table: &str) -> Result<Option<&'static str>> {
    let is_left_out = !selection.snapshots(table)?;
    Ok(routes.obstacle(table).or(is_left_out.then_some("`snapshot.include.collection.list` leaves it out")))
}

/// Fails if a table is too large for a read that no user has requested.
pub(crate) fn check_size(config: &Config, job: &Job, bytes: u64) -> Result<()> {
    // Only the jobs of `auto.repair` have a cause.
    let Some(cause) = job.cause.as_ref().filter(|cause| !cause.is_snapshot) else { return Ok(()) };
    // Without a configured limit, a large table is spared only the reads that are a precaution.
    let limit = config.get(MAX_BYTES).map(|_| config.count(MAX_BYTES) as u64);
    if limit.or((cause.effect == Effect::Rewritten).then_some(DEFAULT_MAX_BYTES)).is_some_and(|limit| bytes > limit) {
        return Err(Error::data(format!("its {bytes} bytes exceed `{MAX_BYTES}`")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Connector {
        config: Config,
        repairs: Repairs,
        queue: Queue,
    }

    impl Connector {
        fn new(keys: &[(&str, &str)]) -> Connector {
            let properties = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let config = Config::parse(&crate::incremental::keys(), &properties).unwrap();
            Connector { repairs: Repairs::new(&config), queue: Queue::default(), config }
        }

        fn migrate(&mut self, table: &str) {
            self.repairs.report(&mut self.queue, table, Cause::new(Effect::Differs, table, "DDL", "changed"));
        }

        /// Lets time pass, and returns the tables that were read meanwhile.
        async fn run(&mut self, seconds: u32) -> Vec<String> {
            let selection = Selection::new(&self.config, "schema").unwrap();
            let mut read = Vec::new();
            for _ in 0..seconds {
                tokio::time::advance(Duration::from_secs(1)).await;
                if self.repairs.is_ready(&self.queue) {
                    self.repairs.schedule(&mut self.queue, &selection, &["s.a".to_owned()]).unwrap();
                }
                while let Some(job) = self.queue.current() {
                    read.push(job.table.clone());
                    self.queue.finish(None, &self.config);
                }
            }
            read
        }
    }

    #[tokio::test(start_paused = true)]
    async fn migrations_that_follow_each_other_cause_one_read() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true")]);
        for _ in 0..10 {
            connector.migrate("s.a");
            assert_eq!(connector.run(3).await, [""; 0]);
        }
        assert_eq!(connector.run(60).await, ["s.a"]);
        assert_eq!(connector.config.warnings().messages().len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn table_that_keeps_changing_is_read_at_a_limited_rate_and_after_its_last_change() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true")]);
        let mut reads = 0;
        for _ in 0..360 {
            connector.migrate("s.a");
            reads += connector.run(10).await.len();
        }
        assert!((35..=37).contains(&reads), "{reads}");
        connector.migrate("s.a");
        assert_eq!(connector.run(620).await, ["s.a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn endless_changes_without_a_key_cause_ever_fewer_reads() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true")]);
        let mut days_of_reads = Vec::new();
        for hour in 0..24 * 8 {
            let now_ms = hour * 3_600_000;
            if hour < 24 * 7 {
                connector.repairs.report_keyless_change(&mut connector.queue, "s.a", now_ms);
            }
            if connector.repairs.release(&mut connector.queue, now_ms) {
                assert_eq!(connector.run(10).await, ["s.a"]);
                days_of_reads.push(hour / 24);
            }
        }
        assert_eq!(days_of_reads[0], 0);
        assert!(days_of_reads.ends_with(&[3, 4, 5, 6, 7]), "{days_of_reads:?}");
        assert!(connector.queue.later.is_empty(), "a read follows the last change");
    }

    #[tokio::test(start_paused = true)]
    async fn omitted_large_value_is_read_before_compaction_also_across_restarts() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true"), ("connector.class", "postgres")]);
        for now_ms in [0, LARGE_VALUE_DELAY_MS - 1] {
            assert_eq!(connector.repairs.report_omitted_value(&mut connector.queue, "s.a", now_ms), now_ms == 0);
            assert!(!connector.repairs.release(&mut connector.queue, now_ms));
        }
        let stored = (crate::incremental::OFFSET_KEY.to_owned(), connector.queue.write().into());
        connector.queue = Queue::read(&[stored].into_iter().collect()).unwrap();
        assert!(connector.repairs.release(&mut connector.queue, LARGE_VALUE_DELAY_MS));
        assert_eq!(connector.run(10).await, ["s.a"]);
    }

    #[test]
    fn short_names_read_a_large_table_if_its_copies_differ() {
        for (key, effect, is_read) in [
            (("connector.class", "postgres"), Effect::Differs, true),
            (("connector.class", "mysql"), Effect::Followed, true),
            (("connector.class", "postgres"), Effect::Rewritten, false),
            (("connector.class", "io.debezium.connector.mysql.MySqlConnector"), Effect::Differs, false),
            ((MAX_BYTES, "1000"), Effect::Differs, false),
        ] {
            let config = Connector::new(&[("connector.class", "postgres"), key]).config;
            let job = Job { cause: Some(Cause::new(effect, "s.a", "DDL", "changed")), ..Job::default() };
            assert_eq!(check_size(&config, &job, DEFAULT_MAX_BYTES + 1).is_ok(), is_read, "{key:?} {effect:?}");
        }
    }

    #[test]
    fn short_names_repair_unless_the_keys_ask_for_a_part() {
        for (class, key, expected) in [
            ("postgres", ("snapshot.mode", "initial"), true),
            ("mysql", ("snapshot.mode", "when_needed"), true),
            ("io.debezium.connector.mysql.MySqlConnector", ("snapshot.mode", "initial"), false),
            ("postgres", (AUTO_REPAIR, "false"), false),
            ("postgres", ("snapshot.mode", "initial_only"), false),
            ("postgres", ("snapshot.mode", "no_data"), false),
            ("postgres", ("skipped.operations", "d"), false),
        ] {
            let connector = Connector::new(&[("connector.class", class), ("snapshot.mode", "initial"), key]);
            assert_eq!(connector.repairs.is_automatic(), expected, "{class} {key:?}");
            assert_eq!(crate::incremental::check(&connector.config), Ok(()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_loss_of_the_cluster_causes_one_read_also_across_restarts() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true")]);
        for (loss_id, reads) in [("first", 1), ("first", 0), ("second", 1), ("first", 0)] {
            connector.repairs.report_loss(&mut connector.queue, loss_id.to_owned(), &["s.a".to_owned()]);
            let stored = (crate::incremental::OFFSET_KEY.to_owned(), connector.queue.write().into());
            connector.queue = Queue::read(&[stored].into_iter().collect()).unwrap();
            assert_eq!(connector.run(10).await.len(), reads, "{loss_id}");
        }
        assert_eq!(connector.config.warnings().messages().len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn recreated_topic_is_reported_for_its_table_and_read_again() {
        for (is_automatic, reads) in [("true", &["s.a"][..]), ("false", &[])] {
            let keys = [(AUTO_REPAIR, is_automatic), ("topic.prefix", "p"), ("topic.delimiter", ".")];
            let mut connector = Connector::new(&keys);
            let topics = ["p.s.a", "other"].map(|name| RecreatedTopic { name: name.into(), key: name.into() });
            for topic in &topics {
                connector.config.warnings().copy_differs(&topic.key, None, "from the worker");
            }

            connector.repairs.report_recreated(&mut connector.queue, &topics, &["s.a".to_owned(), "s.b".to_owned()]);
            let keys = Vec::from_iter(connector.config.warnings().messages().into_keys());
            assert_eq!(keys, ["other", "s.a (new topic)"]);
            assert_eq!(connector.run(10).await, reads);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn table_that_is_gone_is_read_when_its_name_returns() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true")]);
        connector.migrate("s.b");
        assert_eq!(connector.run(10).await, [""; 0]);
        connector.repairs.report_new(&mut connector.queue, "s.a");
        assert!(connector.queue.due.is_empty());
        connector.repairs.report_new(&mut connector.queue, "s.b");
        assert!(connector.queue.due.contains_key("s.b"));
    }

    #[tokio::test(start_paused = true)]
    async fn each_table_of_a_dropped_database_is_read_when_it_returns() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true")]);
        connector.repairs.report_gone(&mut connector.queue, "s.", &Cause::new(Effect::Differs, "s.", "DDL", "dropped"));
        for table in ["s.a", "s.b", "other.a"] {
            connector.repairs.report_new(&mut connector.queue, table);
        }
        assert_eq!(Vec::from_iter(connector.queue.due.keys()), ["s.a", "s.b"]);
    }

    #[tokio::test(start_paused = true)]
    async fn announced_read_is_never_dropped_without_a_condition() {
        for effect in [Effect::Rewritten, Effect::Followed, Effect::Unsure, Effect::Differs] {
            for has_begun in [false, true] {
                let Connector { config, mut repairs, mut queue } = Connector::new(&[(AUTO_REPAIR, "true")]);
                repairs.report(&mut queue, "s.a", Cause::new(effect, "s.a", "DDL", "changed"));
                let is_announced = queue.part_of("s.a").is_some();
                assert_eq!(is_announced, effect > Effect::Rewritten);

                repairs.schedule(&mut queue, &Selection::new(&config, "schema").unwrap(), &["s.a".to_owned()]).unwrap();
                assert_eq!(queue.part_of("s.a").is_some(), is_announced);
                if has_begun {
                    queue.begin_read("", true).unwrap();
                }
                queue.finish(Some("it is too large"), &config);
                assert_eq!(config.warnings().messages().len(), usize::from(is_announced || has_begun), "{effect:?}");
                assert_eq!(queue.part_of("s.a").is_some(), is_announced, "the read stays due");
                queue.add_repair("s.a".to_owned(), Cause::new(effect, "s.a", "DDL", "changed"));
                queue.complete(&config, &[]);
                assert!(queue.part_of("s.a").is_none());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn repeats_and_gaps_that_no_read_repairs_name_the_obstacle() {
        let mut connector = Connector::new(&[(AUTO_REPAIR, "true"), ("snapshot.include.collection.list", "s.b")]);
        connector.repairs.report_repeats(&mut connector.queue, "s.a");
        assert_eq!(connector.run(10).await, [""; 0]);

        let selection = Selection::new(&connector.config, "schema").unwrap();
        let gap = Gap { subject: "slot", message: "lost".to_owned(), starts_again: true };
        assert_eq!(
            connector.repairs.report_gap(&mut connector.queue, &selection, &["s.a".to_owned()], &gap),
            Ok(false)
        );
        let messages = connector.config.warnings().messages();
        assert!(["s.a (repeated)", "slot (gap)"].iter().all(|key| messages[*key].ends_with("leaves it out")));
        assert!(messages["slot (gap)"].contains("lacks the rows that were deleted"));
    }

    #[tokio::test(start_paused = true)]
    async fn user_decides_without_the_key_and_for_an_outbox() {
        let outbox = [(AUTO_REPAIR, "true"), ("transforms", "o"), ("transforms.o.type", "EventRouter")];
        for keys in [&outbox[..], &[]] {
            let mut connector = Connector::new(keys);
            connector.migrate("s.a");
            assert_eq!(connector.run(10).await, [""; 0]);
            assert!(connector.config.warnings().messages().contains_key("s.a (DDL)"));
        }
    }
}
