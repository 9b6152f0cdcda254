//! The simulation's actors: clients that write, an admin client that changes the voters, and the fault injector.

use quorum::message::{AddVoterRequest, RemoveVoterRequest, Request};
use quorum::{Input, Quorum, SnapshotInfo};
use types::NodeId;

use crate::simulation::disk::{Batch, SNAPSHOT_BYTES};
use crate::simulation::plan::Plan;
use crate::simulation::world::{ADMINISTRATOR, Event, World};

impl World {
    /// Appends client records on a random node that acts as leader.
    pub fn client(&mut self) {
        if self.clients {
            let leaders = self.leaders();
            if let Some(id) = self.random.pick(&leaders) {
                let epoch = self.quorum(id).and_then(Quorum::append_epoch).expect("it leads");
                let count = self.random.between(1, 4);
                let data: Vec<u64> = (1..=count).map(|number| self.last_number + number).collect();
                self.last_number += count;
                let disk = self.disks.get_mut(&id).expect("a disk");
                disk.append(Batch { base_offset: disk.end_offset(), epoch, control: Vec::new(), data, written_at: 0 });
                let end_offset = disk.end_offset();
                if !self.unrelated.contains(&id) {
                    self.checker.appended(id, disk);
                }
                self.step(id, Input::Appended { epoch, end_offset });
            }
        }

        let pause = self.random.between(10, 120);
        self.schedule(pause, Event::Client);
    }

    /// The nodes that currently accept appends.
    pub fn leaders(&self) -> Vec<NodeId> {
        let leads = |id: &NodeId| self.quorum(*id).is_some_and(|quorum| quorum.append_epoch().is_some());
        self.nodes.keys().copied().filter(leads).filter(|id| !self.is_blocked(*id)).collect()
    }

    pub fn nemesis(&mut self) {
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        let victim = self.random.pick(&all).expect("a node");
        match self.random.between(0, 4) {
            0 | 1 if self.plan.crashes => self.crash(victim),
            2 if self.plan.partitions => self.isolate(victim),
            3 if self.plan.partitions => {
                let blocked = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
                let pairs: Vec<(NodeId, NodeId)> = blocked.filter(|(from, to)| from != to).collect();
                for pair in pairs {
                    if self.random.chance(30) {
                        self.blocked.insert(pair);
                    }
                }
            }
            _ => {}
        }

        if self.plan.false_hints {
            self.false_hints();
        }

        let heal = self.random.between(200, 4_000);
        let next = self.random.between(200, 1_800);
        if self.plan.partitions {
            self.schedule(heal, Event::Heal);
        }
        self.schedule(next, Event::Nemesis);
    }

    /// Sends `LeaderLost` to random nodes, even if the leader is healthy. Some hints name an earlier epoch.
    fn false_hints(&mut self) {
        let percent = self.random.pick(&[0, 30, 100]).unwrap_or(0);
        for id in self.ids() {
            let known = self.quorum(id).and_then(|quorum| Some((quorum.epoch(), quorum.leader_id()?)));
            if let Some((epoch, leader_id)) = known.filter(|_| self.random.chance(percent)) {
                let epoch = epoch - i32::from(self.random.chance(20));
                self.step(id, Input::LeaderLost { epoch, leader_id });
            }
        }
    }

    /// Reports a refused connection to `node` as `LeaderLost`. The state machine ignores the hint unless `peer` is its
    /// leader.
    pub fn on_connection_refused(&mut self, node: NodeId, peer: NodeId) {
        if let Some(epoch) = self.quorum(node).map(Quorum::epoch).filter(|_| self.plan.true_hints) {
            self.step(node, Input::LeaderLost { epoch, leader_id: peer });
        }
    }

    /// Partitions the node from all others, in both directions.
    pub fn isolate(&mut self, id: NodeId) {
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.blocked.insert((id, other));
            self.blocked.insert((other, id));
        }
    }

    /// Sends a random AddRaftVoter or RemoveRaftVoter request to a leader.
    pub fn administrator(&mut self) {
        let leaders = self.leaders();
        if let Some(leader) = self.random.pick(&leaders).filter(|_| self.plan.changes_voters) {
            let voter_set = self.quorum(leader).expect("it leads").voters().clone();
            let voters: Vec<NodeId> = voter_set.ids().collect();
            let outside: Vec<NodeId> = self.nodes.keys().copied().filter(|id| !voters.contains(id)).collect();
            let request = if self.random.chance(50) && voters.len() > 1 {
                let voter = self.random.pick(&voters).and_then(|id| voter_set.get(id));
                voter.map(|voter| Request::RemoveVoter(RemoveVoterRequest { cluster_id: None, voter: voter.key }))
            } else {
                self.random.pick(&outside).map(|id| {
                    // The operator passes the node's own file.
                    let options = self.plan.options(id, &self.hosts, &self.disks[&id]);
                    Request::AddVoter(AddVoterRequest {
                        cluster_id: None,
                        voter: options.local,
                        endpoints: options.endpoints,
                        ack_when_committed: true,
                        timeout_ms: 1_000,
                    })
                })
            };
            if let Some(request) = request {
                self.deliver_request(ADMINISTRATOR, 0, 0, leader, leader, request, None);
            }
        }

        let pause = self.random.between(300, 1_500);
        self.schedule(pause, Event::Administrator);
    }

    /// Lets a node write a snapshot of its committed records, and delete them from its log.
    pub fn take_snapshot(&mut self, id: NodeId) {
        let point = self.quorum(id).and_then(|quorum| quorum.snapshot_point(quorum.high_watermark()?));
        let Some(point) = point else { return };
        let disk = self.disks.get_mut(&id).expect("a disk");
        disk.snapshot = Some(point.id);
        disk.synced_end = disk.synced_end.max(point.id.end_offset);
        self.step(id, Input::SnapshotStored(SnapshotInfo { id: point.id, size_bytes: SNAPSHOT_BYTES }));
        self.step(id, Input::LogStartAdvanced { start_offset: point.id.end_offset });
    }

    /// Heals all partitions and stops injecting faults.
    pub fn stop_faults(&mut self) {
        self.blocked.clear();
        self.freeze_faults();
    }

    /// Stops injecting faults and changing the voters. The partitions stay.
    pub fn freeze_faults(&mut self) {
        self.plan = Plan {
            loss_percent: 0,
            repeat_percent: 0,
            crashes: false,
            partitions: false,
            false_hints: false,
            changes_voters: false,
            ..self.plan.clone()
        };
    }

    /// Stops the client writes.
    pub fn stop_clients(&mut self) {
        self.clients = false;
    }
}
