//! Raises the conditions that follow from the node's state rather than from a failed operation: its logs, its limits
//! and its certificates, and the growth of its disks.
//!
//! A *condition* is a named report for the operator that something has stopped or is at risk. A `Raiser` holds
//! conditions, and its `set` clears those that are not passed again. A *stray* is a directory of records that the
//! broker does not serve.

mod denied_services;
mod disks;
mod internal_topics;
mod limits;
mod logs;
mod losses;
mod passwords;
mod rejections;
mod schemas;
mod transactions;
mod unnamed_state;
mod unserved;

use std::time::Duration;

use conditions::table::logs::LEADER_UNREACHABLE;
use conditions::table::nodes::{
    BALANCER_BLOCKED, CERTIFICATE_EXPIRING, CONTROLLER_UNREACHABLE, GROUP_DENIALS_IGNORED, INCOMPATIBLE_CLIENT,
    LISTENER_CLOSED, TOKEN_KEYS_FAILING, UNRELATED_LOG,
};
use conditions::{Condition, Raiser};
use controller::fitness::UnreachableController;

use self::disks::Disks;
pub(crate) use self::disks::measure_disks;
pub(crate) use self::internal_topics::note_missing_topic;
pub(crate) use self::logs::{logs, strays};
use self::passwords::Passwords;
use self::rejections::RecentRejections;
use self::transactions::OpenTransactions;
use self::unnamed_state::UnnamedState;
use self::unserved::Unserved;
use broker_state::authentication::{Bearer, Ending};
use broker_state::authorization::groups;
use broker_state::node::Node;

/// A survey visits each partition, so it does not run every second.
const INTERVAL: Duration = Duration::from_secs(4);

/// The state of the survey: a periodic inspection of the node's state that raises conditions.
pub(crate) struct Survey {
    due: Duration,
    raiser: Raiser,
    disks: Disks,
    transactions: OpenTransactions,
    rejections: RecentRejections,
    passwords: Passwords,
    unserved: Unserved,
    unnamed_state: UnnamedState,
    /// The directories' count of new strays when they were last listed.
    strays_added: Option<usize>,
}

impl Survey {
    pub(crate) fn new(node: &Node) -> Survey {
        let raiser = node.conditions.raiser();
        Survey {
            due: Duration::ZERO,
            raiser,
            disks: Disks::default(),
            transactions: OpenTransactions::default(),
            rejections: RecentRejections::default(),
            passwords: Passwords::default(),
            unserved: Unserved::default(),
            unnamed_state: UnnamedState::default(),
            strays_added: None,
        }
    }

    /// Runs a survey if the interval has passed, or at once if the node has rejected something new at a limit. It
    /// blocks on disk I/O.
    pub(crate) fn run_if_due(&mut self, node: &Node) {
        let now = node.clock.monotonic();
        let has_new_rejections = self.rejections.add(node.take_rejections(), now);
        if now < self.due && !has_new_rejections {
            return;
        }

        self.due = now + INTERVAL;
        // This clears the conditions of missing internal topics that exist now, or that no client has needed lately.
        internal_topics::clear_ended(node);
        let found = limits::conditions(node).into_iter().chain(certificates(node)).chain(token_keys(node));
        let found = found.chain(closed_listeners(node));
        let found =
            found.chain(broken_links(node)).chain(ignored_group_denials(node)).chain(self.disks.conditions(node));
        let found = found.chain(unreachable_controllers(node)).chain(unrelated_logs(node));
        // The balancer moves replicas between brokers automatically. An obstacle is what has kept it from acting for
        // five minutes.
        let found = found.chain(node.balancer.obstacle().map(|cause| BALANCER_BLOCKED.because(cause)));
        // `passwords` finds clients that still use a rotated SCRAM password, and users with reserved names.
        // `unnamed_state` finds Connect's config and offset topics that are not backed up.
        let found = found.chain(self.passwords.conditions(node)).chain(self.unnamed_state.conditions(node));
        // `unserved` finds requested work, such as a connector, that no process attends to. `denied_services` finds the
        // cluster's own services that lack ACLs.
        let found = found.chain(self.unserved.conditions(node)).chain(denied_services::conditions(node));
        let found = found.chain(incompatible_clients(node));
        // These are the conditions of schema validation, such as failing lookups in the registry.
        let found = found.chain(schemas::conditions(node));
        // `transactions` finds those that stay open for too long. Of two conditions for one limit, the last counts. So
        // the rejections come last, and replace the warning of `limits::conditions` that the limit is near.
        self.raiser.set(found.chain(self.transactions.conditions(node)).chain(self.rejections.conditions(node, now)));

        if node.broker.is_some() {
            // This raises the problems of the broker's logs itself.
            logs(node);
        }
        // `ReservedNames` lets only certificates of the cluster's own CA have the names of its services. The survey's
        // interval also serves to reload that CA's certificate.
        for reserved_names in node.listener_security.iter().filter_map(|security| security.reserved_names()) {
            reserved_names.reload(now);
        }

        // `strays` lists the directories, raises a condition for each stray, and keeps those in `surveyed.strays`. So
        // that an idle node avoids that I/O, it runs only at first, after a stray was added, and while one is reported,
        // which may also be one that `cluster health` has found. `with_metadata` includes the metadata log's directory.
        let added = node.directories.with_metadata().map(|directory| directory.strays_added()).sum();
        if self.strays_added != Some(added) || !node.surveyed.strays.is_empty() {
            // After a failed listing, `None` makes the next survey try again.
            self.strays_added = strays(node).is_some().then_some(added);
        }
    }
}

