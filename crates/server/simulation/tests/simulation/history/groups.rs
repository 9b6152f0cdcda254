//! Checks of groups: partition ownership and committed offsets (G1 to G3, G5).

use std::collections::BTreeMap;
use std::time::Duration;

use types::Offset;

use super::{History, violated};

/// A member's own view of its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) group: String,
    pub(crate) who: String,
    /// A member epoch, or a generation of the classic protocol.
    pub(crate) epoch: i32,
}

/// A heartbeat arrives within this time, or never.
const LATEST: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Owner {
    who: String,
    /// The coordinator cannot expire the member before this time.
    lives_until: Duration,
}

#[derive(Debug)]
struct Commit {
    offset: Offset,
    sent: u64,
    answered: Option<u64>,
    /// The commit may still arrive, or arrive again.
    is_loose: bool,
}

#[derive(Default)]
pub(super) struct Groups {
    /// By group, generation (0 with member epochs) and partition.
    owners: BTreeMap<(String, i32, i32), Owner>,
    /// For each member with a lost request, the time until which that request may still arrive.
    doubts: BTreeMap<String, Duration>,
    generations: BTreeMap<String, i32>,
    commits: BTreeMap<(String, i32), Vec<Commit>>,
    identities: BTreeMap<String, (String, u64)>,
}

impl History {
    /// Records an assignment. `generation` is 0 if the coordinator assigns.
    pub(crate) fn owns(&mut self, member: &Member, generation: i32, partitions: &[i32], lives_until: Duration) {
        self.note(&member.who, format!("owns {partitions:?} of {} in {}", member.group, member.epoch));
        let now = self.clock.monotonic();
        let lives_until = if self.is_doubtful(member) { Duration::ZERO } else { lives_until };
        for &partition in partitions {
            let owner = Owner { who: member.who.clone(), lives_until };
            let before = self.groups.owners.insert((member.group.clone(), generation, partition), owner);
            if let Some(before) = before.filter(|before| before.who != member.who && before.lives_until > now) {
                let Member { group, who, epoch } = member;
                violated(format!("G1: {partition} of {group} belongs to {} and to {who}, in {epoch}", before.who));
            }
        }
    }

    /// Records that the coordinator has heard from a member, so it cannot expire the member before `until`.
    pub(crate) fn lives(&mut self, member: &Member, until: Duration) {
        let until = if self.is_doubtful(member) { Duration::ZERO } else { until };
        for ((group, ..), owner) in &mut self.groups.owners {
            if *group == member.group && owner.who == member.who {
                owner.lives_until = until;
            }
        }
    }

    /// Records a heartbeat without a response. Heartbeats are unordered: a late one lists the partitions that its
    /// member owned then, and the coordinator concludes that the member has released the others.
    pub(crate) fn doubts(&mut self, member: &Member) {
        self.groups.doubts.insert(member.who.clone(), self.clock.monotonic() + LATEST);
        self.lives(member, Duration::ZERO);
    }

    fn is_doubtful(&self, member: &Member) -> bool {
        self.groups.doubts.get(&member.who).is_some_and(|until| self.clock.monotonic() < *until)
    }

    /// Records that a member has released these partitions, before it reports that to the coordinator.
    pub(crate) fn releases(&mut self, member: &Member, partitions: &[i32]) {
        self.groups.owners.retain(|(group, _, partition), owner| {
            *group != member.group || owner.who != member.who || !partitions.contains(partition)
        });
    }

    /// A generation of the classic protocol has begun.
    pub(crate) fn generation_begins(&mut self, group: &str, generation: i32) {
        let known = self.groups.generations.entry(group.to_owned()).or_default();
        *known = (*known).max(generation);
    }

    /// Whether this member's view is outdated.
    pub(crate) fn is_past(&self, member: &Member, partition: i32) -> bool {
        match self.groups.generations.get(&member.group) {
            Some(&generation) => member.epoch < generation,
            None if self.is_doubtful(member) => false,
            None => {
                let owner = self.groups.owners.get(&(member.group.clone(), 0, partition));
                owner.is_some_and(|owner| owner.who != member.who)
            }
        }
    }

