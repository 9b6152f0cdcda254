//! Starts a switch. A failover does so at once. A promotion first checks that nothing would be lost, and otherwise
//! returns the blockers and leaves the mirror running. The caller repeats its request until there are none.
//!
//! A switch ends the copying and makes the topics writable. A rehearsal is a failover that `rejoin` undoes later. On
//! the way back, in a failback, the source is a standby that once took over from this cluster. A `View` is a snapshot
//! of the mirror's stored state, and its version is 0 if the mirror does not exist.

use std::collections::BTreeMap;
use std::time::Duration;

use metadata::image::mirror::{TopicState, key};
use types::{Offset, Str};
use wire::mirror_report::Replica;
use wire::{MirrorRequest, MirrorResponse, MirrorUpdate};

use super::action::Action;
use super::describe::{describe, describe_topic, divergence};
use super::gather::{Gathered, task};
use super::local::{COMMIT_FINAL, COMPARE, FLUSH, GROUPS};
use super::patterns::Patterns;
use super::resets::{CONSUMED, RESETS};
use super::source::{EARLIEST, Source};
use super::sync::{LAST_CONTACT_TIMEOUT, last_round, same_topics};
use super::view::{
    LocalTopic, MirrorState, STOPPED, View, entry, names_of, of_topics, offset_entries, removal, setting,
};
use super::{
    Key, Mirrors, Result, acls, cleanup, failback, gaps, hidden, invalid, leftovers, passwords, rejoin, source_groups,
    topics, uncopied,
};

/// How long one request waits for the topics to become writable.
const STOP_WAIT: Duration = Duration::from_secs(2);

/// The topics of a request. `None` selects all topics of the mirror.
pub(super) struct Selection(Option<Patterns>);

impl Selection {
    pub(super) fn of(request: &MirrorRequest, view: &View) -> Result<Selection> {
        if request.topics.is_empty() {
            return Ok(Selection(None));
        }
        let patterns = Patterns::parse("--topics", &request.topics)?;
        if !view.topics.keys().any(|name| patterns.matches(name)) {
            return Err(invalid(format!("no topic of mirror {} matches `{}`", view.name, request.topics)));
        }
        Ok(Selection(Some(patterns)))
    }

    /// What the operator may expect the switch to include, although it does not.
    fn omissions(&self, view: &View) -> Vec<Str> {
        let mut notes = uncopied::topic_warnings(view, |name| self.includes(name));
        notes.extend(uncopied::pattern_warnings(view));
        let unmatched = self.0.iter().flat_map(|patterns| patterns.unmatched(view.topics.keys()));
        notes.extend(
            unmatched.map(|pattern| format!("the pattern `{pattern}` in --topics matches no mirrored topic").into()),
        );
        notes
    }

    pub(super) fn includes(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|patterns| patterns.matches(topic))
    }

    /// Those whose switch has not started.
    fn pending(&self, view: &View) -> Vec<LocalTopic> {
        let is_pending =
            |topic: &&LocalTopic| !matches!(topic.stored.state(), TopicState::Stopping | TopicState::Stopped);
        view.topics.values().filter(|topic| self.includes(&topic.image.name)).filter(is_pending).cloned().collect()
    }
}

