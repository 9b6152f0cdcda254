//! Creates the publication, unless that would make PostgreSQL reject the application's updates and deletes.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{ConfigError, Result};
use connector_support::inexact;
use tokio_postgres::error::SqlState;

use super::catalog::{Catalog, Listed, get};
use super::config::{Settings, VIA_ROOT};
use super::connection::identifier;
use super::{guard, sql_state};
use crate::incremental::repairs_itself;

pub(super) const MODE: &str = "publication.autocreate.mode";
/// The most tables that a message names.
const MAX_NAMED_TABLES: usize = 20;

/// From this version on, a publication can have whole schemas.
const SCHEMAS_VERSION: i32 = 150_000;
/// From this version on, stored generated columns can be published, and must be if the replica identity has them.
pub(super) const GENERATED_VERSION: i32 = 180_000;
/// ALTER TABLE blocks the application's statements while it waits for its lock.
const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '200ms'";

pub(super) const PARTIAL_KEY: &str = "the key has a generated column that PostgreSQL does not stream, so several rows \
    would share a key; set REPLICA IDENTITY FULL and `message.key.columns`, or leave the table out";

const SCHEMAS: &str =
    "SELECT pnnspid FROM pg_publication_namespace JOIN pg_publication p ON p.oid = pnpubid WHERE pubname = $1";

const PUBLICATION: &str = "
    SELECT puballtables, pubviaroot, ARRAY(SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid),
        (to_jsonb(p) ->> 'pubgencols' = 's') IS TRUE, pubinsert AND pubupdate AND pubdelete, pubupdate OR pubdelete,
        ARRAY(SELECT prrelid FROM pg_publication_rel r WHERE prpubid = p.oid AND to_jsonb(r) ->> 'prattrs' IS NOT NULL)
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

/// A publication.
#[derive(Clone, Default)]
pub(super) struct Publication {
    has_all_tables: bool,
    /// Whether it reports the changes of partitions under their root's name.
    pub is_via_root: bool,
    /// The tables that it lists.
    tables: BTreeSet<u32>,
    schemas: BTreeSet<u32>,
    /// The tables that it lists with their columns.
    with_columns: BTreeSet<u32>,
    /// Whether it reports stored generated columns.
    has_stored_columns: bool,
    has_all_operations: bool,
    /// Whether it reports updates or deletes.
    needs_identity: bool,
    server_version: i32,
}

impl Publication {
    /// The publication that the connector creates, before it has tables.
    fn planned(catalog: &Catalog) -> Publication {
        let server_version = catalog.version;
        let has_stored_columns = catalog.version >= GENERATED_VERSION;
        Publication { server_version, has_stored_columns, needs_identity: true, ..Publication::default() }
    }

    /// Whether the table is published. An unlogged table never is.
    pub(super) fn contains(&self, table: &Listed) -> bool {
        table.is_logged
            && (self.has_all_tables || self.schemas.contains(&table.schema_oid) || is_in(&self.tables, table))
    }

    /// The `captured` tables whose changes it reports under the name of a table that is not captured: that of a partition,
    /// or of a root. `tables` has all tables.
    pub(super) fn misnamed(&self, tables: &[Listed], captured: &[Listed]) -> BTreeSet<u32> {
        let reported = reported_side(captured.to_vec(), self.is_via_root);
        let oids = reported.iter().map(|table| table.oid);
        if !self.is_via_root {
            let with_partitions = BTreeSet::from_iter(tables.iter().flat_map(|table| &table.ancestors));
            return oids.filter(|oid| with_partitions.contains(oid)).collect();
        }
        let published = tables.iter().filter(|table| table.is_partitioned && self.contains(table));
        let roots = BTreeSet::from_iter(published.map(|table| table.oid));
        let has_root = |table: &&Listed| table.ancestors.iter().any(|ancestor| roots.contains(ancestor));
        reported.iter().filter(has_root).map(|table| table.oid).collect()
    }

    /// The problem of a [misnamed](Publication::misnamed) table, and the remedy.
    fn misnaming(&self, settings: &Settings) -> String {
        let other = if self.is_via_root { "its root" } else { "its partitions" };
        format!(
            "the publication reports the table's changes as those of {other}, which the lists leave out; capture \
             {other} instead, or run ALTER PUBLICATION {} SET (publish_via_partition_root = {})",
            identifier(settings.publication()),
            !self.is_via_root
        )
    }

