//! A topic as a table: its columns, the offsets that the current run reads, and its uses in the statement.
//!
//! A *run* is one execution of the statement, which a *standing* query repeats after each step of time. An `@latest`
//! table has only the latest value of each key. A *plan* has the columns and the conditions of one use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use formats::Decoder;
use parking_lot::Mutex;
use types::Offset;

use crate::column_ids::ColumnIds;
use crate::columns::{FIRST_FIELD, NEW, TIMESTAMP};
use crate::error::Result;
use crate::fields::Layer;
use crate::join_index::JoinIndex;
use crate::latest::Latest;
use crate::plan::{Bounds, Plan};
use crate::sample::Sample;
use crate::scan::Scan;
use crate::schemas::Schemas;
use crate::session::Session;
use crate::skipped::Skipped;
use crate::steps::Selection;
use crate::topic::{Ranges, Topic};
use crate::{Column, Error, Event, Type, Value, advice};

pub(crate) const LATEST_SUFFIX: &str = "@latest";
/// A standing query warns of a used field that this many records in a row lack.
const MAX_RECORDS_WITHOUT_FIELD: u64 = 1_000;
pub(crate) const CLOSED_ENVELOPES: &str = "without `typed.json=true`, the connector does not open change events or \
    Connect's envelope, so it lacks their columns, and reads their decimals and times as they are encoded";

pub(crate) struct Table {
    pub(crate) session: Arc<Session>,
    /// Its name in SQL.
    pub(crate) name: String,
    /// The topic when the table was opened.
    pub(crate) topic: Topic,
    pub(crate) columns: Vec<Column>,
    /// Whether the sample had a value, and why one could not be decoded.
    pub(crate) has_values: bool,
    pub(crate) decoding_failure: Option<String>,
    /// For each layer, the position of each field's column. The outer layer has the members of the value. The inner one
    /// has the columns of a captured table, and a payload's members that are named like those of its envelope.
    positions: [BTreeMap<String, usize>; 2],
    pub(crate) schemas: Mutex<Schemas>,
    /// Whether the topic has Debezium's change events.
    pub(crate) is_captured: bool,
    /// The ids of a captured table's columns, with which a renamed or dropped column is recognized.
    pub(crate) column_ids: Option<ColumnIds>,
    /// Whether [`CLOSED_ENVELOPES`] applies.
    pub(crate) has_closed_envelopes: bool,
    pub(crate) decoder: Option<Decoder>,
    /// `None` unless it is an `@latest` table.
    pub(crate) latest: Option<Mutex<Latest>>,
    pub(crate) state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The id of the topic that the current run reads. A standing query follows a topic that is created again.
    pub(crate) topic_id: String,
    /// The offsets that the current run reads.
    pub(crate) ranges: Ranges,
    /// Which of the records at those offsets are in the window, and which are new.
    pub(crate) selection: Selection,
    /// Each plan that SQLite has considered. It refers to one by its position.
    pub(crate) uses: Vec<Use>,
    pub(crate) skipped: Skipped,
    /// Whether a scan without conditions of its own has found no record in the time range.
    pub(crate) has_empty_scan: bool,
    /// The fields that the sample lacks, and that a warning has named.
    pub(crate) unknown_fields: BTreeSet<String>,
    /// For each used field's column, the number of records since the last scan that has found the field.
    records_without_field: BTreeMap<usize, u64>,
}

/// One use of the table in the statement.
pub(crate) struct Use {
    plan: Arc<Plan>,
    /// The arguments of this run's first scan.
    first_arguments: Option<Vec<Value>>,
    /// `None` until a run has started a second scan. Then it says which arguments have differed between two scans.
    varying: Option<Vec<bool>>,
    /// It has the rows within the bounds of the other arguments.
    index: Option<Arc<JoinIndex>>,
}

/// Where a cursor gets its rows.
pub(crate) enum Rows<'a> {
    Scan(Box<Scan<'a>>),
    Indexed(Arc<JoinIndex>, std::ops::Range<usize>),
}

