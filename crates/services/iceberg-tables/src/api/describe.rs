//! Describes tables from the catalog, the cluster and the conditions of all members.
//!
//! A condition is a reported problem, such as `table-stalled`. The members are the processes that divide the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conditions::table::tables::TABLE_STALLED;
use conditions::{Active, Owner, Subject};
use futures_util::{StreamExt, stream};
use iceberg::Table;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::manage::table_name;
use crate::Shared;
use crate::error::Result;
use crate::options::{ADOPTED_PROPERTY, Mode, topic_of};
use crate::progress::{Progress, needs_whole_log};
use crate::rows::{KafkaColumn, check_schema, kafka_field};
use crate::topics::{Topic, describe_logs};

pub(super) const MAX_CONCURRENT_LOADS: usize = 8;

/// A caller that names no timeout gets those of the catalog's and the cluster's clients, which are shorter than this.
const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);

/// When a description stops waiting, so that its caller gets a partial answer instead of none.
#[derive(Clone, Copy)]
pub(super) struct Deadlines {
    catalog: Instant,
    cluster: Instant,
}

impl Deadlines {
    /// `timeout` is how long the caller waits for the response.
    pub(super) fn of(timeout: Option<Duration>) -> Deadlines {
        let now = Instant::now();
        let timeout = timeout.unwrap_or(MAX_TIMEOUT).min(MAX_TIMEOUT);
        // The catalog is read first and gets half of the time. The last quarter is left for the response to reach the
        // caller.
        Deadlines { catalog: now + timeout / 2, cluster: now + timeout * 3 / 4 }
    }
}

/// What is kept of a table's metadata, which can be large.
#[derive(Default)]
struct Stored {
    /// `None` if there is no table.
    fields: Option<Value>,
    /// How far the table has read its topic.
    progress: Option<Progress>,
    columns: Vec<Value>,
    mode: Option<Mode>,
    needs_whole_log: bool,
    /// The topic that it belongs to.
    topic: Option<String>,
    /// The names of the partition transforms. `None` for a table that was created in advance.
    transforms: Option<Vec<String>>,
    /// The number of rows with `_kafka.error`, if they were counted.
    error_rows: Option<i64>,
    /// Why it cannot be loaded.
    failure: Option<String>,
    /// The load was given up, which does not show that the writer fails too.
    is_late: bool,
    /// Why the service cannot tell whether its topic exists and is enabled.
    topic_failure: Option<String>,
}

impl Stored {
    /// The result of a load that has missed its deadline.
    fn late() -> Stored {
        Stored { failure: Some("the catalog has not responded in time".to_owned()), is_late: true, ..Stored::default() }
    }

    /// Only with `counts_errors` does it read the manifests.
    async fn load(shared: &Shared, name: &str, with_columns: bool, counts_errors: bool) -> Stored {
        let load = async {
            let Some(table) = shared.lake.catalog.load(name).await? else { return Ok(None) };
            let error_rows = if counts_errors { count_error_rows(&table).await } else { None };
            Stored::of(&table, with_columns).map(|stored| Some(Stored { error_rows, ..stored }))
        };
        match load.await {
            Ok(stored) => stored.unwrap_or_default(),
            Err(error) => Stored { failure: Some(error.to_string()), ..Stored::default() },
        }
    }

    /// Extracts the figures of a loaded table. `columns` stays empty without `with_columns`.
    fn of(table: &Table, with_columns: bool) -> Result<Stored> {
        let snapshot = table.metadata.snapshot();
        let count = |name| snapshot.and_then(|snapshot| snapshot.count(name)).unwrap_or(0);
        let fields = json!({
            "mode": Mode::of(table).map(|mode| if mode == Mode::Append { "append" } else { "upsert" }),
            "rows": count("total-records").saturating_sub(count("total-position-deletes")).max(0),
            "files": count("total-data-files"),
            "delete_files": count("total-delete-files"),
            "bytes": count("total-files-size"),
            "snapshots": table.metadata.snapshots.len(),
            "committed_ms": snapshot.map(|snapshot| snapshot.timestamp_ms),
            "location": table.files.location(),
            "metadata_location": table.metadata_location,
        });
        let schema = with_columns.then(|| table.metadata.schema()).transpose()?;
        let columns = schema.iter().flat_map(|schema| &schema.root().children);
        let columns = columns.map(|field| json!({"name": field.name, "type": field.type_name()})).collect();
        // An adopted table, which a user has created in advance, keeps its own partitioning whatever the topic's keys
        // say.
        let spec = table.metadata.spec().ok().filter(|_| !table.metadata.properties.contains_key(ADOPTED_PROPERTY));
        Ok(Stored {
            fields: Some(fields),
            progress: Progress::of(table)?,
            columns,
            mode: Mode::of(table),
            needs_whole_log: needs_whole_log(table),
            topic: Some(topic_of(table).to_owned()),
            transforms: spec.map(|spec| spec.fields.iter().map(|field| field.transform.clone()).collect()),
            ..Stored::default()
        })
    }