    /// Why PostgreSQL rejects updates and deletes on a table of this publication, and the remedy.
    fn blocks(&self, table: &Listed) -> Option<&'static str> {
        // These are the generated columns of the replica identity: `v` for a virtual one, and `s` for a stored one.
        let generated = if table.has_full_identity { &table.generated } else { &table.generated_in_key };
        // An unlogged table is not published, and for a partitioned table the identities of its partitions count.
        if !self.needs_identity || !table.is_logged || table.is_partitioned {
            None
        } else if !table.has_identity {
            Some("Give each a primary key that is not deferrable, or run ALTER TABLE … REPLICA IDENTITY FULL")
        } else if is_in(&self.with_columns, table) {
            table.has_full_identity.then_some("A column list excludes REPLICA IDENTITY FULL; use a key as the identity")
        } else if generated.contains('v') {
            Some("A virtual generated column excludes REPLICA IDENTITY FULL; use a key as the identity")
        } else if generated.contains('s') && self.server_version >= GENERATED_VERSION && !self.has_stored_columns {
            Some("Run ALTER PUBLICATION … SET (publish_generated_columns = stored)")
        } else {
            None
        }
    }
}

/// Whether `set` has the table, or a partitioned table that contains it.
fn is_in(set: &BTreeSet<u32>, table: &Listed) -> bool {
    table.ancestors.iter().chain([&table.oid]).any(|oid| set.contains(oid))
}

