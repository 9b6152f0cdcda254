//! The requests of `vltava mirrors`. Any broker handles them.
//!
//! A mirror copies the topics of another cluster, its source. A switch (`promote` or `failover`) ends the copying and
//! makes the topics writable. A `View` is a snapshot of one mirror's stored state, and has version 0 if the mirror does
//! not exist. The controller rejects an update with INVALID_UPDATE_VERSION if the mirror has changed since that
//! snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use metadata::Refusal;
use metadata::image::Configs;
use metadata::image::mirror::{TopicState, key};
use types::{Backoff, ErrorCode, Str};
use vltava_client::KeyWarning;
use wire::mirror_response::{Mirror, Partition, Topic};
use wire::{MetadataRequest, MirrorRequest, MirrorResponse, MirrorUpdate};

use super::action::Action;
use super::describe::{describe, describe_topic};
use super::promote::Selection;
use super::settings::{self, is_client_key, is_state_key};
use super::source::{Source, SourceTopics, metadata_request};
use super::topics::Plan;
use super::view::{ACTIVE, MirrorState, PAUSED, PAUSED_MS, View, entry, of_topics, removal, setting};
use super::watch::{About, DISMISSED_LAG, Problem};
use super::{
    METADATA_TIMEOUT, Mirrors, Result, acls, cleanup, failback, hidden, holes, invalid, leftovers, rejoin,
    source_groups, topics, uncopied,
};

const MAX_MIRRORS: usize = 100;
/// A request that conflicts with other changes of the mirror gets this many attempts, even if each is slow.
const MIN_ATTEMPTS: u32 = 8;
const FIRST_BACKOFF: Duration = Duration::from_millis(25);
const MAX_BACKOFF: Duration = Duration::from_millis(175);
/// How long `resume` waits for the source before it continues without it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The operation Read in a set of authorized operations.
const READ_BIT: i32 = 1 << 3;

impl Mirrors {
    /// Carries out an authorized request.
    /// After a conflict with another change of the mirror, it starts again with fresh metadata.
    pub async fn handle(&self, request: &MirrorRequest) -> Result<MirrorResponse> {
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        let mut first_conflict = None;
        loop {
            let conflict = match self.attempt(request).await {
                Err(error) if error.code == ErrorCode::InvalidUpdateVersion => error,
                result => return result,
            };

            // Every attempt conflicts until this broker's metadata has the other change.
            let deadline = *first_conflict.get_or_insert_with(tasks::now) + METADATA_TIMEOUT;
            if backoff.failures() + 1 >= MIN_ATTEMPTS && tasks::now() >= deadline {
                return Err(conflict);
            }
            tasks::sleep(backoff.next_delay(self.parts.random.next_u64())).await;
        }
    }

