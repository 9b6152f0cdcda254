//! The table of routes. Every route also exists below `/contexts/{context}`.
//!
//! A context is a namespace for subjects and ids.

use axum::http::Method;
use http_server::{HttpError, Operation};
use percent_encoding::percent_decode_str;

use super::call::{Call, Path};
use super::{schemas, settings, subjects};
use crate::decide::Command;
use crate::error::{Code, Result};
use crate::permissions;
use crate::state::State;
use crate::store::FORWARD_PATH;
use crate::subject::{self, DEFAULT_CONTEXT};

pub(super) type Read = fn(&Call, &State) -> Result<Vec<u8>>;
pub(super) type Write = fn(&Call, &State) -> Result<Command>;

#[derive(Clone, Copy)]
pub(super) enum Handler {
    Constant(&'static str),
    /// Reads what does not change, so a result from the cached state is as good as one from the latest.
    Immutable(Read),
    /// Like `Immutable`, but on a blocking thread if it must build the index of GUIDs.
    ByGuid(Read),
    /// Needs the latest state, and is cheap enough to run on the request's own task.
    Quick(Read),
    /// Parses schemas or walks all subjects, on a blocking thread.
    Slow(Read),
    /// Builds a command, which the writer carries out. The writer is the one registry that appends to the schemas
    /// topic.
    Write(Write),
    /// Takes a command that another registry forwards to the writer.
    Forwarded,
    /// Returns the ids of the Kafka cluster and of the registry cluster.
    ClusterId,
}

/// The permission that is checked before the handler runs. Every route needs an authenticated caller.
#[derive(Clone, Copy)]
pub(super) enum Needs {
    Nothing,
    /// DESCRIBE on the subject in the path.
    Subject,
    /// DESCRIBE_CONFIGS on the subject or context in the path.
    Scope,
    /// The handler returns only what the caller may read.
    Filtered,
    /// [`permissions::require_command`] checks the handler's command.
    Command,
}

impl Needs {
    /// Checks the permissions that follow from the path. For the other variants, the handler or its caller checks.
    pub(super) fn check(self, call: &Call, state: &State) -> Result<()> {
        match self {
            Needs::Subject => permissions::require(&call.caller, Operation::Describe, &call.subject(state)),
            Needs::Scope => permissions::require(&call.caller, Operation::DescribeConfigs, &call.scope()),
            Needs::Nothing | Needs::Filtered | Needs::Command => Ok(()),
        }
    }
}

pub(super) struct Route {
    method: &'static str,
    /// The path's segments. `*` is a parameter.
    pattern: &'static [&'static str],
    pub(super) needs: Needs,
    pub(super) handler: Handler,
}

