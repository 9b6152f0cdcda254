//! Applies metadata images to a broker: it opens and deletes replicas, changes their roles, starts and stops fetchers
//! and coordinators, and updates configurations.
//!
//! A replica's directory assignment (KIP-858) is *LOST* if its log is corrupt, lacks segments, or was in a directory
//! that has failed. The controller then counts the replica as offline. A log that is *set aside* is out of use, but its
//! files stay under another name. A replica is *electable* if the controller trusts it to have all committed records.
//! The *WAL* is the log of the diskless topics in the object store, the *bucket*. A *canary* is a deliberate bug that
//! only tests turn on.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use config::{Settings, key};
use controller_client::live_config::LiveConfig;
use coordinators::coordinator::{
    GroupCoordinators, ShareCoordinators, TransactionCoordinators, group_options, share_coordinator_options,
    transaction_options,
};
use groups::DeletedTopic;
use log_upkeep::moves;
use metadata::features::TRANSACTION_VERSION;
use metadata::image::{ConfigResourceType, LeaderRecoveryState, PartitionRegistration, Topic as TopicImage};
use metadata::image::{TopicChange, TopicEvent};
use metadata::{Changes, ClusterImage};
use remote_storage::wal::Wal;
use replica_manager::directories::{Directories, LogPlacement, is_electable};
use replica_manager::fetchers::Fetchers;
use replica_manager::partition::{Diskless, Mirrored, Partition, PartitionContext, Partitions, Tiered};
use replica_manager::quotas::Throttles;
use replica_manager::schemas::SchemaValidator;
use replication::LeaderView;
use storage::LogAccounts;
use types::{
    CONSUMER_OFFSETS, LeaderEpoch, NO_NODE, NodeId, SHARE_GROUP_STATE, TRANSACTION_STATE, TopicPartition, Uuid,
};

use super::topic_config::TopicConfig;

/// Applies metadata images to a broker.
pub(crate) struct ReplicaPublisher {
    pub(crate) node: NodeId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) context: Arc<PartitionContext>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) directories: Arc<Directories>,
    pub(crate) fetchers: Arc<Fetchers>,
    pub(crate) throttles: Arc<Throttles>,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) transactions: Arc<TransactionCoordinators>,
    pub(crate) share_state: Arc<ShareCoordinators>,
    pub(crate) log_memory: LogAccounts,
    pub(crate) wal: Option<Arc<Wal>>,
    pub(crate) schemas: Arc<SchemaValidator>,
}

impl ReplicaPublisher {
    /// Whether the first image has been applied, which has decided which of the loaded logs are in use.
    pub(super) fn is_started(&self) -> bool {
        self.directories.are_claimed()
    }

    /// Applies the first image: the logs that the start found are claimed by their partitions, and the rest are strays.
    pub(super) fn start(&self, deleted_topics: Vec<Uuid>, image: &Arc<ClusterImage>, show: impl FnOnce()) {
        // The previous process may have ended before it removed the logs of these topics.
        self.directories.expect_deleted(deleted_topics.into_iter());
        let nothing = ClusterImage::new();
        self.publish(&Changes::between(&nothing, image), &nothing, image, show);
        // The closure says whether a stray's partition has been reassigned to other brokers.
        self.directories.remove_strays(|name, topic_id| {
            let partition = image.topic_by_id(topic_id).and_then(|topic| topic.partitions.get(&name.partition));
            partition.is_some_and(|partition| partition.has_leader() && !partition.replicas.contains(&self.node))
        });
    }

