//! Registers a broker (BrokerRegistration, key 62).
//!
//! The controller first cleans up after an earlier incarnation and then writes the registration, so the records need
//! not be atomic: after a failure in between, the broker registers again. A new incarnation starts fenced. Its epoch is
//! the log's next offset, which never repeats. An incarnation that registers again keeps its epoch and state.
//!
//! Another process cannot register an id that has a live session, unless it has one of the earlier process's log
//! directories. A process locks its directories, so that is the same broker after a restart, and it takes over at once.
//!
//! A *hint* is a report that a broker is down before its session expires. A broker that only a hint has fenced keeps
//! its id until its session would have expired. Otherwise a false hint would let a process with empty directories take
//! the place of the last replica that has all records.

use internal_records::MetadataRecord;
use state_machine::Now;
use types::{ErrorCode, NodeId, Offset, Str, Uuid};

use super::draft::Draft;
use super::elections::{Departure, remove_from_isrs};
use super::soft::Soft;
use crate::Refusal;
use crate::features::METADATA_VERSION;
use crate::image::{BrokerRegistration, Endpoint, FeatureRange};

/// The most brokers that may be registered.
/// The probes in `schema/protocol.txt` have the same limit.
pub const MAX_BROKERS: usize = 10_000;

/// A broker registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterBroker {
    /// Its node id.
    pub broker_id: NodeId,
    /// The cluster id that the broker has.
    pub cluster_id: Str,
    /// Chosen at random when the process started.
    pub incarnation_id: Uuid,
    /// Its listeners.
    pub endpoints: Vec<Endpoint>,
    /// The features that it supports, which must include `metadata.version`.
    pub features: Vec<FeatureRange>,
    /// Its rack.
    pub rack: Option<Str>,
    /// Its online log directories.
    pub log_dirs: Vec<Uuid>,
    /// The epoch under which it shut down cleanly, -1 if it did not.
    pub previous_broker_epoch: i64,
    /// The offset of the log's next record, counting the records that are decided but not yet written.
    pub next_offset: Offset,
}

/// Registers a broker unless another process has registered since it read the metadata. A delayed request of a dead
/// process has the same log directories as its successor, and would otherwise displace it.
/// `known_epoch` is the epoch of the last registration that the broker has read.
pub(super) fn replace(
    draft: &mut Draft<'_>,
    soft: &mut Soft,
    now: Now,
    command: RegisterBroker,
    known_epoch: i64,
    departure: Departure,
) -> Result<i64, Refusal> {
    check_cluster(draft, &command)?;
    if let Some(registered) = draft.image().broker(command.broker_id)
        && registered.incarnation_id != command.incarnation_id
        && registered.epoch != known_epoch
    {
        let epoch = registered.epoch;
        let message =
            format!("Broker {} has epoch {epoch}, but the request replaces epoch {known_epoch}.", command.broker_id);
        return Err(Refusal::new(ErrorCode::StaleBrokerEpoch, message));
    }
    register(draft, soft, now, command, departure)
}

/// Registers a broker and returns its epoch. `draft` collects the metadata records, and has an image with them applied.
/// `soft` is the controller's in-memory state, which has the sessions. An incarnation is one process of a broker.
/// `departure` says whether the earlier process may have lost records. It applies unless that one shut down cleanly.
pub(super) fn register(
    draft: &mut Draft<'_>,
    soft: &mut Soft,
    now: Now,
    command: RegisterBroker,
    departure: Departure,
) -> Result<i64, Refusal> {
    check_cluster(draft, &command)?;
    let earlier = draft.image().broker(command.broker_id).cloned();
    if let Some(earlier) = &earlier
        && earlier.incarnation_id != command.incarnation_id
    {
        check_takeover(draft, soft, now, &command, earlier)?;
    }
    check_directories(draft, &command)?;
    check_features(draft, &command)?;

    let same_incarnation = earlier.as_ref().filter(|earlier| earlier.incarnation_id == command.incarnation_id);
    let mut broker = registration(draft, &command);
    match same_incarnation {
        Some(earlier) => {
            broker.epoch = earlier.epoch;
            broker.fenced = earlier.fenced;
            broker.in_controlled_shutdown = earlier.in_controlled_shutdown;
            broker.cordoned_log_dirs = earlier.cordoned_log_dirs.clone();
        }
        None => {
            // The broker reports the epoch under which it last shut down cleanly. Only that of the registered process
            // counts.
            let clean = earlier.as_ref().is_some_and(|earlier| earlier.epoch == command.previous_broker_epoch);
            let departure = if clean { Departure::Clean } else { departure };
            // `silent` has the brokers that are probably down, because their heartbeats are missing. `remove_from_isrs`
            // shrinks no ISR to these alone.
            draft.silent = soft.silent_brokers(draft.options(), now);
            // Heartbeats report the logs of partitions without a leader, so that an election can compare them. Those of
            // the earlier process are outdated.
            soft.reports.remove(&command.broker_id);
            // This also elects new leaders for the partitions that the earlier process led. Unless its departure was
            // clean, the broker leaves the eligible leader replicas (ELR) too.
            remove_from_isrs(draft, command.broker_id, departure);
        }
    }

    let record = broker.to_record(draft.image().metadata_version());
    draft.push(MetadataRecord::RegisterBroker(record));
    forget_replaced_holders(draft, &broker);
    // This starts the session. The broker counts as caught up once it has read up to the last of these records.
    soft.registered(&broker, draft.last_offset(command.next_offset), now);
    Ok(broker.epoch)
}

