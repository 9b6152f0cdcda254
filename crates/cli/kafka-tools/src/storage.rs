//! `kafka-storage`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use broker::{DirectoryUse, Formatted};
use clap::{Parser, Subcommand};
use internal_records::MetadataRecord;
use metadata::controller::Bootstrap;
use metadata::features::METADATA_VERSION;
use runtime::Random;
use server_commands::format::How;
use terminal::config_file;
use terminal::exit::Failure;
use terminal::meta_properties::{MetaProperties, NAME};
use types::Uuid;

use super::features::{FeatureDependencies, VersionMapping};
use super::java::{ANY_SIZE, in_hash_order, string_hash};
use super::printed::Printed;

/// Inspect and format log directories.
#[derive(Debug, Parser)]
pub(crate) struct Storage {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show information about the log directories.
    Info {
        /// Apache Kafka's server.properties.
        #[arg(short = 'c', long, value_name = "FILE")]
        config: PathBuf,
    },
    Format(How),
    VersionMapping(VersionMapping),
    FeatureDependencies(FeatureDependencies),
    /// Print a random UUID for use as a cluster id.
    RandomUuid,
}

impl Storage {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let mut printed = Printed::new();
        match self.verb {
            Verb::Info { config } => info(&config, &mut printed)?,
            Verb::Format(how) => print_result(&how.run()?, &mut printed),
            Verb::VersionMapping(verb) => verb.print_result(&mut printed)?,
            Verb::FeatureDependencies(verb) => verb.print_result(&mut printed)?,
            Verb::RandomUuid => printed.line(random_uuid()),
        }
        Ok(printed)
    }
}

/// Prints the message of Kafka's tool for the formatted directories, in the order of its hash map.
fn print_result(formatted: &Formatted, printed: &mut Printed) {
    if formatted.directories.is_empty() {
        return printed.line("All of the log directories are already formatted.");
    }
    printed.line(format!("Bootstrap metadata: {}", bootstrap(&formatted.bootstrap)));
    let version = formatted.bootstrap.metadata_version.name();
    let directories: Vec<(String, DirectoryUse)> =
        formatted.directories.iter().map(|(path, purpose)| (path.display().to_string(), *purpose)).collect();
    for (path, purpose) in in_hash_order(directories, ANY_SIZE, |(path, _)| string_hash(path)) {
        let purpose = match purpose {
            DirectoryUse::Data => "data directory",
            DirectoryUse::Metadata => "metadata directory",
            DirectoryUse::Voter => "dynamic metadata voter directory",
        };
        printed.line(format!("Formatting {purpose} {path} with metadata.version {version}."));
    }
}

/// The bootstrap records as Java prints them. Unlike Kafka's tool, this hides the credentials.
/// They are the first records of a new cluster's metadata log: its feature levels and its SCRAM credentials.
fn bootstrap(bootstrap: &Bootstrap) -> String {
    let level = bootstrap.metadata_version.level();
    let mut features: Vec<(&str, i16)> =
        bootstrap.features.iter().map(|(name, level)| (name.as_str(), *level)).collect();
    features.sort_unstable();
    features.insert(0, (METADATA_VERSION, level));
    let features =
        features.into_iter().map(|(name, level)| format!("FeatureLevelRecord(name='{name}', featureLevel={level})"));
    let others = bootstrap.records.iter().filter_map(|record| match record {
        MetadataRecord::UserScramCredential(credential) => Some(format!(
            "UserScramCredentialRecord(name='{}', mechanism={}, salt=[hidden], storedKey=[hidden], serverKey=[hidden], iterations={})",
            credential.name, credential.mechanism, credential.iterations
        )),
        _ => None,
    });
    let records: Vec<String> =
        features.chain(others).map(|record| format!("ApiMessageAndVersion({record} at version 0)")).collect();
    format!("BootstrapMetadata(records=[{}], metadataVersionLevel={level}, source=format command)", records.join(", "))
}