impl Mirrors {
    /// Switches the selected topics, and waits briefly until they are writable. A repeated request continues the wait.
    /// `is_planned` is true for a promotion, which needs the source, and false for a failover or a rehearsal.
    /// The response's `blockers` are the reasons why the switch has not started or finished, and its `notes` are
    /// warnings.
    pub(super) async fn switch(
        &self,
        mut view: View,
        request: &MirrorRequest,
        is_planned: bool,
    ) -> Result<MirrorResponse> {
        let selection = Selection::of(request, &view)?;
        let mut source = is_planned.then(|| self.source(&view.name, &view.stored)).transpose()?;
        let mut response = MirrorResponse::default();
        // A switch of all topics also stops the mirror, so that it adds no further ones.
        let stops_mirror = selection.0.is_none() && view.state() != MirrorState::Stopped;
        // This turns false if a failover's last attempt to reach the source fails, which spares a second attempt below.
        let mut source_may_respond = true;

        let is_rehearsal = Action::of(request) == Some(Action::Rehearse);
        if is_rehearsal {
            // Only a topic that is being copied can rejoin the mirror afterwards.
            selection.pending(&view).iter().try_for_each(rejoin::check_rehearsable)?;
        } else {
            response.notes.extend(self.end_rehearsal(&mut view, &selection, request).await?);
        }

        if stops_mirror || !selection.pending(&view).is_empty() {
            // The status is what the brokers report about their replicas, with the source's end offsets.
            let status = match &mut source {
                Some(source) => self.prepare(source, &mut view, &selection, request, &mut response).await?,
                None => {
                    // A failover tries briefly to copy the group offsets once more, and to read the source's end
                    // offsets.
                    let ends = match self.source(&view.name, &view.stored) {
                        Ok(mut source) if !request.dry_run => last_round(self, &view.name, &mut source).await,
                        _ => BTreeMap::new(),
                    };
                    // The last round may have changed the mirror.
                    view = self.view(&request.name);
                    source_may_respond = !ends.is_empty();
                    if view.version == 0 {
                        return Err(invalid(format!("mirror {} has been deleted", view.name)));
                    }
                    let mut status = self.status(&view).await;
                    status.source_ends.extend(ends);
                    status
                }
            };

            // With `Active` for the mirror's state, a topic shows its own state even while the mirror is paused.
            let described =
                selection.pending(&view).into_iter().map(|topic| describe_topic(&topic, MirrorState::Active, &status));
            for name in described.filter(|topic| topic.state == TopicState::Failed.name()).map(|topic| topic.name) {
                let note =
                    format!("topic {name} has failed, so it may lack more of the source's records than its lag shows");
                response.notes.push(note.into());
            }
            // These notes say why the mirror cannot tell which users the source has deleted.
            response.notes.extend(passwords::doubts(&view));
            // A promotion has checked these things. A failover warns of compacted partitions that may have missed a
            // tombstone, and of groups whose offsets were reset here.
            if !is_planned {
                // The texts leave out the advice to alter the mirror, which a stopped mirror does not allow.
                let may_alter = false;
                let mut differences = leftovers::deleted_users(&view, may_alter);
                response.notes.extend(selection.pending(&view).iter().filter_map(gaps::warning));
                // `gather` sends a task to all brokers. For `RESETS`, they name the groups that were reset here.
                for note in self.gather(&view, &task(&view, RESETS, names_of(&selection.pending(&view)))).await.notes {
                    if note.contains(CONSUMED) { differences.push(note) } else { response.notes.push(note) }
                }
                // A deleted user would get access, and a tested group would skip records. The command therefore begins
                // with a dry run, and leaves out that step if the operator accepts the differences.
                match request.dry_run && !is_rehearsal && !selection.pending(&view).is_empty() {
                    true => response.blockers.extend(differences),
                    false => response.notes.extend(differences),
                }
            }
            // These notes name the applications' state and the ACLs that the mirror has not copied.
            response.notes.extend(super::not_carried::notes(&view, &selection.pending(&view), is_planned));
            if !self.parts.logs.settings.get_str("authorizer.class.name").is_empty() {
                response.notes.push(acls::not_carried(&view));
            }

            if request.dry_run || !response.blockers.is_empty() {
                response.notes.extend(selection.omissions(&view));
                return Ok(respond(response, &view, &status, &selection));
            }

            let mut update = self.stopping(&selection.pending(&view), &status, is_planned);
            if stops_mirror {
                update.settings.push(setting(key::STATE, Some(STOPPED)));
            }
            if is_rehearsal {
                // The flag goes first, because the topic's new state must not become visible without it.
                for topic in update.topics.iter_mut() {
                    topic.entries.insert(0, entry(rejoin::REHEARSAL, true));
                }
            } else if !stops_mirror {
                // The mirror continues, so it remembers the switched topics. It must not add one again that is deleted
                // here later.
                update.settings.extend(selection.pending(&view).iter().map(super::switched::entry_for));
            }
            tracing::info!(mirror = %view.name, topics = update.topics.len(), is_planned, "switching mirrored topics to this cluster");
            self.update(&mut view, update).await?;
        }

        // The leaders now seal their logs: they append the markers that end the copy. The response waits a short time
        // for that.
        let names: Vec<Str> = view.topics.keys().filter(|name| selection.includes(name)).cloned().collect();
        let are_writable =
            self.parts.logs.cluster.wait_for(|image| names.iter().all(|name| image.read_only_topic(name).is_none()));
        let is_done = tasks::timeout(STOP_WAIT, are_writable).await.is_some();
        // A failover suspends retention and compaction, until the source or the operator confirms the copied configs.
        if is_done && !is_planned && !request.dry_run {
            if source_may_respond {
                self.try_confirm_cleanup(&view.name).await;
            }
            // In a failover, this field is `--accept-retention`.
            if request.truncate {
                self.accept_cleanup(&view.name, &selection).await?;
            }
        }

        // A broker responds to the status request only once it has this view's metadata, so its response also shows
        // that it accepts writes. A broker's error is therefore a blocker.
        let view = self.view(&view.name);
        response.notes.extend(selection.omissions(&view));
        response.notes.extend(cleanup::suspension_warning(&view));
        let mut status = self.status(&view).await;
        response.blockers.extend(status.errors.iter().map(|error| error.message.clone()));
        if !is_done {
            response.blockers.push(
                status.problems.first().cloned().unwrap_or_else(|| "the leaders are writing the final markers".into()),
            );
        } else if let Some(source) = &mut source {
            // Nothing fences the source, so a producer may have written after the last check.
            // After an error no end offset is known, which the note below reports.
            let topics = source.metadata(Some(&names)).await.unwrap_or_default();
            let ends = source.end_offsets(&same_topics(&view, &topics)).await;
            let mut keys = names.iter().filter_map(|name| view.topics.get(name)).flat_map(LocalTopic::keys);
            if let Some((topic, number)) = keys.find(|key| !ends.contains_key(key)) {
                response.notes.push(
                    format!(
                        "cannot check {topic}-{number} for late writes at the source: run `vltava cluster health` later"
                    )
                    .into(),
                );
            }
            status.source_ends.extend(ends);
        }
        Ok(respond(response, &view, &status, &selection))
    }

