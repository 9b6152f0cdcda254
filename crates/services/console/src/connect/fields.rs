//! Turns the definitions of a plug-in's keys into the fields of a form, and a submitted form into a configuration.

use reqwest::Method;
use serde::Serialize;
use serde_json::{Value, json};

use super::secrets::{MASK, Masker};
use super::{CLASS_KEY, Config, NAME_KEY, items, text};
use crate::frame::{Connect, Error, Form};

/// The field `config.KEY` has the key's value. A blank field leaves the key out, unless `empty.KEY` is checked.
const VALUE_PREFIX: &str = "config.";
const EMPTY_PREFIX: &str = "empty.";
/// The field with further keys, as lines of `KEY=VALUE`.
pub(super) const EXTRA_FIELD: &str = "extra";
/// Keys whose names end with one of these usually have values of several lines.
const MULTI_LINE_NAMES: [&str; 6] = ["pem", "certificate", "keystore.key", "credentials.json", "query", "template"];

const MAIN_SECTION: &str = "Settings";
const OWN_SECTION: &str = "More settings of the plug-in";
const OTHER_SECTION: &str = "Other keys";

/// The name of the field in which an error of this key appears. The empty name is the form as a whole.
pub(super) fn field_of(key: &str) -> String {
    match key {
        NAME_KEY => NAME_KEY.to_owned(),
        CLASS_KEY => String::new(),
        _ => format!("{VALUE_PREFIX}{key}"),
    }
}

/// The submitted configuration, and the lines of the field `extra` that are not `KEY=VALUE`.
pub(super) fn read(form: &Form) -> (Config, String) {
    let mut config = Config::new();
    for (field, value) in form.fields() {
        if let Some(key) = field.strip_prefix(EMPTY_PREFIX) {
            config.entry(key.to_owned()).or_default();
        } else if let Some(key) = field.strip_prefix(VALUE_PREFIX).filter(|_| !value.is_empty()) {
            // Browsers send each line break as CR LF.
            config.insert(key.to_owned(), value.replace("\r\n", "\n"));
        }
    }
    let mut invalid = Vec::new();
    for line in form.raw(EXTRA_FIELD).lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once('=').filter(|(key, _)| !key.trim().is_empty()) {
            Some((key, value)) => _ = config.insert(key.trim().to_owned(), value.trim().to_owned()),
            None => invalid.push(line),
        }
    }
    (config, invalid.join("\n"))
}

/// The worker's response to a validation: a definition, recommended values and errors for each key.
pub(super) struct Report(Value);

impl Report {
    pub(super) async fn validate(worker: &Connect, config: &Config) -> Result<Report, Error> {
        let class = config.get(CLASS_KEY).map_or("", String::as_str);
        let path = ["connector-plugins", class, "config", "validate"];
        Ok(Report(worker.call(Method::PUT, &path, "", Some(&json!(config))).await?))
    }

    /// The definitions for a configuration, including those of its transforms and converters. The request has only the
    /// keys that select plug-ins. Without a name it is invalid, so the connector does not contact its system.
    pub(super) async fn definitions(worker: &Connect, config: &Config) -> Result<Report, Error> {
        // These keys list the transforms and the predicates, or name the class of one of them or of a converter.
        let selects_plugin = |key: &str| match key.split('.').collect::<Vec<_>>()[..] {
            ["transforms" | "predicates"] | ["transforms" | "predicates", .., "type"] | [_, "converter"] => true,
            _ => key == CLASS_KEY,
        };
        Report::validate(worker, &config.clone().into_iter().filter(|(key, _)| selects_plugin(key)).collect()).await
    }

    fn entries(&self) -> &[Value] {
        items(&self.0["configs"])
    }

    /// The masker that hides the values of the keys with the type PASSWORD.
    pub(super) fn masker(&self) -> Masker {
        Masker::new(self.entries().iter().map(|entry| &entry["definition"]))
    }

    /// The keys that are unknown or have no effect, each with its message.
    pub(super) fn warnings(&self) -> Config {
        serde_json::from_value(self.0["warnings"].clone()).unwrap_or_default()
    }

    /// Each key that has errors, with its messages.
    pub(super) fn errors(&self) -> impl Iterator<Item = (String, String)> {
        let values = self.entries().iter().map(|entry| &entry["value"]);
        let messages = |value: &Value| items(&value["errors"]).iter().map(text).collect::<Vec<_>>().join("; ");
        values.map(move |value| (text(&value["name"]), messages(value))).filter(|(_, messages)| !messages.is_empty())
    }