/// Checks that a new process may take the broker id from the earlier one.
fn check_takeover(
    draft: &Draft<'_>,
    soft: &mut Soft,
    now: Now,
    command: &RegisterBroker,
    earlier: &BrokerRegistration,
) -> Result<(), Refusal> {
    // This controller's own broker runs in the same process, so the earlier incarnation has ended, whatever its
    // directories were.
    let options = draft.options();
    let is_own = command.broker_id == options.node_id && options.own_incarnation_id == Some(command.incarnation_id);
    let restarted = is_own || earlier.log_dirs.iter().any(|dir| command.log_dirs.contains(dir));
    if restarted || !soft.is_alive(earlier, options, now) {
        return Ok(());
    }

    Err(Refusal::new(
        ErrorCode::DuplicateBrokerRegistration,
        format!(
            "Another process is registered as broker {}. If that process has just stopped, its session will \
             expire soon.",
            command.broker_id
        ),
    ))
}

/// A replica on a new disk is about to fetch from its leader. Its partial log must not pass for that of a holder.
/// A holder is a replica that was given every committed record, and elections rely on that. `ineligible_holders` lists
/// those outside the ISR and the ELR.
fn forget_replaced_holders(draft: &mut Draft<'_>, broker: &BrokerRegistration) {
    let concerned = draft.partitions_where(|partition| {
        partition.has_leader()
            && partition.ineligible_holders.contains(&broker.id)
            && partition.directory_of(broker.id).is_some_and(|directory| !broker.has_online_directory(directory))
    });
    for (topic_id, number) in concerned {
        let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(&number) else { continue };
        // A change without any edits is enough: building its record drops the holders that have lost their directory.
        let record = draft.change(&topic, number, partition).into_record();
        draft.push_partition_change(record);
    }
}

/// The registration of a new incarnation. It is fenced, and its epoch is the log's next offset.
fn registration(draft: &Draft<'_>, command: &RegisterBroker) -> BrokerRegistration {
    let keeps_directories = draft.image().metadata_version().has_directories();
    BrokerRegistration {
        id: command.broker_id,
        epoch: command.next_offset,
        incarnation_id: command.incarnation_id,
        endpoints: command.endpoints.clone(),
        features: command.features.clone(),
        rack: command.rack.clone(),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: if keeps_directories { command.log_dirs.clone() } else { Vec::new() },
        cordoned_log_dirs: Vec::new(),
    }
}

/// Checks the cluster id, the broker id and the limit on the number of brokers.
fn check_cluster(draft: &Draft<'_>, command: &RegisterBroker) -> Result<(), Refusal> {
    let expected = &draft.options().cluster_id;
    if command.cluster_id != *expected {
        return Err(Refusal::new(
            ErrorCode::InconsistentClusterId,
            format!("The cluster id is {expected}, but the broker has cluster id {}.", command.cluster_id),
        ));
    }
    if command.broker_id < 0 {
        return Err(invalid(format!("{} is not a valid broker id.", command.broker_id)));
    }
    let brokers = draft.image().brokers();
    if brokers.len() >= MAX_BROKERS && !brokers.contains_key(&command.broker_id) {
        return Err(invalid(format!("The limit of {MAX_BROKERS} registered brokers is reached.")));
    }
    Ok(())
}

/// Checks that the broker has a log directory, and that no directory id is reserved or used twice in the cluster.
fn check_directories(draft: &Draft<'_>, command: &RegisterBroker) -> Result<(), Refusal> {
    if !draft.image().metadata_version().has_directories() {
        return Ok(());
    }
    if command.log_dirs.is_empty() {
        return Err(invalid("The registration lists no log directory."));
    }

    for (index, dir) in command.log_dirs.iter().enumerate() {
        if dir.is_reserved() {
            return Err(invalid(format!("Directory id {dir} is reserved.")));
        }
        if command.log_dirs[..index].contains(dir) {
            return Err(invalid(format!("Directory id {dir} is listed twice.")));
        }
        let mut others = draft.image().brokers().values().filter(|other| other.id != command.broker_id);
        if let Some(owner) = others.find(|other| other.log_dirs.contains(dir)) {
            return Err(invalid(format!("Directory {dir} belongs to broker {}.", owner.id)));
        }
    }
    Ok(())
}

/// Every finalized feature must be in the broker's range; one that it does not name counts as 0 to 0.
fn check_features(draft: &Draft<'_>, command: &RegisterBroker) -> Result<(), Refusal> {
    if !command.features.iter().any(|range| range.name == METADATA_VERSION) {
        return Err(invalid(format!("The registration does not list the supported levels of {METADATA_VERSION}.")));
    }

    let finalized = |name: &Str| match &**name {
        METADATA_VERSION => draft.image().metadata_version().level(),
        other => draft.image().feature_level(other),
    };
    for range in &command.features {
        if !range.contains(finalized(&range.name)) {
            return Err(unsupported(&range.name, finalized(&range.name), range.minimum, range.maximum));
        }
    }

    // The features that the broker does not name must be off.
    for (name, level) in draft.image().features() {
        if *level != 0 && !command.features.iter().any(|range| range.name == *name) {
            return Err(unsupported(name, *level, 0, 0));
        }
    }
    Ok(())
}

fn unsupported(name: &Str, level: i16, minimum: i16, maximum: i16) -> Refusal {
    Refusal::new(
        ErrorCode::UnsupportedVersion,
        format!("The cluster uses {name} level {level}, but the broker supports levels {minimum} to {maximum}."),
    )
}

fn invalid(message: impl Into<Str>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRegistration, message)
}