    /// A failover turns the rehearsal of its topics into a real one. Returns a warning if it does.
    async fn end_rehearsal(
        &self,
        view: &mut View,
        selection: &Selection,
        request: &MirrorRequest,
    ) -> Result<Option<Str>> {
        let topics = view.topics.values().filter(|topic| selection.includes(&topic.image.name));
        let rehearsed = topics.filter(|topic| rejoin::is_rehearsal(&topic.stored));
        let updates: Vec<_> = rehearsed.map(|topic| topic.update(vec![removal(rejoin::REHEARSAL)])).collect();
        if updates.is_empty() {
            return Ok(None);
        }
        if Action::of(request) == Some(Action::Promote) {
            return Err(invalid(format!(
                "a rehearsal is in progress: run `vltava mirrors rejoin {}` first",
                view.name
            )));
        }
        self.update(view, MirrorUpdate { validate_only: request.dry_run, ..of_topics(updates) }).await?;
        Ok(Some(
            "the topics keep what the rehearsal wrote, and lack all that the source has received since it began".into(),
        ))
    }

    /// Ends a failover's suspension of retention and compaction, if the source responds in time with the same configs.
    /// A failure is ignored, because the suspension is reported.
    pub(super) async fn try_confirm_cleanup(&self, name: &str) {
        let mut view = self.view(name);
        if let Ok(mut source) = self.source(name, &view.stored) {
            tasks::timeout(LAST_CONTACT_TIMEOUT, Box::pin(self.confirm_cleanup(&mut source, &mut view))).await;
        }
    }

    /// Ends that suspension for the selected topics, without the source.
    async fn accept_cleanup(&self, name: &str, selection: &Selection) -> Result<()> {
        let mut view = self.view(name);
        let topics = cleanup::suspended(&view).into_iter().filter(|topic| selection.includes(&topic.image.name));
        let updates: Vec<_> = topics.map(|topic| topic.update(vec![removal(key::CLEANUP_SUSPENDED)])).collect();
        if updates.is_empty() { Ok(()) } else { self.update(&mut view, of_topics(updates)).await }
    }

