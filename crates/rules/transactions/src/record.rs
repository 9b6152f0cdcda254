//! `TransactionRecord`: one entry of a partition of `__transaction_state`, and its bytes.
//!
//! The value's version follows the level of the feature `transaction.version`: 0 below 1, else 1. Decoded records live
//! long, so names are copied out of the log's large read buffers.

use bytes::Bytes;
use internal_records::coordinator::{decode_value, encode_key, encode_value};
use internal_records::{RecordError, TransactionLogKey, TransactionLogValue, TransactionRecordKey};
use types::Str;

use crate::Transaction;

/// A generous estimate of a record's overhead.
const FRAME_BYTES: usize = 128;
/// The same for one topic inside a record.
const TOPIC_FRAME_BYTES: usize = 16;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionRecord {
    /// A transactional id is in a new state.
    Transaction {
        /// The id.
        transactional_id: Str,
        /// The state.
        transaction: Transaction,
        /// The version of the value.
        version: i16,
    },
    /// The tombstone of a transactional id.
    Removed {
        /// The id.
        transactional_id: Str,
    },
    /// A record of an unknown type, kept unchanged.
    Unknown {
        /// The key's bytes, with the type number in front.
        key: Bytes,
        /// The value's bytes, with the version in front; `None` is a tombstone.
        value: Option<Bytes>,
    },
}

/// Why a record cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The bytes do not match the record type in the key.
    #[error("malformed transaction record: {0}")]
    Malformed(#[from] RecordError),
    /// The record has an unknown state.
    #[error("unknown transaction state {0}")]
    UnknownState(i8),
    /// A name is too long for the record format.
    #[error("cannot encode the record: {0}")]
    Unwritable(String),
}

impl TransactionRecord {
    /// The record of a transactional id's state, for this level of `transaction.version`. Fields that the version lacks
    /// are dropped here already, so that the state in memory never has more than the log.
    pub(crate) fn of(transactional_id: &Str, transaction: Transaction, level: i16) -> TransactionRecord {
        let version = TransactionLogValue::written_version(level);
        let transaction = match version {
            // -1 means no producer id.
            0 => Transaction { previous_producer_id: -1, next_producer_id: -1, client_version: 0, ..transaction },
            _ => transaction,
        };
        TransactionRecord::Transaction { transactional_id: transactional_id.clone(), transaction, version }
    }

    /// Decodes a record of the log. A `value` of `None` is a tombstone. An unknown record type is no error, but an
    /// unknown transaction state is.
    pub fn from_bytes(key: Bytes, value: Option<Bytes>) -> Result<TransactionRecord, CodecError> {
        let known = match TransactionRecordKey::from_bytes(key.clone()).map_err(RecordError::from)? {
            TransactionRecordKey::TransactionLog(known) => known,
            TransactionRecordKey::Unknown(_) => return Ok(TransactionRecord::Unknown { key, value }),
        };
        // `detached` copies the id, so that it does not keep the log's read buffer alive.
        let transactional_id = known.transactional_id.detached();
        let Some(bytes) = value else { return Ok(TransactionRecord::Removed { transactional_id }) };

        // The value starts with its version. One that is too short for that fails to decode below.
        let version = bytes.first_chunk().map_or(0, |version| i16::from_be_bytes(*version));
        let value: TransactionLogValue = decode_value(bytes).map_err(RecordError::from)?;
        let transaction = Transaction::from_value(&value).ok_or(CodecError::UnknownState(value.transaction_status))?;
        Ok(TransactionRecord::Transaction { transactional_id, transaction, version })
    }

    /// The key and the value to write.
    pub fn to_bytes(&self) -> Result<(Bytes, Option<Bytes>), CodecError> {
        let unwritable = |error: &dyn std::fmt::Display| CodecError::Unwritable(error.to_string());
        let key = |id: &Str| {
            encode_key(&TransactionLogKey { transactional_id: id.clone() }).map_err(|error| unwritable(&error))
        };
        match self {
            TransactionRecord::Transaction { transactional_id, transaction, version } => {
                let value = encode_value(&transaction.to_value(*version), *version);
                Ok((key(transactional_id)?, Some(value.map_err(|error| unwritable(&error))?)))
            }
            TransactionRecord::Removed { transactional_id } => Ok((key(transactional_id)?, None)),
            TransactionRecord::Unknown { key, value } => Ok((key.clone(), value.clone())),
        }
    }