    /// Carries out a request on this broker's current metadata. The order of the match arms matters: the two guards
    /// reject all actions below them if the mirror does not exist, or is stopped. The large futures are boxed to keep
    /// this one small.
    async fn attempt(&self, request: &MirrorRequest) -> Result<MirrorResponse> {
        let mut view = self.view(&request.name);
        let name = &request.name;
        let mut response = MirrorResponse::default();
        let action = Action::of(request);

        match action {
            // These two actions need no mirror. For `Origins`, `name` is the id of another cluster, and the response
            // lists the topics that this cluster has taken over from it.
            Some(Action::Origins) => response.mirrors.push(self.origins(name)),
            Some(Action::Passwords) => response.mirrors.push(self.describe_passwords(request)),
            Some(Action::Describe) if name.is_empty() => {
                let names: Vec<Str> = view.image.mirrors().map(|(name, _)| name.into()).collect();
                let described: Vec<_> = names.iter().map(|name| self.describe(name)).collect();
                response.mirrors = tasks::join_all(described).await;
            }
            Some(Action::Create) => {
                check_new(&view)?;
                // This fails if a controller runs Apache Kafka, whose snapshots would lose the mirror.
                Box::pin(self.check_controllers(&view)).await?;
                return Box::pin(self.configure(view, request)).await;
            }
            // A view has the version 0 if no such mirror is stored.
            _ if view.version == 0 => {
                let message = format!("mirror {name} does not exist: `vltava mirrors list` shows the mirrors");
                return Err(Refusal::new(ErrorCode::ResourceNotFound, message));
            }
            Some(Action::Describe) => response.mirrors.push(self.describe(name).await),
            Some(Action::Rejoin) => return Box::pin(self.configure(view, request)).await,
            Some(Action::Promote | Action::Failover | Action::Rehearse) => {
                return Box::pin(self.switch(view, request, action == Some(Action::Promote))).await;
            }
            Some(Action::Delete) => {
                // A failover suspends retention and compaction, which blocks the deletion. The source may be able to
                // end that suspension by confirming the topics' configs.
                self.try_confirm_cleanup(name).await;
                view = self.view(name);
                let update = deletion(&view)?;
                // Unlike `update`, `submit` leaves the new version at 0, which makes the controller remove the mirror.
                self.submit(&mut view, MirrorUpdate { validate_only: request.dry_run, ..update }).await?;
                tracing::info!(mirror = %name, dry_run = request.dry_run, "mirror deleted");
            }
            Some(Action::Dismiss) => {
                self.dismiss(&mut view, request).await?;
                response.mirrors.push(self.describe(name).await);
            }
            _ if view.state() == MirrorState::Stopped => {
                return Err(invalid(format!(
                    "mirror {name} is stopped: delete it, or run `vltava mirrors rejoin {name}`"
                )));
            }
            Some(Action::Alter) => return Box::pin(self.configure(view, request)).await,
            Some(Action::Resume) => return Box::pin(self.resume(view, request)).await,
            Some(Action::Pause) => {
                // A repeated pause keeps the time of the first one.
                let since =
                    (view.state() != MirrorState::Paused).then(|| setting(PAUSED_MS, Some(&self.now_ms().to_string())));
                let settings = since.into_iter().chain([setting(key::STATE, Some(PAUSED))]).collect();
                let validate_only = request.dry_run;
                self.update(&mut view, MirrorUpdate { settings, validate_only, ..Default::default() }).await?;
                response.mirrors.push(self.describe(name).await);
            }
            // The request handler responds to `Owner` itself, so that action does not get here.
            Some(Action::Owner) | None => {
                return Err(Refusal::new(ErrorCode::InvalidRequest, "unknown mirror action: upgrade the brokers"));
            }
        }
        Ok(response)
    }

    /// Describes a mirror with the state of its replicas, which `status` queries from the brokers.
    async fn describe(&self, name: &str) -> Mirror {
        let view = self.view(name);
        describe(&view, &self.status(&view).await)
    }

    /// Accepts the losses that the conditions of these topics report.
    async fn dismiss(&self, view: &mut View, request: &MirrorRequest) -> Result<()> {
        let selection = Selection::of(request, view)?;
        let status = self.status(view).await;
        let mut updates = Vec::new();
        for topic in view.topics.values().filter(|topic| selection.includes(&topic.image.name)) {
            // The source has deleted these offsets before they were copied.
            if topic.stored.number(holes::UNDISMISSED) > 0 {
                updates.push(topic.update(holes::dismissal()));
            }
            // A switched topic's lag counts the records that stayed behind at the source. Only a lag above the stored
            // one raises the condition again. The mirror's state does not affect the lag.
            if topic.stored.state() == TopicState::Stopped {
                let lag = describe_topic(topic, MirrorState::Active, &status)
                    .lag_records
                    .max(topic.stored.number(DISMISSED_LAG));
                updates.push(topic.update(vec![entry(DISMISSED_LAG, lag)]));
            }
        }
        self.update(view, MirrorUpdate { validate_only: request.dry_run, ..of_topics(updates) }).await
    }

