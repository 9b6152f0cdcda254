//! Asks all other nodes for their metadata logs, with the credentials of the node that is repaired.
//!
//! The addresses come from the node's configuration, from the logs on this machine, and from the responses. A node
//! counts by the id in its response, wherever that came from, because any of these addresses may be out of date.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use config::key;
use metadata_files::format::controller_endpoints;
use quorum::{Endpoint, Endpoints, LogOutline, VoterSet};
use replica_manager::peers::{Role, client_config};
use types::NodeId;
use vltava_client::{AdminError, NoReplicaReport, ReplicaAddress, describe_replicas};
use wire::QuorumReplicaReport;

use super::{Repair, RepairError, reported_voter};

/// Each round asks the addresses that the previous one has found.
const MAX_ROUNDS: usize = 8;

type Response = Result<QuorumReplicaReport, NoReplicaReport>;

/// Where a log was seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogSource {
    /// In a directory on this machine.
    Directory(PathBuf),
    /// The node has responded at this address.
    Node(String),
    /// The node has just tried to fetch from this controller.
    FetchFrom(NodeId),
}

/// A node's metadata log.
#[derive(Clone, Debug)]
pub struct SurveyedLog {
    /// Its positions.
    pub outline: LogOutline,
    /// Where they come from.
    pub source: LogSource,
}

/// A node whose log is unknown.
#[derive(Clone, Debug)]
pub struct Unasked {
    /// Its node id or, if that is unknown too, its address.
    pub name: String,
    /// What happened at each of its addresses.
    pub reason: String,
}

/// What is known of the nodes' metadata logs.
#[derive(Debug, Default)]
pub struct Survey {
    /// The logs on this machine in the order of `Repair::logs`, and then the others.
    pub logs: Vec<SurveyedLog>,
    /// The nodes that may have a log, and have not described it.
    pub unasked: Vec<Unasked>,
    /// The nodes that are or were controllers.
    pub(super) controllers: BTreeSet<NodeId>,
    /// The nodes that may have a log, with their possible addresses.
    nodes: BTreeMap<NodeId, BTreeSet<ReplicaAddress>>,
    responses: BTreeMap<ReplicaAddress, Response>,
}

impl Repair {
    /// Asks every node that the configuration, a log or another node names.
    pub async fn survey(&self) -> Survey {
        let mut survey = self.known_nodes();
        let servers = self.settings.get_list(key!("controller.quorum.bootstrap.servers"));
        let servers: BTreeSet<_> =
            servers.iter().chain(&self.options.controllers).cloned().map(ReplicaAddress::Controller).collect();

        for _ in 0..MAX_ROUNDS {
            let addresses = survey.nodes.values().flatten().chain(&servers);
            let new: BTreeSet<_> = addresses.filter(|address| !survey.responses.contains_key(address)).collect();
            if new.is_empty() {
                break;
            }
            for (address, response) in self.ask(new).await {
                if let Ok(report) = &response {
                    survey.add_nodes_of(report, self.address_of(&reported_voter(report).endpoints));
                }
                survey.responses.insert(address, response);
            }
        }

        let stored = self.logs.iter().map(|log| (log.outline.clone(), LogSource::Directory(log.path.clone())));
        survey.logs.extend(stored.map(|(outline, source)| SurveyedLog { outline, source }));
        survey.add_reported_logs();
        survey.add_unasked(&servers);
        survey
    }

    /// The nodes in the configuration and in the logs on this machine.
    fn known_nodes(&self) -> Survey {
        let mut survey = Survey::default();
        survey.add_controller(self.settings.node_id(), self.address_of(&controller_endpoints(&self.settings)));
        let mut add_voters = |voters: &VoterSet| {
            for voter in voters.iter() {
                survey.add_controller(voter.key.id, self.address_of(&voter.endpoints));
            }
        };
        add_voters(&self.static_voters);
        self.logs.iter().filter_map(|log| log.voters.as_ref()).for_each(add_voters);

        let broker_listener = &self.settings.listeners().inter_broker_name;
        for log in &self.logs {
            for (&id, controller) in log.image.controllers().iter() {
                let address = address_on(&self.listener, &controller.endpoints);
                survey.add_controller(id, address.unwrap_or_default());
            }
            for (&id, broker) in log.image.brokers().iter() {
                let address = address_on(broker_listener, &broker.endpoints).map(ReplicaAddress::Broker);
                survey.nodes.entry(id).or_default().extend(address);
            }
        }
        survey
    }

    async fn ask(&self, addresses: BTreeSet<&ReplicaAddress>) -> Vec<(ReplicaAddress, Response)> {
        let to_controllers = client_config(&self.settings, Role::Controller);
        // The file of a node that is only a controller may have no settings for the brokers' listener.
        let to_brokers = client_config(&self.settings, Role::Broker);
        let mut results = Vec::new();
        let mut requests = Vec::new();
        for address in addresses {
            match if matches!(address, ReplicaAddress::Broker(_)) { &to_brokers } else { &to_controllers } {
                Ok(config) => requests.push((address.clone(), config)),
                Err(reason) => results.push((address.clone(), Err(AdminError::Invalid(reason.clone()).into()))),
            }
        }

        let of_this_cluster = |report: QuorumReplicaReport| match *report.cluster_id == *self.cluster_id {
            true => Ok(report),
            false => Err(AdminError::Invalid(format!("it belongs to the cluster {}", report.cluster_id)).into()),
        };
        let responses = describe_replicas(&requests, self.options.timeout).await;
        let responses = responses.into_iter().map(|response| response.and_then(of_this_cluster));
        results.extend(requests.into_iter().map(|(address, _)| address).zip(responses));
        results
    }
}

