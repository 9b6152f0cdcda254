//! Gives the columns of a captured table's copy the types that a new read of it has, if the sink creates and alters tables.
//!
//! From the first record that announces the read, a field of another type goes to an added column, its further column.
//! That replaces the field's column at the read's end, when all rows have been written again. So no old value needs a
//! conversion. A column keeps a type that a user has chosen, for as long as its field keeps its own.
//!
//! A sink that keeps a history or deleted rows never has such an end. Its column gets a type for the old and the new values.
//!
//! In a new read, change capture sends all rows of a table again. The log is the table `vltava_reads`, in which the
//! tasks share the open reads and the types that a user has chosen.

use connect_api::{Error, ErrorKind, Result, Value};

use super::bits::is_bits;
use super::change::{Change, Field, connector_of};
use super::config::{Settings, TimeUnit};
use super::convert::column_kind_in;
use super::evolve::{Alteration, definitions, digest, former_names, has_own_key, key_after_rename};
use super::reads::Stage;
use crate::sql::database::{Column, Database, Kind, TableName, find_column};
use crate::sql::dialect::Dialect;
use crate::sql::limit::Limit;

/// The limit leaves space for the suffix of a further column within PostgreSQL's 63 bytes.
const MAX_STEM_BYTES: usize = 40;

pub(super) const DEPENDENT_REMEDY: &str =
    "if a view, an index or a constraint in the copy uses the column, drop that until the column has its new type";

/// The common prefix of the names of a column's further columns.
/// The hash keeps columns apart whose names have the same start.
fn prefix(column: &str) -> String {
    format!("{}_vltava_{}", &column[..column.floor_char_boundary(MAX_STEM_BYTES)], &digest(column)[..6])
}

/// Whether the sink would create such a column for this type, or a user has chosen one that only this type can fill.
fn has_type(column: &Column, wanted: &Kind, settings: &Settings) -> bool {
    use Kind::*;
    let dialect = settings.dialect;
    match (&column.kind, wanted) {
        (Geometry | PostGis, Json) | (Hstore, Json | Text) => true,
        // With `integer.time.unit`, integers are meant to go to time columns.
        (Date | Time(_) | Timestamp { .. } | Interval, Integer(_))
            if !matches!(settings.time_unit, TimeUnit::Unknown) =>
        {
            true
        }
        (Decimal(Some(_)), Decimal(_)) if dialect == Dialect::Postgres => contains(&column.kind, wanted),
        // MariaDB's JSON is text with a check.
        (Text, _) if column.has_json_check => dialect.type_name(wanted) == dialect.type_name(&Json),
        // MySQL's CHAR(36).
        (Text, _) if column.limit == Some(Limit::Trimmed(36)) => *wanted == Uuid,
        // Kinds that get the same SQL type in this database count as equal.
        (own, _) => dialect.type_name(own) == dialect.type_name(wanted),
    }
}

/// The field's column and type, if they differ. A value without a schema does not determine a type.
fn mismatch<'a>(columns: &'a [Column], field: &Field<'_>, settings: &Settings) -> Option<(&'a Column, Kind)> {
    let column = &columns[find_column(columns, field.name)?];
    let wanted = column_kind_in(settings.dialect, Some(field.schema?), &field.value)?;
    // MySQL's spatial columns look like binary ones.
    let is_spatial = column.kind == Kind::Bytes && field.schema?.field_index("wkb").is_some();
    (!is_spatial && !has_type(column, &wanted, settings)).then_some((column, wanted))
}

/// Whether the field has a column of its type.
pub(super) fn fits(columns: &[Column], field: &Field<'_>, settings: &Settings) -> bool {
    find_column(columns, field.name).is_some() && mismatch(columns, field, settings).is_none()
}

