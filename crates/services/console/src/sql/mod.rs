//! The SQL page: the editor with its examples, the topics' columns, and a query's result as a table, a chart or a file.
//!
//! The query is in the URL, as the parameter `q`, so the page's link repeats it. It runs with the user's clients, and
//! sees a placeholder (a mask) in the fields that the console's rules hide from that user.

mod chart;
mod examples;
mod export;
mod gaps;
mod run;
mod standing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use askama::Template;
use serde::Serialize;
use tokio::time::Instant;
use topic_sql::{Column, Event, FUNCTIONS, Function, Task, Value};

use self::chart::Picture;
use self::examples::Example;
use self::run::Running;
use self::standing::Existing;
use crate::frame::{Context, Error, Form, Link, Outcome, Route, fmt};

/// The page waits for the result.
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// After its last row, the page reads on for this long, to show an error that would break an export.
const LOOK_AHEAD: Duration = Duration::from_secs(3);
const MAX_ROWS: usize = 1_000;
const MAX_CELL_CHARACTERS: usize = 500;
const MAX_PAGE_BYTES: usize = 4 << 20;
const MAX_LISTED_TOPICS: usize = 500;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sql", show),
        Route::get("/sql/export", export::download),
        Route::get("/create-standing-query", standing::show),
        Route::change("/create-standing-query", standing::submit),
    ]
}

#[derive(Serialize, Template)]
#[template(path = "sql/page.html")]
struct Page {
    #[serde(skip)]
    form: Form,
    /// This page with its query, and the export of the same.
    #[serde(skip)]
    link: Link,
    #[serde(skip)]
    export: Link,
    #[serde(skip)]
    topics: Vec<String>,
    /// The columns of the topics in the query, or of the chosen one.
    tables: BTreeMap<String, Vec<Described>>,
    /// The first of those topics, or else the first of the list, with its example queries.
    examples: Option<(String, Vec<Example>)>,
    /// The standing query whose statement the editor shows.
    standing: Option<Existing>,
    result: Option<ResultTable>,
    error: Option<String>,
    warnings: Vec<String>,
    /// Why the query was slow.
    #[serde(skip)]
    waits: Vec<String>,
    /// By table, the columns in which the query has read a masked value.
    #[serde(skip)]
    masked: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip)]
    picture: Option<Picture>,
}

#[derive(Serialize)]
struct Described {
    name: String,
    kind: &'static str,
    meaning: Option<&'static str>,
}

#[derive(Default, Serialize)]
struct ResultTable {
    columns: Vec<String>,
    rows: Vec<Vec<Cell>>,
    /// False if the page shows only the first rows.
    is_complete: bool,
}

/// In JSON it is text, which keeps every digit.
#[derive(Serialize)]
#[serde(transparent)]
struct Cell {
    text: Option<String>,
    #[serde(skip)]
    number: Option<f64>,
}

impl Cell {
    /// Formats a value, and shortens a long one. `is_time` says that the column's integers are times in milliseconds.
    fn of(mut value: Value, column: &str, is_time: bool) -> Cell {
        if let Value::Bytes(bytes) = &mut value {
            bytes.truncate(MAX_CELL_CHARACTERS);
        }
        let mut text = value.display(column, is_time);
        let number = match value {
            Value::Integer(_) | Value::Real(_) => text.as_ref().and_then(|text| text.parse().ok()),
            _ => None,
        };
        if let Some(text) = &mut text
            && let Some((end, _)) = text.char_indices().nth(MAX_CELL_CHARACTERS)
        {
            text.replace_range(end.., "…");
        }
        Cell { text, number }
    }
}

impl ResultTable {
    /// Whether a column has at least one value that is not null, and all of those are numbers.
    fn is_numeric(&self, column: &usize) -> bool {
        let mut cells = self.rows.iter().map(|row| &row[*column]).filter(|cell| cell.text.is_some()).peekable();
        cells.peek().is_some() && cells.all(|cell| cell.number.is_some())
    }

