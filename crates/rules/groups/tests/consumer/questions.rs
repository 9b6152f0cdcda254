//! Listing, describing and deleting groups of the consumer protocol.

use groups::{
    Answer, Command, ConsumerGroupState, DeleteGroups, DeleteOffsets, DescribeConsumerGroups, DescribeGroups,
    ListGroups,
};
use types::{ErrorCode, Str};

use super::client::{Client, settle};
use super::coordinator::Coordinated;
use super::offsets::commit;

fn listed(on: &mut Coordinated, types: &[&str], states: &[&str]) -> Vec<(Str, &'static str, &'static str)> {
    let text = |names: &[&str]| names.iter().map(|name| Str::from(*name)).collect();
    let Answer::List(Ok(groups)) = on.told(Command::List(ListGroups { states: text(states), types: text(types) }))
    else {
        panic!("not listed")
    };
    groups.into_iter().map(|group| (group.group_id, group.group_type.name(), group.state)).collect()
}

#[test]
fn groups_are_listed_with_their_type_and_state() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    let all = vec![(Str::from("g"), "consumer", "Stable")];
    assert_eq!(listed(&mut on, &[], &[]), all);
    assert_eq!(listed(&mut on, &["consumer"], &["stable"]), all);
    assert_eq!(listed(&mut on, &["classic"], &[]), []);
    assert_eq!(listed(&mut on, &[], &["Empty"]), []);
    a.leave(&mut on);
    assert_eq!(listed(&mut on, &[], &["Empty"]), [(Str::from("g"), "consumer", "Empty")]);
}

#[test]
fn description_shows_current_and_target_assignments() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.beat(&mut on);
    b.beat(&mut on);
    let ids = vec![Str::from("g"), Str::from("none")];
    let Answer::DescribeConsumers(told) =
        on.told(Command::DescribeConsumers(DescribeConsumerGroups { group_ids: ids }))
    else {
        panic!("not described")
    };
    assert_eq!((told[0].state, told[0].epoch, told[0].target_epoch), (ConsumerGroupState::Reconciling, 3, 3));
    assert_eq!(told[0].assignor.as_str(), "uniform");
    let sizes = |members: &[groups::ConsumerMemberDescription]| -> Vec<(usize, usize)> {
        let count = |partitions: &groups::Partitions| partitions.values().map(|numbers| numbers.len()).sum();
        members.iter().map(|member| (count(&member.assigned), count(&member.target))).collect()
    };
    assert_eq!(sizes(&told[0].members), [(4, 2), (0, 2)]);
    assert_eq!(told[1].error, ErrorCode::GroupIdNotFound);
}

#[test]
fn description_includes_partitions_until_their_revocation_is_confirmed() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.beat(&mut on);
    b.beat(&mut on);
    let topic = on.id("t");
    for count in [4, 2] {
        a.beat(&mut on);
        let command = Command::DescribeConsumers(DescribeConsumerGroups { group_ids: vec!["g".into()] });
        let Answer::DescribeConsumers(groups) = on.told(command) else { panic!("not described") };
        let member = &groups[0].members[0];
        assert_eq!((member.member.assigned[&topic].len(), member.assigned[&topic].len()), (2, count));
    }
}

#[test]
fn describe_groups_does_not_show_a_consumer_protocol_group() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    Client::new("a", &["t"]).beat(&mut on);
    let ask = |reports_missing_group| {
        Command::Describe(DescribeGroups { group_ids: vec![Str::from("g")], reports_missing_group })
    };
    let Answer::Describe(told) = on.told(ask(true)) else { panic!("not described") };
    assert_eq!(told[0].error, ErrorCode::GroupIdNotFound);
    assert_eq!(told[0].error_message.as_deref(), Some("Group g is not a classic group."));
    let Answer::Describe(told) = on.told(ask(false)) else { panic!("not described") };
    assert_eq!((told[0].error, told[0].state.name()), (ErrorCode::None, "Dead"));
}

#[test]
fn only_an_empty_group_is_deleted_and_nothing_of_it_stays() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    commit(&mut on, "a", a.epoch, 0, 5);
    let delete = Command::DeleteGroups(DeleteGroups { group_ids: vec![Str::from("g")] });
    let Answer::DeleteGroups(told) = on.told(delete.clone()) else { panic!("not answered") };
    assert_eq!(told[0].error, ErrorCode::NonEmptyGroup);
    a.leave(&mut on);
    let Answer::DeleteGroups(told) = on.told(delete) else { panic!("not answered") };
    assert_eq!(told[0].error, ErrorCode::None);
    assert_eq!(on.coordinator.group_count(), 0);
    on.compact();
    assert_eq!(on.log, []);
}

#[test]
fn offsets_of_topics_that_are_read_stay() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    commit(&mut on, "a", a.epoch, 0, 5);
    let topics = vec![(Str::from("t"), vec![0])];
    let delete = Command::DeleteOffsets(DeleteOffsets { group_id: Str::from("g"), topics });
    let Answer::DeleteOffsets(told) = on.told(delete.clone()) else { panic!("not answered") };
    assert_eq!(told.topics[0].partitions[0].error, ErrorCode::GroupSubscribedToTopic);
    a.leave(&mut on);
    let Answer::DeleteOffsets(told) = on.told(delete) else { panic!("not answered") };
    assert_eq!(told.topics[0].partitions[0].error, ErrorCode::None);
    assert!(on.coordinator.offset("g", "t", 0).is_none());
}

#[test]
fn an_empty_group_without_offsets_is_removed_in_time() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    a.leave(&mut on);
    on.pass(on.options.retention_check_interval_ms as u64);
    assert_eq!(on.coordinator.group_count(), 0);
}
