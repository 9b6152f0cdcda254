//! The standby rejoins after a failover, while the primary has continued.

use super::*;

pub(super) fn rejoin() -> MirrorRequest {
    MirrorRequest { truncate: true, ..action(FORTH, "rejoin") }
}

impl World {
    pub(super) fn saved_copies(&self) -> usize {
        self.nodes().filter_map(|node| node.directories.at(0)).map(|it| it.strays().unwrap().len()).sum()
    }
}

impl Pair {
    /// The truncation of committed records is intended.
    pub(super) fn allow_truncation(&self) {
        let mut target = self.target();
        let brokers = target.shape.brokers.clone();
        target.misformatted.extend(brokers);
    }
}

#[test]
fn standby_rejoins_after_a_rehearsal_and_copies_only_what_is_new() {
    let pair = pair_of(&single(), &shape(1), &COMPACT[..3]).copy(&[]);
    pair.source().append_each(&["x".repeat(50_000).as_str(), "d"]);
    pair.source().begin_transaction(8, "open");
    pair.source().commit_offset("g", 1);
    pair.source().run_for(3_000);
    pair.run("rehearse");
    pair.target().until_conditions(0, &["mirror-rehearsal"]);
    pair.target().append_each(&["drill", "drill"]);
    pair.target().commit_offset("g", 9);
    pair.target().set_topic_config("segment.ms", "7000");
    assert_eq!(pair.target().leader(TOPIC, 0).compactable_end(), 0);
    pair.source().commit_transaction(8);
    pair.source().append_each(&["e"]);
    pair.target().until_blocked(&action(FORTH, "rejoin"), "2 records that the source lacks");
    pair.target().until(&action(FORTH, "delete"), |it| it.error_message.contains("rehearsal"));

    let sent = pair.source().bytes_out();
    pair.allow_truncation();
    assert_eq!(pair.target().until_done(&rejoin()).mirrors[0].topics[0].truncated_records, 2);
    pair.target().until_copied(FORTH, 8);
    pair.assert_same(TOPIC, 0, 8);
    assert!(pair.source().bytes_out() - sent < 50_000);
    assert_eq!(pair.target().saved_copies(), 0);
    pair.target().until(&rejoin(), |it| it.error_message.contains("no topic rejoins"));
    pair.target().until_conditions(0, &[]);
    assert_eq!(pair.run("promote").mirrors[0].topics[0].partitions[0].aborted_transactions, 0);
    let mut target = pair.target();
    assert_eq!(target.offset_at_any_broker("g"), 1);
    assert!(target.replicas(TOPIC, 0).iter().all(|it| it.log().options().segment_ms == 7_000));
    assert!(target.values().ends_with(&["d", "open", "e"].map(String::from)));
}

#[test]
fn standby_rejoins_after_a_real_failover_and_saves_only_what_was_written() {
    for values in [&[][..], &["written"]] {
        let pair = pair_of(&single(), &single(), &[]).copy(&[]);
        pair.run("failover");
        pair.run("delete");
        pair.target().append_each(values);
        pair.source().append_each(&["d"]);
        pair.allow_truncation();
        let request = MirrorRequest { truncate: !values.is_empty(), ..pair.source().creation(FORTH, &[]) };
        pair.target().until_done(&request);
        pair.target().until_copied(FORTH, 4);
        pair.assert_same(TOPIC, 0, 4);
        assert_eq!(pair.target().saved_copies(), values.len());
    }
}

#[test]
fn records_that_were_deleted_here_are_copied_again() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.run("rehearse");
    pair.target().delete_before(2);
    pair.allow_truncation();
    assert!(pair.target().until_done(&rejoin()).notes.iter().any(|it| it.contains("from its start")));
    pair.target().until_copied(FORTH, 3);
    pair.assert_same(TOPIC, 0, 3);

    let only = |request| MirrorRequest { topics: TOPIC.into(), ..request };
    pair.target().until_done(&only(action(FORTH, "promote")));
    pair.target().delete_topic();
    pair.target().until_done(&only(rejoin()));
    pair.target().until_copied(FORTH, 3);
}

#[test]
fn failover_during_a_rehearsal_keeps_its_writes_for_good() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.run("rehearse");
    pair.target().append_each(&["real"]);
    pair.target().until(&action(FORTH, "promote"), |it| it.error_message.contains("rehearsal"));
    assert!(pair.run("failover").notes.iter().any(|it| it.contains("what the rehearsal wrote")));
    pair.allow_truncation();
    pair.target().until_done(&rejoin());
    pair.target().until_copied(FORTH, 3);
    assert_eq!(pair.target().saved_copies(), 1);
}