    fn numeric_columns(&self) -> Vec<bool> {
        (0..self.columns.len()).map(|column| self.is_numeric(&column)).collect()
    }
}

/// Shows the editor, and runs the query in the URL if there is one.
async fn show(context: Context) -> Outcome {
    let mut form = context.form();
    // This reads the query's options from the form, and records their errors in the form.
    let options = run::options(&mut form, TIME_LIMIT);
    // If the topics cannot be listed, `partial` turns the error into a notice on the page.
    let listed = context.partial("The topics", context.admin().list_topics().await).unwrap_or_default();
    let names = listed.into_iter().map(|topic| topic.name).filter(|name| !context.config().is_internal(name));
    let topics = BTreeSet::from_iter(names).into_iter().take(MAX_LISTED_TOPICS).collect();

    // A standing query runs repeatedly over a window of recent records, as a connector or in the demo. These
    // parameters name one whose statement the editor loads.
    let standing = match (context.query("connector"), context.query("demo")) {
        ("", "") => None,
        ("", name) => Some(Existing::of_demo(name)?),
        (name, _) => Some(Existing::of_connector(&context, name).await?),
    };
    let task = match &standing {
        // Without its window, the statement would read the whole topics. So it runs only on request.
        Some(standing) => {
            form.set("q", &standing.text);
            None
        }
        None => choose_task(&mut form),
    };

    // A link to `path` with the form's fields that decide the result, exactly as they were typed.
    let with_query =
        |path| run::FIELDS.into_iter().fold(Link::to(path), |link, field| link.with(field, form.raw(field)));
    let mut page = Page {
        link: with_query("sql"),
        export: with_query("sql/export"),
        form,
        topics,
        tables: BTreeMap::new(),
        examples: None,
        standing,
        result: None,
        error: None,
        warnings: Vec::new(),
        waits: Vec::new(),
        masked: BTreeMap::new(),
        picture: None,
    };

    if let Some(task) = task.filter(|_| page.form.is_valid()) {
        // Queries take turns in a limited number of slots. Other users who wait for this one see it as "a query".
        let outcome = match Running::start(&context, options, task, "a query").await {
            Ok(running) => page.collect(running, &context).await,
            Err(error) => Err(error),
        };
        if let Err(error) = outcome {
            // Some rows of a failed query would look like its result.
            page.result = None;
            page.error = Some(error.message);
        }
    }

    // An empty editor gets examples for the first topic. They are built without its columns, because finding those
    // reads records, which the cluster would record as this user's use of the topic.
    if let Some(topic) = page.topics.first().filter(|_| page.examples.is_none() && page.form.get("q").is_empty()) {
        page.examples = Some((topic.clone(), examples::of(topic, &[])));
    }
    // An export fails at a warning. The user sees the warnings on this page, so its export link accepts them.
    if !page.warnings.is_empty() {
        page.export = page.export.with(export::ACCEPTS_WARNINGS, "true");
    }
    // The notes on a slow query and on masked columns stop no export, so they join the warnings only after that check.
    page.warnings.append(&mut page.waits);
    page.warnings.extend(page.masked.iter().map(|(table, columns)| mask_warning(table, columns)));
    if page.form.get("view") == "chart" {
        page.picture = page.result.as_ref().map(|result| Picture::of(result, page.form.raw("q")));
    }
    // `rejected` renders the same page with the status 422.
    if page.error.is_some() || !page.form.is_valid() {
        context.rejected("SQL", &page)
    } else {
        context.page("SQL", &page)
    }
}

/// A click on a topic replaces the query. The button for a topic's columns keeps it, as a join needs.
/// Returns `None` if there is nothing to run.
fn choose_task(form: &mut Form) -> Option<Task> {
    let described = form.get("columns").to_owned();
    if !described.is_empty() && !form.get("q").is_empty() {
        return Some(Task::Describe(described));
    }

    let chosen = if described.is_empty() { form.get("topic").to_owned() } else { described };
    if !chosen.is_empty() {
        form.set("q", examples::first_records(&chosen));
        form.set("view", "");
    }
    (!form.get("q").is_empty()).then(|| Task::Once(form.raw("q").to_owned()))
}

