//! The mirror never undoes what an operator has done in this cluster.

use super::*;

impl World {
    fn delete_group(&mut self, id: &str) -> ErrorCode {
        let request = wire::DeleteGroupsRequest { groups_names: vec![id.into()], ..Default::default() };
        code(self.call(2, request).results[0].error_code)
    }

    fn delete_offset(&mut self, id: &str) -> ErrorCode {
        let partitions = vec![wire::offset_delete_request::Partition::default()];
        let topics = vec![wire::offset_delete_request::Topic { name: TOPIC.into(), partitions }];
        let response = self.call(0, wire::OffsetDeleteRequest { group_id: id.into(), topics });
        code(response.topics[0].partitions[0].error_code)
    }
}

#[test]
fn reset_here_stays_through_a_restart_and_a_promotion() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.source().commit_offset("g", 2);
    pair.source().run_for(3_000);
    pair.target().commit_in_epoch("g", 0, -1);
    pair.target().stop(1);
    pair.target().restart(1);
    pair.target().run_for(3_000);
    assert!(pair.run("promote").notes.iter().any(|it| it.contains("group g was reset here")));
    assert_eq!(pair.target().group_offset("g", TOPIC), 0);
}

#[test]
fn failover_names_a_stopped_group_that_a_test_consumer_has_moved() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    ["tested", "untouched"].into_iter().for_each(|group| pair.source().commit_offset(group, 1));
    pair.source().run_for(3_000);
    pair.target().commit_in_epoch("tested", 3, 0);
    pair.source().run_for(3_000);

    let dry_run = MirrorRequest { dry_run: true, ..action(FORTH, "failover") };
    let blockers = pair.target().until(&dry_run, |it| it.error_code == 0).blockers;
    assert!(matches!(&blockers[..], [it] if it.contains("group tested has consumed")), "{blockers:?}");
    let notes = pair.run("failover").notes;

    assert!(notes.iter().any(|note| note.contains("group tested has consumed")), "{notes:?}");
    assert!(!notes.iter().any(|note| note.contains("untouched")), "{notes:?}");
}

#[test]
fn deletion_of_a_group_is_rejected_while_the_mirror_would_undo_it() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    ["excluded", "switched"].into_iter().for_each(|group| pair.source().commit_offset(group, 2));
    pair.source().run_for(3_000);
    assert_eq!(pair.target().delete_group("excluded"), ErrorCode::PolicyViolation);
    assert_eq!(pair.target().delete_offset("switched"), ErrorCode::PolicyViolation);
    pair.target().until_done(&with_settings(action(FORTH, "alter"), &[("groups.exclude+", "excluded")]));
    assert_eq!(pair.target().delete_group("excluded"), ErrorCode::None);
    pair.target().until_done(&MirrorRequest { topics: TOPIC.into(), ..action(FORTH, "promote") });
    assert_eq!(pair.target().delete_offset("switched"), ErrorCode::None);
    pair.source().run_for(3_000);
    assert_eq!(["excluded", "switched"].map(|group| pair.target().group_offset(group, TOPIC)), [-1, -1]);
}

#[test]
fn switched_topic_stays_deleted_and_can_be_created_again() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.target().until_done(&MirrorRequest { topics: TOPIC.into(), ..action(FORTH, "promote") });
    pair.target().delete_topic();
    pair.target().run_for(3_000);
    assert!(pair.target().replicas(TOPIC, 0).is_empty());
    pair.target().create_topic(TOPIC, &[]);
    pair.run("resume");
    pair.target().run_for(6_000);
    assert_eq!(pair.target().append(TOPIC, None, "fresh"), Ok(0));
    pair.target().until_conditions(0, &[]);
}

#[test]
fn two_changes_both_succeed_at_a_broker_whose_metadata_lags() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let mut target = pair.target();
    target.stall_publisher(1, 3_000);
    let calls = ["first", "second"]
        .map(|group| target.mirror_call(&with_settings(action(FORTH, "alter"), &[("groups.exclude+", group)])));

    let responses = target.complete(tasks::join_all(Vec::from(calls)));

    for response in responses {
        let response = response.expect("the broker responds");
        assert_eq!(code(response.error_code), ErrorCode::None, "{response:?}");
    }
    let image = target.machine(1).node().unwrap().cluster.image();
    let stored = image.configs_of(&metadata::image::mirror::settings_resource(FORTH)).expect("the mirror exists");
    let excluded = &stored["groups.exclude"];
    assert!(excluded.contains("first") && excluded.contains("second"), "{excluded}");
}
