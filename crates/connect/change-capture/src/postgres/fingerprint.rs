//! The fingerprint of a table: its whole definition in the catalog, except for the parts that are known to be harmless.
//!
//! A change has an effect on the table's copies, which consumers build from its change events: they are probably equal
//! (`Rewritten`), equal if they follow column ids and types (`Followed`), equal unless the change was an unusual one
//! (`Unsure`), or not equal (`Differs`). The *stream* is the logical replication of the connector's publication.

use std::collections::{BTreeMap, HashMap, HashSet};

use connect_api::{Error, Result};
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::catalog::{Catalog, Definition, Listed, get};
use super::config::Settings;
use super::pgoutput::Relation;
use super::publication;
use crate::incremental::{Effect, KEY_DEFAULT, KeyedBy};

/// One row for each table. `$1` and `$2` pair it with itself and with its partitions. The query locks no table.
///
/// A longer `varchar` changes no value. A column's version is the OID of its default if there is one, because VACUUM FULL
/// changes `xmin` when it clears `atthasmissing`. The key is the one that events have.
///
/// `rest` has a hash of the table's row in `pg_class` and of each row in `pg_attribute`, without the catalog's columns in
/// `$4`. It includes the attributes of the composite types within a column's type.
const FINGERPRINTS: &str = "
    WITH RECURSIVE enums (type, base) AS (
        SELECT oid, oid FROM pg_type WHERE typtype = 'e'
        UNION SELECT t.oid, base FROM pg_type t JOIN enums ON type = CASE t.typelem WHEN 0 THEN t.typbasetype ELSE t.typelem END),
    labels AS (
        SELECT type, json_object_agg(e.oid::text, enumlabel) AS labels FROM enums JOIN pg_enum e ON enumtypid = base GROUP BY type),
    inner_types (type, part) AS (
        SELECT DISTINCT atttypid, atttypid FROM pg_attribute WHERE attrelid = ANY ($1::oid[]) AND atttypid >= 16384
        UNION SELECT type, coalesce(atttypid, nullif(typelem, 0), typbasetype) FROM inner_types
            JOIN pg_type t ON t.oid = part LEFT JOIN pg_attribute ON attrelid = typrelid),
    composites AS (
        SELECT type, jsonb_agg((attnum, atttypid)::text ORDER BY attrelid, attnum) AS attributes FROM inner_types
        JOIN pg_type t ON t.oid = part JOIN pg_attribute ON attrelid = typrelid GROUP BY type)
    SELECT root, json_build_object(
        'oid', root::int8,
        'files', (SELECT json_object_agg(oid::text, relfilenode::int8) FROM pg_class WHERE oid = ANY (parts)),
        'listing', (SELECT sum(r.oid::int8)::int8 FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid
            WHERE pubname = $3 AND prrelid = root),
        'toast', (SELECT reltoastrelid::int8 FROM pg_class c, pg_publication WHERE c.oid = root AND pubname = $3 AND pubtruncate),
        'key', coalesce((SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index JOIN pg_class c ON c.oid = indexrelid
            WHERE indrelid = root AND indisunique AND indisvalid AND indexprs IS NULL AND indpred IS NULL
            ORDER BY indisprimary DESC, indisreplident DESC, relname LIMIT 1), '{}'),
        'rest', (SELECT json_object_agg(number, left(md5(facts::text), 6)) FROM (
            SELECT 0, to_jsonb(c) - $4::text[] FROM pg_class c WHERE oid = root
            UNION ALL SELECT attnum, to_jsonb(a) - $4::text[] || coalesce(attributes, '[]')
            FROM pg_attribute a LEFT JOIN composites ON type = atttypid
            WHERE attrelid = root AND attnum > 0 AND NOT attisdropped) r (number, facts)),
        'filled', ARRAY(SELECT DISTINCT attname FROM pg_attribute WHERE attrelid = ANY (parts) AND atthasmissing),
        'columns', coalesce((SELECT json_object_agg(attnum, json_build_array(
                attname, format_type(atttypid, CASE WHEN atttypid <> 'varchar'::regtype THEN atttypmod END), atttypid::int8,
                coalesce('d' || d.oid::text, a.xmin::text), attgenerated::text, coalesce(labels, '{}')))
            FROM pg_attribute a LEFT JOIN pg_attrdef d ON adrelid = attrelid AND adnum = attnum
            LEFT JOIN labels ON type = atttypid WHERE attrelid = root AND attnum > 0 AND NOT attisdropped), '{}'))::text
    FROM (SELECT root, array_agg(part) AS parts FROM unnest($1::oid[], $2::oid[]) p (root, part) GROUP BY root) t
    WHERE EXISTS (SELECT FROM pg_class WHERE oid = root)";

