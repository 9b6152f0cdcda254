//! The post processors, which change a record's documents before they are written.

use config::java_pattern::{Replacement, UnknownGroup};
use connect_api::{Config, ConfigError, Error, Pattern, Result, SinkRecord};
use fancy_regex::Regex;
use mongodb::bson::{Bson, Document};
use vltava_client::TimestampType;

use super::documents::{Documents, Side, children, retain};
use super::ids::Ids;
use super::keys::{CHAIN, OVERWRITES};
use super::projection::Projection;
use super::timeseries::TimeField;
use crate::mongo::{ID, documents, simple_name};

pub(super) const CLASSES: &[&str] = &[
    "AllowListKeyProjector",
    "AllowListValueProjector",
    "BlacklistKeyProjector",
    "BlacklistValueProjector",
    "BlockListKeyProjector",
    "BlockListValueProjector",
    "DocumentIdAdder",
    "KafkaMetaAdder",
    "NullFieldValueRemover",
    "WhitelistKeyProjector",
    "WhitelistValueProjector",
    "field.renaming.RenameByMapping",
    "field.renaming.RenameByRegExp",
];

pub(super) enum Processor {
    AddId {
        overwrites: bool,
    },
    /// Adds the record's topic, partition, offset and timestamp.
    AddPosition,
    RemoveNulls,
    Project(Side, Projection),
    Rename(Vec<Rename>),
    ConvertTime(TimeField),
}

/// Paths start with `key.` or `value.`.
pub(super) enum Rename {
    Exact {
        path: String,
        name: String,
    },
    /// In each field whose path matches `paths`, replaces the matches of `part` in the name.
    Matching {
        paths: Pattern,
        part: Box<Regex>,
        replacement: Replacement,
    },
}

impl Processor {
    /// The configured processors in their order, followed by the conversion of a time series' time field.
    pub(super) fn chain(config: &Config) -> Result<Vec<Processor>, ConfigError> {
        // Each document needs an id, so this step comes first unless the chain gives it a position.
        let implicit = Some("DocumentIdAdder").filter(|class| !config.text(CHAIN).contains(class));
        let mut chain = Vec::new();
        for class in implicit.into_iter().chain(config.list(CHAIN)).map(simple_name) {
            chain.push(match class {
                "DocumentIdAdder" => Processor::AddId { overwrites: config.flag(OVERWRITES) },
                "KafkaMetaAdder" => Processor::AddPosition,
                "NullFieldValueRemover" => Processor::RemoveNulls,
                "RenameByMapping" => Processor::Rename(renames(config, "field.renamer.mapping")?),
                "RenameByRegExp" => Processor::Rename(renames(config, "field.renamer.regexp")?),
                _ => {
                    // The remaining classes are projectors. The name says which side they change, and whether they
                    // allow or block.
                    let side = Side::of_class(class);
                    Processor::Project(
                        side,
                        Projection::new(class, &config.list(&format!("{}.projection.list", side.name()))),
                    )
                }
            });
        }
        chain.extend(TimeField::new(config)?.map(Processor::ConvertTime));
        Ok(chain)
    }

    /// Applies this step to a record's key and value. `ids` is the strategy that makes an `_id`.
    pub(super) fn apply(&self, documents: &mut Documents<'_>, ids: &Ids) -> Result<()> {
        let record = documents.record;
        // `get` converts a side to a document on first use. It returns `None` for a null, and fails if the side is no
        // document.
        match (self, documents.get(Side::Value)?) {
            (Processor::Project(side, projection), _) => {
                documents.get(*side)?.into_iter().for_each(|document| projection.apply(document))
            }
            (Processor::Rename(rules), _) => {
                for side in [Side::Key, Side::Value] {
                    // A key that is no document, such as a plain string, is skipped here. It fails the record only in a
                    // step that needs it.
                    if let Ok(Some(document)) = documents.get(side) {
                        rename(document, side.name(), rules)?;
                    }
                }
            }
            // The remaining steps change the value, which a tombstone lacks.
            (_, None) => {}
            (Processor::AddId { overwrites }, Some(value)) => {
                if *overwrites || !value.contains_key(ID) {
                    // The strategy may read both sides, which ends the borrow of `value`. `require` gets it again.
                    let id = ids.make(documents)?;
                    documents.require(Side::Value)?.insert(ID, id);
                }
            }
            (Processor::AddPosition, Some(value)) => add_position(value, record),
            (Processor::RemoveNulls, Some(value)) => remove_nulls(value),
            (Processor::ConvertTime(field), Some(value)) => field.convert(value)?,
        }
        Ok(())
    }
}

