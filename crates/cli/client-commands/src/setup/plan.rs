//! Decides what `deploy` does to each node, from what the hosts report. It does no I/O.
//!
//! An empty log directory can be a disk that is not mounted. If a majority of such nodes were formatted, they would
//! start an empty cluster under the old id. So once any node has run, only a new broker or a node that the operator
//! names is formatted, and only after the quorum has responded.

use super::install::{DiskState, State};

/// What is known about one node.
#[derive(Clone, Debug)]
pub(super) struct Facts<'a> {
    /// What its host has reported.
    pub(super) state: &'a State,
    pub(super) is_controller: bool,
    /// The workstation, where the operator runs `deploy`, has a marker file which records that it has started this
    /// node.
    pub(super) is_marked_started: bool,
    /// `--replace` names it.
    pub(super) is_replaced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// It runs. It may need a restart.
    Keep,
    /// It is stopped, and its disk is formatted already.
    Start,
    /// Format it as a part of a new cluster, before any node starts.
    Found,
    /// Format it once the quorum responds, unless the cluster knows its id.
    Join,
    /// Format it once the quorum responds.
    Replace,
}

/// Why a node cannot be deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// This log directory is empty, although the node may have had data.
    EmptyDisk(String),
    /// The whole reason.
    Unusable(String),
}

/// Returns one result for each node, in the same order. `has_markers` is true if the workstation has a marker file for
/// any node, even one that is not in `nodes`.
pub(super) fn decide(nodes: &[Facts<'_>], has_markers: bool) -> Vec<Result<Action, Obstacle>> {
    // The host's `has_run` is also true after a restore has formatted the disk, and if a formatted disk is gone.
    let has_run = |node: &Facts<'_>| node.is_marked_started || node.state.has_run || node.state.is_running;
    let has_cluster_run = has_markers || nodes.iter().any(has_run);

    let action = |node: &Facts<'_>| match &node.state.disk {
        // The disk belongs to another cluster or node.
        DiskState::Foreign(reason) => Err(Obstacle::Unusable(reason.clone())),
        // This precedes `Unusable`, so that a node that runs with one failed disk of several is not an obstacle:
        // `deploy` must still be able to install its renewed certificates.
        _ if node.state.is_running => Ok(Action::Keep),
        DiskState::Unusable(reason) => Err(Obstacle::Unusable(reason.clone())),
        DiskState::Formatted => Ok(Action::Start),
        DiskState::Empty(_) if !has_cluster_run => Ok(Action::Found),
        DiskState::Empty(_) if node.is_replaced => Ok(Action::Replace),
        // All controllers are formatted before the cluster's first start. So a controller with an empty directory is
        // not a new node: its disk is lost or not mounted.
        DiskState::Empty(directory) if has_run(node) || node.is_controller => {
            Err(Obstacle::EmptyDisk(directory.clone()))
        }
        DiskState::Empty(_) => Ok(Action::Join),
    };
    nodes.iter().map(action).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every combination of facts for two nodes.
    #[test]
    fn no_disk_is_formatted_that_a_cluster_may_need() {
        let disks = [
            DiskState::Formatted,
            DiskState::Empty(String::new()),
            DiskState::Unusable(String::new()),
            DiskState::Foreign(String::new()),
        ];
        let mut states = Vec::new();
        for disk in disks {
            for bits in 0..4 {
                let disk = disk.clone();
                states.push(State { disk, is_running: bits & 1 != 0, has_run: bits & 2 != 0, ..State::default() });
            }
        }
        let mut all = Vec::new();
        for state in &states {
            for bits in 0..8 {
                let [is_controller, is_marked_started, is_replaced] = [1, 2, 4].map(|bit| bits & bit != 0);
                all.push(Facts { state, is_controller, is_marked_started, is_replaced });
            }
        }

        let may_have_data = |node: &Facts<'_>| node.is_marked_started || node.state.has_run || node.state.is_running;
        for (node, other) in all.iter().flat_map(|node| all.iter().map(move |other| (node, other))) {
            for has_markers in [false, true] {
                let is_new_cluster = !has_markers && !may_have_data(node) && !may_have_data(other);
                let is_empty = matches!(node.state.disk, DiskState::Empty(_)) && !node.state.is_running;
                let is_allowed = match decide(&[node.clone(), other.clone()], has_markers)[0] {
                    Ok(Action::Found) => is_empty && is_new_cluster,
                    Ok(Action::Join) => is_empty && !may_have_data(node) && !node.is_controller,
                    Ok(Action::Replace) => is_empty && node.is_replaced,
                    Ok(Action::Start) => node.state.disk == DiskState::Formatted,
                    Ok(Action::Keep) => node.state.is_running,
                    Err(_) => !(is_empty && (is_new_cluster || node.is_replaced)),
                };
                assert!(is_allowed, "{node:?} beside {other:?}, markers: {has_markers}");
            }
        }
    }
}
