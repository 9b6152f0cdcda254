//! `vltava features describe|upgrade|downgrade|disable`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use metadata::MetadataVersion;
use metadata::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash};
use terminal::parse;
use tokio::time::{Instant, sleep};
use vltava_client::{Admin, Each, Execution, FeatureUpdate, Features as ClusterFeatures, UpgradeType};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Only the message tells this rejection from the permanent ones with the code INVALID_UPDATE_VERSION.
const VOTER_UNKNOWN: &str = "a voter has not reported";

/// Manage the cluster's feature levels.
#[derive(Debug, Args)]
pub struct Features {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(Describe),
    Upgrade(Upgrade),
    Downgrade(Downgrade),
    Disable(Disable),
}

/// Show the finalized and supported levels of each feature.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava features describe")]
struct Describe {
    /// Query this node.
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
}

/// Upgrade features to a level.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava features upgrade metadata.version=4.3
  vltava features upgrade eligible.leader.replicas.version=1 --validate-only")]
struct Upgrade {
    #[command(flatten)]
    change: Change,
}

/// Downgrade features to a level.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava features downgrade metadata.version=4.2
  vltava features downgrade metadata.version=4.0 --unsafe       metadata may be lost")]
struct Downgrade {
    #[command(flatten)]
    change: Change,
    /// Allow the change even if it loses metadata.
    #[arg(long = "unsafe")]
    is_unsafe: bool,
}

/// Disable features.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava features disable share.version")]
struct Disable {
    /// Names of features.
    #[arg(required = true, value_name = "FEATURE")]
    features: Vec<String>,
    /// Allow the change even if it loses metadata.
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    /// Validate the request without applying it.
    #[arg(long)]
    validate_only: bool,
}

#[derive(Debug, Args)]
struct Change {
    /// Features and their levels; the level of metadata.version may be a name such as 4.3-IV0.
    #[arg(required = true, value_name = "FEATURE=LEVEL", value_parser = feature_level)]
    levels: Vec<(String, i16)>,
    /// Validate the request without applying it.
    #[arg(long)]
    validate_only: bool,
}

impl Features {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Features { connect, verb } = self;
        connect.run(async |admin| match verb {
            Verb::Describe(verb) => verb.run(&admin).await,
            Verb::Upgrade(Upgrade { change }) => {
                update(&admin, change.levels, UpgradeType::Upgrade, change.validate_only).await
            }
            Verb::Downgrade(Downgrade { change, is_unsafe }) => {
                update(&admin, change.levels, downgrade(is_unsafe), change.validate_only).await
            }
            Verb::Disable(verb) => {
                // Level 0 turns a feature off.
                let off = verb.features.into_iter().map(|name| (name, 0)).collect();
                update(&admin, off, downgrade(verb.is_unsafe), verb.validate_only).await
            }
        })
    }
}

fn downgrade(is_unsafe: bool) -> UpgradeType {
    if is_unsafe { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade }
}

/// `FEATURE=LEVEL`.
fn feature_level(text: &str) -> Result<(String, i16), String> {
    let (name, level) = parse::pair(text)?;
    let by_name = || (name == METADATA_VERSION).then(|| metadata_level(&level)).flatten();
    match level.parse().ok().filter(|level| *level >= 0).or_else(by_name) {
        Some(level) => Ok((name, level)),
        None => Err(format!("'{level}' is not a valid level of {name}: expected a number")),
    }
}

/// The level of a metadata version by its name.
pub(crate) fn metadata_level(name: &str) -> Option<i16> {
    MetadataVersion::from_name(name).map(MetadataVersion::level)
}

/// How a level of a feature is shown: that of metadata.version by its name.
pub fn level_text(feature: &str, level: i16) -> String {
    let version = (feature == METADATA_VERSION).then(|| MetadataVersion::from_level(level)).flatten();
    version.map_or_else(|| level.to_string(), |version| version.name().to_owned())
}

/// Every feature that is supported or finalized.
pub(crate) fn names(features: &ClusterFeatures) -> BTreeSet<&str> {
    features.supported.keys().chain(features.finalized.keys()).map(String::as_str).collect()
}

