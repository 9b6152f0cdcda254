//! `vltava schemas register`, `check`, `config` and `delete`.

use clap::Args;
use formats::Error;
use formats::client::Client;
use serde_json::{Map, json};
use terminal::exit::Failure;
use terminal::output::{Report, dash, list};

use super::Verdict;
use super::file::{SchemaFile, subject_and_version};

const SUBJECT_NOT_FOUND: u32 = 40401;
const SUBJECT_SOFT_DELETED: u32 = 40404;
const VERSION_SOFT_DELETED: u32 = 40406;
const INVALID_SCHEMA: u32 = 42201;

/// Register a schema as the next version of a subject, unless the subject has it already.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas register orders-value order.avsc
  vltava schemas register orders-value order.proto --reference money.proto=money@1")]
pub(super) struct Register {
    /// The subject. That of a topic's values is TOPIC-value.
    subject: String,
    #[command(flatten)]
    schema: SchemaFile,
}

impl Register {
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        let registered = client.register(&self.subject, &self.schema.read()?, self.schema.normalize).await?;
        let mut report = Report::new();
        report.line(format!("{}: version {}, id {}", self.subject, dash(registered.version), registered.id));
        report.set("subject", self.subject);
        report.set("version", registered.version);
        report.set("id", registered.id);
        report.set("guid", registered.guid);
        Ok(report)
    }
}

/// Check whether the registry would accept a schema. Nothing is registered.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 compatible, 3 incompatible or invalid, 1 the check could not run, 2 usage error.

Examples:
  vltava schemas check orders-value order.avsc
  vltava schemas check orders-value@1 order.avsc --json   against this version only")]
pub(super) struct Check {
    /// The subject, and a version to check instead of those that its compatibility level selects.
    #[arg(value_name = "SUBJECT[@VERSION]")]
    subject: String,
    #[command(flatten)]
    schema: SchemaFile,
    /// Fail if the subject does not exist. Otherwise every valid schema is compatible with a new subject.
    #[arg(long)]
    must_exist: bool,
}

impl Check {
    /// Returns the report, and whether the schema is compatible.
    pub(super) async fn run(self, client: &Client) -> Result<Verdict, Failure> {
        let definition = self.schema.read()?;
        // `version` is `None` without `@VERSION`, and also for `@latest`. The registry then checks against the versions
        // that a registration would check.
        let (subject, version) = subject_and_version(&self.subject);
        let includes_deleted = false;
        let versions = match client.versions(subject, includes_deleted).await {
            Err(Error::Registry { code: SUBJECT_NOT_FOUND, .. }) if !self.must_exist => Vec::new(),
            found => found?,
        };
        let is_new = versions.is_empty();
        // `@latest` needs its number, because without one a transitive level checks all versions.
        let version = if self.subject.ends_with("@latest") { versions.into_iter().max() } else { version };
        let (is_valid, is_compatible, messages) =
            match client.check(subject, version, &definition, self.schema.normalize).await {
                Err(Error::Registry { code: INVALID_SCHEMA, message, .. }) => (false, false, vec![message]),
                checked => checked.map(|checked| (true, checked.is_compatible, checked.messages))?,
            };
        let verdict = match (is_valid, is_compatible) {
            (false, _) => "is invalid".to_owned(),
            (true, false) => format!("is not compatible with {}", self.subject),
            (true, true) if is_new => format!("is valid; the subject {subject} does not exist yet"),
            (true, true) => format!("is compatible with {}", self.subject),
        };
        let mut report = Report::new();
        report.line(format!("{} {verdict}", self.schema.file.display()));
        for message in messages.iter() {
            report.line(format!("  {message}"));
        }
        report.set("subject", subject);
        report.set("new_subject", is_new);
        report.set("valid", is_valid);
        report.set("compatible", is_compatible);
        report.set("messages", messages);
        Ok((report, is_compatible))
    }
}

/// Show or change the compatibility level and the mode.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas config                                   the defaults
  vltava schemas config orders-value --compatibility FULL_TRANSITIVE
  vltava schemas config orders-value --reset")]
pub(super) struct Config {
    /// A subject, or a context as :.NAME: [default: the default context].
    subject: Option<String>,
    /// NONE, BACKWARD, FORWARD or FULL; the last three also with _TRANSITIVE.
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<String>,
    /// STRICT or LENIENT. LENIENT lets a JSON Schema with open objects add optional properties.
    #[arg(long)]
    policy: Option<String>,
    /// READWRITE, READONLY or IMPORT.
    #[arg(long)]
    mode: Option<String>,
    /// Remove the subject's own configuration and mode.
    #[arg(long, requires = "subject", conflicts_with_all = ["compatibility", "policy", "mode"])]
    reset: bool,
}

