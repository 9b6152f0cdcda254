//! Binds a statement to its topics, and runs it.
//!
//! A *guard* is a call that is added around an operand, and checks each of its values. A *standing* query runs its
//! statement again after each step of time. A *captured* table is a topic with Debezium's change events.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Statement};

use crate::analysis::{Analysis, Shape};
use crate::columns::{UniqueNames, quoted};
use crate::error::Result;
use crate::guards::{Guards, Place, Report};
use crate::paths::Paths;
use crate::session::Session;
use crate::table::{CLOSED_ENVELOPES, LATEST_SUFFIX, Table};
use crate::topic::Topic;
use crate::{Error, Event, Limits, Position, Type, Value, advice, dialect, functions, sandbox, tokens, virtual_table};

/// SQLite checks the limits after this many of its instructions.
const CHECK_INSTRUCTIONS: i32 = 10_000;
/// Each table costs requests, and a standing query stores its offsets.
const MAX_TABLES: usize = 64;
const UNCHECKED: &str = "the statement is too large or too unusual for its values to be checked, so text that is no \
    number may count as 0; simplify it";

/// Finds the mistakes in a statement that show without its topics.
pub(crate) fn check_syntax(text: &str) -> Result<()> {
    advice::check_text(text)?;
    let limits = Limits::default();
    // `translated` rewrites `try_cast` into syntax that SQLite can parse.
    match sandbox::open(&limits).and_then(|connection| connection.prepare(&dialect::translated(text)).map(drop)) {
        // The tables and some functions are added when the query runs, so there are no tables to suggest columns from.
        Err(error) if !advice::message(&error).starts_with("no such ") => Err(advice::explain(&error, &limits, &[])),
        _ => Ok(()),
    }
}

/// One statement with its SQLite connection and its tables.
pub(crate) struct Engine {
    /// What all parts of the query share: its options, its limits, and the channel for its events and warnings.
    session: Arc<Session>,
    connection: Connection,
    /// The statement as the user has written it, and as SQLite can parse it.
    written: String,
    text: String,
    /// What runs, if the statement needs guards.
    guarded: Option<(String, Arc<Guards>)>,
    /// What the analysis knows of each column of the result. It is empty if the columns are not known.
    shapes: Vec<Shape>,
    pub(crate) tables: Vec<Arc<Table>>,
    /// Whether binding has failed for a column that a topic without records may get later.
    pub(crate) lacks_records: bool,
    /// A standing query gets the records behind an open transaction later.
    pub(crate) is_standing: bool,
}

impl Engine {
    /// Opens a read-only connection with the added functions. The statement has no tables before `bind`.
    pub(crate) fn new(session: &Arc<Session>, text: String) -> Result<Engine> {
        advice::check_text(&text)?;
        // The code that reads records uses these hints: whether the statement may divide, and which words may name a
        // field.
        session.divides.store(text.contains('/'), Relaxed);
        let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
        *session.words.lock() = words.map(str::to_ascii_lowercase).collect();

        let open = || {
            let mut connection = sandbox::open(&session.options.limits)?;
            functions::register(&connection, session)?;
            let session = session.clone();
            // SQLite interrupts the statement if the handler returns true. `fail` keeps the error, of which SQLite
            // would pass on nothing.
            let must_stop = move || session.check().map_err(|error| session.fail(error)).is_err();
            connection.progress_handler(CHECK_INSTRUCTIONS, Some(must_stop))?;
            Ok(connection)
        };
        let connection = open().map_err(|error| advice::explain(&error, &session.options.limits, &[]))?;
        Ok(Engine {
            session: session.clone(),
            connection,
            text: dialect::translated(&text),
            written: text,
            guarded: None,
            shapes: Vec::new(),
            tables: Vec::new(),
            lacks_records: false,
            is_standing: false,
        })
    }