impl Page {
    /// The list of functions, under two headings.
    fn functions(&self) -> [(&'static str, Vec<&'static Function>); 2] {
        let (aggregates, scalars) = FUNCTIONS.iter().partition(|function| function.is_aggregate);
        [("Aggregates", aggregates), ("Times, text and numbers", scalars)]
    }

    /// An example keeps the page's range and options.
    fn example_link(&self, example: &Example) -> Link {
        self.link.with("q", &example.query).with("view", if example.is_chart { "chart" } else { "" })
    }

    /// Fills the page from the query's events, until the query ends or the page has been full for `LOOK_AHEAD`.
    async fn collect(&mut self, mut running: Running, context: &Context) -> Result<(), Error> {
        let mut bytes = 0;
        let mut is_time_column = Vec::new();
        let mut full_since: Option<Instant> = None;

        while let Some(event) = running.next().await? {
            if full_since.is_some_and(|since| since.elapsed() >= LOOK_AHEAD) {
                if self.form.is_checked("skip_errors") {
                    self.warnings.push("records may have been skipped; only a complete result counts them".to_owned());
                }
                break;
            }
            match (event, &mut self.result) {
                (Event::Table { topic, columns, .. }, _) => {
                    // This adds the user's read of the topic to the cluster's history.
                    context.report_read(&topic);
                    self.examples.get_or_insert_with(|| (topic.clone(), examples::of(&topic, &columns)));
                    self.tables.insert(topic, describe(columns));
                }
                (Event::Columns(columns), result) => {
                    *result = Some(ResultTable { columns, is_complete: true, ..ResultTable::default() })
                }
                (Event::TimeColumns(columns), _) => is_time_column = columns,
                (Event::Row(_), Some(result)) if result.rows.len() >= MAX_ROWS || bytes >= MAX_PAGE_BYTES => {
                    result.is_complete = false;
                    full_since.get_or_insert_with(Instant::now);
                }
                (Event::Row(values), Some(result)) => {
                    let cells = values.into_iter().zip(result.columns.iter().zip(&is_time_column));
                    let row: Vec<Cell> =
                        cells.map(|(value, (name, is_time))| Cell::of(value, name, *is_time)).collect();
                    bytes += row
                        .iter()
                        .map(|cell| size_of::<Cell>() + cell.text.as_ref().map_or(0, String::len))
                        .sum::<usize>();
                    result.rows.push(row);
                }
                (Event::Warning(text), _) => self.warnings.push(text),
                (Event::Waiting(text), _) => self.waits.push(text),
                (Event::Masked { table, column }, _) => _ = self.masked.entry(table).or_default().insert(column),
                (Event::Skipped { count, first }, _) => {
                    self.warnings.push(format!("skipped {}; {first}", fmt::plural(count, "record")));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn mask_warning(table: &str, columns: &BTreeSet<String>) -> String {
    let columns = Vec::from_iter(columns.iter().map(String::as_str)).join(", ");
    format!(
        "{table} has masked values in {columns}; the query sees {} instead, so conditions, joins, groups and totals \
         over those values do not show the real data",
        config::secrets::MASK
    )
}

/// The columns of the values' fields come first, because a user looks for those. Every table has the other ones.
fn describe(columns: Vec<Column>) -> Vec<Described> {
    let (fields, common): (Vec<_>, Vec<_>) = columns.into_iter().partition(|column| column.field.is_some());
    // `_new` marks the newest step of a standing query's window, and is not listed.
    let shown = fields.into_iter().chain(common).filter(|column| column.name != "_new");
    shown.map(|column| Described { kind: column.kind.name(), meaning: column.meaning(), name: column.name }).collect()
}