impl Config {
    /// Applies the changes, if there are any, and reports the configuration and the mode that are then in force.
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        let subject = self.subject.as_deref();
        // READONLY blocks changes of the configuration, so it is set last and removed first.
        let mode = self.mode.map(|mode| mode.to_uppercase());
        // Without `force`, the registry rejects IMPORT if the subject or the context has versions that are not deleted.
        let force = false;
        if let Some(mode) = mode.as_deref().filter(|mode| *mode != "READONLY") {
            client.set_mode(subject, mode, force).await?;
        }

        let changes = [("compatibility", self.compatibility), ("compatibilityPolicy", self.policy)].into_iter();
        let config: Map<_, _> =
            changes.filter_map(|(key, value)| Some((key.to_owned(), value?.to_uppercase().into()))).collect();
        if !config.is_empty() {
            client.set_config(subject, config).await?;
        }
        if let Some(mode) = mode.as_deref().filter(|mode| *mode == "READONLY") {
            client.set_mode(subject, mode, force).await?;
        }

        // The registry rejects the deletion of a setting that the subject does not have, so each is looked up first.
        // With `false`, a lookup returns only the subject's own setting, and with `true` also an inherited one.
        // `--reset` requires a subject.
        if self.reset && client.mode(subject, false).await?.is_some() {
            client.delete_mode(subject.unwrap_or_default()).await?;
        }
        if self.reset && client.config(subject, false).await?.is_some() {
            client.delete_config(subject).await?;
        }

        let config = client.config(subject, true).await?;
        let mode = client.mode(subject, true).await?;
        // The registry's API takes the level as `compatibility`, but returns it as `compatibilityLevel`.
        let level = config.as_ref().and_then(|config| config.get("compatibilityLevel")?.as_str());

        let mut report = Report::new();
        let policy = config.as_ref().and_then(|config| config.get("compatibilityPolicy")?.as_str());
        let policy = policy.map(|policy| format!(", policy {policy}")).unwrap_or_default();
        report.line(format!("compatibility {}, mode {}{policy}", dash(level), dash(mode.as_ref())));
        // These fields are the output of `--json`.
        report.set("subject", subject);
        report.set("config", config);
        report.set("mode", mode);
        Ok(report)
    }
}

/// Delete subjects or versions. Records stay readable unless the deletion is permanent.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas delete orders-value@3
  vltava schemas delete orders-key orders-value --permanent")]
pub(super) struct Delete {
    /// The subjects, each with one version or as a whole.
    #[arg(required = true, value_name = "SUBJECT[@VERSION]")]
    subjects: Vec<String>,
    /// Also remove the schemas. Records that were written with them can no longer be decoded.
    #[arg(long)]
    permanent: bool,
}

impl Delete {
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        let mut report = Report::new();
        let mut deleted = Vec::new();
        for name in &self.subjects {
            match self.delete(client, name).await {
                Ok(versions) => {
                    let (subject, _) = subject_and_version(name);
                    let noun = if versions.len() == 1 { "version" } else { "versions" };
                    let how = if self.permanent { "permanently deleted" } else { "soft-deleted" };
                    report.line(format!("{subject}: {noun} {} {how}", list(&versions)));
                    deleted.push(json!({ "subject": subject, "versions": versions, "permanent": self.permanent }));
                }
                // The failure goes into the report, and the other subjects are still deleted.
                Err(error) => report.refuse("subject", name, error),
            }
        }
        report.set("deleted", deleted);
        Ok(report)
    }

    /// Deletes `SUBJECT` or `SUBJECT@VERSION`, and returns the numbers of the deleted versions.
    async fn delete(&self, client: &Client, name: &str) -> Result<Vec<i32>, Error> {
        let (subject, mut version) = subject_and_version(name);
        // This case is `SUBJECT@latest`. It is resolved to a number first, because after the soft delete, another
        // version is the latest.
        if subject != name && version.is_none() {
            let includes_deleted = false;
            version = Some(client.version(subject, None, includes_deleted).await?.version);
        }
        let delete = async |permanent| match version {
            Some(_) => Ok(vec![client.delete_version(subject, version, permanent).await?]),
            None => client.delete_subject(subject, permanent).await,
        };
        // A permanent delete needs a soft delete first, which may have happened earlier.
        match delete(false).await {
            Ok(_) | Err(Error::Registry { code: SUBJECT_SOFT_DELETED | VERSION_SOFT_DELETED, .. })
                if self.permanent =>
            {
                delete(true).await
            }
            outcome => outcome,
        }
    }
}
