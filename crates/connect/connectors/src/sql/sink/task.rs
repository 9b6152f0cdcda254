//! The task of the SQL sink. It writes batches in transactions, and keeps its offsets before the records that wait.
//!
//! Records wait for three reasons. The delete of a key update waits for its create, so that the row can be moved. A
//! change that conflicts with another row waits for that row's change. A truncate waits until all partitions have
//! reached it, and so does the end of a new read, in which change capture has sent all rows of a table again.
//! `task/truncates_and_reads.rs` applies those two.
//!
//! A *move* gives the old row of a key update its new key, which keeps the large values (TOAST) that PostgreSQL omits
//! from the create. Repeating a move is harmless only while nothing else has touched its two keys.
//!
//! A difference (`copy_differs`) is a warning that stays until a user dismisses it or a new read repairs the copy. The
//! `None` in its calls names no source table for that read.

mod truncates_and_reads;

use std::collections::BTreeMap;
use std::time::Duration;

use change_capture::postgres::sql_state;
use connect_api::read::Part;
use connect_api::{
    CommittedOffset, Error, Result, Retrying, SinkOffsets, SinkRecord, SinkTask, TaskContext, TopicPartition,
    async_trait,
};
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use super::change::{awaits_key, end_of, has_key, is_truncate, part_of};
use super::config::{Action, Deletes, KeyMode, Settings};
use super::conflicts::Conflicts;
use super::identity::Identities;
use super::moves;
use super::reuse::Reuse;
use super::session::{Rejected, Session, Topics};
use super::statement::Operation;
use super::truncates::{NO_ROWS, SKIP_REMEDY, Truncates};

/// How long the delete of a key update waits for its create while no records arrive.
const IDLE_MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same while other partitions have records.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest and the longest time between checks of the records that wait for other partitions.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a check is at least this many times as long as the check, so that other records keep moving.
const PAUSE_FACTOR: u32 = 3;
/// A longer wait for other partitions is reported.
const ROUTINE_WAIT: Duration = Duration::from_secs(12);
/// At each step of a key change, another task may be faster and cause a retry.
const MAX_ATTEMPTS: u32 = 8;

/// Whether the error follows a concurrent change of a table: an upsert by columns that have no unique index, a missing
/// column, and a column, an index or a primary key that has already been added or dropped.
fn is_altered_table(error: &Error) -> bool {
    let states = [
        SqlState::INVALID_COLUMN_REFERENCE,
        SqlState::UNDEFINED_COLUMN,
        SqlState::DUPLICATE_COLUMN,
        SqlState::DUPLICATE_TABLE,
        SqlState::UNDEFINED_OBJECT,
        SqlState::INVALID_TABLE_DEFINITION,
    ];
    // The index is one of PostgreSQL's catalog, and the numbers are MySQL's.
    let texts = ["pg_class_relname_nsp_index", "(error 1060)", "(error 1061)", "(error 1068)", "(error 1091)"];
    states.iter().any(|state| sql_state::has(error, state)) || texts.iter().any(|text| error.message.contains(text))
}

pub(super) struct SqlSinkTask {
    context: TaskContext,
    settings: Settings,
    /// It is dropped after an error, which rolls its transaction back.
    session: Option<Session>,
    /// The deletes, truncations and messages that the configuration has skipped.
    skipped: usize,
    topics: Topics,
    /// The deletes of key updates that have not been applied, with the times of their arrival.
    waiting: Vec<(SinkRecord, Instant)>,
    /// How far the transactions of an unfinished batch have come. A retry continues there.
    applied: SinkOffsets,
    conflicts: Conflicts,
    /// The partitions with a move after a waiting conflict. A restart would repeat that move.
    in_doubt: Vec<TopicPartition>,
    truncates: Truncates,
    /// Detects the offsets of a recreated topic, with `pk.mode=kafka`.
    reuse: Reuse,
    /// Detects a table that someone has replaced.
    identities: Identities,
    /// By topic, what the last reads have done.
    last_reads: serde_json::Map<String, serde_json::Value>,
    last_batch: Instant,
    next_check: Instant,
    /// Reports a long wait for other partitions in the task's status.
    stall: Retrying,
}