    /// Resumes a paused mirror and its failed topics.
    /// Works without the source, so that the copy continues as soon as that returns.
    async fn resume(&self, mut view: View, request: &MirrorRequest) -> Result<MirrorResponse> {
        // The request names no topic, because it only tests whether the source responds.
        let probe = async { self.source(&view.name, &view.stored)?.metadata(Some(&[])).await };
        let error = match tasks::timeout(PROBE_TIMEOUT, probe).await {
            Some(Ok(_)) => return self.configure(view, request).await,
            // The address leads to another cluster, so the request is rejected.
            // Otherwise every topic would fail again.
            Some(Err(error)) if error.code == ErrorCode::InconsistentClusterId => return Err(error),
            Some(Err(error)) => error.message,
            None => "the source does not respond".into(),
        };

        let mut update = MirrorUpdate { validate_only: request.dry_run, ..of_topics(self.retry_failed(&view).await) };
        update.settings.push(setting(key::STATE, Some(ACTIVE)));
        self.update(&mut view, update).await?;
        tracing::info!(mirror = %view.name, dry_run = request.dry_run, %error, "mirror resumed without its source");
        let notes = vec![format!("the mirror keeps trying to reach its source: {error}").into()];
        Ok(MirrorResponse { notes, mirrors: vec![self.describe(&view.name).await], ..MirrorResponse::default() })
    }

    /// The updates that make the failed topics try again, and the rewinding ones repeat their truncation.
    /// Includes the topics whose failure only their leaders know so far.
    async fn retry_failed(&self, view: &View) -> Vec<wire::mirror_update::Topic> {
        let status = self.status(view).await;
        // With `Active` for the mirror's state, a topic shows its own state even while the mirror is paused.
        let failed = view
            .topics
            .values()
            .filter(|topic| describe_topic(topic, MirrorState::Active, &status).state == TopicState::Failed.name());
        let updates = failed.map(|topic| {
            // `REMOVES` is set until a topic has finished the truncation with which it joins the mirror.
            let state =
                if topic.stored.text(key::REMOVES).is_empty() { TopicState::Mirroring } else { TopicState::Rewinding };
            // The recorded divergence is cleared. A new value of `RESUMED` makes the leaders forget their failures.
            let mut entries = topic.replace_offsets(key::DIVERGED_AT, &[]);
            entries.extend([removal(key::ERROR), entry(key::RESUMED, view.version)]);
            topic.enter(state, entries)
        });
        // A replica attempts its truncation once in each leader epoch, so a retry needs a new epoch.
        let rewinding =
            view.topics_in(TopicState::Rewinding).into_iter().map(|topic| topic.update(vec![topic.next_epoch()]));
        updates.chain(rewinding).collect()
    }

