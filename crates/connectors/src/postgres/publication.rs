//! Creates the publication, unless that would make PostgreSQL reject the application's updates and deletes.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{ConfigError, Result};

use super::catalog::{Catalog, Listed, get};
use super::config::Settings;
use super::connection::identifier;

const MODE: &str = "publication.autocreate.mode";
/// The most tables that a message names.
const MAX_NAMED_TABLES: usize = 20;

const PUBLICATION: &str = "
    SELECT puballtables, pubviaroot, ARRAY(SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid)
    FROM pg_publication p WHERE pubname = $1";

/// Row filters and column lists exist since PostgreSQL 15. `to_jsonb` lets older servers run this query too.
const SUBSETS: &str = "
    SELECT r.prrelid, to_jsonb(t) ->> 'rowfilter', CASE WHEN to_jsonb(r) ->> 'prattrs' IS NOT NULL
        THEN ARRAY(SELECT jsonb_array_elements_text(to_jsonb(t) -> 'attnames')) END
    FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid
    JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_publication_tables t ON (t.pubname, t.schemaname, t.tablename) = (p.pubname, n.nspname, c.relname)
    WHERE p.pubname = $1";

/// The part of a table that the publication reports.
#[derive(Default)]
pub(super) struct Subset {
    /// A condition in SQL.
    pub row_filter: Option<String>,
    pub columns: Option<Vec<String>>,
}

/// The subsets of the tables that the publication lists, by their OIDs.
pub(super) async fn subsets(catalog: &Catalog, settings: &Settings) -> Result<BTreeMap<u32, Subset>> {
    let rows = catalog.query(SUBSETS, &[&settings.publication()]).await?;
    rows.iter().map(|row| Ok((get(row, 0)?, Subset { row_filter: get(row, 1)?, columns: get(row, 2)? }))).collect()
}

/// The publication as it exists.
pub(super) struct Publication {
    has_all_tables: bool,
    pub is_via_root: bool,
    /// The tables that it lists.
    tables: BTreeSet<u32>,
}

pub(super) async fn find(catalog: &Catalog, settings: &Settings) -> Result<Option<Publication>> {
    let rows = catalog.query(PUBLICATION, &[&settings.publication()]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let tables = get::<Vec<u32>>(row, 2)?.into_iter().collect();
    Ok(Some(Publication { has_all_tables: get(row, 0)?, is_via_root: get(row, 1)?, tables }))
}

/// The tables that the include and exclude lists select.
pub(super) fn captured(tables: &[Listed], settings: &Settings) -> Result<Vec<Listed>> {
    let mut captured = Vec::new();
    for table in tables {
        if settings.selection.captures(&table.schema, &table.name)? {
            captured.push(table.clone());
        }
    }
    Ok(captured)
}

/// The statements that set replica identities and the publication. The inner error says why they must not run.
pub(super) async fn plan(catalog: &Catalog, settings: &Settings) -> Result<Result<Vec<String>, ConfigError>> {
    let (existing, mut tables) = (find(catalog, settings).await?, catalog.tables().await?);
    let mut statements = Vec::new();
    for table in tables.iter_mut().filter(|table| !table.has_full_identity) {
        let selection = &settings.selection;
        if selection.wants_full_identity(&table.id())? && selection.captures(&table.schema, &table.name)? {
            statements.push(format!("ALTER TABLE {} REPLICA IDENTITY FULL", table.sql()));
            table.has_identity = true;
        }
    }
    let mut captured = captured(&tables, settings)?;
    captured.retain(|table| table.is_logged);
    Ok(statement(existing, &tables, &captured, settings).map(|last| statements.into_iter().chain(last).collect()))
}

fn statement(
    existing: Option<Publication>,
    tables: &[Listed],
    captured: &[Listed],
    settings: &Settings,
) -> Result<Option<String>, ConfigError> {
    let name = identifier(settings.publication());
    let reject = |why: &str| Err(ConfigError::new(MODE, format!("the publication {name} {why}")));
    let via_root = settings.config.flag("publish.via.partition.root");
    let options = if via_root { " WITH (publish_via_partition_root = true)" } else { "" };
    let wanted: BTreeSet<u32> = captured.iter().map(|table| table.oid).collect();
    // Another connector may share the publication, so tables are only ever added.
    let missing = captured.iter().filter(|table| existing.as_ref().is_none_or(|it| !it.tables.contains(&table.oid)));
    let list = missing.map(Listed::sql).collect::<Vec<_>>().join(", ");
    let is_in =
        |set: &BTreeSet<u32>, table: &Listed| table.ancestors.iter().chain([&table.oid]).any(|it| set.contains(it));
    match (settings.config.text(MODE), existing) {
        ("disabled", None) => reject("does not exist; create it, or use another mode"),
        ("no_tables", None) => Ok(Some(format!("CREATE PUBLICATION {name}{options}"))),
        ("all_tables", None) => {
            check_identities(tables.iter(), "use the mode `filtered` and leave them out of `table.include.list`")?;
            Ok(Some(format!("CREATE PUBLICATION {name} FOR ALL TABLES{options}")))
        }
        ("filtered", Some(existing)) if existing.has_all_tables => {
            reject("is for all tables and cannot be filtered; drop it, or use the mode `all_tables`")
        }
        ("filtered", None) if captured.is_empty() => reject("would be empty, because no table matches the lists"),
        ("filtered", Some(_)) if list.is_empty() => Ok(None),
        ("filtered", existing) => {
            let was_published = |table| existing.as_ref().is_some_and(|existing| is_in(&existing.tables, table));
            let added = tables.iter().filter(|table| is_in(&wanted, table) && !was_published(table));
            check_identities(added, "leave them out of `table.include.list`")?;
            Ok(Some(match existing {
                Some(_) => format!("ALTER PUBLICATION {name} ADD TABLE {list}"),
                None => format!("CREATE PUBLICATION {name} FOR TABLE {list}{options}"),
            }))
        }
        _ => Ok(None),
    }
}

fn check_identities<'a>(tables: impl Iterator<Item = &'a Listed>, alternative: &str) -> Result<(), ConfigError> {
    let at_risk = tables.filter(|table| table.is_logged && !table.is_partitioned && !table.has_identity);
    let Some(names) = names(at_risk.map(Listed::id).collect()) else { return Ok(()) };
    let message = format!(
        "PostgreSQL would reject updates and deletes on these tables once they are published, because they have no \
         replica identity: {names}. Give each a primary key, or run ALTER TABLE … REPLICA IDENTITY FULL, or \
         {alternative}"
    );
    Err(ConfigError::new(MODE, message))
}

/// Names those of `tables` whose changes the publication does not report under their own name.
pub(super) async fn unpublished(catalog: &Catalog, settings: &Settings, tables: &[Listed]) -> Result<Option<String>> {
    let sql = "SELECT schemaname || '.' || tablename FROM pg_publication_tables WHERE pubname = $1";
    let rows = catalog.query(sql, &[&settings.publication()]).await?;
    let published: BTreeSet<String> = rows.iter().map(|row| get(row, 0)).collect::<Result<_>>()?;
    Ok(names(tables.iter().map(Listed::id).filter(|id| !published.contains(id)).collect()))
}

fn names(mut names: Vec<String>) -> Option<String> {
    if names.len() > MAX_NAMED_TABLES {
        let more = names.split_off(MAX_NAMED_TABLES).len();
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}