    /// The update that puts these topics into the state `Stopping`, and records the source's end offsets and the lag.
    fn stopping(&self, topics: &[LocalTopic], status: &Gathered, is_planned: bool) -> MirrorUpdate {
        let updates = topics.iter().map(|topic| {
            let described = describe_topic(topic, MirrorState::Active, status);
            let ends: Vec<Offset> = described.partitions.iter().map(|partition| partition.source_end_offset).collect();
            let mut entries = offset_entries(key::SOURCE_ENDS, &ends);
            // `divergence` has, by partition, the offset from which the source may have other records than the copy.
            entries.extend(offset_entries(key::DIVERGED_AT, &divergence(topic, status)));
            // The fingerprints of the source's groups serve only to follow their deletion, which ends here.
            entries.extend(topic.replace_offsets(key::GROUPS, &[]));
            // A failover may have missed the source's last changes of configs, so retention and compaction pause. Its
            // time is recorded for the clients that must notice a possible loss of records.
            if !is_planned {
                entries.push(entry(key::CLEANUP_SUSPENDED, true));
                entries.push(entry(metadata::state::lineage::FAILED_OVER_MS, self.now_ms()));
            }
            entries.extend([
                entry(key::LAG_MS, described.lag_ms),
                entry(key::COMPLETE_MS, self.now_ms()),
                removal(key::ERROR),
            ]);
            topic.enter(TopicState::Stopping, entries)
        });
        of_topics(updates.collect())
    }

