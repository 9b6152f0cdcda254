//! `Member`: the group membership of a consumer, in either protocol. It joins, sends heartbeats, and follows its
//! assignment.
//!
//! It behaves like Java's client with default settings, and uses that client's software name. It sends a heartbeat
//! three seconds after the last was sent, or at the coordinator's interval (KIP-848), and at once to confirm an
//! assignment.

mod classic;
mod consumer;

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use types::ErrorCode;
use wire::FindCoordinatorRequest;

pub use self::classic::SoleMember;
use super::connection::Connection;
use crate::failure::Failure;

/// The members behave like Java's client.
const SOFTWARE: &str = "apache-kafka-java";
const FIND_VERSION: i16 = 4;
/// The pause between two lookups of a coordinator, and their maximum number.
const PAUSE: Duration = Duration::from_millis(20);
const TRIES: u32 = 3_000;

/// The group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// JoinGroup and SyncGroup; the first member assigns.
    Classic,
    /// ConsumerGroupHeartbeat; the coordinator assigns (KIP-848).
    Consumer,
}

/// What all members of a group share in this process.
pub struct Group {
    /// Its id.
    pub id: String,
    /// What its members read.
    pub topic: String,
    /// The number of the topic's partitions.
    pub partitions: usize,
    seats: Mutex<Vec<Seat>>,
    changed: Condvar,
}

/// The state of one member.
#[derive(Clone, Debug, Default)]
struct Seat {
    member_id: String,
    /// How many partitions it has now.
    partitions: usize,
}

/// Signals to a member that it has left the group.
#[derive(Default)]
pub struct Farewell {
    said: Mutex<bool>,
    changed: Condvar,
}

impl Farewell {
    fn is_said(&self) -> bool {
        *self.said.lock()
    }

    /// Waits until the next heartbeat is due, or until the signal is given.
    fn rest(&self, until: Instant) {
        self.changed.wait_while_until(&mut self.said.lock(), |said| !*said, until);
    }
}

impl Group {
    /// A group without members.
    pub fn new(id: String, topic: String, partitions: usize) -> Group {
        Group { id, topic, partitions, seats: Mutex::default(), changed: Condvar::new() }
    }

    /// Adds a slot for one more member.
    pub fn seat(&self) -> usize {
        let mut seats = self.seats.lock();
        seats.push(Seat::default());
        seats.len() - 1
    }

    fn holds(&self, seat: usize, partitions: usize) {
        self.seats.lock()[seat].partitions = partitions;
        self.changed.notify_all();
    }

    fn is_called(&self, seat: usize, member_id: &str) {
        self.seats.lock()[seat].member_id = member_id.to_owned();
    }

    /// Waits until this many members share all partitions evenly.
    pub fn settle(&self, members: usize, limit: Duration) -> Result<(), Failure> {
        let (least, most) = (self.partitions / members, self.partitions.div_ceil(members));
        let is_settled = |seats: &[Seat]| {
            let having: Vec<usize> = seats.iter().map(|seat| seat.partitions).filter(|count| *count > 0).collect();
            having.len() == members
                && having.iter().sum::<usize>() == self.partitions
                && having.iter().all(|count| (least..=most).contains(count))
        };
        let mut seats = self.seats.lock();
        match self.changed.wait_while_for(&mut seats, |seats| !is_settled(seats), limit).timed_out() {
            false => Ok(()),
            true => Err(Failure::new(format!("the group has not settled: {seats:?}"))),
        }
    }

    /// Leaves the group for a member, whose own connection may be waiting for a heartbeat response.
    pub fn dismiss(
        &self,
        connection: &mut Connection,
        seat: usize,
        protocol: Protocol,
        farewell: &Farewell,
    ) -> Result<(), Failure> {
        let member_id = self.seats.lock()[seat].member_id.clone();
        *farewell.said.lock() = true;
        farewell.changed.notify_all();
        self.holds(seat, 0);
        match protocol {
            Protocol::Classic => classic::leave(connection, self, &member_id),
            Protocol::Consumer => consumer::leave(connection, self, &member_id),
        }
    }
}

/// The requests that a client sends before it joins.
pub fn arrive(connection: &mut Connection, group: &Group) -> Result<(), Failure> {
    connection.introduce(SOFTWARE)?;
    find_coordinator(connection, &group.id).map(drop)
}

/// Runs a member until [`Group::dismiss`] removes it.
pub fn serve(
    mut connection: Connection,
    group: &Group,
    seat: usize,
    protocol: Protocol,
    farewell: &Farewell,
) -> Result<(), Failure> {
    let served = match protocol {
        Protocol::Classic => classic::serve(&mut connection, group, seat, farewell),
        Protocol::Consumer => consumer::serve(&mut connection, group, seat, farewell),
    };
    // After a dismissal, errors are expected, because the group no longer knows the member.
    if farewell.is_said() { Ok(()) } else { served }
}

/// Waits until a group has a coordinator, and returns its node id.
pub fn find_coordinator(connection: &mut Connection, group: &str) -> Result<i32, Failure> {
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
    for _ in 0..TRIES {
        let answer = connection.call(FIND_VERSION, &request)?;
        let (code, node_id) = answer.coordinators.first().map_or((-1, -1), |it| (it.error_code, it.node_id));
        match ErrorCode::from_code(code) {
            ErrorCode::None => return Ok(node_id),
            code if code.is_retriable() => std::thread::sleep(PAUSE),
            code => return Err(Failure::new(format!("FindCoordinator failed with {code}"))),
        }
    }
    Err(Failure::new("there is no coordinator"))
}
