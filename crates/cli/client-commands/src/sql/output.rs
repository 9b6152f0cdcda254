//! Prints a query's rows as a table, as JSON or as CSV, and its progress and warnings.

use terminal::exit::Failure;
use terminal::output::{Table, counted};
use topic_sql::{Event, Run, Step, Value};

use super::explain;
use crate::produce_consume::reading::write;

/// A table's columns fit their cells, so a long result is printed as several tables.
const TABLE_ROWS: usize = 1_000;
const TABLE_BYTES: usize = 8 << 20;
/// So is the result of a slow scan. Progress is reported four times a second.
const TABLE_TICKS: u32 = 8;
const BUFFER_BYTES: usize = 64 << 10;
/// A standing query says that it is behind at this delay, or at two steps if that is more.
const BEHIND_MS: i64 = 5_000;
/// The column with the end of a standing query's step. It is the first in a table. In CSV it is the last, so that the
/// statement's columns keep their positions for the programs that read them.
const STEP_COLUMN: &str = ":end";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    Table,
    /// An object on each line.
    Json,
    Csv,
    /// CSV with a byte-order mark, and apostrophes before formulas.
    Spreadsheet,
}

/// The printer of one query. A standing query is one that runs again after each step of time, with `--every`.
pub(super) struct Output {
    form: Form,
    /// The length of a step, if the query is a standing one.
    every_ms: Option<i64>,
    /// How many more rows may be printed. Only a standing query can have a limit.
    rows_left: Option<u64>,
    columns: Vec<String>,
    /// The same for [`Table`], which takes only constant names.
    header: Vec<&'static str>,
    /// For each column, whether a table shows its integers as times.
    times: Vec<bool>,
    /// The rows of the next table, and the first line of the previous one.
    buffered: Vec<Vec<Value>>,
    last_header: String,
    /// The bytes of those rows, and the reports of progress since the first.
    buffered_bytes: usize,
    buffered_ticks: u32,
    /// The end of the step that is running.
    step_end_ms: Option<i64>,
    adds_step_to_csv: bool,
    /// Whether standard output is a file.
    is_file: bool,
    /// The output that is not written yet.
    text: String,
    has_rows: bool,
    shows_progress: bool,
    /// The delay of the last warning, until the query has caught up.
    reported_behind_ms: Option<i64>,
}

impl Output {
    pub(super) fn new(form: Form, every_ms: Option<i64>, max_rows: Option<u64>) -> Output {
        Output {
            form,
            every_ms,
            rows_left: max_rows,
            columns: Vec::new(),
            header: Vec::new(),
            times: Vec::new(),
            buffered: Vec::new(),
            last_header: String::new(),
            buffered_bytes: 0,
            buffered_ticks: 0,
            step_end_ms: None,
            adds_step_to_csv: false,
            is_file: terminal::output_is_file(),
            text: String::new(),
            has_rows: false,
            shows_progress: false,
            reported_behind_ms: None,
        }
    }

    /// Returns at the end of the result, after the step that reaches the limit on rows, or when standard output has
    /// been closed.
    pub(super) async fn print_all(&mut self, run: &mut Run) -> Result<(), Failure> {
        while let Some(event) = run.next().await.map_err(explain)? {
            // `Event::Step` is the end of a step.
            let is_step = matches!(event, Event::Step(_));
            self.take(event);
            // Text is gathered into large writes, but it is not held back while the query has no further event ready.
            if self.text.len() >= BUFFER_BYTES || (!self.text.is_empty() && run.is_idle()) || is_step {
                let is_open = self.flush().await?;
                if !is_open || (is_step && self.rows_left == Some(0)) {
                    return Ok(());
                }
            }
        }
        self.add_table();
        self.flush().await?;
        if !self.has_rows && self.form == Form::Table {
            self.end_progress();
            terminal::note("no rows");
        }
        Ok(())
    }

    /// Writes the gathered text. Returns false if the reader has closed standard output.
    async fn flush(&mut self) -> Result<bool, Failure> {
        // Rows on a terminal would run into the progress line.
        if !self.text.is_empty() && !self.is_file {
            self.end_progress();
        }
        Ok(write(std::mem::take(&mut self.text).into_bytes()).await?)
    }

    /// Handles one event of the query. Rows and headers are only buffered, until `flush`.
    fn take(&mut self, event: Event) {
        match event {
            // A standing query can report its columns again, which needs no second header.
            Event::Columns(names) if names == self.columns => {}
            Event::Columns(names) => self.start(names),
            Event::TimeColumns(times) => self.times = times,
            Event::Row(_) if self.rows_left == Some(0) => {}
            Event::Row(values) => self.add_row(values),
            Event::Progress { records, offsets } if self.every_ms.is_none() => {
                // A tick is a progress report that arrives while rows wait. Enough of them print those rows early.
                self.buffered_ticks += u32::from(!self.buffered.is_empty());
                if self.buffered_ticks >= TABLE_TICKS {
                    self.add_table();
                }
                self.shows_progress = true;
                terminal::progress(&format!("{records} of about {} records read", offsets.max(records)));
            }
            Event::Warning(text) | Event::Waiting(text) => self.warn(&text),
            Event::Skipped { count, first } => self.warn(&format!("skipped {}; {first}", counted(count, "record"))),
            Event::StepStart(end_ms) => self.step_end_ms = Some(end_ms),
            Event::Step(step) => self.end_step(&step),
            Event::Progress { .. } | Event::Table { .. } | Event::Resolved(_) | Event::Masked { .. } => {}
        }
    }