    /// Records the start of a commit. Returns its offset, which is greater than all earlier ones.
    pub(crate) fn commits(&mut self, group: &str, partition: i32) -> Offset {
        let sent = self.tick();
        let commit = Commit { offset: sent as Offset, sent, answered: None, is_loose: true };
        self.groups.commits.entry((group.to_owned(), partition)).or_default().push(commit);
        sent as Offset
    }

    /// Records that a commit was accepted or rejected. `is_loose`: it was also sent on a connection that broke.
    pub(crate) fn committed(
        &mut self,
        member: &Member,
        partition: i32,
        offset: Offset,
        taken: bool,
        is_loose: bool,
        was_past: bool,
    ) {
        let Member { group, who, epoch } = member;
        self.note(who, format!("commits {offset} for {partition} of {group} in {epoch}, taken: {taken}"));
        if taken && was_past {
            violated(format!("G3: {who} has committed {offset} for {partition} of {group} in {epoch}, and is past"));
        }
        if was_past {
            self.sometimes("a commit of the past was refused");
        }
        let moment = self.tick();
        let commits = self.groups.commits.entry((group.clone(), partition)).or_default();
        if taken {
            for commit in commits.iter_mut().filter(|commit| commit.offset == offset) {
                (commit.answered, commit.is_loose) = (Some(moment), is_loose);
            }
        } else if !is_loose {
            commits.retain(|commit| commit.offset != offset);
        }
    }

    /// Checks the result of an OffsetFetch that began at the moment `began`.
    pub(crate) fn fetched(&mut self, group: &str, partition: i32, began: u64, offset: Offset) {
        self.note("reader", format!("{offset} is committed for {partition} of {group}"));
        let commits = self.groups.commits.entry((group.to_owned(), partition)).or_default();
        let found = commits.iter().find(|commit| commit.offset == offset);
        if found.is_none() && offset != -1 {
            violated(format!("G3: {offset} is committed for {partition} of {group}, and nobody's commit was taken"));
        }
        if found.is_some_and(|found| found.is_loose) {
            return;
        }
        // A commit is replaced for good by one that began after it ended, and that ended before this fetch.
        let replaced = commits.iter().find(|commit| {
            commit.answered.is_some_and(|answered| answered < began)
                && found.is_none_or(|found| found.answered.is_some_and(|answered| answered < commit.sent))
        });
        if let Some(replaced) = replaced {
            violated(format!(
                "G2: {offset} is committed for {partition} of {group}, and {} was acknowledged",
                replaced.offset
            ));
        }
    }

    /// Records that a member holds an instance id, which it requested at the moment `asked`.
    pub(crate) fn bears(&mut self, instance: &str, member_id: &str, asked: u64) {
        let answered = self.tick();
        let before = self.groups.identities.insert(instance.to_owned(), (member_id.to_owned(), answered));
        if let Some((_, before)) = before.filter(|(id, _)| id != member_id) {
            self.sometimes("a static member was replaced");
            if before > asked {
                // The two requests were concurrent, so only the coordinator knows which came later.
                self.groups.identities.remove(instance);
            }
        }
    }

    /// G5: a member got a successful response although another member holds its instance id.
    pub(crate) fn still_bears(&mut self, who: &str) -> ! {
        violated(format!("G5: {who} is still a member, and another one bears its instance id"));
    }

    /// G4: while all members of a group are active, every partition has an owner.
    pub(crate) fn check_group(&self, group: &str, partitions: i32) {
        let generation = self.groups.generations.get(group).copied().unwrap_or(0);
        let now = self.clock.monotonic();
        for partition in 0..partitions {
            let owner = self.groups.owners.get(&(group.to_owned(), generation, partition));
            if owner.is_none_or(|owner| owner.lives_until <= now) {
                violated(format!("G4: nobody has {partition} of {group} in peace: {owner:?}"));
            }
        }
    }

    /// Whether another member holds this instance id.
    pub(crate) fn is_replaced(&self, instance: &str, member_id: &str) -> bool {
        self.groups.identities.get(instance).is_some_and(|(id, _)| id != member_id)
    }
}
