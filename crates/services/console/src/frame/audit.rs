//! The log line for each request that could change something.

use super::request::Visit;
use super::{Form, Outcome};

/// The fields that name what is changed. Other fields can hold passwords or the content of records.
const LOGGED_FIELDS: [&str; 20] = [
    "name",
    "topic",
    "partitions",
    "principal",
    "permission",
    "resource",
    "user",
    "client-id",
    "goal",
    "broker",
    "factor",
    "level",
    "version",
    "scope",
    "resource_type",
    "pattern",
    "operation",
    "host",
    "ip",
    "to",
];
const MAX_CHECK_BOXES: usize = 32;
const MAX_VALUE_BYTES: usize = 256;

/// Logs when it is dropped, so a request whose browser has left is logged too.
pub(super) struct Entry<'a> {
    visit: &'a Visit,
    user: String,
    fields: Vec<String>,
    result: String,
}

impl<'a> Entry<'a> {
    /// Collects the fields to log from the submitted `form`. `visit` is the head of the HTTP request. The result is
    /// `interrupted` until `finish` is called.
    pub(super) fn new(visit: &'a Visit, user: &str, form: &Form) -> Entry<'a> {
        // `key` is logged only where it names a configuration key. Elsewhere it may be a record's key.
        let names = LOGGED_FIELDS.into_iter().chain(visit.link.path().ends_with("/config").then_some("key"));
        // Check boxes, such as the operations of an ACL, are logged too. The excluded fields may have secrets or the
        // content of records, and `repeat` is the repetition of a password.
        let checked = form.fields().filter(|(name, value)| {
            *value == "true" && name.len() < MAX_VALUE_BYTES && !["key", "value", "password", "repeat"].contains(name)
        });
        // `get` returns an empty value for a field that the form lacks.
        let fields = names
            .map(|name| (name, form.get(name)))
            .filter(|(_, value)| !value.is_empty())
            .chain(checked.take(MAX_CHECK_BOXES));
        let fields =
            fields.map(|(name, value)| format!("{name}={}", &value[..value.floor_char_boundary(MAX_VALUE_BYTES)]));
        Entry { visit, user: user.to_owned(), fields: fields.collect(), result: "interrupted".to_owned() }
    }

    /// Records the result, and logs the entry by dropping it. A successful change ends with a redirect.
    pub(super) fn finish(mut self, outcome: &Outcome) {
        let status = outcome.as_ref().map_or_else(|error| error.status, |response| response.status());
        self.result = if status.is_redirection() { "done".to_owned() } else { status.as_u16().to_string() };
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let Entry { visit, user, fields, result } = self;
        let path = format!("{}/{}", visit.root, visit.link.path());
        tracing::info!(?user, client = %visit.address, ?path, fields = ?fields.join(" "), %result, "a change in the console");
    }
}
