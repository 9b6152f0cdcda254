//! Polls the catalog for what the stream does not report: DDL that changes rows, and tables that the publication
//! misses or blocks. It reads a table of the application only to see whether an unpublished one is empty.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Result, SourceOffset};
use md5::{Digest, Md5};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::catalog::{Catalog, Listed, get};
use super::config::Settings;
use super::publication;

/// The key of the source offset for the fingerprint, which reveals DDL between two runs of the task.
pub(super) const OFFSET_KEY: &str = "ddl_fingerprint";

const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The pause is this many times as long as the last check, so a large catalog is read less often.
const PAUSE_FACTOR: u32 = 30;

/// A longer `varchar` changes no value. `$1` and `$2` pair each captured table with itself and with its partitions.
///
/// `ALTER COLUMN … TYPE … USING` changes both of the last two results: the column's version and the table's files.
/// VACUUM FULL, CLUSTER and TRUNCATE change only the files. The version is the OID of the default if there is one,
/// because VACUUM FULL changes `xmin` when it clears `atthasmissing`.
const COLUMNS: &str = "
    SELECT attrelid, attnum, attname::text,
        format_type(atttypid, CASE WHEN atttypid <> 'varchar'::regtype THEN atttypmod END),
        atthasdef OR atthasmissing OR attnotnull OR typdefault IS NOT NULL,
        coalesce('d' || d.oid::text, a.xmin::text), files
    FROM (SELECT root, sum(relfilenode::int8)::int8 AS files
        FROM unnest($1::oid[], $2::oid[]) p (root, part) JOIN pg_class c ON c.oid = part GROUP BY root) f
    JOIN pg_attribute a ON attrelid = root AND attnum > 0 JOIN pg_type t ON t.oid = atttypid
    LEFT JOIN pg_attrdef d ON adrelid = attrelid AND adnum = attnum";

/// Finds a partition that existed before it was attached. ATTACH PARTITION rewrites all its rows in `pg_attribute`,
/// whereas PARTITION OF writes them in an earlier command than the row in `pg_inherits`.
const ATTACHED: &str = "SELECT FROM pg_inherits i JOIN pg_class c ON c.oid = inhrelid JOIN pg_type t ON t.oid = reltype
    WHERE inhrelid = $1 AND (NOT i.xmin = t.xmin OR NOT EXISTS (
        SELECT FROM pg_attribute a WHERE attrelid = inhrelid AND attnum > 0 AND NOT attisdropped
            AND a.xmin = i.xmin AND a.cmin::text::int8 < i.cmin::text::int8))";

struct Column {
    name: String,
    kind: String,
    version: String,
    files: i64,
}

/// The hashes of a fingerprint, in their order.
enum Part {
    /// The names, columns and partitions.
    Definitions,
    Versions,
    Files,
}

#[derive(Default)]
struct State {
    tables: HashMap<u32, Listed>,
    /// By table and column number.
    columns: HashMap<(u32, i16), Column>,
    /// Each [`Part`] of each captured table.
    hashes: HashMap<u32, [u64; 3]>,
}

impl State {
    /// Offsets store the result, so a change to `fact`'s format causes a false warning after an upgrade.
    fn add_to_hash(&mut self, table: u32, part: Part, fact: &str) {
        let digest = Md5::digest(format!("{table} {fact}"));
        let hash = digest[..8].iter().fold(0_u64, |hash, byte| (hash << 8) | u64::from(*byte));
        self.hashes.entry(table).or_default()[part as usize] ^= hash;
    }

    /// Covers the tables up to `max_oid`, so that a table created later does not change it.
    fn fingerprint(&self, max_oid: u32) -> String {
        let tables = self.hashes.iter().filter(|(oid, _)| **oid <= max_oid);
        let hash = |part: usize| tables.clone().fold(0_u64, |all, (_, hashes)| all ^ hashes[part]);
        format!("{max_oid}:{:x}:{:x}:{:x}", hash(0), hash(1), hash(2))
    }
}

pub(super) struct Drift {
    settings: Arc<Settings>,
    catalog: Catalog,
    last: State,
    /// The captured tables that the publication lacks, and whether that is stored as a difference.
    unpublished: HashMap<u32, bool>,
    fingerprint: watch::Sender<String>,
}

impl Drift {
    /// Reads the state that later checks compare with.
    pub(super) async fn new(settings: Arc<Settings>, catalog: Catalog) -> Result<Drift> {
        let fingerprint = watch::channel(String::new()).0;
        let mut drift = Drift { settings, catalog, last: State::default(), unpublished: HashMap::new(), fingerprint };
        drift.compare(drift.catalog.tables().await?).await?;
        Ok(drift)
    }

    /// The fingerprint of the last check.
    pub(super) fn subscribe(&self) -> watch::Receiver<String> {
        self.fingerprint.subscribe()
    }

    /// Warns if the tables have changed since `offset` was stored. Older offsets and Debezium's have no fingerprint.
    pub(super) fn check_stored(&self, offset: &SourceOffset) {
        let stored = offset.get(OFFSET_KEY).and_then(serde_json::Value::as_str).unwrap_or_default();
        let Some(max_oid) = stored.split_once(':').and_then(|(oid, _)| oid.parse::<u32>().ok()) else { return };
        let current = self.last.fingerprint(max_oid);
        // An older fingerprint has only the first part.
        let differs: Vec<bool> =
            stored.split(':').zip(current.split(':')).skip(1).map(|(old, new)| old != new).collect();
        let change = match differs[..] {
            [true, ..] => "the captured tables, their columns or partitions changed",
            [_, true, true] => "ALTER COLUMN may have rewritten the values of a captured table",
            _ => return,
        };
        self.warn("database", None, &format!("{change} while the task was stopped"));
    }

