//! Reports which voters a node without a quorum is waiting for, and fails a start that a wrong setting makes
//! impossible.

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use controller::kraft::Contact;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The first report comes after an ordinary election would be over.
const FIRST_REPORT: Duration = Duration::from_secs(3);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// Logs what a starting node is waiting for. Returns only if the node cannot join its quorum, with the cause and the
/// remedy. The caller runs this beside the join, and drops it when the join ends.
pub(super) async fn watch(node: &Node) -> String {
    let mut next_report = tasks::now() + FIRST_REPORT;
    loop {
        tasks::sleep(CHECK_INTERVAL).await;
        // A contact is the result of the last request to a voter or a bootstrap server.
        let contacts = node.kraft.contacts();
        // This holds if the node is the active controller, or if that has not failed to respond to its last request.
        let has_leader = node.kraft.reaches_controller();
        if !has_leader && is_rejected_by_quorum(node, &contacts) {
            return format!(
                "cannot join the controller quorum: {}",
                list(contacts.iter().filter(|contact| contact.is_misconfigured()))
            );
        }

        if tasks::now() < next_report {
            continue;
        }
        next_report = tasks::now() + REPORT_INTERVAL;
        if has_leader {
            tracing::info!(
                log_end = node.kraft.status().report().log_end,
                "waiting to catch up with the metadata log and to register"
            );
        } else if contacts.is_empty() {
            tracing::warn!(
                "waiting for the controller quorum, but no voter is known: set controller.quorum.bootstrap.servers, or \
                 format this node with --standalone or --initial-controllers"
            );
        } else {
            warn_of_stall(node);
        }
    }
}

/// Warns while a node that has started cannot reach an active controller.
pub(super) async fn warn_without_quorum(node: Arc<Node>) {
    loop {
        tasks::sleep(REPORT_INTERVAL).await;
        // An ordinary election is over by the second check.
        if !node.kraft.reaches_controller() {
            tasks::sleep(FIRST_REPORT).await;
            if !node.kraft.reaches_controller() {
                warn_of_stall(&node);
            }
        }
    }
}

fn warn_of_stall(node: &Node) {
    // A node that has just lost its leader has only the failed request to show.
    let reasons = node.kraft.stall().unwrap_or_else(|| list(node.kraft.contacts().iter()));
    tracing::warn!(
        "waiting for the controller quorum, which needs a majority of its voters: {reasons}. `vltava quorum describe` \
         shows all controllers. If no majority can return with its logs and addresses, run `vltava quorum repair` \
         (docs/how-to/repair-the-quorum.md)"
    );
}

/// Whether this node is rejected by all bootstrap servers, or by at least half of the voters.
fn is_rejected_by_quorum(node: &Node, contacts: &[Contact]) -> bool {
    // A contact is misconfigured if its error lasts until an operator changes a setting.
    let misconfigured = contacts.iter().filter(|contact| contact.is_misconfigured());
    // A bootstrap server has a negative id.
    let (as_voters, as_servers) = misconfigured.partition::<Vec<_>, _>(|contact| contact.id >= 0);
    let voters = node.kraft.status().report().voters;
    let servers = node.settings.get_list("controller.quorum.bootstrap.servers").len();
    // Without bootstrap servers, the static voters serve as such.
    let servers = if servers == 0 { voters } else { servers };
    (voters > 0 && as_voters.len() * 2 >= voters) || (servers > 0 && as_servers.len() >= servers)
}

fn list<'a>(contacts: impl Iterator<Item = &'a Contact>) -> String {
    contacts.map(Contact::to_string).collect::<Vec<_>>().join("; ")
}