    /// Copies what is left, and adds the reasons against a promotion to the response.
    /// Returns the brokers' reports, with the source's current end offsets.
    async fn prepare(
        &self,
        source: &mut Source,
        view: &mut View,
        selection: &Selection,
        request: &MirrorRequest,
        response: &mut MirrorResponse,
    ) -> Result<Gathered> {
        if view.state() == MirrorState::Paused {
            return Err(invalid(format!("the mirror is paused: run `vltava mirrors resume {}` first", view.name)));
        }

        let mut topics = topics::list(source, view).await?;
        let blockers = &mut response.blockers;
        // `listed` keeps all topics of the mirror, and `topics` only those of this request.
        let listed = topics.clone();
        topics.retain(|name, _| selection.includes(name));
        // The source's topics, configs, ACLs and list of users are followed once more. The topics and patterns that the
        // mirror does not copy are stored, so that the notes of the switch can name them.
        let includes_acls = true;
        let problems = self.follow_source(source, view, &topics, includes_acls).await?;
        Box::pin(self.follow_users(source, view)).await?;
        self.store_uncopied(view, &listed, &problems).await?;
        self.store_unmatched(view, "topics.include", &source.unmatched).await?;
        blockers.extend(problems.into_iter().map(|problem| problem.text));

        let pending = selection.pending(view);
        // Only the topics that are still copies of the same topics at the source are checked further.
        let mut topics = same_topics(view, &topics);
        topics.retain(|name, _| view.image.read_only_topic(name).is_some());
        let ends = source.end_offsets(&topics).await;
        let mut status = self.status(view).await;
        status.source_ends.extend(ends.clone());

        // Each topic must have caught up, and be idle at the source.
        for topic in &pending {
            let described = describe_topic(topic, MirrorState::Active, &status);
            if described.state == TopicState::Failed.name() {
                return Err(invalid(format!("topic {} has failed: {}", described.name, described.error)));
            }
            let reason = match described.state == TopicState::Mirroring.name() {
                true => topic
                    .keys()
                    .iter()
                    .find_map(|key| blocker(key, ends.get(key), status.leaders.get(key), request.quiet_ms)),
                false if described.error.is_empty() => Some(format!("topic {} is {}", described.name, described.state)),
                false => Some(format!("topic {} is {}; {}", described.name, described.state, described.error)),
            };
            // `gaps::warning` is set while a compacted partition awaits its check for missed tombstones.
            blockers.extend(reason.map(Str::from).or_else(|| gaps::warning(topic)));
        }

        if blockers.is_empty() && !request.dry_run {
            // The empty update raises the mirror's version. Brokers then reject the tasks of earlier rounds, so no
            // older copy of the offsets can overwrite the final one.
            self.update(view, MirrorUpdate::default()).await?;
        }

        let found = self.check_groups(source, view, &pending, &ends, response).await?;
        // Nothing follows the source's log start offsets after the switch, so they are compared now.
        let starts = source.offsets_at(&topics, EARLIEST).await;
        for topic in &pending {
            let keeps_more = |key: &&Key| {
                let own = status.leaders.get(*key).filter(|_| source.settings.follows_log_start);
                own.zip(starts.get(*key)).is_some_and(|(own, start)| own.log_start_offset < *start)
            };
            if let Some((name, number)) = topic.keys().iter().find(keeps_more) {
                let cause = format!("{name}-{number} still has records that the source has deleted");
                response.blockers.push(format!("{cause}: wait, or keep them with log.start.follow=false").into());
            }
            let deleted = |key: &Key| Some((status.leaders.get(key)?.log_start_offset - starts.get(key)?).max(0));
            if let count @ 1.. = topic.keys().iter().filter_map(deleted).sum::<i64>() {
                let name = &topic.image.name;
                response.notes.push(
                    format!("retention has deleted {count} old records of {name} here that the source still has")
                        .into(),
                );
            }
        }

        // A dry run checks this even if there are other blockers, so that it names these before the applications stop.
        if request.dry_run || response.blockers.is_empty() {
            response.blockers.extend(Box::pin(hidden::find(source, view)).await?);
            let mut left = leftovers::topics(source, view, &listed);
            left.retain(|name| selection.includes(name));
            Box::pin(self.check_leftovers(source, view, &pending, &left, response)).await?;
        }

        // `returning` are the topics that fail back. The source's group offsets replace all others in them, so that
        // happens only after the checks that may need an operator.
        let mut returning = failback::returning_topics(source, view, &self.parts.cluster_id).await?;
        returning.retain(|name| topics.contains_key(name));
        // This copies the share groups' offsets and the groups' configs, and adds a blocker for an active share group.
        Box::pin(self.finish_group_state(source, view, &found, &returning, request.dry_run, response)).await?;
        if response.blockers.is_empty() && !request.dry_run {
            // For `COMMIT_FINAL`, the group coordinators commit the source's offsets, and report those that they do not
            // take.
            let copied = self.copy_offsets(view, COMMIT_FINAL, &returning, found.groups.clone()).await?;
            response.notes.extend(copied.notes);
            response.blockers.extend(copied.problems);
            response.blockers.extend(self.flush(view, &pending, &ends).await);
            // A consumer that assigns its own partitions is no member of its group. Only a second read of the offsets
            // shows that it still runs. It is a final read like the first one, so it accepts no offset that an open
            // transaction may still change.
            let is_final = true;
            if source_groups::read(source, &ends, is_final).await.groups != found.groups
                || source.end_offsets(&topics).await != ends
            {
                response
                    .blockers
                    .push("the source still receives records or offsets: stop its producers and consumers".into());
            }
        }
        Ok(status)
    }

    /// On the way back, a switch must not bring back what was removed at the source. `left` are topics that it lacks.
    async fn check_leftovers(
        &self,
        source: &mut Source,
        view: &View,
        pending: &[LocalTopic],
        left: &[Str],
        response: &mut MirrorResponse,
    ) -> Result<()> {
        // The mirror still runs, so both kinds of text can suggest `vltava mirrors alter`, which `true` selects.
        response.blockers.extend(leftovers::deleted_users(view, true));
        if failback::is_failback(source, view, &self.parts.cluster_id).await? {
            response.blockers.extend(leftovers::extra_users(source, view).await?);
            response.blockers.extend(leftovers::describe_topics(view, left, true));
            response.blockers.extend(self.extra_permissions(source, view, names_of(pending)).await?);
        } else if source.settings.copies_acls {
            // Outside a failback, permissions that exist only here are no blocker.
            response.notes.extend(self.extra_permissions(source, view, names_of(pending)).await?);
        }
        Ok(())
    }

