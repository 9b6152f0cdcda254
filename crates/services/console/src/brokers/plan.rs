//! Turns a goal into moves with the command line's planner, and checks that moves are safe to start.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use health::finding::{Finding, Severity};
use health::snapshot::{Partition, Snapshot};
use reassignment::placement::{Placement, drained, explain, planner_input, skip_offline, stuck};
use reassignment::plan::{self, Move};
use reassignment::run::{in_progress, spare_leaderless};

use crate::frame::{Error, Form, fmt};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Goal {
    Rebalance,
    Drain(i32),
    Factor(String, NonZeroUsize),
    /// Cancel the reassignments in progress.
    Cancel,
}

impl Goal {
    /// Reads the goal from the form's fields. Without one, it is a rebalance.
    pub(super) fn read(form: &Form) -> Result<Goal, Error> {
        let goal = match form.get("goal") {
            "" | "rebalance" => Ok(Goal::Rebalance),
            "cancel" => Ok(Goal::Cancel),
            "drain" => form.get("broker").parse().map(Goal::Drain).map_err(|_| "A broker's id is a number."),
            "factor" => match form.get("factor").parse() {
                Ok(factor) => Ok(Goal::Factor(form.get("topic").to_owned(), factor)),
                Err(_) => Err("The replication factor must be a positive number."),
            },
            _ => Err("The goal must be rebalance, drain, factor or cancel."),
        };
        goal.map_err(Error::invalid)
    }

    pub(super) fn title(&self) -> String {
        match self {
            Goal::Rebalance => "Rebalance the cluster".to_owned(),
            Goal::Drain(id) => format!("Drain broker {id}"),
            Goal::Factor(topic, factor) => format!("Set the replication factor of {topic} to {factor}"),
            Goal::Cancel => "Cancel all reassignments".to_owned(),
        }
    }

    pub(super) fn topic(&self) -> Option<&str> {
        if let Goal::Factor(topic, _) = self { Some(topic) } else { None }
    }

    /// The moves, and what the operator should know. A move is the reassignment of one partition, and a finding is a
    /// problem with its cause and remedy. An error among the findings rejects the plan, whereas `Err` means that the
    /// goal's broker or topic does not exist. `placement` says where replicas may go.
    pub(super) fn plan(&self, snapshot: &Snapshot, placement: &Placement) -> Result<(Vec<Move>, Vec<Finding>), Error> {
        // The planner sees the cluster as it will be when the reassignments in progress are complete.
        let (brokers, mut partitions) = planner_input(snapshot, placement);
        // The moves start after the reassignments in progress. One that adds a replica on a broker that is down cannot
        // finish, so `stuck` reports it as an error. A cancellation, which ends it, does not return this finding.
        let mut findings = Vec::from_iter(stuck(snapshot));
        let planned = match self {
            Goal::Cancel => {
                // A cancellation is shown as the reverse of each move. `spare_leaderless` removes the moves of
                // partitions without a leader, and returns `Some` if there were any. Its text is for the command line,
                // so the page has its own finding.
                let back =
                    in_progress(snapshot).into_iter().map(|moving| Move { from: moving.to, to: moving.from, ..moving });
                let mut moves = Vec::from_iter(back);
                let spared = spare_leaderless(snapshot, &mut moves).and_then(|_| {
                    Finding::warning("offline", "the moves of partitions without a leader are not cancelled")
                        .cause("their new replicas may have the only records")
                        .remedy("to delete those anyway, run `vltava partitions reassign --cancel TOPIC:PARTITION`")
                        .affecting(
                            snapshot.select(|partition| partition.leader.is_none() && partition.reassignment.is_some()),
                        )
                });
                return Ok((moves, spared.into_iter().chain(snapshot.incompleteness(Severity::Warning)).collect()));
            }
            Goal::Rebalance => {
                // `incompleteness` reports the partitions that the ACLs hide from the user. A rebalance can do without
                // them.
                findings.extend(snapshot.incompleteness(Severity::Warning));
                // `skip_offline` removes the partitions without a leader from `partitions`, and names them in its
                // finding.
                findings.extend(skip_offline(snapshot, plan::Goal::Rebalance, &mut partitions));
                // This warns if running brokers stay empty because the balancer drains them.
                findings.extend(drained(snapshot));
                plan::plan(&brokers, &partitions, plan::Goal::Rebalance)
            }
            Goal::Drain(id) => {
                snapshot.brokers.get(id).ok_or_else(|| Error::not_found(format!("The cluster has no broker {id}.")))?;
                // A drain would leave the hidden partitions on the broker, so they are an error here.
                findings.extend(snapshot.incompleteness(Severity::Error));
                findings.extend(skip_offline(snapshot, plan::Goal::Drain(&[*id]), &mut partitions));
                plan::plan(&brokers, &partitions, plan::Goal::Drain(&[*id]))
            }
            Goal::Factor(topic, factor) => {
                partitions.retain(|partition| *partition.key.topic == **topic);
                partitions.first().ok_or_else(|| Error::not_found(format!("The topic {topic} does not exist.")))?;
                plan::change_factor(&brokers, &partitions, *factor)
            }
        };
        // If the planner fails, `explain` turns its error into findings, and the plan has no moves.
        let moves = planned.map_err(|error| findings.extend(explain(error, &brokers, fmt::bytes))).unwrap_or_default();
        findings.extend(check(snapshot, &moves));
        Ok((moves, findings))
    }
}

/// What makes these moves unsafe now. They may come from an older snapshot.
pub(super) fn check(snapshot: &Snapshot, moves: &[Move]) -> Vec<Finding> {
    let partitions: BTreeMap<_, _> = snapshot.partitions.iter().map(|partition| (&partition.key, partition)).collect();
    // This selects the partitions whose move meets a condition, given their present state. `affecting` returns `None`
    // if it gets no partition. A partition's `target` is its replicas after any reassignment in progress.
    let select = |condition: &dyn Fn(&Move, &Partition) -> bool| -> Vec<_> {
        let selected = moves
            .iter()
            .filter(|moving| partitions.get(&moving.key).is_some_and(|partition| condition(moving, partition)));
        selected.map(|moving| moving.key.clone()).collect()
    };
    let shrinks = |moving: &Move| moving.to.len() < moving.from.len();
    let findings = [
        Finding::error("outdated", "the cluster has changed since the preview")
            .cause("these partitions have other replicas now, or a target broker is down")
            .remedy("preview the plan again")
            .affecting(select(&|planned, now| {
                now.target() != planned.from || !planned.to.iter().all(|id| snapshot.is_alive(*id))
            })),
        Finding::error("under-min-isr", "the factor is below min.insync.replicas")
            .cause("writes with acks=all would be on fewer replicas than the topic requires")
            .remedy("lower the topic's `min.insync.replicas` first")
            .affecting(select(&|planned, now| shrinks(planned) && planned.to.len() < now.min_isr)),
        Finding::error("not-in-isr", "a replica that would stay is not in the ISR")
            .cause("the plan would delete a complete replica and keep an incomplete one")
            .remedy("wait until it is in sync, or exclude its broker")
            .affecting(select(&|planned, now| shrinks(planned) && !planned.to.iter().all(|id| now.isr.contains(id)))),
        Finding::warning("no-spare-replica", "the topic would tolerate no failure")
            .cause("with one replica down, writes with acks=all fail")
            .remedy("keep the factor above `min.insync.replicas`")
            .affecting(select(&|planned, now| shrinks(planned) && planned.to.len() == now.min_isr)),
    ];
    findings.into_iter().flatten().collect()
}
