//! Runs a statement after each step, over the offsets of its window. Those offsets are its only state.
//!
//! A *step* is a period of time, named by its end. It is *due* when the schedule's delay has passed after that. Its
//! *window* is the time that its run reads. *Binding* opens the statement's topics as tables, and finds their columns
//! in a sample. An `@latest` table has the latest value of each key, and no window.

mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use types::Offset;

use crate::engine::Engine;
use crate::error::Result;
use crate::session::Session;
use crate::steps::{Selection, Steps, Times, Window, step_end_ms};
use crate::table::Table;
use crate::topic::{Ranges, Records, Topic};
use crate::{Error, ErrorKind, Event, Schedule, Step, Type, tokens, windows};

/// The offsets of each partition that one search for the end of a step reads.
const SEARCH_OFFSETS: i64 = 5_000;
/// The wait before the next look at a topic whose fields are not known yet. A longer sleep is cut to it too, because
/// the clock may be set meanwhile.
const POLL: Duration = Duration::from_secs(1);

/// A look at the offsets that takes this long, or a restart this long after a step was due, suggests an outage.
const OUTAGE_MS: i64 = 3_000;

/// A new query whose first step has been due for this long was meant to start in the past.
const BACKFILL_MS: i64 = 60_000;

/// A statement that uses the time runs for this many empty windows in a row. More are skipped, with a warning.
const MAX_EMPTY_STEPS: i64 = 10_000;

/// The steps that a position keeps for one table, which its partitions share. The position must fit into one record.
const STORED_STEPS: usize = 1_000;

/// Where a standing query resumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The end of the last step whose rows were reported.
    pub end_ms: i64,
    /// The length of the window at that time.
    pub window_ms: i64,
    /// By the name of the table. A topic that is missing here starts at its first record of the window.
    pub topics: BTreeMap<String, TopicPosition>,
    /// For an alert, the hashes of the keys that the last step has had rows for.
    pub firing: BTreeSet<u64>,
}

/// The part of a [`Position`] for one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicPosition {
    /// The topic's id.
    pub id: String,
    /// By partition.
    pub partitions: BTreeMap<i32, Window>,
    /// The fields that the statement uses. The sample after a restart may lack a rare one.
    pub fields: Vec<(String, Type)>,
}

/// Reports the errors and warnings of the query's start, without reading its window.
pub(crate) fn check(session: &Arc<Session>, text: &str, schedule: &Schedule) -> Result<()> {
    schedule.check().map_err(Error::invalid)?;
    match Standing::new(session, schedule).try_to_bind(text)? {
        (_, Some(warning)) => session.warn_of_wait(warning),
        // Preparing reports the columns of the result, which an alert checks for `_key`.
        (engine, None) => engine.prepare().map(drop),
    }
}

/// Runs the query until it fails or is cancelled. One that waits through outages starts again from its last position.
pub(crate) fn run(session: &Arc<Session>, text: &str, schedule: &Schedule) -> Result<()> {
    schedule.check().map_err(Error::invalid)?;
    let mut schedule = schedule.clone();
    let mut outage = None;
    loop {
        let mut standing = Standing { outage, ..Standing::new(session, &schedule) };
        let Err(error) = run_steps(&mut standing, text).map_err(|error| standing.explain(error));
        let Standing { position, outage: reported, .. } = standing;
        schedule.position = position.or(schedule.position);

        // A query without a position has never reached the cluster, so its address may be wrong.
        let may_wait = session.options.waits_through_outages && schedule.position.is_some();
        if error.kind != ErrorKind::Unavailable || !may_wait {
            return Err(error);
        }
        // An outage keeps its first warning, because only the same text ends the wait later.
        let warning = reported.unwrap_or_else(|| format!("{error}; the query waits, and then runs the missed steps"));
        session.warn_of_wait(warning.clone())?;
        outage = Some(warning);
        session.sleep(POLL)?;
    }
}