    /// Applies the difference between two images. `show` makes the new one visible, after the partitions that it names
    /// exist.
    pub(super) fn publish(
        &self,
        changes: &Changes,
        before: &ClusterImage,
        image: &Arc<ClusterImage>,
        show: impl FnOnce(),
    ) {
        // The group coordinators see the image before the rest of the node.
        self.groups.show(image.clone());
        // `live` has the dynamic broker configs of this image that apply to this broker.
        let live = LiveConfig::of(image, self.node);
        // True if this broker's dynamic settings have changed.
        let brokers_changed = self.update_coordinators(changes, before, image, &live);
        if brokers_changed || !self.is_started() {
            self.directories.set_cordoned(live.settings(&self.settings).get_list("cordoned.log.dirs"));
        }
        if brokers_changed {
            let settings = live.settings(&self.settings);
            self.throttles.reconfigure(&settings);
            self.fetchers.reconfigure(&settings);
            self.share_state.set_options(share_coordinator_options(&settings));
        }

        // The report tells the controller the log directories of replicas. An upgrade of `metadata.version` can
        // introduce directory assignments.
        let mut is_report_due = !changes.features.is_empty();
        self.update_mirrored(changes, image);
        let deleted = changes.topics.iter().filter(|change| change.event == TopicEvent::Deleted);
        self.delete(deleted.flat_map(|change| self.delete_topic(change.id)).collect());
        self.release_damaged(changes, image);
        self.raise_min_in_sync(changes, brokers_changed, image, &live);

        for change in changes.topics.iter().filter(|change| change.event != TopicEvent::Deleted) {
            if let Some(topic) = image.topic_by_id(change.id) {
                let before = before.topic_by_id(change.id).map(Arc::as_ref);
                is_report_due |= self.update_topic(image, topic, &change.partitions, before, || {
                    self.topic_config(&topic.name, &live, image)
                });
            }
        }

        // The first image has opened every partition with its configuration.
        if self.is_started() {
            self.update_topic_configs(changes, brokers_changed, image, &live);
        }

        show();
        if is_report_due {
            // This wakes the task that sends the report.
            self.context.activity.directories.notify_one();
        }
        // From here on, no offset commit for a deleted topic passes its checks, so none can follow the deletion of its
        // offsets.
        self.notify_groups(changes, before, image);
    }

    /// Notifies the group coordinators of changed topics after the image is published. They delete the offsets of
    /// deleted topics.
    fn notify_groups(&self, changes: &Changes, before: &ClusterImage, image: &ClusterImage) {
        let changed = changes.topics.iter().filter(|change| concerns_groups(change, before, image));
        let changed: Vec<types::Str> = changed.map(|change| change.name.clone()).collect();
        if !changed.is_empty() {
            self.groups.topics_changed(&changed);
        }
        let deleted = changes.topics.iter().filter(|change| change.event == TopicEvent::Deleted);
        let deleted: Vec<DeletedTopic> =
            deleted.map(|change| DeletedTopic { name: change.name.clone(), topic_id: change.id }).collect();
        if !deleted.is_empty() {
            self.groups.topics_deleted(&deleted);
            self.share_state.topics_deleted(&deleted);
        }
    }

    /// Gives each replica the new state of its topic's mirroring from another cluster. This precedes the changes of
    /// role, so that no new leader acts on a mirrored topic's earlier state.
    fn update_mirrored(&self, changes: &Changes, image: &ClusterImage) {
        let changed = changes.configs.iter().filter(|config| config.kind == metadata::image::mirror::RESOURCE_TYPE);
        for topic in changed.filter_map(|resource| self.partitions.topic_by_id(image.topic_id(&resource.name)?)) {
            let state = image.mirrored_topic(topic.name());
            for partition in topic.partitions().iter() {
                Mirrored::of(partition).set_topic(state.clone());
            }
        }
    }

    /// Deletes or sets aside the corrupt logs that this broker no longer needs. Corrupt logs that are out of use have
    /// no replica, so the deletion of replicas misses them.
    fn release_damaged(&self, changes: &Changes, image: &ClusterImage) {
        let damaged = self.directories.damaged();
        if damaged.is_empty() {
            return;
        }
        let changed: BTreeSet<&str> = changes.topics.iter().map(|change| change.name.as_str()).collect();
        let deleted: Vec<_> = changes.topics.iter().filter(|change| change.event == TopicEvent::Deleted).collect();

        for name in damaged.iter().filter(|name| !self.is_started() || changed.contains(&*name.topic)) {
            // The closure says whether the log with this topic id can be deleted: its topic is gone, or its partition
            // has been reassigned to other brokers. Any other log is set aside, unless the image has a topic of its
            // name.
            self.directories.release_damaged(name, image.topic(&name.topic).is_some(), |id| {
                // A log whose `partition.metadata` was removed has no id.
                let is_deleted =
                    deleted.iter().any(|topic| topic.id == id || id.is_zero() && *topic.name.as_str() == *name.topic);
                let partition = image.topic_by_id(id).and_then(|topic| topic.partitions.get(&name.partition));
                is_deleted
                    || partition
                        .is_some_and(|partition| partition.has_leader() && !partition.replicas.contains(&self.node))
            });
        }
    }

