//! `vltava quorum repair`: gives a quorum that cannot elect a leader new voters, on the best surviving metadata log.
//!
//! ```text
//!  open: lock the directory, read the logs ─▶ survey: ask every other node ─▶ plan: choose, or refuse ─▶ apply
//! ```
//!
//! Only one stopped controller changes. Its log then has the latest epoch, so it wins the next election among the new
//! voters, and all other nodes fetch from it as from any leader.

mod survey;

use std::path::{Path, PathBuf};
use std::time::Duration;

use config::{Settings, key};
use controller::kraft::{NewEpoch, StoredLog};
use metadata::features::KRAFT_VERSION;
use metadata::image::{ClusterImage, FeatureRange};
use metadata_files::format::controller_endpoints;
use quorum::{Endpoint, Endpoints, EpochEnd, ReplicaKey, UnrelatedLogs, VersionRange, Voter, VoterSet, best_log};
use runtime::{Clock, Disk};
use storage::{DirectoryError, LogDirectory};
use types::{CLUSTER_METADATA, LeaderEpoch, NodeId, Uuid};
use wire::QuorumReplicaReport;

pub use self::survey::{LogSource, Survey, SurveyedLog, Unasked};

/// The new epoch is this far above the highest known one. A node that could not be asked may have seen later
/// elections, and two logs must never have different records in the same epoch.
const EPOCH_GAP: LeaderEpoch = 1_000;

/// What the operator adds to the node's configuration.
#[derive(Clone, Debug)]
pub struct RepairOptions {
    /// Copies of the directories `__cluster_metadata-0` of other nodes.
    pub copies: Vec<(NodeId, PathBuf)>,
    /// The node ids or addresses that need not respond. What only their logs have is given up.
    pub without: Vec<String>,
    /// Further `host:port` of controllers.
    pub controllers: Vec<String>,
    /// How long a node may take to respond.
    pub timeout: Duration,
}

impl Default for RepairOptions {
    fn default() -> RepairOptions {
        let timeout = Duration::from_secs(5);
        RepairOptions { copies: Vec::new(), without: Vec::new(), controllers: Vec::new(), timeout }
    }
}

/// Why the quorum is not repaired.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The node has no controller role.
    #[error("process.roles does not contain controller: run the repair on a controller")]
    NoController,
    /// The node runs.
    #[error("another process uses {}: stop this node first", .0.display())]
    Running(PathBuf),
    /// The metadata directory cannot be opened.
    #[error(transparent)]
    Directory(DirectoryError),
    /// A setting is invalid, or a file cannot be read or written.
    #[error("{0}")]
    Invalid(String),
    /// The quorum works.
    #[error("the quorum has a leader, node {0}, and needs no repair: start this node")]
    HasLeader(NodeId),
    /// These nodes or addresses may have a better log.
    #[error(
        "could not ask {}, which may have later metadata or a leader: start each, or pass a copy of its \
         __cluster_metadata-0 with `--copy ID=DIRECTORY`; if it is retired or its disk is lost for good, pass `--without {}`",
        .0.join(", "),
        .0.join(",")
    )]
    Unasked(Vec<String>),
    /// Another controller has the best log.
    #[error("controller {0} has the best metadata log: start this node, stop that one, and run the repair there")]
    BetterController(NodeId),
    /// A broker has the best log.
    #[error(
        "broker {0} has the best metadata log: stop it, copy its directory __cluster_metadata-0 to this machine, and \
         pass `--copy {0}=DIRECTORY`"
    )]
    BetterBroker(NodeId),
    /// No log has all committed records.
    #[error("{0}: move the wrong one away as docs/reference/node-failures.md describes, and repeat the repair")]
    Unrelated(#[from] UnrelatedLogs),
    /// A controller was formatted with its initial directory id. With others like it, it would begin an empty cluster.
    #[error(
        "controller {0} was formatted as an initial voter, and has no metadata: stop it, empty its metadata \
         directory, format it with `--no-initial-controllers`, start it, and repeat the repair"
    )]
    FormattedAgain(NodeId),
    /// All logs are empty.
    #[error("no node has a metadata log: restore the cluster as docs/how-to/restore.md describes")]
    NoLog,
    /// The other nodes could not reach a new voter.
    #[error("controller {node} would be a voter at {address}, but {reason}; correct its configuration or stop it")]
    WrongAddress {
        /// The controller.
        node: NodeId,
        /// The address that it advertises, or that `controller.quorum.voters` gives it.
        address: String,
        /// What happened to a request there.
        reason: String,
    },
    /// A broker could not read the metadata log of a dynamic quorum.
    #[error(
        "other voters would make the quorum dynamic, which broker {0} does not support (kraft.version=1): start an \
         empty controller for each entry of controller.quorum.voters that is lost, and repeat the repair"
    )]
    OldBroker(NodeId),
    /// Two nodes have one id.
    #[error("two nodes have node.id={0}: stop the one that does not belong to the cluster")]
    DuplicateNode(NodeId),
}

