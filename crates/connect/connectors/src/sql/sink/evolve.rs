//! Alters the copy of a captured table when a migration has changed its source, if `auto.evolve` is set.
//!
//! A column loses NOT NULL when the records need that. Keys and [types](super::retype) change only for a table that the
//! connector reads again, or whose new key it has reported, because only a read makes the earlier rows right. SQLite
//! cannot alter either.
//!
//! In such a read, change capture sends all rows of the table again. At its end, a sweep removes the other rows.
//! `Stage::Pending` means that a read is due or running, and `Stage::Emptied` that one has left the table without rows.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::read::Part;
use connect_api::{Error, ErrorKind, Result, Value};
use connector_support::hex::hex;
use md5::{Digest, Md5};

use super::change::{Change, Field, json_header};
use super::config::{Action, KeyMode, Settings};
use super::convert::is_duration;
use super::key_types::KeyTypes;
use super::reads::Stage;
use super::retype;
use crate::sql::database::{
    Column, Database, Kind, Row, TableName, all_rows, available_rows, find_column, postgres_literal,
};
use crate::sql::dialect::Dialect;

/// The name of the unique index that stands for a new key, until a read has given all rows its columns.
const INDEX_PREFIX: &str = "vltava_key_";
/// After this time the batch is retried, so that the status shows the wait.
const KEY_LOCK_TIMEOUT_SECONDS: u32 = 60;
/// MySQL's error for a table that is skipped because DDL is changing it.
const CONCURRENT_DDL: &str = "(error 1684)";
/// The header in which change capture lists the earlier names of renamed columns.
const FORMER_NAMES: &str = "__vltava.former.names";

/// What a column needs.
pub(super) enum Alteration<'a> {
    AllowNull(&'a Column),
    /// The type must hold the column's values.
    Retype(&'a Column, Kind),
    Rename(&'a Column, String),
}

/// A short name for an object that belongs to this text.
pub(super) fn digest(text: &str) -> String {
    hex(&Md5::digest(text)[..8])
}

/// The array of the other names that a captured column has had, if any.
pub(super) fn former_names(change: &Change<'_>, name: &str) -> Option<Value> {
    json_header(change.record, FORMER_NAMES)?.get(name).cloned()
}

/// The alteration for the first column that cannot take the change, if the sink may alter the table.
pub(super) fn alteration<'a>(
    columns: &'a [Column],
    change: &Change<'_>,
    settings: &Settings,
) -> Option<Alteration<'a>> {
    // `may_evolve` means that the change comes from change capture, and that the sink may alter its table.
    if !change.may_evolve
        || settings.dialect == Dialect::Sqlite
        || matches!(change.action, Action::Delete | Action::Truncate)
    {
        return None;
    }

    // A column that the change lacks also gets NULL, unless it has a default or the change only updates some columns.
    // A change is not complete if a field was left out for its TOAST placeholder, which stands for an unchanged value.
    let needs_null =
        |column: &&Column| match change.fields.iter().find(|field| field.name.eq_ignore_ascii_case(&column.name)) {
            Some(field) => field.value.is_null(),
            None => !column.has_default && change.is_complete && change.action != Action::Update,
        };
    if let Some(column) = columns.iter().filter(|column| !column.nullable && !column.is_key).find(needs_null) {
        return Some(Alteration::AllowNull(column));
    }

    // MySQL's TIME can be negative or longer than a day, which PostgreSQL can store only as an interval.
    let has_duration = |column: &&Column| {
        change
            .fields
            .iter()
            .any(|field| field.name.eq_ignore_ascii_case(&column.name) && is_duration(field.schema, &field.value))
    };
    let is_clock = |column: &&Column| matches!(column.kind, Kind::Time(_)) && settings.dialect == Dialect::Postgres;
    if let Some(column) = columns.iter().filter(is_clock).find(has_duration) {
        return Some(Alteration::Retype(column, Kind::Interval));
    }

    // `widening` finds the first column that needs a wider type and can keep its values.
    (change.logged.stage == Stage::Pending).then(|| retype::widening(columns, change, settings))?
}