    /// Removes a topic from this broker's registry, and returns its replicas for the deletion of their logs.
    fn delete_topic(&self, id: Uuid) -> Vec<Arc<Partition>> {
        let Some(topic) = self.partitions.remove(id) else { return Vec::new() };
        tracing::info!(topic = topic.name(), %id, "topic deleted");
        topic.partitions()
    }

    fn delete(&self, partitions: Vec<Arc<Partition>>) {
        if partitions.is_empty() {
            return;
        }
        for partition in partitions.iter() {
            self.retire(partition);
        }
        self.directories.delete(&partitions);
        // Closing large files takes a while, and the next image must not wait for it.
        self.directories.drop_later(partitions);
    }

    /// Ends a replica's role before its log is deleted or set aside.
    fn retire(&self, partition: &Arc<Partition>) {
        // The flag shows the self-check that the metadata is being applied.
        self.context.activity.roles.raise();
        let no_registration = None;
        partition.set_placement(self.node, no_registration);
        self.follow(partition, NO_NODE, partition.leader_epoch());
    }

    /// Applies the changes of a topic's partitions `numbers`: it opens new replicas, replaces corrupt ones, deletes
    /// those that were reassigned, and changes their roles. Returns true if the log directory of one of the replicas
    /// must be reported to the controller. `before` is the topic in the previous image, if that has it.
    fn update_topic(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        numbers: &[i32],
        before: Option<&TopicImage>,
        config: impl FnOnce() -> TopicConfig,
    ) -> bool {
        // The config is computed lazily: only a new log needs it, and a change of leader can touch thousands of topics.
        let config = LazyCell::new(config);
        let was_here = |number: i32| {
            let earlier = before.and_then(|topic| topic.partitions.get(&number));
            earlier.is_some_and(|earlier| earlier.replicas.contains(&self.node))
        };

        // `self.partitions` is the registry of this broker's open replicas. `here` below is `None` for a partition
        // whose replica is new or offline.
        let known = self.partitions.topic_by_id(topic.id);
        let mut is_report_due = false;
        let mut opened = Vec::new();
        let mut removed = Vec::new();
        let mut changed = Vec::new();

        for (number, registration) in numbers.iter().filter_map(|number| Some((*number, topic.partitions.get(number)?)))
        {
            let mut here = known.as_ref().and_then(|topic| topic.partition(number));
            if !registration.replicas.contains(&self.node) {
                removed.extend(here.filter(|_| !types::canary::planted("removed-replica-keeps-leading")));
                continue;
            }

            let was_here = was_here(number);
            // `place.assigned` is the log directory that the metadata names for this replica.
            let place = LogPlacement::of(registration, self.node);
            // `can_be_fetched` means that another broker leads and this replica is not electable, so an empty log loses
            // nothing. With the assignment LOST, a log is then set aside if it is corrupt and another replica is intact
            // (`is_replaceable`), or if it starts later than the leader's (`lacks_first_records`). An empty log is
            // opened in its place below.
            let is_given_up = place.can_be_fetched && place.assigned == Uuid::DIRECTORY_LOST;
            if let Some(corrupt) =
                here.take_if(|replica| is_given_up && (replica.is_replaceable() || replica.lacks_first_records()))
            {
                if let Some(known) = &known {
                    known.remove(std::slice::from_ref(&corrupt));
                }
                self.retire(&corrupt);
                self.directories.set_aside(&corrupt);
            }

            // A log that could not be opened stays offline until another replica can supply its records. An unclean
            // election can also assign it to a new disk, where it is rebuilt from the bucket. A reserved id, such as
            // LOST or UNASSIGNED, names no disk.
            let earlier = before.and_then(|topic| topic.partitions.get(&number)?.directory_of(self.node));
            let is_moved = !place.assigned.is_reserved() && earlier != Some(place.assigned);

            // The assignment of a replica that is not open changes from LOST to UNASSIGNED only when the controller
            // elects it although its log lacks segments.
            let was_lost = earlier == Some(Uuid::DIRECTORY_LOST);
            let is_found = was_lost && place.assigned == Uuid::DIRECTORY_UNASSIGNED;
            let is_elected = is_found && registration.leader == self.node;
            is_report_due |= is_found;

            // A partition is lost everywhere if it has no leader and the assignment of every replica is LOST.
            let is_needed = place.can_be_fetched || place.is_lost_everywhere || is_elected;
            // A replica is opened if it is new to this broker, or if it is offline and one of these reasons applies.
            if here.is_none() && (!was_here || is_needed || is_moved) {
                let is_retry = was_here && place.can_be_fetched;
                // `is_new` tells the directories that the replica was assigned while this broker was running, so that
                // it cannot have records yet.
                let place = LogPlacement { is_new: self.is_started() && !was_here, is_elected, ..place };
                here = self.open(TopicPartition::new(topic.name.as_str(), number), topic.id, place, &config, is_retry);
                opened.extend(here.clone());
            }

            // A LOST replica that has kept its records may have first records that the leader has lost, which the
            // leader's first fetch response shows. `await_first_fetch` keeps the replica offline for the controller
            // until then. A follower that continues with the same leader may get no response, so it waits only for
            // another leader, or for another epoch when its assignment has just become LOST.
            if let Some(replica) = here.as_ref().filter(|replica| is_given_up && replica.log().size() > 0) {
                let (leader, epoch) = replica.current_leader();
                if leader != registration.leader || !was_lost && epoch != registration.leader_epoch {
                    replica.await_first_fetch();
                }
            }

            // Without a leader, the replica would report its directory so that it can be elected, which ends LOST. A
            // replica with records must wait for a leader's response first.
            if place.assigned == Uuid::DIRECTORY_LOST && !registration.has_leader() {
                for replica in here.iter().filter(|replica| replica.log().size() > 0) {
                    replica.await_first_fetch();
                }
            }
            changed.extend(here.map(|here| (here, &**registration)));
        }

        // `enter` adds the opened replicas to the registry, and creates the topic's entry if it is new.
        if !opened.is_empty() || known.is_none() {
            self.partitions.enter(&topic.name, topic.id, opened);
            // The flag tells the periodic flush that a topic may have `flush.ms` or `flush.messages`.
            self.context.activity.flush_rules.raise();
        }
        if let Some(known) = known.filter(|_| !removed.is_empty()) {
            tracing::info!(
                topic = known.name(),
                replicas = removed.len(),
                "deleting replicas that were reassigned to other brokers"
            );
            known.remove(&removed);
            self.delete(removed);
        }

        for (partition, registration) in changed.iter() {
            self.change_role(partition, registration, image);
        }
        // A report is also due if the controller has another directory for an open replica than it should have.
        is_report_due
            || changed.iter().any(|(partition, registration)| {
                moves::assignment_due(&self.directories, self.node, partition, registration).is_some()
            })
    }

