//! What a handler is given, and the parts of responses that several handlers share.
//!
//! A context is a namespace for subjects and ids. Outside the default context, a subject is stored as `:.context:name`,
//! and `subject::qualify` gives that form. A soft-deleted version is hidden but still stored.

use std::borrow::Cow;
use std::sync::Arc;

use formats::schema::SchemaType;
use http_server::{Body, Caller, Query};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Code, Result};
use crate::model::{Definition, Guid};
use crate::records::to_json;
use crate::state::{Selector, State, Version};
use crate::subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT, context_of};
use crate::{RegistryConfig, parse, permissions};

pub(super) struct Path {
    /// The context in `/contexts/{context}/…`, or the default one.
    pub(super) context: String,
    pub(super) parameters: Vec<String>,
}

impl Path {
    /// Empty if the route does not have this parameter.
    pub(super) fn parameter(&self, index: usize) -> &str {
        self.parameters.get(index).map_or("", String::as_str)
    }
}

pub(super) struct Call {
    pub(super) caller: Caller,
    pub(super) path: Path,
    pub(super) query: Query,
    pub(super) body: Body,
    pub(super) config: Arc<RegistryConfig>,
}

/// A version in a response.
#[derive(Serialize)]
pub(super) struct Entry<'a> {
    subject: &'a str,
    version: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i32>,
    /// A hash of the definition.
    guid: Guid,
    #[serde(flatten)]
    pub(super) definition: Cow<'a, Definition>,
    ts: i64,
    deleted: bool,
    /// The highest schema id in the context. A handler sets it only for a request with `fetchMaxId`.
    #[serde(rename = "maxId", skip_serializing_if = "Option::is_none")]
    pub(super) max_id: Option<i32>,
}

impl Call {
    /// The subject or context in the path.
    pub(super) fn scope(&self) -> String {
        subject::qualify(&self.path.context, self.path.parameter(0))
    }

    /// The subject in the path, or the one that it is an alias of.
    pub(super) fn subject(&self, state: &State) -> String {
        resolve_alias(state, self.scope())
    }

    /// The version in the path.
    pub(super) fn version(&self) -> Result<Selector> {
        match self.path.parameter(1).trim() {
            text if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
            text => text.parse().ok().filter(|number| *number > 0).map(Selector::Number).ok_or_else(|| {
                Code::InvalidVersion.with(format!(
                    "The specified version '{text}' is not a valid version id. Allowed values are between \
                     [1, 2^31-1] and the string \"latest\""
                ))
            }),
        }
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T> {
        let value = self.body.json()?;
        if !value.is_object() {
            return Err(Code::BadRequest.with("The request body must be a JSON object."));
        }
        serde_json::from_value(value).map_err(|error| Code::BadRequest.with(format!("Invalid request body: {error}")))
    }

    pub(super) fn wants_deleted(&self) -> bool {
        self.query.flag("deleted")
    }

    /// The subjects that match `subjectPrefix` and that the caller may see, including soft-deleted ones.
    pub(super) fn subjects<'a>(&self, state: &'a State) -> Vec<&'a str> {
        let is_default = self.path.context == DEFAULT_CONTEXT;
        // Without a prefix, a path in the default context lists all contexts, and any other path only its own.
        let prefix = self.query.get("subjectPrefix").unwrap_or(if is_default { ALL_CONTEXTS } else { "" });
        let qualified = subject::qualify(&self.path.context, prefix);
        let matches = |name: &&str| match prefix.strip_prefix(ALL_CONTEXTS) {
            // `split` returns the context and the name within it.
            Some(rest) => subject::split(name).1.starts_with(rest),
            None => name.starts_with(&qualified) && context_of(name) == context_of(&qualified),
        };
        // The empty prefix selects all subjects.
        state.subjects("").filter(matches).filter(|name| permissions::may_describe(&self.caller, name)).collect()
    }

    /// The part of a list that `offset` and `limit` select. A negative limit means `max`.
    pub(super) fn page<T>(&self, items: impl Iterator<Item = T>, max: usize) -> Result<Vec<T>> {
        // A negative number counts as absent.
        let number = |name| Ok(self.query.number::<i64>(name)?.and_then(|number| usize::try_from(number).ok()));
        let (offset, limit): (Result<_>, Result<_>) = (number("offset"), number("limit"));
        Ok(items.skip(offset?.unwrap_or(0)).take(limit?.unwrap_or(max).min(max)).collect())
    }

    /// The JSON array of the requested page, which has no upper limit.
    pub(super) fn list<T: Serialize>(&self, items: impl Iterator<Item = T>) -> Result<Vec<u8>> {
        Ok(to_json(&self.page(items, usize::MAX)?))
    }

    /// The response for a version, with its schema's text in the form that the query parameter `format` requests.
    pub(super) fn entry<'a>(&self, state: &State, version: &'a Version) -> Result<Entry<'a>> {
        let mut definition = Cow::Borrowed(&*version.definition);
        // `serialized` is the only format: the base64 of a Protobuf file's descriptor. Compiling that needs `state` for
        // the schema's references. Any other value of `format` is ignored.
        if definition.schema_type == SchemaType::Protobuf
            && self.query.get("format").is_some_and(|format| format.eq_ignore_ascii_case("serialized"))
            && let Some(text) = parse::parse(state, &version.subject, &definition)?.serialized()
        {
            definition.to_mut().schema = text;
        }
        Ok(Entry {
            subject: &version.subject,
            version: version.number,
            id: Some(version.id),
            guid: version.guid(),
            definition,
            ts: version.timestamp_ms,
            deleted: version.is_deleted,
            max_id: None,
        })
    }
}

/// The subject that the configuration of `subject` names as its `alias`, or else `subject`. An alias is followed once.
pub(super) fn resolve_alias(state: &State, subject: String) -> String {
    let alias = state.own_config(&subject).and_then(|config| config.alias.as_deref());
    match alias.filter(|alias| !alias.is_empty() && !subject::is_context(&subject)) {
        Some(alias) => subject::qualify(context_of(&subject), alias),
        None => subject,
    }
}
