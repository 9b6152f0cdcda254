//! Restores and failovers at seeded moments, with seeded ends of the topics.
//!
//! The rule: either the results and the stores equal those of an undisturbed run, or the rollback is rejected for a
//! cause that the run has brought about.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::task::LocalSet;
use vltava_client::{AdminConfig, IsolationLevel, TopicPartition};

use super::process::{Dice, Process};
use super::workload::{self, OUTPUTS};
use super::{Admin, MACHINES, Simulation};
use crate::codec::Str;
use crate::runtime::Guarantee;
use crate::runtime::instance::Instance;
use crate::runtime::rollback::{self, Outcome};
use crate::runtime::topics;
use crate::task::Origin;

const RECORDS: usize = 240;

impl Simulation {
    async fn kill_all(&mut self) {
        for running in self.machines.iter().flat_map(|machine| &machine.running) {
            running.process.crash_after(0);
        }
        self.tick().await;
    }

    /// Rolls back as an instance would that is killed right afterwards. Also returns whether it has written anything.
    async fn roll_back(&self) -> (Outcome, bool) {
        let mut config = self.config.clone();
        config.consumer.client.client_id = "rollback".into();
        config.producer.client = config.consumer.client.clone();
        Process::start(&self.world, &config.consumer.client);
        let admin = Admin::new(AdminConfig::new(config.consumer.client.clone())).unwrap();
        let instance = Instance::new("app".into(), String::new(), self.plan.clone(), config, self.clock.clone());
        instance.origin.get_or_init(|| self.origin.clone().unwrap());
        instance.compaction_lags.lock().clone_from(&self.compaction_lags);
        let partitions = Vec::from_iter(self.world.cluster.lock().logs.keys().cloned());
        let before = topics::ranges(&admin, partitions.clone()).await.unwrap();
        let outcome = rollback::run(&instance).await.unwrap();
        (outcome, topics::ranges(&admin, partitions).await.unwrap() != before)
    }

    fn compacted_changelogs(&self) -> Vec<TopicPartition> {
        let is_compacted = |name: &str| {
            let topic = self.plan.topics.iter().find(|topic| *topic.name == *name);
            topic.and_then(|topic| topic.configs.get("cleanup.policy")).is_some_and(|policy| policy.contains("compact"))
        };
        self.world.cluster.lock().logs.keys().filter(|partition| is_compacted(&partition.topic)).cloned().collect()
    }

    fn change_cluster(&mut self) {
        let moves = self.origin.as_ref().map_or(0, |origin| origin.moves + 1);
        self.origin = Some(Origin { cluster_id: format!("cluster-{moves}"), loss_id: String::new(), moves });
    }
}

/// Returns how the run has ended.
async fn simulate(seed: u64) -> &'static str {
    let dice = Dice::new(seed);
    let topology = workload::topology();
    let input = workload::input(&dice, RECORDS);
    let expected = workload::expected(&topology, &input);
    let mut simulation = Simulation::new(topology.plan().unwrap(), Guarantee::ExactlyOnce, dice.clone());

    let compacts = seed % 3 == 1;
    let purges = seed % 8 == 7;
    // With a compaction lag, the cleaner runs only before the backup.
    let has_lag = seed % 6 == 3;
    let changelogs = simulation.compacted_changelogs();
    if has_lag {
        simulation
            .compaction_lags
            .extend(simulation.plan.topics.iter().map(|topic| (topic.name.to_string(), Some(3_600_000))));
    }
    if !purges {
        simulation.config.purge_interval = Duration::from_mins(1);
    }

    simulation.change_cluster();
    simulation.recover().await;
    let mut input = input.into_iter();
    let mut feed = async |simulation: &mut Simulation, count: usize| {
        for record in input.by_ref().take(count) {
            simulation.world.cluster.lock().append(&[record], None).unwrap();
            if dice.below(100) == 0 {
                simulation.inject_fault();
            }
            simulation.tick().await;
        }
    };

    for _ in 0..2 {
        feed(&mut simulation, 10 + dice.below(50)).await;
        if has_lag {
            for changelog in changelogs.iter() {
                simulation.world.cluster.lock().compact(changelog);
            }
            feed(&mut simulation, 30).await;
        }
        let backup = simulation.world.cluster.lock().back_up();
        feed(&mut simulation, dice.below(60)).await;
        simulation.kill_all().await;
        simulation.world.cluster.lock().fail_over(backup, &OUTPUTS);
        simulation.change_cluster();
        if compacts {
            simulation.world.cluster.lock().compact(&changelogs[dice.below(changelogs.len())]);
        }

        // The cluster must write markers meanwhile.
        let world = simulation.world.clone();
        let ticks = tokio::task::spawn_local(async move {
            loop {
                tokio::time::sleep(super::TICK).await;
                world.cluster.lock().tick();
            }
        });

        let backup = simulation.world.cluster.lock().back_up();
        match simulation.roll_back().await {
            (Outcome::Done, _) => {}
            (Outcome::Impossible(cause), false) if compacts && cause.contains("compact") => return "compacted",
            (Outcome::Impossible(cause), false) if has_lag && cause.contains("compacted after the commit") => {
                return "idle";
            }
            (Outcome::Impossible(cause), false) if purges && cause.contains("repartition") => return "purged",
            (Outcome::Impossible(cause), false) if cause.contains("beyond the offsets of its writer") => return "early",
            other => panic!("{other:?}"),
        }
        ticks.abort();
        // The new cluster fails too, with the offsets from before the rollback. Several threads then roll back at once.
        if !compacts && dice.below(2) == 0 {
            simulation.world.cluster.lock().fail_over(backup, &OUTPUTS);
            simulation.change_cluster();
        }
        for index in 0..MACHINES.len() {
            simulation.start(index);
        }
        simulation.recover().await;
    }

    feed(&mut simulation, RECORDS).await;
    simulation.recover().await;
    workload::check_exactly_once(&simulation.world.cluster.lock(), &expected);
    let counts =
        expected[0].iter().filter_map(|(key, all)| Some((key.strip_prefix("word ")?.to_owned(), all.len() as i64)));
    assert_eq!(simulation.stored_words(), BTreeMap::from_iter(counts), "the stores");
    match (compacts, has_lag) {
        (true, _) => "continued after compaction",
        (_, true) => "continued with a compaction lag",
        _ => "continued",
    }
}