/// `host:port` of a registered node on one of its listeners.
fn address_on(listener: &str, endpoints: &[metadata::image::Endpoint]) -> Option<String> {
    let endpoints = Endpoints::new(endpoints.iter().map(|it| Endpoint::new(&it.listener, &it.host, it.port)));
    endpoints.of(listener).map(Endpoint::address)
}

impl Survey {
    /// One report of each responding node. Two nodes with one id have two.
    pub(super) fn reports(&self) -> Vec<&QuorumReplicaReport> {
        let reports = self.responses.values().flatten().map(|report| ((report.node_id, report.directory_id), report));
        reports.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// A leader that any node has, or is.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.responses.values().find_map(|response| match response {
            Ok(report) => Some(report.leader_id).filter(|&id| id != types::NO_NODE),
            Err(NoReplicaReport::Unsupported { leader }) => *leader,
            Err(_) => None,
        })
    }

    /// Fails unless `node` has responded at this address. For the stopped node, no other must have.
    pub(super) fn check_address(&self, node: NodeId, address: &str, is_stopped: bool) -> Result<(), RepairError> {
        let reason = match self.responses.get(&ReplicaAddress::Controller(address.to_owned())) {
            Some(Ok(report)) if report.node_id == node => return Ok(()),
            Some(Ok(report)) => format!("node {} responds there", report.node_id),
            Some(Err(_)) if is_stopped => return Ok(()),
            Some(Err(error)) => format!("it does not respond there: {error}"),
            None => "it has no such listener".to_owned(),
        };
        Err(RepairError::WrongAddress { node, address: address.to_owned(), reason })
    }

    fn add_controller(&mut self, id: NodeId, address: String) {
        self.controllers.insert(id);
        let address = Some(address).filter(|address| !address.is_empty());
        self.nodes.entry(id).or_default().extend(address.map(ReplicaAddress::Controller));
    }

    /// Adds a report's sender, which advertises `own_address`, and its voters.
    fn add_nodes_of(&mut self, report: &QuorumReplicaReport, own_address: String) {
        if report.is_controller {
            self.add_controller(report.node_id, own_address);
        }
        for voter in &report.voters {
            self.add_controller(voter.node_id, voter.address.to_string());
        }
    }

    /// Adds the logs of the responding nodes, and then those of the brokers that only they have heard.
    fn add_reported_logs(&mut self) {
        let mut logs = BTreeMap::new();
        for (address, report) in self.responses.iter().filter_map(|(address, it)| Some((address, it.as_ref().ok()?))) {
            let own = report.logs.first().map(|log| (log.into(), LogSource::Node(address.as_str().to_owned())));
            logs.extend(own.map(|own| (report.node_id, own)));
        }
        for report in self.responses.values().flatten() {
            // A controller that cannot be asked would not become a voter, which needs the operator's consent.
            for log in report.logs.iter().skip(1).filter(|log| !self.controllers.contains(&log.node_id)) {
                logs.entry(log.node_id).or_insert((log.into(), LogSource::FetchFrom(report.node_id)));
            }
        }
        // Of equal logs the first is chosen, and a controller's needs no copying.
        let logs = logs.into_values().map(|(outline, source)| SurveyedLog { outline, source });
        let (of_controllers, of_brokers): (Vec<_>, Vec<_>) =
            logs.partition(|log| self.controllers.contains(&log.outline.node_id));
        self.logs.extend(of_controllers.into_iter().chain(of_brokers));
    }

    /// Lists the nodes without a log, and the bootstrap servers that have not responded and are no known node.
    fn add_unasked(&mut self, servers: &BTreeSet<ReplicaAddress>) {
        let outcome = |address: &ReplicaAddress| match self.responses.get(address) {
            Some(Ok(report)) => format!("node {} responds at {}", report.node_id, address.as_str()),
            Some(Err(error)) if error.to_string().contains(address.as_str()) => error.to_string(),
            Some(Err(error)) => format!("{}: {error}", address.as_str()),
            None => format!("{} was not tried", address.as_str()),
        };

        let mut unasked = Vec::new();
        for (id, addresses) in &self.nodes {
            if self.logs.iter().all(|log| log.outline.node_id != *id) {
                let outcomes: Vec<String> = addresses.iter().map(outcome).collect();
                let reason = if outcomes.is_empty() { "no address is known".to_owned() } else { outcomes.join("; ") };
                unasked.push(Unasked { name: id.to_string(), reason });
            }
        }
        for server in servers {
            let has_failed = self.responses.get(server).is_none_or(Result::is_err);
            if has_failed && self.nodes.values().all(|addresses| !addresses.contains(server)) {
                unasked.push(Unasked { name: server.as_str().to_owned(), reason: outcome(server) });
            }
        }
        self.unasked = unasked;
    }
}