/// Binds the statement, and runs one step after the other. It returns only with an error.
fn run_steps(standing: &mut Standing<'_>, text: &str) -> Result<Infallible> {
    let session = standing.session;
    let schedule = standing.schedule;
    let uses_time = windows::uses_time(text);
    // The function `ago` warns if it reaches back further than `max_age_ms`.
    if windows::has_name(&tokens::of(text), "_timestamp") {
        session.max_age_ms.store(schedule.window_ms, Relaxed);
    }

    // The outer loop binds again when a topic that was empty has got records, which tell its columns.
    loop {
        let engine = standing.bind(text)?;
        let mut statement = engine.prepare()?;
        loop {
            let end_ms = standing.end_ms + schedule.every_ms;
            let window_ms = end_ms - schedule.window_ms..end_ms;
            standing.wait_for(end_ms)?;
            if standing.has_first_records(&engine.tables) {
                break;
            }

            // This resets the time limit and the counts for one execution of the statement.
            session.start_run();
            standing.scan_past(end_ms)?;
            // An `@latest` table is brought to its state at the end of the step.
            for table in &engine.tables {
                if let Some(latest) = &table.latest {
                    latest.lock().advance(session, &table.topic, end_ms, end_ms + schedule.delay_ms)?;
                }
            }
            // Each returns true after it has waited, and the same step is then tried again.
            if standing.wait_for_transactions(&engine.tables, end_ms)? || standing.wait_for_backlog(end_ms)? {
                continue;
            }

            let is_empty = standing.select(&engine.tables, &window_ms);
            // `ago` counts back from `now_ms`.
            session.now_ms.store(end_ms, Relaxed);
            session.send(Ok(Event::StepStart(end_ms)))?;
            let rows = statement.run(window_ms.clone())?;
            standing.end_ms = if is_empty && rows == 0 {
                standing.skip_empty_steps(&engine.tables, end_ms, uses_time)?
            } else {
                end_ms
            };
            standing.report(&engine.tables, Some(window_ms))?;
            // The step has run, so the warning of an outage ends. That of a quota ends once no fetch has been throttled
            // for a while.
            standing.outage.take().map_or(Ok(()), |warning| session.resolve(warning))?;
            session.resolve_past_throttle()?;
        }
    }
}

struct Standing<'a> {
    session: &'a Arc<Session>,
    schedule: &'a Schedule,
    resumed: Position,
    /// The end of the last step that has run.
    end_ms: i64,
    /// By the name of the table.
    topics: BTreeMap<String, Followed>,
    /// Whether binding waits for a topic's first record.
    lacks_input: bool,
    /// The last position that was reported.
    position: Option<Position>,
    /// The warning of an outage, until a step has run again.
    outage: Option<String>,
    /// Whether it continues an earlier run, and has not looked up the offsets for a step yet.
    is_resuming: bool,
    /// When the last outage was seen to have ended.
    recovered_ms: Option<i64>,
}

struct Followed {
    topic: Topic,
    /// The time just before the offsets were first looked up for a step. They serve all steps that were due by then.
    seen_at_ms: i64,
    /// The high watermarks at that time which the last stable offsets have not reached yet. They stay fixed, because a
    /// busy producer always has an open transaction.
    awaited: BTreeMap<i32, Offset>,
    /// After a change of its length, a step can start before the stored position. This is its start, with the offsets
    /// from then on. The records before the position are in its window, but are not new.
    split_step: Option<(i64, Ranges)>,
    partitions: BTreeMap<i32, Steps>,
}

impl Followed {
    /// Looks up the offsets again.
    /// A topic that was created again is read from its start, and so is a new partition. A truncated one fails the
    /// query.
    fn refresh(&mut self, session: &Session) -> Result<()> {
        let topic = self.topic.refreshed(session)?;
        if topic.id != self.topic.id {
            warn_of_recreation(session, &topic)?;
            self.partitions.clear();
            self.awaited.clear();
            self.split_step = None;
        }
        for (partition, range) in &topic.ranges {
            let steps = self.partitions.entry(*partition).or_insert_with(|| from_the_start(range));
            if steps.known_end() > range.end {
                let message = format!("{}-{partition} was truncated to before the query's position", topic.name);
                return Err(Error::new(ErrorKind::Deleted, message));
            }
        }

        self.awaited.retain(|partition, end| topic.holds_back(*partition, *end));
        self.topic = topic;
        Ok(())
    }

    /// Whether records of the step may be in or behind an open transaction. Call it after [`Standing::scan_past`].
    fn is_held_back(&self, end_ms: i64, times: Times) -> bool {
        self.awaited.keys().any(|partition| !self.partitions[partition].is_past(end_ms, times))
    }
}