    /// The size of an uncompressed batch with this record alone.
    /// Returns `None` if the record cannot be encoded.
    pub(crate) fn batch_bytes(&self) -> Option<usize> {
        let (key, value) = self.to_bytes().ok()?;
        // The zeros are a base offset and a timestamp, which do not affect the size. The record has no headers.
        Some(batch::BatchBuilder::new(0).append(0, Some(&key), value.as_deref(), &[]).size())
    }

    /// An upper estimate of its size in the log.
    pub(crate) fn estimated_bytes(&self) -> usize {
        match self {
            TransactionRecord::Transaction { transactional_id, transaction, .. } => {
                estimated_bytes(transactional_id, transaction)
            }
            TransactionRecord::Removed { transactional_id } => FRAME_BYTES + transactional_id.len(),
            TransactionRecord::Unknown { key, value } => FRAME_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len),
        }
    }
}

/// An upper estimate of the record's size for a transactional id in this state.
pub(crate) fn estimated_bytes(transactional_id: &Str, transaction: &Transaction) -> usize {
    let mut bytes = FRAME_BYTES + transactional_id.len();
    for (topic, partitions) in &transaction.partitions {
        bytes += TOPIC_FRAME_BYTES + topic.len() + size_of::<i32>() * partitions.len();
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Producer, TransactionState};

    fn ongoing() -> Transaction {
        Transaction {
            producer: Producer { id: 7, epoch: 3 },
            previous_producer_id: 6,
            next_producer_id: 8,
            state: TransactionState::Ongoing,
            partitions: [(Str::from("t"), BTreeSet::from([0, 2])), (Str::from("u"), BTreeSet::from([1]))].into(),
            start_ms: 5,
            client_version: 2,
            ..Transaction::new(7, 60_000, 9)
        }
    }

    fn round_trip(record: &TransactionRecord) -> TransactionRecord {
        let (key, value) = record.to_bytes().unwrap();
        TransactionRecord::from_bytes(key, value).unwrap()
    }

    #[test]
    fn records_survive_the_log_in_both_versions() {
        let id = Str::from("payments");
        for level in 0..=2 {
            for transaction in [ongoing(), Transaction::new(7, 60_000, 9)] {
                let record = TransactionRecord::of(&id, transaction, level);
                assert_eq!(round_trip(&record), record);
            }
        }
        let removed = TransactionRecord::Removed { transactional_id: id };
        assert_eq!(round_trip(&removed), removed);
        let unknown = TransactionRecord::Unknown { key: Bytes::from_static(b"\x03\xe7x"), value: None };
        assert_eq!(round_trip(&unknown), unknown);
    }

    #[test]
    fn version_0_has_no_tagged_fields_and_version_1_ends_with_them() {
        let id = Str::from("p");
        let value = |level| TransactionRecord::of(&id, ongoing(), level).to_bytes().unwrap().1.unwrap();
        assert_eq!(value(0)[..2], [0, 0]);
        assert_eq!(value(1)[..2], [0, 1]);
        assert_eq!(value(2), value(1));
        // An empty transaction has null partitions: that is how Kafka writes it.
        let empty = TransactionRecord::of(&id, Transaction::new(7, 60_000, 9), 0).to_bytes().unwrap().1.unwrap();
        assert_eq!(empty[2 + 8 + 2 + 4..][..5], [0, 0xff, 0xff, 0xff, 0xff]);
    }

    #[test]
    fn sizes_are_never_estimated_too_low() {
        let record = TransactionRecord::of(&Str::from("payments"), ongoing(), 2);
        let (key, value) = record.to_bytes().unwrap();
        assert!(record.estimated_bytes() >= key.len() + value.map_or(0, |value| value.len()));
    }

    #[test]
    fn corrupt_records_are_rejected() {
        let key = Bytes::from_static(b"\0\0\0\x01p");
        assert!(TransactionRecord::from_bytes(Bytes::from_static(b"\0"), None).is_err());
        assert!(TransactionRecord::from_bytes(key.clone(), Some(Bytes::from_static(b"\0"))).is_err());
        assert!(TransactionRecord::from_bytes(key.clone(), Some(Bytes::from_static(b"\0\x02xxxx"))).is_err());
        let mut value = TransactionRecord::of(&Str::from("p"), ongoing(), 0).to_bytes().unwrap().1.unwrap().to_vec();
        value[2 + 8 + 2 + 4] = 99;
        let read = TransactionRecord::from_bytes(key, Some(value.into()));
        assert_eq!(read, Err(CodecError::UnknownState(99)));
    }
}
