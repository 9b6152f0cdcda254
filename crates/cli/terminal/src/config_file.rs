//! Loads a node's or a client's properties file, with overrides, config providers and the JAAS file.

use std::path::Path;

use config::{Settings, Warning};
use vltava_client::config::with_java_names;

use crate::exit::Failure;
use crate::login_file;
use crate::pairs::{self, Pairs, look_up, properties, resolved};

/// The settings of a file, or of a node without one, with `KEY=VALUE` pairs on top.
pub fn load(file: Option<&Path>, set: &[String]) -> Result<(Settings, Vec<Warning>), Failure> {
    let (mut pairs, mut warnings) = match file {
        None => (Settings::zero_configuration_properties(), Vec::new()),
        Some(path) => pairs::with_warnings(path)?,
    };
    for (key, value) in arguments("--set", set)? {
        pairs::set(&mut pairs, &key, &value);
    }
    let (settings, key_warnings) = check(pairs, &mut warnings)?;
    // Do not warn about the keys that a node without a file sets itself.
    let is_set_by_user =
        |key: &str| file.is_some() || set.iter().any(|each| each.split('=').next().map(str::trim) == Some(key));
    warnings.extend(key_warnings.into_iter().filter(|warning| is_set_by_user(warning.key())));
    Ok((settings, warnings))
}

/// Splits the `KEY=VALUE` arguments of a flag.
pub fn arguments(flag: &str, arguments: &[String]) -> Result<Pairs, Failure> {
    let split = |each: &String| match each.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(Failure::new(format!("{flag} {each}: expected KEY=VALUE"))),
    };
    arguments.iter().map(split).collect()
}

/// Parses a node's settings from `pairs`, after resolving variables of the form `${provider:path:key}`, and adds the
/// logins that are configured elsewhere. Warnings about variables are added to `warnings`. Those about keys are
/// returned, so that the caller can filter them.
pub fn check(mut pairs: Pairs, warnings: &mut Vec<Warning>) -> Result<(Settings, Vec<Warning>), Failure> {
    let written = pairs.clone();
    // `look_up` replaces the variables of config providers in place, so `pairs` keeps the order of `written`.
    warnings.extend(look_up(&mut pairs)?);
    let (settings, key_warnings) = Settings::from_properties(&pairs).map_err(|errors| {
        // A value from a config provider may be a secret.
        // `is_shown` is true if resolving the variables has left the key's value as it was written.
        let is_shown = |key: &str| written.iter().zip(&pairs).all(|(before, now)| before.0 != key || before == now);
        Failure::all(errors.into_iter().map(|error| if is_shown(error.key()) { error } else { error.without_value() }))
    })?;

    // `of_node` returns a `sasl.jaas.config` from the JAAS file for each SASL listener and mechanism that has none, so
    // it needs the parsed settings.
    let logins = login_file::of_node(&settings)?;
    let has_logins = !logins.is_empty();
    pairs.extend(logins);
    // `add` writes the options for Strimzi's login classes from environment variables into `sasl.jaas.config`, and
    // returns whether it has. After either addition the keys are parsed again, but the first warnings are kept.
    let settings = match crate::strimzi_options::add(&mut pairs) || has_logins {
        true => Settings::from_properties(&pairs).map_err(Failure::all)?.0,
        false => settings,
    };
    Ok((settings, key_warnings))
}

/// The settings of a client in a properties file, with the variables of config providers resolved.
pub fn client_properties(file: &Path) -> Result<Vec<(String, String)>, Failure> {
    let mut pairs = with_java_names(resolved(properties(file)?)?);
    login_file::add_to_client(&mut pairs)?;
    Ok(pairs)
}
