//! An event trigger that gives a replica identity to a published table that DDL has left without one.
//!
//! PostgreSQL would reject the next update of such a table. Only a trigger in the DDL's transaction acts early enough.
//! Only a superuser can restore a dump that has the trigger. So by default it is created only with a publication
//! for all tables, which needs a superuser too.

use connect_api::Result;
use connector_support::hex::hex;
use md5::{Digest, Md5};

use super::catalog::Catalog;
use super::config::Settings;
use super::wire::literal;

pub(super) const KEY: &str = "replica.identity.guard";

/// The name of the trigger, and of the schema with its function.
pub(super) fn name(publication: &str) -> String {
    format!("vltava_guard_{}", hex(&Md5::digest(publication)[..4]))
}

/// Whether to create the trigger. `is_new_publication` says that the connector is about to create the publication.
pub(super) async fn is_wanted(catalog: &Catalog, settings: &Settings, is_new_publication: bool) -> Result<bool> {
    let is_superuser: bool = catalog.value("SELECT current_setting('is_superuser')::bool").await?;
    let has_all_tables = settings.config.text(super::publication::MODE) == "all_tables";
    let mode = settings.config.text(KEY);
    Ok(mode == "always" || mode == "auto" && is_new_publication && has_all_tables && is_superuser)
}

/// Creates or drops the trigger as configured, and returns its name if it exists afterwards. Call this before the
/// publication is created, because the mode `auto` creates the trigger only if `is_new_publication` is true.
pub(super) async fn apply(catalog: &Catalog, settings: &Settings, is_new_publication: bool) -> Result<Option<String>> {
    let name = name(settings.publication());
    let exists = !catalog.query("SELECT FROM pg_event_trigger WHERE evtname = $1", &[&name]).await?.is_empty();
    let sql = match exists {
        // The drop cascades to the function, and from there to the trigger.
        true if settings.config.text(KEY) == "never" => format!("DROP SCHEMA {name} CASCADE"),
        // The function runs with the privileges of any user who executes DDL. So it must not go into an existing schema
        // that someone else may own, and `CREATE SCHEMA` fails if the name is taken. `guard.sql` is the function's
        // body, which sets `REPLICA IDENTITY` to `DEFAULT` for a table with a primary key, and otherwise to `FULL` if
        // it can. `literal` quotes a text as an SQL string.
        false if is_wanted(catalog, settings, is_new_publication).await? => format!(
            "CREATE SCHEMA {name};
             CREATE FUNCTION {name}.keep_replica_identity() RETURNS event_trigger LANGUAGE plpgsql
                 SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET jit = off AS {};
             CREATE EVENT TRIGGER {name} ON ddl_command_end WHEN TAG IN
                 ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE SCHEMA', 'ALTER TABLE', 'DROP INDEX')
                 EXECUTE FUNCTION {name}.keep_replica_identity()",
            literal(&include_str!("guard.sql").replace(":publication", &literal(settings.publication()))),
        ),
        _ => return Ok(exists.then_some(name)),
    };
    // The capture works without the trigger, so a failure is only a warning.
    let outcome = catalog.execute(&sql).await;
    match &outcome {
        Ok(()) => tracing::info!(name, "{} the event trigger of `{KEY}`", if exists { "dropped" } else { "created" }),
        Err(error) => settings.config.warnings().warn(KEY, format_args!("cannot change the event trigger: {error}")),
    }
    let is_installed = if outcome.is_ok() { !exists } else { exists };
    Ok(is_installed.then_some(name))
}
