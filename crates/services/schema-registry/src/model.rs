//! The entities that both the REST API and the topic carry. Fields are declared in the order in which Confluent writes
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use formats::schema::{Direction, SchemaType};
use md5::{Digest, Md5};
use serde::de::DeserializeOwned;
use serde::de::value::{Error as NameError, StrDeserializer};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::{Code, Result};

const MAX_RULE_NAME_CHARS: usize = 64;
/// The metadata property that holds the number of its version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

/// Reads `null` as the type's default.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> std::result::Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Parses the name of an enum's variant, in any case.
fn parse_name<T: DeserializeOwned>(text: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<NameError>::new(&text.to_ascii_uppercase())).ok()
}

/// A compatibility level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    pub(crate) fn parse(text: &str) -> Option<Level> {
        parse_name(text)
    }

    /// Whether a new schema is compared with all versions, instead of only the latest.
    pub(crate) fn is_transitive(self) -> bool {
        matches!(self, Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive)
    }

    pub(crate) fn directions(self) -> &'static [Direction] {
        match self {
            Level::None => &[],
            Level::Backward | Level::BackwardTransitive => &[Direction::Backward],
            Level::Forward | Level::ForwardTransitive => &[Direction::Forward],
            Level::Full | Level::FullTransitive => &[Direction::Backward, Direction::Forward],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Mode {
    Readwrite,
    Readonly,
    ReadonlyOverride,
    Import,
    Forward,
}

impl Mode {
    pub(crate) fn parse(text: &str) -> Option<Mode> {
        parse_name(text)
    }

    /// Whether the caller chooses ids and versions.
    pub(crate) fn imports(self) -> bool {
        matches!(self, Mode::Import | Mode::Forward)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "properties", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

/// Reads a map of strings. As with Jackson, numbers and booleans count as their text.
fn properties<'de, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<BTreeMap<String, String>, D::Error> {
    let values: BTreeMap<String, serde_json::Value> = nullable(deserializer)?;
    let text = |value: serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(values.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key, text(value))).collect())
}

impl Metadata {
    /// Adds the entries of `newer`, which replace those with the same key.
    pub(crate) fn merged(mut self, newer: Metadata) -> Metadata {
        self.tags.extend(newer.tags);
        self.properties.extend(newer.properties);
        self.sensitive.extend(newer.sensitive);
        self
    }

    /// Fails if `sent` has the value of a property that this metadata marks as sensitive. The caller expects such a
    /// value to be encrypted in the topic.
    pub(crate) fn reject_sensitive(&self, sent: &Metadata) -> Result<()> {
        let Some(name) = self.sensitive.iter().find(|name| sent.properties.contains_key(*name)) else { return Ok(()) };
        Err(Code::InvalidSchema.with(format!(
            "The metadata property {name:?} is sensitive, but this registry does not encrypt metadata. Remove the \
             property, or remove its name from `sensitive` to store it as plain text."
        )))
    }

    /// Adds the metadata to the hash from which a schema's GUID is made.
    fn hash(&self, md5: &mut Md5) {
        let tags = self.tags.iter().flat_map(|(path, tags)| std::iter::once(path).chain(tags));
        let properties = self.properties.iter().flat_map(|(key, value)| [key, value]);
        for text in tags.chain(properties).chain(&self.sensitive) {
            md5.update(text);
        }
    }
}

/// A rule. Clients run it; the registry only stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(deserialize_with = "nullable")]
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    doc: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    executor: Option<String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(deserialize_with = "properties", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_success: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_failure: Option<String>,
    #[serde(deserialize_with = "nullable")]
    disabled: bool,
}

impl Rule {
    /// Adds the rule to the hash from which a schema's GUID is made.
    fn hash(&self, md5: &mut Md5) {
        md5.update(&self.name);
        let head = [&self.doc, &self.kind, &self.mode, &self.executor].into_iter().flatten();
        let params = self.params.iter().flat_map(|(key, value)| [key, value]);
        let tail = [&self.expr, &self.on_success, &self.on_failure].into_iter().flatten();
        for text in head.chain(&self.tags).chain(params).chain(tail) {
            md5.update(text);
        }
        if self.disabled {
            md5.update([1]);
        }
    }

