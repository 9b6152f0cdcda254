//! Discards the progress that groups have made in a rehearsal. Otherwise they would skip those records after a real
//! switch. The mirror then copies the source's offsets again.
//!
//! A switch ends the copying and makes a mirrored topic writable. A rehearsal is a trial switch, after which the topic
//! returns to its mirror.

use std::collections::BTreeSet;

use groups::{Answer, CarriedOffsets, CarriedTopic, Command, ShareAnswer, ShareCommand, ShareGroup};
use types::{ErrorCode, Str};
use wire::MirrorTask;

use super::gather::task;
use super::offsets::{Pending, finish_commits};
use super::view::{LocalTopic, REWOUND_MS, View, names_of, of_topics, removal};
use super::{Mirrors, Result, unavailable};

/// The task for the group coordinators.
pub(super) const DISCARD: &str = "discard-rehearsal";
/// The key of the time at which a rehearsal made the topic writable. It is removed when the progress is discarded.
pub(super) const REHEARSAL_MS: &str = "rehearsal.ms";

impl Mirrors {
    /// Makes all group coordinators discard the progress in those of `topics` that were rehearsed.
    /// Runs before the offsets are clamped, because a clamped offset looks like a commit of the rehearsal.
    /// The clamp moves the groups' offsets back into the truncated logs.
    pub(super) async fn discard_rehearsal(&self, view: &mut View, mut topics: Vec<LocalTopic>) -> Result<()> {
        // `number` is -1 for a key that is not set.
        topics.retain(|topic| topic.stored.number(REHEARSAL_MS) >= 0);
        if topics.is_empty() {
            return Ok(());
        }
        // This fails unless the coordinator of every group has done the task, so the key stays until then.
        self.gather_from_coordinators(view, &task(view, DISCARD, names_of(&topics))).await?;
        self.update(view, of_topics(topics.iter().map(|topic| topic.update(vec![removal(REHEARSAL_MS)])).collect()))
            .await
    }

    /// Does the task `DISCARD` for the groups whose coordinator is on this broker. It deletes the offsets that were
    /// committed in the task's topics since their rehearsal began, and undoes the progress of share groups there.
    /// An `unavailable` error is retriable.
    pub(super) async fn discard_local(&self, task: &MirrorTask) -> Result<()> {
        // The task is rejected if the mirror has changed since it was sent.
        self.check_current(task)?;
        let loading = || unavailable("waiting for the group coordinators");
        if self.parts.groups.is_loading() {
            return Err(loading());
        }

        // These are the mirror's topics, each with the keys that the mirror has `stored` for it.
        let mut topics = self.view(&task.mirror).topics;
        topics.retain(|name, _| task.topics.contains(name));
        for id in self.group_ids() {
            // The number of partitions of `__consumer_offsets` locates the group's coordinator. The callback gets that
            // coordinator's replicated state (`ledger`) and its in-memory state (`soft`). It is not called if the
            // coordinator has moved or is loading, and `found` then stays `None`.
            let mut found = None;
            self.parts.groups.read(&id, self.offsets_partitions(), &mut |ledger, soft| {
                let rehearsed = ledger.committed_offsets(soft, &id).filter(|(topic, _, own)| {
                    topics.get(*topic).is_some_and(|topic| own.commit_timestamp > topic.stored.number(REHEARSAL_MS))
                });
                let keys: Vec<_> = rehearsed.map(|(topic, number, _)| (topic.clone(), number)).collect();
                let has_members = ledger.overview(soft, &id).is_some_and(|(_, member_count)| member_count > 0);
                let commands = ledger.share_group(&id).map(|group| share_commands(group, topics.values()));
                found = Some((keys, has_members, commands.unwrap_or_default()));
            });
            let (keys, has_members, commands) = found.ok_or_else(loading)?;

            // A member would commit its position again.
            if has_members && !keys.is_empty() {
                return Err(unavailable(still_running(&id)));
            }

            // `begin_delete` submits the deletion of these offsets. `finish_commits` waits for it, and returns the
            // failures.
            let mut pending = Pending::new();
            self.begin_delete(&id, &keys, &mut pending);
            if let Some(problem) = finish_commits(pending).await.pop() {
                return Err(unavailable(problem));
            }
            for command in commands {
                self.change_share_group(&id, command).await.map_err(|code| match code {
                    ErrorCode::NonEmptyGroup => unavailable(still_running(&id)),
                    code => unavailable(format!("cannot update the offsets of share group {id}: {code}")),
                })?;
            }
        }
        Ok(())
    }

    /// Submits a command to a share group's coordinator, and waits for it. Returns the first error of any topic.
    pub(super) async fn change_share_group(
        &self,
        id: &Str,
        command: ShareCommand,
    ) -> std::result::Result<(), ErrorCode> {
        match self.parts.groups.submit(id, self.offsets_partitions(), Command::Share(id.detached(), command))?.await {
            Answer::Share(ShareAnswer::Changed(failures)) => failures.into_values().next().map_or(Ok(()), Err),
            Answer::Share(ShareAnswer::Error(code, _)) | Answer::Done(code) => Err(code),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }
}

fn still_running(id: &str) -> String {
    format!("group {id} has run in the rehearsal: stop its members in this cluster")
}

/// The commands that undo a share group's progress in these topics.
/// A copied share group returns to its last copy. Any other loses its state if it got an assignment in the rehearsal.
fn share_commands<'a>(group: &ShareGroup, topics: impl Iterator<Item = &'a LocalTopic>) -> Vec<ShareCommand> {
    let mut restored = CarriedOffsets::new();
    let mut deleted = BTreeSet::new();
    for topic in topics {
        let id = topic.image.id;
        // `numbers` are the partitions in which the group has state.
        let Some(numbers) = group.initialized().get(&id) else { continue };
        // A carried offset is the start offset that was last copied from the source. It is valid for one generation,
        // which changes when the topic joins a mirror again. A partition without one starts at 0.
        let generation = topic.stored.number(REWOUND_MS);
        let copied = |number: i32| group.carried_offset(id, number, generation);
        if numbers.iter().any(|number| copied(*number).is_some()) {
            let offsets = numbers.iter().map(|number| (*number, copied(*number).unwrap_or(0))).collect();
            restored.insert(id, CarriedTopic { generation, offsets });
        } else if group.assigned_at_ms() > topic.stored.number(REHEARSAL_MS) {
            deleted.insert(id);
        }
    }

    let restore = (!restored.is_empty()).then_some(ShareCommand::CarryOffsets(restored));
    let delete = (!deleted.is_empty()).then_some(ShareCommand::DeleteOffsets(Some(deleted)));
    restore.into_iter().chain(delete).collect()
}