#[allow(clippy::disallowed_methods, reason = "the environment selects a seed")]
fn run_all(seeds: Range<u64>, wanted: &[&str]) {
    let run = |seed| {
        println!("seed {seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        LocalSet::new().block_on(&runtime, simulate(seed))
    };
    if let Ok(seed) = std::env::var("VLTAVA_SEED") {
        return println!("{}", run(seed.parse().unwrap()));
    }
    let endings: Vec<_> = seeds.map(run).collect();
    println!("{endings:?}");
    assert!(wanted.iter().all(|ending| endings.contains(ending)), "the runs have ended with {endings:?}");
}

#[test]
fn results_after_failovers_equal_those_of_an_undisturbed_run() {
    run_all(0..5, &["continued", "compacted", "continued with a compaction lag"]);
}

#[test]
fn rollback_is_rejected_if_the_log_cleaner_has_removed_a_later_tombstone() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let dice = Dice::new(0);
        let mut simulation =
            Simulation::new(workload::topology().plan().unwrap(), Guarantee::ExactlyOnce, dice.clone());
        simulation.change_cluster();
        for record in workload::input(&dice, 40) {
            simulation.world.cluster.lock().append(&[record], None).unwrap();
        }
        simulation.recover().await;
        simulation.kill_all().await;
        for changelog in simulation.compacted_changelogs() {
            let mut cluster = simulation.world.cluster.lock();
            if cluster.logs[&changelog].end(IsolationLevel::ReadUncommitted) > 0 {
                cluster.append_removed_tombstone(&changelog);
            }
        }
        simulation.change_cluster();
        let (outcome, has_written) = simulation.roll_back().await;
        assert!(matches!(&outcome, Outcome::Impossible(cause) if cause.contains("may have had")), "{outcome:?}");
        assert!(!has_written);
    });
}

#[test]
fn rollback_is_rejected_after_at_least_once_commits_or_if_the_output_is_read_again() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let mut simulation =
            Simulation::new(workload::topology().plan().unwrap(), Guarantee::AtLeastOnce, Dice::new(0));
        simulation.change_cluster();
        simulation.recover().await;
        simulation.kill_all().await;
        simulation.change_cluster();
        simulation.config.guarantee = Guarantee::ExactlyOnce;
        let (outcome, _) = simulation.roll_back().await;
        assert!(matches!(&outcome, Outcome::Impossible(cause) if cause.contains("not committed with")), "{outcome:?}");

        let topology = workload::topology();
        topology.stream::<String, String>(OUTPUTS[0], Str, Str).for_each(|_, _| {});
        simulation.plan = topology.plan().unwrap();
        let (outcome, _) = simulation.roll_back().await;
        assert!(matches!(&outcome, Outcome::Impossible(cause) if cause.contains("its own output")), "{outcome:?}");
    });
}

#[test]
#[ignore = "repeats the failovers with more seeds"]
fn failovers_with_more_seeds() {
    run_all(5..60, &["continued", "continued after compaction", "compacted", "purged"]);
}