    /// Why the rule is invalid, or `None` if it is valid. `modes` are those that its list allows.
    fn problem(&self, modes: &[&str]) -> Option<String> {
        let is_name = self.name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && self.name.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '-'))
            && self.name.chars().count() <= MAX_RULE_NAME_CHARS;
        if !is_name {
            Some(format!(
                "a name has 1 to {MAX_RULE_NAME_CHARS} letters, digits, _ and -, and starts with a letter or _"
            ))
        } else if self.executor.is_none() {
            Some("it has no type".to_owned())
        } else if self.kind.as_deref().is_some_and(|kind| !matches!(kind, "TRANSFORM" | "CONDITION")) {
            Some("its kind must be TRANSFORM or CONDITION".to_owned())
        } else if self.mode.as_deref().is_some_and(|mode| !modes.contains(&mode)) {
            Some(format!("its mode must be one of {}", modes.join(", ")))
        } else {
            None
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

impl RuleSet {
    /// A newer rule replaces the one with its name.
    pub(crate) fn merged(self, newer: RuleSet) -> RuleSet {
        let merge = |mut older: Vec<Rule>, newer: Vec<Rule>| {
            let replaced: BTreeSet<&str> = newer.iter().map(|rule| rule.name.as_str()).collect();
            older.retain(|rule| !replaced.contains(rule.name.as_str()));
            older.extend(newer);
            older
        };
        RuleSet {
            migration_rules: merge(self.migration_rules, newer.migration_rules),
            domain_rules: merge(self.domain_rules, newer.domain_rules),
            encoding_rules: merge(self.encoding_rules, newer.encoding_rules),
            enable_at: newer.enable_at.or(self.enable_at),
        }
    }

    /// Rejects an invalid rule, and two rules with one name in the same list.
    pub(crate) fn validate(&self) -> Result<()> {
        let migration = ["UPGRADE", "DOWNGRADE", "UPDOWN"];
        let data = ["WRITE", "READ", "WRITEREAD"];
        for (rules, modes) in
            [(&self.migration_rules, migration), (&self.domain_rules, data), (&self.encoding_rules, data)]
        {
            let mut names = BTreeSet::new();
            for rule in rules {
                let duplicate = (!names.insert(&rule.name)).then(|| "another rule has the same name".to_owned());
                if let Some(problem) = duplicate.or_else(|| rule.problem(&modes)) {
                    return Err(Code::InvalidRuleSet.with(format!("The rule {:?} is invalid: {problem}.", rule.name)));
                }
            }
        }
        Ok(())
    }
}

/// Everything that makes up a schema's identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Definition {
    pub(crate) schema_type: SchemaType,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<Box<RuleSet>>,
    pub(crate) schema: String,
}

impl Definition {
    /// The hash by which a schema is looked up. Different definitions can have one GUID, because MD5 has collisions,
    /// the parts are not delimited, and the schema type and `enable_at` are left out. So equal GUIDs only select
    /// candidates, which are then compared.
    pub(crate) fn guid(&self) -> Guid {
        let mut md5 = Md5::new();
        md5.update(&self.schema);
        for reference in &self.references {
            md5.update(&reference.name);
            md5.update(&reference.subject);
            md5.update(reference.version.to_be_bytes());
        }
        // The byte 1 marks a part as present, so an empty one gives another GUID than none.
        if let Some(metadata) = &self.metadata {
            md5.update([1]);
            metadata.hash(&mut md5);
        }
        if let Some(rules) = &self.rule_set {
            md5.update([1]);
            let all = rules.migration_rules.iter().chain(&rules.domain_rules).chain(&rules.encoding_rules);
            for rule in all {
                rule.hash(&mut md5);
            }
        }
        Guid(md5.finalize().into())
    }

    /// The value of a property in the schema's metadata.
    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(key).map(String::as_str)
    }
}

/// The MD5 of a [`Definition`], printed as a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Guid([u8; 16]);

impl Guid {
    /// Reads 32 hexadecimal digits, with or without hyphens.
    pub(crate) fn parse(text: &str) -> Option<Guid> {
        let digits = text.replace('-', "");
        let number = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32)?;
        Some(Guid(number.to_be_bytes()))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl Serialize for Guid {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The body of a request to register, look up or check a schema.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SchemaRequest {
    #[serde(deserialize_with = "nullable")]
    pub(crate) schema: String,
    pub(crate) schema_type: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) references: Vec<Reference>,
    pub(crate) metadata: Option<Box<Metadata>>,
    pub(crate) rule_set: Option<Box<RuleSet>>,
    /// Clients send 0 or -1 for none.
    pub(crate) id: Option<i32>,
    /// 0 means none. -1 means the latest version if it has this schema, and otherwise a new one.
    pub(crate) version: Option<i32>,
}

/// The configuration of a scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alias_for_deks: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    validate_fields: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) validate_new_schemas: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    validate_rules: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) override_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_rule_set: Option<RuleSet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) override_rule_set: Option<RuleSet>,
}

impl Config {
    /// This configuration, with its unset fields taken from `older`.
    pub(crate) fn or(self, older: Config) -> Config {
        Config {
            alias: self.alias.or(older.alias),
            alias_for_deks: self.alias_for_deks.or(older.alias_for_deks),
            normalize: self.normalize.or(older.normalize),
            validate_fields: self.validate_fields.or(older.validate_fields),
            validate_new_schemas: self.validate_new_schemas.or(older.validate_new_schemas),
            validate_rules: self.validate_rules.or(older.validate_rules),
            compatibility_level: self.compatibility_level.or(older.compatibility_level),
            compatibility_policy: self.compatibility_policy.or(older.compatibility_policy),
            compatibility_group: self.compatibility_group.or(older.compatibility_group),
            default_metadata: self.default_metadata.or(older.default_metadata),
            override_metadata: self.override_metadata.or(older.override_metadata),
            default_rule_set: self.default_rule_set.or(older.default_rule_set),
            override_rule_set: self.override_rule_set.or(older.override_rule_set),
        }
    }

    /// This configuration, with `level` if it has none.
    pub(crate) fn or_level(mut self, level: Level) -> Config {
        self.compatibility_level.get_or_insert(level);
        self
    }
}