impl<'a> Standing<'a> {
    fn new(session: &'a Arc<Session>, schedule: &'a Schedule) -> Standing<'a> {
        let resumed = schedule.position.as_ref().map(|position| position.end_ms);
        // The steps that are not due yet can still get punctual records, which would be late for any later first step.
        let start_ms = resumed.or(schedule.from_ms).unwrap_or_else(|| session.clock.now_ms() - schedule.delay_ms);
        // This is the start of the first step, which counts as the end of the last one that has run. The clamp leaves
        // room for the arithmetic of times.
        let end_ms = step_end_ms(start_ms.clamp(0, i64::MAX / 2), schedule.every_ms) - schedule.every_ms;
        Standing {
            session,
            schedule,
            resumed: schedule.position.clone().unwrap_or_default(),
            end_ms,
            topics: BTreeMap::new(),
            lacks_input: false,
            position: None,
            outage: None,
            is_resuming: resumed.is_some(),
            recovered_ms: None,
        }
    }

    /// A fetch from a topic that was created again looks like one of deleted records, but a new run can continue.
    /// So this turns such an error into `Unavailable`, after which `run` may start again.
    fn explain(&self, error: Error) -> Error {
        if error.kind != ErrorKind::Deleted {
            return error;
        }
        for Followed { topic, .. } in self.topics.values() {
            match topic.refreshed(self.session) {
                Ok(current) if current.id == topic.id => {}
                Ok(_) => {
                    let message = format!("{} was deleted and created again during a step", topic.name);
                    return Error::new(ErrorKind::Unavailable, message);
                }
                Err(failure) => return failure,
            }
        }
        error
    }

    /// Binds and checks the statement. Returns a warning too if it names a field that an empty topic may still get.
    fn try_to_bind(&self, text: &str) -> Result<(Engine, Option<String>)> {
        let session = self.session;
        session.start_run();
        // Records before `first_ms` do not decide the types of the columns.
        session.first_ms.store(self.window_start_ms(), Relaxed);
        let mut engine = Engine::new(session, text.to_owned())?;
        engine.is_standing = true;
        let warning = match engine.bind(&self.resumed) {
            Ok(()) => None,
            Err(error) if engine.lacks_records => Some(format!("{error}. The query waits for its first record")),
            Err(error) => return Err(error),
        };

        // These checks reject a statement that would repeat rows in overlapping windows, or that asks for records from
        // before its window. `doubt_ages` only warns, for such a bound on a field.
        windows::check_overlap(text, self.schedule).map_err(Error::invalid)?;
        // The timestamps of an `@latest` table can be of any age, so a query that may use them is exempt. Its columns
        // in use are known only after a complete binding.
        if !engine.tables.iter().any(|table| table.is_latest() && (warning.is_some() || table.uses_timestamp())) {
            windows::check_ages(text, self.schedule).map_err(Error::invalid)?;
        }
        if engine.tables.iter().any(|table| !table.is_latest()) {
            windows::doubt_ages(text, self.schedule).into_iter().try_for_each(|doubt| session.warn(doubt))?;
        }
        Ok((engine, warning))
    }

    /// Waits while the statement names a field that a topic without records may still get.
    fn bind(&mut self, text: &str) -> Result<Engine> {
        let session = self.session;
        let mut waiting: Option<String> = None;
        loop {
            let (engine, warning) = self.try_to_bind(text)?;
            // If the reason for the wait has changed, the old warning ends and the new one is reported.
            if warning != waiting {
                waiting.take().map_or(Ok(()), |text| session.resolve(text))?;
                warning.clone().map_or(Ok(()), |text| session.warn_of_wait(text))?;
                waiting = warning;
            }
            self.lacks_input = waiting.is_some();

            // The position is reported at once, so that a restart misses no record that arrives from now on.
            self.skip_to_first_record(&engine.tables)?;
            self.follow(&engine.tables)?;
            self.scan_past(self.end_ms)?;
            let no_window = None;
            self.report(&engine.tables, no_window)?;
            if waiting.is_none() {
                return Ok(engine);
            }
            session.sleep(POLL)?;
        }
    }

    /// Whether a table that was bound without a value has got records, which tell its columns.
    fn has_first_records(&self, tables: &[Arc<Table>]) -> bool {
        let has_changed =
            |table: &Table| self.topics.get(&table.name).is_some_and(|topic| topic.topic.ranges != table.topic.ranges);
        tables.iter().any(|table| !table.has_values && has_changed(table))
    }

    /// A query that starts in 1970 starts at its topics' first record instead, or now.
    fn skip_to_first_record(&mut self, tables: &[Arc<Table>]) -> Result<()> {
        if self.end_ms > 0 || !self.topics.is_empty() {
            return Ok(());
        }
        let mut first_ms = self.session.clock.now_ms();
        for table in tables.iter().filter(|table| !table.is_latest()) {
            first_ms = table.topic.first_time_ms(self.session)?.map_or(first_ms, |time_ms| time_ms.min(first_ms));
        }
        self.end_ms = step_end_ms(first_ms, self.schedule.every_ms) - self.schedule.every_ms;
        Ok(())
    }

    fn times(&self) -> Times {
        let Schedule { every_ms, delay_ms, .. } = *self.schedule;
        Times { every_ms, delay_ms, open_end_ms: self.end_ms + every_ms, now_ms: self.session.clock.now_ms() }
    }

    /// The start of the next step's window.
    fn window_start_ms(&self) -> i64 {
        self.end_ms + self.schedule.every_ms - self.schedule.window_ms
    }

    /// Adds each new table to `self.topics`, with the first offsets of its partitions. They come from the stored
    /// position, or else from the start of the first window. A partition's `Steps` assign its offsets to steps.
    fn follow(&mut self, tables: &[Arc<Table>]) -> Result<()> {
        for table in tables.iter().filter(|table| !table.is_latest()) {
            if let Some(followed) = self.topics.get_mut(&table.name) {
                // This binding may have seen newer offsets than `followed.topic` has, so the next step must look them
                // up again.
                followed.seen_at_ms = i64::MIN;
                continue;
            }
            let topic = table.topic.clone();
            // `topic.ranges` has each partition's offsets, and `skip_before` moves their starts to a time. So `history`
            // reaches from the first record of the first window to the end of each partition.
            let mut history = topic.ranges.clone();
            topic.skip_before(self.session, &mut history, self.window_start_ms())?;

            let stored = self.resumed.topics.get(&table.name);
            let is_recreated = stored.is_some_and(|stored| stored.id != topic.id);
            if is_recreated {
                warn_of_recreation(self.session, &topic)?;
            }
            let mut split_step = None;
            // The steps have another length than before, so the first one starts before the stored position.
            if stored.is_some() && !is_recreated && self.resumed.end_ms > self.end_ms {
                let mut ranges = topic.ranges.clone();
                topic.skip_before(self.session, &mut ranges, self.end_ms)?;
                split_step = Some((self.end_ms, ranges));
            }

            // A new query that starts at the earliest record has asked for no deleted ones, so it gets no warning of
            // them.
            let reads_all = self.schedule.position.is_none() && self.schedule.from_ms == Some(0);
            if stored.is_none() && !reads_all {
                self.warn_of_deleted_history(&topic, &history)?;
            }
            let has_grown = self.schedule.window_ms > self.resumed.window_ms;
            let steps = |(partition, history): (i32, Range<Offset>)| {
                // The cases are a table without a stored position, a stored partition whose window has grown and so
                // starts earlier, any other stored partition, and a partition or topic that is newer than the position.
                let mut steps = match stored.map(|stored| stored.partitions.get(&partition).filter(|_| !is_recreated)) {
                    None => Steps::new(history),
                    Some(Some(window)) if has_grown => {
                        let offsets = window.offsets.start.min(history.start)..window.offsets.end;
                        Steps::resume(Window { offsets, ..window.clone() }, self.resumed.end_ms)
                    }
                    Some(Some(window)) => Steps::resume(window.clone(), self.resumed.end_ms),
                    Some(None) => from_the_start(&topic.ranges[&partition]),
                };
                steps.reads_all = reads_all;
                if stored.is_none() {
                    // `held_back` has the high watermark of each partition with an open transaction. The records
                    // before it also existed before the query, so they cause no warning of a late arrival.
                    steps.held_back_end = topic.held_back.get(&partition).copied().unwrap_or(0);
                }
                (partition, steps)
            };
            let partitions = history.into_iter().map(steps).collect();
            let followed = Followed { topic, seen_at_ms: i64::MIN, awaited: BTreeMap::new(), split_step, partitions };
            self.topics.insert(table.name.clone(), followed);
        }
        Ok(())
    }

    /// Warns if retention may have deleted records of the first steps, which would look like steps without records.
    /// `history` starts at the first window.
    fn warn_of_deleted_history(&self, topic: &Topic, history: &Ranges) -> Result<()> {
        let is_backfill = self.session.clock.now_ms() - self.schedule.next_due_ms(self.end_ms) >= BACKFILL_MS;
        // An older record shows that the window is complete. A partition without any is usually just idle.
        let may_lack_records = |(partition, log): (&i32, &Range<Offset>)| {
            log.start > 0 && history[partition].start == log.start && (is_backfill || !log.is_empty())
        };
        if !topic.ranges.iter().any(may_lack_records) {
            return Ok(());
        }
        self.session.warn(format!(
            "the query starts before the first record that {} still has, so its first steps may lack deleted records",
            topic.name
        ))
    }

    /// Reads each partition until the timestamps show that the step was due, or to its end.
    /// It assigns the records to steps by their timestamps, and warns of those that count in a later step.
    fn scan_past(&mut self, end_ms: i64) -> Result<()> {
        let session = self.session;
        let times = self.times();
        for Followed { topic, partitions, .. } in self.topics.values_mut() {
            loop {
                let unread = |(partition, steps): (&i32, &Steps)| {
                    let range = steps.scanned..topic.ranges.get(partition)?.end.min(steps.scanned + SEARCH_OFFSETS);
                    (!range.is_empty() && !steps.is_past(end_ms, times)).then_some((*partition, range))
                };
                let ranges: Ranges = partitions.iter().filter_map(unread).collect();
                if ranges.is_empty() {
                    break;
                }

                let mut records = Records::new(session, &topic.name, &ranges);
                while let Some(chunk) = records.next_chunk(session)? {
                    for record in chunk {
                        let steps = partitions.entry(record.partition.partition);
                        steps.and_modify(|steps| steps.add(record.offset, record.timestamp_ms, times));
                    }
                }
                if partitions.values().any(|steps| steps.has_late_history) {
                    let name = &topic.name;
                    session.warn(format!(
                        "the timestamps of {name} are out of order by more than the delay, so some records count in a \
                         later step; for the past, group by time_bucket in a query that ends"
                    ))?;
                }
                if partitions.values().any(|steps| steps.has_late_arrival) {
                    let name = &topic.name;
                    session.warn(format!(
                        "records of {name} have arrived after their step had run, and count in a later one; to get \
                         them in time, raise --delay, or a connector's `delay.ms`"
                    ))?;
                }
                // A range can end with offsets that have no record, such as transaction markers.
                for (partition, range) in ranges {
                    partitions.entry(partition).and_modify(|steps| steps.scanned = range.end);
                }
            }
        }
        Ok(())
    }

    /// Gives the tables the offsets of a window. Returns whether it has none.
    /// A *cut* divides a partition's records into those up to a step and the later ones.
    fn select(&self, tables: &[Arc<Table>], window_ms: &Range<i64>) -> bool {
        let mut is_empty = true;
        for table in tables {
            // An `@latest` table is not followed.
            let Some(followed) = self.topics.get(&table.name) else { continue };
            let split = followed.split_step.as_ref().filter(|(start_ms, _)| *start_ms == window_ms.start);
            let mut selection = Selection::default();
            for (partition, steps) in &followed.partitions {
                let mut cuts = steps.cuts(window_ms, self.end_ms);
                // A split step also has the records from its start on that the stored position has passed.
                if let Some(range) = split.and_then(|(_, ranges)| ranges.get(partition)) {
                    cuts.start.boundary = cuts.start.boundary.min(range.start);
                }
                selection.0.insert(*partition, cuts);
            }

            let mut state = table.state.lock();
            state.topic_id.clone_from(&followed.topic.id);
            state.ranges = selection.0.iter().map(|(partition, cuts)| (*partition, cuts.offsets())).collect();
            state.selection = selection;
            is_empty &= state.ranges.values().all(Range::is_empty);
        }
        is_empty
    }

    /// Returns the end of the last step that need not run.
    /// Call it after the step that ends at `end_ms` had neither records nor rows.
    fn skip_empty_steps(&self, tables: &[Arc<Table>], end_ms: i64, uses_time: bool) -> Result<i64> {
        // A new value of an `@latest` table can give an empty window a row.
        let changes = tables.iter().filter_map(|table| table.latest.as_ref()?.lock().next_change_ms());
        let every_ms = self.schedule.every_ms;
        let last_unchanged = changes.map(|time_ms| end_ms.max(step_end_ms(time_ms, every_ms) - every_ms));
        let last_ms = last_unchanged.fold(self.last_empty_step(end_ms), i64::min);
        // A statement that uses the time may have rows even for an empty window, so it runs for each unless they are
        // too many.
        if uses_time && (last_ms - end_ms) / every_ms <= MAX_EMPTY_STEPS {
            return Ok(end_ms);
        }
        if uses_time {
            self.session
                .warn(format!("the query has skipped more than {MAX_EMPTY_STEPS} past steps without records"))?;
        }
        Ok(last_ms)
    }

    /// After an empty window without rows, the following empty ones of the past are skipped. A query that starts a
    /// year ago would otherwise run millions of times.
    /// Returns the end of the last step that is certainly empty.
    fn last_empty_step(&self, end_ms: i64) -> i64 {
        let every_ms = self.schedule.every_ms;
        let all_steps = self.topics.values().flat_map(|followed| followed.partitions.values());
        let next_with_records = all_steps.filter_map(|steps| steps.next_after(end_ms, self.times()));
        // The skip stops at the first step that may have records, that was not due when the offsets were looked up, or
        // for which producers may still deliver records after an outage.
        let next_unseen =
            self.topics.values().map(|followed| step_end_ms(followed.seen_at_ms - self.schedule.delay_ms, every_ms));
        let next_with_backlog = self.backlog_start_ms().map(|start_ms| step_end_ms(start_ms, every_ms));
        next_with_records
            .chain(next_unseen)
            .chain(next_with_backlog)
            .min()
            .map_or(end_ms, |next_ms| end_ms.max(next_ms - every_ms))
    }

    /// Sends the position from which the query would resume, and forgets the steps before the next window. `window_ms`
    /// is that of the step which has just run, or `None` if only the position is new.
    fn report(&mut self, tables: &[Arc<Table>], window_ms: Option<Range<i64>>) -> Result<()> {
        let start_ms = self.window_start_ms();
        let end_ms = self.end_ms;
        let mut position = Position { end_ms, window_ms: self.schedule.window_ms, ..Position::default() };
        // A table that binding has not reached yet keeps its stored position.
        if window_ms.is_none() {
            position.topics = self.resumed.topics.clone();
        }

        for table in tables {
            let stored = position.topics.entry(table.name.clone()).or_default();
            let used_fields = table.used_fields();
            // An incomplete binding knows no used fields, and must not erase the stored ones.
            if !used_fields.is_empty() {
                stored.fields = used_fields;
            }
            let Some(followed) = self.topics.get_mut(&table.name) else { continue };
            stored.id.clone_from(&followed.topic.id);
            stored.partitions.clear();
            let max_steps = STORED_STEPS.div_ceil(followed.partitions.len().max(1));
            for (partition, steps) in &mut followed.partitions {
                steps.forget_until(start_ms);
                stored.partitions.insert(*partition, steps.window(start_ms, end_ms, max_steps));
            }
        }

        let behind_ms = (self.session.clock.now_ms() - self.schedule.next_due_ms(end_ms)).max(0);
        let next_end_ms = end_ms + self.schedule.every_ms;
        let is_held_back =
            window_ms.is_none() && tables.iter().any(|table| self.held_back_since_ms(table, next_end_ms).is_some());

        self.position = Some(position.clone());
        let step = Step { window_ms, behind_ms, is_held_back, lacks_input: self.lacks_input, position };
        self.session.send(Ok(Event::Step(step)))
    }
}

/// All records of a partition that is younger than the query are new.
fn from_the_start(range: &Range<Offset>) -> Steps {
    Steps::new(range.start..range.start)
}

/// Unlike `Session::warn`, it reports the same text each time.
fn warn_of_recreation(session: &Session, topic: &Topic) -> Result<()> {
    let text = format!("{} was deleted and created again; the query reads the new topic from its start", topic.name);
    session.send(Ok(Event::Warning(text)))
}
