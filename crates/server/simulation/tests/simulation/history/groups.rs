//! Groups: who owns what, and what was committed. G1 to G3, G5.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Offset;

use super::{History, violated};

/// What a member knows of itself.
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
    /// The node cannot take it for dead before.
    lives_until: Duration,
}

#[derive(Debug)]
struct Commit {
    offset: Offset,
    sent: u64,
    answered: Option<u64>,
    /// It may still arrive, or arrive once more.
    is_loose: bool,
}

#[derive(Default)]
pub(super) struct Groups {
    /// By group, generation (0 with member epochs) and partition.
    owners: BTreeMap<(String, i32, i32), Owner>,
    /// Members of whom something may still arrive, until then.
    doubts: BTreeMap<String, Duration>,
    generations: BTreeMap<String, i32>,
    commits: BTreeMap<(String, i32), Vec<Commit>>,
    identities: BTreeMap<String, (String, u64)>,
}

impl History {
    /// A member was given partitions. `generation` is 0 where the coordinator assigns.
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

    /// The node has heard a member: it will not be taken for dead before.
    pub(crate) fn lives(&mut self, member: &Member, until: Duration) {
        let until = if self.is_doubtful(member) { Duration::ZERO } else { until };
        for ((group, ..), owner) in &mut self.groups.owners {
            if *group == member.group && owner.who == member.who {
                owner.lives_until = until;
            }
        }
    }

    /// A heartbeat was not answered. Heartbeats have no order: one that comes when its member has long sent others says what that member
    /// owned then, and the node believes that it has let go of the rest.
    pub(crate) fn doubts(&mut self, member: &Member) {
        self.groups.doubts.insert(member.who.clone(), self.clock.monotonic() + LATEST);
        self.lives(member, Duration::ZERO);
    }

    fn is_doubtful(&self, member: &Member) -> bool {
        self.groups.doubts.get(&member.who).is_some_and(|until| self.clock.monotonic() < *until)
    }

    /// A member has let go of these partitions, before it says so.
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

    /// Is a member of the past who says this?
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

    /// An offset is being committed; gives back the offset, greater than all before.
    pub(crate) fn commits(&mut self, group: &str, partition: i32) -> Offset {
        let sent = self.tick();
        let commit = Commit { offset: sent as Offset, sent, answered: None, is_loose: true };
        self.groups.commits.entry((group.to_owned(), partition)).or_default().push(commit);
        sent as Offset
    }

    /// The commit was taken, or refused. `is_loose`: it was also sent on a connection that broke.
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

    /// Somebody who began to ask at this moment was told this offset.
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
        // It was replaced for good by one that began after its end, and ended before this question.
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

    /// A member bears an instance id from now on; it has asked for it at this moment.
    pub(crate) fn bears(&mut self, instance: &str, member_id: &str, asked: u64) {
        let answered = self.tick();
        let before = self.groups.identities.insert(instance.to_owned(), (member_id.to_owned(), answered));
        if let Some((_, before)) = before.filter(|(id, _)| id != member_id) {
            self.sometimes("a static member was replaced");
            if before > asked {
                // Both asked at the same time: only the node knows who came later.
                self.groups.identities.remove(instance);
            }
        }
    }

    /// G5: a member was told that all is well, though another one bears its instance id.
    pub(crate) fn still_bears(&mut self, who: &str) -> ! {
        violated(format!("G5: {who} is still a member, and another one bears its instance id"));
    }

    /// G4: every partition of a group that all its members attend has an owner.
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

    /// Is another member known by this instance id?
    pub(crate) fn is_replaced(&self, instance: &str, member_id: &str) -> bool {
        self.groups.identities.get(instance).is_some_and(|(id, _)| id != member_id)
    }
}
