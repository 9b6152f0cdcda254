//! Finds the tables whose values a new configuration writes in another form, so that `auto.repair` reads them again.

use connect_api::{Config, Result, SourceOffset};
use serde::{Deserialize, Serialize};

use super::coverage::Names;
use super::packed::checksum;
use super::selection::Patterns;
use crate::incremental::{Cause, Effect, Queue, Repairs, repairs_itself};

/// The key of the source offset for the [`Formats`], as JSON text. Only a connector with `auto.repair` stores them.
pub(crate) const OFFSET_KEY: &str = "vltava_formats";

/// The keys that can change the keys or values of any table.
const KEYS: &str = "bigint.unsigned.handling.mode binary.handling.mode converters decimal.handling.mode enable.time.adjuster \
    field.name.adjustment.mode hstore.handling.mode include.unknown.datatypes interval.handling.mode \
    json.string.formatting.mode message.key.columns money.fraction.digits time.precision.mode tinyint.handling.mode";

/// A fingerprint of the settings that decide the form of keys and values. It has checksums in place of the
/// configuration keys, because the key of a mask can contain a salt.
#[derive(Deserialize, Serialize)]
struct Formats {
    /// The checksum of the settings that affect all tables: `KEYS`, and the keys of the converters.
    general: u32,
    /// For each pattern of a key that excludes, masks or truncates columns: the key's checksum, and the pattern.
    rules: Vec<(u32, String)>,
}

impl Formats {
    fn of(config: &Config) -> Result<Formats> {
        let mut general = Vec::from_iter(KEYS.split_whitespace().map(|key| (key, config.text(key))));
        general.retain(|(_, value)| !value.is_empty());
        let mut rules = Vec::new();
        for (key, value) in config.properties() {
            if ["column.mask.", "column.truncate.", "column.exclude.list"].iter().any(|prefix| key.starts_with(prefix))
            {
                rules.extend(Patterns::of(config, key)?.0.into_iter().map(|(text, _)| (checksum(key), text)));
            // A converter's own keys start with its alias.
            } else if key.split_once('.').is_some_and(|(alias, _)| config.list("converters").contains(&alias)) {
                general.push((key, value));
            }
        }
        Ok(Formats { general: checksum(&serde_json::json!(general).to_string()), rules })
    }
}

/// The value for [`OFFSET_KEY`].
pub(crate) fn encode(config: &Config) -> Result<Option<String>> {
    let formats = repairs_itself(config).then(|| Formats::of(config)).transpose()?;
    Ok(formats.map(|formats| serde_json::json!(formats).to_string()))
}

/// Compares the configuration with the `Formats` in `offset`, the connector's stored source offset. Each table whose
/// keys or values get another form is reported to `repairs`, which adds it to `queue` to be read and sent again.
pub(crate) fn report_changed<'a>(
    offset: &SourceOffset,
    config: &Config,
    tables: impl Iterator<Item = &'a Names>,
    repairs: &mut Repairs,
    queue: &mut Queue,
) -> Result<()> {
    let stored = offset.get(OFFSET_KEY).and_then(|value| serde_json::from_str::<Formats>(value.as_str()?).ok());
    // Without `auto.repair`, a change of the configuration is not reported.
    let Some(old) = stored.filter(|_| repairs.is_automatic()) else { return Ok(()) };
    let new = Formats::of(config)?;
    // The rules that only one of the two configurations has.
    let changed =
        old.rules.iter().chain(&new.rules).filter(|rule| old.rules.contains(rule) != new.rules.contains(rule));
    // `OFFSET_KEY` only serves as the key that an error names.
    let patterns = Patterns::parse(OFFSET_KEY, &Vec::from_iter(changed.map(|(_, text)| text.as_str())).join(","))?;

    // The ignored first element is the schema. `table` has only `SCHEMA.TABLE`, and `columns` each
    // `SCHEMA.TABLE.COLUMN`.
    for Names([_, table, columns]) in tables {
        // `matches` fails at the regex engine's backtracking limit. That counts as a match, so that no change is
        // missed.
        if old.general != new.general || columns.iter().any(|column| patterns.matches(column) != Ok(false)) {
            let message = "the connector's configuration gives the table's values another form";
            // `Effect::Followed` means that a sink which tracks column ids and types still has a correct copy. The
            // table is read again for the sake of other sinks.
            repairs.report(queue, &table[0], Cause::new(Effect::Followed, &table[0], "configuration", message));
        }
    }
    Ok(())
}