pub(super) async fn find(catalog: &Catalog, name: &str) -> Result<Option<Publication>> {
    let rows = catalog.query(PUBLICATION, &[&name]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let schemas = if catalog.version >= SCHEMAS_VERSION { catalog.query(SCHEMAS, &[&name]).await? } else { Vec::new() };
    Ok(Some(Publication {
        has_all_tables: get(row, 0)?,
        is_via_root: get(row, 1)?,
        tables: get::<Vec<u32>>(row, 2)?.into_iter().collect(),
        has_stored_columns: get(row, 3)?,
        has_all_operations: get(row, 4)?,
        needs_identity: get(row, 5)?,
        with_columns: get::<Vec<u32>>(row, 6)?.into_iter().collect(),
        schemas: schemas.iter().map(|row| get(row, 0)).collect::<Result<_>>()?,
        server_version: catalog.version,
    }))
}

/// The kinds of generated columns that the stream lacks: `s` for stored ones, and `v` for virtual ones.
pub(super) async fn omitted_columns(catalog: &Catalog, settings: &Settings) -> Result<&'static str> {
    let publication = find(catalog, settings.publication()).await?.unwrap_or_else(|| Publication::planned(catalog));
    Ok(if publication.has_stored_columns { "v" } else { "sv" })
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

/// The captured tables. Of a partitioned table and its partitions, it has the side that the stream reports.
pub(super) async fn streamed(catalog: &Catalog, settings: &Settings) -> Result<Vec<Listed>> {
    let tables = captured(&catalog.tables().await?, settings)?;
    let is_via_root = match find(catalog, settings.publication()).await? {
        Some(publication) => publication.is_via_root,
        None => settings.publishes_via_root(),
    };
    Ok(reported_side(tables, is_via_root))
}

/// Keeps either the partitioned tables or their partitions.
pub(super) fn reported_side(mut tables: Vec<Listed>, is_via_root: bool) -> Vec<Listed> {
    if is_via_root {
        let captured: BTreeSet<u32> = tables.iter().map(|table| table.oid).collect();
        tables.retain(|table| !table.ancestors.iter().any(|ancestor| captured.contains(ancestor)));
    } else {
        let ancestors: BTreeSet<u32> = tables.iter().flat_map(|table| table.ancestors.clone()).collect();
        tables.retain(|table| !ancestors.contains(&table.oid));
    }
    tables
}

/// The error for a captured table whose changes would never arrive, because the publication reports them under the name
/// of a table that is not captured.
pub(super) async fn check_partitions(catalog: &Catalog, settings: &Settings) -> Result<Option<ConfigError>> {
    let existing = find(catalog, settings.publication()).await?;
    let is_new = existing.is_none();
    let publication = existing.unwrap_or_else(|| Publication {
        has_all_tables: settings.config.text(MODE) == "all_tables",
        is_via_root: settings.publishes_via_root(),
        ..Publication::planned(catalog)
    });
    let tables = catalog.tables().await?;
    let misnamed = publication.misnamed(&tables, &captured(&tables, settings)?);
    let names = names(tables.iter().filter(|table| misnamed.contains(&table.oid)).map(Listed::id).collect());
    let problem = match is_new {
        true => format!(
            "the changes would have the name of a table that the lists leave out; set this key to {}",
            !publication.is_via_root
        ),
        false => publication.misnaming(settings),
    };
    Ok(names.map(|names| ConfigError::new(VIA_ROOT, format!("{names}: {problem}"))))
}

/// Adds the captured tables that a `filtered` publication lacks, unless that would block their updates. Returns the
/// tables that it has added, or that it will try again because they were locked.
pub(super) async fn add_new(catalog: &Catalog, settings: &Settings, tables: &[Listed]) -> Result<BTreeSet<u32>> {
    let mut handled = BTreeSet::new();
    if settings.config.text(MODE) != "filtered" {
        return Ok(handled);
    }
    let Some(publication) = find(catalog, settings.publication()).await? else { return Ok(handled) };

    for table in tables.iter().filter(|table| table.is_logged && !publication.contains(table)) {
        let mut parts = tables.iter().filter(|part| part.oid == table.oid || part.ancestors.contains(&table.oid));
        if !settings.selection.captures(&table.schema, &table.name)?
            || parts.any(|part| publication.blocks(part).is_some())
        {
            continue;
        }
        // The lock waits for open writes, whose rows neither the stream nor a later check would see.
        let name = identifier(settings.publication());
        let list = table.sql();
        let sql = format!("{LOCK_TIMEOUT}; LOCK {list} IN SHARE MODE; ALTER PUBLICATION {name} ADD TABLE {list}");
        match catalog.execute(&sql).await {
            Ok(()) => tracing::info!(table = table.id(), "added a table to the publication"),
            // The lock timeout has expired.
            Err(error) if sql_state::has(&error, &SqlState::LOCK_NOT_AVAILABLE) => {}
            // The report of unpublished tables names it.
            Err(_) => continue,
        }
        let parts = tables.iter().filter(|part| part.oid == table.oid || part.ancestors.contains(&table.oid));
        handled.extend(parts.map(|part| part.oid));
    }
    Ok(handled)
}

/// The SQL statements that set replica identities, and then create or extend the publication. The outer error is a
/// failure to find out. The inner one is a problem with the configuration, for which the statements must not run.
pub(super) async fn plan(catalog: &Catalog, settings: &Settings) -> Result<Result<Vec<String>, ConfigError>> {
    let existing = find(catalog, settings.publication()).await?;
    let mut tables = catalog.tables().await?;
    let mut statements = Vec::new();
    let mut altered = Vec::new();

    // The guard is an event trigger that gives a replica identity to a table that later DDL leaves without one. If
    // it is about to be created with a publication for all tables, and `auto.repair` is on, the existing tables
    // without an identity get one too.
    let is_new = existing.is_none() && settings.config.text(MODE) == "all_tables";
    let is_new_publication = true;
    let is_guarded =
        is_new && repairs_itself(&settings.config) && guard::is_wanted(catalog, settings, is_new_publication).await?;
    // `wants_full_identity` is true for the tables that `replica.identity.autoset.values` selects.
    for table in tables.iter_mut().filter(|table| !table.has_full_identity) {
        let selection = &settings.selection;
        let lacks_identity = table.is_logged && !table.is_partitioned && !table.has_identity;
        if is_guarded && lacks_identity
            || selection.wants_full_identity(&table.id())? && selection.captures(&table.schema, &table.name)?
        {
            statements.push(format!("{LOCK_TIMEOUT}; ALTER TABLE {} REPLICA IDENTITY FULL", table.sql()));
            // The checks below see the table as it will be after this statement.
            table.has_identity = true;
            table.has_full_identity = true;
            altered.push(table.clone());
        }
    }

    // The new identity must also work with other publications.
    if !altered.is_empty() {
        for row in catalog.query("SELECT pubname::text FROM pg_publication", &[]).await? {
            let Some(other) = find(catalog, &get::<String>(&row, 0)?).await? else { continue };
            let published = altered.iter().filter(|table| other.contains(table));
            if let Err(error) = check_identities(&other, published, "remove them from this key") {
                return Ok(Err(ConfigError::new("replica.identity.autoset.values", error.message)));
            }
        }
    }

    let mut captured = captured(&tables, settings)?;
    // PostgreSQL cannot publish an unlogged table.
    captured.retain(|table| table.is_logged);
    // An older server does not stream generated columns, so the records of such a table need `message.key.columns`.
    for table in captured.iter().filter(|table| !table.has_full_identity && !table.generated_in_key.is_empty()) {
        if catalog.version < GENERATED_VERSION && !settings.selection.has_key_columns(&table.id())? {
            return Ok(Err(ConfigError::new("table.include.list", format!("{}: {PARTIAL_KEY}", table.id()))));
        }
    }

    let target = existing.clone().unwrap_or_else(|| Publication::planned(catalog));
    // Users send commands to the connector by inserting into the signal table (`signal.data.collection`). So it is
    // published too, unless it is captured anyway or that would block its updates.
    let signals = tables.iter().find(|table| table.is_logged && settings.is_signal_table(&table.schema, &table.name));
    let signals = signals
        .filter(|signal| target.blocks(signal).is_none() && captured.iter().all(|other| other.oid != signal.oid));
    // Only for a new publication: a running connector may lack the right to add the table.
    captured.extend(signals.filter(|_| existing.is_none()).cloned());
    let last = statement(existing, &target, &tables, &captured, settings);
    Ok(last.map(|last| statements.into_iter().chain(last).collect()))
}

/// The statement that creates or extends the publication, or `None` if none is needed. `target` is the existing or the
/// planned publication. `tables` has all tables of the database, and `captured` those to publish.
fn statement(
    existing: Option<Publication>,
    target: &Publication,
    tables: &[Listed],
    captured: &[Listed],
    settings: &Settings,
) -> Result<Option<String>, ConfigError> {
    let name = identifier(settings.publication());
    let reject = |why: &str| Err(ConfigError::new(MODE, format!("the publication {name} {why}")));
    let via_root = settings.publishes_via_root();
    let generated = if target.has_stored_columns { ", publish_generated_columns = stored" } else { "" };
    let options = format!(" WITH (publish_via_partition_root = {via_root}{generated})");

    let wanted: BTreeSet<u32> = captured.iter().map(|table| table.oid).collect();
    // Another connector may share the publication, so tables are only ever added.
    let missing =
        captured.iter().filter(|table| existing.as_ref().is_none_or(|existing| !existing.tables.contains(&table.oid)));
    let list = missing.map(Listed::sql).collect::<Vec<_>>().join(", ");

    match (settings.config.text(MODE), existing) {
        ("disabled", None) => reject("does not exist; create it, or use another mode"),
        ("no_tables", None) => Ok(Some(format!("CREATE PUBLICATION {name}{options}"))),
        ("all_tables", None) => {
            check_identities(
                target,
                tables.iter(),
                "use the mode `filtered` and leave them out of `table.include.list`",
            )?;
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
            check_identities(target, added, "leave them out of `table.include.list`")?;
            Ok(Some(match existing {
                Some(_) => format!("ALTER PUBLICATION {name} ADD TABLE {list}"),
                None => format!("CREATE PUBLICATION {name} FOR TABLE {list}{options}"),
            }))
        }
        // The other modes leave an existing publication as it is.
        _ => Ok(None),
    }
}

/// Fails if the publication would block updates and deletes on one of `tables`. `alternative` is a further remedy.
fn check_identities<'a>(
    publication: &Publication,
    tables: impl Iterator<Item = &'a Listed>,
    alternative: &str,
) -> Result<(), ConfigError> {
    let (blocked, remedies): (Vec<_>, BTreeSet<_>) =
        tables.filter_map(|table| Some((table.id(), publication.blocks(table)?))).unzip();
    let Some(names) = names(blocked) else { return Ok(()) };
    let message = format!(
        "PostgreSQL rejects updates and deletes on these tables while they are published, because they have no \
         usable replica identity: {names}. {}, or {alternative}",
        Vec::from_iter(remedies).join(". ")
    );
    Err(ConfigError::new(MODE, message))
}