    /// Opens or creates the log of a replica; `None` if that fails, and the replica stays offline. `is_retry` means
    /// that it has been offline and is to be fetched from its leader again.
    fn open(
        &self,
        name: TopicPartition,
        topic_id: Uuid,
        place: LogPlacement,
        config: &TopicConfig,
        is_retry: bool,
    ) -> Option<Arc<Partition>> {
        match self.directories.open(&name, topic_id, place, config.options.clone()) {
            Ok((log, directory)) => {
                let partition = Partition::new(topic_id, log, directory, config.rules.clone(), self.context.clone());
                Tiered::of(&partition).set_rules(config.tier);
                config.apply_throttles(&partition);
                Mirrored::of(&partition).set_topic(config.mirrored.clone());
                if is_retry {
                    tracing::info!(%partition, "fetching an offline replica again from its leader");
                    // The leader may still count the end of the old log, so the replica stays offline for the
                    // controller until it has fetched.
                    partition.await_first_fetch();
                }
                self.set_diskless(&partition, config);
                if let Some(wal) = &self.wal {
                    // The WAL checks whether this log is outdated, because the partition was rebuilt on another disk.
                    wal.note_opened(&partition, place);
                }
                Some(partition)
            }
            // The first attempt has logged the reason.
            Err(_) if is_retry => None,
            Err(error) => {
                tracing::error!(partition = %name, %error, "a partition is offline: it cannot be read or written");
                None
            }
        }
    }