impl Alteration<'_> {
    pub(super) fn column(&self) -> &Column {
        let (Alteration::AllowNull(column) | Alteration::Retype(column, _) | Alteration::Rename(column, _)) = self;
        column
    }

    /// The `ALTER TABLE` statement. For MySQL, this first reads the table's present definition.
    pub(super) async fn statement(
        &self,
        database: &mut dyn Database,
        table: &TableName,
        dialect: Dialect,
    ) -> Result<String> {
        let column = self.column();
        let name = dialect.quote(&column.name);
        let action = match (self, dialect) {
            (Alteration::Rename(_, new), _) => format!("RENAME COLUMN {name} TO {}", dialect.quote(new)),
            (Alteration::AllowNull(_), Dialect::Postgres) => format!("ALTER COLUMN {name} DROP NOT NULL"),
            // MySQL needs the whole definition again.
            (Alteration::AllowNull(_), _) => {
                let lines = definitions(database, &dialect.table(table)).await?;
                let line = lines.iter().find(|line| line.starts_with(&format!("{name} ")));
                let line =
                    line.ok_or_else(|| Error::failed(format!("cannot find the definition of the column {name}")))?;
                format!("MODIFY {name}{}", line[name.len()..].replacen(" NOT NULL", " NULL", 1))
            }
            // A cast would read backslashes as escapes.
            (Alteration::Retype(_, Kind::Bytes), Dialect::Postgres) => {
                // Another task may have converted it already.
                let bytes = format!(
                    "CASE pg_typeof({name}) WHEN 'bytea'::regtype THEN {name}::text::bytea ELSE convert_to({name}::text, 'UTF8') END"
                );
                format!("ALTER COLUMN {name} TYPE BYTEA USING {bytes}")
            }
            // A cast would append the zeros.
            (Alteration::Retype(_, Kind::Bits(Some(length))), Dialect::Postgres) => {
                format!("ALTER COLUMN {name} TYPE BIT({length}) USING lpad({name}::text, {length}, '0')::BIT({length})")
            }
            (Alteration::Retype(_, kind), Dialect::Postgres) => {
                let kind = dialect.type_name(kind);
                // Not every pair of types has a cast, but text has one to each.
                format!("ALTER COLUMN {name} TYPE {kind} USING {name}::text::{kind}")
            }
            (Alteration::Retype(_, kind), _) => {
                // The key's other strings may have to become shorter.
                // MySQL limits the bytes of a key, and `KeyTypes` divides them equally among its strings.
                let mut columns = database.table(table).await?.unwrap_or_default();
                columns.retain(|other| other.is_key && column.is_key && other.name != column.name);
                columns.push(Column { kind: kind.clone(), ..column.clone() });
                let types = KeyTypes::new(database, &columns, dialect);
                let changed = columns.iter().filter(|other| other.name == column.name || types.is_too_long(other));
                Vec::from_iter(changed.map(|other| format!("MODIFY {}", types.definition(other)))).join(", ")
            }
        };
        Ok(format!("ALTER TABLE {} {action}", dialect.table(table)))
    }
}

/// The definitions of the columns and indexes of a table in MySQL.
pub(super) async fn definitions(database: &mut dyn Database, quoted_name: &str) -> Result<Vec<String>> {
    let cells = all_rows(database, &format!("SHOW CREATE TABLE {quoted_name}")).await?.concat();
    let lines = cells.iter().filter_map(Value::as_str).flat_map(str::lines);
    Ok(lines.map(|line| line.trim().trim_end_matches(',').to_owned()).collect())
}

/// Whether the table's key is that of its records, so that it can follow theirs.
pub(super) fn has_own_key(settings: &Settings) -> bool {
    settings.key_mode == KeyMode::RecordKey && settings.key_fields.is_empty()
}

/// Whether the change's key may differ from its table's, so that [`follow_key`] must decide. The first `key_count`
/// fields of a change are its key.
pub(super) fn may_have_new_key(columns: &[Column], change: &Change<'_>, settings: &Settings) -> bool {
    let is_key =
        |field: &Field<'_>| columns.iter().any(|column| column.is_key && column.name.eq_ignore_ascii_case(field.name));
    change.may_evolve
        && has_own_key(settings)
        && settings.action == Action::Upsert
        && settings.dialect != Dialect::Sqlite
        && change.key_count > 0
        && !(change.fields[..change.key_count].iter().all(is_key)
            && columns.iter().filter(|column| column.is_key).count() == change.key_count)
}

#[derive(Default)]
struct UniqueIndex {
    is_primary: bool,
    columns: Vec<String>,
}

