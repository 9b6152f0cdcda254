//! What a connector does where the original continues with a copy that may differ from its source.

use std::fmt::Display;

use connect_api::{Config, Error, Key, KeyType, Result};

const MODE: &str = "inexact.copy.handling.mode";

/// The default is `fail` under the short names. The original's configurations run unchanged, with warnings.
pub(crate) fn key(short_names: &[&str]) -> Key {
    let key = Key::new(MODE, KeyType::String, "Whether data that cannot be copied exactly stops the task.");
    let key = key.one_of(&["warn", "fail"]).default("warn");
    short_names.iter().fold(key, |key, name| key.default_under(name, "fail"))
}

/// Stops the task, or warns once for each subject.
pub(crate) fn report(config: &Config, subject: &str, message: impl Display) -> Result<()> {
    if config.text(MODE) == "fail" {
        return Err(Error::fatal(format!("{subject}: {message}. To accept this, set `{MODE}=warn`")));
    }
    config.warnings().warn(subject, message);
    Ok(())
}
