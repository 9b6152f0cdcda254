//! Describes tables from the catalog, the cluster and the conditions of all members.

use std::collections::{BTreeMap, BTreeSet};

use conditions::table::tables::TABLE_STALLED;
use conditions::{Active, Owner, Subject};
use futures_util::{StreamExt, stream};
use iceberg::Table;
use serde_json::{Value, json};

use super::manage::table_name;
use crate::Shared;
use crate::error::Result;
use crate::options::{ADOPTED_PROPERTY, Mode, topic_of};
use crate::progress::Progress;
use crate::rows::{KafkaColumn, check_schema, kafka_field};
use crate::topics::Topic;

pub(super) const MAX_CONCURRENT_LOADS: usize = 8;

/// What is kept of a table's metadata, which can be large.
#[derive(Default)]
struct Stored {
    /// `None` if there is no table.
    fields: Option<Value>,
    progress: Option<Progress>,
    columns: Vec<Value>,
    mode: Option<Mode>,
    /// The topic that it belongs to.
    topic: Option<String>,
    /// The names of the partition transforms. `None` for a table that was created in advance.
    transforms: Option<Vec<String>>,
    error_rows: Option<i64>,
    /// Why it cannot be loaded.
    failure: Option<String>,
}

impl Stored {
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
        let spec = table.metadata.spec().ok().filter(|_| !table.metadata.properties.contains_key(ADOPTED_PROPERTY));
        Ok(Stored {
            fields: Some(fields),
            progress: Progress::of(table)?,
            columns,
            mode: Mode::of(table),
            topic: Some(topic_of(table).to_owned()),
            transforms: spec.map(|spec| spec.fields.iter().map(|field| field.transform.clone()).collect()),
            ..Stored::default()
        })
    }

    /// A topic can name any table, and must not show one that belongs to another.
    fn for_topic<'a>(&'a self, topic: &str, none: &'a Stored) -> &'a Stored {
        if self.topic.as_ref().is_some_and(|own| own != topic) { none } else { self }
    }

    /// The topic's keys that differ from what was fixed at the table's creation.
    fn ignored_keys(&self, topic: &Topic) -> Vec<&'static str> {
        let Some(mode) = self.mode else { return Vec::new() };
        let plain_mode = if mode.has_change_events() { Mode::Upsert } else { mode };
        let wanted = topic.options.partition_by(mode).map(|item| &item.transform);
        let keys = [
            ("vltava.table.mode", topic.options.mode.is_some_and(|wanted| wanted != plain_mode)),
            ("vltava.table.partition.by", self.transforms.as_ref().is_some_and(|own| !wanted.eq(own))),
        ];
        keys.into_iter().filter(|(_, is_ignored)| *is_ignored).map(|(key, _)| key).collect()
    }

    /// `None` if the topic neither has a table nor should have one.
    fn describe(
        &self,
        shared: &Shared,
        name: &str,
        table_name: &str,
        topic: Option<&Topic>,
        conditions: &[Active],
    ) -> Option<Value> {
        // The catalog can have tables of other writers.
        let is_own = self.fields.as_ref().is_some_and(|fields| !fields["mode"].is_null());
        let topic = topic.filter(|topic| topic.is_enabled && (is_own || !topic.has_service_name));
        if topic.is_none() && !is_own && self.failure.is_none() {
            return None;
        }
        let own = || conditions.iter().filter(|condition| condition.subject.topic.as_deref() == Some(name));
        let stall = own().find(|condition| condition.name == TABLE_STALLED.name).map(|it| it.cause.clone());
        let obstacle = self.progress.as_ref().zip(topic).and_then(|(progress, topic)| progress.obstacle(topic));
        let (state, cause) = match (topic, obstacle, self.failure.clone().or(stall)) {
            (None, ..) => ("disabled", self.failure.clone()),
            (_, Some(obstacle), _) => ("stopped", Some(obstacle)),
            (_, _, Some(stall)) => ("stalled", Some(stall)),
            _ if self.fields.is_none() => ("waiting", None),
            _ => ("running", self.progress.as_ref().and_then(|progress| progress.difference.clone())),
        };
        let lag = topic.filter(|_| self.failure.is_none()).and_then(|topic| topic.table_lag(self.progress.as_ref()));
        let mut fields = self.fields.clone().unwrap_or_else(|| {
            json!({
                "mode": null, "rows": 0, "files": 0, "delete_files": 0, "bytes": 0, "snapshots": 0, "committed_ms": null,
                "location": null, "metadata_location": null,
            })
        });
        fields["topic"] = name.into();
        fields["table"] = format!("{}.{table_name}", shared.config.namespace).into();
        fields["state"] = state.into();
        fields["cause"] = cause.into();
        fields["lag"] = lag.into();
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
    let (owner, reporter) = (Some(Owner::Group(shared.config.group.clone())), shared.conditions.reporter());
    conditions.retain(|condition| condition.owner == owner && condition.reporter != reporter);
    conditions.extend(shared.conditions.list().conditions);
    conditions
}