    /// Handles `create`, `alter`, `resume` and `rejoin`: checks the settings and permissions at the source, and stores
    /// the mirror. The response lists the topics that are added. Its `blockers` are problems for which nothing is
    /// stored, and its `notes` are only warnings. The problems of single topics block only a new mirror and a rejoin.
    async fn configure(&self, mut view: View, request: &MirrorRequest) -> Result<MirrorResponse> {
        let action = Action::of(request);
        let before = view.stored.clone();
        // A rejoin returns switched topics to the mirror. `release` hides them from the view, so the plan adds them
        // again.
        let rejoining =
            if action == Some(Action::Rejoin) { rejoin::release(&mut view, request)? } else { BTreeSet::new() };
        // `stored` has the mirror's settings as they will be after this request.
        let mut stored = merged(&view, request)?;
        let mut response = MirrorResponse::default();

        let mut source = self.source(&view.name, &stored)?;
        // New connection settings must not send a token from a file of this broker to a host that is not allowed.
        if stored.iter().any(|(key, value)| is_client_key(key) && before.get(key) != Some(value)) {
            let allowed = self.parts.logs.settings.get_list(settings::ALLOWED_LOCATIONS);
            super::token_login::check_new(&source.settings.client, &stored, allowed)?;
        }
        if let Some(unknown) = source.settings.warnings.iter().find(|warning| is_misspelled(warning)) {
            return Err(invalid(unknown.to_string()));
        }
        response.notes.extend(source.settings.warnings.iter().map(|warning| Str::from(warning.to_string())));

        let topics = topics::list(&mut source, &view).await?;
        if source.cluster_id == self.parts.cluster_id {
            return Err(invalid("the source has this cluster's id: name another cluster in its `bootstrap.servers`"));
        }
        // The plan has the updates that make the local topics follow the source's `topics`, and the problems that
        // prevent one. It reads the source's configs only for the topics that it adds. Those of the others follow in
        // the mirror's periodic synchronization.
        let all_configs = false;
        let mut plan = topics::plan(&mut source, &view, &topics, all_configs, || self.now_ms()).await?;
        let ends = source.end_offsets(&topics).await;
        // Selected topics that already exist here join the mirror too, and are truncated to the records of the source.
        // `truncated` has the number of offsets that each loses.
        let truncated = self.adopt(&mut source, &view, &mut plan, &topics, &ends, request).await?;
        response.notes.append(&mut plan.notes);
        check_read_rights(&mut source, &topics, &mut plan).await;

        // The groups are read to count them and to check the permissions. Their offsets are copied later, so an offset
        // that an open transaction may still change is no problem here, unlike in the final read of a promotion.
        let is_final = false;
        let groups = source_groups::read(&mut source, &ends, is_final).await;
        let group_count = groups.count();
        // A new mirror flags each share group as lacking its start offsets, so that a failover before they are copied
        // names those groups.
        let flags = if view.version == 0 { super::group_state::initial_flags(&groups) } else { Vec::new() };
        if topics.is_empty() {
            response.notes.push("no topic matches yet".into());
        }
        response.notes.extend(settings::comment_warnings(&stored));

        // The user is warned of each pattern in the settings that matches no topic or group.
        let mut unmatched = source.unmatched.clone();
        // After a problem the list of groups may be incomplete, so a correct pattern could seem to match nothing.
        if groups.problems.is_empty() {
            unmatched.extend(source.settings.unmatched_groups(&groups.listed));
        }
        response.notes.extend(unmatched.iter().map(|(key, pattern)| uncopied::pattern_warning(key, pattern)));

        let hidden = Box::pin(hidden::find(&mut source, &view)).await?;
        // The ACL update is discarded. Planning it only tests whether the source's ACLs can be read and copied.
        let acl_problems = match acls::plan(&mut source, &view, &self.parts.cluster_id).await {
            Ok(plan) => plan.withheld,
            Err(error) => vec![error.message],
        };
        let mut leftover_topics = Vec::new();
        let mut revoked = Vec::new();
        // In a failback, the source once took over from this cluster, whose old topics are truncated. Topics and
        // permissions that exist only here have then usually been removed at the source since.
        if !truncated.is_empty() && Box::pin(failback::is_failback(&mut source, &view, &self.parts.cluster_id)).await? {
            // A leftover topic does no harm before the switch, so it gets a note. But a principal whose permission was
            // revoked at the source could already read the copy, so that is a problem.
            leftover_topics = leftovers::topics(&source, &view, &topics);
            let names = leftover_topics.iter().chain(topics.keys()).cloned().collect();
            revoked = Box::pin(self.extra_permissions(&mut source, &view, names)).await?;
        }

        // The problem of a topic that should rejoin blocks the request, although the mirror exists.
        let is_rejoining =
            |problem: &mut Problem| matches!(&problem.about, About::Topic(name) if rejoining.contains(name));
        response.blockers.extend(plan.problems.extract_if(.., is_rejoining).map(|problem| problem.text));
        for name in rejoining.iter().filter(|name| !topics.contains_key(*name)) {
            let cause = "the source lacks it, or the mirror no longer selects it";
            response.notes.push(format!("topic {name} stays writable, because {cause}").into());
        }

        let problems = if view.version == 0 { &mut response.blockers } else { &mut response.notes };
        problems.extend(
            plan.problems
                .into_iter()
                .map(|problem| problem.text)
                .chain(groups.problems)
                .chain(hidden)
                .chain(acl_problems)
                .chain(revoked),
        );
        // The notes suggest `alter` if the mirror exists after this request, and a flag of `create` otherwise.
        let mirror_exists = view.version != 0 || (response.blockers.is_empty() && !request.dry_run);
        response.notes.extend(leftovers::describe_topics(&view, &leftover_topics, mirror_exists));

        stored.insert(key::SOURCE_CLUSTER.into(), source.cluster_id.clone());
        let keeps_state =
            action == Some(Action::Alter) || (action == Some(Action::Rejoin) && view.state() == MirrorState::Paused);
        let state = if keeps_state { view.state_name() } else { ACTIVE };
        stored.insert(key::STATE.into(), state.into());
        response.mirrors.push(Mirror {
            name: view.name.clone(),
            state: state.into(),
            source_cluster_id: source.cluster_id.clone(),
            group_count: group_count as i32,
            topics: plan
                .updates
                .iter()
                .filter(|update| !view.topics.contains_key(&update.name))
                .map(|update| added(update, &ends, &truncated))
                .collect(),
            ..Mirror::default()
        });

        if !response.blockers.is_empty() {
            return Ok(response);
        }

        let mut update = MirrorUpdate { validate_only: request.dry_run, groups: flags, ..of_topics(plan.updates) };
        // A key that only `before` has gets no value, which removes it. The controller sets the version itself.
        let names = before.keys().chain(stored.keys()).filter(|name| **name != key::VERSION);
        update.settings = names.map(|name| setting(name, stored.get(name).map(Str::as_str))).collect();
        if action == Some(Action::Resume) {
            update.topics.extend(self.retry_failed(&view).await);
        }
        self.update(&mut view, update).await?;
        tracing::info!(mirror = %view.name, action = %request.action, dry_run = request.dry_run, "mirror configured");

        // The result is not needed. Each broker reports its status only once its metadata has the change, so this waits
        // for that.
        self.status(&view).await;
        Ok(response)
    }
}

