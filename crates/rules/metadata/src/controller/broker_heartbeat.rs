//! A broker reports that it is alive, its offset in the metadata log, and the state it requests (BrokerHeartbeat, key
//! 63).
//!
//! | is | wants | becomes |
//! |----|-------|---------|
//! | fenced | to shut down | shut down |
//! | fenced | not to be fenced, and has read its own registration | unfenced |
//! | unfenced | to be fenced and to shut down | shut down |
//! | unfenced | to be fenced | fenced |
//! | unfenced | to shut down | leaving, if it leads anything; otherwise shut down |
//! | leaving | anything | shut down, once it leads nothing and every active broker has read its leader changes |
//!
//! The decision that lets a broker shut down also fences it.

use internal_records::{BrokerRegistrationChangeRecord, MetadataRecord};
use state_machine::Now;
use types::{NodeId, Offset, Uuid};

use super::draft::Draft;
use super::elections::{Departure, elect_for_leaderless_partitions, remove_from_isrs, remove_from_partitions};
use super::fencing::fence;
use super::soft::{Session, Soft};
use crate::Refusal;
use crate::image::BrokerRegistration;

/// A broker reports that it is alive, and the state that it requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerHeartbeat {
    /// Its node id.
    pub broker_id: NodeId,
    /// The broker epoch from its registration.
    pub broker_epoch: i64,
    /// The last offset of the metadata log that it has acted on.
    pub current_metadata_offset: Offset,
    /// It is not ready to serve.
    pub want_fence: bool,
    /// It wants to stop.
    pub want_shut_down: bool,
    /// Log directories that have failed.
    pub offline_log_dirs: Vec<Uuid>,
    /// Log directories that take no new replicas; `None` while the broker does not know them.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
    /// The offset of the log's next record, counting the records that are decided but not yet written.
    pub next_offset: Offset,
}

/// The response to a broker's heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// It has read its own registration.
    pub is_caught_up: bool,
    /// It must not serve.
    pub is_fenced: bool,
    /// It may stop now.
    pub should_shut_down: bool,
}

/// A broker's state in the table above. `Leaving` is a controlled shutdown in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    Leaving,
    ShutDown,
}

/// Moves the broker to its next state, records changes of its log directories, and renews its session. `draft` collects
/// the metadata records and has the image with them applied. `soft` is the controller's in-memory state, which is not
/// replicated. It fails with `STALE_BROKER_EPOCH` unless the broker is registered with the heartbeat's epoch.
pub(super) fn heartbeat(
    draft: &mut Draft<'_>,
    soft: &mut Soft,
    now: Now,
    command: BrokerHeartbeat,
) -> Result<HeartbeatReply, Refusal> {
    let broker = draft.broker_with_epoch(command.broker_id, command.broker_epoch)?.clone();
    // The metadata offset of the active broker that is furthest behind.
    let lowest_active_offset = soft.lowest_active_offset(draft.image());
    // A hint is a report that a broker is down before its session expires. If one has fenced this broker, the heartbeat
    // proves it false, and further hints about the broker are ignored for a while.
    soft.hints.on_heartbeat(&broker, now);
    // This creates a session if the broker has none for its present epoch.
    let session = soft.session(&broker, now);

    // The broker is caught up once it has read its own registration. If another controller wrote that, its offset is
    // unknown, and an upper bound is derived from the image and the end of the log.
    let is_caught_up =
        command.current_metadata_offset >= session.registration_offset(draft.image(), command.next_offset);
    let present = present_state(&broker, session);
    let next = next_state(draft, &command, session, present, is_caught_up, lowest_active_offset);
    if next != present {
        match next {
            State::Fenced | State::ShutDown => fence(draft, command.broker_id),
            State::Unfenced => unfence(draft, soft, &broker),
            State::Leaving => begin_controlled_shutdown(draft, &broker),
        }
    }
    take_directories_offline(draft, &command);
    cordon_directories(draft, &command);

    // The session is looked up again, because `unfence` has borrowed `soft`.
    let session = soft.session(&broker, now);
    // With `is_running`, even a fenced broker counts as alive until its session expires.
    session.is_running = next != State::ShutDown;
    session.last_heard = now.monotonic;
    session.metadata_offset = command.current_metadata_offset;
    match next {
        State::Leaving if present != State::Leaving => {
            // The broker may stop once all active brokers have read the records up to here, which move its leaderships
            // away.
            session.controlled_shutdown_offset = Some(draft.last_offset(command.next_offset));
        }
        State::Fenced | State::ShutDown => session.controlled_shutdown_offset = None,
        State::Leaving | State::Unfenced => {}
    }
    Ok(HeartbeatReply {
        is_caught_up,
        is_fenced: matches!(next, State::Fenced | State::ShutDown),
        should_shut_down: next == State::ShutDown,
    })
}