pub(super) async fn list(shared: &Shared, is_visible: impl Fn(&str) -> bool) -> Result<Value> {
    let enabled = shared.topics.borrow().clone();
    let enabled: Vec<_> = enabled.values().filter(|topic| is_visible(&topic.name)).collect();
    let mut names: BTreeSet<String> = enabled.iter().map(|topic| topic.table_name()).collect();
    let listed = shared.lake.catalog.names().await.map_err(|error| error.to_string());
    names.extend(listed.iter().flatten().filter(|name| types::validate_topic_name(name).is_ok()).cloned());
    let failure = listed.err();
    let loads = names.into_iter().map(|name| async {
        // Each load from a catalog that is down could take its whole timeout.
        let stored = match &failure {
            Some(failure) => Stored { failure: Some(failure.clone()), ..Stored::default() },
            None => Stored::load(shared, &name, false, false).await,
        };
        (name, stored)
    });
    let stored: BTreeMap<String, Stored> =
        stream::iter(loads.collect::<Vec<_>>()).buffer_unordered(MAX_CONCURRENT_LOADS).collect().await;

    // By the names of the topic and of the table. The logs are described after the load, so that they are not behind it.
    let topics = shared.describe(enabled.iter().map(|topic| topic.name.clone()).collect()).await?;
    let owners =
        stored.iter().map(|(name, it)| ((it.topic.clone().unwrap_or_else(|| name.clone()), name.clone()), None));
    let mut entries: BTreeMap<(String, String), Option<&Topic>> =
        owners.filter(|((it, _), _)| is_visible(it)).collect();
    entries.extend(topics.iter().map(|topic| ((topic.name.clone(), topic.table_name()), Some(topic))));

    let conditions = conditions(shared, None).await;
    let none = Stored::default();
    let describe = |((name, table_name), topic): ((String, String), Option<&Topic>)| {
        stored.get(&table_name)?.for_topic(&name, &none).describe(shared, &name, &table_name, topic, &conditions)
    };
    Ok(entries.into_iter().filter_map(describe).collect())
}

pub(super) async fn one(shared: &Shared, name: &str, own_url: &str, shows_columns: bool) -> Result<Option<Value>> {
    let table_name = table_name(shared, name).await?;
    let loaded = Stored::load(shared, &table_name, shows_columns, true).await;
    let none = Stored::default();
    let stored = loaded.for_topic(name, &none);
    // The logs are described after the load, so that they are not behind the table.
    let topic = shared.describe(vec![name.to_owned()]).await?.pop();
    let conditions = conditions(shared, Some(name)).await;
    let Some(mut fields) = stored.describe(shared, name, &table_name, topic.as_ref(), &conditions) else {
        return Ok(None);
    };
    let positions = stored.progress.as_ref().map_or(&[][..], |progress| &progress.positions);
    let logs = topic.as_ref().map_or(&[][..], |topic| &topic.logs);
    let partition = |index: usize| {
        let (offset, log) = (positions.get(index).map(|position| position.0), logs.get(index).copied().flatten());
        json!({"partition": index, "offset": offset, "end": log.map(|log| log.end)})
    };
    fields["partitions"] = (0..positions.len().max(logs.len())).map(partition).collect();
    if topic.is_none() && fields["cause"].is_null() {
        fields["cause"] = "the topic has been deleted".into();
    }
    fields["error_rows"] = stored.error_rows.into();
    fields["ignored_keys"] = topic.as_ref().map(|topic| stored.ignored_keys(topic)).unwrap_or_default().into();
    fields["columns"] = stored.columns.clone().into();
    fields["connect"] = connection_lines(shared, &table_name, own_url);
    Ok(Some(fields))
}

fn connection_lines(shared: &Shared, name: &str, own_url: &str) -> Value {
    let (namespace, external) = (&shared.config.namespace, shared.config.catalog.as_ref().map(|it| &it.options));
    let url = external.map_or(own_url, |options| &options.uri);
    let warehouse = external.and_then(|options| options.warehouse.as_deref());
    let has_login =
        external.map_or(shared.config.requires_authentication(), |it| it.credential.is_some() || it.token.is_some());
    let mut keys = vec![("uri", url)];
    keys.extend(warehouse.map(|warehouse| ("warehouse", warehouse)));
    keys.extend(has_login.then_some(("credential", "USER:PASSWORD")));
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
