//! The memory that clients can make a coordinator use is limited, and removals free it.

use bytes::Bytes;
use groups::{
    Command, CommitOffsets, CommitPartition, CommitTopic, DeleteGroups, DeleteOffsets, GroupOptions, JoinGroup,
    Producer, SyncGroup, Usage,
};
use state_machine::Now;
use types::{Str, Uuid};

use super::commands::{assign, commit, join, rejoin, sync};
use super::play::Play;

/// A coordinator, and the `Usage` in which it counts its memory.
fn counted(options: GroupOptions) -> (Play, Usage) {
    let (mut play, usage) = (Play::new(options.clone()), Usage::default());
    play.soft = play.coordinator.resume(options, Now::at_ms(0)).with_usage(usage.clone());
    (play, usage)
}

/// The response, without the records.
fn told(play: &mut Play, command: Command) -> String {
    play.said();
    play.ask("asked", command);
    let lines = play.said();
    let answer = lines.iter().find_map(|line| line.split_once(" asked: "));
    answer.unwrap_or_else(|| panic!("no answer: {lines:?}")).1.to_owned()
}

fn commit_of(group: &str, metadata: Option<&str>) -> CommitOffsets {
    let metadata = metadata.map(Str::from);
    let partitions = vec![CommitPartition { partition: 0, offset: 7, leader_epoch: -1, metadata }];
    let topics = vec![CommitTopic { name: Str::from("t"), topic_id: Uuid::ZERO, partitions }];
    CommitOffsets { group_id: Str::from(group), topics, ..commit("t", 7) }
}

#[test]
fn offsets_and_the_names_of_groups_have_a_limit() {
    const LIMIT: usize = 100_000;
    let (mut play, usage) = counted(GroupOptions { max_offset_bytes: LIMIT, ..GroupOptions::default() });
    let name = |number: usize| format!("{number}-{}", "n".repeat(5_000));
    let commits = |number| Command::CommitOffsets(commit_of(&name(number), Some("here")));
    let made = (0..100).take_while(|&number| told(&mut play, commits(number)) == "t-0 NONE").count();
    assert!((2..20).contains(&made), "{made}");
    assert_eq!(told(&mut play, commits(made)), "t-0 POLICY_VIOLATION");
    assert!(usage.offset_bytes() > LIMIT / 2 && usage.offset_bytes() < LIMIT + LIMIT / 10);
    assert_eq!(play.coordinator.group_count(), made);

    assert_eq!(told(&mut play, commits(0)), "t-0 NONE", "an offset that is there moves on");
    let longer = Command::CommitOffsets(commit_of(&name(0), Some(&"here".repeat(1_000))));
    assert_eq!(told(&mut play, longer), "t-0 POLICY_VIOLATION");

    let group_ids = (0..made).map(|number| Str::from(name(number))).collect();
    told(&mut play, Command::DeleteGroups(DeleteGroups { group_ids }));
    assert_eq!(told(&mut play, commits(made)), "t-0 NONE", "there is room again");
    assert!(usage.offset_bytes() < LIMIT / 10);
}

#[test]
fn new_offsets_leave_memory_for_transactions_on_existing_ones() {
    let (mut play, _) = counted(GroupOptions { max_offset_bytes: 100_000, ..GroupOptions::default() });
    let mut is_taken = |commit| told(&mut play, Command::CommitOffsets(commit)) == "t-0 NONE";
    assert!(!(0..1_000).all(|group| is_taken(commit_of(&group.to_string(), None))));
    let pending = |id| CommitOffsets { transaction: Some(Producer { id, epoch: 0 }), ..commit_of("0", None) };
    assert!(is_taken(pending(0)));
    assert!(!(1..1_000).all(|id| is_taken(pending(id))), "that room has its end, too");
}