/// The columns of `pg_class` and `pg_attribute` that change no row, or that the fingerprint has elsewhere.
const HARMLESS: &str = "oid relname relnamespace reltype relfilenode reltoastrelid reltablespace relrewrite relnatts \
    relpages reltuples relallvisible relallfrozen relfrozenxid relminmxid relhasindex relchecks relhasrules relhastriggers \
    relhassubclass relispartition relpartbound relreplident relowner relacl reloptions relrowsecurity relforcerowsecurity \
    attrelid attnum attname atttypid atttypmod attcacheoff attstattarget attstorage attcompression attoptions attacl \
    attnotnull atthasdef atthasmissing attmissingval attidentity attislocal attinhcount";

/// As many as a table can have columns, including dropped ones.
const MAX_VACATED_NAMES: usize = 1_600;

/// Each can hold all values of the earlier ones.
const INTEGERS: [&str; 3] = ["smallint", "integer", "bigint"];

/// Its JSON is an array, because the offset has one for each column.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(from = "ColumnParts", into = "ColumnParts")]
struct Column {
    name: String,
    kind: String,
    type_oid: u32,
    /// It changes with each ALTER COLUMN.
    version: String,
    /// `attgenerated`.
    generated: String,
    /// The labels of an enum, also within an array or a domain, by their OIDs.
    labels: BTreeMap<u32, String>,
}

type ColumnParts = (String, String, u32, String, String, BTreeMap<u32, String>);

impl From<ColumnParts> for Column {
    fn from((name, kind, type_oid, version, generated, labels): ColumnParts) -> Column {
        Column { name, kind, type_oid, version, generated, labels }
    }
}

