//! The records of a left or outer stream join that have no partner yet, in Java's changelog format.
//!
//! The key is the timestamp, the side and the record's key. The value lists the records that share that key.

use crate::binary::{Reader, put_sized};
use crate::error::Flow;
use crate::store::{ByteStore, StoreId};
use crate::task::{Context, Slot};

/// The flag of Java's list format in which each element has a length.
const VARIABLE_SIZE_LIST: u8 = 1;

/// The sides have the numbers that the format gives them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Right = 0,
    Left = 1,
}

impl Side {
    pub fn other(self) -> Side {
        if self == Side::Left { Side::Right } else { Side::Left }
    }
}

pub(super) struct Unmatched {
    pub store: StoreId,
    /// For each side, the time before which the store has no records.
    pub released: Slot<[i64; 2]>,
}

/// Receives the key and the value of a record that found no partner. The current timestamp is the record's.
pub(super) type Release<'a> = &'a dyn Fn(&mut Context, &[u8], &[u8]) -> Flow;

/// The timestamp comes first, so that a scan finds the records in time order.
fn store_key(timestamp: i64, side: Side, key: &[u8]) -> Vec<u8> {
    [&timestamp.to_be_bytes()[..], &[side as u8], key].concat()
}

/// Reads the flag, the number of elements, and each element with its length. An element starts with a byte for its
/// side, which is dropped. Returns `None` if the bytes are corrupt.
fn decode_list(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = Reader(bytes);
    reader.u8().filter(|flag| *flag == VARIABLE_SIZE_LIST)?;
    (0..reader.i32()?).map(|_| reader.sized()??.get(1..)).collect()
}

impl Unmatched {
    /// Holds the current record.
    pub fn add(&self, cx: &mut Context, side: Side, key: &[u8], value: &[u8]) -> Flow {
        let key = store_key(cx.timestamp(), side, key);
        let store = cx.store(self.store)?;
        let stored = store.get(&key)?.map(|(_, list)| list.to_vec());
        let mut values = stored.as_deref().map_or(Some(Vec::new()), decode_list).ok_or_else(|| store.info.corrupt())?;
        values.push(value);
        let mut list = [&[VARIABLE_SIZE_LIST][..], &(values.len() as i32).to_be_bytes()].concat();
        for value in values.iter() {
            put_sized(&mut list, Some(&[&[side as u8], *value].concat()));
        }
        cx.put(self.store, &key, Some(&list))
    }

    /// Forgets the records that have found a partner.
    pub fn remove(&self, cx: &mut Context, side: Side, key: &[u8], timestamp: i64) -> Flow {
        let key = store_key(timestamp, side, key);
        // The check avoids a changelog tombstone for a record that was never held.
        if cx.store(self.store)?.get(&key)?.is_some() { cx.put(self.store, &key, None) } else { Ok(()) }
    }

    /// Passes the records of `side` whose timestamp is before `limit` to `release`, in timestamp order, and deletes
    /// them. The join calls this when their window and grace period have passed, to emit them without a partner.
    pub fn release(&self, cx: &mut Context, side: Side, limit: i64, release: Release<'_>) -> Flow {
        let released = &mut cx.state(self.released)[side as usize];
        // The previous call has deleted this side's records before its limit, and the join never adds a record whose
        // window has passed.
        if limit <= *released {
            return Ok(());
        }
        // The scan covers the timestamps from the previous limit up to this one, which takes its place.
        let mut cursor = ByteStore::keys(&std::mem::replace(released, limit).to_be_bytes(), Some(&limit.to_be_bytes()));
        while let Some(page) = cx.store(self.store)?.next_entries(&mut cursor)? {
            // A key has 8 bytes of timestamp, the side at index 8, and the record's key from index 9.
            for entry in page.iter().filter(|entry| entry.key.get(8) == Some(&(side as u8))) {
                let Some((timestamp, values)) = Reader(&entry.key).i64().zip(decode_list(&entry.value)) else {
                    return Err(cx.store(self.store)?.info.corrupt().into());
                };
                // `at` makes the record's own timestamp the current one while it is emitted.
                values.iter().try_for_each(|value| cx.at(timestamp, |cx| release(cx, &entry.key[9..], value)))?;
                cx.put(self.store, &entry.key, None)?;
            }
        }
        Ok(())
    }
}
