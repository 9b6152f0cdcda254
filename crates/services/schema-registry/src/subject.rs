//! Subjects and contexts. A subject in the context `.prod` is written `:.prod:orders-value`. One in the default context
//! has no prefix. A scope is a subject, a context (`:.prod:`, or the empty string for the default one) or [`GLOBAL`].

use crate::error::{Code, Result};

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// The scope above all contexts.
pub(crate) const GLOBAL: &str = ":.__GLOBAL:";
/// As a prefix, all contexts.
pub(crate) const ALL_CONTEXTS: &str = ":*:";
const MAX_SUBJECT_BYTES: usize = 1024;

/// The context and the name within it.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    // A context without its closing colon, such as `:.prod`, has an empty name.
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

pub(crate) fn join(context: &str, name: &str) -> String {
    if context == DEFAULT_CONTEXT { name.to_owned() } else { format!(":{context}:{name}") }
}

/// The stored form of a subject. One that names no context is in `context`.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    let (own, name) = split(subject);
    join(if subject.starts_with(":.") { own } else { context }, name)
}

/// The name of a context as a path has it: with or without its dot, or between colons.
pub(crate) fn context_name(text: &str) -> String {
    let name = text.trim_matches(':');
    if name.starts_with('.') { name.to_owned() } else { format!(".{name}") }
}

/// Whether a scope is wider than one subject.
pub(crate) fn is_context(scope: &str) -> bool {
    split(scope).1.is_empty()
}

pub(crate) fn is_in_scope(subject: &str, scope: &str) -> bool {
    scope == GLOBAL || if is_context(scope) { context_of(subject) == context_of(scope) } else { subject == scope }
}

/// Rejects a scope that is too long, or whose name is reserved or unprintable. It also rejects any spelling but the
/// stored form that `join` gives, such as `:.:orders` for `orders`, so that a scope has only one name.
pub(crate) fn validate_scope(scope: &str) -> Result<()> {
    let (context, name) = split(scope);
    let reason = if scope.len() > MAX_SUBJECT_BYTES {
        return Err(Code::InvalidSubject.with(format!("A subject has at most {MAX_SUBJECT_BYTES} bytes.")));
    } else if scope.chars().any(char::is_control) {
        "it contains a control character"
    } else if matches!(name, "__GLOBAL" | "__EMPTY") || name.starts_with(ALL_CONTEXTS) {
        "the name is reserved"
    // A scope is in its stored form if joining its parts gives it back, and its name has no second context.
    } else if name.starts_with(":.") || join(context, name) != scope {
        "write a subject in a context as :.context:subject"
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.with(format!("The subject {scope:?} is not valid: {reason}.")))
}

/// Rejects a subject under which no schema can be registered.
pub(crate) fn validate(subject: &str) -> Result<()> {
    validate_scope(subject)?;
    match is_context(subject) || subject.starts_with(GLOBAL) {
        true => Err(Code::InvalidSubject.with(format!("The subject {subject:?} cannot have schemas."))),
        false => Ok(()),
    }
}