/// The id in the log for a column of another type than its field, if a user may have chosen that type: one that holds the
/// field's values, or a special one for strings, flags, arrays or times.
pub(super) fn choice(columns: &[Column], field: &Field<'_>, settings: &Settings) -> Option<i64> {
    use Kind::*;
    let (column, wanted) = mismatch(columns, field, settings)?;
    let is_possible = match (&column.kind, &wanted) {
        // Earlier versions created binary columns for bit strings.
        (Integer(_) | Float | Double | Boolean, Text) | (Bytes, Bits(_)) => false,
        (_, Text) | (Boolean, Integer(..=16)) | (Json, Array(_)) | (Uuid, Bytes) | (Interval, Time(_)) => true,
        (own, _) => contains(own, &wanted),
    };
    let [own, wanted] = [&column.kind, &wanted].map(|kind| settings.dialect.type_name(kind));
    // The id covers both types, so the choice ends when either changes. Fifteen hex digits fit an i64.
    let hash = i64::from_str_radix(&digest(&format!("{own};{wanted};{}", column.name))[..15], 16).expect("it is hex");
    // It is negative, so that it cannot be the id of a read.
    is_possible.then_some(-1 - hash)
}

/// Whether the field may be a `varbit(n)` key, and its column holds that without padding. A tombstone has no row to show
/// whether its key is a `bit(n)`.
pub(super) fn keeps_varbit_key(columns: &[Column], field: &Field<'_>, change: &Change<'_>) -> bool {
    let may_be_varbit = field.is_varbit_key || (change.record.value.value.is_null() && is_bits(field.schema));
    let is_unpadded = |position: usize| matches!(columns[position].kind, Kind::Bits(None) | Kind::Decimal(_));
    may_be_varbit && find_column(columns, field.name).is_some_and(is_unpadded)
}

/// Like [`mismatch`], unless a user has chosen the column's type.
fn new_type<'a>(
    columns: &'a [Column],
    field: &Field<'_>,
    change: &Change<'_>,
    settings: &Settings,
) -> Option<(&'a Column, Kind)> {
    if keeps_varbit_key(columns, field, change) {
        return None;
    }
    let is_chosen = || choice(columns, field, settings).is_some_and(|id| change.logged.choices.contains(&id));
    // The sink makes the column of MySQL's TIME an interval when a value needs that.
    let has_durations = |(column, wanted): &(&Column, Kind)| {
        matches!((&column.kind, wanted), (Kind::Interval, Kind::Time(_)))
            && connector_of(change.record) != Some("postgresql")
    };
    mismatch(columns, field, settings).filter(|found| !has_durations(found) && !is_chosen())
}

/// Whether one type has all values of another.
/// `Integer` has its bits, `Decimal` its precision and scale unless it is unconstrained, and `Bits` its length if that
/// is fixed.
fn contains(wide: &Kind, narrow: &Kind) -> bool {
    use Kind::*;
    match (wide, narrow) {
        (Integer(more), Integer(bits)) => more >= bits,
        (Decimal(Some((_, more))), Decimal(Some((_, scale)))) => more >= scale,
        (Decimal(None), Float | Double | Decimal(_)) | (Decimal(_), Integer(_)) | (Double, Float | Integer(..=32)) => {
            true
        }
        (Timestamp { .. }, Date) | (Timestamp { has_zone: true, .. }, Timestamp { .. }) => true,
        (Array(wide), Array(narrow)) => contains(wide, narrow),
        (Bits(more), Bits(length)) => more.is_none() || (length.is_some() && more >= length),
        // Text holds every type but bytes, and bytes hold everything.
        (Text, _) => *narrow != Bytes,
        _ => *wide == Bytes,
    }
}

/// Whether the field at this position gets no further column. A wider integer gets none, because its column can be
/// widened in place, so that readers need not wait for the read's end.
fn keeps_column(change: &Change<'_>, position: usize, own: &Kind, wanted: &Kind, settings: &Settings) -> bool {
    let is_wider = matches!((own, wanted), (Kind::Integer(bits), Kind::Integer(more)) if more > bits);
    // A further column needs a read's end to replace the old one, which only a table that mirrors its source gets. A
    // key column also stays if the sink cannot change the table's key.
    is_wider || !change.is_mirrored || (position < change.key_count && !has_own_key(settings))
}

