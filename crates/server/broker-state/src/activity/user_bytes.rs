//! The bytes that each user has produced and fetched, for the metrics.

use std::collections::BTreeMap;

use types::{Str, TimestampMs};

/// Further users share one pair of series.
const MAX_USERS: usize = 200;
const OTHER_USERS: &str = "(other)";
/// A new user can replace one that has been idle for this long.
const IDLE_MS: TimestampMs = 3_600_000;

#[derive(Debug, Default)]
pub struct UserBytes {
    /// The bytes produced and fetched, and the time of the last use.
    by_principal: BTreeMap<Str, ([u64; 2], TimestampMs)>,
    others: [u64; 2],
}

impl UserBytes {
    /// Removes idle users if new ones need their entries.
    pub(super) fn expire(&mut self, now_ms: TimestampMs) {
        if self.by_principal.len() >= MAX_USERS {
            self.by_principal.retain(|_, (_, used_ms)| now_ms - *used_ms < IDLE_MS);
        }
    }

    /// Adds bytes to a user's totals. While `MAX_USERS` users have an entry, those of any further user go to `others`.
    pub(super) fn add(&mut self, principal: &Str, [produced, fetched]: [u64; 2], now_ms: TimestampMs) {
        let has_place = self.by_principal.len() < MAX_USERS || self.by_principal.contains_key(principal);
        let sums = if has_place {
            let (sums, used_ms) = self.by_principal.entry(principal.clone()).or_default();
            *used_ms = now_ms;
            sums
        } else {
            &mut self.others
        };
        sums[0] += produced;
        sums[1] += fetched;
    }

    /// Each user's name with its bytes produced and fetched. As in Kafka's quota metrics, the name lacks `User:`.
    pub fn all(&self) -> impl Iterator<Item = (&str, [u64; 2])> {
        let named =
            self.by_principal.iter().map(|(name, (sums, _))| (name.strip_prefix("User:").unwrap_or(name), *sums));
        named.chain([(OTHER_USERS, self.others)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_beyond_the_limit_share_a_series_until_others_are_idle() {
        let mut bytes = UserBytes::default();
        for number in 0..1_000 {
            bytes.add(&format!("User:{number}").into(), [1, 2], 0);
        }
        assert_eq!((bytes.all().count(), bytes.all().last()), (MAX_USERS + 1, Some((OTHER_USERS, [800, 1_600]))));

        bytes.expire(IDLE_MS);
        bytes.add(&"User:new".into(), [5, 0], IDLE_MS);
        assert_eq!(bytes.all().next(), Some(("new", [5, 0])));
    }
}
