//! Reads tables, columns, keys and types from the system catalogs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use connect_api::{Error, Result};
use tokio_postgres::types::{FromSqlOwned, ToSql};
use tokio_postgres::{Client, Row, SimpleQueryMessage};

use super::connection::{Endpoint, describe, identifier};
use super::pgoutput::{Cell, Relation, RelationColumn};
use super::types::SqlType;
use super::wire::SESSION;

const TABLES: &str = "
    SELECT c.oid, n.nspname::text, c.relname::text, c.relkind = 'p', c.relpersistence = 'p',
        ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid) WHERE relid <> c.oid),
        c.relreplident = 'f' OR EXISTS (
            SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate
            AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)),
        greatest(c.reltuples, 0)::int8, c.relreplident = 'f', c.relnamespace,
        coalesce(g.kinds, ''), coalesce(g.identity_kinds, '')
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    CROSS JOIN LATERAL (
        SELECT string_agg(attgenerated::text, '') AS kinds, string_agg(attgenerated::text, '') FILTER (WHERE EXISTS (
            SELECT FROM pg_index i WHERE i.indrelid = c.oid AND attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
            AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident))) identity_kinds
        FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND attgenerated <> '' AND NOT attisdropped) g
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname NOT IN ('pg_catalog', 'information_schema')
    ORDER BY n.nspname, c.relname";

/// Since PostgreSQL 18, a NOT NULL constraint can be NOT VALID, and the column then still has nulls.
const COLUMNS: &str = "
    SELECT a.attname::text, a.atttypid, a.atttypmod, t.typnotnull OR a.attnotnull AND NOT EXISTS (
            SELECT FROM pg_constraint
            WHERE conrelid = a.attrelid AND contype = 'n' AND NOT convalidated AND a.attnum = ANY (conkey)),
        CASE a.attgenerated WHEN '' THEN pg_get_expr(d.adbin, d.adrelid) END, a.attgenerated::text
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
    LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";

const UNIQUE_KEYS: &str = "
    SELECT array_agg(a.attname::text ORDER BY k.n),
        array_agg(format_type(a.atttypid, a.atttypmod)
            || coalesce(' COLLATE ' || o.collnamespace::regnamespace || '.' || quote_ident(o.collname), '')
            ORDER BY k.n),
        bool_and(a.attnotnull), i.indisreplident, i.indisprimary, bool_or(NOT i.indimmediate),
        bool_or(to_jsonb(i) ->> 'indnullsnotdistinct' = 'true') IS TRUE
    FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
    CROSS JOIN unnest(i.indkey) WITH ORDINALITY k(attnum, n)
    JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
    LEFT JOIN pg_collation o ON o.oid = a.attcollation
    WHERE i.indrelid = $1 AND i.indisunique AND i.indisvalid AND i.indexprs IS NULL AND i.indpred IS NULL
        AND k.n <= i.indnkeyatts
    GROUP BY c.relname, i.indisprimary, i.indisreplident
    ORDER BY i.indisprimary DESC, i.indisreplident DESC, c.relname";

const ANCESTORS: &str = "
    WITH RECURSIVE up (oid) AS (
        SELECT inhparent FROM pg_inherits WHERE inhrelid = $1
        UNION SELECT inhparent FROM pg_inherits JOIN up ON inhrelid = up.oid)
    SELECT n.nspname || '.' || c.relname FROM up JOIN pg_class c ON c.oid = up.oid
    JOIN pg_namespace n ON n.oid = c.relnamespace ORDER BY 1";

const TYPE: &str = "
    SELECT typname::text, typtype::text, typbasetype, typtypmod, typinput = 'array_in'::regproc, typelem,
        ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)
    FROM pg_type t WHERE oid = $1";

