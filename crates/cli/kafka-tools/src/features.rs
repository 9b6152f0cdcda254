//! `kafka-features`, and the two subcommands that `kafka-storage` shares with it.

use std::collections::BTreeMap;

use clap::{ArgAction, Args, Parser, Subcommand};
use client_commands::features::level_text;
use metadata::MetadataVersion;
use metadata::features::{FEATURES, Feature, METADATA_VERSION};
use terminal::exit::Failure;
use vltava_client::{Admin, Execution, FeatureUpdate, UpgradeType};

use super::arguments::EitherBootstrap;
use super::printed::{Printed, message};

/// Describe and change the cluster's feature levels.
#[derive(Debug, Parser)]
pub(crate) struct Features {
    #[command(flatten)]
    bootstrap: EitherBootstrap,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Describe the features.
    Describe {
        /// Query this node.
        #[arg(long, value_name = "ID")]
        node_id: Option<i32>,
    },
    /// Upgrade features.
    Upgrade(Change),
    /// Downgrade features.
    Downgrade(Change),
    /// Disable features.
    Disable(Change),
    VersionMapping(VersionMapping),
    FeatureDependencies(FeatureDependencies),
}

/// The changes to apply.
#[derive(Debug, Args)]
struct Change {
    /// The level of metadata.version, by its name.
    #[arg(long, value_name = "VERSION")]
    metadata: Option<String>,
    /// Use the default feature levels of this release.
    #[arg(long, value_name = "VERSION")]
    release_version: Option<String>,
    /// A feature and its level, or only the feature name with disable; may be repeated.
    #[arg(long, value_name = "FEATURE=LEVEL", action = ArgAction::Append)]
    feature: Vec<String>,
    /// Allow the change even if it loses metadata.
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    /// Validate the request without applying it.
    #[arg(long)]
    dry_run: bool,
}

/// Show the default feature levels of a release.
#[derive(Debug, Args)]
pub(crate) struct VersionMapping {
    /// The release version [default: the latest].
    #[arg(long, value_name = "VERSION")]
    release_version: Option<String>,
}

/// Show the dependencies of a feature level.
#[derive(Debug, Args)]
pub(crate) struct FeatureDependencies {
    /// A feature and its level; may be repeated.
    #[arg(long, value_name = "FEATURE=LEVEL", required = true, action = ArgAction::Append)]
    feature: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Upgrade,
    Downgrade,
    Disable,
}

impl Features {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let mut printed = Printed::new();
        let connect = || self.bootstrap.connect()?.admin();
        match &self.verb {
            Verb::Describe { node_id } => describe(&connect()?, *node_id, &mut printed).await?,
            Verb::Upgrade(change) => change.run(Operation::Upgrade, &connect()?, &mut printed).await?,
            Verb::Downgrade(change) => change.run(Operation::Downgrade, &connect()?, &mut printed).await?,
            Verb::Disable(change) => change.run(Operation::Disable, &connect()?, &mut printed).await?,
            Verb::VersionMapping(verb) => verb.print_result(&mut printed)?,
            Verb::FeatureDependencies(verb) => verb.print_result(&mut printed)?,
        }
        Ok(printed)
    }
}

/// Prints each feature's supported levels and its finalized level. `node` is the node to query, or `None` for any.
async fn describe(admin: &Admin, node: Option<i32>, printed: &mut Printed) -> Result<(), Failure> {
    let features = admin.describe_features(node).await?;
    let epoch = features.finalized_epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string());
    for (name, range) in &features.supported {
        // A feature that is not finalized has level 0, which means disabled.
        let level = features.finalized.get(name).copied().unwrap_or(0);
        let [lowest, highest, level] = [*range.start(), *range.end(), level].map(|level| level_text(name, level));
        printed.line(format!(
            "Feature: {name:<40}  SupportedMinVersion: {lowest:<15}  SupportedMaxVersion: {highest:<15}  \
             FinalizedVersionLevel: {level:<15}  Epoch: {epoch}"
        ));
    }
    Ok(())
}

/// Kafka's message for an unknown version.
fn unknown_version(name: &str) -> Failure {
    let known: Vec<&str> = MetadataVersion::all().map(MetadataVersion::name).collect();
    Failure::new(format!("Unknown metadata.version {name}. Supported metadata.version are {}", known.join(", ")))
}

/// Parses `FEATURE=LEVEL`, with Kafka's messages.
fn name_and_level(text: &str) -> Result<(&str, i16), Failure> {
    let cannot = format!("Can't parse feature=level string {text}");
    let (name, level) =
        text.split_once('=').ok_or_else(|| Failure::new(format!("{cannot}: equals sign not found.")))?;
    let level = level.trim();
    let number = level.parse().map_err(|_| Failure::new(format!("{cannot}: unable to parse {level} as a short.")))?;
    Ok((name.trim(), number))
}

