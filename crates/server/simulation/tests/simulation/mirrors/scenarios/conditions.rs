//! Conditions that need a fault inside a broker or of the network. Tests on real processes cause the others.

use std::time::Duration;

use super::*;

impl World {
    pub(super) fn mirror_conditions(&self) -> Vec<String> {
        let all = self.shape.brokers.iter().flat_map(|id| self.conditions(*id));
        all.filter(|name| name.starts_with("mirror-")).collect()
    }

    pub(super) fn until_conditions(&mut self, within_ms: u64, names: &[&str]) {
        let holds = self.run_until(within_ms, |world| world.mirror_conditions() == names);
        assert!(holds, "{:?} instead of {names:?}", self.mirror_conditions());
    }
}

#[test]
fn restart_of_the_source_raises_nothing_and_its_silence_is_reported_until_it_ends() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.source().kill(1);
    pair.source().restart(1);
    assert!(!pair.target().run_until(10_000, |world| !world.mirror_conditions().is_empty()));
    pair.source().network.cut(1, FOREIGN_HOST, Duration::from_secs(30));
    pair.target().until_conditions(10_000, &["mirror-stalled"]);
    pair.run("pause");
    pair.target().until_conditions(0, &["mirror-paused"]);
    assert!(pair.run("resume").notes[0].contains("keeps trying"));
    pair.source().append_each(&["d"]);
    pair.target().until_copied(FORTH, 4);
    pair.target().until_conditions(30_000, &[]);
}

#[test]
fn failover_is_offered_only_if_no_broker_reaches_the_source() {
    let pair = pair_of(&single(), &shape(1), &[]).copy(&[]);
    let leader = pair.target().registration().leader;
    let stall = |world: &World| {
        let listing = world.machine(leader).node().unwrap().conditions.list();
        listing.conditions.into_iter().find(|condition| condition.name == "mirror-stalled")
    };

    CUT_OFF.set(Some(leader));
    pair.source().kill(1);
    pair.source().restart(1);
    pair.target().run_for(15_000);
    let partial = stall(&pair.target()).unwrap();
    assert!(partial.problem.ends_with(&format!("its source on broker {leader}")), "{}", partial.problem);
    assert!(partial.cause.contains(&format!("but not to broker {leader}, which leads t-0")), "{}", partial.cause);
    assert!(!partial.remedy.contains("mirrors failover"), "{}", partial.remedy);

    pair.source().kill(1);
    pair.target().run_for(15_000);
    let whole = stall(&pair.target()).unwrap();
    assert_eq!(whole.problem, "mirror forth cannot copy from its source");
    assert_eq!(whole.command, "vltava mirrors failover forth");

    CUT_OFF.set(None);
    pair.source().restart(1);
    pair.target().until_conditions(30_000, &[]);
}

#[test]
fn controller_of_apache_kafka_prevents_a_mirror_and_is_reported_when_it_comes_later() {
    use crate::transport::CONTROLLERS_ARE_KAFKA;
    let pair = pair_of(&single(), &shape(1), &[]);
    let request = pair.source().creation(FORTH, &[]);
    CONTROLLERS_ARE_KAFKA.set(true);
    pair.target().until(&request, |it| it.error_message.contains("controller 1 runs Apache Kafka"));
    CONTROLLERS_ARE_KAFKA.set(false);
    let pair = pair.copy(&[]);
    CONTROLLERS_ARE_KAFKA.set(true);
    pair.target().until_conditions(WAIT_MS, &["mirror-sync"]);
    CONTROLLERS_ARE_KAFKA.set(false);
    pair.target().until_conditions(WAIT_MS, &[]);
}

#[test]
fn resume_repeats_a_truncation_whose_copy_did_not_fit() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let request = pair.turn_back(&[]);
    let mut old = pair.source();
    old.append_each(&["lost"]);
    let directory = old.machine(1).node().unwrap().directories.at(0).unwrap().clone();
    directory.limit_copies(0);
    old.until_done(&request);
    old.until_conditions(10_000, &["mirror-waiting"]);
    directory.limit_copies(1 << 20);
    old.until_done(&action(BACK, "resume"));
    old.until_done(&action(BACK, "promote"));
    assert_eq!((old.values().concat(), old.mirror_conditions()), ("abc".to_owned(), Vec::new()));
}
