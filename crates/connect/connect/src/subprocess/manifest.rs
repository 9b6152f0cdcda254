//! Manifests: the operator's JSON files that describe subprocess connectors.

use std::path::{Path, PathBuf};
use std::time::Duration;

use connect_api::{ConnectorType, Description, Key, KeyType};
use serde::Deserialize;

/// How long a process has for one request, unless its manifest says otherwise.
const DEFAULT_TIMEOUT_MS: u64 = 60_000;

pub(super) struct Manifest {
    pub(super) description: Description,
    pub(super) connector_type: ConnectorType,
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<String>,
    /// The absolute directory of the manifest, which is the process's working directory.
    pub(super) directory: PathBuf,
    pub(super) timeout: Duration,
    /// The connector may have more than one task.
    pub(super) is_parallel: bool,
    pub(super) supports_exactly_once: bool,
    /// A sink's process gets each record's schemas.
    pub(super) sends_schemas: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    class: String,
    #[serde(default)]
    aliases: Vec<String>,
    r#type: Direction,
    command: Vec<String>,
    #[serde(default)]
    keys: Vec<KeyEntry>,
    timeout_ms: Option<u64>,
    parallel: Option<bool>,
    #[serde(default)]
    exactly_once: bool,
    #[serde(default)]
    schemas: bool,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Direction {
    Source,
    Sink,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyEntry {
    name: String,
    r#type: Option<String>,
    #[serde(default)]
    doc: String,
    #[serde(default)]
    required: bool,
    default: Option<String>,
}

impl KeyEntry {
    fn into_key(self) -> Result<Key, String> {
        let kind = match self.r#type.as_deref().unwrap_or("string") {
            "string" => KeyType::String,
            "password" => KeyType::Password,
            "boolean" => KeyType::Boolean,
            "int" => KeyType::Int,
            "long" => KeyType::Long,
            "double" => KeyType::Double,
            "list" => KeyType::List,
            other => return Err(format!("`{other}` is not one of string, password, boolean, int, long, double, list")),
        };
        let mut key = Key::new(&self.name, kind, &self.doc);
        key.default = self.default;
        Ok(if self.required { key.required() } else { key })
    }
}

/// Reads the text of a manifest that is in `directory`. The error is a message.
fn parse(text: &[u8], directory: &Path) -> Result<Manifest, String> {
    let file: File = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let (program, arguments) = file.command.split_first().ok_or("`command` is empty")?;
    let keys = file.keys.into_iter().map(KeyEntry::into_key).collect::<Result<_, _>>()?;
    let aliases: Vec<&str> = file.aliases.iter().map(String::as_str).collect();
    let is_sink = file.r#type == Direction::Sink;
    Ok(Manifest {
        description: Description::new(&file.class, &aliases, keys),
        connector_type: if is_sink { ConnectorType::Sink } else { ConnectorType::Source },
        // A bare name is looked up in `PATH`.
        program: if program.contains('/') { directory.join(program) } else { program.into() },
        arguments: arguments.to_vec(),
        directory: directory.to_owned(),
        timeout: Duration::from_millis(file.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS)),
        is_parallel: file.parallel.unwrap_or(is_sink),
        supports_exactly_once: file.exactly_once,
        sends_schemas: file.schemas,
    })
}

/// Reads each `.json` file in `directory` as a manifest. One invalid manifest fails the whole call, and so do two
/// with the same `class`, the name by which a connector's configuration selects one. The error is a message.
pub(super) async fn read_all(directory: &Path) -> Result<Vec<Manifest>, String> {
    let unreadable = |error| format!("cannot read the directory {}: {error}", directory.display());
    // The path must be absolute, because it becomes the process's working directory and the base of its program's path.
    let directory = tokio::fs::canonicalize(directory).await.map_err(unreadable)?;
    let mut entries = tokio::fs::read_dir(&directory).await.map_err(unreadable)?;
    let mut paths = Vec::new();
    while let Some(entry) = entries.next_entry().await.map_err(unreadable)? {
        paths.extend(Some(entry.path()).filter(|path| path.extension().is_some_and(|extension| extension == "json")));
    }
    // The order of a directory's entries is arbitrary. Sorting makes the result and the first error reproducible.
    paths.sort();

    let mut manifests: Vec<Manifest> = Vec::new();
    for path in paths {
        let invalid = |why| format!("the manifest {} is invalid: {why}", path.display());
        let text = tokio::fs::read(&path).await.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let manifest = parse(&text, &directory).map_err(invalid)?;
        if manifests.iter().any(|other| other.description.class == manifest.description.class) {
            return Err(invalid(format!("another manifest has the class `{}`", manifest.description.class)));
        }
        manifests.push(manifest);
    }
    Ok(manifests)
}