    /// A topic can name any table, and must not show one that belongs to another.
    /// Returns the placeholder `none` in that case.
    fn for_topic<'a>(&'a self, topic: &str, none: &'a Stored) -> &'a Stored {
        if self.topic.as_ref().is_some_and(|own| own != topic) { none } else { self }
    }

    /// The topic's keys that differ from what was fixed at the table's creation.
    fn ignored_keys(&self, topic: &Topic) -> Vec<&'static str> {
        let Some(mode) = self.mode else { return Vec::new() };
        // Debezium's change events get an upsert table, so such a table agrees with the key's value `upsert`.
        let plain_mode = if mode.has_change_events() { Mode::Upsert } else { mode };
        let wanted = topic.options.partition_by(mode).map(|item| &item.transform);
        let keys = [
            ("vltava.table.mode", topic.options.mode.is_some_and(|wanted| wanted != plain_mode)),
            ("vltava.table.partition.by", self.transforms.as_ref().is_some_and(|own| !wanted.eq(own))),
        ];
        keys.into_iter().filter(|(_, is_ignored)| *is_ignored).map(|(key, _)| key).collect()
    }

    /// The API's entry for the table in `self`, or `None` if the topic neither has a table nor should have one. `name`
    /// is the topic's name, and `topic` is `None` if that topic does not exist or was not described. `conditions` is
    /// `None` if they could not be read in time.
    fn describe(
        &self,
        shared: &Shared,
        name: &str,
        table_name: &str,
        topic: Option<&Topic>,
        conditions: Option<&[Active]>,
    ) -> Option<Value> {
        // The catalog can have tables of other writers, which have no mode.
        let is_own = self.fields.as_ref().is_some_and(|fields| !fields["mode"].is_null());
        // From here on, `topic` is `Some` only if the service should write its table. That needs `vltava.table.enable`.
        // A topic that is named like a service's internal topic gets no new table, but an existing one continues.
        let topic = topic.filter(|topic| topic.is_enabled && (is_own || !topic.has_service_name));
        // After a failed load, the table may exist, so it still gets an entry.
        if topic.is_none() && !is_own && self.failure.is_none() {
            return None;
        }

        let own_conditions =
            || conditions.into_iter().flatten().filter(|condition| condition.subject.topic.as_deref() == Some(name));
        let stall = own_conditions()
            .find(|condition| condition.name == TABLE_STALLED.name)
            .map(|condition| condition.cause.clone());
        // An obstacle is a reason why the table cannot continue until an operator resumes it, such as deleted records.
        let obstacle = topic.and_then(|topic| match &self.progress {
            Some(progress) => progress.obstacle(topic),
            // The time does not affect the obstacle.
            None => Progress::before_first_commit(topic, self.needs_whole_log, 0).obstacle(topic),
        });
        // A table that cannot be loaded cannot be written either, unless the load has only missed this request's
        // deadline.
        let stall = self.failure.clone().filter(|_| !self.is_late).or(stall);
        // A running table has a cause only if it may have rows that the topic lacks. `difference` says why.
        let (state, cause) = match (topic, obstacle, stall) {
            (_, _, None) if self.is_late => ("unknown", self.failure.clone()),
            (None, ..) if self.topic_failure.is_some() => ("unknown", self.topic_failure.clone()),
            (None, ..) => ("disabled", self.failure.clone()),
            (_, Some(obstacle), _) => ("stopped", Some(obstacle)),
            (_, _, Some(stall)) => ("stalled", Some(stall)),
            _ if self.fields.is_none() => ("waiting", None),
            _ => ("running", self.progress.as_ref().and_then(|progress| progress.difference.clone())),
        };

        let lag = topic.filter(|_| self.failure.is_none()).and_then(|topic| topic.table_lag(self.progress.as_ref()));
        // Only a table that is known not to exist is empty.
        let count = self.failure.is_none().then_some(0);
        let mut fields = self.fields.clone().unwrap_or_else(|| {
            json!({
                "mode": null, "rows": count, "files": count, "delete_files": count, "bytes": count, "snapshots": count,
                "committed_ms": null, "location": null, "metadata_location": null,
            })
        });
        fields["topic"] = name.into();
        fields["table"] = format!("{}.{table_name}", shared.config.namespace).into();
        fields["state"] = state.into();
        fields["cause"] = cause.into();
        fields["lag"] = lag.into();

        // `unknown` has the reason for each figure that is missing.
        let mut unknown = Vec::new();
        unknown.extend(self.failure.as_ref().map(|cause| format!("the figures of tables could not be read: {cause}")));
        unknown
            .extend(self.topic_failure.as_ref().map(|cause| format!("the state of table {name} is unknown: {cause}")));
        let log_failure = topic.and_then(|topic| topic.log_failure.as_ref());
        unknown.extend(log_failure.map(|cause| format!("the lag of table {name} is unknown: {cause}")));
        if conditions.is_none() {
            unknown.push("the conditions of tables could not be read in time".to_owned());
        }
        if !unknown.is_empty() {
            fields["unknown"] = unknown.into();
        }
        // A connector can read its source table again to repair this table. The report has the result of the last such
        // read.
        if let Some(report) = self.progress.as_ref().and_then(|progress| progress.last_read.as_ref()) {
            fields["last_read"] = json!(report);
        }
        Some(fields)
    }
}

