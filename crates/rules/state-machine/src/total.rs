//! `Total` and `Share`: resource usage summed over several ledgers. A limit that protects a node's memory applies to
//! all of its ledgers together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The part of a limit that new entries may use. The last eighth is reserved, so that existing ones can keep working.
pub fn for_newcomers(limit: usize) -> usize {
    limit - limit / 8
}

/// A sum to which several ledgers contribute. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Total(Arc<AtomicUsize>);

impl Total {
    /// The sum of all shares.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds a share with this initial amount.
    pub fn share(&self, amount: usize) -> Share {
        let mut share = Share { total: self.clone(), amount: 0 };
        share.set(amount);
        share
    }
}

/// One owner's contribution to a [`Total`]. Dropping it subtracts its amount.
#[derive(Debug, Default)]
pub struct Share {
    total: Total,
    amount: usize,
}

impl Share {
    /// The current amount.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// The total that it contributes to.
    pub fn total(&self) -> &Total {
        &self.total
    }

    /// Changes the amount, and updates the total.
    pub fn set(&mut self, amount: usize) {
        match amount.checked_sub(self.amount) {
            Some(more) => self.total.0.fetch_add(more, Ordering::Relaxed),
            None => self.total.0.fetch_sub(self.amount - amount, Ordering::Relaxed),
        };
        self.amount = amount;
    }

    /// Moves the amount to another total.
    pub fn move_to(&mut self, total: &Total) {
        *self = total.share(self.amount);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_are_subtracted_on_drop() {
        let (total, elsewhere) = (Total::default(), Total::default());
        let (mut one, mut other) = (total.share(3), total.share(4));
        one.set(1);
        assert_eq!((total.get(), one.total().get(), one.amount()), (5, 5, 1));
        other.move_to(&elsewhere);
        assert_eq!((total.get(), elsewhere.get()), (1, 4));
        drop(other);
        assert_eq!((total.get(), elsewhere.get()), (1, 0));
    }
}