/// A table of the database.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    pub is_partitioned: bool,
    pub is_logged: bool,
    /// The partitioned tables that contain it.
    pub ancestors: Vec<u32>,
    /// Whether it has a usable replica identity, which PostgreSQL needs to publish updates and deletes.
    pub has_identity: bool,
    pub estimated_rows: i64,
    pub has_full_identity: bool,
    pub schema_oid: u32,
    /// A letter for each generated column: `s` if it is stored, and `v` if it is virtual.
    pub generated: String,
    /// The same for the columns of the replica identity's index.
    pub generated_in_key: String,
}

impl Listed {
    /// `SCHEMA.TABLE`, for patterns and messages.
    pub(super) fn id(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// The table in SQL, with its partitions but without the tables that inherit from it.
    pub(super) fn sql(&self) -> String {
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!("{only}{}.{}", identifier(&self.schema), identifier(&self.name))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Column {
    pub name: String,
    pub sql: SqlType,
    /// The type modifier, such as a length or a precision. It is negative if there is none.
    pub modifier: i32,
    pub is_optional: bool,
    /// The default as an SQL expression.
    pub default: Option<String>,
    /// Whether the old row of an update or delete contains it.
    pub is_identity: bool,
}

impl Column {
    /// Whether its schema describes the value of a new row.
    pub(super) fn allows(&self, cell: &Cell) -> bool {
        match (cell, &self.sql) {
            (Cell::Null, _) => self.is_optional,
            (Cell::Text(text), SqlType::Enum(labels)) => labels.iter().any(|label| **label == **text),
            _ => true,
        }
    }

    /// Makes it allow `cell`. `current` is its type in the catalog, where a label may have been renamed since.
    pub(super) fn widen(&mut self, current: SqlType, cell: &Cell) {
        self.is_optional |= *cell == Cell::Null;
        let SqlType::Enum(labels) = &mut self.sql else { return };
        // The catalog's labels come first, in their order. The earlier ones and that of `cell` are added if it lacks
        // them.
        let earlier = match current {
            SqlType::Enum(current) => std::mem::replace(labels, current),
            _ => Vec::new(),
        };
        for label in earlier.into_iter().chain(cell.text().map(str::to_owned)) {
            if !labels.contains(&label) {
                labels.push(label);
            }
        }
    }
}

/// All that the schemas of a table depend on.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Definition {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    /// Each `SCHEMA.TABLE` of which it is a partition, or from which it inherits.
    pub ancestors: Vec<String>,
    pub columns: Vec<Column>,
    /// The positions of the key's columns.
    pub key: Vec<usize>,
    /// Whether the key is unique only at the commit.
    pub has_deferrable_key: bool,
    /// Whether several rows can have a key with a null.
    pub has_nullable_key: bool,
    /// Whether the replica identity has a column of `unpublished`.
    pub has_partial_key: bool,
    /// The generated columns that `columns` lacks, each with its `attgenerated`.
    pub unpublished: BTreeMap<String, String>,
}

/// The columns of a unique index.
#[derive(Clone, Debug, Default)]
pub(super) struct UniqueKey {
    pub columns: Vec<String>,
    /// The type of each column in SQL, with its collation.
    pub types: Vec<String>,
    /// Whether it orders all rows: it has no nulls.
    pub is_total: bool,
    pub is_replica_identity: bool,
    is_primary: bool,
    is_deferrable: bool,
    /// `NULLS NOT DISTINCT`.
    has_unique_nulls: bool,
}

/// A connection for catalog queries. Clones share the connection.
#[derive(Clone)]
pub(super) struct Catalog {
    client: Arc<Client>,
    /// `server_version_num`.
    pub version: i32,
    /// Built-in types, which never change.
    builtin: HashMap<u32, (SqlType, i32)>,
}

/// `FirstNormalObjectId`.
const FIRST_USER_OID: u32 = 16_384;

impl Catalog {
    pub(super) async fn connect(endpoint: &Endpoint) -> Result<Catalog> {
        Catalog::new(endpoint.connect().await?).await
    }

    pub(super) async fn new(client: Client) -> Result<Catalog> {
        let mut catalog = Catalog { client: Arc::new(client), version: 0, builtin: HashMap::new() };
        // `SESSION` fixes the text format of values, and lifts the server's timeouts.
        catalog.execute(&format!("{SESSION}; SET jit = off")).await?;
        catalog.version = catalog.value("SELECT current_setting('server_version_num')::int").await?;
        Ok(catalog)
    }

    pub(super) async fn execute(&self, sql: &str) -> Result<()> {
        self.client.batch_execute(sql).await.map_err(failed)
    }

    pub(super) async fn query(&self, sql: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>> {
        self.client.query(sql, parameters).await.map_err(failed)
    }

    /// The result of a query with one row and one column.
    pub(super) async fn value<T: FromSqlOwned>(&self, sql: &str) -> Result<T> {
        get(&self.client.query_typed_one(sql, &[]).await.map_err(failed)?, 0)
    }

    /// The names of the columns that a query returns.
    pub(super) async fn result_columns(&self, sql: &str) -> Result<Vec<String>> {
        let statement = self.client.prepare(sql).await.map_err(failed)?;
        Ok(statement.columns().iter().map(|column| column.name().to_owned()).collect())
    }

    /// All tables of users, in the order of their names.
    pub(super) async fn tables(&self) -> Result<Vec<Listed>> {
        let listed = |row: &Row| {
            Ok(Listed {
                oid: get(row, 0)?,
                schema: get(row, 1)?,
                name: get(row, 2)?,
                is_partitioned: get(row, 3)?,
                is_logged: get(row, 4)?,
                ancestors: get(row, 5)?,
                has_identity: get(row, 6)?,
                estimated_rows: get(row, 7)?,
                has_full_identity: get(row, 8)?,
                schema_oid: get(row, 9)?,
                generated: get(row, 10)?,
                generated_in_key: get(row, 11)?,
            })
        };
        self.query(TABLES, &[]).await?.iter().map(listed).collect()
    }

    /// The column names of these tables, by table OID.
    pub(super) async fn column_names(&self, tables: &[Listed]) -> Result<HashMap<u32, Vec<String>>> {
        let sql = "SELECT attrelid, array_agg(attname::text) FROM pg_attribute
            WHERE attrelid = ANY ($1) AND attnum > 0 AND NOT attisdropped GROUP BY attrelid";
        let rows = self.query(sql, &[&Vec::from_iter(tables.iter().map(|table| table.oid))]).await?;
        rows.iter().map(|row| Ok((get(row, 0)?, get(row, 1)?))).collect()
    }

    /// False only for a table that is known to be empty.
    pub(super) async fn may_have_rows(&self, table: &Listed) -> bool {
        // A migration can hold the table's lock for long. With `row_security = off`, the query fails if a policy would
        // hide rows.
        let sql = format!(
            "SET LOCAL lock_timeout = '200ms'; SET LOCAL row_security = off; SELECT 1 FROM {} LIMIT 1",
            table.sql()
        );
        let Ok(messages) = self.client.simple_query(&sql).await else { return true };
        messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_)))
    }

