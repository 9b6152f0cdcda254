//! The controller's in-memory state, mainly the time of each broker's last heartbeat.
//!
//! A session starts with a full timeout when the controller first sees its broker. So a controller that has just become
//! active, or was rebuilt, fences no broker for a silence that it has not observed. Each registered broker has at most
//! one session.

use std::collections::BTreeMap;
use std::time::Duration;

use state_machine::Now;
use types::{NodeId, Offset};

use super::backup_all;
use super::best_log::Reports;
use super::hints::Hints;
use super::options::ControllerOptions;
use crate::image::{BrokerRegistration, ClusterImage};

/// The controller's soft state: state that is only in memory, not in the log, and that a new active controller
/// rebuilds.
#[derive(Clone, Debug, Default)]
pub struct Soft {
    sessions: BTreeMap<NodeId, Session>,
    /// The brokers that were reported as down before their sessions expired, and related reports (`hints.rs`).
    pub(super) hints: Hints,
    /// The logs that the brokers have reported for partitions without a leader (`best_log.rs`).
    pub(super) reports: Reports,
    next_elections: Option<Duration>,
    next_token_check: Option<Duration>,
    /// When to look for topics that `vltava.backup.all.topics` has not reached yet.
    pub(super) next_backup_check: Duration,
    /// The image of the last such check, if that found nothing to change.
    pub(super) backup_checked: Option<Box<ClusterImage>>,
}

/// The session of one broker incarnation, as its heartbeats report it.
#[derive(Clone, Debug)]
pub(super) struct Session {
    epoch: i64,
    pub last_heard: Duration,
    /// How far it has read the metadata log.
    pub metadata_offset: Offset,
    /// The log offset of its registration. The broker is caught up when it has read that far. `None` if another
    /// controller wrote the registration and no heartbeat has arrived yet.
    registration_offset: Option<Offset>,
    /// It has sent a heartbeat, and no response has allowed it to shut down.
    pub is_running: bool,
    /// Set when its controlled shutdown begins: the offset of the last record written for that.
    pub controlled_shutdown_offset: Option<Offset>,
}

impl Session {
    /// The offset that the broker must have read to be caught up.
    ///
    /// The image does not keep the offset of a registration, so an upper bound replaces an unknown one. The broker
    /// epoch is the offset of the first record written with the registration, and at most one record per partition
    /// comes before it.
    pub fn registration_offset(&mut self, image: &ClusterImage, next_offset: Offset) -> Offset {
        let latest = self.epoch.saturating_add(image.partition_count() as Offset);
        // No registration is beyond the log's last record, or before its own epoch. The bound is stored, so that it
        // does not grow with the log.
        *self.registration_offset.get_or_insert(latest.min(next_offset.saturating_sub(1)).max(self.epoch))
    }
}

impl Soft {
    /// Forgets every session: this controller has just become active.
    pub(super) fn start(&mut self, image: &ClusterImage, options: &ControllerOptions, now: Now) {
        // A fenced broker for which a leaderless partition waits may be alive, so it is awaited for one session
        // timeout.
        let hints = Hints::after_failover(image, now.after_ms(options.session_timeout_ms.max(0)));
        *self = Soft { hints, ..Soft::default() };
        // The call creates each broker's session, with a full timeout.
        for broker in image.brokers().values() {
            self.session(broker, now);
        }
    }

    /// The session of a broker's present incarnation.
    /// A missing session, or one of an earlier incarnation, is replaced by one that starts now.
    pub(super) fn session(&mut self, broker: &BrokerRegistration, now: Now) -> &mut Session {
        let fresh = || Session {
            epoch: broker.epoch,
            last_heard: now.monotonic,
            metadata_offset: -1,
            registration_offset: None,
            is_running: false,
            controlled_shutdown_offset: None,
        };
        let session = self.sessions.entry(broker.id).or_insert_with(fresh);
        if session.epoch != broker.epoch {
            *session = fresh();
        }
        session
    }

    /// Notes that a broker has registered at this offset.
    pub(super) fn registered(&mut self, broker: &BrokerRegistration, registration_offset: Offset, now: Now) {
        let session = self.session(broker, now);
        session.last_heard = now.monotonic;
        session.registration_offset = Some(registration_offset);
    }

    /// Drops the session and the log report of a broker that was unregistered, or whose session has expired.
    pub(super) fn forget(&mut self, broker: NodeId) {
        self.sessions.remove(&broker);
        self.reports.remove(&broker);
    }

    /// The brokers that have sent this controller no heartbeat, have sent none for half a session, or have shut down.
    pub(super) fn silent_brokers(&self, options: &ControllerOptions, now: Now) -> Vec<NodeId> {
        let limit = Duration::from_millis(options.session_timeout_ms.max(0) as u64) / 2;
        let silent = self
            .sessions
            .iter()
            .filter(|(_, session)| !session.is_running || now.monotonic > session.last_heard + limit);
        silent.map(|(id, _)| *id).collect()
    }

