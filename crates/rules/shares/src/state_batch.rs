//! The stored state of a range of records.

/// The state of a record in a share partition, ordered by Kafka's ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum DeliveryState {
    /// It can be delivered.
    Available = 0,
    /// A member holds its lock.
    Acquired = 1,
    /// A member has accepted it.
    Acknowledged = 2,
    /// Its dead letter is not written yet.
    Archiving = 3,
    /// It was not accepted, and is not delivered again.
    Archived = 4,
}

impl DeliveryState {
    /// The state with this id in requests and records.
    pub fn from_id(id: i8) -> Option<Self> {
        let all = [Self::Available, Self::Acquired, Self::Acknowledged, Self::Archiving, Self::Archived];
        all.into_iter().find(|state| state.id() == id)
    }

    /// The id in requests and records.
    pub fn id(self) -> i8 {
        self as i8
    }

    /// Whether the start offset can move past a record in this state.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Consecutive offsets with the same state and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The state of each record.
    pub state: DeliveryState,
    /// How often each record was delivered.
    pub delivery_count: i16,
}
