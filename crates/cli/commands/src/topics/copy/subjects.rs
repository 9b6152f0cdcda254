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
    pub(super) fn new(settings: &Settings) -> Result<Subjects, Failure> {
        Ok(Subjects { client: connection::named(settings)?.or_else(|| connection::unnamed(settings)) })
    }

    /// Returns the target's subjects that have the source's schemas. `has_schemas` says whether the keys and the values
    /// seemed to have one. The records are usable without a subject, so a failure is a warning.
    pub(super) async fn copy(&self, source: &str, target: &str, has_schemas: [bool; 2]) -> Vec<String> {
        let mut copied = Vec::new();
        for (part, has_schema) in ["key", "value"].into_iter().zip(has_schemas) {
            let from = format!("{source}-{part}");
            let to = format!("{target}-{part}");
            let outcome = match &self.client {
                Some(client) => waiting::explained(connection::WAITING, copy_subject(client, &from, &to)).await,
                None => Err(Error::Unavailable("it is not known; give --registry".to_owned())),
            };
            match outcome {
                Ok(is_copied) => copied.extend(is_copied.then_some(to)),
                // Many clusters have no registry.
                Err(Error::Unavailable(_) | Error::Registry { status: 404, .. }) if !has_schema => {}
                Err(error) => terminal::warn(&terminal::visible(&format!(
                    "the subject {from} was not copied: {error}. This registers its latest schema: `vltava schemas get \
                     {from} | vltava schemas register {to} -`"
                ))),
            }
        }
        copied
    }
}

/// Returns false if the source has no such subject. It can be repeated after an interruption.
async fn copy_subject(client: &Client, from: &str, to: &str) -> Result<bool, Error> {
    let wanted = versions(client, from).await?;
    if wanted.is_empty() {
        return Ok(false);
    }
    let present = versions(client, to).await?;
    if present.len() > wanted.len() || present.iter().zip(&wanted).any(|(own, other)| own.id != other.id) {
        return Err(Error::Config(format!("{to} already has other schemas")));
    }

    let config = client.config(Some(from), false).await?;
    let mut is_relaxed = false;
    for version in &wanted[present.len()..] {
        match client.register(to, &version.definition, false).await {
            // The source got this version under another compatibility level.
            Err(Error::Registry { status: INCOMPATIBLE, .. }) => {
                is_relaxed = true;
                client
                    .set_config(Some(to), Map::from_iter([("compatibility".to_owned(), Value::from("NONE"))]))
                    .await?;
                client.register(to, &version.definition, false).await?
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

async fn versions(client: &Client, subject: &str) -> Result<Vec<Version>, Error> {
    let numbers = match client.versions(subject, false).await {
        Err(Error::Registry { code: SUBJECT_NOT_FOUND, .. }) => Vec::new(),
        numbers => numbers?,
    };
    let mut versions = Vec::new();
    for number in numbers {
        versions.push(client.version(subject, Some(number), false).await?);
    }
    Ok(versions)
}
