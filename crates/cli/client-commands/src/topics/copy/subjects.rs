//! Gives the target of a copy the schemas of the source's subjects. They keep their ids, which the records carry.

use formats::Error;
use formats::client::{Client, Version};
use serde_json::{Map, Value};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::waiting;

use crate::schemas::connection;
pub(super) use crate::schemas::connection::Registry;

const SUBJECT_NOT_FOUND: u32 = 40401;
const INCOMPATIBLE: u16 = 409;

pub(super) struct Subjects {
    client: Option<Client>,
}

impl Subjects {
    /// Uses the registry that the settings name, or else that of a local cluster, which may not exist.
    pub(super) fn new(settings: &Settings) -> Result<Subjects, Failure> {
        Ok(Subjects { client: connection::named(settings)?.or_else(|| connection::unnamed(settings)) })
    }

    /// Copies the subjects of the topic `source` to those of `target`, and returns the names of the copies.
    /// `has_schemas` says whether the keys and the values seemed to have a schema. The records are usable without a
    /// subject, so a failure is a warning.
    pub(super) async fn copy(&self, source: &str, target: &str, has_schemas: [bool; 2]) -> Vec<String> {
        let mut copied = Vec::new();
        let has_schema = has_schemas.contains(&true);
        let Some(client) = &self.client else {
            if has_schema {
                // The two commands are those of the pipe that `remedy` suggests.
                terminal::warn(&format!(
                    "no subject was copied, because no registry is named; with `--registry URL` in both commands, {}",
                    remedy(source, target, "value")
                ));
            }
            return copied;
        };

        let mut has_warned = false;
        // `explained` awaits the work, and tells the user what it waits for if that takes long.
        for suffix in waiting::explained(connection::WAITING, suffixes(client, source, has_schema)).await {
            let from = format!("{source}-{suffix}");
            let to = format!("{target}-{suffix}");
            // A subject that is named after a record type counts as one of the values.
            let is_expected = has_schemas[usize::from(suffix != "key")];
            let cause = match waiting::explained(connection::WAITING, copy_subject(client, &from, &to)).await {
                Ok(is_copied) => {
                    if is_copied {
                        copied.push(to);
                    }
                    continue;
                }
                // Many clusters have no registry, so its absence matters only if the records seemed to have a schema.
                Err(Error::Unavailable(_) | Error::Registry { status: 404, .. }) if !is_expected => continue,
                // `copy_subject` returns this error if the target's subject has other schemas.
                Err(error @ Error::Config(_)) => {
                    format!(
                        "{error}. If no records need them, run `vltava schemas delete {to}` and `vltava topics delete \
                         {target}`, and copy again"
                    )
                }
                Err(error) => format!("{error}; {}", remedy(source, target, &suffix)),
            };
            has_warned = true;
            // `visible` escapes control characters, because the text comes from the registry.
            terminal::warn(&terminal::visible(&format!("the subject {from} was not copied: {cause}")));
        }
        if has_schema && copied.is_empty() && !has_warned {
            terminal::warn(&format!(
                "the records seem to have a schema, but no subject is named after {source}, so none was copied"
            ));
        }
        copied
    }
}

fn remedy(source: &str, target: &str, suffix: &str) -> String {
    format!(
        "this registers the latest schema: `vltava schemas get {source}-{suffix} | vltava schemas register \
         {target}-{suffix} -`"
    )
}

/// What follows the topic's name in its subjects. TopicRecordNameStrategy appends a record's name, which has no hyphen.
async fn suffixes(client: &Client, topic: &str, has_schema: bool) -> Vec<String> {
    let prefix = format!("{topic}-");
    let include_deleted = false;
    let subjects = client.subjects(Some(&prefix), include_deleted).await.unwrap_or_else(|error| {
        // Many clusters have no registry.
        if has_schema {
            terminal::warn(&terminal::visible(&format!(
                "the subjects cannot be listed, so only {topic}-key and {topic}-value can be copied: {error}"
            )));
        }
        Vec::new()
    });
    let record_names =
        subjects.iter().filter_map(|subject| subject.strip_prefix(&prefix)).filter(|name| !name.contains('-'));
    let usual = ["key", "value"];
    usual.into_iter().chain(record_names.filter(|record| !usual.contains(record))).map(str::to_owned).collect()
}

/// Registers the versions of the subject `from` under `to`, and copies its configuration. Returns false if the source
/// has no such subject. It can be repeated after an interruption.
async fn copy_subject(client: &Client, from: &str, to: &str) -> Result<bool, Error> {
    let wanted = versions(client, from).await?;
    if wanted.is_empty() {
        return Ok(false);
    }
    let present = versions(client, to).await?;
    // An interrupted run leaves the first of the source's versions. Anything else belongs to another subject.
    if present.len() > wanted.len() || present.iter().zip(&wanted).any(|(own, other)| own.id != other.id) {
        return Err(Error::Config(format!("{to} already has other schemas")));
    }

    let include_inherited = false;
    let config = client.config(Some(from), include_inherited).await?;
    // Normalization could change a schema's text, which would give it another id.
    let normalize = false;
    let mut is_relaxed = false;
    for version in &wanted[present.len()..] {
        match client.register(to, &version.definition, normalize).await {
            // The source got this version under another compatibility level, so the check is off until the end.
            Err(Error::Registry { status: INCOMPATIBLE, .. }) => {
                is_relaxed = true;
                client
                    .set_config(Some(to), Map::from_iter([("compatibility".to_owned(), Value::from("NONE"))]))
                    .await?;
                client.register(to, &version.definition, normalize).await?
            }
            registered => registered?,
        };
    }

    if is_relaxed {
        client.delete_config(Some(to)).await?;
    }
    if let Some(config) = config {
        client.set_config(Some(to), config).await?;
    }
    Ok(true)
}

/// The subject's versions. It is empty if the subject does not exist.
async fn versions(client: &Client, subject: &str) -> Result<Vec<Version>, Error> {
    let include_deleted = false;
    let numbers = match client.versions(subject, include_deleted).await {
        Err(Error::Registry { code: SUBJECT_NOT_FOUND, .. }) => Vec::new(),
        numbers => numbers?,
    };
    let mut versions = Vec::new();
    for number in numbers {
        versions.push(client.version(subject, Some(number), include_deleted).await?);
    }
    Ok(versions)
}
