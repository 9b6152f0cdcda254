//! `vltava.memory.bytes`: the node's memory budget, of which each memory limit gets a fixed fraction.
//!
//! A limit's effective value is the smaller of its key and its fraction, so code that reads a key need not know about
//! the budget. The fractions leave 10/64 for the program, its threads and memory that the allocator has not released.

use crate::error::{ConfigError, Warning};
use crate::settings::Settings;

pub(crate) const TOTAL: &str = "vltava.memory.bytes";
pub(crate) const REQUESTS: &str = "vltava.request.memory.bytes";
/// A low `vltava.connection.memory.bytes` does not reduce the default for requests below this.
const MIN_DEFAULT_REQUESTS: i64 = 256 * 1024 * 1024;
/// The minimum budget. With less, an ordinary request would exceed some of the limits.
const MIN_TOTAL: i64 = 256 * 1024 * 1024;
/// The budget needed for each serving thread. A thread's part of the working memory is then enough to decompress a
/// batch of one megabyte.
pub(crate) const THREAD_BYTES: usize = 128 * 1024 * 1024;
/// The denominator of all fractions.
const PARTS: i64 = 64;

/// A key, the numerator of its fraction, and the bytes for each unit that the key counts.
type Share = (&'static str, i64, i64);

/// These do not overlap.
const SHARES: &[Share] = &[
    ("vltava.connection.memory.bytes", 12, 1),
    ("vltava.work.memory.bytes", 12, 1),
    // The cost of an active partition: its metadata, its open log, and the latest records for delayed fetches.
    ("vltava.max.partitions", 6, 8 * 1024),
    ("vltava.offset.memory.bytes", 4, 1),
    ("vltava.producer.memory.bytes", 4, 1),
    ("log.cleaner.dedupe.buffer.size", 4, 1),
    ("vltava.index.memory.bytes", 2, 1),
    ("vltava.max.segments", 1, 512),
    ("vltava.transaction.memory.bytes", 2, 1),
    ("vltava.group.memory.bytes", 2, 1),
    ("vltava.share.memory.bytes", 1, 1),
    ("vltava.telemetry.memory.bytes", 1, 1),
    ("vltava.metadata.memory.bytes", 2, 1),
    ("vltava.max.fetch.session.partitions", 1, 512),
];

/// Each of these is part of another fraction. Connections wait at the first four limits before any is closed.
const INNER_SHARES: &[Share] = &[
    ("vltava.request.memory.bytes", 6, 1),
    ("queued.max.request.bytes", 6, 1),
    ("vltava.answer.memory.bytes", 3, 1),
    ("vltava.unauthenticated.memory.bytes", 1, 1),
    ("socket.request.max.bytes", 4, 1),
    // A quarter of the limit for all partitions, assuming that the producer table is one third full.
    ("vltava.max.producers.per.partition", 1, 512),
    // Part of the 10/64 that is left for the program.
    ("vltava.mirror.memory.bytes", 2, 1),
    ("vltava.replica.fetch.memory.bytes", 3, 1),
    ("log.cleaner.io.buffer.size", 1, 1),
];

/// A node with an object store scales the other fractions down to fit these in.
const STORE_SHARES: &[Share] =
    &[("vltava.store.cache.bytes", 6, 1), ("vltava.store.buffer.bytes", 6, 1), ("vltava.store.max.segments", 5, 208)];

/// The default budget: half of the machine's memory. The other half is left for the page cache.
pub(crate) fn of_machine(bytes: u64) -> i64 {
    i64::try_from(bytes / 2).unwrap_or(i64::MAX).max(MIN_TOTAL)
}

/// The keys that have a fraction, each with its maximum value under a budget of `total` bytes.
/// With an object store, `STORE_SHARES` are fractions of the whole budget, and the other fractions shrink.
pub(crate) fn shares(total: i64, has_store: bool) -> impl Iterator<Item = (&'static str, i64)> {
    let sum = |shares: &[Share]| shares.iter().map(|share| share.1).sum::<i64>();
    // The budget for the other fractions, reduced so that `SHARES` and `STORE_SHARES` together take what `SHARES` alone
    // would.
    let other_total = if has_store { total / sum(SHARES) * (sum(SHARES) - sum(STORE_SHARES)) } else { total };
    let maximum_within =
        |total: i64| move |&(key, parts, unit_bytes): &Share| (key, total / PARTS * parts / unit_bytes);
    SHARES
        .iter()
        .chain(INNER_SHARES)
        .map(maximum_within(other_total))
        .chain(STORE_SHARES.iter().map(maximum_within(total)))
}

/// The request budget if its key is not set. Connections must wait at this limit before they are closed at theirs.
pub(crate) fn default_for_requests(settings: &Settings) -> i64 {
    // Half of the connections' limit makes requests reach their own limit first.
    let half_of_connections = settings.get_long("vltava.connection.memory.bytes") / 2;
    settings.get_long(REQUESTS).min(half_of_connections.max(MIN_DEFAULT_REQUESTS))
}

/// The smallest `vltava.memory.bytes`, in steps of 256 MiB, whose fraction for this key is at least `amount`.
pub fn budget_for(key: &str, amount: i64, has_store: bool) -> i64 {
    // A key's maximum is proportional to the budget, so one sample gives the ratio. It is large enough that rounding
    // does not matter.
    const SAMPLE: i64 = 1 << 50;
    let Some((_, allowed)) = shares(SAMPLE, has_store).find(|share| share.0 == key) else { return MIN_TOTAL };
    let exact = i128::from(amount) * i128::from(SAMPLE) / i128::from(allowed);
    let steps = i64::try_from(exact / i128::from(MIN_TOTAL)).unwrap_or(i64::MAX);
    // Round up to the next step.
    steps.saturating_add(1).saturating_mul(MIN_TOTAL)
}

/// Adds an error if the budget is set below the minimum. A negative value selects the default.
pub(crate) fn check(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let total = settings.get_long(TOTAL);
    if (0..MIN_TOTAL).contains(&total) {
        let allowed = format!("at least {MIN_TOTAL}, or -1 for half of the machine's memory");
        errors.push(ConfigError::Invalid { key: TOTAL.to_owned(), value: total.to_string(), allowed });
    }
}

/// The effective value of a key that is set to `value`. `None` if the key has no fraction or stays within it.
pub(crate) fn in_force(total: i64, has_store: bool, name: &str, value: &str) -> Option<i64> {
    if name == TOTAL {
        return Some(total);
    }
    // `most` is not positive while `total` is still -1, that is, before the machine's memory is known.
    let (_, most) = shares(total, has_store).find(|&(key, most)| key == name && most > 0)?;
    (value.trim().parse::<i64>().ok()? > most).then_some(most)
}

/// Warns about keys that are set higher than their fraction, and if the largest batch does not fit in the largest
/// request.
pub(crate) fn held_down(settings: &Settings) -> Vec<Warning> {
    let warnings = shares(settings.get_long(TOTAL), settings.has_store()).filter_map(|(key, most)| {
        let set = settings.explicit(key).and_then(|set| set.trim().parse().ok()).unwrap_or(0);
        // The largest request must hold the largest batch, so its cap matters even if the key is not set.
        let needed = if key == "socket.request.max.bytes" { settings.get_long("message.max.bytes") } else { 0 };
        // Without a budget, `most` is not positive, and nothing is capped.
        (most > 0 && needed.max(set) > most).then_some(Warning::HeldToShare { key, most })
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const GIB: u64 = 1 << 30;

    fn settings(set: &[(&str, &str)]) -> Result<Settings, Vec<ConfigError>> {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.extend(set.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
        Settings::from_properties(&pairs).map(|(settings, _)| settings)
    }

    #[test]
    fn fractions_leave_ten_parts_for_the_program() {
        assert_eq!(SHARES.iter().map(|share| share.1).sum::<i64>(), PARTS - 10);
    }

    #[test]
    fn limit_is_the_smaller_of_its_key_and_its_fraction() {
        let settings = settings(&[("vltava.group.memory.bytes", "2000000")]).unwrap().on_machine(2 * GIB);
        assert_eq!(settings.get_long(TOTAL), 1 << 30);
        assert_eq!(settings.get_long("vltava.offset.memory.bytes"), 64 << 20);
        assert_eq!(settings.get_long("vltava.group.memory.bytes"), 2_000_000);
        assert_eq!(settings.get_long("queued.max.request.bytes"), -1);
        assert_eq!(settings.held_down(), []);
    }

    #[test]
    fn bytes_in_flight_follow_the_budget_unless_their_key_is_set() {
        let on_large_machine = |set: &[(&str, &str)], key| settings(set).unwrap().on_machine(64 * GIB).get_long(key);
        assert_eq!(on_large_machine(&[], REQUESTS), 3 << 30);
        assert_eq!(on_large_machine(&[("vltava.connection.memory.bytes", "1073741824")], REQUESTS), 512 << 20);
        for key in [REQUESTS, "vltava.store.buffer.bytes", "vltava.store.cache.bytes"] {
            let store = ("vltava.store.url", "file:///a");
            assert!(on_large_machine(&[store], key) > 2 << 30, "{key}");
            assert_eq!(on_large_machine(&[store, (key, "268435456")], key), 256 << 20, "{key}");
        }
    }

    #[test]
    fn kafkas_own_defaults_hold_from_four_gigabytes_on() {
        let (free, held) = (settings(&[]).unwrap(), settings(&[]).unwrap().on_machine(4 * GIB));
        for (key, _) in shares(MIN_TOTAL, false).filter(|(key, _)| !key.starts_with("vltava.")) {
            assert_eq!(held.get_long(key), free.get_long(key), "{key}");
        }
    }

    #[test]
    fn limit_above_its_fraction_gets_a_warning() {
        let settings = settings(&[(TOTAL, "268435456"), ("socket.request.max.bytes", "104857600")]).unwrap();
        let settings = settings.on_machine(64 * GIB);
        assert_eq!(settings.get_int("socket.request.max.bytes"), 16 << 20);
        assert_eq!(settings.held_down(), [Warning::HeldToShare { key: "socket.request.max.bytes", most: 16 << 20 }]);
    }

    #[test]
    fn batch_limit_above_the_request_limit_gets_a_warning() {
        let settings = settings(&[("message.max.bytes", "30000000")]).unwrap().on_machine(0);
        assert_eq!(settings.held_down()[0].key(), "socket.request.max.bytes");
        assert_eq!(settings.in_force("socket.request.max.bytes", "104857600"), Some(16 << 20));
        assert_eq!(settings.in_force("socket.request.max.bytes", "1000"), None);
    }

    #[test]
    fn dynamic_configs_are_also_capped() {
        let key = "log.cleaner.dedupe.buffer.size";
        let raised = BTreeMap::from([(key.to_owned(), (100 * GIB).to_string())]);
        let live = settings(&[]).unwrap().on_machine(2 * GIB).overlaid(&raised, &BTreeMap::new()).unwrap();
        assert_eq!(live.get_long(key), 64 << 20);
    }

    #[test]
    fn budget_for_an_amount_is_the_smallest_that_allows_it() {
        for has_store in [false, true] {
            for (key, amount) in [("vltava.max.partitions", 10_000), ("vltava.offset.memory.bytes", 100_000_000)] {
                let allows = |total| shares(total, has_store).any(|share| share.0 == key && share.1 >= amount);
                let budget = budget_for(key, amount, has_store);
                assert!(allows(budget), "{key}");
                assert!(!allows(budget - MIN_TOTAL), "{key}");
            }
        }
        assert_eq!(budget_for("vltava.max.partitions", 0, false), MIN_TOTAL);
    }

    #[test]
    fn budget_below_the_minimum_is_rejected() {
        assert_eq!(settings(&[(TOTAL, "1000000")]).unwrap_err()[0].key(), TOTAL);
        assert_eq!(settings(&[]).unwrap().on_machine(1000).get_long(TOTAL), MIN_TOTAL);
    }
}
