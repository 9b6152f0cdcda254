//! `Total` and `Share`: what several ledgers take together. Limits that protect a node's memory hold for all of its ledgers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How much of a limit may be used up by what is new. The rest lets those go on who are there.
pub fn for_newcomers(limit: usize) -> usize {
    limit - limit / 8
}

/// A count that several ledgers make together. Clones are the same count.
#[derive(Clone, Debug, Default)]
pub struct Total(Arc<AtomicUsize>);

impl Total {
    /// All parts together.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// A part of it, of this size so far.
    pub fn share(&self, amount: usize) -> Share {
        let mut share = Share { total: self.clone(), amount: 0 };
        share.set(amount);
        share
    }
}

/// Somebody's part of a total; taken out of it when dropped.
#[derive(Debug, Default)]
pub struct Share {
    total: Total,
    amount: usize,
}

impl Share {
    /// How large it is.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// The total that it is a part of.
    pub fn total(&self) -> &Total {
        &self.total
    }

    /// Makes it larger or smaller.
    pub fn set(&mut self, amount: usize) {
        match amount.checked_sub(self.amount) {
            Some(more) => self.total.0.fetch_add(more, Ordering::Relaxed),
            None => self.total.0.fetch_sub(self.amount - amount, Ordering::Relaxed),
        };
        self.amount = amount;
    }

    /// Makes it a part of another total.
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
    fn parts_add_up_and_go_with_their_owners() {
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
