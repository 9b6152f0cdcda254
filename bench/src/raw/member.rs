//! `Member`: a consumer as far as its group sees it, in either protocol. It joins, beats, gives up and takes partitions as it is told.
//!
//! It does what Java's client does with stock settings: a heartbeat every three seconds, counted from the moment it is sent, or
//! as often as the coordinator asks (KIP-848), and at once when there is something to confirm. It says that it is Java's client.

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
/// A coordinator that is not there yet is looked for again after this, so often.
const PAUSE: Duration = Duration::from_millis(20);
const TRIES: u32 = 3_000;

/// Which group protocol is spoken.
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
    /// So many partitions has the topic.
    pub partitions: usize,
    seats: Mutex<Vec<Seat>>,
    changed: Condvar,
}

/// What is known of a member.
#[derive(Clone, Debug, Default)]
struct Seat {
    member_id: String,
    /// How many partitions it has now.
    partitions: usize,
}

/// Tells a member that it is a member no more.
#[derive(Default)]
pub struct Farewell {
    said: Mutex<bool>,
    changed: Condvar,
}

impl Farewell {
    fn is_said(&self) -> bool {
        *self.said.lock()
    }

    /// Waits for the next heartbeat's moment, or until this is said.
    fn rest(&self, until: Instant) {
        self.changed.wait_while_until(&mut self.said.lock(), |said| !*said, until);
    }
}

impl Group {
    /// A group without members.
    pub fn new(id: String, topic: String, partitions: usize) -> Group {
        Group { id, topic, partitions, seats: Mutex::default(), changed: Condvar::new() }
    }

    /// A place for one more member.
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

    /// Waits until so many members share all partitions evenly.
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

    /// Says goodbye for a member, as its own connection may be waiting for the answer to a heartbeat.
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

/// What a client does before it asks to join.
pub fn arrive(connection: &mut Connection, group: &Group) -> Result<(), Failure> {
    connection.introduce(SOFTWARE)?;
    find_coordinator(connection, &group.id).map(drop)
}

/// Is a member until [`Group::dismiss`] has said that it is none.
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
    // Whatever it was doing, the group does not know it any more.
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
