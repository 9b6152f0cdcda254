//! The start offsets of a share group: before their first copy, and behind its dead letters.

use wire::{Message, alter_share_group_offsets_request as reset, describe_share_group_offsets_request as describe};

use super::*;
use crate::diskless::with_store;

const GROUP: &str = "workers";
const DEAD_LETTERS: &str = "dlq.jobs";
const NOT_CARRIED: &str = "not carried: the start offsets of share group workers";

fn one_node() -> Shape {
    let mut shape = single();
    shape.settings.push(("share.coordinator.state.topic.replication.factor", "1"));
    shape
}

impl World {
    /// Repeats the request while its coordinators load.
    fn call_until_ok<R>(&mut self, version: i16, request: &R) -> R::Response
    where
        R: Request<Response: Send> + Clone + Send + Sync + 'static,
    {
        let mut errors = Vec::new();
        for _ in 0..100 {
            let response = self.call(version, request.clone());
            errors.clear();
            response.each_error(&mut |it| errors.push(code(it)));
            if errors.is_empty() {
                return response;
            }
            self.run_for(200);
        }
        panic!("{errors:?}");
    }

    fn start_queue_at(&mut self, start_offset: Offset) {
        self.commit_offset("plain", 0);
        let partitions = vec![reset::Partition { start_offset, ..Default::default() }];
        let topics = vec![reset::Topic { topic_name: TOPIC.into(), partitions, ..Default::default() }];
        let request = wire::AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics, ..Default::default() };
        self.call_until_ok(0, &request);
    }

    fn queue_start(&mut self) -> Offset {
        let topic = describe::Topic { topic_name: TOPIC.into(), partitions: vec![0], ..Default::default() };
        let groups = vec![describe::Group { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() }];
        let request = wire::DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        self.call_until_ok(1, &request).groups[0].topics[0].partitions[0].start_offset
    }

    fn add_dead_letter_topic(&mut self) {
        self.create_topic(DEAD_LETTERS, &[("errors.deadletterqueue.group.enable", "true")]);
        let name = "errors.deadletterqueue.topic.name".into();
        let configs = vec![alter::Config { name, value: Some(DEAD_LETTERS.into()), ..Default::default() }];
        let resources =
            vec![alter::Resource { resource_type: 32, resource_name: GROUP.into(), configs, ..Default::default() }];
        self.call_until_ok(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() });
    }

    fn failover_names_queue(&mut self) -> bool {
        let response = self.until_done(&MirrorRequest { dry_run: true, ..action(FORTH, "failover") });
        response.notes.iter().any(|it| it.contains(NOT_CARRIED))
    }
}

#[test]
fn reset_before_the_first_copy_stays() {
    let pair = pair_of(&one_node(), &one_node(), &[]);
    pair.source().start_queue_at(2);
    let pair = pair.copy(&[("groups.exclude", GROUP)]);
    pair.target().start_queue_at(1);
    pair.target().until_done(&with_settings(action(FORTH, "alter"), &[("groups.exclude", "other")]));
    pair.target().run_for(3_000);
    assert!(pair.run("failover").notes.iter().any(|it| it.contains("group workers was reset here")));
    assert_eq!(pair.target().queue_start(), 1);
}

#[test]
fn promotion_waits_for_a_queue_that_is_further_here() {
    let pair = pair_of(&one_node(), &one_node(), &[]);
    pair.source().start_queue_at(1);
    let pair = pair.copy(&[]);
    pair.target().run_for(3_000);
    pair.target().start_queue_at(3);
    pair.target().until_blocked(&action(FORTH, "promote"), "group workers has read t further");
    pair.target().start_queue_at(1);
    pair.run("promote");
    assert_eq!(pair.target().queue_start(), 1);
}

#[test]
fn failback_ends_with_the_start_offsets_of_the_standby() {
    let pair = pair_of(&one_node(), &one_node(), &[]).copy(&[]);
    pair.fail_over(|_| ());
    pair.target().start_queue_at(4);
    let end = pair.target().leader(TOPIC, 0).log_end();
    pair.start_failback();

    let mut old = pair.source();
    old.until_copied(BACK, end);
    old.start_queue_at(6);
    old.until_done(&MirrorRequest { dry_run: true, ..action(BACK, "promote") });
    assert_eq!(old.queue_start(), 6, "a dry run changes nothing");
    old.until_done(&action(BACK, "promote"));
    assert_eq!(old.queue_start(), 4);
}

#[test]
fn failover_before_the_first_copy_names_the_group() {
    let pair = pair_of(&one_node(), &one_node(), &[]);
    pair.source().start_queue_at(2);
    pair.create(&[]);
    pair.source().kill(1);
    assert!(pair.target().failover_names_queue());
}

/// An open transaction keeps the copy of the dead letters incomplete.
#[test]
fn start_offsets_wait_for_the_dead_letters_and_until_then_skip_nothing() {
    let pair = pair_of(&one_node(), &one_node(), &[]);
    pair.source().add_dead_letter_topic();
    pair.source().open_transaction_in(DEAD_LETTERS, 8);
    pair.source().start_queue_at(1);
    let pair = pair.copy(&[]);
    let copied = || {
        let mut target = pair.target();
        target.run_for(4_000);
        (target.queue_start(), target.failover_names_queue())
    };
    assert_eq!(copied(), (0, true));
    pair.source().mark_committed(DEAD_LETTERS, 8);
    assert_eq!(copied(), (1, false));
    pair.source().open_transaction_in(DEAD_LETTERS, 9);
    pair.source().start_queue_at(2);
    assert_eq!(copied(), (1, false));
}

#[test]
fn backup_keeps_the_earlier_start_offsets_until_the_bucket_has_the_dead_letters() {
    let mut world = World::new(&with_store(one_node()));
    world.outages.is_directed = true;
    world.settle();
    world.create_topic(TOPIC, &[("diskless.enable", "true")]);
    world.append_each(&["a", "b", "c"]);
    world.add_dead_letter_topic();
    world.start_queue_at(1);
    world.run_for(8_000);
    world.open_transaction_in(DEAD_LETTERS, 8);
    world.start_queue_at(2);
    world.run_for(30_000);
    let mut restored = world.restored_as(&Shape { seed: 3, ..world.shape.clone() }, "second", false);
    restored.settle();
    // The group coordinator hands the restored start offsets to the share coordinator in the background.
    restored.run_for(WAIT_MS);
    assert_eq!(restored.queue_start(), 1);
}