/// The table's unique indexes by name, including its primary key.
async fn unique_indexes(
    database: &mut dyn Database,
    table: &TableName,
    dialect: Dialect,
) -> Result<BTreeMap<String, UniqueIndex>> {
    let rows = match dialect {
        Dialect::Postgres => {
            let sql = format!(
                "SELECT relname, indisprimary::int, attname FROM pg_catalog.pg_index JOIN pg_catalog.pg_class c ON c.oid = indexrelid
                 JOIN pg_catalog.pg_attribute ON attrelid = indrelid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
                 WHERE indrelid = to_regclass({}) AND indisunique ORDER BY array_position(indkey::int2[], attnum)",
                postgres_literal(&dialect.table(table))
            );
            all_rows(database, &sql).await?
        }
        Dialect::MySql => mysql_index_columns(database, table).await?,
        // The sink never changes a key in SQLite.
        Dialect::Sqlite => return Ok(BTreeMap::new()),
    };

    let mut indexes: BTreeMap<String, UniqueIndex> = BTreeMap::new();
    for row in rows {
        let [name, is_primary, column] = &row[..] else { continue };
        let index = indexes.entry(name.to_string()).or_default();
        index.is_primary = is_primary.to_string() == "1";
        index.columns.push(column.to_string());
    }
    Ok(indexes)
}

/// For each column of a unique index: the index's name, 1 if that is the primary key, and the column's name.
///
/// MariaDB's catalog does not wait for concurrent DDL if the session holds a lock, as in [`follow_key`] or in a
/// transaction. `information_schema` then omits the table with only a warning, whereas SHOW INDEX fails.
async fn mysql_index_columns(database: &mut dyn Database, table: &TableName) -> Result<Vec<Row>> {
    let name = Dialect::MySql.table(table);
    let rows = loop {
        match all_rows(database, &format!("SHOW INDEX FROM {name}")).await {
            // Opening the table waits for the DDL.
            Err(error) if error.message.ends_with(CONCURRENT_DDL) => _ = database.table(table).await?,
            outcome => break outcome?,
        }
    };
    let unique = rows.iter().filter_map(|row| {
        let [_, non_unique, index, _, column, ..] = &row[..] else { return None };
        let is_primary = Value::Int64((index.as_str() == Some("PRIMARY")).into());
        (non_unique.as_str() == Some("0")).then(|| vec![index.clone(), is_primary, column.clone()])
    });
    Ok(unique.collect())
}

/// The statement that drops an index. In PostgreSQL, a primary key is a constraint.
fn drop_index(table: &TableName, name: &str, index: &UniqueIndex, dialect: Dialect) -> String {
    let quoted = dialect.table(table);
    match (dialect, index.is_primary) {
        (Dialect::Postgres, true) => format!("ALTER TABLE {quoted} DROP CONSTRAINT {}", dialect.quote(name)),
        (Dialect::Postgres, false) => {
            format!("DROP INDEX {}", dialect.table(&TableName { name: name.to_owned(), ..table.clone() }))
        }
        _ => format!("ALTER TABLE {quoted} DROP INDEX {}", dialect.quote(name)),
    }
}

/// Gives the table the change's key if a read follows or is requested. Returns false for a late change with the
/// previous key, because that read will write its row.
pub(super) async fn follow_key(
    database: &mut dyn Database,
    columns: &[Column],
    change: &Change<'_>,
    settings: &Settings,
) -> Result<bool> {
    // Each primary key in MySQL has the same name, so a task that has seen the old one could drop another task's new one.
    let lock = (settings.dialect == Dialect::MySql).then(|| key_lock(&change.table));
    if let Some(lock) = &lock {
        let cells = available_rows(database, &format!("SELECT GET_LOCK({lock}, {KEY_LOCK_TIMEOUT_SECONDS})")).await?;
        // `GET_LOCK` returns 1 once it has the lock. `available_rows` returns no row after an error that is not
        // retriable, such as a missing function or privilege. The task then continues without the lock.
        if cells.concat().first().is_some_and(|cell| cell.as_str() != Some("1")) {
            return Err(Error::retriable("another task is still changing the table's key"));
        }
    }

    // An error is returned only after the lock has been released.
    let mut outcome = replace_key(database, columns, change, settings).await;
    // After a read without rows, no sweep follows that could make the new key the primary one.
    if let (Ok(fits), Stage::Emptied) = (&outcome, change.logged.stage) {
        let fits = *fits;
        outcome = finish_key(database, &change.table, settings.dialect).await.map(|()| fits);
    }

    if let Some(lock) = &lock {
        available_rows(database, &format!("SELECT RELEASE_LOCK({lock})")).await?;
    }
    outcome
}