/// Checks that a mirror can be created under the view's name.
fn check_new(view: &View) -> Result<()> {
    if view.version != 0 {
        let message = format!("mirror {} already exists: change it with `vltava mirrors alter`", view.name);
        Err(Refusal::new(ErrorCode::DuplicateResource, message))
    } else if types::validate_topic_name(&view.name).is_err() {
        Err(invalid("a mirror's name has 1 to 249 ASCII letters, digits, '.', '_' and '-'"))
    } else if view.image.mirrors().count() >= MAX_MIRRORS {
        Err(invalid(format!("a cluster can have at most {MAX_MIRRORS} mirrors: delete one")))
    } else {
        Ok(())
    }
}

/// Whether an unknown key resembles a key of the mirror, and is therefore an error instead of a warning.
/// A client's file may have keys of other programs. One that looks like a filter must not be ignored.
fn is_misspelled(warning: &KeyWarning) -> bool {
    let starts = [
        "topics.",
        "topic.inc",
        "topic.exc",
        "topic.prop",
        "groups.",
        "group.inc",
        "group.exc",
        "acl",
        "sync.",
        "bytes.",
    ];
    matches!(warning, KeyWarning::Unknown { key, .. } if starts.iter().any(|start| key.starts_with(start)))
}

/// The mirror's stored settings with those of the request applied.
/// The client's keys are replaced together, so that stored credentials are never sent to a new address.
fn merged(view: &View, request: &MirrorRequest) -> Result<Configs> {
    let mut stored = Configs::clone(&view.stored);
    if let Some(first) = request.settings.iter().find(|setting| is_client_key(&setting.name)) {
        // Without an address of the source, the key is probably a mistake, and would erase the stored connection.
        if view.version != 0
            && request
                .settings
                .iter()
                .all(|setting| !setting.name.contains("bootstrap") && !setting.name.contains("broker.list"))
        {
            return Err(invalid(format!(
                "`{}` is not a key of a mirror: replace the client's keys together, with --source",
                first.name
            )));
        }
        stored.retain(|name, _| !is_client_key(name));
    }

    for setting in &request.settings {
        // The source's cluster id is fixed once it is stored. State keys are written only by the mirror itself.
        let is_pinned = setting.name == key::SOURCE_CLUSTER
            && view.stored.get(&setting.name).is_some_and(|id| *id != setting.value);
        if is_pinned || is_state_key(&setting.name) {
            return Err(invalid(format!("`{}` of a mirror cannot be changed", setting.name)));
        }
        settings::apply(&mut stored, &setting.name, &setting.value);
    }
    Ok(stored)
}

