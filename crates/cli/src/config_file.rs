//! Reading `server.properties` and what the command line sets on top, and looking up what stands elsewhere.

use std::ffi::OsString;
use std::path::Path;

use config::{Elsewhere, Properties, Settings, Warning, resolve_variables};
use runtime::Disk;

use crate::exit::Failure;
use crate::login_file;

/// The largest file that a config provider reads. It may hold a bundle of certificates.
const MAX_PROVIDED_BYTES: usize = 16 * 1024 * 1024;

/// The settings of a file, or of a node without one, with `KEY=VALUE` pairs on top.
pub(crate) fn load(file: Option<&Path>, set: &[String]) -> Result<(Settings, Vec<Warning>), Failure> {
    let (mut pairs, mut warnings) = match file {
        None => (Settings::zero_configuration_properties(), Vec::new()),
        Some(path) => read(path)?,
    };
    for (key, value) in arguments("--set", set)? {
        pairs.retain(|(name, _)| *name != key);
        pairs.push((key, value));
    }
    let (settings, more) = check(pairs, &mut warnings)?;
    // What a node without a file sets for itself is nobody's mistake.
    let is_users =
        |key: &str| file.is_some() || set.iter().any(|each| each.split('=').next().map(str::trim) == Some(key));
    warnings.extend(more.into_iter().filter(|warning| is_users(warning.key())));
    Ok((settings, warnings))
}

/// Keys and their values, in the order in which they were given.
type Pairs = Vec<(String, String)>;

/// The keys of a `server.properties` file, and warnings about its lines.
pub(crate) fn read(path: &Path) -> Result<(Pairs, Vec<Warning>), Failure> {
    let bytes = crate::connect::read(path)?;
    Ok(Properties::parse(&path.display().to_string(), &bytes)?.configuration())
}

/// Splits the `KEY=VALUE` arguments of a flag.
pub(crate) fn arguments(flag: &str, arguments: &[String]) -> Result<Pairs, Failure> {
    let split = |each: &String| match each.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(Failure::new(format!("{flag} {each}: expected KEY=VALUE"))),
    };
    arguments.iter().map(split).collect()
}

/// Resolves variables and JAAS files and validates the keys. Warnings about variables are added to `warnings`, and
/// those about keys are returned.
pub(crate) fn check(mut pairs: Pairs, warnings: &mut Vec<Warning>) -> Result<(Settings, Vec<Warning>), Failure> {
    let written = pairs.clone();
    warnings.extend(look_up(&mut pairs)?);
    let (settings, more) = Settings::from_properties(&pairs).map_err(|errors| {
        // What stands elsewhere may do so because nobody shall read it.
        let is_shown = |key: &str| written.iter().zip(&pairs).all(|(before, now)| before.0 != key || before == now);
        Failure::all(errors.into_iter().map(|error| if is_shown(error.key()) { error } else { error.without_value() }))
    })?;
    let settings = match login_file::of_node(&settings)? {
        logins if logins.is_empty() => settings,
        logins => {
            pairs.extend(logins);
            Settings::from_properties(&pairs).map_err(Failure::all)?.0
        }
    };
    Ok((settings, more))
}

/// Replaces `${provider:path:key}` in the configuration of this program itself.
pub(crate) fn look_up(pairs: &mut [(String, String)]) -> Result<Vec<Warning>, Failure> {
    resolve_variables(pairs, &ask).map_err(Failure::all)
}

/// What stands in the environment or in a file. The error is a sentence without its beginning.
pub(crate) fn ask(what: Elsewhere<'_>) -> Result<Vec<u8>, String> {
    match what {
        Elsewhere::Variable(name) => {
            let value = std::env::var_os(name).map(OsString::into_encoded_bytes);
            value.ok_or_else(|| format!("the environment variable {name} is not set"))
        }
        Elsewhere::File(path) => {
            Disk::os().read_bounded(path, MAX_PROVIDED_BYTES).map_err(|error| unreadable(path, &error))
        }
        Elsewhere::Target(path) => {
            let target = path.canonicalize().map_err(|error| unreadable(path, &error))?;
            Ok(target.into_os_string().into_encoded_bytes())
        }
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}