/// Warns of the tables that the publication blocks, and of changes that it does not report. Returns the captured tables
/// whose changes do not arrive, each with the problem and its remedy.
pub(super) async fn report(catalog: &Catalog, settings: &Settings, tables: &[Listed]) -> Result<BTreeMap<u32, String>> {
    let mut missing = BTreeMap::new();
    let Some(publication) = find(catalog, settings.publication()).await? else { return Ok(missing) };
    // These two warnings are about a configuration key. `settings.warn` below warns once for each table and kind of
    // problem.
    let warnings = settings.config.warnings();
    if !publication.has_all_operations {
        warnings
            .warn("publication.name", "the publication omits inserts, updates or deletes; check its `publish` option");
    }
    if settings.config.flag(VIA_ROOT) && !publication.is_via_root {
        warnings.warn(VIA_ROOT, "the publication exists without this option; run ALTER PUBLICATION");
    }
    let misnamed = publication.misnamed(tables, &captured(tables, settings)?);
    for table in tables {
        let is_published = publication.contains(table);
        match check_identities(&publication, [table].into_iter().filter(|_| is_published), "do not publish them") {
            Ok(()) => warnings.withdraw(&format!("{} (blocked)", table.id())),
            Err(error) => settings.warn(&table.id(), "blocked", error.message),
        }
        // A partitioned table has no rows of its own, so the publication can lack only its partitions.
        let problem = if misnamed.contains(&table.oid) {
            publication.misnaming(settings)
        } else if !is_published && !table.is_partitioned && settings.selection.captures(&table.schema, &table.name)? {
            "the publication lacks or has lacked the table, so its changes were not captured; add it and take an \
             incremental snapshot, or leave it out of the lists"
                .to_owned()
        } else {
            continue;
        };
        settings.warn(&table.id(), "unpublished", &problem);
        missing.insert(table.oid, problem);
    }
    Ok(missing)
}