impl From<Column> for ColumnParts {
    fn from(Column { name, kind, type_oid, version, generated, labels }: Column) -> ColumnParts {
        (name, kind, type_oid, version, generated, labels)
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct Fingerprint {
    pub oid: u32,
    /// The file of the table and of each partition, by their OIDs. Rewriting or truncating a table gives it a new one.
    pub files: BTreeMap<u32, u32>,
    /// Identifies the table's entry in the publication, with its row filter and its column list.
    listing: Option<i64>,
    /// The OID of its TOAST table, or 0. It is `None` unless the publication has truncates.
    toast: Option<u32>,
    /// The numbers of the key's columns.
    pub key: Vec<i16>,
    /// The columns whose default stands for the value of older rows.
    filled: Vec<String>,
    /// By their numbers.
    columns: BTreeMap<i16, Column>,
    /// See [`FINGERPRINTS`]. The table has the number 0. Earlier releases stored none.
    rest: BTreeMap<i16, String>,
    /// Events have this name, and not that of its partitions or of its root.
    pub is_reported: bool,
    /// Whether the publication includes the table, so that the stream has its changes.
    is_published: bool,
}

/// A difference between two fingerprints.
#[derive(Debug, PartialEq)]
pub(super) struct Change {
    pub effect: Effect,
    pub column: Option<String>,
    /// The kind in the key of its warning.
    pub kind: &'static str,
    pub message: &'static str,
    /// It changes only the rows that the table still has, so it does not matter in an empty table.
    pub needs_rows: bool,
}

pub(super) const NEW_KEY: &str =
    "the table's key has changed, so later events do not replace or delete the earlier rows";
const PASSED_NAME: &str = "the name has passed to another column";
const UNPUBLISHED: &str = "the publication has lacked the table or a part of it, so those changes were not captured";
const WIDENED: &str = "the column has become a wider integer, which copies follow unless USING has changed its values; \
    then take a snapshot with --replace";
const ALL_PARTITIONS: &str = "all partitions have new files, which is harmless unless they were truncated one by one; \
    then take a snapshot with --replace";

impl Change {
    pub(super) fn of_table(effect: Effect, message: &'static str) -> Change {
        Change { effect, column: None, kind: "DDL", message, needs_rows: false }
    }

    /// The table has rows that no event has shown as they are.
    pub(super) fn of_rows(message: &'static str) -> Change {
        Change { needs_rows: true, ..Change::of_table(Effect::Differs, message) }
    }
}

impl Fingerprint {
    pub(super) fn keyed_by<'a>(&'a self, table: &'a str) -> KeyedBy<'a> {
        let key = self.key.iter().filter_map(|number| self.columns.keys().position(|other| other == number)).collect();
        KeyedBy { table, columns: self.columns.values().map(|column| &*column.name).collect(), key }
    }

    /// What has changed since `old`. `is_streamed` says whether events have a column with this name and `attgenerated`.
    pub(super) fn since(&self, old: &Fingerprint, is_streamed: impl Fn(&str, &str) -> bool) -> Vec<Change> {
        if self.oid != old.oid {
            return vec![Change::of_table(Effect::Differs, "another table has taken the name")];
        }
        let has_new_file = |(part, file): (&u32, &u32)| self.files.get(part).is_some_and(|new| new != file);
        // The number of the table's parts, itself or its partitions, that have a new file.
        let rewritten = old.files.iter().filter(|file| has_new_file(*file)).count();

        let mut changes = Vec::new();
        for (number, column) in self.columns.iter().filter(|(_, column)| is_streamed(&column.name, &column.generated)) {
            if let Some((effect, message)) = self.column_since(*number, old, rewritten > 0) {
                changes.push(Change { effect, column: Some(column.name.clone()), ..Change::of_rows(message) });
            }
        }
        // A rewrite can change rows without any event, so new files are a change of their own. The exceptions are files
        // that the stream accounts for, and a column's change that already has a more serious effect than `Followed`.
        if rewritten > 0
            && !self.was_streamed_since(old)
            && changes.iter().all(|change| change.effect == Effect::Followed)
        {
            changes.push(self.new_files(rewritten));
        }

        let whole_table = 0;
        if self.differs_in_rest(whole_table, old) {
            changes.push(Change::of_table(Effect::Followed, "a property of the table has changed"));
        }
        if old.files.keys().any(|part| !self.files.contains_key(part)) {
            changes.push(Change::of_table(Effect::Differs, "a partition was detached or dropped"));
        }
        if self.key != old.key {
            changes.push(Change::of_table(Effect::Differs, NEW_KEY));
        }
        // The stream has lacked rows if the table was unpublished, if events named its root or its partitions instead,
        // or if its entry in the publication was replaced.
        if self.is_published && (!old.is_published || !old.is_reported || self.listing != old.listing) {
            changes.push(Change { kind: "unpublished", ..Change::of_rows(UNPUBLISHED) });
        }
        changes
    }

    /// Finds new columns with the name of an earlier column, whose values a copy still has. `vacated` holds the names
    /// that the table no longer has, and this function updates it.
    pub(super) fn reused_names(&self, old: &Fingerprint, vacated: &mut Vec<String>) -> Vec<Change> {
        let has_name = |table: &Fingerprint, name: &str| table.columns.values().any(|column| column.name == name);
        let mut changes = Vec::new();
        for (number, column) in &self.columns {
            if !old.columns.contains_key(number) && vacated.contains(&column.name) {
                changes.push(Change { column: Some(column.name.clone()), ..Change::of_rows(PASSED_NAME) });
            }
        }

        vacated.retain(|name| !has_name(self, name));
        vacated.extend(
            old.columns.values().filter(|column| !has_name(self, &column.name)).map(|column| column.name.clone()),
        );
        vacated.drain(..vacated.len().saturating_sub(MAX_VACATED_NAMES));
        changes
    }

    /// The most serious change of the column with this number. `is_rewritten` says that the table has a new file.
    fn column_since(&self, number: i16, old: &Fingerprint, is_rewritten: bool) -> Option<(Effect, &'static str)> {
        let column = &self.columns[&number];
        if old.columns.iter().any(|(other, earlier)| *other != number && earlier.name == column.name) {
            return Some((Effect::Differs, PASSED_NAME));
        }
        let Some(before) = old.columns.get(&number) else {
            // A new column has values in the existing rows if the table was rewritten, or if its default stands for
            // them.
            let has_values = is_rewritten || self.filled.contains(&column.name);
            return has_values.then_some((Effect::Differs, "the column was added with a default"));
        };

        // The width is the rank among the integer types, and `None` for any other type.
        let width = |column: &Column| INTEGERS.iter().position(|kind| *kind == column.kind);
        let is_text = |column: &Column| matches!(&*column.kind, "text" | "character varying");
        // A version starts with `d` if it is the OID of the column's default.
        let has_new_default =
            before.version != column.version && [before, column].iter().any(|column| column.version.starts_with('d'));
        if before.labels.iter().any(|(oid, label)| column.labels.get(oid).is_some_and(|new| new != label)) {
            Some((Effect::Differs, "a label of the column's enum was renamed"))
        } else if width(before).is_some() && width(before) < width(column) {
            Some((Effect::Unsure, WIDENED))
        } else if is_rewritten && before.version != column.version {
            // VACUUM FULL, CLUSTER and TRUNCATE change only the files.
            Some((Effect::Differs, "ALTER COLUMN may have rewritten the column's values"))
        } else if (before.type_oid, &before.kind) != (column.type_oid, &column.kind)
            && !(is_text(before) && is_text(column))
        {
            Some((Effect::Followed, "the column has another type"))
        } else if has_new_default && self.key.contains(&number) {
            // A key's schema includes the defaults of its columns, so the serialized keys may change.
            Some((Effect::Unsure, KEY_DEFAULT))
        } else if before.name != column.name {
            Some((Effect::Followed, "the column was renamed"))
        } else {
            self.differs_in_rest(number, old).then_some((Effect::Followed, "a property of the column has changed"))
        }
    }

    /// Whether the hash of the other properties has changed. Without an old hash, there is no change.
    fn differs_in_rest(&self, number: i16, old: &Fingerprint) -> bool {
        old.rest.get(&number).is_some_and(|hash| self.rest.get(&number) != Some(hash))
    }

    /// Whether the table cannot have been unlogged, and the stream has its truncates. Its new file is then harmless. A
    /// table that a publication lists cannot become unlogged. SET UNLOGGED replaces the TOAST table, unlike VACUUM FULL.
    fn was_streamed_since(&self, old: &Fingerprint) -> bool {
        let is_listed = self.listing.is_some() && self.listing == old.listing;
        let has_same_toast = self.toast == old.toast && self.toast > Some(0);
        // A partitioned table has the file 0. `toast` is set only if the publication has truncates.
        let is_partitioned = self.files.get(&self.oid) == Some(&0);
        !is_partitioned && self.toast.and(old.toast).is_some() && (is_listed || has_same_toast)
    }

    /// New files that no change of a column explains. PostgreSQL does not stream the TRUNCATE of a partition as its root's.
    fn new_files(&self, rewritten: usize) -> Change {
        let is_partitioned = self.files.get(&self.oid) == Some(&0);
        let with_files = self.files.values().filter(|file| **file != 0).count();
        match (is_partitioned, rewritten < with_files) {
            (true, true) => Change::of_table(Effect::Differs, "a partition was truncated or rewritten"),
            (true, false) => Change::of_table(Effect::Unsure, ALL_PARTITIONS),
            // It may have been unlogged for a while.
            (false, _) => Change::of_table(Effect::Rewritten, "the table was rewritten"),
        }
    }

    /// Why the stream may lack rows or values of a table that was created after the last fingerprints.
    pub(super) fn since_creation(&self) -> Option<Change> {
        // A publication can list a table only after its creation, so it may have lacked the first rows.
        if self.listing.is_some() {
            return Some(Change { kind: "unpublished", ..Change::of_rows(UNPUBLISHED) });
        }
        // The first file of a table has its OID.
        let is_rewritten = self.files.iter().any(|(part, file)| *file != 0 && file != part);
        let message = "the new table was rewritten or has got a column with a default, possibly after its first rows";
        (self.is_published && (is_rewritten || !self.filled.is_empty())).then(|| Change::of_rows(message))
    }

    /// Whether the stream describes the table as this fingerprint does. The publication may leave columns out.
    /// `relation` is the stream's description, and `definition` is the one from which the events' schemas are built.
    pub(super) fn agrees_with(&self, relation: &Relation, definition: &Definition) -> bool {
        let types: HashMap<&str, u32> =
            self.columns.values().map(|column| (column.name.as_str(), column.type_oid)).collect();
        let has_columns =
            relation.columns.iter().all(|column| types.get(column.name.as_str()) == Some(&column.type_oid));

        let streamed: HashSet<&str> = relation.columns.iter().map(|column| column.name.as_str()).collect();
        let own_key: HashSet<&str> =
            self.key.iter().filter_map(|number| Some(self.columns.get(number)?.name.as_str())).collect();
        let key: HashSet<&str> = definition.key.iter().map(|index| definition.columns[*index].name.as_str()).collect();
        // The keys can be compared only if the stream has all columns of this one.
        self.oid == relation.oid && has_columns && (own_key == key || !own_key.is_subset(&streamed))
    }
}

/// The fingerprints of all captured tables at one time.
#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Fingerprints {
    /// By `SCHEMA.TABLE`, because another name has another topic.
    pub tables: BTreeMap<String, Fingerprint>,
    /// The highest OID of any table, captured or not. A table with a higher one was created later.
    pub max_oid: u32,
}

/// The result of one read of the catalog.
pub(super) struct Observation {
    pub began: Instant,
    pub fingerprints: Fingerprints,
    /// All tables, by their OIDs.
    pub listed: HashMap<u32, Listed>,
}

impl Observation {
    pub(super) async fn read(catalog: &Catalog, settings: &Settings) -> Result<Observation> {
        let began = Instant::now();
        Observation::of(catalog.tables().await?, began, catalog, settings).await
    }