/// Adds a problem to the plan for each topic that the mirror's principal may not read.
/// If the request fails, or the source does not report authorized operations, the first fetch shows the problem.
async fn check_read_rights(source: &mut Source, topics: &SourceTopics, plan: &mut Plan) {
    let names: Vec<Str> = topics.keys().cloned().collect();
    let request = MetadataRequest { include_topic_authorized_operations: true, ..metadata_request(Some(&names)) };
    // `any` is the source's broker that sent the last metadata.
    for topic in source.ask(&source.any.clone(), &request).await.unwrap_or_default().topics {
        // The value is negative if the source does not report the operations.
        if topic.topic_authorized_operations > 0 && topic.topic_authorized_operations & READ_BIT == 0 {
            plan.add_problem(&topic.name.unwrap_or_default(), "grant the mirror's principal Read on it at the source");
        }
    }
}

/// Describes a topic that the request adds. `ends` are the source's end offsets, and -1 stands for an unknown one.
fn added(
    topic: &wire::mirror_update::Topic,
    ends: &BTreeMap<super::Key, i64>,
    truncated: &BTreeMap<Str, i64>,
) -> Topic {
    let partitions = (0..topic.partition_count).map(|partition_index| {
        let source_end_offset = ends.get(&(topic.name.clone(), partition_index)).copied().unwrap_or(-1);
        Partition { partition_index, source_end_offset, ..Partition::default() }
    });
    // Only a topic that already exists here has an id. It is first rewound: truncated to the records of the source.
    let state = if topic.topic_id.is_zero() { TopicState::Mirroring } else { TopicState::Rewinding };
    Topic {
        name: topic.name.clone(),
        state: state.name().into(),
        truncated_records: truncated.get(&topic.name).copied().unwrap_or(0),
        partitions: partitions.collect(),
        ..Topic::default()
    }
}

/// The update that detaches the topics from a mirror before its deletion. It fails until all are switched for good.
/// The topics keep their offsets of the switch, which a failback needs.
fn deletion(view: &View) -> Result<MirrorUpdate> {
    if let Some(topic) = view.topics.values().find(|topic| topic.stored.state() != TopicState::Stopped) {
        let topic = &topic.image.name;
        let mirror = &view.name;
        return Err(invalid(format!(
            "topic {topic} is still read-only: run `vltava mirrors promote {mirror}` or `failover` first"
        )));
    }
    if view.topics.values().any(|topic| rejoin::is_rehearsal(&topic.stored)) {
        let mirror = &view.name;
        return Err(invalid(format!(
            "a rehearsal is in progress: run `vltava mirrors rejoin {mirror}` or `failover` first"
        )));
    }
    // The deletion would end the suspension of retention and compaction, although the configs are unconfirmed.
    if let Some(warning) = cleanup::suspension_warning(view) {
        return Err(invalid(warning));
    }
    Ok(of_topics(view.topics.values().map(|topic| topic.update(vec![removal(key::MIRROR)])).collect()))
}
