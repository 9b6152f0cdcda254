//! Raises `table-stopped` for a table whose topic was created again without `vltava.table.enable`. Only enabled topics
//! have a writer, so nothing else would report that the table gets no more rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conditions::Condition;
use conditions::table::tables::TABLE_STOPPED;

use crate::Shared;
use crate::error::Result;
use crate::options::topic_of;
use crate::progress::Progress;

const INTERVAL: Duration = Duration::from_secs(5);

/// For each table without a writer, the name and the id of the topic that it was written from.
type Sources = BTreeMap<String, String>;

/// Keeps the conditions, which are the problems that `vltava cluster health` shows, up to date until the process stops.
pub(crate) async fn watch(shared: Arc<Shared>) {
    // The raiser keeps the conditions of its last `set` raised.
    let raiser = shared.conditions.raiser();
    // The written tables are those of the enabled topics. `known` caches them with the sources of the other tables. The
    // catalog is read again only when they change, or while `raiser` holds a condition, whose remedy may be to drop the
    // table.
    let mut known: Option<(BTreeSet<String>, Sources)> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let written: BTreeSet<String> = shared.topics.borrow().values().map(|topic| topic.table_name()).collect();
        let sources = match known.take().filter(|(before, _)| *before == written && raiser.is_empty()) {
            Some((_, sources)) => Ok(sources),
            None => read_sources(&shared, &written).await,
        };
        // A failure to read the catalog or the topics leaves the conditions as they are. It is not reported here,
        // because the writers and the listing of the topics meet it too.
        let Ok(sources) = sources else { continue };
        if let Ok(found) = find(&shared, &sources).await {
            raiser.set(found);
        }
        known = Some((written, sources));
    }
}

/// Loads each table of the catalog that is not among the `written` ones, and finds its topic.
async fn read_sources(shared: &Shared, written: &BTreeSet<String>) -> Result<Sources> {
    let catalog = &shared.lake.catalog;
    let mut sources = Sources::new();
    for name in catalog.names().await? {
        if written.contains(&name) {
            continue;
        }
        // The catalog can have tables of other writers, which this service cannot load.
        let Ok(Some(table)) = catalog.load(&name).await else { continue };
        // Only a table to which this service has committed has a `Progress`.
        if let Ok(Some(progress)) = Progress::of(&table) {
            sources.insert(topic_of(&table).to_owned(), progress.topic_id);
        }
    }
    Ok(sources)
}

/// The conditions for those topics that have a new id, and neither enable nor explicitly disable their table.
async fn find(shared: &Shared, sources: &Sources) -> Result<Vec<Condition>> {
    let mut found = Vec::new();
    if sources.is_empty() {
        return Ok(found);
    }
    // The description has no offsets, so it does not wait for a leader that is down.
    for topic in shared.describe_without_logs(sources.keys().cloned().collect()).await? {
        let name = &topic.name;
        let is_new = sources.get(name).is_some_and(|id| !topic.has_id(id));
        if is_new && !topic.is_enabled && !topic.is_turned_off {
            let cause = format!(
                "the topic was created again without vltava.table.enable; first run `vltava configs alter --topic {name} \
                 --set vltava.table.enable=true`, or set that key to false to keep the table as it is"
            );
            found.push(TABLE_STOPPED.because(cause).topic(name));
        }
    }
    Ok(found)
}