/// The rows with `_kafka.error`, from the files' statistics. A replaced row counts until its file is rewritten.
async fn count_error_rows(table: &Table) -> Option<i64> {
    let schema = table.metadata.schema().ok()?;
    check_schema(&schema).ok()?;
    table.count_values(kafka_field(&schema, KafkaColumn::Error).id).await.ok()?
}

/// Apache Kafka keeps no conditions, so there only those of this process are known.
async fn conditions(shared: &Shared, topic: Option<&str>) -> Vec<Active> {
    let filter = Subject { topic: topic.map(str::to_owned), ..Subject::default() };
    let mut conditions = health::conditions::read(&shared.admin, &filter).await;
    // Only the conditions of this service's group count, and not those of brokers or of another table service.
    let owner = Some(Owner::Group(shared.config.group.clone()));
    let reporter = shared.conditions.reporter();
    // This process's own conditions come from its memory instead, because the cluster's copy of them can lag.
    conditions.retain(|condition| condition.owner == owner && condition.reporter != reporter);
    conditions.extend(shared.conditions.list().conditions);
    conditions
}

/// The topics with the logs whose leaders respond in time, and the conditions if they arrive in time.
/// With `only`, the conditions are limited to that topic.
async fn read_cluster(
    shared: &Shared,
    names: Vec<String>,
    only: Option<&str>,
    deadline: Instant,
) -> Result<(Vec<Topic>, Option<Vec<Active>>)> {
    let mut topics = shared.describe_without_logs(names).await?;
    // The requests to the leaders time out at the deadline, which leaves the missing logs unknown.
    let admin = shared.admin.within(shared.admin.timeout().min(deadline.saturating_duration_since(Instant::now())));
    let ((), conditions) =
        tokio::join!(describe_logs(&admin, &mut topics), timeout_at(deadline, conditions(shared, only)));
    Ok((topics, conditions.ok()))
}