    /// Opens each table that SQLite reports as missing, until it accepts the statement.
    /// `position` is where an earlier run of a standing query has ended. A new query's has no topics.
    pub(crate) fn bind(&mut self, position: &Position) -> Result<()> {
        loop {
            let error = match self.connection.prepare(&self.text).map(|statement| check_statement(&statement)) {
                Ok(checked) => {
                    checked?;
                    let is_resumed = !position.topics.is_empty();
                    self.analyze(is_resumed)?;
                    return self.check_options();
                }
                Err(error) => error,
            };
            let Some(name) = advice::missing_table(&error) else {
                // `has_values` is false if the sample of records, from which the columns are inferred, had no value.
                let is_any_empty = self.tables.iter().any(|table| !table.has_values);
                let lacks_column = advice::missing_column(&error).is_some();
                self.lacks_records = is_any_empty && lacks_column;
                // A connector without `typed.json` does not unwrap change events or Connect's envelopes, which may be
                // why the column is missing.
                if lacks_column && self.tables.iter().any(|table| table.has_closed_envelopes) {
                    return Err(Error::invalid(format!("{}; {CLOSED_ENVELOPES}", self.explain(&error))));
                }
                return Err(self.explain(&error));
            };
            // SQLite has read `shop.orders` as the table `orders` of a database `shop`, or `a.*` has no table `a`.
            // Such a table is open already, so opening it again would loop forever.
            if self.tables.iter().any(|table| table.name == name) {
                return Err(if name.contains('.') { advice::needs_quotes(&name) } else { self.explain(&error) });
            }
            if self.tables.len() >= MAX_TABLES {
                return Err(Error::invalid(format!("a query can read at most {MAX_TABLES} topics")));
            }

            // The fields that an earlier run has used stay columns, even if the sample of records lacks them.
            let known_fields = position.topics.get(&name).map_or(&[][..], |topic| &topic.fields);
            let mut table = Table::open(&self.session, &name, known_fields)?;
            self.leave_types_to_try_cast(&mut table);
            let table = Arc::new(table);
            self.check_spellings(&table)?;
            virtual_table::register(&self.connection, table.clone()).map_err(|error| self.explain(&error))?;
            self.tables.push(table);
        }
    }

    /// A scan rejects text among numbers before `try_cast` sees it. So a field without a schema that has no other use is
    /// read as text. It keeps its type, which a standing query stores.
    fn leave_types_to_try_cast(&self, table: &mut Table) {
        let tokens = tokens::of(&self.text);
        if table.is_captured || !tokens.iter().any(|token| token.is("try_cast")) {
            return;
        }
        // These are the columns that read a field of the records' values, and that no schema declares.
        for column in table.columns.iter_mut().filter(|column| column.field.is_some() && column.declared.is_none()) {
            let is_scalar = matches!(column.kind, Type::Integer | Type::Real | Type::Text);
            column.is_forced_to_text |= is_scalar && dialect::only_tries_to_cast(&tokens, &column.name);
        }
    }

    /// SQLite ignores the case of names, so it would read one topic for both `orders` and `Orders`.
    fn check_spellings(&self, table: &Table) -> Result<()> {
        let name = &table.name;
        let lower_case = self.text.to_ascii_lowercase();
        let wanted = name.to_ascii_lowercase();
        let spellings = lower_case.match_indices(&wanted).map(|(at, _)| &self.text[at..][..name.len()]);
        // The other spelling is a mistake only if it names a topic too.
        for other in std::collections::BTreeSet::from_iter(spellings).into_iter().filter(|spelling| spelling != name) {
            let topic = other.strip_suffix(LATEST_SUFFIX).unwrap_or(other);
            if matches!(Topic::find(&self.session, topic), Ok(Some(_))) {
                return Err(Error::invalid(format!("one query cannot read both {name} and {other}: SQL ignores case")));
            }
        }
        Ok(())
    }

