//! The counts of a coordinator's groups, offsets and decisions.

use groups::{Command, CommitOffsets, DeleteOffsets, GroupOptions, GroupState, Tally};
use types::Str;

use super::commands::commit;
use super::play::{Play, stable_group};

#[test]
fn groups_are_counted_by_state_and_rebalances_when_they_are_over() {
    let mut play = stable_group(GroupOptions::default(), &["a", "b"]);
    let other = CommitOffsets { group_id: Str::from("h"), ..commit("t", 5) };
    play.ask("commits", Command::CommitOffsets(other));
    let census = play.coordinator.census(&play.soft);
    assert_eq!((census.classic(), census.consumer(), census.offsets), (2, 0, 1));
    assert_eq!((census.classic_in(GroupState::Stable), census.classic_in(GroupState::Empty)), (1, 1));
    assert_eq!((census.classic_members, census.consumer_members), (2, 0));
    assert_eq!(play.soft.take_tally().classic_rebalances, 1);
}

#[test]
fn offset_commits_and_removals_are_counted() {
    let options =
        GroupOptions { offsets_retention_ms: 5_000, retention_check_interval_ms: 10_000, ..GroupOptions::default() };
    let mut play = Play::new(options);
    play.ask("commits", Command::CommitOffsets(commit("t", 5)));
    play.until(10_000);
    let expired = Tally { offsets_committed: 1, offsets_expired: 1, ..Tally::default() };
    assert_eq!(play.soft.take_tally(), expired);
    play.ask("commits again", Command::CommitOffsets(commit("t", 6)));
    assert_eq!(play.coordinator.census(&play.soft).offsets, 1);
    let topics = vec![(Str::from("t"), vec![0])];
    play.ask("deletes", Command::DeleteOffsets(DeleteOffsets { group_id: Str::from("g"), topics }));
    let deleted = Tally { offsets_committed: 1, offsets_deleted: 1, ..Tally::default() };
    assert_eq!(play.soft.take_tally(), deleted);
    assert_eq!(play.coordinator.census(&play.soft).offsets, 0);
}
