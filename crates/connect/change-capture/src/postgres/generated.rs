//! Reports the generated columns that the stream lacks, and that copies would therefore lack too.

use connect_api::Result;
use connector_support::inexact;

use super::capture::Capture;
use super::catalog::Definition;
use super::connection::identifier;
use super::publication::{self, GENERATED_VERSION};

/// Fails or warns for each such column that the lists select.
pub(super) async fn check(capture: &Capture, definition: &Definition) -> Result<()> {
    if definition.unpublished.is_empty() {
        return Ok(());
    }
    let Capture { catalog, settings, .. } = capture;
    let Definition { schema, name, ancestors, .. } = definition;
    // A column of a published kind is missing from a change that is older than the column, or by a column list.
    let omitted = publication::omitted_columns(catalog, settings).await?;
    for (column, kind) in definition.unpublished.iter().filter(|(_, kind)| omitted.contains(kind.as_str())) {
        if settings.selection.excludes(schema, name, ancestors, column)? {
            continue;
        }
        let alternative = match kind == "s" && catalog.version >= GENERATED_VERSION {
            true => format!(
                "or run ALTER PUBLICATION {} SET (publish_generated_columns = stored)",
                identifier(settings.publication())
            ),
            false => "and compute it in the copy".to_owned(),
        };
        let message = format_args!(
            "PostgreSQL does not stream this generated column, so records lack it; add it to `column.exclude.list`, \
             {alternative}"
        );
        inexact::report(&settings.config, &format!("{schema}.{name}.{column} (left out)"), message)?;
    }
    Ok(())
}
