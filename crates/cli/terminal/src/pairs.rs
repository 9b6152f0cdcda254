//! Lists of keys and values: reading them from properties files, changing them, and resolving config providers.

use std::ffi::OsString;
use std::path::Path;

use config::{Elsewhere, Properties, Warning, is_about_providers, resolve_variables};
use runtime::Disk;

use crate::exit::Failure;
use crate::{input, screen};

/// Keys and their values.
pub type Pairs = Vec<(String, String)>;

/// The largest file that a config provider reads. It may hold a bundle of certificates.
const MAX_PROVIDED_BYTES: usize = 16 * 1024 * 1024;

/// Replaces the variables of config providers, and removes the providers' own keys.
pub fn resolved(mut pairs: Pairs) -> Result<Pairs, Failure> {
    for warning in look_up(&mut pairs)?.iter() {
        screen::warn(&warning.to_string());
    }
    pairs.retain(|(key, _)| !is_about_providers(key));
    Ok(pairs)
}

/// The settings in a properties file, as they are written there.
pub fn properties(file: &Path) -> Result<Vec<(String, String)>, Failure> {
    let (pairs, mut warnings) = with_warnings(file)?;
    // This warns of each value that seems to end with a comment, which a properties file takes as part of the value.
    warnings.extend(config::comments_behind_values(&pairs));
    for warning in warnings.iter() {
        screen::warn(&warning.to_string());
    }
    Ok(pairs)
}

/// Like [`properties`], but returns the warnings about the file's lines instead of printing them.
pub fn with_warnings(file: &Path) -> Result<(Pairs, Vec<Warning>), Failure> {
    Ok(Properties::parse(&file.display().to_string(), &read(file)?)?.configuration())
}

/// The bytes of a properties file, or of another small file that was named on the command line.
pub fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    input::bytes(file, config::MAX_FILE_BYTES)
}

/// Sets a key, whatever it was before.
pub fn set(pairs: &mut Vec<(String, String)>, key: &str, value: &str) {
    pairs.retain(|(name, _)| name != key);
    pairs.push((key.to_owned(), value.to_owned()));
}

/// Sets a key that was not set before.
pub fn default(pairs: &mut Vec<(String, String)>, key: &str, value: &str) {
    if !pairs.iter().any(|(name, _)| name == key) {
        set(pairs, key, value);
    }
}

/// The value of a key, unless it is empty.
pub fn value<'a>(pairs: &'a [(String, String)], key: &str) -> Option<&'a str> {
    pairs.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
}

/// Replaces `${provider:path:key}` in the configuration of this program itself.
pub fn look_up(pairs: &mut [(String, String)]) -> Result<Vec<Warning>, Failure> {
    resolve_variables(pairs, &ask).map_err(Failure::all)
}

/// Does the I/O of the config providers, which have none of their own. It reads an environment variable, a file's
/// content, or the path that a link resolves to. A provider needs that path to check that a link does not lead outside
/// its allowed paths. The error is a clause for the caller's message.
pub fn ask(what: Elsewhere<'_>) -> Result<Vec<u8>, String> {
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
