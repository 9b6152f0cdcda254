//! What happens to a group between heartbeats: topics change, a target comes due, and members that wait for news hear it.
//!
//! A member whose heartbeat is held is brought forward like one that has just sent it. So a change reaches all members that
//! are held within one decision, or a few where one cannot write so much.

use machine::Ticket;
use types::{ErrorCode, Str};

use super::ConsumerHeartbeatAnswer;
use super::draft::Draft;
use super::heartbeat::Change;
use super::member::{ConsumerMember, partitions_of};
use super::target::Target;
use crate::Answer;
use crate::coordinator::Turn;
use crate::timers::Timer;

/// A change of topics for which there was no memory, or no room in the log, is looked at again after so long.
const RETRY_MS: i64 = 5_000;

/// A member that hears something.
struct News {
    member_id: Str,
    before: ConsumerMember,
    after: ConsumerMember,
}

impl Turn<'_> {
    /// These topics were made, have grown, or are gone: the groups that read them, or may, are looked at again.
    pub(crate) fn topics_changed(&mut self, ticket: Ticket, names: &[Str]) {
        let durable = self.durable;
        for (group_id, group) in &durable.consumers {
            let has_patterns = group.regexes().next().is_some();
            if !group.is_empty() && (has_patterns || names.iter().any(|name| group.is_subscribed_to(name))) {
                self.soft.stale_groups.insert(group_id.clone());
                self.soft.timers.schedule(Timer::Consumers(group_id.clone()), self.now.monotonic);
            }
        }
        self.answer(ticket, Answer::Done(ErrorCode::None));
    }

    /// Brings the group's epoch and target up to date and tells those who are held.
    pub(crate) fn tend_consumers(&mut self, group_id: &Str) {
        let is_stale = self.soft.stale_groups.remove(group_id.as_str());
        if self.consumer_group(group_id).is_none() {
            return;
        }
        let topics = self.soft.topics.clone();
        let mut draft = self.draft(group_id);
        if is_stale && !draft.group().is_empty() {
            self.look_at_patterns(&mut draft);
            draft.follow_topics(&topics);
        }
        let target = self.retarget(&mut draft).unwrap_or(Target::Current);
        let (news, is_complete) = self.find_news(&mut draft);
        let has_changed = draft.has_changed();
        if self.commit_draft(draft).is_err() {
            // For what they shall have members ask by themselves, but nothing tells of the topics again.
            if is_stale {
                self.soft.stale_groups.insert(group_id.clone());
                self.soft.timers.schedule(Timer::Consumers(group_id.clone()), self.now.after_ms(RETRY_MS));
            }
            return;
        }
        for it in &news {
            self.time_revocation(group_id, &it.member_id, &it.before, &it.after);
            self.tell(group_id, it);
        }
        let timer = Timer::Consumers(group_id.clone());
        match target {
            // What some have given up may be what others wait for.
            _ if !is_complete || (has_changed && !news.is_empty()) => {
                self.soft.timers.schedule(timer, self.now.monotonic);
            }
            Target::DueInMs(ms) => self.soft.timers.schedule(timer, self.now.after_ms(ms)),
            Target::Current => {}
        }
    }

    /// Patterns of which a subscriber was heard since the coordinator started are matched again. The others wait for one.
    fn look_at_patterns(&self, draft: &mut Draft<'_>) {
        let Some(living) = self.soft.consumers.get(draft.id.as_str()) else { return };
        let patterns: Vec<Str> = draft.group().regexes().map(|(pattern, _)| pattern.clone()).collect();
        for pattern in patterns {
            let subscribes =
                |id: &Str| draft.group().member(id).is_some_and(|member| member.pattern() == Some(&pattern));
            let viewer = living.iter().filter(|(id, _)| subscribes(id)).find_map(|(_, member)| member.viewer.as_ref());
            let Some(viewer) = viewer else { continue };
            let topics = super::regex::resolve(&pattern, &self.soft.topics, viewer);
            if draft.group().regex(&pattern).is_none_or(|resolved| resolved.topics != topics) {
                self.resolve_pattern(draft, &pattern, viewer);
            }
        }
    }

    /// Brings forward everybody who is held, as far as one decision may write; the second value says whether that was all.
    fn find_news(&self, draft: &mut Draft<'_>) -> (Vec<News>, bool) {
        let mut news = Vec::new();
        let target_epoch = draft.group().target_epoch;
        let living = self.soft.consumers.get(draft.id.as_str()).into_iter().flatten();
        for (member_id, _) in living.filter(|(_, member)| member.held.is_some()) {
            if draft.estimated_bytes() > self.soft.options.max_record_bytes / 2 {
                return (news, false);
            }
            // Whenever one of many members says something, nearly all others have what they shall have.
            let waiting = draft.group().member(member_id).filter(|member| !member.is_reconciled_to(target_epoch));
            let Some(before) = waiting.cloned() else { continue };
            let change = Change { id: member_id.clone(), after: before.clone(), before, replaced: None };
            // A member in a state that is not known here cannot be held; it hears of it at its next heartbeat.
            let Ok(after) = self.reconcile(draft, &change, false, None) else { continue };
            if after != change.before {
                news.push(News { member_id: member_id.clone(), before: change.before, after });
            }
        }
        (news, true)
    }

    fn tell(&mut self, group_id: &Str, news: &News) {
        let living = self.soft.consumers.get_mut(group_id.as_str());
        let member = living.and_then(|members| members.get_mut(news.member_id.as_str()));
        let Some((member, ticket)) = member.and_then(|member| member.held.take().map(|ticket| (member, ticket))) else {
            return;
        };
        member.recent_change.note(self.now);
        let timer = Timer::HeldHeartbeat { group: group_id.clone(), member: news.member_id.clone() };
        self.soft.timers.cancel(timer);
        let (before, after) = (partitions_of(&news.before.assigned), partitions_of(&news.after.assigned));
        if before != after {
            member.unconfirmed_since = Some(self.now.monotonic);
        }
        let assignment = (before != after).then_some(after);
        let interval_ms = self.next_interval_ms(group_id, &news.member_id);
        let answer = ConsumerHeartbeatAnswer::told(&news.member_id, news.after.epoch, interval_ms, assignment);
        self.answer(ticket, Answer::ConsumerHeartbeat(answer));
    }
}