fn present_state(broker: &BrokerRegistration, session: &Session) -> State {
    if broker.fenced {
        State::Fenced
    } else if session.controlled_shutdown_offset.is_some() {
        State::Leaving
    } else {
        State::Unfenced
    }
}

/// The transition in the table above.
fn next_state(
    draft: &Draft<'_>,
    command: &BrokerHeartbeat,
    session: &Session,
    present: State,
    is_caught_up: bool,
    lowest_active_offset: Offset,
) -> State {
    let leads_any = || !draft.partitions_where(|partition| partition.leader == command.broker_id).is_empty();
    match present {
        State::Fenced if command.want_shut_down => State::ShutDown,
        State::Fenced if !command.want_fence && is_caught_up => State::Unfenced,
        State::Fenced => State::Fenced,
        State::Unfenced if command.want_fence && command.want_shut_down => State::ShutDown,
        State::Unfenced if command.want_fence => State::Fenced,
        State::Unfenced if command.want_shut_down => {
            if leads_any() {
                State::Leaving
            } else {
                State::ShutDown
            }
        }
        State::Unfenced => State::Unfenced,
        State::Leaving if leads_any() => State::Leaving,
        State::Leaving => match session.controlled_shutdown_offset {
            // Some active broker has not read the new leaders yet, and would still send clients to this one.
            Some(offset) if offset > lowest_active_offset => State::Leaving,
            _ => State::ShutDown,
        },
        State::ShutDown => State::ShutDown,
    }
}

/// Unfences a broker, and elects leaders for the partitions that were waiting for it.
fn unfence(draft: &mut Draft<'_>, soft: &mut Soft, broker: &BrokerRegistration) {
    // If a hint that it is down had fenced the broker, unclean elections were waiting for it. That wait ends here.
    soft.hints.release(draft, broker.id);
    // In this field, -1 unfences, 1 fences, and 0 changes nothing.
    let record = BrokerRegistrationChangeRecord { fenced: -1, ..change_of(broker) };
    draft.push(MetadataRecord::BrokerRegistrationChange(record));
    elect_for_leaderless_partitions(draft);
}

/// Marks the broker as shutting down, and moves its leaderships away. Its departure is clean: it keeps all its records,
/// and so may stay an eligible leader replica.
fn begin_controlled_shutdown(draft: &mut Draft<'_>, broker: &BrokerRegistration) {
    if !broker.in_controlled_shutdown {
        // In this field, 1 starts the controlled shutdown, and 0 changes nothing.
        let record = BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..change_of(broker) };
        draft.push(MetadataRecord::BrokerRegistrationChange(record));
    }
    remove_from_isrs(draft, broker.id, Departure::Clean);
}

/// Removes the replicas in the failed log directories from their ISRs, and those directories from the broker's
/// registration.
fn take_directories_offline(draft: &mut Draft<'_>, command: &BrokerHeartbeat) {
    if !draft.image().metadata_version().has_directories() {
        return;
    }
    let Some(broker) = draft.image().broker(command.broker_id).cloned() else { return };
    let is_lost = |dir: &Uuid| command.offline_log_dirs.contains(dir);
    let (lost, online): (Vec<Uuid>, Vec<Uuid>) = broker.log_dirs.iter().copied().partition(is_lost);
    if lost.is_empty() {
        return;
    }

    let concerned = draft.partitions_where(|partition| {
        partition.isr.contains(&broker.id) && partition.directory_of(broker.id).is_some_and(|dir| lost.contains(&dir))
    });
    // A clean departure lets these replicas stay eligible leader replicas.
    remove_from_partitions(draft, broker.id, Departure::Clean, &concerned);

    // An empty list would mean no change. A broker without any directory is about to stop anyway.
    if !online.is_empty() {
        let record = BrokerRegistrationChangeRecord { log_dirs: online, ..change_of(&broker) };
        draft.push(MetadataRecord::BrokerRegistrationChange(record));
    }
}

/// Stores which of the broker's log directories take no new replicas, if that has changed.
fn cordon_directories(draft: &mut Draft<'_>, command: &BrokerHeartbeat) {
    let Some(cordoned) = &command.cordoned_log_dirs else { return };
    let Some(broker) = draft.image().broker(command.broker_id).cloned() else { return };
    let is_unchanged = cordoned.len() == broker.cordoned_log_dirs.len()
        && cordoned.iter().all(|dir| broker.cordoned_log_dirs.contains(dir));
    if !is_unchanged && draft.image().metadata_version().has_cordoned_directories() {
        let record = BrokerRegistrationChangeRecord { cordoned_log_dirs: Some(cordoned.clone()), ..change_of(&broker) };
        draft.push(MetadataRecord::BrokerRegistrationChange(record));
    }
}

/// An empty change record for this broker's registration.
pub(super) fn change_of(broker: &BrokerRegistration) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord { broker_id: broker.id, broker_epoch: broker.epoch, ..Default::default() }
}
