//! The handlers that store nothing: the list of plug-ins, their keys, validation and trial runs.

use std::sync::Arc;
use std::time::Duration;

use connect_api::Properties;
use serde_json::{Value, json};

use super::{Call, Reply, ok};
use crate::catalog::CLASS_KEY;
use crate::error::ApiError;
use crate::herder::{NewConnector, VERSION};
use crate::plugins::PluginType;
use crate::{Plugins, requests, trial};

const DEFAULT_TRIAL_RECORDS: usize = 5;
/// How long a trial waits for its first record.
const TRIAL_WAIT: Duration = Duration::from_secs(10);
const MAX_TRIAL_RECORDS: usize = 1000;

pub(super) async fn list(call: &Call) -> Reply {
    // `connectorsOnly` is true by default, so only a given value that is not true lists the other plug-ins too.
    let shows_all = call.query.get("connectorsOnly").is_some() && !call.query.flag("connectorsOnly");
    let mut plugins = call.service.catalog.plugins.list();
    plugins.retain(|(kind, _)| shows_all || matches!(kind, PluginType::Source | PluginType::Sink));
    ok(&plugins
        .iter()
        .map(|(kind, plugin)| json!({"class": plugin.class, "type": kind.name(), "version": VERSION}))
        .collect())
}

pub(super) async fn keys(call: &Call, name: &str) -> Reply {
    let unknown = || ApiError::not_found(format!("Unknown plugin {name}. GET /connector-plugins lists the plug-ins"));
    ok(&call.service.catalog.definitions(name).ok_or_else(unknown)?.into())
}

/// The stored configuration of the connector that `config` names, whose secrets replace the masked ones in `config`.
/// It is empty if there is no such connector, or while the worker starts.
fn stored(call: &Call, config: &Properties) -> Arc<Properties> {
    let herder = call.service.herder.borrow().clone();
    herder.and_then(|herder| herder.connector(config.get("name")?).ok()).unwrap_or_default().config
}

/// Validates a configuration for the connector class `name`, which is that of the URL.
pub(super) async fn validate(call: &Call, name: &str) -> Reply {
    let mut config = requests::properties(&call.json()?)?;
    let catalog = &call.service.catalog;
    let included = config.entry(CLASS_KEY.to_owned()).or_insert_with(|| name.to_owned());
    // Both names may be aliases, so their classes are compared.
    let class_of = |name: &str| {
        catalog.plugins.connector(name).map(|connector| connector.description().class).map_err(ApiError::invalid)
    };
    if class_of(included)? != class_of(name)? {
        return Err(ApiError::invalid(format!(
            "Included connector type {included} does not match request type {name}"
        )));
    }
    let stored = stored(call, &config);
    let report = catalog.validate(&mut config, &stored).await?.to_json();
    ok(&with_warnings(call, report, &config).await)
}

/// Adds the field `warnings` to a response, if the configuration has any.
pub(super) async fn with_warnings(call: &Call, mut body: Value, config: &Properties) -> Value {
    let warnings = call.service.catalog.key_warnings(config).await;
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    body
}

/// Runs a trial of the connector in the request, which writes and commits nothing. The response shows each sample
/// record after each stage that it passes, such as a transform or the converters.
pub(super) async fn try_connector(call: &Call) -> Reply {
    let records = call.query.number("records")?.unwrap_or(DEFAULT_TRIAL_RECORDS);
    if !(1..=MAX_TRIAL_RECORDS).contains(&records) {
        return Err(ApiError::invalid(format!("`records` must be from 1 to {MAX_TRIAL_RECORDS}")));
    }
    let mut config = NewConnector::parse(&call.json()?)?.config;
    let catalog = &call.service.catalog;
    let stored = stored(call, &config);
    // `validate` puts the stored secrets in place of the masks in `config`. Any error in its report rejects the trial.
    catalog.validate(&mut config, &stored).await?.into_result()?;

    let mut secrets = catalog.masker(&config).secrets(&config);
    // The trial resolves the config providers' placeholders, such as `${file:…}`, by itself. This call only adds their
    // values to `secrets`, so that `scrub` masks them in error messages.
    catalog.resolve(&config, &mut secrets).await?;
    let plugins = Plugins::clone(&catalog.plugins);
    let samples = trial::try_connector(&call.service.config, plugins, &config, records, TRIAL_WAIT).await;
    let samples = samples.map_err(|error| ApiError::invalid(secrets.scrub(&error.message)))?;

    let step = |step: trial::TrialStep| match step.outcome {
        Ok(record) => json!({"stage": step.stage, "record": record}),
        Err(error) => json!({"stage": step.stage, "error": secrets.scrub(&error.message)}),
    };
    let samples: Vec<Value> = samples.into_iter().map(|steps| steps.into_iter().map(step).collect()).collect();
    ok(&with_warnings(call, json!({"records": samples}), &config).await)
}