    /// Makes a replica the leader or a follower, as its registration says.
    fn change_role(&self, partition: &Arc<Partition>, registration: &PartitionRegistration, image: &ClusterImage) {
        // The flag shows the self-check that the metadata is being applied.
        self.context.activity.roles.raise();
        partition.set_placement(self.node, Some(registration));
        // During a failback, a mirror in the other direction, each replica first truncates what the other cluster
        // lacks.
        if let Some(directory) = self.directories.at(partition.directory()) {
            mirrors::rewind(partition, directory);
        }
        // An electable replica has all committed records, so an old log that was set aside no longer matters to an
        // election.
        if is_electable(registration, self.node) {
            self.directories.replaced.remove(partition.log().partition());
        }

        if registration.leader != self.node {
            if registration.has_leader() && partition.is_in_isr() {
                // This notes that the replica has been in the ISR of a live leader since this process started.
                partition.confirm();
            }
            return self.follow(partition, registration.leader, registration.leader_epoch);
        }

        self.fetchers.remove(partition);
        // The leader caps `min.insync.replicas` at the replica count. `uncounted_replicas` is how many it leaves out of
        // that count, so that the replicas which a reassignment adds do not raise the minimum.
        let view = LeaderView {
            node: self.node,
            epoch: registration.leader_epoch,
            replicas: registration.replicas.clone(),
            uncounted_replicas: registration.uncounted_replicas(),
            in_sync: registration.isr.clone(),
            partition_epoch: registration.partition_epoch,
            is_recovering: registration.leader_recovery_state == LeaderRecoveryState::Recovering,
        };

        let groups = self.groups.clone();
        let transactions = self.transactions.clone();
        let share_state = self.share_state.clone();
        let led = partition.clone();
        // A new term as the leader of an internal topic's partition starts its coordinator.
        let lead = move || match (led.topic_name(), led.become_leader(view)) {
            (CONSUMER_OFFSETS, Some(term)) => groups.lead(led.clone(), term),
            (TRANSACTION_STATE, Some(term)) => transactions.lead(led.clone(), term),
            (SHARE_GROUP_STATE, Some(term)) => share_state.lead(led.clone(), term),
            _ => {}
        };

        // An empty replica whose records may be in the bucket must recover them before it leads. Without a store it
        // must not lead at all, because it would give out their offsets again.
        match &self.wal {
            Some(wal) => wal.lead_after_rebuild(partition, registration, image, Box::new(lead)),
            None if remote_storage::wal::needs_rebuild(partition, registration, image) => {
                partition.become_follower(NO_NODE, registration.leader_epoch);
            }
            None => lead(),
        }
    }

    /// Turns the diskless mode of a replica on or off, or changes it, as the topic's config says.
    fn set_diskless(&self, partition: &Arc<Partition>, config: &TopicConfig) {
        // `None` for a topic that is not diskless, and otherwise the value of `vltava.diskless.direct`.
        let mode = config.tier.remote.diskless.then_some(config.tier.remote.direct);
        if Diskless::of(partition).mode() != mode {
            Diskless::configure(
                partition,
                mode,
                tasks::millis(self.settings.get_long(key!("vltava.diskless.backlog.ms"))),
            );
            self.fetchers.update_diskless(partition);
        }
    }

    /// Makes a replica a follower of `leader`, which is `NO_NODE` if there is none to fetch from.
    fn follow(&self, partition: &Arc<Partition>, leader: NodeId, epoch: LeaderEpoch) {
        if let Some(wal) = &self.wal {
            wal.cancel_rebuild(partition);
        }
        // `become_follower` returns true if that ends a term as the leader, and so the term of a coordinator.
        match (partition.become_follower(leader, epoch), partition.topic_name()) {
            (true, CONSUMER_OFFSETS) => self.groups.resign(partition.number()),
            (true, TRANSACTION_STATE) => self.transactions.resign(partition.number()),
            (true, SHARE_GROUP_STATE) => self.share_state.resign(partition.number()),
            _ => {}
        }
        let is_online =
            self.directories.at(partition.directory()).is_some_and(|directory| directory.failure().is_none());
        if leader != NO_NODE && is_online {
            self.fetchers.follow(partition, leader, epoch);
        } else {
            self.fetchers.remove(partition);
        }
    }