    /// `tables` have been read since `began`.
    pub(super) async fn of(
        tables: Vec<Listed>,
        began: Instant,
        catalog: &Catalog,
        settings: &Settings,
    ) -> Result<Self> {
        let publication = publication::find(catalog, settings.publication()).await?.unwrap_or_default();
        let captured = publication::captured(&tables, settings)?;
        let oids: HashSet<u32> = captured.iter().map(|table| table.oid).collect();
        let misnamed = publication.misnamed(&tables, &captured);
        // Events name either a partitioned table or its partitions, as `publish_via_partition_root` says.
        let reported = publication::reported_side(captured, publication.is_via_root);
        let reported: HashSet<u32> = reported.iter().map(|table| table.oid).collect();

        // The two lists pair each captured table with itself and with each of its partitions.
        let mut roots = Vec::new();
        let mut parts = Vec::new();
        for table in &tables {
            for root in table.ancestors.iter().chain([&table.oid]).filter(|oid| oids.contains(*oid)) {
                roots.push(*root);
                parts.push(table.oid);
            }
        }

        let listed: HashMap<u32, Listed> = tables.into_iter().map(|table| (table.oid, table)).collect();
        let mut fingerprints =
            Fingerprints { max_oid: listed.keys().copied().max().unwrap_or(0), ..Default::default() };
        let harmless = Vec::from_iter(HARMLESS.split(' '));
        for row in catalog.query(FINGERPRINTS, &[&roots, &parts, &settings.publication(), &harmless]).await? {
            let table = &listed[&get::<u32>(&row, 0)?];
            let mut fingerprint: Fingerprint = serde_json::from_str(&get::<String>(&row, 1)?).map_err(Error::failed)?;
            fingerprint.is_reported = reported.contains(&table.oid);
            // `publication` and `tables` were read earlier, so only `listing` shows a table that has just been added.
            fingerprint.is_published =
                (publication.contains(table) || fingerprint.listing.is_some()) && !misnamed.contains(&table.oid);
            fingerprints.tables.insert(table.id(), fingerprint);
        }
        Ok(Observation { began, fingerprints, listed })
    }

