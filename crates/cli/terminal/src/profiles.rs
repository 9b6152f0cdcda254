//! Saves profiles, the CLI's named sets of client settings: one properties file each, which only its owner can read.
//!
//! ```text
//! ~/.config/vltava/current-profile            the name of the current profile
//! ~/.config/vltava/profiles/NAME.properties
//! ```
#![expect(clippy::disallowed_methods, reason = "runtime::Disk has no files that only their owner may read")]

use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use config::{Properties, text};
use runtime::Disk;
use vltava_client::config::is_known_key;

use crate::exit::Failure;
use crate::service_keys::{CREDENTIALS_SOURCE_KEY, URL_KEY, is_service_key};
use crate::{input, pairs, screen};

const EXTENSION: &str = ".properties";
const MAX_NAME_LENGTH: usize = 100;

/// The directory of the profiles.
pub struct Store(PathBuf);

/// Checks the name of a profile, which becomes the name of a file.
pub fn name(text: &str) -> Result<String, String> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    match (1..=MAX_NAME_LENGTH).contains(&text.len()) && text.chars().all(is_allowed) && !text.starts_with('.') {
        true => Ok(text.to_owned()),
        false => Err(format!("a profile name has 1 to {MAX_NAME_LENGTH} letters, digits, '-', '_' or inner '.'")),
    }
}

/// True for the settings whose values are never displayed. An unknown key may be a misspelt secret.
pub fn is_secret(key: &str, value: &str) -> bool {
    // The URLs of the Schema Registry, Connect and the table service are shown, as is the registry's credentials
    // source, unless the value has user information, a query or a fragment, which can hold a credential.
    if key == URL_KEY || is_service_key(key) || key == CREDENTIALS_SOURCE_KEY {
        return value.contains(['@', '?', '#']);
    }
    // The masker knows the secret keys, and finds secrets inside other values.
    let masker = config::secrets::Masker::default();
    !is_known_key(key) || masker.is_secret(key) || !masker.find(key, value).is_empty()
}

impl Store {
    /// `$VLTAVA_CONFIG_DIR`, `$XDG_CONFIG_HOME/vltava` or `$HOME/.config/vltava`.
    pub fn find() -> Result<Store, Failure> {
        let path = |variable: &str| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
        let base = || path("XDG_CONFIG_HOME").or_else(|| Some(path("HOME")?.join(".config")));
        let directory = path("VLTAVA_CONFIG_DIR").or_else(|| Some(base()?.join("vltava")));
        directory.map(Store).ok_or_else(|| Failure::new("there is no directory for profiles; set VLTAVA_CONFIG_DIR"))
    }

    /// The directory that has the folder of the profiles.
    pub fn directory(&self) -> &Path {
        &self.0
    }

    /// The path of a profile's file.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join("profiles").join(format!("{name}{EXTENSION}"))
    }

    fn current_file(&self) -> PathBuf {
        self.0.join("current-profile")
    }

    /// True if the profile exists.
    pub fn has(&self, name: &str) -> bool {
        Disk::os().exists(&self.file(name))
    }

    /// The names of all profiles, sorted.
    pub fn names(&self) -> Result<Vec<String>, Failure> {
        let directory = self.0.join("profiles");
        let entries = match Disk::os().list(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| Failure::new(error).about(directory.display()))?,
        };
        Ok(entries.iter().filter_map(|entry| name(entry.name.strip_suffix(EXTENSION)?).ok()).collect())
    }

    /// The profile that commands use by default.
    pub fn current(&self) -> Result<Option<String>, Failure> {
        let file = self.current_file();
        if !Disk::os().exists(&file) {
            return Ok(None);
        }
        let line = text::first_line(&input::bytes(&file, config::MAX_FILE_BYTES)?).map_err(|error| error.to_string());
        // An empty line means that no profile is current. Any other must be a valid name.
        let current = line.and_then(|line| Some(line.trim()).filter(|text| !text.is_empty()).map(name).transpose());
        current.map_err(|reason| Failure::new(reason).about(file.display()))
    }

    /// Sets or clears the default profile.
    pub fn set_current(&self, name: Option<&str>) -> Result<(), Failure> {
        write_private(&self.current_file(), &format!("{}\n", name.unwrap_or_default()))
    }

    /// Fails unless the profile exists.
    pub fn require(&self, name: &str) -> Result<(), Failure> {
        match self.has(name) {
            true => Ok(()),
            false => Err(Failure::new(format!("there is no profile {name}; `vltava profile list` shows the profiles"))),
        }
    }

    /// The settings of a profile, as they are written in its file.
    pub fn read(&self, name: &str) -> Result<Vec<(String, String)>, Failure> {
        self.require(name)?;
        let file = self.file(name);
        let pairs = pairs::properties(&file)?;
        // The mask has the permission bits of the group and of other users.
        let is_shared = file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0);
        if is_shared && pairs.iter().any(|(key, value)| is_secret(key, value)) {
            screen::warn(&format!("other users can read the secrets in {}; run `chmod 600` on it", file.display()));
        }
        Ok(pairs)
    }

    /// Creates or replaces a profile.
    pub fn write(&self, name: &str, pairs: &[(String, String)]) -> Result<(), Failure> {
        write_private(&self.file(name), &Properties::write(pairs))
    }

    /// Deletes a profile. If it was the current one, none is current afterwards.
    pub fn delete(&self, name: &str) -> Result<(), Failure> {
        self.require(name)?;
        if self.current()?.as_deref() == Some(name) {
            self.set_current(None)?;
        }
        let file = self.file(name);
        Disk::os().remove_file(&file).map_err(|error| Failure::new(error).about(file.display()))
    }
}

/// Replaces a file in one step. The new file has mode 0600 before anything is written to it.
fn write_private(path: &Path, content: &str) -> Result<(), Failure> {
    let temporary = path.with_extension(format!("{:016x}.tmp", runtime::Random::system().next_u64()));
    let write = || {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(content.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)
    };
    write().map_err(|error: io::Error| {
        // The removal fails if the temporary file was never created, and only the first error matters.
        let _ = std::fs::remove_file(&temporary);
        Failure::new(format!("cannot write {}: {error}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_tokens_and_unknown_keys_are_secrets() {
        for key in vltava_client::config::known_keys() {
            let words = ["password", "passphrase", "secret", "jaas", "keystore.key", "key.pem"];
            let is_named = words.iter().any(|it| key.contains(it));
            assert_eq!(is_secret(key, "x"), is_named || key == "sasl.oauthbearer.token", "{key}");
        }
        assert!(is_secret("sasl.pasword", "x"));
        assert!(is_secret("sasl.oauthbearer.token.endpoint.url", "https://id.test/?client_secret=x"));
    }
}