    /// The table's unique indexes on plain columns, without partial ones. The primary key comes first, then the replica
    /// identity.
    pub(super) async fn unique_keys(&self, table: u32) -> Result<Vec<UniqueKey>> {
        self.query(UNIQUE_KEYS, &[&table]).await?.iter().map(unique_key).collect()
    }

    /// A column that the user declares to be unique, if it exists.
    pub(super) async fn column_as_key(&self, table: u32, column: &str) -> Result<Option<UniqueKey>> {
        let sql =
            "SELECT ARRAY[attname::text], ARRAY[format_type(atttypid, atttypmod)], attnotnull, false, false, false, false
            FROM pg_attribute WHERE attrelid = $1 AND attname::text = $2 AND attnum > 0";
        self.query(sql, &[&table, &column]).await?.first().map(unique_key).transpose()
    }

    /// The current definition of a table. With `only`, it has no other columns. Otherwise it lacks the generated
    /// columns whose letter is in `omitted`.
    pub(super) async fn current(
        &mut self,
        table: &Listed,
        only: Option<&[String]>,
        omitted: &str,
    ) -> Result<Definition> {
        let rows = self.query(COLUMNS, &[&table.oid]).await?;
        let mut columns = Vec::new();
        for row in &rows {
            // `kind` is `attgenerated`, which is empty for an ordinary column.
            let (name, kind): (String, String) = (get(row, 0)?, get(row, 5)?);
            if only.map_or(kind.is_empty() || !omitted.contains(&kind), |names| names.contains(&name)) {
                columns.push(RelationColumn {
                    name,
                    type_oid: get(row, 1)?,
                    modifier: get(row, 2)?,
                    is_identity: true,
                });
            }
        }
        let schema = table.schema.clone();
        let name = table.name.clone();
        // A query returns whole rows, so the table is described as if its replica identity were full (`f`).
        let relation = Relation { oid: table.oid, schema, name, identity: b'f', columns };
        let mut definition = self.complete(&relation, &rows).await?;
        // The publication may omit the primary key. The stream then has the replica identity as its key.
        if definition.key.is_empty() {
            let keys = self.unique_keys(table.oid).await?;
            definition.key = key_of(&relation, keys.iter().find(|key| key.is_replica_identity));
        }
        Ok(definition)
    }

