//! Which nodes respond, and whether the quorum has a leader, for the commands that describe nodes.
//!
//! Without a quorum, a broker's metadata stays as it was, and lists dead nodes as active. The remedies of its conditions
//! assume a quorum too. So a description takes both from here, where they are judged as in `cluster health`.

use std::time::Duration;

use conditions::finding::Finding;
use conditions::{Active, Listing};
use types::NodeId;
use vltava_client::{Admin, AdminError};

use crate::snapshot::{Liveness, Snapshot, read_brokers};
use crate::{Style, problems, voters};

/// The timeout of the DescribeQuorum request. It is longer than an election takes.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
const EFFECT_REMEDY: &str = "restore the quorum first, and then check with `vltava cluster health`";

/// The brokers, as this client finds them.
#[derive(Debug)]
pub struct Nodes(Snapshot);

impl Nodes {
    /// Connects to each unfenced broker.
    pub async fn read(admin: &Admin, style: Style) -> Result<Nodes, AdminError> {
        read_brokers(admin, style).await.map(Nodes)
    }

    /// The unfenced brokers that do not respond.
    pub fn unreachable(&self) -> Vec<NodeId> {
        let brokers = self.0.brokers.iter();
        brokers.filter(|(_, broker)| matches!(broker.liveness, Liveness::Unreachable(_))).map(|(id, _)| *id).collect()
    }

    /// The finding `no-quorum`, if the quorum does not respond.
    pub async fn lost_quorum(&self, admin: &Admin, style: Style) -> Option<Finding> {
        let error = admin.within(QUORUM_TIMEOUT.min(admin.timeout())).describe_quorum().await.err()?;
        self.explain(admin, &error, style).await
    }

    /// The finding `no-quorum` for a DescribeQuorum request that has failed with `error`. `None` if the request was
    /// rejected, because that shows nothing about the quorum.
    pub async fn explain(&self, admin: &Admin, error: &AdminError, style: Style) -> Option<Finding> {
        if matches!(error, AdminError::Refused { .. }) {
            return None;
        }
        Some(voters::with_stopped_voters(admin, &self.0, voters::no_quorum(error, style)).await)
    }
}

/// Replaces the remedies of the conditions that follow from the lost quorum, because they could contradict the remedy
/// of `no_quorum`. A condition is a problem that a node raises about itself, and a finding is what a health check
/// prints.
pub fn defer_to_quorum(no_quorum: &Finding, conditions: &mut [Active]) {
    let mut findings = vec![no_quorum.clone()];
    // Conditions with the same name and problem become one finding, which keeps them in its field `conditions`.
    findings.extend(crate::conditions::findings(Listing { conditions: conditions.to_vec(), ..Listing::default() }));
    // `group` arranges the findings into causes and their effects, by index. Index 0 is `no_quorum`.
    let effects =
        problems::group(&findings).into_iter().filter(|problem| problem.cause == 0).flat_map(|problem| problem.effects);
    let effects: Vec<&Active> = effects.flat_map(|index| &findings[index].conditions).collect();

    for active in conditions.iter_mut().filter(|active| effects.contains(&&**active)) {
        active.remedy = EFFECT_REMEDY.to_owned();
        active.command = "vltava cluster health".to_owned();
    }
}

#[cfg(test)]
mod tests {
    use conditions::table::{logs, nodes};

    use super::*;

    #[test]
    fn nothing_advises_a_format_while_the_quorum_is_lost() {
        let raised = [logs::LEADER_UNREACHABLE.because("a cause").node(1), nodes::FULL_DISK.because("a cause")];
        let before = raised.map(|condition| condition.describe("broker 3", Some(3), 1));
        assert!(before[0].remedy.contains("format"));

        let mut after = before.clone();
        defer_to_quorum(&Finding::error("no-quorum", "").nodes([1, 2]), &mut after);
        assert_eq!([&*after[0].remedy, &*after[1].remedy], [EFFECT_REMEDY, &*before[1].remedy]);
    }
}