    /// A field for each defined key, and one for each other key that has a value or an error.
    /// The fields are grouped into sections, of which the plug-in's main settings come first.
    /// `config` has the values to show, and `form` has the errors of its last submission.
    pub(super) fn sections(&self, config: &Config, form: &Form) -> Vec<Section> {
        let masker = self.masker();
        // An entry without a definition is for a key that the plug-in does not define.
        let defined = self.entries().iter().filter(|entry| entry["definition"].is_object());
        let mut fields: Vec<(String, Field)> = defined.map(Field::defined).collect();
        // A key may have an error without being defined or set. It needs a field too, or its error would not be shown.
        let rejected = self.errors().map(|(key, _)| key).filter(|key| form.error(&field_of(key)).is_some());
        for key in config.keys().cloned().chain(rejected) {
            if fields.iter().all(|(_, field)| field.key != key) {
                fields.push((OTHER_SECTION.to_owned(), Field { key, ..Field::default() }));
            }
        }
        // The name and the class have their own places in the form, and get no field here.
        let mut sections = Vec::from([MAIN_SECTION, OWN_SECTION].map(Section::new));
        for (title, mut field) in
            fields.into_iter().filter(|(_, field)| field.key != NAME_KEY && field.key != CLASS_KEY)
        {
            field.fill(config, &masker, form);
            let index = sections.iter().position(|section| section.title == title).unwrap_or_else(|| {
                sections.push(Section::new(&title));
                sections.len() - 1
            });
            sections[index].fields.push(field);
        }
        sections.retain(|section| !section.fields.is_empty());
        sections
    }
}

#[derive(Serialize)]
pub(super) struct Section {
    pub(super) title: String,
    pub(super) fields: Vec<Field>,
}

impl Section {
    fn new(title: &str) -> Section {
        Section { title: title.to_owned(), fields: Vec::new() }
    }

    /// Whether the section is expanded when the page appears.
    pub(super) fn is_open(&self) -> bool {
        self.title == MAIN_SECTION || self.fields.iter().any(|field| field.is_set || field.error.is_some())
    }
}

#[derive(Default, Serialize)]
pub(super) struct Field {
    pub(super) key: String,
    /// With its secrets masked.
    pub(super) value: String,
    pub(super) is_set: bool,
    pub(super) is_required: bool,
    pub(super) is_secret: bool,
    pub(super) default: String,
    pub(super) documentation: String,
    pub(super) choices: Vec<String>,
    pub(super) error: Option<String>,
}

impl Field {
    /// The title of its section, and the field without a value.
    fn defined(entry: &Value) -> (String, Field) {
        let definition = &entry["definition"];
        let choices = match definition["type"].as_str() {
            Some("BOOLEAN") => vec!["true".to_owned(), "false".to_owned()],
            // A list can have several values, so it gets no single choice.
            Some("LIST") => Vec::new(),
            _ => items(&entry["value"]["recommended_values"]).iter().map(text).collect(),
        };
        let field = Field {
            key: text(&definition["name"]),
            is_required: definition["required"] == true,
            default: text(&definition["default_value"]),
            documentation: text(&definition["documentation"]),
            choices,
            ..Field::default()
        };
        let is_important = field.is_required || definition["importance"] == "HIGH";
        let title = match definition["group"].as_str() {
            // The keys of one transform or predicate stay together. Their group has a name such as `Transforms: mask`.
            Some(group) if !is_important || group.contains(": ") => group,
            None if !is_important => OWN_SECTION,
            _ => MAIN_SECTION,
        };
        (title.to_owned(), field)
    }

    /// Adds the masked value and the error of the field's key.
    fn fill(&mut self, config: &Config, masker: &Masker, form: &Form) {
        self.is_set = config.contains_key(&self.key);
        self.value = masker.mask(&self.key, config.get(&self.key).map_or("", String::as_str));
        // A password input would hide a value that must stay visible, such as a config provider's variable.
        self.is_secret = masker.is_secret(&self.key) && (self.value.is_empty() || self.value == MASK);
        self.error = form.error(&field_of(&self.key)).map(str::to_owned);
        // The present value must stay selectable, or saving the form would change it.
        if !self.choices.is_empty() && !self.value.is_empty() && !self.choices.contains(&self.value) {
            self.choices.push(self.value.clone());
        }
    }

    /// Whether the field needs an input with several lines.
    pub(super) fn has_lines(&self) -> bool {
        self.value.contains('\n') || MULTI_LINE_NAMES.iter().any(|name| self.key.ends_with(name))
    }

    pub(super) fn has_mask(&self) -> bool {
        self.value.contains(MASK)
    }

    /// The documentation in parts, each with whether it stood between backticks.
    pub(super) fn documentation_parts(&self) -> impl Iterator<Item = (&str, bool)> {
        self.documentation.split('`').zip([false, true].into_iter().cycle())
    }
}
