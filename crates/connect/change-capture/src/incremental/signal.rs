//! Debezium's signals, and the tables that they select.

use connect_api::{Config, Error, Pattern, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::routes::Routes;
use super::{Job, repairs_itself};

/// A signal as it arrives on any channel.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Signal {
    #[serde(default)]
    pub id: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// An object, or the JSON text of one.
    #[serde(default)]
    pub data: Value,
}

/// What a signal requests.
#[derive(Debug)]
pub(crate) enum Action {
    Execute(Request),
    Stop(Request),
    Pause,
    Resume,
    /// A `log` signal, or a watermark of Debezium.
    Nothing,
}

/// The `data` of a signal.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Request {
    data_collections: Vec<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    additional_conditions: Option<Vec<Condition>>,
    /// Debezium 2's filter for all tables.
    additional_condition: Option<String>,
    surrogate_key: Option<String>,
    /// Whether copies remove the rows that the snapshot does not have.
    replace: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Condition {
    data_collection: String,
    filter: String,
}

impl Signal {
    /// Errors are of the kind `Data`, here and in [`Request`].
    pub(crate) fn action(&self) -> Result<Action> {
        let request = || {
            let parsed = match &self.data {
                Value::Null => Ok(Request::default()),
                Value::String(text) => serde_json::from_str(text),
                data => Request::deserialize(data),
            };
            let request = parsed.map_err(|error| Error::data(format!("the signal's data is invalid: {error}")))?;
            match request.kind.as_ref().map(|kind| kind.to_lowercase()).as_deref() {
                None | Some("incremental" | "blocking") => Ok(request),
                Some(_) => Err(Error::data("the `type` in the signal's data must be `incremental` or `blocking`")),
            }
        };
        match self.kind.trim() {
            "execute-snapshot" => request().map(Action::Execute),
            "stop-snapshot" => request().map(Action::Stop),
            "pause-snapshot" => Ok(Action::Pause),
            "resume-snapshot" => Ok(Action::Resume),
            "log" | "snapshot-window-open" | "snapshot-window-close" => Ok(Action::Nothing),
            _ => Err(Error::data("use the type execute-snapshot, stop-snapshot, pause-snapshot or resume-snapshot")),
        }
    }
}

impl Request {
    pub(crate) fn is_blocking(&self) -> bool {
        self.kind.as_ref().is_some_and(|kind| kind.eq_ignore_ascii_case("blocking"))
    }

    /// Those of `tables` that it names, or all if it names none.
    pub(super) fn among(&self, tables: &[String]) -> Result<Vec<String>> {
        let named: Vec<_> = self.data_collections.iter().map(|name| select(name, tables)).collect::<Result<_>>()?;
        Ok(if named.is_empty() { tables.to_vec() } else { named.concat() })
    }

    /// A job for each of the `captured` tables that it names. A job is one table for the snapshot to read. Its `filter`
    /// is an SQL condition on the rows, and its `surrogate_key` is a column by which to read a table without a usable
    /// key.
    pub(crate) fn jobs(&self, config: &Config, captured: &[String]) -> Result<Vec<Job>> {
        let find = |name: &str| {
            let remedy = "name it with its schema, and check `table.include.list`";
            let tables = Some(select(name, captured)?).filter(|tables| !tables.is_empty());
            tables.ok_or_else(|| Error::data(format!("`{name}` matches no captured table; {remedy}")))
        };

        // A blank value counts as not set.
        let given = |text: Option<&String>| text.filter(|text| !text.trim().is_empty()).cloned();
        let filter = given(self.additional_condition.as_ref());
        let key = given(self.surrogate_key.as_ref());
        let mut jobs = Vec::new();
        let mut seen = std::collections::HashSet::new();
        for name in &self.data_collections {
            for table in find(name)?.into_iter().filter(|table| seen.insert(table.clone())) {
                jobs.push(Job { table, filter: filter.clone(), surrogate_key: key.clone(), ..Job::default() });
            }
        }
        // A table's own condition overrides the filter for all tables. Its first one counts, so they are applied in
        // reverse.
        for condition in self.additional_conditions.iter().flatten().rev() {
            let tables = find(&condition.data_collection)?;
            for job in jobs.iter_mut().filter(|job| tables.contains(&job.table)) {
                job.filter = given(Some(&condition.filter));
            }
        }

        // A job that replaces rows makes sinks remove from their copies of the table the rows that it does not read. An
        // obstacle is a reason why such rows must stay, such as a topic that other tables share. It is an error if the
        // signal demands `replace`. With `auto.repair`, each job replaces rows unless it has an obstacle.
        if self.replace || repairs_itself(config) {
            let routes = Routes::new(config, captured);
            for job in &mut jobs {
                let obstacle = job.filter.as_ref().map(|_| "it has a filter").or_else(|| routes.obstacle(&job.table));
                if let Some(obstacle) = obstacle.filter(|_| self.replace) {
                    return Err(Error::data(format!(
                        "the snapshot of {} cannot replace rows, because {obstacle}; remove the table's outdated rows \
                         from the copies yourself, and take the snapshot without `replace`",
                        job.table
                    )));
                }
                job.replaces = obstacle.is_none();
            }
        }
        if jobs.is_empty() { Err(Error::data("list the tables in the signal's `data-collections`")) } else { Ok(jobs) }
    }
}

/// The table with this name, or else those whose whole name matches it as a regular expression, ignoring case.
fn select(name: &str, tables: &[String]) -> Result<Vec<String>> {
    let plain = name.trim().replace('"', "");
    // MySQL quotes with backticks, but a name can also contain them.
    if let Some(exact) = [plain.clone(), plain.replace('`', "")].into_iter().find(|name| tables.contains(name)) {
        return Ok(vec![exact]);
    }
    let pattern = Pattern::new(&format!("(?i){plain}")).map_err(Error::data)?;
    tables.iter().filter_map(|table| pattern.matches(table).map(|is| is.then(|| table.clone())).transpose()).collect()
}