/// What a repair will do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairPlan {
    /// The node whose log is continued.
    pub source: NodeId,
    /// The end of that log.
    pub end: EpochEnd,
    /// The new epoch.
    pub epoch: LeaderEpoch,
    /// The id, directory id and address of each new voter. In a quorum that stays static, the directory ids are zero.
    pub voters: Vec<(NodeId, Uuid, String)>,
    /// The former voters that are not among them.
    pub removed: Vec<NodeId>,
    /// A static quorum becomes dynamic, because its voters change.
    pub becomes_dynamic: bool,
    /// A node has recorded this position as committed, and no log has it any more.
    pub lost: Option<(NodeId, EpochEnd)>,
    /// The directory that gets the replaced files.
    pub kept: PathBuf,
    new_epoch: NewEpoch,
    /// The index of the source in `Repair::logs`.
    log_index: usize,
}

/// The repair of a stopped controller. It holds the lock of the metadata directory.
#[derive(Debug)]
pub struct Repair {
    settings: Settings,
    options: RepairOptions,
    clock: Clock,
    cluster_id: String,
    directory: LogDirectory,
    /// The name of the listener on which controllers reach each other.
    listener: String,
    static_voters: VoterSet,
    /// This node's log, followed by the copies.
    logs: Vec<StoredLog>,
}

impl Repair {
    /// Locks the node's metadata directory, and reads its log and the copies.
    pub fn open(disk: &Disk, settings: Settings, clock: Clock, options: RepairOptions) -> Result<Repair, RepairError> {
        if !settings.is_controller() {
            return Err(RepairError::NoController);
        }
        let listener = settings.listeners().controller_names.first().cloned().unwrap_or_default();
        let static_voters = VoterSet::parse(&settings.get_list(key!("controller.quorum.voters")).join(","), &listener)
            .map_err(|error| RepairError::Invalid(error.to_string()))?;

        let path = Path::new(settings.metadata_log_dir());
        let unusable = |error| match error {
            DirectoryError::Locked(path) => RepairError::Running(path),
            error => RepairError::Directory(error),
        };
        let cluster_id = LogDirectory::identity(disk, path).map_err(unusable)?;
        let cluster_id = cluster_id.ok_or_else(|| unusable(DirectoryError::Unformatted(path.to_owned())))?;
        let directory =
            LogDirectory::open(disk, path, &cluster_id, settings.node_id(), clock.clone()).map_err(unusable)?;

        let own = path.join(format!("{CLUSTER_METADATA}-0"));
        let mut logs = vec![StoredLog::read(disk, &own, settings.node_id()).map_err(RepairError::Invalid)?];
        for (node, path) in &options.copies {
            let copy = StoredLog::read(disk, path, *node).map_err(RepairError::Invalid)?;
            // A wrong path must not pass as a node that has nothing.
            if copy.outline.end.end_offset == 0 {
                let path = path.display();
                return Err(RepairError::Invalid(format!(
                    "{path} has no metadata records: name the copy of the directory __cluster_metadata-0 itself"
                )));
            }
            logs.push(copy);
        }
        Ok(Repair { settings, options, clock, cluster_id, directory, listener, static_voters, logs })
    }