/// An expression for the name of a table's lock. The names are those of the whole server.
fn key_lock(table: &TableName) -> String {
    // A hexadecimal literal needs no escaping, and the hashes keep the name within MySQL's limit on its length.
    let schema = table.schema.as_deref().map_or("DATABASE()".to_owned(), |name| format!("x'{}'", hex(name.as_bytes())));
    format!("CONCAT('{INDEX_PREFIX}{}', CRC32({schema}))", digest(&table.name))
}

/// Does the work of `follow_key`. If a new key has been announced, it creates an interim unique index on the change's
/// key, and drops the old key. `finish_key` later makes that index the primary key. `columns` are the table's columns
/// before this call. Returns true if the sink should write the change, and false if it should skip it.
async fn replace_key(
    database: &mut dyn Database,
    columns: &[Column],
    change: &Change<'_>,
    settings: &Settings,
) -> Result<bool> {
    let dialect = settings.dialect;
    let key = &change.fields[..change.key_count];
    let wanted = BTreeSet::from_iter(key.iter().map(|field| field.name.to_lowercase()));
    let is_wanted =
        |index: &UniqueIndex| BTreeSet::from_iter(index.columns.iter().map(|column| column.to_lowercase())) == wanted;
    let is_interim = |name: &str, index: &UniqueIndex| name.starts_with(INDEX_PREFIX) && !index.is_primary;

    let indexes = unique_indexes(database, &change.table, dialect).await?;
    let has_interim = indexes.iter().any(|(name, index)| is_interim(name, index));
    // An upsert by the change's key works only if a unique index has exactly its columns.
    let is_usable = indexes.values().any(is_wanted);
    // `change.part` comes from a record header of change capture. `Due` says that a read will follow, and `Reported`
    // that the key has changed and only the operator has been notified. A record of a running read has that read's id.
    // An emptied table counts as being in a read, because its read had no row that could have shown the new key.
    let is_in_read = change.part.and_then(Part::id).is_some() || change.logged.stage == Stage::Emptied;
    // A renamed key column also announces a new key, and so does `Reported`. Without `auto.repair`, a user must request
    // the read, and a task that failed on the new key here would never reach that read's records.
    let is_announced =
        is_in_read || change.part.is_some() || key.iter().any(|field| former_names(change, field.name).is_some());
    // The key stays in three cases: nothing has announced a new one; the table has an interim index on other columns,
    // so that this change, being outside a read, is a late one with the previous key; or the table already has the
    // needed key and no interim index.
    if !is_announced || (has_interim && !is_usable && !is_in_read) || (is_usable && !has_interim) {
        // A change without a usable index is skipped only if a read will write its row. Otherwise the write is
        // attempted, and the database decides.
        return Ok(is_usable || !(has_interim || change.logged.stage == Stage::Pending));
    }

    // The new index is created before the old key is dropped, so that a failure leaves the table with a key. It cannot
    // be the primary key yet, because the existing rows may have NULL in its columns until the read rewrites them.
    let table = dialect.table(&change.table);
    let column_of = |field: &Field<'_>| {
        // A null without a schema has no type, and gets a text column.
        let kind = field.new_column_kind(dialect).unwrap_or(Kind::Text);
        let existing = find_column(columns, field.name).map(|position| columns[position].clone());
        Column { is_key: true, ..existing.unwrap_or_else(|| Column::new(&settings.naming.fold_case(field.name), kind)) }
    };
    let key = Vec::from_iter(key.iter().map(column_of));
    // MySQL limits the bytes of a key. `KeyTypes` divides them among the key's strings, and writes the column
    // definitions. `is_too_long` and `has_own_length` are true only in MySQL, so only it gets `MODIFY`.
    let types = KeyTypes::new(database, &key, dialect);

    let mut statements = Vec::new();
    for column in &key {
        if find_column(columns, &column.name).is_none() {
            statements.push(format!("ALTER TABLE {table} ADD COLUMN {}", types.definition(column)));
        } else if !is_usable && types.is_too_long(column) {
            statements.push(format!("ALTER TABLE {table} MODIFY {}", types.definition(column)));
        }
    }

    if !is_usable {
        let names = Vec::from_iter(key.iter().map(|column| dialect.quote(&column.name))).join(", ");
        // Rows that share a value of the new key would make the unique index fail. The source has at most one of them,
        // so all are deleted, and the read writes that one again. This needs a read that is due or running, and that
        // replaces all rows of the table (`is_mirrored`).
        if change.is_mirrored && change.part.is_some_and(|part| part != Part::Reported) {
            // MySQL cannot select from the table that it deletes from, except through a derived table.
            let shared = format!("SELECT {names} FROM {table} GROUP BY {names} HAVING COUNT(*) > 1");
            statements.push(format!("DELETE FROM {table} WHERE ({names}) IN (SELECT * FROM ({shared}) q)"));
        }
        statements.push(format!(
            "CREATE UNIQUE INDEX {INDEX_PREFIX}{} ON {table} ({names})",
            digest(&format!("{table} {names}"))
        ));
    }

    let old = indexes.iter().filter(|(name, index)| (index.is_primary || is_interim(name, index)) && !is_wanted(index));
    let old = Vec::from_iter(old);
    statements.extend(old.iter().map(|(name, index)| drop_index(&change.table, name, index, dialect)));

    for sql in statements {
        // Another task may have run the same statement first. The caller recognizes that by the database's message,
        // which this error keeps, and retries the batch.
        database.execute(&sql, Vec::new()).await.map_err(|error| match error.kind {
            ErrorKind::Retriable => error,
            _ => Error::failed(format!(
                "cannot change the table's key: {error}; if rows of the copy do not fit the new key, delete them"
            )),
        })?;
        tracing::info!(sql, "changed the key of a table");
    }

    // A string column that has left the key does not need the length limit of a key, so it becomes unlimited again.
    // A failure is only logged, because the new key is already in place.
    let was_key = |column: &&Column| old.iter().any(|(_, index)| index.columns.contains(&column.name));
    // `has_own_length` is true if the length is the one that the sink would have chosen for the former key. Any other
    // length is a user's, and stays.
    let former = Vec::from_iter(columns.iter().filter(was_key).map(|column| Column { is_key: true, ..column.clone() }));
    let former_types = KeyTypes::new(database, &former, dialect);
    let freed =
        former.iter().filter(|column| former_types.has_own_length(column) && find_column(&key, &column.name).is_none());
    for column in Vec::from_iter(freed) {
        let sql =
            format!("ALTER TABLE {table} MODIFY {}", types.definition(&Column { is_key: false, ..column.clone() }));
        if let Err(error) = database.execute(&sql, Vec::new()).await {
            tracing::warn!(sql, %error, "cannot lengthen a column that has left the key");
        }
    }
    Ok(true)
}

