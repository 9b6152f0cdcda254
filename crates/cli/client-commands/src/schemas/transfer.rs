//! `vltava schemas export` and `import`: all versions with their ids, and all configurations and modes.
//!
//! ```text
//! {"format": 1, "versions": [as GET /subjects/S/versions/N], "settings": [{"subject": …, "config": …, "mode": …}]}
//! ```
//!
//! A *context* is a namespace of subjects and ids, whose subjects are named `:.CONTEXT:NAME`. A *scope* is a subject or
//! a context that can have a configuration and a mode.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use formats::Error;
use formats::client::{Client, Reference, Version};
use serde_json::{Map, Value, from_value, json};
use terminal::exit::Failure;
use terminal::input;
use terminal::output::{Report, counted};
use types::SharedSort;

const FORMAT: u64 = 1;
const MAX_FILE_BYTES: usize = 1 << 30;
/// The scope of the settings that apply to all contexts.
const GLOBAL: &str = ":.__GLOBAL:";

/// The configuration and the mode of a subject or a context. The key `None` is the default context.
type Settings = BTreeMap<Option<String>, (Option<Map<String, Value>>, Option<String>)>;

/// Print all subjects, versions, ids, configurations and modes as one JSON document.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas export > schemas.json
  vltava schemas export --prefix orders --registry https://registry.example.com > orders.json")]
pub(super) struct Export {
    /// Only subjects that start with this text, without the settings of contexts.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
}

impl Export {
    /// Reads all versions, including soft-deleted ones, and the settings. The report's JSON document is the export.
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        // The prefix `:*:` selects the subjects of all contexts.
        let with_deleted = true;
        let subjects = client.subjects(Some(self.prefix.as_deref().unwrap_or(":*:")), with_deleted).await?;
        let mut versions = Vec::new();
        for subject in &subjects {
            // Older registries do not mark the versions that are deleted, so the live ones (`false`) are listed too.
            // That request returns 404 for a subject without a live version.
            let live = found(client.versions(subject, false).await)?.unwrap_or_default();
            for number in client.versions(subject, with_deleted).await? {
                let mut version = client.version(subject, Some(number), with_deleted).await?;
                version.deleted = !live.contains(&number);
                versions.push(json!(version));
            }
        }

        let mut scopes: Vec<Option<String>> = subjects.into_iter().map(Some).collect();
        if self.prefix.is_none() {
            let contexts = found(client.contexts().await)?.unwrap_or_default();
            // `.` is the default context, whose scope is `None`.
            scopes.extend(contexts.iter().filter(|name| *name != ".").map(|name| Some(format!(":{name}:"))));
            scopes.extend([None, Some(GLOBAL.to_owned())]);
        }

        // Only a scope's own settings are exported.
        let inherited = false;
        let mut settings = Vec::new();
        for scope in scopes.iter().map(Option::as_deref) {
            let config = client.config(scope, inherited).await?;
            let mode = client.mode(scope, inherited).await?;
            if config.is_some() || mode.is_some() {
                settings.push(json!({ "subject": scope, "config": config, "mode": mode }));
            }
        }

        let mut report = Report::new();
        report.set("format", FORMAT);
        report.set("versions", versions);
        report.set("settings", settings);
        Ok(report)
    }
}

/// Import the output of `export`, with the same ids and version numbers. It can be repeated after a failure.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas import schemas.json
  vltava schemas import schemas.json --dry-run            only look for conflicts")]
pub(super) struct Import {
    /// The exported file.
    file: PathBuf,
    /// Check that no id or version belongs to another schema, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Import {
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        let parsed = parse(&input::bytes(&self.file, MAX_FILE_BYTES)?);
        let (versions, settings) = parsed.map_err(|reason| Failure::new(reason).about(self.file.display()))?;
        let total = versions.len();
        // All conflicts are found before anything is changed.
        let mut missing = Vec::new();
        for version in versions {
            if is_missing(client, &version).await.map_err(|failure| failure.about(name(&version)))? {
                missing.push(version);
            }
        }

        let missing = in_reference_order(missing);
        if !self.dry_run {
            let mut previous_modes = BTreeMap::new();
            let imported = import(client, &missing, &mut previous_modes).await;
            // The modes are restored also after a failed import.
            let restored = restore_modes(client, previous_modes).await;
            imported.and(restored)?;
            apply(client, settings).await?;
        }

        let count = missing.len();
        let existing = total - missing.len();
        let verb = if self.dry_run { "would be imported" } else { "imported" };
        let mut report = Report::new();
        report.line(format!("{} {verb}, {existing} already present", counted(count, "version")));
        report.set("imported", count);
        report.set("existing", existing);
        report.set("dry_run", self.dry_run);
        Ok(report)
    }
}

/// The versions and the settings in an exported file.
fn parse(bytes: &[u8]) -> Result<(Vec<Version>, Settings), String> {
    let mut document = input::json(bytes)?;
    if document["format"] != FORMAT {
        return Err("this is not the output of `vltava schemas export`".to_owned());
    }
    let mut read = || {
        let mut settings = Settings::new();
        for entry in from_value::<Vec<Value>>(document["settings"].take())? {
            let values = (from_value(entry["config"].clone())?, from_value(entry["mode"].clone())?);
            settings.insert(from_value(entry["subject"].clone())?, values);
        }
        Ok((from_value(document["versions"].take())?, settings))
    };
    read().map_err(|error: serde_json::Error| format!("the export is invalid: {error}"))
}