#[async_trait]
impl SinkTask for SqlSinkTask {
    async fn open(&mut self, partitions: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        for (partition, committed) in partitions {
            let Some(committed) = committed else { continue };
            if committed.metadata == moves::IN_DOUBT {
                self.warn_of_replay(partition, committed);
            }
            self.truncates.open(partition, committed);
            self.identities.open(partition, committed);
            // The sink normally commits with metadata, so an offset without any may have been set by a tool.
            let is_moved = committed.offset > 0 && committed.metadata.is_empty();
            if is_moved {
                self.topics.moved.insert(partition.topic.clone());
            }
            // `NO_ROWS` marks an offset before which the topic has had only the reads of an empty table.
            let has_rows = committed.offset > 0 && !committed.metadata.ends_with(NO_ROWS);
            if has_rows {
                self.topics.written.insert(partition.topic.clone());
            }
        }
        Ok(())
    }

    async fn put(&mut self, batch: &[SinkRecord]) -> Result<()> {
        // An empty batch comes when the time of `wake_after` has passed. While records wait for other partitions, that
        // is the time of their next check, which comes long before `IDLE_MOVE_TIMEOUT`. Otherwise the deletes have
        // waited long enough.
        let move_timeout = match batch {
            [] if self.is_waiting() => IDLE_MOVE_TIMEOUT,
            [] => Duration::ZERO,
            _ => MOVE_TIMEOUT,
        };
        if !batch.is_empty() {
            self.last_batch = Instant::now();
        }

        // Nothing may come between the attempts at an unfinished batch.
        if self.is_waiting() && self.applied.is_empty() && (batch.is_empty() || Instant::now() >= self.next_check) {
            // The boxes keep the futures of these rare paths out of the future of every `put`.
            Box::pin(self.check()).await?;
        }

        // The records that were held behind a finished truncate come before the batch, and are kept if they fail.
        let released = std::mem::take(&mut self.truncates.released);
        if !released.is_empty()
            && let Err(error) = Box::pin(self.accept(&released, MOVE_TIMEOUT)).await
        {
            self.truncates.released = released;
            return Err(error);
        }
        self.accept(batch, move_timeout).await?;
        if !self.is_waiting() {
            self.stall.succeeded();
        }
        Ok(())
    }

    async fn flush(&mut self, mut consumed: SinkOffsets) -> Result<SinkOffsets> {
        // Each offset stays before its partition's waiting deletes. In reverse order, the earliest one wins.
        for (SinkRecord { origin, .. }, _) in self.waiting.iter().rev() {
            consumed.insert(origin.partition.clone(), CommittedOffset::new(origin.offset));
        }
        let mut safe = self.limit(consumed);
        // The finished transactions of a failed batch must not be repeated, so their offsets take precedence.
        safe.extend(self.limit_applied());
        Ok(safe)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.waiting.retain(|(record, _)| !partitions.contains(&record.origin.partition));
        self.applied.retain(|partition, _| !partitions.contains(partition));
        self.in_doubt.retain(|partition| !partitions.contains(partition));
        self.conflicts.close(partitions);
        self.truncates.close(partitions);
        self.reuse.close(partitions);
        if !self.is_waiting() {
            self.stall.succeeded();
        }
        Ok(())
    }

    fn paused(&self) -> Vec<TopicPartition> {
        // The partitions that are held at a truncate, and those that have reached the limit on waiting conflicts.
        self.truncates.held.keys().cloned().chain(self.conflicts.full_partitions()).collect()
    }

    fn takes_read_ends(&self) -> bool {
        true
    }