impl Table {
    /// Looks up the topic, derives its columns from a sample of its records, and reports them to the caller. A field is
    /// a member of the records' values, and gets a column. `known_fields` are those that an earlier run of a standing
    /// query has used. They keep their columns even if the sample lacks them.
    pub(crate) fn open(session: &Arc<Session>, name: &str, known_fields: &[(String, Type)]) -> Result<Table> {
        let topic_name = name.strip_suffix(LATEST_SUFFIX).unwrap_or(name);
        let is_latest = topic_name != name;
        let Some(topic) = Topic::find(session, topic_name)? else {
            return Err(advice::unknown_topic(session, topic_name));
        };

        // The query's options `from` and `to` are offsets or times. `offsets` and `times_ms` each return the limits of
        // their kind, and are otherwise unbounded.
        let offsets = session.options.offsets();
        let within = |range: &std::ops::Range<Offset>| range.start.max(offsets.start)..range.end.min(offsets.end);
        let mut ranges: Ranges = topic.ranges.iter().map(|(partition, range)| (*partition, within(range))).collect();
        // `session.first_ms` is where a standing query starts to read, or 0. `skip_before` moves the start of each
        // range to the first record at or after `first_ms`.
        let first_ms = session.options.times_ms().start.max(session.first_ms.load(Relaxed));
        topic.skip_before(session, &mut ranges, first_ms)?;

        let decoder = session.cluster.registry.clone().map(Decoder::new);
        // An `@latest` table reads the whole topic, wherever the query starts.
        let mut sample =
            Sample::take(session, &topic, if is_latest { &topic.ranges } else { &ranges }, decoder.as_ref())?;
        for (field, kind) in known_fields.iter() {
            sample.add_known(field, *kind);
        }
        let columns = sample.columns(&session.options.text_columns);
        // The columns before `FIRST_FIELD` are those that every table has, such as `_partition`.
        if let Some(reason) = sample.failure.as_ref().filter(|_| columns.len() == FIRST_FIELD) {
            session.warn(format!("{name} has no fields, because its values cannot be decoded: {reason}"))?;
        }
        // The values wrap their rows, as Debezium's change events do, and the query's options keep it from unwrapping
        // them.
        if sample.has_closed_envelopes {
            session.warn(format!("{name}: {CLOSED_ENVELOPES}"))?;
        }
        session.send(Ok(Event::Table { topic: topic_name.to_owned(), is_latest, columns: columns.clone() }))?;

        let mut positions = <[BTreeMap<String, usize>; 2]>::default();
        for (position, column) in columns.iter().enumerate() {
            if let Some(field) = &column.field {
                positions[column.layer as usize].insert(field.clone(), position);
            }
        }
        let latest = is_latest.then(|| Mutex::new(Latest::new(sample.is_captured, decoder.clone())));
        let state = State { topic_id: topic.id.clone(), ranges, ..State::default() };
        Ok(Table {
            session: session.clone(),
            name: name.to_owned(),
            topic,
            has_values: sample.values > 0,
            schemas: sample.schemas,
            is_captured: sample.is_captured,
            // A standing query can meet the first renamed column later, so a table of change events always gets
            // column ids.
            column_ids: sample.column_ids.or_else(|| sample.is_captured.then(ColumnIds::default)),
            has_closed_envelopes: sample.has_closed_envelopes,
            decoding_failure: sample.failure,
            positions,
            columns,
            decoder,
            latest,
            state: Mutex::new(state),
        })
    }

    pub(crate) fn is_latest(&self) -> bool {
        self.latest.is_some()
    }

    /// The position of a field's column.
    #[inline]
    pub(crate) fn position(&self, layer: Layer, field: &str) -> Option<usize> {
        self.positions[layer as usize].get(field).copied()
    }

    /// Stores a plan that SQLite considers, and returns its number. It warns if a used column has the name of a field
    /// that is in another column.
    pub(crate) fn add_plan(&self, plan: Plan) -> Result<usize> {
        // `NEW` is the column `_new`, which is true for the records of the newest step in a standing query's window.
        if self.is_latest() && plan.used.contains(&NEW) {
            return Err(Error::invalid(format!("{} has current values, so it has no _new", self.name)));
        }
        for column in plan.used.iter().map(|position| &self.columns[*position]) {
            // The twin is a field whose column got another name, because it differs from this one only in case, or is
            // inside the envelope whose member this one is.
            let is_twin = |other: &&Column| {
                other.name != column.name
                    && other.field.as_ref().is_some_and(|field| field.eq_ignore_ascii_case(&column.name))
            };
            let Some(Column { name, field: Some(field), layer, .. }) = self.columns.iter().find(is_twin) else {
                continue;
            };
            let table = &self.name;
            self.session.warn(if *layer == column.layer {
                format!("SQL ignores case, so the field {field} of {table} is the column {name}")
            } else {
                format!(
                    "{} of {table} belongs to the envelope; the field {field} inside it is the column {name}",
                    column.name
                )
            })?;
        }
        let mut state = self.state.lock();
        state.uses.push(Use { plan: Arc::new(plan), first_arguments: None, varying: None, index: None });
        Ok(state.uses.len() - 1)
    }