    /// Returns the source's group offsets, and adds the reasons why they may be incomplete or still change.
    async fn check_groups(
        &self,
        source: &mut Source,
        view: &mut View,
        topics: &[LocalTopic],
        ends: &BTreeMap<Key, Offset>,
        response: &mut MirrorResponse,
    ) -> Result<source_groups::SourceGroups> {
        // In a final read, an offset that an open transaction may still change is a problem.
        let is_final = true;
        let found = source_groups::read(source, ends, is_final).await;
        response.blockers.extend(found.problems.iter().cloned());
        for id in found.groups.iter().filter(|group| group.is_active).map(|group| &group.group_id) {
            response
                .blockers
                .push(format!("group {id} has members at the source: stop them, or add it to groups.exclude").into());
        }

        // Each group with offsets here is compared with the source, to find offsets that the source lacks.
        let at_source: BTreeMap<_, _> = found.groups.iter().map(|group| (&group.group_id, &group.commits)).collect();
        let mut local = Vec::new();
        for id in self.gather_from_coordinators(view, &task(view, GROUPS, names_of(topics))).await?.group_ids {
            // ListGroups silently omits a group that has no coordinator or may not be described. FindCoordinator shows
            // whether that is why the group is missing.
            if response.blockers.is_empty() && source.settings.selects_group(&id) && !found.listed.contains(&id) {
                let error = source_groups::find_coordinator(source, &id).await.err();
                response.blockers.extend(error.map(|error| Str::from(format!("group {id}: {}", error.message))));
            }
            if source.settings.selects_group(&id) {
                let commits = at_source.get(&id).map(|commits| commits.to_vec()).unwrap_or_default();
                local.push(wire::mirror_task::Group { group_id: id, commits, ..Default::default() });
            }
        }

        if response.blockers.is_empty() {
            // For `COMPARE`, the group coordinators commit nothing, and only report such offsets.
            let compared = self.copy_offsets(view, COMPARE, &names_of(topics), local).await?;
            response.notes.extend(compared.notes);
            response.blockers.extend(compared.problems);
        }
        Ok(found)
    }

    /// Makes the copy as durable as acknowledged records, since nothing is fetched again after the switch.
    /// Returns a blocker for the first partition that is not durable up to its end offset at the source.
    async fn flush(&self, view: &View, topics: &[LocalTopic], ends: &BTreeMap<Key, Offset>) -> Option<Str> {
        let flushed = self.gather(view, &task(view, FLUSH, names_of(topics))).await;
        // After `FLUSH`, `committed_end` is the leader's log end offset if its whole log is durable, and otherwise -1.
        let (key, _) = ends
            .iter()
            .find(|(key, end)| flushed.leaders.get(*key).is_none_or(|leader| leader.committed_end != **end))?;
        let reason = flushed.leaders.get(key).map_or("no leader has responded", |leader| leader.error.as_str());
        Some(format!("{}-{} is not durable here yet: {reason}", key.0, key.1).into())
    }
}

/// Why a partition cannot be promoted yet; `None` if it can. `leader` is the report of its leader here, and `quiet_ms`
/// is the time for which the source must have received no record.
fn blocker(key: &Key, source_end: Option<&Offset>, leader: Option<&Replica>, quiet_ms: i64) -> Option<String> {
    let reason = match source_end.copied().zip(leader) {
        None => "has no leader at the source".to_owned(),
        Some((end, leader)) if leader.high_watermark < end => {
            format!("is {} records behind", end - leader.high_watermark)
        }
        Some((_, leader)) if leader.source_end_offset < 0 => "has not been compared with the source yet".to_owned(),
        Some((end, leader)) if leader.log_end_offset != end || leader.idle_ms < quiet_ms => {
            "has not been idle at the source for long enough: stop its producers".to_owned()
        }
        Some((end, leader)) if leader.last_stable_offset < end => {
            "has an open transaction: let it end at the source".to_owned()
        }
        Some(_) => return None,
    };
    Some(format!("{}-{} {reason}", key.0, key.1))
}

/// Completes the response with the description of the mirror's selected topics.
fn respond(response: MirrorResponse, view: &View, status: &Gathered, selection: &Selection) -> MirrorResponse {
    let mut mirror = describe(view, status);
    mirror.topics.retain(|topic| selection.includes(&topic.name));
    MirrorResponse { mirrors: vec![mirror], ..response }
}