    /// Reports the errors and warnings that the syntax tree shows, and adds the guards. `is_resumed` is true if a
    /// standing query continues from an earlier run.
    fn analyze(&mut self, is_resumed: bool) -> Result<()> {
        let session = &self.session;
        let topics: Vec<_> = self.tables.iter().map(|table| (table.name.as_str(), &table.columns[..])).collect();
        let mut analysis = Analysis::of(&self.text, &topics, &|| session.check().is_err());
        // The closure stops the analysis at a cancellation or a limit, which then fails the query here.
        session.check()?;
        let names = tokens::names(&self.text);
        // SQLite ignores case, so it may read another field than the one that has exactly the statement's name.
        analysis.errors.extend(self.tables.iter().filter_map(|table| table.misread_field(&names)));

        let options = &session.options;
        // An error is a use that would give a wrong result, such as text in a sum. `tolerates_invalid_values` makes it
        // a warning. `skips_errors` does so only after a restart, which the query must survive even if a field has
        // changed its type since the first start.
        let goes_on = options.tolerates_invalid_values || (is_resumed && options.skips_errors);
        if let Some(message) = analysis.errors.first().filter(|_| !goes_on) {
            return Err(Error::invalid(message));
        }
        // `misreadings` warns of syntax that SQLite accepts with another meaning, by taking a part of it for an alias.
        let warnings = analysis.errors.into_iter().chain(analysis.warnings).chain(dialect::misreadings(&self.text));
        for warning in warnings {
            session.warn(warning)?;
        }
        // The JSON operators record what they find at the statement's JSON paths. Late checks are uses of values, such
        // as sorting by a nested one, that `report_values` can judge only after a run.
        *session.paths.lock() = Paths::new(analysis.paths, analysis.late_checks);
        self.shapes = analysis.shapes;

        // A tolerant query takes null for an invalid value, with a warning, instead of failing.
        let is_tolerant = options.is_tolerant();
        // The analysis is incomplete if it could not add all needed guards. Its `text` is the statement with the
        // guards, or `None` if that is unchanged.
        let mut is_incomplete = analysis.is_incomplete;
        if let Some(text) = analysis.text {
            let guards = Guards::register(&self.connection, analysis.guards, is_tolerant);
            let guards = guards.map_err(|error| self.explain(&error))?;
            // The guards can take a statement beyond SQLite's limits.
            if self.connection.prepare(&text).is_ok() {
                self.guarded = Some((text, guards));
            } else {
                // If a limit or a cancellation has failed the preparation, that is the error.
                session.take_failure().map_or(Ok(()), Err)?;
                is_incomplete = true;
            }
        }
        match (is_incomplete, is_tolerant) {
            (false, _) => Ok(()),
            (true, true) => session.warn(UNCHECKED.to_owned()),
            (true, false) => Err(Error::invalid(format!("{UNCHECKED}, or skip errors to run it without the checks"))),
        }
    }

    /// Warns of options that have no effect, or another one than the user may expect.
    fn check_options(&self) -> Result<()> {
        let options = &self.session.options;
        let columns = || self.tables.iter().flat_map(|table| &table.columns);
        let is_forced =
            |name: &&String| columns().any(|column| column.is_forced_to_text && column.name.eq_ignore_ascii_case(name));
        if let Some(name) = options.text_columns.iter().find(|name| !is_forced(name)) {
            self.session.warn(format!("no table has a field {name} that could be read as text"))?;
        }

        for table in &self.tables {
            let name = &table.name;
            // A filter runs on the record's own JSON, before a value is converted to the type that it stands for.
            let mut converted = table.columns.iter().filter(|column| table.is_captured && column.meaning().is_some());
            let paths = options.filter.paths();
            let is_filtered = |field: &str| paths.iter().any(|path| path.source().rsplit('.').next() == Some(field));
            if let Some(column) = converted.find(|column| column.field.as_deref().is_some_and(is_filtered)) {
                self.session.warn(format!(
                    "a filter sees {0} as {name} has it, where a decimal can be Base64 and a time a number; WHERE sees \
                     the type of {0}",
                    column.name
                ))?;
            }

            // An `@latest` table has the last value of each key. It ignores the start, and cannot restore what was
            // compacted before the end.
            if table.is_latest() && options.from.is_some() {
                self.session.warn(format!("{name} has all keys, also those whose last record is before the start"))?;
            }
            if table.is_latest() && options.to.is_some() {
                self.session.warn(format!("{name} lacks the earlier values that compaction has removed"))?;
            }

            // A compacted topic in a join is probably a lookup table, which a time range would leave incomplete.
            let has_range = self.is_standing || options.from.is_some() || options.to.is_some();
            if has_range && self.tables.len() > 1 && !table.is_latest() && table.topic.is_compacted(&self.session)? {
                let latest = quoted(&format!("{name}{LATEST_SUFFIX}"));
                self.session.warn(format!("{name} has only the keys in the time range; {latest} has all"))?;
            }
            // `held_back` has the partitions whose last stable offset is below their high watermark.
            if !table.topic.held_back.is_empty() && !self.is_standing {
                self.session
                    .warn(format!("{name} has an open transaction, and is read only up to its first record"))?;
            }
        }
        Ok(())
    }