/// Fails if the snapshot would start a copy that no change ever reaches. With `no_tables`, the user adds them later.
pub(super) async fn require_published(catalog: &Catalog, settings: &Settings) -> Result<()> {
    if !inexact::stops(&settings.config) || !settings.takes_snapshot() || settings.config.text(MODE) == "no_tables" {
        return Ok(());
    }
    let publication = find(catalog, settings.publication()).await?.unwrap_or_default();
    let mut missing = Vec::new();
    for table in streamed(catalog, settings).await? {
        // The partitions of a partitioned table can be published one by one.
        if !table.is_partitioned && !publication.contains(&table) && settings.selection.snapshots(&table.id())? {
            missing.push(table.id());
        }
    }
    let Some(names) = names(missing) else { return Ok(()) };
    let message = format_args!(
        "the publication lacks these tables, so their changes would never arrive; leave them out with \
         `table.include.list` or `table.exclude.list`, or run ALTER PUBLICATION {} ADD TABLE, or for an unlogged one \
         ALTER TABLE … SET LOGGED",
        identifier(settings.publication())
    );
    Err(inexact::failure(names, message))
}

/// Names those of `tables` whose changes the publication does not report under their own name.
pub(super) async fn unpublished(catalog: &Catalog, settings: &Settings, tables: &[Listed]) -> Result<Option<String>> {
    let sql = "SELECT schemaname || '.' || tablename FROM pg_publication_tables WHERE pubname = $1";
    let rows = catalog.query(sql, &[&settings.publication()]).await?;
    let published: BTreeSet<String> = rows.iter().map(|row| get(row, 0)).collect::<Result<_>>()?;
    Ok(names(tables.iter().map(Listed::id).filter(|id| !published.contains(id)).collect()))
}

/// The names as a list of limited length for a message, or `None` if there are none.
fn names(mut names: Vec<String>) -> Option<String> {
    if names.len() > MAX_NAMED_TABLES {
        let more = names.split_off(MAX_NAMED_TABLES).len();
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}