    /// Four hashes over all captured tables up to `max_oid`: of their definitions, their columns' versions, their files
    /// and the rest. Offsets store the result, so a change of a fact's format causes a false warning after an upgrade.
    pub(super) fn summary(&self, max_oid: u32) -> String {
        let mut hashes = [0_u64; 4];
        for table in self.fingerprints.tables.values().filter(|table| table.oid <= max_oid) {
            // XOR makes a hash independent of the order of its facts.
            let mut add = |index: usize, fact: String| {
                let digest = Md5::digest(format!("{} {fact}", table.oid));
                hashes[index] ^= digest[..8].iter().fold(0_u64, |hash, byte| (hash << 8) | u64::from(*byte));
            };
            for part in table.files.keys().filter_map(|oid| self.listed.get(oid)) {
                add(0, format!("{} {}", part.oid, part.id()));
            }
            add(3, format!("{:?} {:?}", table.key, table.rest));
            let files: i64 = table.files.values().map(|file| i64::from(*file)).sum();
            for (number, column) in &table.columns {
                add(0, format!("{number} {} {}", column.name, column.kind));
                add(1, format!("{number} {}", column.version));
                add(2, format!("{number} {files}"));
            }
        }
        format!("{max_oid}:{:x}:{:x}:{:x}:{:x}", hashes[0], hashes[1], hashes[2], hashes[3])
    }
}