/// The first column that keeps its values and needs a wider type.
pub(super) fn widening<'a>(columns: &'a [Column], change: &Change<'_>, settings: &Settings) -> Option<Alteration<'a>> {
    change.fields.iter().enumerate().find_map(|(position, field)| {
        let (column, wanted) = new_type(columns, field, change, settings)?;
        let own = &column.kind;
        // MySQL would not convert the earlier values to binary digits. It rejects a value that is too long instead.
        if matches!((settings.dialect, own, &wanted), (Dialect::MySql, Kind::Bits(_), Kind::Bits(None | Some(65..)))) {
            return None;
        }
        // The first of these types that holds both the old and the new values wins.
        let candidates = [own.clone(), wanted.clone(), Kind::Decimal(None), Kind::Text, Kind::Bytes];
        let holds = |kind: &Kind, other: &Kind| kind == other || contains(kind, other);
        let common = candidates.into_iter().find(|kind| holds(kind, own) && holds(kind, &wanted))?;
        let is_new = common != *own && !has_type(column, &common, settings);
        (is_new && keeps_column(change, position, own, &wanted, settings)).then_some(Alteration::Retype(column, common))
    })
}

/// For each field, the name of its further column if it needs one.
/// The name ends in a hash of the new type, so each type gets a column of its own.
pub(super) fn further_names(columns: &[Column], change: &Change<'_>, settings: &Settings) -> Vec<Option<String>> {
    let name = |(position, field): (usize, &Field<'_>)| {
        let (column, wanted) = new_type(columns, field, change, settings)?;
        let suffix = digest(&settings.dialect.type_name(&wanted));
        (!keeps_column(change, position, &column.kind, &wanted, settings)).then(|| prefix(&column.name) + &suffix[..6])
    };
    change.fields.iter().enumerate().map(name).collect()
}

/// The next alteration that needs no further column. An empty table takes the change's types, because a read without
/// rows could not provide them. A column is renamed if its field's name has changed only in case, because the two still
/// match.
pub(super) fn adaptation<'a>(
    columns: &'a [Column],
    change: &Change<'_>,
    settings: &Settings,
) -> Option<Alteration<'a>> {
    change.fields.iter().find_map(|field| {
        let column = &columns[find_column(columns, field.name)?];
        // `fold_case` puts a name in lower case if the sink's settings ask for that. `former_names` reads the column's
        // earlier names at the source from a header of the record.
        let name = (column.name != field.name).then(|| settings.naming.fold_case(field.name));
        if let Some(name) = name.filter(|name| *name != column.name)
            && let Some(Value::Array(former)) = former_names(change, field.name)
            && former.iter().any(|name| name.as_str() == Some(column.name.as_str()))
        {
            return Some(Alteration::Rename(column, name));
        }
        // `Emptied` means that a read has ended without rows, and the table is still empty.
        let (_, wanted) =
            (change.logged.stage == Stage::Emptied).then(|| new_type(columns, field, change, settings))??;
        Some(Alteration::Retype(column, wanted))
    })
}

/// Applies each [`adaptation`], and returns the table's columns.
pub(super) async fn adapt(
    database: &mut dyn Database,
    change: &Change<'_>,
    settings: &Settings,
) -> Result<Vec<Column>> {
    let mut columns = database.table(&change.table).await?.unwrap_or_default();
    while let Some(alteration) = adaptation(&columns, change, settings) {
        let sql = alteration.statement(database, &change.table, settings.dialect).await?;
        let outcome = run(database, &sql, &change.table, &alteration.column().name).await;
        let altered = database.table(&change.table).await?.unwrap_or_default();
        // A failure does not matter if another task has done the same.
        if altered == columns {
            return outcome.map(|()| columns);
        }
        columns = altered;
    }
    Ok(columns)
}

/// The further columns that the sink has added for new types of `column`.
pub(super) fn further_columns<'a>(columns: &'a [Column], column: &Column) -> Vec<&'a Column> {
    let prefix = prefix(&column.name);
    columns.iter().filter(|column| column.name.starts_with(&prefix)).collect()
}