/// The topic and the timestamp are those after the transforms. `origin` is the record as it was read from Kafka.
fn add_position(value: &mut Document, SinkRecord { record, origin }: &SinkRecord) {
    value
        .insert("topic-partition-offset", format!("{}-{}-{}", record.topic, origin.partition.partition, origin.offset));
    let name =
        if matches!(origin.timestamp_type, TimestampType::CreateTime) { "CREATE_TIME" } else { "LOG_APPEND_TIME" };
    value.extend(record.timestamp_ms.map(|ms| (name.to_owned(), Bson::Int64(ms))));
}

fn remove_nulls(document: &mut Document) {
    retain(document, &|_, value| {
        children(value).for_each(remove_nulls);
        *value != Bson::Null
    });
}

/// Parses the JSON array of rules under `key`, which is `field.renamer.mapping` or `field.renamer.regexp`.
fn renames(config: &Config, key: &str) -> Result<Vec<Rename>, ConfigError> {
    let parse = |rule: &Document| -> Result<Rename, String> {
        let field = |name: &str| rule.get_str(name).map_err(|_| format!("each object needs the string `{name}`"));
        if key.ends_with("mapping") {
            return Ok(Rename::Exact { path: field("oldName")?.to_owned(), name: field("newName")?.to_owned() });
        }
        matching_rule(field("regexp")?, field("pattern")?, field("replace")?)
    };
    documents(config, key)?.iter().map(|rule| parse(rule).map_err(|why| ConfigError::new(key, why))).collect()
}

fn matching_rule(paths: &str, pattern: &str, replace: &str) -> Result<Rename, String> {
    let part = Regex::new(pattern).map_err(|error| error.to_string())?;
    let malformed = || format!(r"`{replace}` names a group that `{pattern}` lacks; write \$ for $, and \\ for \");
    let groups = Vec::from_iter(part.capture_names());
    // As in Java, a `$` that does not name a group is an error.
    let replacement = Replacement::parse(replace, &groups, UnknownGroup::Malformed).ok_or_else(malformed)?;
    Ok(Rename::Matching { paths: Pattern::new(paths)?, part: part.into(), replacement })
}

/// Java's `replaceAll`.
fn replace_all(pattern: &Regex, text: &str, replacement: &Replacement) -> Result<String> {
    let mut result = String::new();
    let mut copied = 0;
    let mut position = 0;
    while let Some(groups) = pattern.captures_from_pos(text, position).map_err(Error::data)? {
        let Some(found) = groups.get(0) else { break };
        result.push_str(&text[copied..found.start()]);
        replacement.expand(|number| Some(groups.get(number)?.as_str()), &mut result);
        copied = found.end();
        position = found.end();
        // After an empty match, the search must skip a character, or it would find the same match forever.
        if found.start() == found.end() {
            let Some(skipped) = text[position..].chars().next() else { break };
            position += skipped.len_utf8();
        }
    }
    Ok(result + &text[copied..])
}

/// Applies the rules to the fields of `document`, whose path is `parent`, and to those of nested documents. Renamed
/// fields move to the end. The paths of nested fields have their parents' new names.
fn rename(document: &mut Document, parent: &str, rules: &[Rename]) -> Result<()> {
    let mut renamed = Vec::new();
    for (old, mut value) in std::mem::take(document) {
        let own_path = format!("{parent}.{old}");
        let mut new = old.clone();
        for rule in rules {
            match rule {
                Rename::Exact { path, name } if *path == own_path => new.clone_from(name),
                Rename::Matching { paths, part, replacement } if paths.matches(&own_path)? => {
                    new = replace_all(part, &new, replacement)?;
                }
                _ => {}
            }
        }
        if let Bson::Document(inner) = &mut value {
            rename(inner, &format!("{parent}.{new}"), rules)?;
        }
        if new == old { drop(document.insert(old, value)) } else { renamed.push((new, value)) }
    }
    // These are inserted after all unchanged fields, so that every collision is noticed.
    for (name, value) in renamed {
        if document.insert(name.clone(), value).is_some() {
            return Err(Error::data(format!("the renamed field `{parent}.{name}` exists already; remove one of them")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;

    fn renamed(name: &str, pattern: &str, replace: &str) -> Result<String, String> {
        let rule = matching_rule(".*", pattern, replace)?;
        let mut document = doc! {name: 1};
        rename(&mut document, "value", &[rule]).unwrap();
        Ok(document.keys().next().unwrap().clone())
    }

    #[test]
    fn a_replacement_names_its_groups_as_in_java() {
        assert_eq!(renamed("abcdefghijkl", &"(.)".repeat(12), "$12$1$13").unwrap(), "laa3");
        assert_eq!(renamed("a-b", r"(?<letter>\w)", r"$12_${letter}\$").unwrap(), "a2_a$-b2_b$");
        assert_eq!(renamed("baac", "a*", "-").unwrap(), "-b--c-");
        assert!(renamed("a", "(a)", "$2").is_err());
    }
}