    /// The user's error for one of SQLite's. SQLite passes on only the text of a callback's error, so a failure that a
    /// guard or the session has kept comes first.
    fn explain(&self, error: &rusqlite::Error) -> Error {
        if let Some(report) = self.guarded.as_ref().and_then(|(_, guards)| guards.take_failure()) {
            return Error::invalid(self.with_record(report));
        }
        self.session
            .take_failure()
            .unwrap_or_else(|| advice::explain(error, &self.session.options.limits, &self.tables))
    }

    /// A guard's message, with the position of a record that has its value.
    fn with_record(&self, report: Report) -> String {
        // A place is an expression over one table. Its search is a query for a record that has the value there.
        let search = |place: &Place| {
            let table = self.tables.iter().find(|table| table.name == place.table)?;
            // The search reads only what the scans of this run were limited to.
            let text = place.search(&table.scanned_bounds());
            let position = |row: &rusqlite::Row<'_>| Ok((row.get::<_, i32>(0)?, row.get::<_, i64>(1)?));
            let found = self.connection.query_row(&text, &[(":value", &report.value)], position);
            // The message is right without a record, so it does not matter why a search fails.
            // The failure is taken so that it is not blamed for a later error.
            self.session.take_failure();
            let (partition, offset) = found.ok()?;
            Some(format!(". Such a value is at offset {offset} of {}-{partition}", table.topic.name))
        };
        let record = report.places.iter().find_map(search).unwrap_or_default();
        report.message + &record
    }

    /// Reports what the values of a run have shown.
    /// Those are the JSON paths that no record had, changed schemas, misleading uses of values, and the guards'
    /// warnings.
    fn report_values(&self) -> Result<()> {
        let session = &self.session;
        let (missing, objections) = {
            let paths = session.paths.lock();
            (paths.missing(), paths.objections())
        };
        for (warning, is_missing) in missing {
            match (is_missing, self.is_standing) {
                (true, false) => session.warn(warning)?,
                // A later record may have the path.
                (true, true) => session.warn_of_wait(warning)?,
                // The path exists, which ends an earlier report of a wait for it.
                (false, _) => session.resolve(warning)?,
            }
        }
        self.tables.iter().try_for_each(|table| table.report_schema_changes())?;
        if self.is_standing {
            self.tables.iter().try_for_each(|table| table.report_missing_fields())?;
        }
        for (objection, is_error) in objections {
            if is_error && !session.options.is_tolerant() {
                return Err(Error::invalid(objection));
            }
            session.warn(objection)?;
        }

        let reports = self.guarded.iter().flat_map(|(_, guards)| guards.take_warnings());
        reports.into_iter().try_for_each(|report| session.warn(self.with_record(report)))
    }

    /// Reports the names of the result's columns. Call it after [`Engine::bind`].
    pub(crate) fn prepare(&self) -> Result<Prepared<'_>> {
        let prepare = |text: &str| self.connection.prepare(text).map_err(|error| self.explain(&error));
        // Guards would be part of the names, so these come from the statement without them.
        let mut statement = prepare(&self.text)?;

        let mut unique = UniqueNames::default();
        let written = |name| dialect::written_name(name, &self.text, &self.written);
        let names = statement.column_names().map(|name| unique.add(written(name))).collect();
        // SQLite has no booleans and no JSON, but it reports the declared type of a column that comes unchanged from a
        // table.
        let declared = |column: rusqlite::Column<'_>| {
            [Type::Boolean, Type::Json].into_iter().find(|kind| column.decl_type() == Some(kind.declared()))
        };
        let kinds: Vec<_> = statement.columns().map(declared).collect();
        let is_known = self.shapes.len() == kinds.len();
        let shapes = if is_known { self.shapes.clone() } else { vec![Shape::default(); kinds.len()] };

        if let Some((text, _)) = &self.guarded {
            statement = prepare(text)?;
        }
        self.session.send(Ok(Event::Columns(names)))?;
        self.session.send(Ok(Event::TimeColumns(shapes.iter().map(|shape| shape.is_time_ms).collect())))?;
        Ok(Prepared { engine: self, statement, kinds, shapes })
    }
}