/// Replaces each column by the further one that a read has filled, and drops the others. `written` has the columns of
/// the read's records. Each step is atomic, and can be repeated. Returns false if a field's values are in several columns.
pub(super) async fn promote(
    database: &mut dyn Database,
    table: &TableName,
    written: &[Column],
    dialect: Dialect,
) -> Result<bool> {
    let columns = database.table(table).await?.unwrap_or_default();
    let is_written = |column: &Column| written.iter().any(|other| other.name == column.name);
    let mut is_complete = true;
    for column in &columns {
        let (filled, unused): (Vec<_>, Vec<_>) =
            further_columns(&columns, column).into_iter().partition(|column| is_written(column));
        for Column { name, .. } in unused {
            let sql = format!("ALTER TABLE {} DROP COLUMN {}", dialect.table(table), dialect.quote(name));
            run(database, &sql, table, &column.name).await?;
        }
        match filled[..] {
            // The read has kept the column's type, so there is nothing to replace. Otherwise all its values must be in
            // one further column.
            [] => {}
            [new] if !is_written(column) => {
                let sql = replacement(database, table, column, new, dialect).await?;
                run(database, &sql, table, &column.name).await?;
            }
            _ => is_complete = false,
        }
    }
    Ok(is_complete)
}

/// The statements that give the column `old` the type and the values of its further column `new`, and remove `new`.
/// They keep all indexes.
async fn replacement(
    database: &mut dyn Database,
    table: &TableName,
    old: &Column,
    new: &Column,
    dialect: Dialect,
) -> Result<String> {
    let alter = format!("ALTER TABLE {}", dialect.table(table));
    let name = dialect.quote(&old.name);
    let source = dialect.quote(&new.name);
    if dialect == Dialect::Postgres {
        // PostgreSQL alters `old` in place, which keeps its indexes, and `USING` copies the values. If the read also
        // changes the table's key, a unique index for that key may cover the further column and be dropped with it.
        // `key` creates that index again on `old`, and is empty if there is none.
        let key = key_after_rename(database, table, &new.name, &old.name).await?.unwrap_or_default();
        return Ok(format!(
            "{alter} ALTER {name} DROP DEFAULT, ALTER {name} DROP NOT NULL, ALTER {name} TYPE {} USING {source};
             {alter} DROP COLUMN {source}; {key}",
            dialect.type_name(&new.kind)
        ));
    }

    // MySQL drops `old` and renames `new`. That alone would remove the column from each index, and so make a unique one
    // stricter.
    let mut sql = format!("{alter} DROP COLUMN {name}, RENAME COLUMN {source} TO {name}");
    // So each index on the column is dropped and added again in the same statement.
    // `definitions` returns the lines of `SHOW CREATE TABLE`.
    for line in definitions(database, &dialect.table(table)).await? {
        // An index has a line such as `UNIQUE KEY name (columns)`. This skips the lines of columns, which start with a
        // backtick, of `CREATE TABLE` and `CONSTRAINT`, and of the table's options, which follow `)`.
        let Some((head, parts)) = line.split_once(" (").filter(|_| !line.starts_with(['`', 'C', ')'])) else {
            continue;
        };
        if let Some((_, index)) = head.split_once("KEY").filter(|_| parts.contains(&name)) {
            // Only the primary key has no name after `KEY`.
            sql += &format!(", DROP INDEX {}, ADD {line}", if index.is_empty() { "`PRIMARY`" } else { index });
        }
    }
    Ok(sql)
}

/// Runs DDL for a column. Any error that is not retriable fails the task, so that no record is blamed for it.
async fn run(database: &mut dyn Database, sql: &str, table: &TableName, column: &str) -> Result<()> {
    tracing::info!(sql, "following a change of a captured table");
    match database.execute(sql, Vec::new()).await {
        Err(error) if error.kind != ErrorKind::Retriable => Err(Error::failed(format!(
            "cannot give the column {column} of {table} its source's type or name: {error}; {DEPENDENT_REMEDY}"
        ))),
        outcome => outcome.map(drop),
    }
}