impl Describe {
    /// Lists each feature's finalized level, which is off if it has none, and the levels that the queried node
    /// supports.
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let features = admin.describe_features(self.node).await?;
        let mut report = Report::new();
        let mut table = Table::new(&["FEATURE", "LEVEL", "LOWEST", "HIGHEST"]);
        let mut rows = Vec::new();
        for name in names(&features) {
            let level = features.finalized.get(name).copied();
            let supported = features.supported.get(name);
            table.row([
                name.to_owned(),
                level.map_or_else(|| "off".to_owned(), |level| level_text(name, level)),
                dash(supported.map(|range| level_text(name, *range.start()))),
                dash(supported.map(|range| level_text(name, *range.end()))),
            ]);
            rows.push(json!({
                "name": name, "level": level.unwrap_or(0),
                "lowest": supported.map(|range| *range.start()), "highest": supported.map(|range| *range.end()),
            }));
        }
        report.table(&table, "no features");
        report.set("features", Value::Array(rows));
        report.set("epoch", features.finalized_epoch);
        Ok(report)
    }
}

/// Sets the features to these levels, of which 0 disables a feature. The report has each success twice: as a line of
/// the text output, and as a row of the JSON output.
async fn update(
    admin: &Admin,
    levels: Vec<(String, i16)>,
    upgrade_type: UpgradeType,
    validate_only: bool,
) -> Result<Report, Failure> {
    // An unknown name gets only a warning, because the cluster may be newer than this program.
    let known: Vec<_> = FEATURES.iter().map(|feature| feature.name).chain([METADATA_VERSION]).collect();
    for (name, _) in levels.iter() {
        parse::warn_of_unknown("feature", &known, name);
    }

    let execution = if validate_only { Execution::ValidateOnly } else { Execution::Apply };
    let updates: BTreeMap<String, FeatureUpdate> =
        levels.into_iter().map(|(name, level)| (name, FeatureUpdate { level, upgrade_type })).collect();
    let mut report = Report::new();
    let mut rows = Vec::new();

    for (name, outcome) in update_when_voters_are_known(admin, &updates, execution).await {
        // The response names only the requested features, so the default is only a safeguard.
        let level = updates.get(&name).map_or(0, |update| update.level);
        let description = match (validate_only, level) {
            (true, 0) => "could be disabled".to_owned(),
            (true, level) => format!("could be set to {}", level_text(&name, level)),
            (false, 0) => "off".to_owned(),
            (false, level) => level_text(&name, level),
        };
        match outcome {
            Ok(()) => {
                report.line(format!("{name}: {description}"));
                rows.push(json!({ "name": name, "level": level, "updated": !validate_only }));
            }
            Err(error) => report.fail("feature", name, &error),
        }
    }
    report.set("features", Value::Array(rows));
    Ok(report)
}

/// Repeats the request until the timeout while the leader has not heard from every voter. Voters report themselves to a
/// new leader only after some seconds, and an upgrade of `kraft.version` needs these reports.
async fn update_when_voters_are_known(
    admin: &Admin,
    updates: &BTreeMap<String, FeatureUpdate>,
    execution: Execution,
) -> Each<String, ()> {
    let began = Instant::now();
    loop {
        let results = admin.update_features(updates.clone(), execution).await;
        let error = results.get(KRAFT_VERSION).and_then(|result| result.as_ref().err());
        let Some(error) = error.filter(|error| error.to_string().contains(VOTER_UNKNOWN)) else { return results };
        if began.elapsed() >= admin.timeout() {
            return results;
        }
        if began.elapsed() >= terminal::waiting::SILENCE {
            terminal::waiting::report(&error.to_string());
        }
        sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_versions_have_names() {
        let (name, level) = feature_level("metadata.version=4.3-IV0").expect("known");
        assert_eq!((name.as_str(), level_text("metadata.version", level)), ("metadata.version", "4.3-IV0".to_owned()));
        assert_eq!(feature_level("share.version=1"), Ok(("share.version".to_owned(), 1)));
        assert!(feature_level("share.version=new").is_err());
    }
}
