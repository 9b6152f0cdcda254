//! The post processors, which change a record's documents before they are written.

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
    AddId { overwrites: bool },
    AddPosition,
    RemoveNulls,
    Project(Side, Projection),
    Rename(Vec<Rename>),
    ConvertTime(TimeField),
}

/// Paths start with `key.` or `value.`.
pub(super) enum Rename {
    Exact { path: String, name: String },
    Matching { paths: Pattern, part: Box<Regex>, replacement: String },
}

impl Processor {
    pub(super) fn chain(config: &Config) -> Result<Vec<Processor>, ConfigError> {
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

    pub(super) fn apply(&self, documents: &mut Documents<'_>, ids: &Ids) -> Result<()> {
        let record = documents.record;
        match (self, documents.get(Side::Value)?) {
            (Processor::Project(side, projection), _) => {
                documents.get(*side)?.into_iter().for_each(|it| projection.apply(it))
            }
            (Processor::Rename(rules), _) => {
                for side in [Side::Key, Side::Value] {
                    // A key that is no document fails only where it is needed.
                    if let Ok(Some(document)) = documents.get(side) {
                        rename(document, side.name(), rules)?;
                    }
                }
            }
            (_, None) => {}
            (Processor::AddId { overwrites }, Some(value)) => {
                if *overwrites || !value.contains_key(ID) {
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

fn renames(config: &Config, key: &str) -> Result<Vec<Rename>, ConfigError> {
    let parse = |rule: &Document| -> Result<Rename, String> {
        let field = |name: &str| rule.get_str(name).map_err(|_| format!("each object needs the string `{name}`"));
        if key.ends_with("mapping") {
            return Ok(Rename::Exact { path: field("oldName")?.to_owned(), name: field("newName")?.to_owned() });
        }
        let part = Regex::new(field("pattern")?).map_err(|error| error.to_string())?.into();
        Ok(Rename::Matching {
            paths: Pattern::new(field("regexp")?)?,
            part,
            replacement: replacement(field("replace")?),
        })
    };
    documents(config, key)?.iter().map(|rule| parse(rule).map_err(|why| ConfigError::new(key, why))).collect()
}

/// Translates Java's syntax, in which a backslash escapes and a letter ends the number of a group.
fn replacement(java: &str) -> String {
    let (mut out, mut letters) = (String::new(), java.chars().peekable());
    while let Some(letter) = letters.next() {
        match (letter, letters.next_if(|next| letter == '\\' || (letter == '$' && next.is_ascii_digit()))) {
            ('$', Some(group)) => out.extend(['$', '{', group, '}']),
            (_, Some('$')) => out.push_str("$$"),
            (_, escaped) => out.push(escaped.unwrap_or(letter)),
        }
    }
    out
}

/// Renamed fields move to the end.
fn rename(document: &mut Document, parent: &str, rules: &[Rename]) -> Result<()> {
    let mut renamed = Vec::new();
    for (old, mut value) in std::mem::take(document) {
        let (own_path, mut new) = (format!("{parent}.{old}"), old.clone());
        for rule in rules {
            match rule {
                Rename::Exact { path, name } if *path == own_path => new.clone_from(name),
                Rename::Matching { paths, part, replacement } if paths.matches(&own_path)? => {
                    new = part.try_replacen(&new, 0, replacement.as_str()).map_err(Error::data)?.into_owned();
                }
                _ => {}
            }
        }
        if let Bson::Document(inner) = &mut value {
            rename(inner, &format!("{parent}.{new}"), rules)?;
        }
        if new == old { drop(document.insert(old, value)) } else { renamed.push((new, value)) }
    }
    for (name, value) in renamed {
        if document.insert(name.clone(), value).is_some() {
            return Err(Error::data(format!("the renamed field `{parent}.{name}` exists already; remove one of them")));
        }
    }
    Ok(())
}
