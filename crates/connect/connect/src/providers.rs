//! Config providers: replaces `${provider:path:key}` in the configurations of the worker and its connectors.

#![allow(clippy::disallowed_methods, reason = "providers read the environment and small files, on a blocking thread")]

use std::path::{Path, PathBuf};

use config::{Elsewhere, MAX_FILE_BYTES};
use connect_api::{ConfigError, Properties};

use crate::secrets::Secrets;

/// Its files would bypass the `allowlist.pattern` of the environment's provider.
const PROCESS_FILES: &str = "/proc";

/// The providers that the worker's configuration names.
#[derive(Clone)]
pub(crate) struct Providers {
    /// The keys `config.providers*`.
    settings: Vec<(String, String)>,
    denied: Vec<PathBuf>,
    /// For connectors: the configurations that the operator has written. Any other placeholder needs a provider with
    /// an allow list. `None` for the worker's own keys.
    trusted: Option<Vec<String>>,
}

impl Providers {
    /// Providers that read nothing at or below the `denied` paths.
    pub(crate) fn new(worker: &Properties, denied: &[PathBuf]) -> Providers {
        let settings = worker.iter().filter(|(key, _)| config::is_about_providers(key));
        let settings = settings.map(|(key, value)| (key.clone(), value.clone())).collect();
        Providers { settings, denied: denied.iter().cloned().chain([PROCESS_FILES.into()]).collect(), trusted: None }
    }

    /// Limits the providers to their allow lists, except for the placeholders in the `trusted` configurations.
    pub(crate) fn for_connectors(self, trusted: &[String]) -> Providers {
        Providers { trusted: Some(trusted.to_vec()), ..self }
    }

    /// Replaces the placeholders in `config`, and adds their values to `secrets`.
    pub(crate) async fn resolve(
        &self,
        config: &Properties,
        secrets: &mut Secrets,
    ) -> Result<Properties, Vec<ConfigError>> {
        if !config.values().any(|value| config::has_variable(value)) {
            return Ok(config.clone());
        }
        let providers = self.clone();
        let config = config.clone();
        // The blocking thread needs its own copy of the secrets, which replaces the caller's also after an error.
        let mut found = secrets.clone();
        let resolving = tokio::task::spawn_blocking(move || (providers.resolve_blocking(config, &mut found), found));
        let (resolved, found) = resolving.await.map_err(|error| vec![ConfigError::new("config.providers", error)])?;
        *secrets = found;
        resolved
    }

    /// Does the work of `resolve` on the calling thread, which it blocks while it reads files.
    pub(crate) fn resolve_blocking(
        &self,
        mut config: Properties,
        secrets: &mut Secrets,
    ) -> Result<Properties, Vec<ConfigError>> {
        let mut errors = Vec::new();
        for (key, value) in config.iter_mut().filter(|(_, value)| config::has_variable(value)) {
            match self.resolve_value(value, secrets) {
                Ok(resolved) => *value = resolved,
                Err(message) => errors.push(ConfigError::new(key, message)),
            }
        }
        if errors.is_empty() { Ok(config) } else { Err(errors) }
    }

    /// Checks the providers' own settings.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        // An empty value has no placeholder, so only the settings can cause an error.
        self.look_up("").map(drop).map_err(|message| ConfigError::new("config.providers", message))
    }

    /// Replaces the placeholders one by one, so that the value of each is known and can be added to `secrets`.
    fn resolve_value(&self, value: &str, secrets: &mut Secrets) -> Result<String, String> {
        let mut resolved = String::new();
        for piece in value.split_inclusive('}') {
            let (text, placeholder) = piece.split_at(piece.rfind("${").unwrap_or(piece.len()));
            self.check_allow_list(placeholder)?;
            let found = self.look_up(placeholder)?;
            if found != placeholder {
                secrets.add(&found);
            }
            resolved.extend([text, &found]);
        }
        Ok(resolved)
    }

    /// Fails if a connector would use a provider that can read every file or variable of the worker.
    fn check_allow_list(&self, placeholder: &str) -> Result<(), String> {
        let Some(trusted) = &self.trusted else { return Ok(()) };
        let Some((name, _)) = placeholder.strip_prefix("${").and_then(|rest| rest.split_once(':')) else {
            return Ok(());
        };
        let setting = |suffix: &str| {
            let key = format!("config.providers.{name}.{suffix}");
            self.settings.iter().find(|(known, value)| *known == key && !value.trim().is_empty())
        };
        let Some((_, class)) = setting("class") else { return Ok(()) };
        let list = if class.contains("EnvVar") { "param.allowlist.pattern" } else { "param.allowed.paths" };
        if setting(list).is_some() || trusted.iter().any(|config| config.contains(placeholder)) {
            return Ok(());
        }
        Err(format!(
            "connectors may use a config provider only within its allow list; set `config.providers.{name}.{list}` in \
             the worker's properties"
        ))
    }

    /// The value of one placeholder. One without a provider stays as it is, as in Apache's worker.
    fn look_up(&self, placeholder: &str) -> Result<String, String> {
        let mut pairs = self.settings.clone();
        // `resolve_variables` takes the providers' settings and the values in one list, so the placeholder is its last
        // entry.
        pairs.push(("placeholder".to_owned(), placeholder.to_owned()));
        let outcome = config::resolve_variables(&mut pairs, &|place| self.read(place));
        outcome.map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
        Ok(pairs.pop().unwrap_or_default().1)
    }

    /// Serves a provider's query: an environment variable, the real path of a file, or a file's content. A provider
    /// requests the real path to check that a symbolic link does not lead out of its allowed paths.
    fn read(&self, place: Elsewhere<'_>) -> Result<Vec<u8>, String> {
        match place {
            Elsewhere::Variable(name) => {
                std::env::var(name).map(String::into_bytes).map_err(|_| format!("{name} is not set, or not UTF-8"))
            }
            Elsewhere::Target(path) => Ok(target(path)?.into_os_string().into_encoded_bytes()),
            Elsewhere::File(path) => {
                let file = target(path)?;
                // Both paths are compared without symbolic links. A denied path that cannot be resolved is taken as it
                // is.
                if self.denied.iter().any(|denied| file.starts_with(target(denied).as_ref().unwrap_or(denied))) {
                    return Err(format!("{} is among the files that connectors may not read", path.display()));
                }
                if !file.is_file() {
                    return Err(format!("{} is not a regular file", path.display()));
                }
                runtime::Disk::os().read_bounded(&file, MAX_FILE_BYTES).map_err(|error| error.to_string())
            }
        }
    }
}

/// The path without symbolic links.
fn target(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize().map_err(|error| format!("cannot read {}: {error}", path.display()))
}
