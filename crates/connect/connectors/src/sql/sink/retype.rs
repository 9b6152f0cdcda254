//! Gives the columns of a captured table's copy the types that a new read of it has, if the sink creates and alters tables.
//!
//! From the first record that announces the read, a field of another type goes to a further column. That replaces the
//! field's column at the read's end, when all rows have been written again. So no old value needs a conversion.
//!
//! A sink that keeps a history or deleted rows never has such an end. Its column gets a type for the old and the new values.

use connect_api::{Error, Result};

use super::change::{Change, Field};
use super::config::{Settings, TimeUnit};
use super::convert::column_kind;
use super::evolve::{Alteration, digest, has_own_key};
use crate::sql::database::{Column, Database, Kind, TableName, find_column};
use crate::sql::dialect::Dialect;
use crate::sql::limit::Limit;

/// It leaves space for the suffix of a further column within PostgreSQL's 63 bytes.
const MAX_STEM_BYTES: usize = 40;

/// What the names of a column's further columns start with.
fn prefix(column: &str) -> String {
    format!("{}_vltava_{}", &column[..column.floor_char_boundary(MAX_STEM_BYTES)], &digest(column)[..6])
}

/// Whether the sink would create such a column for this type, or a user has chosen one that only this type can fill.
fn has_type(column: &Column, wanted: &Kind, settings: &Settings) -> bool {
    use Kind::*;
    let dialect = settings.dialect;
    match (&column.kind, wanted) {
        (Bits(_), Bytes) | (Geometry | PostGis, Json) | (Hstore, Json | Text) => true,
        (Date | Time(_) | Timestamp { .. } | Interval, Integer(_))
            if !matches!(settings.time_unit, TimeUnit::Unknown) =>
        {
            true
        }
        (Decimal(Some(_)), Decimal(_)) if dialect == Dialect::Postgres => contains(&column.kind, wanted),
        // MySQL's CHAR(36).
        (Text, _) if column.limit == Some(Limit::Trimmed(36)) => *wanted == Uuid,
        (own, _) => dialect.type_name(own, false) == dialect.type_name(wanted, false),
    }
}

/// The field's column and type, if they differ. Without a schema, a value says too little about its type.
fn mismatch<'a>(columns: &'a [Column], field: &Field<'_>, settings: &Settings) -> Option<(&'a Column, Kind)> {
    let column = &columns[find_column(columns, field.name)?];
    let wanted = column_kind(Some(field.schema?), &field.value)?;
    // MySQL's spatial columns look like binary ones.
    let is_spatial = column.kind == Kind::Bytes && field.schema?.field_index("wkb").is_some();
    (!is_spatial && !has_type(column, &wanted, settings)).then_some((column, wanted))
}

/// Whether one type has all values of another.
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
        (Text, _) => *narrow != Bytes,
        _ => *wide == Bytes,
    }
}

/// Whether the field at this position keeps its column. A wider integer does, because readers need not wait for it.
fn stays(change: &Change<'_>, position: usize, own: &Kind, wanted: &Kind, settings: &Settings) -> bool {
    let is_wider = matches!((own, wanted), (Kind::Integer(bits), Kind::Integer(more)) if more > bits);
    is_wider || !change.is_mirrored || (position < change.key_count && !has_own_key(settings))
}

/// The first column that keeps its values and needs a wider type.
pub(super) fn widening<'a>(columns: &'a [Column], change: &Change<'_>, settings: &Settings) -> Option<Alteration<'a>> {
    change.fields.iter().enumerate().find_map(|(position, field)| {
        let (column, wanted) = mismatch(columns, field, settings)?;
        let own = &column.kind;
        let candidates = [own.clone(), wanted.clone(), Kind::Decimal(None), Kind::Text, Kind::Bytes];
        let holds = |kind: &Kind, other: &Kind| kind == other || contains(kind, other);
        let common = candidates.into_iter().find(|kind| holds(kind, own) && holds(kind, &wanted))?;
        let is_new = common != *own && !has_type(column, &common, settings);
        (is_new && stays(change, position, own, &wanted, settings)).then_some(Alteration::Retype(column, common))
    })
}

/// For each field, the name of its further column if it needs one.
pub(super) fn further_names(columns: &[Column], change: &Change<'_>, settings: &Settings) -> Vec<Option<String>> {
    let name = |(position, field): (usize, &Field<'_>)| {
        let (column, wanted) = mismatch(columns, field, settings)?;
        let suffix = digest(&settings.dialect.type_name(&wanted, false));
        (!stays(change, position, &column.kind, &wanted, settings)).then(|| prefix(&column.name) + &suffix[..6])
    };
    change.fields.iter().enumerate().map(name).collect()
}

/// Gives an empty table the change's types. A read without rows has not shown them.
pub(super) async fn adapt_empty(database: &mut dyn Database, change: &Change<'_>, settings: &Settings) -> Result<()> {
    let columns = database.table(&change.table).await?.unwrap_or_default();
    for (column, wanted) in change.fields.iter().filter_map(|field| mismatch(&columns, field, settings)) {
        let sql = Alteration::Retype(column, wanted).statement(database, &change.table, settings.dialect).await?;
        run(database, &sql, &column.name).await?;
    }
    Ok(())
}

/// Replaces each column by the further one that a read has filled, and drops the others. `written` has the columns of
/// the read's records, and `key` the quoted names of their key. Each step is atomic, and can be repeated.
pub(super) async fn promote(
    database: &mut dyn Database,
    table: &TableName,
    written: &[Column],
    key: &[String],
    dialect: Dialect,
) -> Result<()> {
    let columns = database.table(table).await?.unwrap_or_default();
    let is_written = |column: &Column| written.iter().any(|it| it.name == column.name);
    let alter = format!("ALTER TABLE {}", dialect.table(table));
    for column in &columns {
        let prefix = prefix(&column.name);
        let further = columns.iter().filter(|it| it.name.starts_with(&prefix));
        let (filled, unused): (Vec<_>, Vec<_>) = further.partition(|it| is_written(it));
        for Column { name, .. } in unused {
            run(database, &format!("{alter} DROP COLUMN {}", dialect.quote(name)), &column.name).await?;
        }

        // If the type has changed during the read, another read follows.
        let ([new], false) = (&filled[..], is_written(column)) else { continue };
        let (name, source) = (dialect.quote(&column.name), dialect.quote(&new.name));
        let sql = match dialect {
            // This keeps the column's position, indexes and privileges. A key has its index on the further column.
            Dialect::Postgres if !key.contains(&source) => format!(
                "{alter} ALTER {name} DROP DEFAULT, ALTER {name} DROP NOT NULL, ALTER {name} TYPE {} USING {source};
                 {alter} DROP COLUMN {source}",
                dialect.type_name(&new.kind, false)
            ),
            Dialect::Postgres => format!("{alter} DROP COLUMN {name}; {alter} RENAME COLUMN {source} TO {name}"),
            _ => format!("{alter} DROP COLUMN {name}, RENAME COLUMN {source} TO {name}"),
        };
        run(database, &sql, &column.name).await?;
    }
    Ok(())
}

async fn run(database: &mut dyn Database, sql: &str, column: &str) -> Result<()> {
    tracing::info!(sql, "following a change of a captured table");
    let failed = |error| {
        Error::failed(format!(
            "cannot give the column {column} its source's type: {error}; drop what depends on it in the copy"
        ))
    };
    database.execute(sql, Vec::new()).await.map(drop).map_err(failed)
}