    /// When the broker's session expires unless a heartbeat arrives.
    pub(super) fn session_end(
        &mut self,
        broker: &BrokerRegistration,
        options: &ControllerOptions,
        now: Now,
    ) -> Duration {
        expiry(self.session(broker, now), options)
    }

    /// May the broker's process still be running? A fenced one is while it sends heartbeats, as during log recovery.
    pub(super) fn is_alive(&mut self, broker: &BrokerRegistration, options: &ControllerOptions, now: Now) -> bool {
        let session = self.session(broker, now);
        let has_session = (!broker.fenced || session.is_running) && now.monotonic < expiry(session, options);
        // A suspect was fenced only on a hint that it is down, and its session would not have expired yet.
        has_session || self.hints.is_suspect(broker.id, now)
    }

    /// How far the active broker that is furthest behind has read the metadata log.
    /// It is `Offset::MAX` if no broker is active, so that a controlled shutdown waits for none.
    pub(super) fn lowest_active_offset(&self, image: &ClusterImage) -> Offset {
        let active = self.sessions.iter().filter(|(id, session)| {
            session.controlled_shutdown_offset.is_none() && image.broker(**id).is_some_and(|broker| broker.is_active())
        });
        active.map(|(_, session)| session.metadata_offset).min().unwrap_or(Offset::MAX)
    }

    /// The unfenced broker that has been silent longest, if its session has expired.
    pub(super) fn stale_broker(
        &mut self,
        image: &ClusterImage,
        options: &ControllerOptions,
        now: Now,
    ) -> Option<NodeId> {
        // Drops the sessions of unregistered brokers, and starts one for each unfenced broker that lacks it.
        self.sessions.retain(|id, _| image.broker(*id).is_some());
        for broker in unfenced(image) {
            self.session(broker, now);
        }
        let unfenced = self.sessions.iter().filter(|(id, _)| image.broker(**id).is_some_and(|broker| !broker.fenced));
        let (id, session) = unfenced.min_by_key(|(_, session)| session.last_heard)?;
        (now.monotonic >= expiry(session, options)).then_some(*id)
    }

    /// Returns whether the periodic elections are due, and if so schedules the next ones.
    pub(super) fn elections_due(&mut self, now: Now, interval_ms: i64) -> bool {
        is_due(&mut self.next_elections, now, interval_ms)
    }

    /// Returns whether the check for expired delegation tokens is due, and if so schedules the next one.
    pub(super) fn tokens_due(&mut self, now: Now, interval_ms: i64) -> bool {
        is_due(&mut self.next_token_check, now, interval_ms)
    }

    /// Makes the token check due again, because one decision could not remove all expired tokens.
    pub(super) fn reschedule_token_check(&mut self, now: Now) {
        self.next_token_check = Some(now.monotonic);
    }

    /// Makes the periodic elections due again, because they were not finished.
    pub(super) fn reschedule_elections(&mut self, now: Now) {
        self.next_elections = Some(now.monotonic);
    }

    /// When `expire`, the controller's periodic work, next has something to do: a session expires, elections or the
    /// checks of tokens or topics are due, or a broker has no session yet. The result is a time of the monotonic clock,
    /// or `None` while no broker is registered.
    pub(super) fn deadline(&self, image: &ClusterImage, options: &ControllerOptions) -> Option<Duration> {
        if image.brokers().is_empty() {
            return None;
        }
        // `Duration::ZERO` means due at once. `expire` then starts the missing session, or schedules the first run of a
        // task.
        let session_ends = unfenced(image).map(|broker| match self.sessions.get(&broker.id) {
            Some(session) if session.epoch == broker.epoch => expiry(session, options),
            _ => Duration::ZERO,
        });

        let elections = self.next_elections.unwrap_or(Duration::ZERO);
        let has_tokens = !image.delegation_tokens().is_empty();
        let token_check = has_tokens.then(|| self.next_token_check.unwrap_or(Duration::ZERO));
        // This check runs only with `vltava.backup.all.topics`, and adds the existing topics to the backup.
        let backup_check = backup_all::is_on(image, options).then_some(self.next_backup_check);
        // `hints.deadline` is the next time at which a suspect's session would have expired. A suspect is a broker that
        // was fenced early, on a report that it is down. Unclean elections can wait for that time.
        let timers = [Some(elections), token_check, backup_check, self.hints.deadline()];
        session_ends.chain(timers.into_iter().flatten()).min()
    }
}

/// Returns whether a periodic task is due. Its first run is one interval away.
/// If it is due or was never scheduled, `next` moves one interval ahead.
fn is_due(next: &mut Option<Duration>, now: Now, interval_ms: i64) -> bool {
    if next.is_some_and(|due_at| now.monotonic < due_at) {
        return false;
    }
    let was_scheduled = next.is_some();
    *next = Some(now.after_ms(interval_ms));
    was_scheduled
}

fn unfenced(image: &ClusterImage) -> impl Iterator<Item = &BrokerRegistration> {
    image.brokers().values().map(|broker| &**broker).filter(|broker| !broker.fenced)
}

fn expiry(session: &Session, options: &ControllerOptions) -> Duration {
    session.last_heard + Duration::from_millis(options.session_timeout_ms.max(0) as u64)
}
