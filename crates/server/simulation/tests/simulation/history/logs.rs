//! Checks of what consumers read: P1, P3, P4, X1 to X4, X6, X7, X10.

use std::collections::{BTreeMap, BTreeSet};

use types::{LeaderEpoch, Offset};

use super::{History, NamedPartition, violated};
use crate::clients::key_of;
use crate::clients::reader::{Found, Page, What};
use crate::script::{COMPACTED, KEYS};

#[derive(Default)]
pub(super) struct Logs {
    /// High watermark and last stable offset as they were last seen, and in which leader epoch.
    marks: BTreeMap<NamedPartition, (LeaderEpoch, Offset, Offset)>,
}

/// Is there a record with the same key that was written later?
fn has_later(all: &[Found], value: &str) -> bool {
    let number = |value: &str| value.split_once(':').and_then(|(_, number)| number.parse::<u64>().ok());
    let key = key_of(value, KEYS);
    all.iter().filter_map(value_of).any(|other| key_of(other, KEYS) == key && number(other) > number(value))
}

fn value_of(found: &Found) -> Option<&String> {
    match &found.what {
        What::Record { value, .. } => value.as_ref(),
        What::End { .. } => None,
    }
}

impl History {
    /// Checks a page that a client has read.
    pub(crate) fn read(&mut self, place: &NamedPartition, page: &Page) {
        let Page { found, high_watermark, last_stable, committed, leader_epoch, .. } = page;
        if *high_watermark < 0 {
            return; // The response was an error.
        }
        if last_stable > high_watermark {
            violated(format!("X7: {place:?} is stable up to {last_stable}, beyond {high_watermark}"));
        }
        let end = if *committed { last_stable } else { high_watermark };
        if let Some(beyond) = found.iter().find(|found| found.offset >= *end) {
            violated(format!("P4: {beyond:?} of {place:?} was read beyond {end}"));
        }
        if let Some((known, high, stable)) = self.logs.marks.get(place)
            && known == leader_epoch
            && (high > high_watermark || stable > last_stable)
        {
            violated(format!("P3: {place:?} went back to {high_watermark} and {last_stable} from {high} and {stable}"));
        }
        self.logs.marks.insert(place.clone(), (*leader_epoch, *high_watermark, *last_stable));
        if *committed {
            found.iter().filter_map(value_of).for_each(|value| self.must_be_committed(value));
        }
    }

    pub(super) fn must_be_committed(&self, value: &str) {
        let transaction = self.records.get(value).and_then(|written| written.transaction);
        if let Some(number) = transaction.filter(|&number| !self.may_have_committed(number)) {
            violated(format!("X4: {value} is visible, and its transaction {number} has not committed"));
        }
    }

    /// Checks the final content of a partition, as `read_uncommitted` and `read_committed` consumers see it.
    pub(crate) fn check_log(&mut self, place: &NamedPartition, all: &[Found], committed: &[Found]) {
        self.check_order(place, all);
        self.check_ends(place, all);
        let visible: BTreeSet<&String> = committed.iter().filter_map(value_of).collect();
        let there: BTreeSet<&String> = all.iter().filter_map(value_of).collect();
        let deleted = self.deleted.get(place).copied().unwrap_or(0);
        for (value, written) in self.records.iter().filter(|(_, written)| written.place == *place) {
            if written.is_late && there.contains(value) {
                violated(format!("X5: {value} was written after its producer had been fenced"));
            }
            if visible.contains(value) {
                self.must_be_committed(value);
            } else if deleted == 0 && written.acknowledged {
                match written.transaction {
                    // Compaction may have removed it, if there is a later one with its key.
                    None if place.0 == COMPACTED && has_later(all, value) => {}
                    None if place.0 == COMPACTED => violated(format!("P10: {value} is gone, the last of its key")),
                    None => violated(format!("P1: {value} was acknowledged and is gone")),
                    Some(number) if self.transactions.all[&number].committed => {
                        violated(format!("P1: {value} is gone, though transaction {number} has committed"));
                    }
                    Some(_) => {}
                }
            }
        }
    }

    /// X1 and X2: a producer's record numbers increase.
    fn check_order(&self, place: &NamedPartition, all: &[Found]) {
        let mut last: BTreeMap<&str, u64> = BTreeMap::new();
        for value in all.iter().filter_map(value_of) {
            let Some((who, number)) = value.split_once(':') else { continue };
            let number: u64 = number.parse().unwrap_or(0);
            match last.insert(who, number) {
                Some(before) if before == number => violated(format!("X1: {value} is there twice in {place:?}")),
                Some(before) if before > number => {
                    let again = all.iter().filter_map(value_of).filter(|other| *other == value).count() > 1;
                    violated(format!(
                        "{}: {value} comes behind {before} in {place:?}",
                        if again { "X1" } else { "X2" }
                    ));
                }
                _ => {}
            }
        }
    }

    /// X10: once a marker carries an epoch, nothing of an older one follows.
    fn check_ends(&self, place: &NamedPartition, all: &[Found]) {
        let mut ended: BTreeMap<i64, i16> = BTreeMap::new();
        for found in all {
            let (id, epoch) = found.producer;
            match &found.what {
                What::End { .. } => {
                    ended.insert(id, epoch);
                }
                What::Record { .. } if ended.get(&id).is_some_and(|&ended| epoch < ended) => {
                    violated(format!("X10: {found:?} of {place:?} lies behind the end of its transaction"));
                }
                What::Record { .. } => {}
            }
        }
    }

    /// X3: each transaction is either fully visible or not at all.
    pub(crate) fn check_transactions(
        &mut self,
        committed: &BTreeMap<NamedPartition, Vec<Found>>,
        offsets: &BTreeMap<String, Offset>,
    ) {
        let visible: BTreeSet<&String> = committed.values().flatten().filter_map(value_of).collect();
        let mut last: BTreeMap<&str, u64> = BTreeMap::new();
        for (&number, transaction) in &self.transactions.all {
            let values = &transaction.values;
            let there: Vec<_> = values.iter().filter(|value| visible.contains(value)).collect();
            if !there.is_empty() && there.len() != values.len() {
                violated(format!("X3: of transaction {number} only {there:?} are visible, of {values:?}"));
            }
            if transaction.has_offsets && (!there.is_empty() || transaction.committed) {
                last.insert(&transaction.id, number);
            }
        }
        for (id, &offset) in offsets {
            let expected = last.get(id.as_str()).map_or(-1, |&number| number as Offset);
            if offset != expected {
                violated(format!("X3: the offset in the transactions of {id} is {offset}, and should be {expected}"));
            }
        }
    }

    /// X6 and X7, once every open transaction has timed out.
    pub(crate) fn check_rest(&self) {
        for (place, (_, high_watermark, last_stable)) in &self.logs.marks {
            if high_watermark != last_stable {
                violated(format!(
                    "X6: a transaction stays open in {place:?} at {last_stable}, before {high_watermark}"
                ));
            }
        }
    }
}
