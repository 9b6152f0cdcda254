//! Resumes and drops tables. Both change only the catalog, where the table's writer finds them.

use futures_util::{StreamExt, stream};
use iceberg::{Change, Table};

use super::describe::MAX_CONCURRENT_LOADS;
use crate::Shared;
use crate::error::{Error, Result};
use crate::lake::{Lake, MAX_COMMIT_ATTEMPTS};
use crate::options::{Mode, TOPIC_PROPERTY, has_rows, topic_of};
use crate::progress::{Progress, needs_whole_log};
use crate::topics::is_standby;

/// The name of a topic's table. Without the topic, only the tables know which one that is.
/// If no table names the topic either, it returns the topic's name, which is the default.
pub(super) async fn table_name(shared: &Shared, topic: &str) -> Result<String> {
    if let Some(topic) = shared.describe_without_logs(vec![topic.to_owned()]).await?.pop() {
        return Ok(topic.table_name());
    }
    let catalog = &shared.lake.catalog;
    // A catalog or a table that cannot be read counts as not naming the topic.
    let mut names = catalog.names().await.unwrap_or_default();
    // The topic's own name is the most likely.
    names.sort_by_key(|name| name != topic);
    let loads: Vec<_> = names.iter().map(|name| catalog.load(name)).collect();
    let mut tables = stream::iter(loads).buffered(MAX_CONCURRENT_LOADS);
    while let Some(loaded) = tables.next().await {
        // `topic_of` returns the topic in the table's properties, or else the table's own name.
        if let Some(table) = loaded.ok().flatten().filter(|table| topic_of(table) == topic) {
            return Ok(table.name);
        }
    }
    Ok(topic.to_owned())
}

pub(super) fn not_own(table: &Table) -> Error {
    Error::Stopped(format!("the table {} was not created from this topic", table.name))
}

/// Lets the table of the topic `name` continue after an operator has accepted its problems, and returns their
/// descriptions. The list is empty if there were none, and `None` means that there is no table.
///
/// The problems are in the table's `Progress`, which the service stores with each commit and which has its offsets in
/// the topic. An obstacle stops the table, for example because records were deleted before it read them. A difference
/// says why the table may have rows that the topic lacks. The errors are those that rows keep having.
pub(super) async fn resume(shared: &Shared, name: &str) -> Result<Option<Vec<String>>> {
    check_not_standby(shared, name).await?;
    let table_name = table_name(shared, name).await?;
    let accepted = retried(&shared.lake, || async {
        let Some(table) = shared.lake.catalog.load(&table_name).await? else { return Ok(None) };
        // This fails unless the service writes the table from this topic.
        Mode::for_topic(&table, name).ok_or_else(|| not_own(&table))?;

        // This describes the topic with the offsets of its logs. It follows the load, because the table's offsets could
        // otherwise be beyond the described ends, which would look like an obstacle.
        let gone = || Error::Stopped(format!("the topic {name} does not exist, so its table has nothing to resume"));
        let topic = shared.describe_whole(name).await?.ok_or_else(gone)?;
        let unstarted = || Progress::before_first_commit(&topic, needs_whole_log(&table), shared.lake.clock.now_ms());
        let progress = Progress::of(&table)?.unwrap_or_else(unstarted);
        // After a mirror's switch to another cluster, only that cluster may change the table.
        progress.check_not_moved(&topic)?;

        let mut accepted: Vec<String> =
            progress.obstacle(&topic).into_iter().chain(progress.difference.clone()).collect();
        // `resumed` clears both. The affected partitions continue at the start of their logs.
        let mut resumed =
            if accepted.is_empty() { progress.clone() } else { progress.resumed(&topic, shared.lake.clock.now_ms()) };
        if !progress.errors.is_empty() {
            accepted.push("rows have errors".to_owned());
        }
        if !accepted.is_empty() {
            resumed.errors.clear();
            // A table with upserts can have rows whose records are lost. This stores an upper bound of their
            // timestamps, which tells them from later rows at the same offsets.
            resumed.date_lost_rows(&table).await?;
            // The new commit id makes a running writer notice the change. The commit changes no file.
            let resumed = Progress { commit: shared.lake.new_commit_id(), ..resumed };
            shared.lake.commit(&table, Change::default(), Some(&resumed)).await?;
            tracing::info!(topic = name, ?accepted, "resumed a table");
        }
        Ok(Some(accepted))
    });

    let accepted = accepted.await?;
    if accepted.as_ref().is_some_and(|accepted| !accepted.is_empty()) {
        // The service's engine, which runs the tables' writers, then opens this one again at once.
        shared.changed.lock().insert(name.to_owned());
    }
    Ok(accepted)
}