/// Those of these topics that the service cannot describe, with the cause. A listing omits a denied topic, just as a
/// deleted one.
async fn undescribed(shared: &Shared, names: Vec<String>, deadline: Instant) -> BTreeMap<String, String> {
    let failure = |names: Vec<String>| async move {
        match timeout_at(deadline, shared.describe_without_logs(names)).await {
            Ok(described) => described.err().map(|error| error.to_string()),
            Err(_) => Some("the cluster has not responded in time".to_owned()),
        }
    };
    let mut failures = BTreeMap::new();
    // One request usually shows that all are readable. Only after a failure is each topic described on its own.
    if names.is_empty() || failure(names.clone()).await.is_none() {
        return failures;
    }
    for name in names {
        if let Some(cause) = failure(vec![name.clone()]).await {
            failures.insert(name, cause);
        }
    }
    failures
}

/// `GET /tables`: describes each enabled topic and each table in the catalog, if `is_visible` accepts the topic.
pub(super) async fn list(shared: &Shared, deadlines: Deadlines, is_visible: impl Fn(&str) -> bool) -> Result<Value> {
    let enabled = shared.topics.borrow().clone();
    let enabled: Vec<_> = enabled.values().filter(|topic| is_visible(&topic.name)).collect();
    let mut names: BTreeSet<String> = enabled.iter().map(|topic| topic.table_name()).collect();
    // `listed` is `None` after a timeout, and otherwise has the catalog's names or its error.
    let listed = timeout_at(deadlines.catalog, shared.lake.catalog.names()).await.ok();
    let listed = listed.map(|listed| listed.map_err(|error| error.to_string()));
    names.extend(listed.iter().flatten().flatten().filter(|name| types::validate_topic_name(name).is_ok()).cloned());
    let loads = names.into_iter().map(|name| async {
        // Each load from a catalog that is down could take its whole timeout.
        let stored = match &listed {
            None => Stored::late(),
            Some(Err(failure)) => Stored { failure: Some(failure.clone()), ..Stored::default() },
            Some(Ok(_)) => {
                let with_columns = false;
                let counts_errors = false;
                let load = timeout_at(deadlines.catalog, Stored::load(shared, &name, with_columns, counts_errors));
                load.await.unwrap_or_else(|_| Stored::late())
            }
        };
        (name, stored)
    });
    let mut stored: BTreeMap<String, Stored> =
        stream::iter(loads.collect::<Vec<_>>()).buffer_unordered(MAX_CONCURRENT_LOADS).collect().await;

    // The logs are described after the load, so that they are not behind the tables.
    let names = enabled.iter().map(|topic| topic.name.clone()).collect();
    // These topics have a table but are not known to be enabled. They may be disabled, deleted or denied to the
    // service.
    let mut others: BTreeSet<&String> = stored.values().filter_map(|table| table.topic.as_ref()).collect();
    for topic in &enabled {
        others.remove(&topic.name);
    }
    let others = others.into_iter().filter(|name| is_visible(name)).cloned().collect();
    // `None` requests the conditions of all topics.
    let (read, failures) = tokio::join!(
        read_cluster(shared, names, None, deadlines.cluster),
        undescribed(shared, others, deadlines.cluster)
    );
    let (topics, conditions) = read?;
    for table in stored.values_mut() {
        table.topic_failure = table.topic.as_ref().and_then(|topic| failures.get(topic)).cloned();
    }

    // The entries are keyed by the names of the topic and of the table. Only an enabled topic comes with a description.
    let catalog_entries =
        stored.iter().map(|(name, table)| ((table.topic.clone().unwrap_or_else(|| name.clone()), name.clone()), None));
    let mut entries: BTreeMap<(String, String), Option<&Topic>> =
        catalog_entries.filter(|((topic, _), _)| is_visible(topic)).collect();
    entries.extend(topics.iter().map(|topic| ((topic.name.clone(), topic.table_name()), Some(topic))));

    let conditions = conditions.as_deref();
    let none = Stored::default();
    let describe = |((name, table_name), topic): ((String, String), Option<&Topic>)| {
        stored.get(&table_name)?.for_topic(&name, &none).describe(shared, &name, &table_name, topic, conditions)
    };
    Ok(entries.into_iter().filter_map(describe).collect())
}