    /// Begins a result with these columns. In CSV, it adds the header line.
    fn start(&mut self, columns: Vec<String>) {
        let step = self.every_ms.map(|_| STEP_COLUMN);
        // The names are leaked, because a `Table` takes only `'static` ones.
        self.header = step.into_iter().chain(columns.iter().map(|name| &*terminal::visible(name).leak())).collect();
        if self.form == Form::Spreadsheet && self.columns.is_empty() {
            self.text += record_filter::csv::BYTE_ORDER_MARK;
        }
        if matches!(self.form, Form::Csv | Form::Spreadsheet) {
            // A statement that selects `:end` has that column already.
            self.adds_step_to_csv = step.is_some() && !columns.iter().any(|name| name == STEP_COLUMN);
            let names = columns.iter().map(String::as_str).chain(step.filter(|_| self.adds_step_to_csv));
            self.add_csv(&names.map(|name| Value::Text(name.to_owned())).collect::<Vec<_>>());
        }
        self.columns = columns;
    }

    /// Adds a row to the output. For a table, it waits in the buffer until the widths of the columns are decided.
    fn add_row(&mut self, mut values: Vec<Value>) {
        self.has_rows = true;
        self.rows_left = self.rows_left.map(|left| left - 1);
        match self.form {
            Form::Json => {
                self.text += &(terminal::json(topic_sql::json_object(self.columns.iter().zip(&values))) + "\n")
            }
            Form::Csv | Form::Spreadsheet => {
                if self.adds_step_to_csv {
                    let end = self.step_end_ms.map(record_filter::time::format);
                    values.push(end.map_or(Value::Null, Value::Text));
                }
                self.add_csv(&values);
            }
            Form::Table => {
                self.buffered_bytes += values.iter().map(Value::size).sum::<usize>();
                self.buffered.push(values);
                if self.buffered.len() >= TABLE_ROWS || self.buffered_bytes >= TABLE_BYTES {
                    self.add_table();
                }
            }
        }
    }

    fn add_csv(&mut self, values: &[Value]) {
        let cells: Vec<String> = values.iter().map(|value| value.csv(self.form == Form::Spreadsheet).0).collect();
        // `terminal::data` escapes control characters on a terminal, and leaves the text unchanged elsewhere.
        self.text += &terminal::data(&cells.join(","));
        self.text.push('\n');
    }

    /// Formats the buffered rows as a table. The header is left out if the previous table has the same.
    fn add_table(&mut self) {
        if self.buffered.is_empty() {
            return;
        }
        self.buffered_bytes = 0;
        self.buffered_ticks = 0;

        // `display` uses the column's name and `is_time` to show timestamps as times, and returns `None` for a null.
        // The rows of a standing query start with the end of their step.
        let cells = |values: Vec<Value>| {
            let columns = self.columns.iter().zip(&self.times);
            let cells = values.iter().zip(columns).map(|(value, (name, is_time))| value.display(name, *is_time));
            let step = self.step_end_ms.map(record_filter::time::format);
            step.into_iter().chain(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))).collect()
        };
        let rows: Vec<Vec<String>> = self.buffered.drain(..).map(cells).collect();
        let mut table = Table::new(&self.header);
        for row in rows.iter() {
            table.row(row);
        }

        // If the table is wider than the terminal, each row is printed with a line for each column, because a truncated
        // number would be misread. A table with one column would gain nothing from that.
        if self.header.len() > 1 && terminal::width().is_some_and(|width| table.width() > width) {
            // The next table follows these lines, so it needs its header again.
            self.last_header.clear();
            for row in rows.iter() {
                self.add_lines(row);
            }
            return;
        }

        let no_width_limit = None;
        let text = table.text(no_width_limit);
        let (header, rows) = text.split_once('\n').unwrap_or_default();
        self.text += if header == self.last_header { rows } else { &text };
        header.clone_into(&mut self.last_header);
    }

    /// A row with a line for each column.
    fn add_lines(&mut self, row: &[String]) {
        let width = self.header.iter().map(|name| name.chars().count()).max().unwrap_or(0);
        for (name, cell) in self.header.iter().zip(row) {
            self.text += &format!("{name:width$}  {}\n", terminal::visible(cell));
        }
        self.text.push('\n');
    }

    /// Formats the rows of a finished step, and reports when the query falls behind its schedule or has caught up.
    fn end_step(&mut self, step: &Step) {
        // A step without a window has not run the statement, and has only moved the query's position.
        if step.window_ms.is_none() {
            return;
        }
        self.add_table();

        let limit_ms = BEHIND_MS.max(2 * self.every_ms.unwrap_or(0));
        // A delay that has doubled is reported again.
        if step.behind_ms >= self.reported_behind_ms.map_or(limit_ms, |reported_ms| 2 * reported_ms) {
            self.reported_behind_ms = Some(step.behind_ms);
            self.warn(&format!("the query is {} behind", config::units::format_duration(step.behind_ms)));
        } else if step.behind_ms == 0 && self.reported_behind_ms.take().is_some() {
            terminal::note("the query has caught up");
        }
    }

    fn warn(&mut self, text: &str) {
        self.end_progress();
        terminal::warn(&terminal::visible(text));
    }

    pub(super) fn end_progress(&mut self) {
        if std::mem::take(&mut self.shows_progress) {
            terminal::end_progress();
        }
    }
}