/// An id whose text does not begin with a hyphen, which could be taken for a flag.
fn random_uuid() -> Uuid {
    let random = Random::system();
    loop {
        let id = Uuid::from_random(random.next_16());
        if !id.to_string().starts_with('-') {
            return id;
        }
    }
}

/// `kafka-storage info`: prints the log directories that the file `config` names, their `meta.properties` (`NAME`), and
/// the problems of all of them. Any problem gives exit code 1.
fn info(config: &Path, printed: &mut Printed) -> Result<(), Failure> {
    let no_overrides = &[];
    // The second result has the warnings about the settings, which this tool does not print.
    let (settings, _) = config_file::load(Some(config), no_overrides)?;
    let mut paths: BTreeSet<&str> = settings.log_dirs().iter().map(String::as_str).collect();
    paths.insert(settings.metadata_log_dir());

    let mut found = Vec::new();
    let mut problems = Vec::new();
    // The `meta.properties` of the first formatted directory is printed, and the others are compared with it.
    let mut first: Option<MetaProperties> = None;
    for path in paths {
        let directory = Path::new(path);
        if !directory.is_dir() {
            let what = if directory.exists() { "is not a directory" } else { "does not exist" };
            problems.push(format!("{path} {what}"));
            continue;
        }
        found.push(path);
        match MetaProperties::read(directory) {
            Ok(None) => problems.push(format!("{path} is not formatted.")),
            Err(failure) => problems.push(format!("Error loading {path}/{NAME}: {failure}")),
            Ok(Some(meta)) => match &first {
                Some(first) if first.get("cluster.id") != meta.get("cluster.id") => {
                    problems.push("Mismatched cluster IDs between storage directories.".to_owned());
                }
                Some(first) if first.get("node.id") != meta.get("node.id") => {
                    problems.push("Mismatched node IDs between storage directories.".to_owned());
                }
                Some(_) => {}
                None => first = Some(meta),
            },
        }
    }

    let block = |printed: &mut Printed, title: &str, lines: &[String]| {
        printed.line(title);
        for line in lines.iter() {
            printed.line(format!("  {line}"));
        }
        printed.line("");
    };

    let found: Vec<String> = found.into_iter().map(str::to_owned).collect();
    if !found.is_empty() {
        let title = if found.len() == 1 { "Found log directory:" } else { "Found log directories:" };
        block(printed, title, &found);
    }
    if let Some(meta) = &first {
        printed.line(format!("Found metadata: {}", meta.text()));
        printed.line("");
    }
    if !problems.is_empty() {
        let title = if problems.len() == 1 { "Found problem:" } else { "Found problems:" };
        block(printed, title, &problems);
        printed.fail();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::UserScramCredentialRecord;
    use metadata::MetadataVersion;

    #[test]
    fn bootstrap_records_are_printed_as_in_java_and_without_keys() {
        let user = UserScramCredentialRecord {
            name: "a".into(),
            mechanism: 1,
            stored_key: bytes::Bytes::from_static(b"secret"),
            iterations: 4096,
            ..Default::default()
        };
        let begin = Bootstrap {
            metadata_version: MetadataVersion::LATEST,
            features: vec![("transaction.version".into(), 2), ("group.version".into(), 1)],
            records: vec![MetadataRecord::UserScramCredential(user)],
        };
        let level = MetadataVersion::LATEST.level();
        let expected = format!(
            "BootstrapMetadata(records=[ApiMessageAndVersion(FeatureLevelRecord(name='metadata.version', featureLevel={level}) at \
             version 0), ApiMessageAndVersion(FeatureLevelRecord(name='group.version', featureLevel=1) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='transaction.version', featureLevel=2) at version 0), \
             ApiMessageAndVersion(UserScramCredentialRecord(name='a', mechanism=1, salt=[hidden], storedKey=[hidden], \
             serverKey=[hidden], iterations=4096) at version 0)], metadataVersionLevel={level}, source=format command)"
        );
        assert_eq!(bootstrap(&begin), expected);
    }
}