fn name(version: &Version) -> String {
    format!("{}@{}", version.subject, version.version)
}

/// Maps the status 404 to `None`.
fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Registry { status: 404, .. } | Error::UnknownSchema(_)) => Ok(None),
        other => other.map(Some),
    }
}

/// Whether the version must be imported. Fails if its number or its id belongs to another schema.
async fn is_missing(client: &Client, version: &Version) -> Result<bool, Failure> {
    let conflict = |what: String| Err(Failure::new(format!("{what} in the target registry; nothing was imported")));
    let Version { subject, id, definition, .. } = version;
    let with_deleted = true;
    let existing = found(client.version(subject, Some(version.version), with_deleted).await)?;
    if let Some(other) = existing.as_ref().filter(|existing| existing.id != *id) {
        return conflict(format!("this version has the id {} instead of {id}", other.id));
    }
    // Without a context, the lookup would also search the others.
    let scope = subject.starts_with(":.").then_some(subject.as_str());
    if let Some(other) = found(client.schema(formats::wire::SchemaId::Id(*id), scope).await)?
        && other != *definition
    {
        // Registries may print the same schema differently, so the normalized texts (`true`) are compared.
        let text = async |given| {
            client.resolve(given, Some(subject)).await.ok().map(|resolved| resolved.schema().stored_text(true))
        };
        let theirs = text(other).await;
        let ours = text(definition.clone()).await;
        // A schema that cannot be resolved or parsed has no text, and counts as a conflict.
        if theirs.is_none() || theirs != ours {
            return conflict(format!("the id {id} belongs to another schema"));
        }
    }
    // A version that the export has as deleted and the target as live is imported again, which deletes it.
    Ok(existing.is_none_or(|existing| version.deleted && !existing.deleted))
}

/// Sorts by id, and puts each version after those that it refers to.
fn in_reference_order(mut pending: Vec<Version>) -> Vec<Version> {
    pending.shared_sort_by_key(|version| (version.id, version.version));
    let mut ordered = Vec::new();
    loop {
        let names: BTreeSet<String> = pending.iter().map(name).collect();
        let waits = |version: &Version| {
            version.definition.references.iter().any(|reference| names.contains(&target(&version.subject, reference)))
        };
        let (waiting, ready): (Vec<_>, Vec<_>) = pending.into_iter().partition(waits);
        if ready.is_empty() {
            // What still waits is part of a cycle, which the registry rejects.
            return [ordered, waiting].concat();
        }
        ordered.extend(ready);
        pending = waiting;
    }
}

/// The [`name`] of a referenced version. A reference without a context is in that of `subject`.
fn target(subject: &str, reference: &Reference) -> String {
    let context = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
    let context = context.filter(|_| !reference.subject.starts_with(":."));
    let prefix = context.map(|(context, _)| format!(":.{context}:")).unwrap_or_default();
    // `:.:` names the default context, whose subjects have no prefix.
    format!("{prefix}{}@{}", reference.subject.trim_start_matches(":.:"), reference.version)
}

/// Puts each subject into the mode IMPORT, and records its own mode in `previous_modes`.
/// It then registers the versions with their ids, and soft-deletes those that the export marks as deleted.
async fn import<'a>(
    client: &Client,
    versions: &'a [Version],
    previous_modes: &mut BTreeMap<&'a str, Option<String>>,
) -> Result<(), Failure> {
    for version in versions {
        let subject = version.subject.as_str();
        if !previous_modes.contains_key(subject) {
            let inherited = false;
            // An interrupted import leaves the mode IMPORT behind, which is not one to restore.
            let mode = client.mode(Some(subject), inherited).await?.filter(|mode| mode != "IMPORT");
            // `force` allows IMPORT although there are schemas already.
            let force = true;
            client.set_mode(Some(subject), "IMPORT", force).await?;
            previous_modes.insert(subject, mode);
        }
        client.import(version).await.map_err(|error| Failure::new(error).about(name(version)))?;
    }
    // A version cannot be deleted while a live one refers to it, so the order is reversed.
    for version in versions.iter().rev().filter(|version| version.deleted) {
        let permanent = false;
        let deleted = client.delete_version(&version.subject, Some(version.version), permanent).await;
        deleted.map_err(|error| Failure::new(error).about(name(version)))?;
    }
    Ok(())
}

/// Gives each subject back its own mode. `None` means that it had none.
async fn restore_modes(client: &Client, modes: BTreeMap<&str, Option<String>>) -> Result<(), Failure> {
    let force = true;
    for (subject, mode) in modes {
        match mode {
            Some(mode) => client.set_mode(Some(subject), &mode, force).await?,
            None => client.delete_mode(subject).await?,
        }
    }
    Ok(())
}

/// Sets what differs. The modes come last, because READONLY blocks changes.
async fn apply(client: &Client, settings: Settings) -> Result<(), Failure> {
    let inherited = false;
    for (scope, (config, _)) in &settings {
        if let Some(config) = config
            && client.config(scope.as_deref(), inherited).await?.as_ref() != Some(config)
        {
            client.set_config(scope.as_deref(), config.clone()).await?;
        }
    }

    // `force` allows IMPORT although there are schemas already.
    let force = true;
    for (scope, (_, mode)) in &settings {
        if let Some(mode) = mode
            && client.mode(scope.as_deref(), inherited).await?.as_ref() != Some(mode)
        {
            client.set_mode(scope.as_deref(), mode, force).await?;
        }
    }
    Ok(())
}