/// Rejects a statement that writes or returns no rows, and any parameter but the bounds of the window.
fn check_statement(statement: &Statement<'_>) -> Result<()> {
    if !statement.readonly() || statement.column_count() == 0 {
        return Err(Error::invalid(advice::ONLY_SELECT));
    }
    for index in 1..=statement.parameter_count() {
        let name = statement.parameter_name(index).unwrap_or("?");
        if ![":start", ":end"].contains(&name) {
            return Err(Error::invalid(format!("there is no parameter {name}; there are only :start and :end")));
        }
    }
    Ok(())
}

pub(crate) struct Prepared<'a> {
    engine: &'a Engine,
    statement: Statement<'a>,
    /// For each column of the result, its type if it comes unchanged from a table and SQLite lacks that type.
    kinds: Vec<Option<Type>>,
    shapes: Vec<Shape>,
}

impl Prepared<'_> {
    /// Reports the rows, and returns their number. `window_ms` has the values of `:start` and `:end`.
    pub(crate) fn run(&mut self, window_ms: Range<i64>) -> Result<u64> {
        let engine = self.engine;
        let session = &engine.session;
        // This resets the run's deadline and counts, and frees what the previous run has indexed.
        session.start_run();
        engine.tables.iter().try_for_each(|table| table.start_run(engine.is_standing))?;
        for index in 1..=self.statement.parameter_count() {
            let is_start = self.statement.parameter_name(index) == Some(":start");
            let bound = if is_start { window_ms.start } else { window_ms.end };
            self.statement.raw_bind_parameter(index, bound).map_err(|error| engine.explain(&error))?;
        }

        let mut count = 0;
        let mut rows = self.statement.raw_query();
        while let Some(row) = rows.next().map_err(|error| engine.explain(&error))? {
            let cells: Vec<ValueRef<'_>> = (0..self.kinds.len()).filter_map(|index| row.get_ref(index).ok()).collect();
            assert_eq!(cells.len(), self.kinds.len(), "a row has every column of its statement");
            let bytes: usize = cells.iter().map(|cell| cell.as_bytes().map_or(0, <[u8]>::len)).sum();
            if bytes as u64 > sandbox::max_value_bytes(&session.options.limits) {
                return Err(advice::too_long(&session.options.limits));
            }
            // SQLite turns an integer that overflows into a double, which gets a warning.
            cells.iter().filter_map(|cell| cell.as_f64().ok()).try_for_each(|real| session.check_magnitude(real))?;

            let columns = cells.into_iter().zip(&self.kinds).zip(&self.shapes);
            session.send_row(columns.map(|((cell, kind), shape)| result(session, cell, *kind, shape)).collect())?;
            count += 1;
        }
        drop(rows);

        engine.report_values()?;
        engine.tables.iter().try_for_each(|table| table.report_skipped())?;
        // A time range applies to every table, so it can empty the one in which a join looks values up.
        if engine.tables.len() > 1 && !engine.is_standing {
            engine.tables.iter().try_for_each(|table| table.warn_if_left_out())?;
        }
        Ok(count)
    }
}

/// Turns a cell into the value that the caller gets, with the booleans and the JSON that SQLite has only as integers
/// and text. `kind` is the column's declared type, if it is one of those two.
/// The digits of a computed number beyond the 15th are only the error of arithmetic with doubles.
fn result(session: &Session, value: ValueRef<'_>, kind: Option<Type>, shape: &Shape) -> Value {
    // A connector without `typed.json` must keep the types that it has always written.
    let restores_types = !session.options.has_untyped_json;
    // A 1 or a 0 from a JSON path is a boolean if the path has had booleans and no numbers so far.
    let is_nested_boolean = || shape.path.as_ref().is_some_and(|path| session.paths.lock().is_boolean(path));
    let is_structure =
        |text: &str| text.starts_with(['{', '[']) && serde_json::from_str::<serde_json::Value>(text).is_ok();
    match (Value::of_sql(value), kind) {
        (Value::Real(real), _) if shape.is_computed => Value::Real(functions::without_noise(real)),
        (Value::Integer(integer @ (0 | 1)), Some(Type::Boolean)) => Value::Boolean(integer == 1),
        // A UNION has the declared types of its first part only, so the text is checked too.
        (Value::Text(text), Some(Type::Json)) if is_structure(&text) => Value::Json(text),
        (Value::Text(text), _) if restores_types && shape.is_json => Value::of_json_text(text),
        (Value::Integer(integer @ (0 | 1)), _) if restores_types && is_nested_boolean() => Value::Boolean(integer == 1),
        (value, _) => value,
    }
}