/// `GET /tables/T`: describes the table of the topic `name` in detail. `None` if it neither has one nor should have
/// one.
/// `own_url` is the URL of this service's own catalog. `shows_columns` is false if the caller lacks Read on the topic.
pub(super) async fn one(
    shared: &Shared,
    deadlines: Deadlines,
    name: &str,
    own_url: &str,
    shows_columns: bool,
) -> Result<Option<Value>> {
    let table_name = table_name(shared, name).await?;
    let counts_errors = true;
    let load = timeout_at(deadlines.catalog, Stored::load(shared, &table_name, shows_columns, counts_errors));
    let loaded = load.await.unwrap_or_else(|_| Stored::late());
    let none = Stored::default();
    let stored = loaded.for_topic(name, &none);

    // The logs are described after the load, so that they are not behind the table.
    let (mut topics, conditions) = read_cluster(shared, vec![name.to_owned()], Some(name), deadlines.cluster).await?;
    let topic = topics.pop();
    let Some(mut fields) = stored.describe(shared, name, &table_name, topic.as_ref(), conditions.as_deref()) else {
        return Ok(None);
    };

    // Each partition shows the next offset that the table reads (`position.0`), and the end of its log.
    let positions = stored.progress.as_ref().map_or(&[][..], |progress| &progress.positions);
    let logs = topic.as_ref().map_or(&[][..], |topic| &topic.logs);
    let partition = |index: usize| {
        let offset = positions.get(index).map(|position| position.0);
        let log = logs.get(index).copied().flatten();
        json!({"partition": index, "offset": offset, "end": log.map(|log| log.end)})
    };
    fields["partitions"] = (0..positions.len().max(logs.len())).map(partition).collect();

    if topic.is_none() && fields["cause"].is_null() {
        fields["cause"] = "the topic has been deleted".into();
    }
    fields["error_rows"] = stored.error_rows.into();
    fields["ignored_keys"] = topic.as_ref().map(|topic| stored.ignored_keys(topic)).unwrap_or_default().into();
    fields["columns"] = stored.columns.clone().into();

    if !shows_columns && stored.fields.is_some() {
        let mut unknown = fields["unknown"].as_array().cloned().unwrap_or_default();
        unknown.push(format!("the columns of table {name} are hidden without Read on its topic").into());
        fields["unknown"] = unknown.into();
    }
    fields["connect"] = connection_lines(shared, &table_name, own_url);
    Ok(Some(fields))
}

/// The commands with which DuckDB, PyIceberg and Spark query a table. Credentials appear only as placeholders.
fn connection_lines(shared: &Shared, name: &str, own_url: &str) -> Value {
    let namespace = &shared.config.namespace;
    let external = shared.config.catalog.as_ref().map(|catalog| &catalog.options);
    let url = external.map_or(own_url, |options| &options.uri);
    let warehouse = external.and_then(|options| options.warehouse.as_deref());
    let has_login = external.map_or(shared.config.requires_authentication(), |options| {
        options.credential.is_some() || options.token.is_some()
    });
    let mut keys = vec![("uri", url)];
    keys.extend(warehouse.map(|warehouse| ("warehouse", warehouse)));
    if has_login {
        keys.push(("credential", "USER:PASSWORD"));
    }
    let login = if has_login { "CLIENT_ID 'USER', CLIENT_SECRET 'PASSWORD'" } else { "AUTHORIZATION_TYPE 'none'" };
    let arguments: String = keys.iter().map(|(key, value)| format!(", {key}=\"{value}\"")).collect();
    let flags: String =
        keys.iter().map(|(key, value)| format!(" --conf spark.sql.catalog.lake.{key}={value}")).collect();
    json!({
        "duckdb": format!(
            "ATTACH '{}' AS lake (TYPE iceberg, ENDPOINT '{url}', {login}); SELECT * FROM lake.\"{namespace}\".\"{name}\";",
            warehouse.unwrap_or("vltava")
        ),
        "pyiceberg": format!("load_catalog(\"lake\"{arguments}).load_table((\"{namespace}\", \"{name}\")).scan().to_arrow()"),
        "spark": format!(
            "spark-sql --conf spark.sql.catalog.lake=org.apache.iceberg.spark.SparkCatalog \
             --conf spark.sql.catalog.lake.type=rest{flags} -e 'SELECT * FROM lake.`{namespace}`.`{name}`'"
        ),
    })
}