    /// The error for one of a statement's `names` that is exactly that of a field, while SQLite reads another field.
    /// That happens if two fields differ only in case.
    pub(crate) fn misread_field(&self, names: &BTreeSet<String>) -> Option<String> {
        let used: BTreeSet<usize> = self.state.lock().uses.iter().flat_map(|usage| usage.plan.used.clone()).collect();
        for read in used.into_iter().map(|position| &self.columns[position]).filter(|column| column.field.is_some()) {
            for Column { name, field, .. } in self.columns.iter().filter(|column| column.layer == read.layer) {
                let Some(field) = field.as_ref().filter(|field| **field != read.name) else { continue };
                if field.eq_ignore_ascii_case(&read.name) && names.contains(field) {
                    return Some(format!(
                        "SQL ignores case, so {field} would read the field {0} of {1}; write {name} for the field \
                         {field}, and {0} for the other",
                        read.name, self.name
                    ));
                }
            }
        }
        None
    }

    /// The fields that the statement uses, in the form that `open` takes as `known_fields`.
    pub(crate) fn used_fields(&self) -> Vec<(String, Type)> {
        let used: BTreeSet<usize> = self.state.lock().uses.iter().flat_map(|usage| usage.plan.used.clone()).collect();
        used.into_iter()
            .filter_map(|column| Some((self.columns[column].stored_field()?, self.columns[column].kind)))
            .collect()
    }

    /// What the scans of the current run were limited to.
    pub(crate) fn scanned_bounds(&self) -> Vec<Bounds> {
        let bounds = |used: &Use| {
            Some(used.plan.bounds(used.first_arguments.as_ref()?, used.varying.as_deref().unwrap_or_default()))
        };
        self.state.lock().uses.iter().filter_map(bounds).collect()
    }

    pub(crate) fn uses_timestamp(&self) -> bool {
        self.state.lock().uses.iter().any(|usage| usage.plan.used.contains(&TIMESTAMP))
    }

    /// Frees what the previous run has indexed, unless it is an `@latest` table that has not changed. A standing query
    /// has updated such a table for its step.
    pub(crate) fn start_run(&self, is_standing: bool) -> Result<()> {
        let has_changed = match &self.latest {
            None => true,
            Some(latest) => {
                let mut latest = latest.lock();
                if !is_standing {
                    // A query that runs once reads the topic to its end, with no step to stop at.
                    latest.update(&self.session, &self.topic, i64::MAX)?;
                }
                self.state.lock().topic_id.clone_from(&latest.topic_id);
                std::mem::take(&mut latest.has_changed)
            }
        };

        let state = &mut *self.state.lock();
        // The list of skipped records can shrink when a run starts, and the session's memory budget gets the difference
        // back.
        let bytes_before = state.skipped.bytes();
        state.skipped.start_run(&state.topic_id);
        self.session.release(bytes_before - state.skipped.bytes());
        // A use keeps its first arguments only together with its index.
        for used in state.uses.iter_mut().filter(|used| has_changed || used.index.is_none()) {
            used.first_arguments = None;
            self.drop_index(used);
        }
        Ok(())
    }

    fn drop_index(&self, used: &mut Use) {
        self.session.release(used.index.take().map_or(0, |index| index.reserved_bytes));
    }

    /// Notes the end of a scan over `records` new records. `found` says for each used column whether one had its field.
    pub(crate) fn count_missing_fields(&self, found: impl Iterator<Item = (usize, bool)>, records: u64) {
        let counts = &mut self.state.lock().records_without_field;
        for (position, is_found) in found.filter(|(position, _)| *position >= FIRST_FIELD) {
            // If the whole sample has lacked the field, one more record without it is enough for the warning.
            let start = if self.columns[position].is_absent { MAX_RECORDS_WITHOUT_FIELD - 1 } else { 0 };
            let count = counts.entry(position).or_insert(start);
            *count = if is_found { 0 } else { *count + records };
        }
    }

