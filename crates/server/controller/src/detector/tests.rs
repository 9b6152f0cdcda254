//! Detectors that exchange probes directly, with node 0 as the active controller.

use std::time::Duration;

use runtime::Random;
use state_machine::{Machine, Now};
use types::NodeId;

use super::machine::{Detector, Input, Output, View};

const INTERVAL: Duration = Duration::from_millis(100);

struct Nodes {
    detectors: Vec<Detector>,
    now: Duration,
    controller: (NodeId, i32),
    /// A node whose serving threads do not run.
    blocked: Option<NodeId>,
    /// The pairs of a suspecting node and its suspect.
    suspicions: Vec<(NodeId, NodeId)>,
    probes: usize,
}

impl Nodes {
    fn new(count: NodeId) -> Nodes {
        let detectors = (0..count).map(|id| Detector::new(id, true, INTERVAL)).collect();
        let mut nodes =
            Nodes { detectors, now: Duration::ZERO, controller: (0, 1), blocked: None, suspicions: vec![], probes: 0 };
        nodes.run(3, |_| true, |_, _| true);
        nodes
    }

    fn step(&mut self, id: NodeId, input: Input) {
        let mut out = Vec::new();
        self.detectors[id as usize].step(Now { monotonic: self.now, wall_ms: 0 }, input, &mut out);
        self.suspicions.extend(out.into_iter().filter_map(|output| match output {
            Output::ControllerLost(other, _) => Some((id, other)),
            Output::Fence(hint) => Some((id, hint.broker_id)),
            Output::Lease { .. } => None,
        }));
    }

    fn run(&mut self, ticks: u64, runs: impl Fn(NodeId) -> bool, reaches: impl Fn(NodeId, NodeId) -> bool) {
        let ids = 0..self.detectors.len() as NodeId;
        let brokers = ids.clone().map(|id| (id, 0)).collect();
        let view = View { controller: Some(self.controller), voters: 3, brokers, ..View::default() };
        for _ in 0..ticks {
            self.now += INTERVAL;
            for id in ids.clone().filter(|&id| runs(id)) {
                let (view, blocked) = (View { is_active: id == self.controller.0, ..view.clone() }, self.blocked);
                self.step(id, Input::Tick { view, is_blocked: blocked == Some(id) });
                for target in self.detectors[id as usize].targets() {
                    self.probes += 1;
                    if runs(target.node) && reaches(id, target.node) && blocked != Some(target.node) {
                        self.step(target.node, Input::Probed(target.role, self.detectors[id as usize].request(target)));
                        let response = self.detectors[target.node as usize].response(id);
                        self.step(id, Input::Responded { target, sent: self.now, response });
                    }
                }
            }
        }
    }
}

#[test]
fn only_a_node_that_is_silent_for_the_timeout_is_suspected() {
    for seed in 0..200 {
        let random = Random::seeded(seed);
        let below = |limit: u64| random.next_u64() % limit;
        let count = 3 + below(6);
        let mut nodes = Nodes::new(count as NodeId);
        for _ in 0..5 {
            let (victim, is_long) = (below(count) as NodeId, below(2) == 0);
            nodes.run(if is_long { 9 + below(20) } else { below(6) }, |id| id != victim, |_, _| true);
            let suspicions = std::mem::take(&mut nodes.suspicions);
            assert!(suspicions.iter().all(|it| it.1 == victim), "seed {seed}: {suspicions:?}");
            assert_eq!(suspicions.is_empty(), !is_long, "seed {seed}");
            nodes.run(6, |_| true, |_, _| true);
            assert_eq!(nodes.suspicions, [], "seed {seed}: the node that was paused suspects no peer");
        }
    }
}

#[test]
fn controller_fences_no_broker_without_a_witness() {
    let mut nodes = Nodes::new(4);
    nodes.run(40, |_| true, |from, to| from + to != 1);
    nodes.run(40, |_| true, |from, to| from != 0 && to != 0);
    assert!(nodes.suspicions.iter().all(|it| it.1 == 0), "{:?}", nodes.suspicions);
}

#[test]
fn node_whose_serving_threads_wait_for_a_disk_is_not_suspected() {
    let mut nodes = Nodes::new(3);
    for blocked in [Some(0), None, Some(1), None] {
        nodes.blocked = blocked;
        nodes.run(20, |_| true, |_, _| true);
    }
    assert_eq!(nodes.suspicions, []);
}

#[test]
fn controller_that_was_replaced_for_silence_gets_twice_the_timeout() {
    let mut nodes = Nodes::new(3);
    nodes.run(9, |id| id != 0, |_, _| true);
    nodes.controller = (1, 2);
    nodes.run(1, |id| id != 0, |_, _| true);
    assert_eq!(std::mem::take(&mut nodes.suspicions), [(1, 0), (2, 0), (1, 0)], "the successor fences it at once");
    nodes.controller = (0, 3);
    nodes.run(10, |_| true, |_, _| true);
    nodes.run(14, |id| id != 0, |_, _| true);
    assert_eq!(nodes.suspicions, []);
    nodes.run(3, |id| id != 0, |_, _| true);
    assert_eq!(nodes.suspicions, [(1, 0), (2, 0)]);
}

#[test]
fn large_cluster_sends_one_probe_per_node_and_interval() {
    let mut nodes = Nodes::new(60);
    nodes.probes = 0;
    nodes.run(10, |_| true, |_, _| true);
    assert_eq!(std::mem::take(&mut nodes.probes), 10 * 59);
    nodes.run(10, |id| id != 59, |_, _| true);
    assert!(nodes.probes <= 10 * (58 + 3));
    assert_eq!(nodes.suspicions, [(0, 59)]);
}

#[test]
fn ticks_align_to_the_wall_clock_and_are_never_further_apart_than_the_interval() {
    let mut detector = Detector::new(0, true, INTERVAL);
    for wall_ms in (-300..300).chain([i64::MIN, 1_798_000_000_042]) {
        let tick = Input::Tick { view: View::default(), is_blocked: false };
        detector.step(Now { monotonic: INTERVAL, wall_ms }, tick, &mut Vec::new());
        let wait = (detector.deadline().unwrap() - INTERVAL).as_millis() as i64;
        assert!((1..=100).contains(&wait) && (wall_ms + wait) % 100 == 0, "{wait} ms after {wall_ms}");
    }
}