    pub(super) async fn run(mut self) {
        let mut pause = MIN_INTERVAL;
        let mut retrying = self.settings.config.warnings().retrying_in_background("check for DDL");
        loop {
            sleep(pause).await;
            let start = Instant::now();
            match self.check().await {
                Ok(()) => retrying.succeeded(),
                Err(error) => {
                    self.settings.warn("database", "catalog", format_args!("cannot check for DDL: {error}"));
                    retrying.failed(error);
                }
            }
            pause = (start.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    async fn check(&mut self) -> Result<()> {
        let tables = self.catalog.tables().await?;
        self.check_published(&tables).await?;
        self.compare(tables).await
    }

    /// Reports the captured tables that have rows while the publication lacks them. Publishing them does not repair that.
    pub(super) async fn check_published(&mut self, tables: &[Listed]) -> Result<()> {
        let missing = publication::report(&self.catalog, &self.settings, tables).await?;
        let before = std::mem::take(&mut self.unpublished);
        for table in tables.iter().filter(|it| missing.contains(&it.oid) || before.contains_key(&it.oid)) {
            let (id, mut is_stored) = (table.id(), before.get(&table.oid) == Some(&true));
            if !is_stored && self.catalog.may_have_rows(table).await {
                let message = "the publication lacks or has lacked the table, so its changes were not captured; add it and \
                    take an incremental snapshot, or leave it out of the lists";
                self.settings.copy_differs(&id, "unpublished", Some(&id), message);
                is_stored = true;
            }
            if missing.contains(&table.oid) {
                self.unpublished.insert(table.oid, is_stored);
            } else {
                self.settings.config.warnings().withdraw(&format!("{id} (unpublished)"));
            }
        }
        Ok(())
    }

    async fn compare(&mut self, tables: Vec<Listed>) -> Result<()> {
        let captured: HashSet<u32> = publication::captured(&tables, &self.settings)?.iter().map(|it| it.oid).collect();
        let mut next = State::default();
        let (mut roots, mut parts) = (Vec::<u32>::new(), Vec::<u32>::new());
        for table in tables {
            for oid in table.ancestors.iter().chain([&table.oid]).filter(|oid| captured.contains(*oid)) {
                roots.push(*oid);
                parts.push(table.oid);
                next.add_to_hash(*oid, Part::Definitions, &format!("{} {}", table.oid, table.id()));
            }
            next.tables.insert(table.oid, table);
        }
        for (oid, old) in &self.last.tables {
            let new = next.tables.get(oid);
            let ancestors = new.map_or(&[][..], |new| &new.ancestors);
            if old.ancestors != ancestors && old.ancestors.iter().chain(ancestors).any(|it| captured.contains(it)) {
                self.warn(&old.id(), None, "the partition was attached, detached or dropped");
            } else if new.is_none_or(|new| new.id() != old.id())
                && (captured.contains(oid) || self.settings.selection.captures(&old.schema, &old.name)?)
            {
                self.warn(&old.id(), None, "the table was renamed or dropped");
            }
        }
        for (oid, new) in &next.tables {
            if !self.last.tables.contains_key(oid)
                && new.ancestors.iter().any(|it| captured.contains(it) && self.last.tables.contains_key(it))
                && !self.catalog.query(ATTACHED, &[oid]).await?.is_empty()
            {
                self.warn(&new.id(), None, "the partition was attached");
            }
        }
        let names: HashSet<(u32, &str)> = self.last.columns.iter().map(|(id, column)| (id.0, &*column.name)).collect();
        for row in self.catalog.query(COLUMNS, &[&roots, &parts]).await? {
            let id: (u32, i16) = (get(&row, 0)?, get(&row, 1)?);
            let column =
                Column { name: get(&row, 2)?, kind: get(&row, 3)?, version: get(&row, 5)?, files: get(&row, 6)? };
            let change = match self.last.columns.get(&id) {
                Some(old) if old.name != column.name || old.kind != column.kind => {
                    Some("the column was renamed or retyped")
                }
                Some(old) => (old.version != column.version && old.files != column.files)
                    .then_some("ALTER COLUMN may have rewritten the column's values"),
                None if names.contains(&(id.0, &*column.name)) => Some("the column was dropped and added again"),
                None => get::<bool>(&row, 4)?.then_some("the column was added with a default"),
            };
            if let (Some(change), Some(table)) = (change, self.last.tables.get(&id.0)) {
                // A snapshot cannot name a partition of a captured table.
                let snapshot = captured.contains(&id.0).then(|| table.id());
                self.warn(&format!("{}.{}", table.id(), column.name), snapshot.as_deref(), change);
            }
            next.add_to_hash(id.0, Part::Definitions, &format!("{} {} {}", id.1, column.name, column.kind));
            next.add_to_hash(id.0, Part::Versions, &format!("{} {}", id.1, column.version));
            next.add_to_hash(id.0, Part::Files, &format!("{} {}", id.1, column.files));
            next.columns.insert(id, column);
        }
        // Dropped columns stay known. A table has at most 1,600 column numbers.
        for (id, column) in self.last.columns.drain().filter(|(id, _)| next.tables.contains_key(&id.0)) {
            next.columns.entry(id).or_insert(column);
        }
        let fingerprint = next.fingerprint(next.hashes.keys().copied().max().unwrap_or(0));
        self.fingerprint.send_if_modified(|old| std::mem::replace(old, fingerprint.clone()) != fingerprint);
        self.last = next;
        Ok(())
    }

    fn warn(&self, subject: &str, table: Option<&str>, change: &str) {
        let remedy = "PostgreSQL streams no change for the existing rows; apply the same DDL to copies of the table";
        self.settings.copy_differs(subject, "DDL", table, format_args!("{change}. {remedy}"));
    }
}