    fn wake_after(&self) -> Option<Duration> {
        if self.is_waiting() {
            return Some(self.next_check.saturating_duration_since(Instant::now()));
        }
        // The worker asks again after each commit, which must not restart the timeout.
        (!self.waiting.is_empty()).then(|| IDLE_MOVE_TIMEOUT.saturating_sub(self.last_batch.elapsed()))
    }
}

impl SqlSinkTask {
    pub(super) fn new(context: TaskContext, settings: Settings) -> SqlSinkTask {
        SqlSinkTask {
            stall: settings.warnings.retrying("apply a change that depends on another partition"),
            context,
            settings,
            session: None,
            skipped: 0,
            topics: Topics::default(),
            waiting: Vec::new(),
            applied: SinkOffsets::new(),
            conflicts: Conflicts::default(),
            in_doubt: Vec::new(),
            truncates: Truncates::default(),
            reuse: Reuse::default(),
            identities: Identities::default(),
            last_reads: serde_json::Map::new(),
            last_batch: Instant::now(),
            next_check: Instant::now(),
        }
    }

    /// Whether records wait for other partitions.
    fn is_waiting(&self) -> bool {
        !self.conflicts.is_empty() || !self.truncates.held.is_empty() || !self.truncates.released.is_empty()
    }

    /// Keeps offsets before the records that wait for other partitions.
    /// It also adds the metadata that identifies each topic's table.
    fn limit(&self, offsets: SinkOffsets) -> SinkOffsets {
        let mut offsets = self.limit_by_conflicts(offsets);
        self.truncates.limit(&mut offsets);
        self.identities.stamp(&mut offsets, &self.settings);
        offsets
    }

    /// The offsets that are safe to commit for an unfinished batch. The records that a truncate has released can be
    /// among the applied ones, so they do not limit these.
    fn limit_applied(&self) -> SinkOffsets {
        let mut offsets = self.limit_by_conflicts(self.applied.clone());
        self.identities.stamp(&mut offsets, &self.settings);
        offsets
    }

    /// Lowers each offset to its partition's first waiting conflict, and marks it if a restart from there would repeat
    /// a move.
    fn limit_by_conflicts(&self, mut offsets: SinkOffsets) -> SinkOffsets {
        for conflict in self.conflicts.iter() {
            let partition = &conflict.record.origin.partition;
            if let Some(next) = offsets.get_mut(partition).filter(|offset| offset.offset >= conflict.offset) {
                *next = CommittedOffset::new(conflict.offset);
                if self.in_doubt.contains(partition) {
                    next.metadata = moves::IN_DOUBT.to_owned();
                }
            }
        }
        offsets
    }

    /// Takes the session, or opens one. The caller puts it back only after a success, so an error closes the
    /// connection.
    async fn take_session(&mut self) -> Result<Session> {
        match self.session.take() {
            Some(session) => Ok(session),
            None => Session::open(&self.context.connector).await,
        }
    }

    /// Writes the records of each partition up to a truncate that the other partitions have too, and holds the rest.
    /// `move_timeout` is how long the delete of a key update may wait for its create.
    async fn accept(&mut self, records: &[SinkRecord], move_timeout: Duration) -> Result<()> {
        let [now, later] = self.truncates.split(records, &self.settings, &*self.context.host).await?;
        for attempt in 1.. {
            match self.write(&now, &later, move_timeout).await {
                // Another task or a later record has replaced the key or renamed a column. A new session sees that.
                Err(error) if is_altered_table(&error) && attempt < MAX_ATTEMPTS => {}
                outcome => {
                    outcome?;
                    break;
                }
            }
        }
        // Another task may apply this truncate or end. That can empty the table, and drop the side tables with the
        // notes of a read.
        for record in later.iter().filter(|record| is_truncate(&record.record) || end_of(record).is_some()) {
            if let Some(session) = &mut self.session {
                session.sides.forget();
            }
            self.identities.expect_truncate(&record.origin.partition.topic);
        }
        self.truncates.hold(&later);
        Ok(())
    }

