//! `ReplaceField`: removes and renames fields.

use connect_api::{
    Config, ConfigError, Key, KeyType, Record, Result, Schema, Text, Transform, Value, Verdict, Warnings,
};

use super::fields::{self, Entries, Fields, Projection, ReplaceNull, Side};
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

pub(super) fn keys() -> Vec<Key> {
    vec![
        Key::new("exclude", KeyType::List, "The fields to remove, even if `include` has them.")
            .default("")
            .alias("blacklist"),
        Key::new("include", KeyType::List, "The only fields to keep.").default("").alias("whitelist"),
        Key::new("renames", KeyType::List, "A list of `old:new`.").default(""),
        fields::replace_null_key(),
    ]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    let rename = |item: &str| match item.split(':').collect::<Vec<_>>()[..] {
        [old, new] if !new.is_empty() => Ok((old.into(), new.into())),
        _ => Err(ConfigError::new("renames", format!("`{item}` does not have the form old:new"))),
    };
    let renames = config.list("renames").into_iter().map(rename).collect::<Result<_, _>>()?;
    let rules = Rules { exclude: fields::names(config, "exclude"), include: fields::names(config, "include"), renames };
    Ok(Box::new(ReplaceField {
        side,
        rules,
        replace_null: ReplaceNull::new(config),
        warnings: config.warnings().clone(),
        plans: SchemaCache::default(),
    }))
}

struct Rules {
    exclude: Vec<Text>,
    include: Vec<Text>,
    renames: Vec<(Text, Text)>,
}

impl Rules {
    fn keeps(&self, name: &Text) -> bool {
        !self.exclude.contains(name) && (self.include.is_empty() || self.include.contains(name))
    }

    /// `None` if the field keeps its name. Of several renames of one field, the last counts.
    fn new_name(&self, name: &Text) -> Option<&Text> {
        self.renames.iter().rfind(|(old, _)| old == name).map(|(_, new)| new)
    }

    /// Plans the change for all structs of a schema. The closure returns a field's name in the result, or `None` to
    /// remove the field.
    fn project(&self, schema: &Schema) -> Result<Projection> {
        Projection::new(schema, |field| {
            self.keeps(&field.name).then(|| self.new_name(&field.name).unwrap_or(&field.name).clone())
        })
    }

    /// Removes and renames the entries of a map.
    fn apply(&self, entries: &mut Entries, warnings: &Warnings) {
        entries.retain_mut(|(key, _)| {
            // The lists cannot name a key that is not a string, so its entry stays unless `include` restricts the
            // fields.
            let Value::String(name) = key else { return self.include.is_empty() };
            let stays = self.keeps(name);
            if let Some(new) = self.new_name(name) {
                *name = new.clone();
            }
            stays
        });
        // If a rename has left several entries with one name, only the last stays, and the user gets a warning.
        for (_, new) in &self.renames {
            while let Some(first) = fields::position(entries, new)
                && fields::position(&entries[first + 1..], new).is_some()
            {
                fields::warn_overwritten(warnings, "renames", new);
                entries.remove(first);
            }
        }
    }
}

struct ReplaceField {
    side: Side,
    rules: Rules,
    replace_null: ReplaceNull,
    warnings: Warnings,
    /// The projection for each schema that has occurred.
    plans: SchemaCache<Projection>,
}

impl Transform for ReplaceField {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // `edit` passes the fields of the record's key or value, and leaves a null unchanged.
        fields::edit(self.side.of(record), |fields| {
            match fields {
                Fields::Map(entries) => self.rules.apply(entries, &self.warnings),
                Fields::Struct(row) => {
                    // With `replace.null.with.default`, nulls get their defaults.
                    self.replace_null.fill(row);
                    self.plans.get(&row.schema, |schema| self.rules.project(schema))?.apply(row);
                }
            }
            Ok(())
        })?;
        Ok(Verdict::Keep)
    }
}