const fn route(method: &'static str, pattern: &'static [&'static str], needs: Needs, handler: Handler) -> Route {
    Route { method, pattern, needs, handler }
}

const VERSION: &str = concat!(r#"{"version":""#, env!("CARGO_PKG_VERSION"), r#"","commitId":"vltava"}"#);

#[rustfmt::skip]
static ROUTES: &[Route] = {
    use Handler::*;
    use Needs::{Command, Filtered, Nothing, Scope, Subject};
    &[
        route("GET", &["schemas", "ids", "*"], Filtered, Immutable(schemas::by_id)),
        route("GET", &["schemas", "ids", "*", "schema"], Filtered, Immutable(schemas::text_by_id)),
        route("GET", &["schemas", "ids", "*", "subjects"], Filtered, Slow(schemas::subjects_of_id)),
        route("GET", &["schemas", "ids", "*", "versions"], Filtered, Slow(schemas::versions_of_id)),
        route("GET", &["schemas", "guids", "*"], Filtered, ByGuid(schemas::by_guid)),
        route("GET", &["schemas", "guids", "*", "ids"], Filtered, Slow(schemas::ids_of_guid)),
        route("GET", &["schemas", "types"], Nothing, Constant(r#"["AVRO","JSON","PROTOBUF"]"#)),
        route("GET", &["schemas"], Filtered, Slow(schemas::list)),

        route("GET", &["subjects"], Filtered, Slow(subjects::list)),
        route("POST", &["subjects", "*"], Subject, Slow(subjects::look_up)),
        route("DELETE", &["subjects", "*"], Command, Write(subjects::delete)),
        route("GET", &["subjects", "*", "metadata"], Subject, Quick(subjects::latest_with_metadata)),
        route("GET", &["subjects", "*", "versions"], Subject, Quick(subjects::versions)),
        route("POST", &["subjects", "*", "versions"], Command, Write(subjects::register)),
        route("GET", &["subjects", "*", "versions", "*"], Filtered, Quick(subjects::version)),
        route("DELETE", &["subjects", "*", "versions", "*"], Command, Write(subjects::delete_version)),
        route("GET", &["subjects", "*", "versions", "*", "schema"], Filtered, Quick(subjects::version_text)),
        route("GET", &["subjects", "*", "versions", "*", "referencedby"], Subject, Slow(subjects::referenced_by)),
        route("POST", &["compatibility", "subjects", "*", "versions"], Subject, Slow(subjects::check)),
        route("POST", &["compatibility", "subjects", "*", "versions", "*"], Subject, Slow(subjects::check)),

        route("GET", &["config"], Scope, Quick(settings::config)),
        route("GET", &["config", "*"], Scope, Quick(settings::config)),
        route("PUT", &["config"], Command, Write(settings::set_config)),
        route("PUT", &["config", "*"], Command, Write(settings::set_config)),
        route("DELETE", &["config"], Command, Write(settings::delete_config)),
        route("DELETE", &["config", "*"], Command, Write(settings::delete_config)),
        route("GET", &["mode"], Scope, Quick(settings::mode)),
        route("GET", &["mode", "*"], Scope, Quick(settings::mode)),
        route("PUT", &["mode"], Command, Write(settings::set_mode)),
        route("PUT", &["mode", "*"], Command, Write(settings::set_mode)),
        route("DELETE", &["mode"], Command, Write(settings::delete_mode)),
        route("DELETE", &["mode", "*"], Command, Write(settings::delete_mode)),
        route("GET", &["contexts"], Filtered, Slow(settings::contexts)),
        route("DELETE", &["contexts", "*"], Command, Write(settings::delete_context)),

        route("GET", &[], Nothing, Constant("{}")),
        route("POST", &[], Nothing, Constant("{}")),
        route("GET", &["v1", "metadata", "id"], Nothing, ClusterId),
        route("GET", &["v1", "metadata", "version"], Nothing, Constant(VERSION)),
        // Serializers ask for a topic's associations first. Without one they use the subject `<topic>-value`.
        route("GET", &["associations", "resources", "*", "*"], Nothing, Constant("[]")),
        route("GET", &["associations", "resources", "*"], Nothing, Constant("[]")),
        route("GET", &["associations", "subjects", "*"], Nothing, Constant("[]")),
        route("POST", &[FORWARD_PATH[0], FORWARD_PATH[1], "*"], Command, Forwarded),
    ]
};

/// The route of a request, and the decoded parameters of its path. A slash at the end is ignored.
pub(super) fn find(method: &Method, path: &str) -> Result<(&'static Route, Path)> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let segments: Vec<&str> = path.trim_start_matches('/').split_terminator('/').collect();
    // `context_name` gives the name its leading dot, and removes colons around it.
    let (context, segments) = match segments.as_slice() {
        // `/contexts/{context}` alone is a route of its own, and not a prefix.
        ["contexts", context, rest @ ..] if !rest.is_empty() => (subject::context_name(&decode(context)?), rest),
        all => (DEFAULT_CONTEXT.to_owned(), all),
    };
    let fits = |(pattern, segment): (&&str, &&str)| pattern == segment || *pattern == "*" && !segment.is_empty();
    let matches =
        |route: &&Route| route.pattern.len() == segments.len() && route.pattern.iter().zip(segments).all(fits);
    let mut routes = ROUTES.iter().filter(matches).peekable();
    // A path without any route gets 404, and one with routes only for other methods 405.
    routes.peek().ok_or_else(|| HttpError::new(404, "HTTP 404 Not Found"))?;
    let route = routes.find(|route| route.method == method);
    let route = route.ok_or_else(|| HttpError::new(405, "HTTP 405 Method Not Allowed"))?;
    let parameters = route.pattern.iter().zip(segments).filter(|(pattern, _)| **pattern == "*");
    Ok((route, Path { context, parameters: parameters.map(|(_, segment)| decode(segment)).collect::<Result<_>>()? }))
}

fn decode(segment: &str) -> Result<String> {
    let decoded = percent_decode_str(segment).decode_utf8();
    decoded.map(String::from).map_err(|_| Code::BadRequest.with("The path is not valid UTF-8."))
}