/// Returns whether there was a table. Without `discards_rows`, it drops only a table that the topic can rebuild.
pub(super) async fn drop_table(shared: &Shared, name: &str, table_name: &str, discards_rows: bool) -> Result<bool> {
    check_not_standby(shared, name).await?;
    check_drop(shared, name, table_name, discards_rows).await?;
    let existed = retried(&shared.lake, || async { Ok(shared.lake.catalog.drop_table(table_name).await?) }).await?;
    if existed {
        tracing::info!(topic = name, "dropped a table");
        // This makes the engine open the table's writer again at once.
        shared.changed.lock().insert(name.to_owned());
    }
    Ok(existed)
}

/// Fails if the table is not that of the topic `name`, or if dropping it may lose rows without `discards_rows`.
async fn check_drop(shared: &Shared, name: &str, table_name: &str, discards_rows: bool) -> Result<()> {
    let is_external = shared.config.catalog.is_some();
    let unchecked = |error: Error| {
        Error::Unavailable(format!("cannot check the table {table_name}: {error}; {}", discard_hint("drop", name)))
    };
    let table = match shared.lake.catalog.load(table_name).await {
        Ok(Some(table)) => table,
        Ok(None) => return Ok(()),
        // A corrupt table can be dropped too, but only in the service's own catalog, and if its name shows whose it is.
        Err(error) if is_external || table_name != name => return Err(error.into()),
        Err(_) if discards_rows => return Ok(()),
        Err(error) => return Err(unchecked(error.into())),
    };
    // The service's credentials may reach tables that the topic's ACLs do not cover.
    // A table without a mode is not written by this service.
    if topic_of(&table) != name || (is_external && Mode::of(&table).is_none()) {
        return Err(Error::Stopped(format!("{}; drop it in its catalog", not_own(&table))));
    }

    let stored = match Progress::of(&table) {
        Ok(stored) => stored.filter(|_| Mode::of(&table).is_some()),
        Err(error) if !discards_rows => return Err(unchecked(error)),
        Err(_) => return Ok(()),
    };
    let Some(progress) = stored else {
        // A table that does not name the topic belongs to an engine, which may drop it.
        let is_adopted = table.metadata.properties.contains_key(TOPIC_PROPERTY);
        // An adopted table was created in advance for this topic, so its rows are from another writer.
        let loss = (is_adopted && has_rows(&table)).then(|| "the service has written none of them".to_owned());
        return check_loss(loss.filter(|_| !discards_rows), "drop", name);
    };
    let loss = match shared.describe_whole(name).await? {
        Some(topic) => {
            progress.check_not_moved(&topic)?;
            // `loss` says why the topic may lack the records of some rows. `edits` says why a rebuild may undo changes
            // of rows.
            progress.loss(&table, &topic).or_else(|| progress.edits(&topic).map(str::to_owned))
        }
        None => Some("the topic has been deleted".to_owned()),
    };
    check_loss(loss.filter(|_| !discards_rows), "drop", name)
}

fn discard_hint(verb: &str, name: &str) -> String {
    format!("to delete the rows, run `vltava tables {verb} {name} --discard-rows`")
}

/// Fails with the reason why the topic cannot bring all rows back, if there is one.
pub(super) fn check_loss(loss: Option<String>, verb: &str, name: &str) -> Result<()> {
    let Some(cause) = loss else { return Ok(()) };
    let hint = discard_hint(verb, name);
    Err(Error::Stopped(format!("the table {name} may have the only copy of some rows ({cause}); {hint}")))
}

/// Fails if the topic is a mirror's read-only copy, whose table belongs to the primary cluster.
pub(super) async fn check_not_standby(shared: &Shared, name: &str) -> Result<()> {
    // Also for a topic that seems to have no table: it may not be discovered yet, or be enabled only in the primary.
    match is_standby(&shared.admin, name).await? {
        true => Err(Error::Stopped(format!(
            "the topic {name} is a read-only copy; change its table from the primary cluster"
        ))),
        false => Ok(()),
    }
}

/// Repeats `attempt` after a commit conflict, up to `MAX_COMMIT_ATTEMPTS` times in all. `Lake` is the service's access
/// to the catalog and the store.
pub(super) async fn retried<T, F: Future<Output = Result<T>>>(lake: &Lake, attempt: impl Fn() -> F) -> Result<T> {
    let mut failures = 0;
    loop {
        match attempt().await {
            Err(Error::Table(iceberg::Error::Conflict(_))) if failures + 1 < MAX_COMMIT_ATTEMPTS => failures += 1,
            outcome => return outcome,
        }
        lake.back_off(failures).await;
    }
}
