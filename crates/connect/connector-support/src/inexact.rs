//! What a connector does where the original continues with a copy that may differ from its source.
//!
//! The original is the Java connector whose class name it shares.

use std::fmt::Display;

use connect_api::{Config, Error, Key, KeyType, Result};

const MODE: &str = Config::INEXACT_MODE;

/// The default is `fail` under the short names. The original's configurations run unchanged, with warnings.
pub fn key(short_names: &[&str]) -> Key {
    let doc = "`fail` stops the task at data that cannot be copied exactly, and `strict` also where that is uncertain.";
    let key = Key::new(MODE, KeyType::String, doc).one_of(&["warn", "fail", "strict"]).default("warn");
    short_names.iter().fold(key, |key, name| key.default_under(name, "fail"))
}

pub fn stops(config: &Config) -> bool {
    config.text(MODE) != "warn"
}

pub fn is_strict(config: &Config) -> bool {
    config.text(MODE) == "strict"
}

pub fn failure(subject: impl Display, message: impl Display) -> Error {
    Error::fatal(format!("{subject}: {message}. To accept this, set `{MODE}=warn`"))
}

/// For a value that would change. `errors.tolerance` decides whether the record stops the task.
pub fn bad_record(message: impl Display) -> Error {
    Error::data(format!("{message}. To accept this, set `{MODE}=warn`"))
}

/// Stops the task, or warns once for each subject.
pub fn report(config: &Config, subject: &str, message: impl Display) -> Result<()> {
    if stops(config) { Err(failure(subject, message)) } else { report_risk(config, subject, message) }
}

/// For a case in which the copy may well be exact. It stops only a `strict` task, and otherwise warns.
pub fn report_risk(config: &Config, subject: &str, message: impl Display) -> Result<()> {
    if is_strict(config) {
        return Err(failure(subject, message));
    }
    config.warnings().warn(subject, message);
    Ok(())
}

/// For a past event that has made the copy differ. It stops the task, or stores the difference until it is dismissed.
pub fn report_event(config: &Config, subject: &str, message: impl Display) -> Result<()> {
    if stops(config) {
        return Err(failure(subject, message));
    }
    config.warnings().copy_differs(subject, None, message);
    Ok(())
}