/// For PostgreSQL, the statement that creates the index of a new key again once the column `new` has replaced `old`.
/// The interim index of a new key covers `old`, and is dropped with that column. Returns `None` if there is no such
/// index.
pub(super) async fn key_after_rename(
    database: &mut dyn Database,
    table: &TableName,
    old: &str,
    new: &str,
) -> Result<Option<String>> {
    let dialect = Dialect::Postgres;
    let mut indexes = unique_indexes(database, table, dialect).await?.into_iter();
    let found = indexes
        .find(|(name, index)| name.starts_with(INDEX_PREFIX) && index.columns.iter().any(|column| column == old));
    Ok(found.map(|(name, index)| {
        let columns =
            Vec::from_iter(index.columns.iter().map(|column| dialect.quote(if column == old { new } else { column })));
        format!("CREATE UNIQUE INDEX {name} ON {} ({})", dialect.table(table), columns.join(", "))
    }))
}

/// Makes the new key the primary one, once a read has removed the rows that lack it.
pub(super) async fn finish_key(database: &mut dyn Database, table: &TableName, dialect: Dialect) -> Result<()> {
    let indexes = unique_indexes(database, table, dialect).await?;
    let interim = indexes.iter().find(|(name, _)| name.starts_with(INDEX_PREFIX));
    // There is nothing to do without an interim index, or if the table has a primary key.
    let Some((name, index)) = interim.filter(|_| indexes.values().all(|index| !index.is_primary)) else {
        return Ok(());
    };

    let columns = Vec::from_iter(index.columns.iter().map(|column| dialect.quote(column))).join(", ");
    let action = match dialect {
        Dialect::Postgres => format!("ADD PRIMARY KEY USING INDEX {name}"),
        _ => format!("ADD PRIMARY KEY ({columns}), DROP INDEX {name}"),
    };
    database.execute(&format!("ALTER TABLE {} {action}", dialect.table(table)), Vec::new()).await.map(drop)
}
