//! `vltava format`: what `kafka-storage format` does, with its flags.

use std::path::PathBuf;
use std::process::ExitCode;

use broker::{DirectoryUse, Formatted};
use clap::Args;
use config::Warning;
use runtime::{Clock, Disk};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::{config_file, pairs};

/// Format empty log directories for a cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties --standalone
  vltava format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties --ignore-formatted
  vltava format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties --standalone \\
    --add-scram 'SCRAM-SHA-512=[name=admin,password-file=admin.password]'")]
pub struct Format {
    #[command(flatten)]
    how: How,
    /// Print the result as one JSON document.
    #[arg(long)]
    json: bool,
}

/// Format empty log directories for a cluster.
#[derive(Debug, Args)]
pub struct How {
    /// The cluster id. It must be unique to this cluster and the same on all of its nodes.
    #[arg(short = 't', long = "cluster-id", value_name = "CLUSTER_ID")]
    cluster_id: String,
    /// Apache Kafka's server.properties.
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    config: PathBuf,
    /// Skip directories that are already formatted.
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Make this node the only initial voter; more controllers can join later.
    #[arg(short = 's', long, conflicts_with_all = ["initial_controllers", "no_initial_controllers"])]
    standalone: bool,
    /// The initial voters: `id@host:port:directory-id`, separated by commas.
    #[arg(short = 'I', long, value_name = "VOTERS", conflicts_with = "no_initial_controllers")]
    initial_controllers: Option<String>,
    /// Format without initial voters: this node discovers the quorum when it starts.
    #[arg(short = 'N', long)]
    no_initial_controllers: bool,
    /// The initial metadata version, such as 4.3 or 4.3-IV0.
    #[arg(short = 'r', long, value_name = "VERSION")]
    release_version: Option<String>,
    /// The initial level of a feature.
    #[arg(short = 'f', long = "feature", value_name = "FEATURE=LEVEL")]
    features: Vec<String>,
    /// An initial SCRAM credential: `SCRAM-SHA-512=[name=admin,password-file=FILE]`, or `password=${env:NAME}`.
    #[arg(short = 'S', long, value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
}

impl Format {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let cluster = self.how.cluster_id.clone();
        let formatted = self.how.run()?;
        let version = formatted.bootstrap.metadata_version.name();

        let mut report = Report::new();
        if formatted.directories.is_empty() {
            report.line("all log directories are already formatted");
        }
        let mut directories = Vec::new();
        for (path, purpose) in &formatted.directories {
            // A directory for metadata can hold topics too. That of a voter also has the quorum's members in its
            // metadata log.
            let purpose = match purpose {
                DirectoryUse::Data => "data",
                DirectoryUse::Metadata => "metadata",
                DirectoryUse::Voter => "metadata of a voter",
            };
            report.line(format!("{}: formatted for cluster {cluster} ({purpose})", path.display()));
            directories.push(json!({ "path": path.display().to_string(), "use": purpose }));
        }

        report.set("cluster_id", cluster);
        report.set("metadata_version", version);
        report.set("directories", Value::Array(directories));
        Ok(report.print(self.json)?)
    }
}

impl How {
    /// Formats the directories, and returns which were formatted.
    pub fn run(self) -> Result<Formatted, Failure> {
        // The empty list means that no `KEY=VALUE` pairs override the file.
        let (settings, warnings) = config_file::load(Some(&self.config), &[])?;
        // A doubtful value is valid and in force, but probably not what the operator meant. Other warnings are not
        // printed.
        let doubts = warnings.iter().filter(|warning| matches!(warning, Warning::Doubtful { .. }));
        for warning in doubts {
            terminal::warn(&warning.to_string());
        }

        // `pairs::ask` reads the file or the environment variable that holds a password.
        let parse_credential = |text: &String| {
            broker::scram_user(text, &pairs::ask).map_err(|reason| Failure::new(format!("--add-scram: {reason}")))
        };
        let format = broker::Format {
            cluster_id: self.cluster_id,
            ignore_formatted: self.ignore_formatted,
            standalone: self.standalone,
            initial_controllers: self.initial_controllers,
            no_initial_controllers: self.no_initial_controllers,
            release_version: self.release_version,
            features: self.features,
            scram: self.add_scram.iter().map(parse_credential).collect::<Result<_, _>>()?,
        };
        let formatted = format.run(&Disk::os(), &settings, &Clock::system())?;

        // A standalone voter never joins the controllers that the configuration names, so there could be two quorums.
        // `directories` has only those that this run has formatted, and `Voter` marks a metadata log that was given its
        // initial voters.
        let is_new_voter = formatted.directories.iter().any(|(_, purpose)| *purpose == DirectoryUse::Voter);
        if format.standalone && is_new_voter && broker::names_other_controllers(&settings) {
            terminal::warn(
                "--standalone starts a new quorum with this node as its only voter, but \
                 controller.quorum.bootstrap.servers names other nodes. This is correct only for the first controller \
                 of a new cluster. To join an existing cluster, empty the log directories and format them with \
                 --no-initial-controllers",
            );
        }
        Ok(formatted)
    }
}