    /// Applies changed broker configs, group configs and `transaction.version` to the coordinators. Returns true if
    /// this broker's dynamic settings have changed.
    fn update_coordinators(
        &self,
        changes: &Changes,
        before: &ClusterImage,
        image: &ClusterImage,
        live: &LiveConfig,
    ) -> bool {
        let has_changed = |kind| changes.configs.iter().any(|config| config.kind == kind);
        let brokers_changed = has_changed(ConfigResourceType::BROKER) && LiveConfig::of(before, self.node) != *live;
        if brokers_changed {
            self.groups.set_options(group_options(&live.settings(&self.settings), live, image));
        } else if has_changed(ConfigResourceType::GROUP) {
            let groups = changes.configs.iter().filter(|config| config.kind == ConfigResourceType::GROUP);
            let names: Vec<types::Str> = groups.map(|group| group.name.clone()).collect();
            self.groups.update_groups(&names, &live.settings(&self.settings), live, image);
        }
        if brokers_changed || changes.features.iter().any(|name| name == TRANSACTION_VERSION) {
            let level = image.feature_level(TRANSACTION_VERSION);
            self.transactions.set_options(transaction_options(&live.settings(&self.settings), level));
        }
        brokers_changed
    }

    /// Updates each topic whose own configs have changed, or all topics if the broker's have.
    fn update_topic_configs(&self, changes: &Changes, all: bool, image: &ClusterImage, live: &LiveConfig) {
        // Retention also depends on the state of a mirrored topic, and on the settings of its mirror.
        use metadata::image::mirror::{RESOURCE_TYPE, settings_resource};
        let own = changes
            .configs
            .iter()
            .filter(|config| config.kind == ConfigResourceType::TOPIC || config.kind == RESOURCE_TYPE);
        let all = all || image.mirrors().any(|(name, _)| changes.configs.contains(&settings_resource(name)));

        let topics = match all {
            true => self.partitions.topics(),
            false => own.filter_map(|resource| self.partitions.topic(&resource.name)).collect(),
        };
        for topic in topics {
            let config = self.topic_config(topic.name(), live, image);
            for partition in topic.partitions() {
                partition.set_rules(config.rules.clone());
                partition.log().update_options(config.options.clone());
                self.set_diskless(&partition, &config);
                Tiered::of(&partition).set_rules(config.tier);
                config.apply_throttles(&partition);
            }
            // The flag tells the periodic flush that a topic may have `flush.ms` or `flush.messages`.
            self.context.activity.flush_rules.raise();
        }
    }

    /// One image can hold a new `min.insync.replicas` and a new ISR, and a leader must not commit with the old value of
    /// one and the new value of the other. So a higher minimum applies before the ISRs change, and a lower one after.
    /// `all` means that the broker's configs have changed, which can affect every topic.
    fn raise_min_in_sync(&self, changes: &Changes, all: bool, image: &ClusterImage, live: &LiveConfig) {
        if types::canary::planted("isr-shrinks-before-raise") {
            return;
        }
        let own = changes.configs.iter().filter(|resource| resource.kind == ConfigResourceType::TOPIC);
        let topics = match all {
            true => self.partitions.topics(),
            false => own.filter_map(|resource| self.partitions.topic(&resource.name)).collect(),
        };
        for topic in topics {
            let rules = self.topic_config(topic.name(), live, image).rules;
            for partition in topic.partitions().iter().filter(|partition| partition.min_in_sync() < rules.min_in_sync) {
                partition.set_rules(rules.clone());
            }
        }
    }

    fn topic_config(&self, topic: &str, live: &LiveConfig, image: &ClusterImage) -> TopicConfig {
        TopicConfig::of(topic, live, image, &self.settings, &self.log_memory, &self.schemas)
    }
}

/// Returns true if the topic's partitions or their replicas have changed. Leader changes do not affect groups.
fn concerns_groups(change: &TopicChange, before: &ClusterImage, image: &ClusterImage) -> bool {
    let (Some(old), Some(new)) = (before.topic_by_id(change.id), image.topic_by_id(change.id)) else { return true };
    let replicas =
        |topic: &TopicImage, number: &i32| topic.partitions.get(number).map(|partition| partition.replicas.clone());
    old.partitions.len() != new.partitions.len()
        || change.partitions.iter().any(|number| replicas(old, number) != replicas(new, number))
}