    /// The definition for a Relation message. Nullability and defaults come from the catalog, which may be newer.
    pub(super) async fn definition(&mut self, relation: &Relation) -> Result<Definition> {
        let rows = self.query(COLUMNS, &[&relation.oid]).await?;
        self.complete(relation, &rows).await
    }

    /// Combines the columns of `relation` with the table's `rows` of the query `COLUMNS`. `relation` describes the
    /// table as the replication stream had it at the time of a change. `rows` describe it as it is now, and are empty
    /// if it was dropped.
    async fn complete(&mut self, relation: &Relation, rows: &[Row]) -> Result<Definition> {
        // By name: whether the column is required, and its default.
        let known = |row: &Row| Ok((get(row, 0)?, (get(row, 3)?, get(row, 4)?)));
        let mut known: HashMap<String, (bool, Option<String>)> = rows.iter().map(known).collect::<Result<_>>()?;
        let mut columns = Vec::with_capacity(relation.columns.len());
        for column in &relation.columns {
            // A column that the catalog no longer has is required only if it was in a key. `is_identity` marks the
            // columns of the replica identity, which is a key unless it is full (`f`) and so has all columns.
            let in_key = column.is_identity && relation.identity != b'f';
            let (is_required, default) = known.remove(&column.name).unwrap_or((in_key, None));
            let (sql, domain_modifier) = self.resolve(column.type_oid).await?;
            columns.push(Column {
                name: column.name.clone(),
                sql,
                // The modifier is negative if the column has none of its own, such as a length.
                modifier: if column.modifier < 0 { domain_modifier } else { column.modifier },
                is_optional: !is_required,
                default,
                is_identity: column.is_identity,
            });
        }

        // The names that are left in `known` are not in the stream. Column 5 is empty unless the column is generated.
        let mut unpublished = BTreeMap::new();
        for row in rows {
            let (name, kind): (String, String) = (get(row, 0)?, get(row, 5)?);
            if known.contains_key(&name) && !kind.is_empty() {
                unpublished.insert(name, kind);
            }
        }

        let keys = self.unique_keys(relation.oid).await?;
        // The default replica identity (`d`) is the primary key, and `i` is a chosen index.
        let identity = keys.iter().find(|key| match relation.identity {
            b'd' => key.is_primary,
            kind => kind == b'i' && key.is_replica_identity,
        });

        // The connector's column exclusions and masks for an ancestor also apply to this table.
        let ancestors: Vec<String> = if rows.is_empty() {
            // The table has been dropped since. A partition's name usually starts with that of its root, so each prefix
            // before an underscore counts as an ancestor.
            let roots = relation.name.match_indices('_').map(|(end, _)| &relation.name[..end]);
            roots.map(|root| format!("{}.{root}", relation.schema)).collect()
        } else {
            self.query(ANCESTORS, &[&relation.oid]).await?.iter().map(|row| get(row, 0)).collect::<Result<_>>()?
        };
        // The records' key comes from the first of `keys`, which is the primary key if there is one.
        Ok(Definition {
            ancestors,
            oid: relation.oid,
            schema: relation.schema.clone(),
            name: relation.name.clone(),
            key: key_of(relation, keys.first()),
            has_deferrable_key: keys.first().is_some_and(|key| key.is_deferrable),
            has_nullable_key: keys.first().is_some_and(|key| !key.is_total && !key.has_unique_nulls),
            has_partial_key: identity.is_some_and(|key| key.columns.iter().any(|name| unpublished.contains_key(name))),
            columns,
            unpublished,
        })
    }

