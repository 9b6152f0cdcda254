//! Registers and deletes the demo's schemas.

use std::collections::BTreeMap;

use formats::client::{Client, Definition, ResolvedSchema};
use formats::{Encoder, EncoderOptions, Error, Writer};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;

use super::uses;
use crate::schemas::connection;

/// The encoder of each topic that has a schema.
pub(super) type Encoders = BTreeMap<&'static str, Writer>;

/// The registry that the settings name, or else the local cluster's if it responds.
pub(super) async fn registry(settings: &Settings) -> Result<Option<Client>, Failure> {
    if let Some(named) = connection::named(settings)? {
        return Ok(Some(named));
    }
    // This client has the usual timeout, which a registry that first loads its topic may need.
    // Without a named registry, `required` returns the local one, and fails if the cluster is not the local one.
    let Ok(local) = connection::required(settings) else { return Ok(None) };
    // The list is only a probe: it has all subjects that are not soft-deleted.
    Ok(local.subjects(None, false).await.is_ok().then_some(local))
}

/// Registers the schema of each topic that has one. Without a registry, there are no encoders.
pub(super) async fn register(registry: Option<&Client>) -> Result<Encoders, Failure> {
    let mut encoders = Encoders::new();
    let Some(registry) = registry else { return Ok(encoders) };

    let encoder = Encoder::new(registry.clone(), EncoderOptions::default());
    for topic in uses::topics() {
        let Some((schema_type, text)) = topic.schema else { continue };
        let schema = ResolvedSchema::parse(schema_type, text)?;
        // `fetch` registers the schema if the subject does not have it yet.
        let writer = encoder.fetch(topic.name, Some(&schema)).await;
        encoders.insert(topic.name, writer.map_err(|error| Failure::from(error).about(topic.name))?);
    }
    Ok(encoders)
}

/// Soft-deletes the subject versions that hold the demo's schemas, and returns their subjects. It skips the `foreign`
/// topics, which have the name of a demo topic but were not created by the demo.
pub(super) async fn remove(registry: Option<&Client>, foreign: &[String]) -> Result<Vec<String>, Failure> {
    let mut subjects = Vec::new();
    let Some(registry) = registry else { return Ok(subjects) };

    for topic in uses::topics().filter(|topic| foreign.iter().all(|name| name != topic.name)) {
        let Some((schema_type, text)) = topic.schema else { continue };
        let subject = format!("{}-value", topic.name);
        // The lookup compares the schema as it is, without normalizing it first.
        let normalize = false;
        let version = match registry.lookup(&subject, &Definition::new(schema_type, text), normalize).await {
            // The subject does not exist, or it does not have the demo's schema.
            Err(Error::Registry { status: 404, .. }) => continue,
            found => found?.version,
        };
        let permanent = false;
        registry.delete_version(&subject, Some(version), permanent).await?;
        subjects.push(subject);
    }
    Ok(subjects)
}