impl Change {
    /// Sends the changes in one request, and prints the outcome for each feature. If one is rejected, the result is
    /// still `Ok`, and `printed.fail` sets the exit code to 1.
    async fn run(&self, operation: Operation, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let levels = self.levels(operation, printed)?;
        let verb = match operation {
            Operation::Upgrade => "upgrade",
            Operation::Downgrade => "downgrade",
            Operation::Disable => "disable",
        };
        if levels.is_empty() {
            return Err(Failure::new(format!("You must specify at least one feature to {verb}")));
        }

        let upgrade_type = match (operation, self.is_unsafe) {
            (Operation::Upgrade, _) => UpgradeType::Upgrade,
            (_, false) => UpgradeType::SafeDowngrade,
            (_, true) => UpgradeType::UnsafeDowngrade,
        };
        let updates: BTreeMap<String, FeatureUpdate> =
            levels.iter().map(|(name, level)| (name.clone(), FeatureUpdate { level: *level, upgrade_type })).collect();
        let execution = if self.dry_run { Execution::ValidateOnly } else { Execution::Apply };

        let mut failed = 0;
        for (name, outcome) in admin.update_features(updates, execution).await {
            let level = levels.get(&name).copied().unwrap_or_default();
            let is_disabling = operation == Operation::Disable;
            match outcome {
                Ok(()) => {
                    let verb_was = if self.dry_run { "can be" } else { "was" };
                    let done = if is_disabling { "disabled.".to_owned() } else { format!("{verb}d to {level}.") };
                    printed.line(format!("{name} {verb_was} {done}"));
                }
                Err(error) => {
                    let cannot = if self.dry_run { "Can not" } else { "Could not" };
                    let what =
                        if is_disabling { format!("disable {name}") } else { format!("{verb} {name} to {level}") };
                    printed.line(format!("{cannot} {what}. {}", message(&error)));
                    failed += 1;
                }
            }
        }

        if failed > 0 {
            printed.error(format!("{failed} out of {} operation(s) failed.", levels.len()));
            printed.fail();
        }
        Ok(())
    }

    /// The level that the flags request for each feature. Level 0 disables a feature.
    fn levels(&self, operation: Operation, printed: &mut Printed) -> Result<BTreeMap<String, i16>, Failure> {
        let mut levels = BTreeMap::new();
        if let Some(release) = &self.release_version {
            if self.metadata.is_some() || !self.feature.is_empty() {
                return Err(Failure::new("Can not specify `release-version` with other feature flags."));
            }
            let version = MetadataVersion::from_name(release).ok_or_else(|| unknown_version(release))?;
            levels.insert(METADATA_VERSION.to_owned(), version.level());
            for feature in &FEATURES {
                let level = feature.default_level(version);
                // An upgrade turns nothing off.
                if operation != Operation::Upgrade || level > 0 {
                    levels.insert(feature.name.to_owned(), level);
                }
            }
        }

        if let Some(name) = &self.metadata {
            printed.line(" `metadata` flag is deprecated and may be removed in a future release.");
            let version = MetadataVersion::from_name(name).ok_or_else(|| unknown_version(name))?;
            levels.insert(METADATA_VERSION.to_owned(), version.level());
        }

        for text in &self.feature {
            let (name, level) = match operation {
                Operation::Disable => (text.as_str(), 0),
                _ => name_and_level(text)?,
            };
            if levels.insert(name.to_owned(), level).is_some() {
                return Err(Failure::new(format!("Feature {name} was specified more than once.")));
            }
        }
        Ok(levels)
    }
}

impl VersionMapping {
    /// Prints the release's metadata version, and the level that each feature has by default in it.
    pub(crate) fn print_result(&self, printed: &mut Printed) -> Result<(), Failure> {
        let name = self.release_version.as_deref();
        let version = name.map_or(Some(MetadataVersion::LATEST), MetadataVersion::from_name);
        let Some(version) = version else {
            return Err(Failure::new(format!(
                "Unknown release version '{}'. Supported versions are: {} to {}",
                name.unwrap_or_default(),
                MetadataVersion::MINIMUM,
                MetadataVersion::LATEST
            )));
        };
        let shown = name.unwrap_or(version.name());
        printed.line(format!("{METADATA_VERSION}={} ({shown})", version.level()));
        for feature in &FEATURES {
            printed.line(format!("{}={}", feature.name, feature.default_level(version)));
        }
        Ok(())
    }
}

impl FeatureDependencies {
    /// Prints the metadata version that each given feature level needs.
    pub(crate) fn print_result(&self, printed: &mut Printed) -> Result<(), Failure> {
        for text in &self.feature {
            let (name, level) = name_and_level(text)?;
            if name == METADATA_VERSION {
                let version = MetadataVersion::from_level(level)
                    .ok_or_else(|| Failure::new(format!("Unknown metadata.version {level}")))?;
                printed.line(format!("{name}={level} ({version}) has no dependencies."));
                continue;
            }
            let feature = Feature::named(name).ok_or_else(|| Failure::new(format!("Unknown feature: {name}")))?;
            if !(0..=feature.maximum).contains(&level) {
                return Err(Failure::new(format!("No feature:{name} with feature level {level}")));
            }
            let needed = feature.needed_version(level);
            // Every cluster has the minimum version, so that is no dependency.
            match needed == MetadataVersion::MINIMUM {
                true => printed.line(format!("{name}={level} has no dependencies.")),
                false => {
                    printed.line(format!("{name}={level} requires:"));
                    printed.line(format!("    {METADATA_VERSION}={} ({needed})", needed.level()));
                }
            }
        }
        Ok(())
    }
}