    /// Chooses the log and the voters. Fails if the repair is not needed, or could lose what a surviving disk has.
    pub fn plan(&self, survey: &Survey) -> Result<RepairPlan, RepairError> {
        // The survey lists the logs on this machine first, so they win against equal ones. The comparison comes before
        // the search for a leader, because a node that was formatted by mistake leads a cluster of its own.
        let outlines: Vec<_> = survey.logs.iter().map(|log| log.outline.clone()).collect();
        let log_index = best_log(&outlines)?;
        if let Some(leader) = survey.leader() {
            return Err(RepairError::HasLeader(leader));
        }
        self.check_best_log(survey, log_index)?;
        let source = &self.logs[log_index];

        let node_id = self.settings.node_id();
        let controllers: Vec<_> = survey.reports().into_iter().filter(|report| report.is_controller).collect();
        if let Some(report) = controllers.iter().find(|report| is_empty_initial_voter(report)) {
            return Err(RepairError::FormattedAgain(report.node_id));
        }
        let own = voter(node_id, self.directory.voter_id(), controller_endpoints(&self.settings));
        let voters = VoterSet::new(controllers.iter().map(|report| reported_voter(report)).chain([own]));
        let voters = voters.map_err(|error| match error {
            quorum::InvalidVoters::Duplicate(id) => RepairError::DuplicateNode(id),
            error => RepairError::Invalid(error.to_string()),
        })?;
        let is_static = source.voters.is_none() && voters.ids().eq(self.static_voters.ids());
        let becomes_dynamic = source.voters.is_none() && !is_static;
        if becomes_dynamic && let Some(broker) = needs_static_quorum(&source.image) {
            return Err(RepairError::OldBroker(broker));
        }
        let voters = if is_static { self.static_voters.clone() } else { voters };
        for voter in voters.iter() {
            survey.check_address(voter.key.id, &self.address_of(&voter.endpoints), voter.key.id == node_id)?;
        }

        let stored_epochs = self.logs.iter().map(|log| log.epoch);
        let known_epochs = stored_epochs.chain(survey.reports().into_iter().map(|report| report.epoch));
        let epoch = known_epochs.max().unwrap_or(0).checked_add(EPOCH_GAP);
        let epoch = epoch.ok_or_else(|| RepairError::Invalid("the quorum has used up its epochs".to_owned()))?;

        let former_voters = source.voters.as_ref().unwrap_or(&self.static_voters);
        let losses = self.logs.iter().filter_map(|log| Some((log.outline.node_id, log.lost?)));
        let describe = |voter: &Voter| (voter.key.id, voter.key.directory_or_zero(), self.address_of(&voter.endpoints));
        let new_epoch = NewEpoch { epoch, node_id, voters: voters.clone(), is_static };
        Ok(RepairPlan {
            source: source.outline.node_id,
            end: source.outline.end,
            epoch,
            voters: voters.iter().map(describe).collect(),
            removed: former_voters.ids().filter(|&id| voters.get(id).is_none()).collect(),
            becomes_dynamic,
            lost: losses.filter(|(_, lost)| !source.outline.contains(*lost)).max_by_key(|(_, lost)| *lost),
            kept: new_epoch.kept_directory(&self.logs[0].path),
            new_epoch,
            log_index,
        })
    }

    /// Writes the new epoch, and releases the directory.
    pub fn apply(self, plan: &RepairPlan) -> Result<(), RepairError> {
        let source = &self.logs[plan.log_index];
        plan.new_epoch.write(&self.directory, source, self.clock.now_ms()).map_err(RepairError::Invalid)
    }

    /// Fails unless the best log is on this machine, and no node that may have a better one is unaccounted for.
    fn check_best_log(&self, survey: &Survey, index: usize) -> Result<(), RepairError> {
        let best = &survey.logs[index];
        if index >= self.logs.len() {
            let id = best.outline.node_id;
            let is_controller = survey.controllers.contains(&id);
            return Err(if is_controller { RepairError::BetterController(id) } else { RepairError::BetterBroker(id) });
        }

        let unasked: Vec<String> = survey.unasked.iter().map(|node| node.name.clone()).collect();
        if unasked.iter().any(|name| !self.options.without.contains(name)) {
            return Err(RepairError::Unasked(unasked));
        }
        if best.outline.end.end_offset == 0 {
            return Err(RepairError::NoLog);
        }
        Ok(())
    }

    /// `host:port` of a controller; empty if it lacks the quorum's listener.
    fn address_of(&self, endpoints: &Endpoints) -> String {
        endpoints.of(&self.listener).map(Endpoint::address).unwrap_or_default()
    }
}

fn voter(id: NodeId, directory_id: Uuid, endpoints: Endpoints) -> Voter {
    Voter { key: ReplicaKey::new(id, directory_id), endpoints, kraft_version: VersionRange::SUPPORTED }
}

/// A registered broker that does not support a dynamic quorum, as Apache Kafka before 3.9 does not.
fn needs_static_quorum(image: &ClusterImage) -> Option<NodeId> {
    let is_dynamic = |range: &FeatureRange| range.name == KRAFT_VERSION && range.contains(1);
    image.brokers().values().find(|broker| !broker.features.iter().any(is_dynamic)).map(|broker| broker.id)
}

fn is_empty_initial_voter(report: &QuorumReplicaReport) -> bool {
    let is_listed = report.voters.iter().any(|voter| voter.directory_id == report.directory_id);
    is_listed && report.logs.first().is_some_and(|own| own.end_offset == 0)
}

fn reported_voter(report: &QuorumReplicaReport) -> Voter {
    let endpoints = report.endpoints.iter().map(|it| Endpoint::new(&it.name, &it.host, it.port));
    voter(report.node_id, report.directory_id, Endpoints::new(endpoints))
}