    /// Warns while the recent records lack a used field, and ends that warning when it returns. A producer may rename
    /// or drop a field while a standing query runs, and an alert on it would never fire again.
    pub(crate) fn report_missing_fields(&self) -> Result<()> {
        let counts = self.state.lock().records_without_field.clone();
        for (position, count) in counts {
            let warning = format!(
                "the recent records of {} lack the field {}, so it is null; check whether it was renamed or removed",
                self.name, self.columns[position].name
            );
            // `warn_of_wait` sends a text only once, until `resolve` ends it. `resolve` ignores a text that was not
            // sent.
            if count >= MAX_RECORDS_WITHOUT_FIELD {
                self.session.warn_of_wait(warning)?;
            } else {
                self.session.resolve(warning)?;
            }
        }
        Ok(())
    }

    pub(crate) fn report_schema_changes(&self) -> Result<()> {
        let changes = std::mem::take(&mut self.schemas.lock().changes);
        let topic = &self.topic.name;
        changes.into_iter().try_for_each(|change| self.session.warn(format!("the schema of {topic} {change}")))
    }

    pub(crate) fn report_skipped(&self) -> Result<()> {
        let skipped = self.state.lock().skipped.take_unreported();
        skipped.map_or(Ok(()), |(count, first)| self.session.send(Ok(Event::Skipped { count, first })))
    }

    /// For an `@latest` table, since when an open transaction keeps a step from running.
    pub(crate) fn held_back_since_ms(&self) -> Option<i64> {
        self.latest.as_ref()?.lock().held_back_since_ms()
    }

    /// Warns if the query's time range has left this table empty. A start or an end applies to every table, so it can
    /// empty the one in which a join looks values up.
    pub(crate) fn warn_if_left_out(&self) -> Result<()> {
        let options = &self.session.options;
        let has_range = (options.from.is_some() || options.to.is_some()) && !self.is_latest();
        if !(has_range && self.has_values && self.state.lock().has_empty_scan) {
            return Ok(());
        }
        let name = &self.name;
        self.session.warn(format!(
            "{name} has no records between the start and the end; to limit only one table, put _timestamp in WHERE"
        ))
    }

    /// The rows for one scan by SQLite. The first scan of a use reads the topic. If SQLite scans it again, as for the
    /// inner table of a join, the rows are indexed in memory. `number` is that of the plan, and `arguments` are the
    /// values of its conditions.
    pub(crate) fn rows(&self, number: usize, arguments: Vec<Value>) -> Result<(Arc<Plan>, Rows<'_>)> {
        let mut state = self.state.lock();
        let used = &mut state.uses[number];
        let plan = used.plan.clone();
        let none_ignored: &[bool] = &[];
        // The bounds are the partitions, offsets, times and join values that the arguments select.
        let bounds = plan.bounds(&arguments, none_ignored);

        // The index is limited only by the arguments that have been the same in all scans. A join's values vary from
        // the start. If another one changes, the index lacks rows and must be read again.
        if let Some(first) = &used.first_arguments {
            let varying = used.varying.get_or_insert_with(|| plan.join_arguments());
            let mut is_outdated = false;
            for (position, is_varying) in varying.iter_mut().enumerate().filter(|(_, is_varying)| !**is_varying) {
                *is_varying = first[position] != arguments[position];
                is_outdated |= *is_varying;
            }
            if is_outdated {
                self.drop_index(used);
            }
        } else {
            used.first_arguments = Some(arguments.clone());
        }

        // `varying` is `None` during the first scan, which needs no index. The lock is released before the topic is
        // read.
        let index = match (used.index.clone(), &used.varying) {
            (Some(index), _) => index,
            (None, Some(varying)) => {
                let constant_bounds = plan.bounds(&arguments, varying);
                drop(state);
                let scan = Scan::new(self, plan.clone(), &constant_bounds)?;
                let index = Arc::new(JoinIndex::read(&self.session, &self.name, &plan, scan)?);
                self.state.lock().uses[number].index = Some(index.clone());
                index
            }
            (None, None) => {
                drop(state);
                let scan = Scan::new(self, plan.clone(), &bounds)?;
                return Ok((plan, Rows::Scan(Box::new(scan))));
            }
        };
        let positions = index.find(&bounds);
        Ok((plan, Rows::Indexed(index, positions)))
    }
}

/// Releases the table's memory, because a standing query that binds its statement again keeps its session.
impl Drop for Table {
    fn drop(&mut self) {
        for used in self.state.lock().uses.iter_mut() {
            self.drop_index(used);
        }
        self.session.release(self.state.lock().skipped.bytes());
        self.session.release(self.latest.as_ref().map_or(0, |latest| latest.lock().reserved_bytes));
    }
}