#[test]
fn pending_member_ids_count_as_member_memory() {
    let (mut play, usage) = counted(GroupOptions { max_member_bytes: 6_500, ..GroupOptions::default() });
    let asks = |name: &str| {
        let new_member_id = Str::from(format!("{name}-{}", "n".repeat(2_000)));
        Command::Join(JoinGroup { new_member_id, requires_known_member_id: true, ..join(name) })
    };
    assert!(told(&mut play, asks("a")).starts_with("MEMBER_ID_REQUIRED"));
    assert!(usage.member_bytes() > 2_000);
    assert!(told(&mut play, asks("b")).starts_with("MEMBER_ID_REQUIRED"));
    assert!(told(&mut play, asks("c")).starts_with("GROUP_MAX_SIZE_REACHED"));
    play.until(60_000);
    assert_eq!(usage.member_bytes(), 0, "no member has joined");
    assert!(told(&mut play, asks("c")).starts_with("MEMBER_ID_REQUIRED"));
}

#[test]
fn classic_assignments_count_as_member_memory() {
    let (mut play, usage) = counted(GroupOptions { max_member_bytes: 5_000, ..GroupOptions::default() });
    play.ask("a joins", Command::Join(join("a")));
    play.until(10_000);
    let assigns = |length, generation| {
        let assignments = vec![(Str::from("a"), Bytes::from(vec![b'x'; length]))];
        Command::Sync(SyncGroup { assignments, ..sync("a", generation) })
    };
    let generation = play.generation;
    assert_eq!(told(&mut play, assigns(10_000, generation)), "GROUP_MAX_SIZE_REACHED");
    assert!(usage.member_bytes() < 5_000);
    play.ask("a rejoins", Command::Join(rejoin("a")));
    let generation = play.generation;
    assert!(told(&mut play, assigns(1_000, generation)).starts_with("assigned xxx"));
    assert!(usage.member_bytes() > 1_000);
}

#[test]
fn member_metadata_is_charged_while_the_group_record_has_it() {
    let (mut play, usage) = counted(GroupOptions::default());
    let says = |length| vec![(Str::from("range"), Bytes::from(vec![0; length]))];
    play.ask("a joins", Command::Join(JoinGroup { protocols: says(100_000), ..join("a") }));
    play.until(10_000);
    play.ask("a assigns", Command::Sync(assign("a", play.generation, &["a"])));
    play.ask("a rejoins", Command::Join(JoinGroup { protocols: says(0), ..rejoin("a") }));
    assert!(usage.member_bytes() > 100_000);
    play.ask("a assigns again", Command::Sync(assign("a", play.generation, &["a"])));
    assert!(usage.member_bytes() < 10_000);
}

#[test]
fn protocol_type_length_is_limited() {
    let (mut play, _) = counted(GroupOptions::default());
    let long = JoinGroup { protocol_type: Str::from("x".repeat(1_000)), ..join("a") };
    assert!(told(&mut play, Command::Join(long)).starts_with("INCONSISTENT_GROUP_PROTOCOL"));
}

#[test]
fn offset_deletion_is_limited_to_one_batch() {
    let (mut play, _) = counted(GroupOptions { max_record_bytes: 10_000, ..GroupOptions::default() });
    let group_id = Str::from("g".repeat(3_000));
    let topics: Vec<_> = (0..5).map(|number| (Str::from(format!("t{number}")), vec![0])).collect();
    for (topic, _) in &topics {
        told(&mut play, Command::CommitOffsets(CommitOffsets { group_id: group_id.clone(), ..commit(topic, 7) }));
    }
    let deletion =
        |topics: &[_]| Command::DeleteOffsets(DeleteOffsets { group_id: group_id.clone(), topics: topics.to_vec() });
    assert!(told(&mut play, deletion(&topics)).starts_with("MESSAGE_TOO_LARGE"));
    assert!(play.coordinator.offset(&group_id, "t0", 0).is_some());
    told(&mut play, deletion(&topics[..2]));
    assert!(play.coordinator.offset(&group_id, "t0", 0).is_none());
}
