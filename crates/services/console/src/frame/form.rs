//! HTML forms: what the user typed, and an error for each field.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use serde::Serialize;

/// The most fields of one form. Further ones are ignored.
const MAX_FIELDS: usize = 20_000;

/// The values and errors of a form. The macros in `ui.html` render both. JSON has the errors only, because a value may
/// be a password.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Form {
    #[serde(skip)]
    values: Vec<(String, String)>,
    /// By field. The empty name is the form as a whole.
    errors: BTreeMap<String, String>,
}

impl Form {
    pub(super) fn parse(encoded: &[u8]) -> Form {
        let values = form_urlencoded::parse(encoded).take(MAX_FIELDS);
        Form { values: values.map(|(key, value)| (key.into(), value.into())).collect(), errors: BTreeMap::new() }
    }

    /// Sets a field's initial value, unless the form has the field.
    #[must_use]
    pub(crate) fn or(mut self, field: &str, value: impl Display) -> Form {
        if self.values.iter().all(|(key, _)| key != field) {
            self.values.push((field.to_owned(), value.to_string()));
        }
        self
    }

    /// Replaces a field's value.
    pub(crate) fn set(&mut self, field: &str, value: impl Display) {
        self.values.retain(|(key, _)| key != field);
        self.values.push((field.to_owned(), value.to_string()));
    }

    /// A field exactly as it was typed. Empty if it is absent.
    pub(crate) fn raw(&self, field: &str) -> &str {
        self.values.iter().find(|(key, _)| key == field).map_or("", |(_, value)| value)
    }

    /// A field without surrounding white space.
    pub(crate) fn get(&self, field: &str) -> &str {
        self.raw(field).trim()
    }

    /// All fields in their order, with repetitions.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Whether a check box is checked.
    pub(crate) fn is_checked(&self, field: &str) -> bool {
        !matches!(self.get(field), "" | "false")
    }

    /// Whether an option of a list is selected.
    pub(crate) fn is_selected(&self, field: &str, option: impl Display) -> bool {
        let option = option.to_string();
        self.get(field) == option
    }

    /// A field that must not be empty.
    pub(crate) fn required(&mut self, field: &str) -> String {
        if self.get(field).is_empty() {
            self.reject(field, "This field is required.");
        }
        self.get(field).to_owned()
    }

    /// A number. `None` if the field is empty or is rejected.
    pub(crate) fn number<T: FromStr>(&mut self, field: &str) -> Option<T> {
        let number = self.get(field).parse().ok();
        if number.is_none() && !self.get(field).is_empty() {
            self.reject(field, "Enter a whole number in the allowed range.");
        }
        number
    }

    /// Checks that the user typed the name into the field of the macro `ui::confirm`.
    pub(crate) fn confirm(&mut self, name: &str) -> bool {
        let matches = self.get("confirm") == name.trim();
        if !matches {
            self.reject("confirm", "The name does not match. Nothing was changed.");
        }
        matches
    }

    /// Records an error beside a field. The first one stays.
    pub(crate) fn reject(&mut self, field: &str, message: impl Display) {
        self.errors.entry(field.to_owned()).or_insert_with(|| message.to_string());
    }

    /// Records an error of the whole form, for the macro `ui::form_error`.
    pub(crate) fn fail(&mut self, message: impl Display) {
        self.reject("", message);
    }

    pub(crate) fn error(&self, field: &str) -> Option<&str> {
        self.errors.get(field).map(String::as_str)
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }
}
