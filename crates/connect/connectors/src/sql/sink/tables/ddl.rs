//! Creates or alters a table until it has the columns that a change needs.

use change_capture::postgres::sql_state;
use connect_api::read::Part;
use connect_api::{Error, Result};
use tokio_postgres::error::SqlState;

use super::{NO_COLUMN, position};
use crate::sql::database::{Column, Database, find_column};
use crate::sql::sink::change::{Change, Field, is_captured};
use crate::sql::sink::config::{Action, Settings};
use crate::sql::sink::key_types::KeyTypes;
use crate::sql::sink::reads::{CREATED_ID, Names, Stage};
use crate::sql::sink::{evolve, retype};

/// The sink adds no column beyond this many, which all three databases allow.
const MAX_COLUMNS: usize = 1000;

/// The columns that the change needs and `columns` lacks. A null without a schema needs none.
pub(super) fn missing_columns(
    columns: &[Column],
    change: &Change<'_>,
    settings: &Settings,
) -> impl Iterator<Item = Column> {
    let fields = change.fields.iter().enumerate();
    fields.filter(|(index, field)| position(columns, *index, field).is_none()).filter_map(|(index, field)| {
        let is_key = index < change.key_count;
        // The source has checked its constraints, and a migration can remove them.
        let nullable = !is_key && (change.may_evolve || field.schema.is_none_or(|schema| schema.optional));
        let kind = field.new_column_kind(settings.dialect)?;
        Some(Column { nullable, is_key, ..Column::new(&settings.naming.fold_case(field.name), kind) })
    })
}

/// Reads the table's columns, and adds what is missing. It returns `None` for a delete from a table not yet created.
/// It sets `has_created` if it has created the table.
pub(super) async fn load(
    database: &mut dyn Database,
    change: &Change<'_>,
    settings: &Settings,
    has_created: &mut bool,
) -> Result<Option<Vec<Column>>> {
    let name = &change.table;
    let dialect = settings.dialect;
    let checked = name.schema.iter().chain([&name.name]).try_for_each(|part| dialect.check_name(part));
    // An invalid name is the record's fault only if a transform takes its topic from its content.
    checked.map_err(|error| match settings.routes_by_content {
        true => error,
        false => Error::fatal(format!("{error}; change `table.name.format` or `topics.to.tables.mapping`")),
    })?;

    let mut columns = database.table(name).await?;
    if columns.is_none() && settings.creates_tables && matches!(change.action, Action::Delete | Action::Truncate) {
        return Ok(None);
    }
    if let Some(columns) = &columns {
        report_rename(columns, change, settings);
    } else if settings.creates_tables && !settings.owns_tables && may_be_swept(change) {
        // The entry comes first, because a task that is killed after the creation would not come here again.
        Names::new(name, CREATED_ID, dialect).log(database, CREATED_ID, &[], dialect).await?;
    }

    // Each pass runs one statement and reads the table again, until the table can take the change.
    loop {
        let addition = next_alteration(database, columns.as_deref(), change, settings)?;
        let sql = match (addition, columns.as_deref()) {
            (Some(sql), _) => sql,
            (None, Some(columns)) if let Some(alteration) = evolve::alteration(columns, change, settings) => {
                let sql = alteration.statement(database, name, dialect).await?;
                tracing::info!(sql, "following a change of a captured table");
                sql
            }
            (None, _) => break,
        };

        let outcome = database.execute(&sql, Vec::new()).await;
        let before = std::mem::replace(&mut columns, database.table(name).await?);
        *has_created |= before.is_none() && outcome.is_ok();
        // A failure does not matter if another task has changed the table at the same time.
        if columns == before {
            // If the statement has succeeded and the columns are the same, repeating it would never end.
            let error = outcome.err().unwrap_or_else(|| Error::data("the database has changed a name"));
            // PostgreSQL has this code if a view uses the column.
            let is_in_use = sql_state::of(&error) == Some(SqlState::FEATURE_NOT_SUPPORTED);
            let error = if is_in_use { Error::failed(format!("{error}; {}", retype::DEPENDENT_REMEDY)) } else { error };
            return Err(error.context("cannot create or alter the table"));
        }
    }
    Ok(columns)
}

/// Whether a new read of the source may remove rows from the change's table.
fn may_be_swept(change: &Change<'_>) -> bool {
    change.is_mirrored && (change.part.is_some() || is_captured(change.record))
}

/// A renamed field gets a new column, which is null in the earlier rows until the connector reads the table again.
pub(super) fn report_rename(columns: &[Column], change: &Change<'_>, settings: &Settings) {
    // A record that announces a read or belongs to one needs no report, because that read fills the column.
    // After a read without rows, there are no earlier rows.
    if !change.may_evolve
        || !matches!(change.part, None | Some(Part::Reported))
        || change.logged.stage == Stage::Emptied
    {
        return;
    }
    let is_new = |field: &&Field<'_>| find_column(columns, field.name).is_none();
    if let Some(field) =
        change.fields.iter().filter(is_new).find(|field| evolve::former_names(change, field.name).is_some())
    {
        let message = format_args!(
            "the source has renamed a column to {}, which is null in the earlier rows; take a snapshot of the source table \
             with --replace",
            field.name
        );
        settings.warnings.stop_at_difference(&format!("{} (renamed)", change.table), message);
    }
}

/// The statement that creates the table or adds one column, unless the table has all columns.
/// `columns` is `None` if the table does not exist.
fn next_alteration(
    database: &dyn Database,
    columns: Option<&[Column]>,
    change: &Change<'_>,
    settings: &Settings,
) -> Result<Option<String>> {
    let dialect = settings.dialect;
    let known = columns.unwrap_or_default();
    let missing: Vec<Column> = missing_columns(known, change, settings).collect();
    if missing.len() + known.len() > MAX_COLUMNS && !missing.is_empty() {
        return Err(Error::data(format!("the table would have more than {MAX_COLUMNS} columns")));
    }
    for (index, column) in missing.iter().enumerate() {
        dialect.check_name(&column.name)?;
        if missing[..index].iter().any(|other| other.name.to_lowercase() == column.name.to_lowercase()) {
            return Err(Error::data(format!("two fields would share the column `{}`", column.name)));
        }
    }

    match (columns, missing.first()) {
        (Some(_), None) => Ok(None),
        (Some(_), Some(column)) if column.is_key => {
            Err(Error::data(format!("{NO_COLUMN} `{}` for the primary key; check pk.fields", column.name)))
        }
        (Some(_), Some(column)) if settings.adds_columns => Ok(Some(dialect.add_column(&change.table, column))),
        (Some(_), Some(Column { name, .. })) => {
            Err(Error::data(format!("{NO_COLUMN} `{name}`; add it, or set auto.evolve or fields.whitelist")))
        }
        (None, _) if !settings.creates_tables => Err(Error::failed("it does not exist; create it or set auto.create")),
        (None, None) => Err(Error::data("the value has no fields")),
        (None, Some(_)) => {
            // `KeyTypes` gives the strings of a key the limited length that MySQL needs.
            let types = KeyTypes::new(database, &missing, dialect);
            let mut parts: Vec<String> = missing.iter().map(|column| types.definition(column)).collect();
            let keys: Vec<String> =
                missing.iter().filter(|column| column.is_key).map(|column| dialect.quote(&column.name)).collect();
            if !keys.is_empty() {
                parts.push(format!("PRIMARY KEY ({})", keys.join(", ")));
            }
            Ok(Some(format!("CREATE TABLE {} ({})", dialect.table(&change.table), parts.join(", "))))
        }
    }
}
