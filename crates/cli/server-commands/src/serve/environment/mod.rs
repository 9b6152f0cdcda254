//! `vltava serve --from-env`: the variables of Kafka's container images (Apache, Confluent and Bitnami).
//!
//! ```text
//!  built-in defaults < --default < the file < KAFKA_* < KAFKA_CFG_* < --set
//! ```

mod bitnami;
mod defaults;
mod formatting;
mod guard;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

use broker::ServerOptions;
use config::{Settings, Warning};
use terminal::config_file;
use terminal::exit::Failure;

use variables::Variables;

/// Testcontainers waits for one of these two sentences of Apache Kafka's log, depending on its language.
pub(super) const STARTED_LINE: &str = "Transitioning from RECOVERY to RUNNING. Kafka Server started.\n";

/// Configuration keys and their values.
type Keys = BTreeMap<String, String>;

/// The options of a node that is configured by the environment, and that formats empty directories.
/// `set` and `default` are the `KEY=VALUE` arguments of `--set` and `--default`.
pub(crate) fn load(
    file: Option<&Path>,
    set: &[String],
    default: &[String],
) -> Result<(ServerOptions, Vec<Warning>), Failure> {
    let variables = Variables::of_process();
    let (mut pairs, mut warnings) = file.map(terminal::pairs::with_warnings).transpose()?.unwrap_or_default();
    // These are the keys that the `KAFKA_*` variables set. Of several pairs with one key, the last wins.
    pairs.extend(variables.pairs(&mut warnings)?);
    pairs.extend(config_file::arguments("--set", set)?);
    let chosen: Keys = pairs.into_iter().collect();

    // The built-in defaults depend on the keys that the operator has chosen, and on whether the variables were written
    // for Bitnami's image, which has other defaults.
    let mut keys = defaults::for_keys(&chosen, variables.is_bitnami());
    keys.extend(config_file::arguments("--default", default)?);
    keys.extend(chosen.clone());
    // If the defaults have added a controller listener, the operator's protocol map needs an entry for it.
    defaults::map_added_listener(&chosen, &mut keys);
    // This resolves config providers and parses the keys. It returns the warnings about keys separately.
    let (settings, key_warnings) = config_file::check(keys.into_iter().collect(), &mut warnings)?;
    // Warnings about the built-in defaults would name keys that the operator has never set.
    let mut key_warnings: Vec<Warning> =
        key_warnings.into_iter().filter(|warning| chosen.contains_key(warning.key())).collect();
    // This fails if a variable asks for security and would have no effect.
    guard::check(&variables, &settings, &chosen, &mut key_warnings)?;
    warnings.extend(key_warnings);

    // These defaults depend on the parsed listeners and roles, so they are added in a second step, to unset keys only.
    // `logins` builds the `sasl.jaas.config` of each SASL listener for which Bitnami's variables name users.
    // `for_internal_topics` lowers the replication of the internal topics if there seem to be fewer than three brokers.
    let mut derived = bitnami::logins(&variables, &settings)?;
    derived.extend(defaults::for_internal_topics(&settings, variables.is_bitnami(), &mut warnings));
    derived.retain(|key, _| settings.explicit(key).is_none());
    // `overlaid` applies two layers of keys, and one is enough here.
    let settings = settings.overlaid(&derived, &Keys::new()).map_err(Failure::all)?;
    // `initial_format` says how to format empty directories. If the default metrics port is in use, the node starts
    // without it. The commands in remedies get `config_argument` in place of a file name.
    let options = ServerOptions {
        formats_itself: true,
        initial_format: Some(formatting::plan(&variables, &settings)?),
        metrics_port_is_default: !chosen.contains_key("vltava.metrics.listener"),
        config_argument: "--from-env".to_owned(),
        ..ServerOptions::new(settings)
    };
    Ok((options, warnings))
}

/// The configuration keys that the variables set.
pub(crate) fn keys_of_environment() -> Result<Keys, Failure> {
    // The warnings about keys that two variables set are dropped.
    Ok(Variables::of_process().pairs(&mut Vec::new())?.into_iter().collect())
}

/// A warning that names the variables which `--from-env` would read, for a node that starts without that flag.
pub(super) fn ignored(settings: &Settings) -> Option<Warning> {
    let variables = Variables::of_process();
    let names = variables.without_effect_on(settings);
    let advice = "ignored, because `vltava serve` reads these environment variables only with --from-env".to_owned();
    (!names.is_empty()).then(|| Warning::Doubtful { key: names.join(", "), advice })
}
