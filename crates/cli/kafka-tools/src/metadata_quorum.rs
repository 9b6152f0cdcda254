//! `kafka-metadata-quorum`.

use clap::{Args, Parser, Subcommand};
use client_commands::quorum::leader_end;
use client_commands::quorum::voters::controller;
use runtime::Clock;
use terminal::config_file::client_properties;
use terminal::exit::Failure;
use terminal::pairs::{Pairs, value};
use types::Uuid;
use vltava_client::config::is_known_key;
use vltava_client::{Admin, QuorumDescription, QuorumReplica};

use super::arguments::EitherBootstrap;
use super::printed::Printed;

/// Describe the controller quorum and change its voters.
#[derive(Debug, Parser)]
pub(crate) struct MetadataQuorum {
    #[command(flatten)]
    bootstrap: EitherBootstrap,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(Describe),
    AddController(AddController),
    RemoveController(RemoveController),
}

/// Describe the quorum.
#[derive(Debug, Args)]
struct Describe {
    /// Show a summary of the quorum status.
    #[arg(long)]
    status: bool,
    /// Show the replication progress of each replica.
    #[arg(long)]
    replication: bool,
    /// With --replication: show times relative to now.
    #[arg(long)]
    human_readable: bool,
}

/// Add the controller whose configuration file is given with --command-config.
#[derive(Debug, Args)]
struct AddController {
    /// Show what would be done without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// Remove a controller.
#[derive(Debug, Args)]
struct RemoveController {
    /// The controller's id.
    #[arg(long, short = 'i', value_name = "ID")]
    controller_id: i32,
    /// The id of the controller's metadata directory.
    #[arg(long, short = 'd', value_name = "ID")]
    controller_directory_id: Uuid,
    /// Also remove the controller's registration.
    #[arg(long)]
    unregister: bool,
    /// Show what would be done without changing anything.
    #[arg(long)]
    dry_run: bool,
}

impl MetadataQuorum {
    /// Runs the subcommand, and returns its output for the caller to print. A dry run does not connect to the cluster.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let mut printed = Printed::new();
        match self.verb {
            Verb::Describe(verb) => {
                let admin = self.bootstrap.connect()?.admin()?;
                verb.run(&admin, &mut printed).await?;
            }
            Verb::AddController(verb) => verb.run(&self.bootstrap, &mut printed).await?,
            Verb::RemoveController(verb) => {
                let id = verb.controller_id;
                let directory = verb.controller_directory_id;
                if !verb.dry_run {
                    self.bootstrap.connect()?.admin()?.remove_raft_voter(id, directory).await?;
                }
                let prefix = if verb.dry_run { "DRY RUN of removing " } else { "Removed " };
                printed.line(format!("{prefix}KRaft controller {id} with directory id {directory}"));
                // A controller's registration is a record in the cluster's metadata, and stays when it leaves the voter
                // set.
                if verb.unregister && verb.dry_run {
                    printed.line(format!("DRY RUN of unregistering KRaft controller {id}"));
                } else if verb.unregister {
                    let admin = self.bootstrap.connect()?.admin()?;
                    let context =
                        format!("the voter is removed, but `kafka-cluster unregister-controller --id {id}` failed");
                    super::cluster::unregister_controller(&admin, id).await.map_err(|error| error.about(context))?;
                    printed.line(format!("Unregistered KRaft controller {id}"));
                }
            }
        }
        Ok(printed)
    }
}

impl Describe {
    async fn run(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let usage_error = match (self.status, self.replication) {
            (true, true) => "Only one of --status or --replication should be specified with describe sub-command",
            (false, false) => "One of --status or --replication must be specified with describe sub-command",
            (true, false) if self.human_readable => {
                "The option --human-readable is only supported along with --replication"
            }
            _ => "",
        };
        if !usage_error.is_empty() {
            return Err(Failure::new(usage_error));
        }

        let quorum = admin.describe_quorum().await?;
        let include_fenced = false;
        match self.status {
            true => status(&admin.describe_cluster(include_fenced).await?.cluster_id, &quorum, printed),
            false => self.replication(&quorum, printed),
        }
        Ok(())
    }

    /// Prints a row for each replica of the metadata log: the leader, its followers, and then the observers. An unknown
    /// offset or time is shown as -1.
    fn replication(&self, quorum: &QuorumDescription, printed: &mut Printed) {
        let end = leader_end(quorum).unwrap_or_default();
        let now_ms = Clock::system().now_ms();
        let time = |ms: Option<i64>| match ms {
            None => "-1".to_owned(),
            Some(ms) if self.human_readable => format!("{} ms ago", (now_ms - ms).max(0)),
            Some(ms) => ms.to_string(),
        };
        let is_leader = |replica: &&QuorumReplica| replica.id == quorum.leader;
        let leaders = quorum.voters.iter().filter(is_leader).map(|voter| (voter, "Leader"));
        let followers = quorum.voters.iter().filter(|voter| !is_leader(voter)).map(|voter| (voter, "Follower"));
        let observers = quorum.observers.iter().map(|observer| (observer, "Observer"));
        let rows = leaders.chain(followers).chain(observers).map(|(replica, status)| {
            let log_end = replica.log_end_offset.unwrap_or(-1);
            vec![
                replica.id.to_string(),
                replica.directory_id.to_string(),
                log_end.to_string(),
                (end - log_end).to_string(),
                time(replica.last_fetch_ms),
                time(replica.last_caught_up_ms),
                status.to_owned(),
            ]
        });
        let header =
            ["NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status"];
        printed.table(&header, &rows.collect::<Vec<_>>());
    }
}