/// The conditions for brokers that another broker has long failed to reach. The controller moves the leaderships off
/// such a broker. The followers then have nothing to fetch from it and end their own conditions, so these take their
/// place.
fn broken_links(node: &Node) -> Vec<Condition> {
    let condition = |(from, to)| {
        let cause = format!(
            "the address of broker {to} for the other brokers does not respond, so the controller avoids it as a leader"
        );
        let follower = format!("broker {from}");
        LEADER_UNREACHABLE.because(cause).node(to).key(&follower).with("reporter", follower)
    };
    node.detector.lasting_broken_links().into_iter().map(condition).collect()
}

/// The cause names a client's latest rejected request. `vltava clients` lists all of them.
fn incompatible_clients(node: &Node) -> Vec<Condition> {
    let mut found = Vec::new();
    for (client, requests) in node.activity.rejected_requests.recent(node.clock.monotonic()) {
        let Some(latest) = requests.first() else { continue };
        let key = format!("{:?} at {}", client.client_id.as_str(), client.host);
        found.push(INCOMPATIBLE_CLIENT.because(latest.text()).key(key));
    }
    found
}

/// One condition for each running controller whose listener this node, as the active controller, cannot reach.
fn unreachable_controllers(node: &Node) -> Vec<Condition> {
    let condition = |controller: UnreachableController| {
        CONTROLLER_UNREACHABLE.because(controller.error).node(controller.id).with("address", controller.address)
    };
    node.fitness.unreachable_controllers().into_iter().map(condition).collect()
}

/// One condition for each node whose metadata log has another history than this node's.
fn unrelated_logs(node: &Node) -> Vec<Condition> {
    let path = format!("{}/{}-0", node.settings.metadata_log_dir(), types::CLUSTER_METADATA);
    let condition = |(peer, evidence): (_, String)| UNRELATED_LOG.because(evidence).node(peer).with("path", &path);
    node.kraft.unrelated_logs().into_iter().map(condition).collect()
}

/// Whether the node has an identity (`vltava.identity.dir`): a certificate for each of its services. Only the cluster's
/// own certificates can then have the services' names.
fn has_identity(node: &Node) -> bool {
    node.listener_security.iter().any(|security| security.reserved_names().is_some())
}

/// The conditions for ACLs that deny a group of users something, and that a broker does not apply. The groups claim is
/// the field of an OAUTHBEARER token that lists the user's groups. A broker reports itself if its tokens lack that
/// claim, or if no broker has one configured. Apache Kafka and older versions cannot report themselves, so the first
/// broker that applies groups reports those that do not.
fn ignored_group_denials(node: &Node) -> Vec<Condition> {
    let authorization = &node.authorization;
    if node.broker.is_none() || !authorization.has_group_denials() {
        return Vec::new();
    }

    let image = node.cluster.image();
    let first = groups::first_applying(&image);
    let mut found = Vec::new();
    if authorization.claim_usage.is_always_absent() {
        found.push((node.id, "no token that it has accepted since its start had the configured groups claim"));
    }
    if first.is_none() && authorization.groups_claim.is_none() {
        found.push((node.id, "no running broker has a groups claim"));
    }
    if first == Some(node.id) {
        let cause = "it is Apache Kafka or an older Vltava, or it has no groups claim";
        found.extend(groups::ignoring(&image).into_iter().map(|id| (id, cause)));
    }

    found.into_iter().map(|(id, cause)| GROUP_DENIALS_IGNORED.because(cause).key(id.to_string())).collect()
}

/// One condition for each certificate that has expired or will soon, under the first listener that has it.
fn certificates(node: &Node) -> Vec<Condition> {
    let mut endings: Vec<(Ending, Vec<&str>)> = Vec::new();
    for security in node.listener_security.iter() {
        let Some(ending) = security.encryption().and_then(|encryption| encryption.ending(node.clock.now_ms())) else {
            continue;
        };
        match endings.iter_mut().find(|(known, _)| *known == ending) {
            Some((_, listeners)) => listeners.push(security.listener()),
            None => endings.push((ending, vec![security.listener()])),
        }
    }

    let conditions = endings.into_iter().map(|(ending, listeners)| {
        // A CA's certificate is described without the node's name, so that all nodes report one problem.
        let of_ca = ending.issuer.as_ref().map(|name| format!("the certificate of the CA {name}"));
        let certificate = of_ca.unwrap_or_else(|| format!("a certificate of {}", node.conditions.reporter()));
        let condition = CERTIFICATE_EXPIRING.because(ending.describe(&listeners.join(", "))).key(listeners[0]);
        condition.with("certificate", certificate).with("end", &ending.end)
    });
    conditions.collect()
}

/// One condition for each listener that cannot load the CAs with which it must verify its clients.
fn closed_listeners(node: &Node) -> impl Iterator<Item = Condition> {
    node.listener_security.iter().filter_map(|security| {
        let cause = security.encryption()?.why_closed()?;
        Some(LISTENER_CLOSED.because(cause).key(security.listener()))
    })
}

/// One condition for each listener that cannot load its identity provider's signing keys.
fn token_keys(node: &Node) -> impl Iterator<Item = Condition> {
    node.listener_security.iter().filter_map(|security| {
        let failure = security.bearer().and_then(Bearer::keys)?.failure()?;
        Some(TOKEN_KEYS_FAILING.because(failure).key(security.listener()))
    })
}