    /// A type with its domains resolved, and the modifier that a domain sets.
    async fn resolve(&mut self, oid: u32) -> Result<(SqlType, i32)> {
        if let Some(known) = self.builtin.get(&oid) {
            return Ok(known.clone());
        }
        let rows = self.query(TYPE, &[&oid]).await?;
        // The type was dropped after the change. Its values are still available as text.
        // The modifier -1 stands for none.
        let Some(row) = rows.first() else { return Ok((SqlType::Named("text".to_owned()), -1)) };
        // `typtype` is `d` for a domain, `e` for an enum, `b` for a base type and `r` for a range. The recursion needs
        // boxes.
        let resolved = match get::<String>(row, 1)?.as_str() {
            "d" => {
                let (base, inherited) = Box::pin(self.resolve(get(row, 2)?)).await?;
                (base, Some(get(row, 3)?).filter(|own| *own >= 0).unwrap_or(inherited))
            }
            "e" => (SqlType::Enum(get(row, 6)?), -1),
            // An array is a base type with the input function `array_in`.
            "b" if get(row, 4)? => {
                let (element, modifier) = Box::pin(self.resolve(get(row, 5)?)).await?;
                (SqlType::Array(Box::new(element)), modifier)
            }
            "b" | "r" => (SqlType::Named(get(row, 0)?), -1),
            _ => (SqlType::Other, -1),
        };
        if oid < FIRST_USER_OID {
            self.builtin.insert(oid, resolved.clone());
        }
        Ok(resolved)
    }
}

fn unique_key(row: &Row) -> Result<UniqueKey> {
    Ok(UniqueKey {
        columns: get(row, 0)?,
        types: get(row, 1)?,
        is_total: get(row, 2)?,
        is_replica_identity: get(row, 3)?,
        is_primary: get(row, 4)?,
        is_deferrable: get(row, 5)?,
        has_unique_nulls: get(row, 6)?,
    })
}

/// The catalog has the order of the key's columns. The message has the primary key at the time of the change.
/// Returns the positions of the key's columns. The message wins if the two disagree.
fn key_of(relation: &Relation, current: Option<&UniqueKey>) -> Vec<usize> {
    let position = |name: &String| relation.columns.iter().position(|column| column.name == *name);
    let current: Option<Vec<usize>> = current.and_then(|key| key.columns.iter().map(position).collect());
    // A full replica identity (`f`) marks all columns, and so shows no key.
    let in_identity = |index: &usize| relation.identity != b'f' && relation.columns[*index].is_identity;
    let identity: Vec<usize> = (0..relation.columns.len()).filter(in_identity).collect();
    match current {
        // Only with the default identity (`d`) are the marked columns the primary key.
        Some(key) if relation.identity != b'd' || identity.is_empty() => key,
        Some(key) if key.len() == identity.len() && key.iter().all(in_identity) => key,
        _ => identity,
    }
}

pub(super) fn get<T: FromSqlOwned>(row: &Row, column: usize) -> Result<T> {
    row.try_get(column).map_err(failed)
}

fn failed(error: tokio_postgres::Error) -> Error {
    Error::failed(describe(&error))
}