/// Prints the quorum's summary. The lags are those of the voter with the shortest log.
fn status(cluster_id: &str, quorum: &QuorumDescription, printed: &mut Printed) {
    let end = leader_end(quorum).unwrap_or_default();
    let leader = quorum.voters.iter().find(|voter| voter.id == quorum.leader);
    let slowest = quorum.voters.iter().min_by_key(|voter| voter.log_end_offset);
    let lag = slowest.map_or(0, |slowest| end - slowest.log_end_offset.unwrap_or_default());
    let caught_up = |replica: Option<&QuorumReplica>| replica?.last_caught_up_ms;
    // If the leader itself has the shortest log, no follower is behind. An unknown lag is -1.
    let lag_ms = match slowest.map(|slowest| slowest.id) == leader.map(|leader| leader.id) {
        true => 0,
        false => caught_up(leader).zip(caught_up(slowest)).map_or(-1, |(leader, slowest)| leader - slowest),
    };
    printed.line(format!("ClusterId:              {cluster_id}"));
    printed.line(format!("LeaderId:               {}", quorum.leader));
    printed.line(format!("LeaderEpoch:            {}", quorum.leader_epoch));
    printed.line(format!("HighWatermark:          {}", quorum.high_watermark));
    printed.line(format!("MaxFollowerLag:         {lag}"));
    printed.line(format!("MaxFollowerLagTimeMs:   {lag_ms}"));
    printed.line(format!("CurrentVoters:          {}", replicas(quorum, &quorum.voters)));
    printed.line(format!("CurrentObservers:       {}", replicas(quorum, &quorum.observers)));
}

/// The replicas as the JSON array that Kafka's tool prints.
fn replicas(quorum: &QuorumDescription, replicas: &[QuorumReplica]) -> String {
    let objects = replicas.iter().map(|replica| {
        let directory = match replica.directory_id {
            // The zero id means that the replica's directory is unknown.
            Uuid::ZERO => String::new(),
            id => format!(", \"directoryId\": \"{id}\""),
        };
        let listeners = quorum.nodes.iter().find(|node| node.id == replica.id).map(|node| node.listeners.as_slice());
        let listeners = listeners.unwrap_or_default().iter();
        let endpoints: Vec<String> =
            listeners.map(|(name, host, port)| format!("\"{}\"", endpoint(name, host, *port))).collect();
        let endpoints = match endpoints.is_empty() {
            true => String::new(),
            false => format!(", \"endpoints\": [{}]", endpoints.join(", ")),
        };
        format!("{{\"id\": {}{directory}{endpoints}}}", replica.id)
    });
    format!("[{}]", objects.collect::<Vec<_>>().join(", "))
}

/// A listener as `NAME://HOST:PORT`. An IPv6 address gets brackets.
fn endpoint(name: &str, host: &str, port: u16) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    format!("{name}://{host}:{port}")
}

impl AddController {
    /// Adds the controller as a voter. Its id, directory id and endpoints come from its configuration file.
    async fn run(&self, bootstrap: &EitherBootstrap, printed: &mut Printed) -> Result<(), Failure> {
        let file = bootstrap.config().ok_or_else(|| {
            Failure::new(
                "You must supply the configuration file of the controller you are adding when using add-controller.",
            )
        })?;
        let (id, directory, endpoints) = controller(file)?;
        if !self.dry_run {
            let mut connect = bootstrap.connect()?;
            // The file is the controller's and not a client's, so the connection takes only its security settings.
            connect.command_config = None;
            // `setting` has the keys that `-X` would give.
            connect.setting = security_settings(client_properties(file)?);
            connect.admin()?.add_raft_voter(id, directory, &endpoints).await?;
        }
        let prefix = if self.dry_run { "DRY RUN of adding" } else { "Added" };
        let endpoints: Vec<String> =
            endpoints.iter().map(|listener| endpoint(&listener.name, &listener.host, listener.port)).collect();
        printed.line(format!(
            "{prefix} controller {id} with directory id {directory} and endpoints: {}",
            endpoints.join(", ")
        ));
        Ok(())
    }
}

/// The controller's file also holds the command's credentials, if it sets `security.protocol`. Its other keys are not a
/// client's.
fn security_settings(mut pairs: Pairs) -> Pairs {
    let is_secured =
        value(&pairs, "security.protocol").is_some_and(|protocol| !protocol.eq_ignore_ascii_case("PLAINTEXT"));
    let is_about_security =
        |key: &str| key == "security.protocol" || key.starts_with("sasl.") || key.starts_with("ssl.");
    pairs.retain(|(key, _)| is_secured && is_about_security(key) && is_known_key(key));
    pairs
}
