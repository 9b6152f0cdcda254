//! Resumes and drops tables. Both change only the catalog, where the table's writer finds them.

use iceberg::Change;

use crate::Shared;
use crate::error::{Error, Result};
use crate::lake::{Lake, MAX_COMMIT_ATTEMPTS};
use crate::options::Mode;
use crate::progress::Progress;
use crate::topics::is_standby;

/// Returns the obstacle and the difference that it has accepted. `None` if there is no table.
pub(super) async fn resume(shared: &Shared, name: &str) -> Result<Option<Vec<String>>> {
    check_not_standby(shared, name).await?;
    let accepted = retried(&shared.lake, || async {
        let Some(table) = shared.lake.catalog.load(name).await? else { return Ok(None) };
        if Mode::of(&table).is_none() {
            return Err(Error::Stopped(format!("the table {name} was not created from this topic")));
        }
        let Some(progress) = Progress::of(&table)? else { return Ok(Some(Vec::new())) };
        // The logs are described after the load, so that they are not behind the table.
        let gone = || Error::Stopped(format!("the topic {name} does not exist, so its table has nothing to resume"));
        let topic = shared.describe_whole(name).await?.ok_or_else(gone)?;
        progress.check_not_moved(&topic)?;
        let accepted: Vec<String> = progress.obstacle(&topic).into_iter().chain(progress.difference.clone()).collect();
        if !accepted.is_empty() {
            let mut resumed = progress.resumed(&topic, shared.lake.clock.now_ms());
            resumed.date_lost_rows(&table).await?;
            let resumed = Progress { commit: shared.lake.new_commit_id(), ..resumed };
            shared.lake.commit(&table, Change::default(), Some(&resumed)).await?;
            tracing::info!(topic = name, ?accepted, "resumed a table");
        }
        Ok(Some(accepted))
    });
    let accepted = accepted.await?;
    if accepted.as_ref().is_some_and(|accepted| !accepted.is_empty()) {
        shared.changed.lock().insert(name.to_owned());
    }
    Ok(accepted)
}

/// Returns whether there was a table. Without `discards_rows`, it drops only a table that the topic can rebuild.
pub(super) async fn drop_table(shared: &Shared, name: &str, discards_rows: bool) -> Result<bool> {
    check_not_standby(shared, name).await?;
    // The service's credentials may reach tables that no topic's ACLs cover.
    if shared.config.catalog.is_some()
        && shared.lake.catalog.load(name).await?.is_some_and(|it| Mode::of(&it).is_none())
    {
        return Err(Error::Stopped(format!(
            "the table {name} was not created from this topic; drop it in its catalog"
        )));
    }
    check_drop(shared, name, discards_rows).await?;
    let existed = retried(&shared.lake, || async { Ok(shared.lake.catalog.drop_table(name).await?) }).await?;
    if existed {
        tracing::info!(topic = name, "dropped a table");
        shared.changed.lock().insert(name.to_owned());
    }
    Ok(existed)
}

async fn check_drop(shared: &Shared, name: &str, discards_rows: bool) -> Result<()> {
    let hint = format!("to delete the rows, run `vltava tables drop {name} --discard-rows`");
    let load = async {
        let Some(table) = shared.lake.catalog.load(name).await? else { return Ok(None) };
        Ok::<_, Error>(Mode::of(&table).zip(Progress::of(&table)?))
    };
    let (mode, progress) = match load.await {
        Ok(Some(stored)) => stored,
        Ok(None) => return Ok(()),
        // A corrupt table can be dropped too.
        Err(_) if discards_rows => return Ok(()),
        Err(error) => return Err(Error::Unavailable(format!("cannot check the table {name}: {error}; {hint}"))),
    };
    let loss = match shared.describe_whole(name).await? {
        Some(topic) => {
            progress.check_not_moved(&topic)?;
            progress.loss(&topic, mode)
        }
        None => Some("the topic has been deleted".to_owned()),
    };
    match loss.filter(|_| !discards_rows) {
        Some(cause) => {
            Err(Error::Stopped(format!("the table {name} may have the only copy of some rows ({cause}); {hint}")))
        }
        None => Ok(()),
    }
}

async fn check_not_standby(shared: &Shared, name: &str) -> Result<()> {
    // Also for a topic that seems to have no table: it may not be discovered yet, or be enabled only in the primary.
    match is_standby(&shared.admin, name).await? {
        true => Err(Error::Stopped(format!(
            "the topic {name} is a read-only copy; change its table from the primary cluster"
        ))),
        false => Ok(()),
    }
}

async fn retried<T, F: Future<Output = Result<T>>>(lake: &Lake, attempt: impl Fn() -> F) -> Result<T> {
    let mut failures = 0;
    loop {
        match attempt().await {
            Err(Error::Table(iceberg::Error::Conflict(_))) if failures + 1 < MAX_COMMIT_ATTEMPTS => failures += 1,
            outcome => return outcome,
        }
        lake.back_off(failures).await;
    }
}
