//! Decides which configuration keys are unknown or have no effect, and finds the closest known key.

use ::config::service::streams::{KEYS, OVERRIDDEN};
use ::config::{Scope, find, nearest, nearest_of};
use vltava_client::config::{KeyWarning, known_keys};

const CLIENT_PREFIXES: [&str; 3] = ["consumer.", "main.consumer.", "producer."];

/// Splits a key into the prefix that selects a client, which may be empty, and the rest.
pub(super) fn split_prefix(key: &str) -> (&str, &str) {
    key.split_at(CLIENT_PREFIXES.iter().find(|prefix| key.starts_with(**prefix)).map_or(0, |prefix| prefix.len()))
}

/// Whether Streams accepts a key but ignores it, or sets that client key itself.
pub(super) fn has_no_effect(key: &str) -> bool {
    KEYS.ignores(key) || OVERRIDDEN.contains(split_prefix(key).1)
}

/// Restates the warning of a client for `key` as the user wrote it.
/// A client has seen the key without its prefix. For an unknown key, the result suggests the closest known one.
pub(super) fn of_client(key: &str, warning: &KeyWarning) -> KeyWarning {
    let (prefix, name) = split_prefix(key);
    // `known_keys` are those of all kinds of clients. A key that only another kind knows is valid, but has no effect on
    // this one.
    if matches!(warning, KeyWarning::WithoutEffect(_)) || known_keys().any(|known| known == name) {
        return KeyWarning::WithoutEffect(key.to_owned());
    }

    // The candidates are the clients' keys with and without each prefix, the topic keys after `topic.`, and `KEYS`,
    // which are the keys of Streams itself.
    let prefixed = CLIENT_PREFIXES.iter().flat_map(|prefix| known_keys().map(move |key| format!("{prefix}{key}")));
    let prefixed: Vec<_> =
        prefixed.chain(::config::keys(Scope::Topic).map(|key| format!("topic.{}", key.name))).collect();
    let own: Vec<&str> = KEYS.names().collect();
    let all = prefixed.iter().map(String::as_str).chain(known_keys()).chain(own.iter().copied());
    // If no whole key is close, the user may have put a client's prefix before a key of Streams.
    let nearest = nearest_of(all, key).or_else(|| nearest_of(own.iter().copied().filter(|_| !prefix.is_empty()), name));
    KeyWarning::Unknown { key: key.to_owned(), nearest: nearest.map(str::to_owned) }
}

/// Checks the part of a key after `topic.`. An unknown key still goes to the brokers, which may know more keys.
pub(super) fn of_topic(name: &str) -> Option<KeyWarning> {
    find(Scope::Topic, name).is_none().then(|| KeyWarning::Unknown {
        key: format!("topic.{name}"),
        nearest: nearest(Scope::Topic, name).map(|key| format!("topic.{key}")),
    })
}