    /// Writes the waiting deletes and the records of `batch`, in one transaction or several. `later` has the records of
    /// the batch that are held behind a truncate. `session.commit` commits in the database, and `host.commit` commits
    /// the consumer's offsets.
    async fn write(&mut self, batch: &[&SinkRecord], later: &[&SinkRecord], move_timeout: Duration) -> Result<()> {
        // An earlier attempt has applied a part of this batch, and may have failed to commit its offsets.
        if !self.applied.is_empty() {
            self.context.host.commit(self.limit_applied()).await?;
        }

        // A record is due unless such an attempt has applied it.
        let is_due = |record: &SinkRecord| {
            self.applied.get(&record.origin.partition).is_none_or(|next| record.origin.offset >= next.offset)
        };
        self.waiting.retain(|(record, _)| is_due(record));
        let waiting = self.waiting.clone();
        let due = batch.iter().copied().filter(|record| is_due(record));
        let records: Vec<&SinkRecord> = waiting.iter().map(|(record, _)| record).chain(due).collect();
        if records.is_empty() {
            self.applied.clear();
            return Ok(());
        }

        // The waiting deletes come first in `records`, and keep their times of arrival.
        let arrival = |index: usize| waiting.get(index).map_or_else(Instant::now, |(_, time)| *time);
        // A delete waits only for a move, which needs a sink that applies deletes and changes existing rows.
        let can_wait = self.settings.deletes == Deletes::Apply && self.settings.action != Action::Insert;
        // `find` pairs the deletes and creates of key updates. `moves.waiting` has the positions of the deletes whose
        // create has not arrived.
        let mut moves = moves::find(&records);
        // A delete stops waiting at its timeout, or if a truncate follows it. It is then applied as an ordinary delete.
        moves.waiting.retain(|index| {
            let is_before_truncate =
                later.iter().any(|record| record.origin.partition == records[*index].origin.partition);
            can_wait && !is_before_truncate && arrival(*index).elapsed() < move_timeout
        });

        let mut session = self.take_session().await?;
        // `prepare` turns the records into operations, each with its record's position as `index`. `skipped` has the
        // positions of the records that the configuration skips, and `rejected` those of invalid ones, with their
        // errors.
        let mut rejected = Rejected::new();
        let (mut operations, skipped) = session
            .prepare(&records, &moves, &self.settings, &*self.context.host, &mut self.topics, &mut rejected)
            .await?;
        // The records of a new read are first noted in a side table, an extra table of the sink's in the same database.
        // So the read's end knows which rows to keep.
        if records.iter().any(|record| part_of(record).is_some()) {
            let Session { database, sides, .. } = &mut session;
            Box::pin(sides.note(&mut **database, &mut operations, &records, &self.settings, &mut rejected)).await?;
        }
        // With `pk.mode=kafka`, this fails if a recreated topic reuses offsets and would overwrite other rows.
        if self.settings.checks_reuse {
            self.reuse.check(&mut *session.database, &operations, &records, self.settings.dialect).await?;
        }

        let topic = |operation: &Operation| &records[operation.index].origin.partition.topic;
        let firsts = Vec::from_iter(
            operations.chunk_by(|first, second| topic(first) == topic(second)).map(|of_topic| &of_topic[0]),
        );
        // A batch can alternate between topics, so `firsts` can repeat one. Each topic's table is checked only once,
        // for whether someone has replaced it.
        let mut tables = BTreeMap::new();
        for first in &firsts {
            tables.insert(topic(first), &first.table);
        }
        for (topic, table) in &tables {
            self.identities.check(topic, table, &mut *session.database, &self.settings).await?;
        }

        // Each pass is one transaction, for the records from `start` to `end`. Moves get transactions of their own.
        let mut rest = &operations[..];
        let mut start = 0;
        while start < records.len() {
            let (current, remaining) = rest.split_at(moves::transaction_length(rest));
            let end = remaining.first().map_or(records.len(), |next| next.index);
            let has_moves = current.first().is_some_and(moves::is_move);
            // The clone replaces the task's conflicts only if the transaction commits.
            let mut conflicts = self.conflicts.clone();
            // This begins the transaction and leaves it open. `unmatched` has the positions of the records that found
            // no row to update.
            let unmatched = session.write(current, &records, &self.settings, &mut conflicts, &mut rejected).await?;
            if has_moves {
                self.note_moves(current, &records);
            }

            // Plain inserts overwrite nothing, so they need no check that the task still owns its partitions.
            let replaces_rows = self.settings.action != Action::Insert
                || self.settings.deletes == Deletes::Apply
                || current.iter().any(|operation| operation.action == Action::Truncate);
            if has_moves || replaces_rows {
                // This commits the offsets before this transaction, and fails if the task has lost its partitions. The
                // rows are locked now, so such a task cannot overwrite what the new owner writes.
                self.context.host.commit(self.limit(moves.offsets(&records, start))).await?;
            }

            // `reject` fails unless the worker tolerates errors. It precedes the database's commit, because a task that
            // fails here restarts before this transaction's records, and would write them twice.
            rejected.sort_by_key(|(index, _)| *index);
            for (index, error) in rejected.drain(..rejected.partition_point(|(index, _)| *index < end)) {
                // Someone may have changed a column's type, so the next batch reads the tables again.
                session.tables.forget();
                let record = records[index];
                // `Part::Due` says that a new read will send this row again.
                if part_of(record) == Some(Part::Due) && self.settings.follows_reads(has_key(record)) {
                    self.context.host.skip(record, "it does not fit, and the connector reads its table again");
                    let message = "the sink has skipped a change that does not fit. The read of its table that the \
                        connector has announced replaces it";
                    self.settings.warnings.copy_differs(
                        &format!("{} (skipped)", record.origin.partition.topic),
                        None,
                        message,
                    );
                } else {
                    self.context.host.reject(record, error).await?;
                }
            }

            session.commit().await?;
            self.set_conflicts(conflicts);
            let skipped: Vec<usize> = skipped.iter().copied().filter(|index| (start..end).contains(index)).collect();
            self.report(&records, current, &skipped, &unmatched);
            if !skipped.is_empty() {
                self.skipped += skipped.len();
                self.context.host.set_detail("skipped_events", self.skipped.into());
            }

            // A retry must not repeat this transaction if it has moves, or if a later one of the batch fails.
            if has_moves || !remaining.is_empty() {
                self.applied.extend(moves.offsets(&records, end));
                self.context.host.commit(self.limit_applied()).await?;
            }
            rest = remaining;
            start = end;
        }

        // The tables' sizes after the write let the next `identities.check` notice that someone else has removed rows.
        let has_removed =
            operations.iter().any(|operation| matches!(operation.action, Action::Delete | Action::Truncate));
        for (topic, table) in &tables {
            self.identities.measure(topic, table, has_removed, &mut *session.database, self.settings.dialect).await;
        }
        self.topics.written.extend(firsts.iter().map(|first| topic(first).clone()));
        self.session = Some(session);
        self.waiting = moves.waiting.iter().map(|index| (records[*index].clone(), arrival(*index))).collect();
        self.applied.clear();
        Ok(())
    }

