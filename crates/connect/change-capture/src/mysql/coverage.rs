//! Reports tables whose existing rows no snapshot has read. `information_schema` hides those that the user may not read.

use connect_api::{Result, SourceOffset};
use connector_support::inexact;

use super::capture::Capture;
use super::catalog::{Catalog, Name};
use super::config::Settings;
use super::wire::{Wire, code, if_available};
use crate::debezium::coverage::{self, Names, TABLE_LIST, Unmatched};

/// Reports the tables that the include and exclude lists have gained, wholly or in a column, unless they are empty.
/// The offset `previous` has the lists from the time at which it was stored. Each of the captured `tables` comes with
/// the `Names` that the lists match: those of its database, of itself and of its columns.
pub(super) async fn report_added(
    capture: &mut Capture,
    previous: &SourceOffset,
    tables: &[(Name, Names)],
) -> Result<()> {
    let settings = &capture.settings;
    // Without snapshots, the user does not expect the existing rows. With `always`, the next snapshot reads them.
    if !settings.takes_snapshot() || settings.snapshot_mode() == "always" {
        return Ok(());
    }
    // `"database"` selects the keys `database.include.list` and `database.exclude.list`, besides those for tables and
    // columns.
    for index in coverage::added(previous, &settings.config, "database", tables.iter().map(|(_, names)| names))? {
        let name = &tables[index].0;
        let id = tables[index].0.to_string();
        // `None` means that the table cannot be read, so it may have rows.
        let rows = if_available(capture.catalog.wire.query(&format!("SELECT 1 FROM {} LIMIT 1", name.sql())).await)?;
        // `snapshots` says whether the configuration selects the table for snapshots.
        if settings.selection.snapshots(&id)? && rows.is_none_or(|rows| !rows.is_empty()) {
            // `repairs` either queues a new read of the table, or reports in the cluster's health that the tables which
            // sinks build from the events lack its existing rows.
            coverage::report_added(&settings.config, &mut capture.repairs, &mut capture.queue, &id);
        }
    }
    Ok(())
}

/// Reports what the user's privileges hide: the tables that a pattern names, and the databases in which a pattern can
/// select hidden ones. `unmatched` has the patterns that select no visible table. `is_new` means that the
/// connector has no offset.
pub(super) async fn report_hidden(
    catalog: &mut Catalog,
    settings: &Settings,
    unmatched: &Unmatched,
    is_new: bool,
) -> Result<()> {
    // Before the first snapshot, a GRANT is the whole remedy. Later, a stored difference must ask for a read.
    let stops = is_new && settings.takes_snapshot() && inexact::stops(&settings.config);
    for name in unmatched.tables().filter_map(plain_name) {
        if settings.captures(&name)? && is_denied(&mut catalog.wire, &name).await? {
            if stops && settings.selection.snapshots(&name.to_string())? {
                let message = format_args!("the user may not read the table; {}", grant(&name));
                return Err(inexact::failure(&name, message));
            }
            report_unreadable(settings, &name)?;
        }
    }

    // If every pattern names one table, the loop above has checked them all.
    let patterns = settings.config.list(TABLE_LIST);
    if !patterns.is_empty() && patterns.iter().all(|pattern| plain_name(pattern).is_some()) {
        return Ok(());
    }
    for (database, _) in catalog.databases().await? {
        // The server reveals that a table does not exist only to a user who may read the whole database.
        // `may_list_tables_of` is false if no pattern of `table.include.list` can match a table of this database.
        let probe = Name::new(&database.database, "vltava_no_such_table");
        if settings.may_list_tables_of(&database.database) && is_denied(&mut catalog.wire, &probe).await? {
            let message = "the user may read only some tables of this database, and a snapshot does not see the others; \
                grant SELECT on the database, or name the tables in `table.include.list`";
            if stops {
                return Err(inexact::failure(&database.database, message));
            }
            settings.warn(&database.database, "privilege", message);
        }
    }
    Ok(())
}

/// Reports a table that the user may not read. If a snapshot should have read it, the tables that sinks build from the
/// events lack rows, which is stored as a difference. Otherwise it is a warning.
pub(super) fn report_unreadable(settings: &Settings, name: &Name) -> Result<()> {
    let id = name.to_string();
    let remedy = grant(name);
    if settings.takes_snapshot() && settings.captures(name)? && settings.selection.snapshots(&id)? {
        let message =
            format_args!("the user may not read the table, so copies can lack its rows; {remedy}, and take a snapshot");
        // The third argument names the table whose snapshot repairs the difference. Only a connector that streams can
        // take such an incremental snapshot.
        settings.copy_differs(name, "privilege", settings.streams().then_some(&id), message);
    } else {
        settings.warn(name, "privilege", format_args!("snapshots and defaults need the whole table; {remedy}"));
    }
    Ok(())
}

fn grant(name: &Name) -> String {
    format!("run GRANT SELECT ON {} TO the connector's user", name.sql())
}

/// The table of a pattern that can match only one.
fn plain_name(pattern: &str) -> Option<Name> {
    let pattern = pattern.replace(r"\.", ".");
    let (database, table) = pattern.split_once('.')?;
    let is_plain =
        |part: &str| !part.is_empty() && part.chars().all(|char| char.is_alphanumeric() || "_-".contains(char));
    (is_plain(database) && is_plain(table)).then(|| Name::new(database, table))
}

/// Whether the server denies access to the table (error 1142) or to its database (1044). An error without a server
/// code, such as a lost connection, is returned.
async fn is_denied(wire: &mut Wire, name: &Name) -> Result<bool> {
    match wire.query(&format!("SELECT 1 FROM {} LIMIT 0", name.sql())).await {
        Err(error) if code(&error).is_none() => Err(error),
        outcome => Ok(outcome.is_err_and(|error| matches!(code(&error), Some(1044 | 1142)))),
    }
}