    /// Notes the partitions whose offsets stay before a conflict although they have a move, which a restart would
    /// repeat.
    fn note_moves(&mut self, moves: &[Operation], records: &[&SinkRecord]) {
        for partition in moves.iter().map(|operation| &records[operation.index].origin.partition) {
            if !self.in_doubt.contains(partition) && has_conflict(&self.conflicts, partition) {
                self.in_doubt.push(partition.clone());
            }
        }
    }

    /// Takes the conflicts of a committed transaction. A partition without any can commit beyond its moves again.
    fn set_conflicts(&mut self, conflicts: Conflicts) {
        self.in_doubt.retain(|partition| has_conflict(&conflicts, partition));
        self.conflicts = conflicts;
    }

    /// Continues the records that wait for other partitions, and reports a long wait.
    async fn check(&mut self) -> Result<()> {
        let start = Instant::now();
        if !self.conflicts.is_empty() {
            self.retry_conflicts().await?;
        }
        // One step can make the next one possible.
        while self.advance_truncates().await? {}

        let conflicts = self.conflicts.iter().map(|conflict| (conflict.since, &conflict.record, Some(&conflict.error)));
        let truncates = self.truncates.held.values().map(|held| (held.since, &held.records[0], held.error.as_ref()));
        // A wait with an error is reported first, because it names a cause.
        let oldest = conflicts.chain(truncates).min_by_key(|(since, _, error)| (error.is_none(), *since));
        let waited = oldest.map_or(Duration::ZERO, |(since, ..)| since.elapsed());
        match oldest.filter(|_| waited >= ROUTINE_WAIT) {
            Some((_, SinkRecord { origin, .. }, Some(error))) => self.stall.failed(format_args!(
                "the change in {} at offset {} waits for a change of another row: {error}. If all tasks have caught up, \
                 correct that row in the copy, or remove the constraint there",
                origin.partition, origin.offset
            )),
            Some((_, record @ SinkRecord { origin, .. }, None)) if end_of(record).is_some() => self.stall.failed(format_args!(
                "the end of a new read in {} at offset {} waits until each partition has reached it; check the other tasks. \
                 If a partition has lost it, as to retention, take another snapshot of the source table with --replace",
                origin.partition, origin.offset
            )),
            Some((_, SinkRecord { origin, .. }, None)) => self.stall.failed(format_args!(
                "the truncate in {} at offset {} waits until each partition has reached it; check the other tasks. If \
                 partitions were added, it continues when the sink finds them, within `metadata.max.age.ms` or at a \
                 restart of its tasks. A partition whose offset was moved past it never reaches it. {SKIP_REMEDY}",
                origin.partition, origin.offset
            )),
            None => self.stall.succeeded(),
        }

        // The checks become less frequent as the wait grows.
        let pause = (waited / 4).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL).max(start.elapsed() * PAUSE_FACTOR);
        self.next_check = Instant::now() + pause;
        Ok(())
    }

    /// Tries the waiting changes again. If none succeeds, it deletes the outdated rows of those that have waited long,
    /// which ends a cycle of exchanged unique values.
    async fn retry_conflicts(&mut self) -> Result<()> {
        let before = self.conflicts.clone();
        let mut conflicts = self.conflicts.clone();
        let records = Vec::from_iter(before.iter().map(|conflict| &conflict.record));
        let operations = Vec::from_iter(
            before.iter().zip(0..).map(|(conflict, index)| Operation { index, ..conflict.operation.clone() }),
        );
        let next = |record: &&SinkRecord| (record.origin.partition.clone(), CommittedOffset::new(record.origin.offset));
        // Committing these offsets stops a task that has lost its partitions.
        let fence = self.limit(records.iter().map(next).collect());

        let mut session = self.take_session().await?;
        let mut rejected = Rejected::new();
        let unmatched = session.write(&operations, &records, &self.settings, &mut conflicts, &mut rejected).await?;

        let has_progressed = conflicts.iter().count() < records.len();
        // Without progress the transaction changes nothing, so it needs no fence.
        if has_progressed {
            self.context.host.commit(fence.clone()).await?;
        }
        for (index, error) in rejected {
            self.context.host.reject(records[index], error).await?;
        }

        session.commit().await?;
        // No record is skipped here, hence the empty list.
        self.report(&records, &operations, &[], &unmatched);
        self.set_conflicts(conflicts.clone());

        // `vacate` returns the deletes of the outdated rows, each only once.
        let deletes = if has_progressed { Vec::new() } else { conflicts.vacate() };
        if !deletes.is_empty() {
            session.vacate(deletes, &self.settings).await?;
            self.context.host.commit(fence).await?;
            session.commit().await?;
            self.set_conflicts(conflicts);
        }
        self.session = Some(session);
        Ok(())
    }

    /// Reports a partition that starts at an offset after which moves may have been applied already.
    fn warn_of_replay(&self, partition: &TopicPartition, mark: &CommittedOffset) {
        let message = format!(
            "the key updates in the batch from offset {} may be applied twice, which can give a row another row's \
             TOAST value; compare these rows with the source, and set REPLICA IDENTITY FULL there",
            mark.offset
        );
        self.settings.warnings.copy_differs(
            &format!("{}-{} (replayed)", partition.topic, partition.partition),
            None,
            message,
        );
    }

    /// Reports the records of a committed batch that changed nothing, or whose rows lack a value.
    /// `skipped` and `unmatched` have positions in `records`. The latter are those whose update or patch has found no
    /// row.
    fn report(&self, records: &[&SinkRecord], operations: &[Operation], skipped: &[usize], unmatched: &[usize]) {
        let Self { context, settings, .. } = self;
        for record in skipped.iter().map(|index| records[*index]) {
            // The end of the announced read removes the rows, or reports why it cannot.
            let awaits_read =
                part_of(record) == Some(Part::Due) && settings.follows_reads(settings.key_mode != KeyMode::None);
            if is_truncate(&record.record) && !awaits_read {
                let message = "a truncate was skipped, so the table keeps its rows; set `truncate.enabled=true`, empty the \
                    table, and take a snapshot of its source";
                let key = format!("{} (truncate)", record.origin.partition.topic);
                // A sink that skips deletes is meant to keep the rows.
                match settings.deletes {
                    Deletes::Skip => settings.warnings.copy_differs(&key, None, message),
                    Deletes::Apply | Deletes::Reject => settings.warnings.stop_at_difference(&key, message),
                }
            }
            // `awaits_key` is true if the record has no key, and `auto.repair` reads its table again once that has one.
            // With `delete.enabled=true`, a skipped tombstone only repeats the delete event before it, and is not
            // reported.
            if awaits_key(record, settings) {
                context.host.skip(record, "its table has no key");
            } else if !(record.record.value.value.is_null() && settings.deletes == Deletes::Apply) {
                context.host.skip(record, "it is a message, or `delete.enabled` or `truncate.enabled` is false");
            }
        }

        for operation in operations {
            let record = records[operation.index];
            let is_unmatched = unmatched.binary_search(&operation.index).is_ok();
            // A patch is an update without the large values (TOAST) that PostgreSQL has omitted. If it finds no row, it
            // inserts one that lacks them, as an incomplete insert does.
            if is_unmatched && operation.action == Action::Update {
                context.host.skip(record, "no row has its key, and `insert.mode` is `update`");
            } else if is_unmatched || operation.action == Action::Insert && !operation.is_complete {
                let TopicPartition { topic, partition, .. } = &record.origin.partition;
                let offset = record.origin.offset;
                let message = format_args!(
                    "the row of {topic}-{partition} at offset {offset} was inserted without an unchanged TOAST value; \
                     run `vltava connect snapshot CONNECTOR TABLE --replace --wait` for its source. REPLICA IDENTITY FULL \
                     on that table prevents this"
                );
                settings.warnings.copy_differs(&format!("{} (incomplete)", operation.table.quoted_name), None, message);
            }
        }
    }
}

fn has_conflict(conflicts: &Conflicts, partition: &TopicPartition) -> bool {
    conflicts.iter().any(|conflict| conflict.record.origin.partition == *partition)
}
