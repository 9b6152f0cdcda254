//! Quotas on produced bytes, fetched bytes, request time and partition mutations, and the throttle times when a client
//! exceeds them (KIP-13, KIP-219, KIP-599).
//!
//! ```text
//!  request ─▶ handler ─▶ Charge: over the quota? ─▶ response with throttle_time_ms ─▶ the connection is muted
//! ```
//!
//! A response is never delayed. It carries the throttle time, and the broker reads nothing from the connection until
//! that has passed. A kind of quota that no client has costs one atomic load. The usage of clients is kept in bounded
//! memory (`usage.rs`).

mod connections;
mod limits;
mod rate;
mod replication;
mod usage;

use std::net::IpAddr;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use config::{Settings, key};
use metadata::image::QuotaKey;
use metadata::{Changes, ClusterImage};
use observe::Page;
use parking_lot::RwLock;
use types::Str;

pub use connections::{ConnectionSlot, Connections};
pub use limits::Client;
pub(crate) use replication::Credit;
pub use replication::{Throttle, Throttles};

use limits::Limits;
use rate::Windows;
use usage::Usage;

/// Client ids are truncated to this many characters.
const MAX_CLIENT_ID_CHARS: usize = 256;

/// The metric names of each kind of quota: Kafka's type, and the name of the measured value.
const MEASURED: [(QuotaKey, &str, &str); 4] = [
    (QuotaKey::ProducerByteRate, "produce", "byte_rate"),
    (QuotaKey::ConsumerByteRate, "fetch", "byte_rate"),
    (QuotaKey::RequestPercentage, "request", "request_time"),
    (QuotaKey::ControllerMutationRate, "controllermutation", "mutation_rate"),
];

/// The client quotas of a node, and their usage.
#[derive(Debug)]
pub struct Quotas {
    /// One bit for each kind of quota that any client has.
    limited: AtomicU8,
    limits: RwLock<Limits>,
    version: AtomicU64,
    used: [Usage<Client>; 4],
}

/// The quota of one kind that applies to a client. It is valid until [`Quotas::version`] changes.
#[derive(Clone, Debug)]
pub struct Quota {
    key: QuotaKey,
    /// The key's index in `MEASURED`.
    index: usize,
    limit: f64,
    /// The clients that share it.
    shared: Client,
}

/// Whether a fetch may return the records that it has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// It may, and the client is then throttled for this time.
    Told(Duration),
    /// It may not. The client must retry after this throttle time.
    Withheld(Duration),
}

impl Quotas {
    /// Starts without any quota.
    pub fn new(settings: &Settings) -> Quotas {
        let windows = |count: &str, seconds: &str| Windows::new(settings.get_int(count), settings.get_int(seconds));
        let mutation_windows =
            || windows(key!("controller.quota.window.num"), key!("controller.quota.window.size.seconds"));
        let client_windows = || windows(key!("quota.window.num"), key!("quota.window.size.seconds"));

        let used = MEASURED.map(|(key, ..)| match key {
            QuotaKey::ControllerMutationRate => Usage::new(mutation_windows(), without_client_id),
            _ => Usage::new(client_windows(), without_client_id),
        });
        Quotas { limited: AtomicU8::new(0), limits: RwLock::default(), version: AtomicU64::new(0), used }
    }

    /// Applies changed quotas. They take effect with the next request.
    pub fn follow(&self, changes: &Changes, image: &ClusterImage) {
        if changes.client_quotas.is_empty() {
            return;
        }
        let mut limits = self.limits.write();
        for entity in &changes.client_quotas {
            limits.update(entity, image);
        }
        let limited =
            QuotaKey::ALL.into_iter().filter(|key| limits.limit_any(*key)).fold(0, |bits, key| bits | bit(key));
        self.limited.store(limited, Ordering::Release);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Grows after each change of a quota.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns true if any client has a quota of this kind.
    pub fn limit(&self, key: QuotaKey) -> bool {
        self.limited.load(Ordering::Acquire) & bit(key) != 0
    }

    /// Returns true if any client has a quota that requests count towards.
    pub fn limit_requests(&self) -> bool {
        self.limited.load(Ordering::Acquire) & !bit(QuotaKey::ConnectionCreationRate) != 0
    }

    /// Records what a client has used, and returns its throttle time.
    pub fn use_up(&self, quota: &Quota, amount: f64, now: Duration) -> Duration {
        self.used[quota.index].of(&quota.shared, now, |used, windows| {
            used.rate.record(amount, now, windows);
            let pause = used.rate.pause(quota.limit, now, windows);
            // Request time is used in small amounts, so its throttle time is capped at one window, and the client is
            // checked again soon.
            let pause = if quota.key == QuotaKey::RequestPercentage { pause.min(windows.length()) } else { pause };
            // This keeps the throttle time for the metrics, and the client's entry until it has passed.
            used.paused(pause, now, windows);
            pause
        })
    }

    /// The most bytes that a fetch may read. A larger response would always be withheld.
    pub fn fetch_room(&self, quota: &Quota) -> u32 {
        self.used[quota.index].windows().burst(quota.limit).min(f64::from(u32::MAX)) as u32
    }

    /// Records the bytes that a fetch has read. Withheld bytes are not counted, because the client fetches them again.
    /// A batch that exceeds the quota of all windows is sent if nothing preceded it, because it could otherwise never
    /// be read.
    pub fn fetched(&self, quota: &Quota, bytes: usize, now: Duration) -> Fetched {
        self.used[quota.index].of(&quota.shared, now, |used, windows| {
            let is_first = used.rate.sum(now, windows) <= 0.0;
            used.rate.record(bytes as f64, now, windows);
            let pause = used.rate.pause(quota.limit, now, windows);
            used.paused(pause, now, windows);
            if pause.is_zero() || bytes == 0 || is_first {
                return Fetched::Told(pause);
            }
            used.rate.record(-(bytes as f64), now, windows);
            Fetched::Withheld(pause)
        })
    }

    /// The limit on new connections per second from an address, if there is one.
    fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        self.limit(QuotaKey::ConnectionCreationRate).then(|| self.limits.read().of_address(address)).flatten()
    }

    /// The client's quota of this kind, if it has one.
    pub fn of(&self, key: QuotaKey, client: &Client) -> Option<Quota> {
        if !self.limit(key) {
            return None;
        }
        let (limit, mut shared) = self.limits.read().of_client(key, client)?;
        // Clients choose their ids, and the broker stores and prints them, so they are truncated.
        if let Some((end, _)) = shared.client_id.char_indices().nth(MAX_CLIENT_ID_CHARS) {
            shared.client_id = Str::from(&shared.client_id[..end]);
        }
        // The connection rate is no quota of clients, and has no index.
        let index = MEASURED.iter().position(|(measured, ..)| *measured == key)?;
        Some(Quota { key, index, limit, shared })
    }

    /// Prints the usage, under Kafka's names.
    pub fn print(&self, now: Duration, page: &mut Page) {
        for ((key, kind, measure), usage) in MEASURED.iter().zip(&self.used) {
            usage.each(now, |client: &Client, used, windows| {
                let labels = [("user", client.user.as_str()), ("client_id", client.client_id.as_str())];
                let mut gauge = |name: &str, value| page.gauge(&format!("kafka_server_{kind}_{name}"), &labels, value);
                gauge(measure, used.rate.per_second(now, windows));
                gauge("throttle_time", used.average_pause_ms(now, windows));
                // Only partition mutations use a token bucket.
                if *key == QuotaKey::ControllerMutationRate
                    && let Some((limit, _)) = self.limits.read().of_client(*key, client)
                {
                    gauge("tokens", used.bucket.left(limit, now, windows));
                }
            });
        }
    }
}

/// The identity that a user's further clients share while the table of usage entries is full.
fn without_client_id(client: &Client) -> Client {
    Client { client_id: Str::EMPTY, ..client.clone() }
}

/// The identity of a client for quotas.
pub fn client(user: &str, client_id: &str) -> Client {
    Client { user: Str::from(user), client_id: Str::from(client_id) }
}

fn bit(key: QuotaKey) -> u8 {
    1 << key as u8
}

impl Quotas {
    /// Charges partition mutations, which are created or deleted partitions, to a client's token bucket. A negative
    /// number of partitions is a refund. Returns the throttle time, or as an error the time after which a rejected
    /// request may be retried. A strict request, whose version has THROTTLING_QUOTA_EXCEEDED, is rejected while the
    /// bucket is in debt. Any other is accepted and throttled.
    pub fn mutate(
        &self,
        client: &Client,
        partitions: f64,
        is_strict: bool,
        now: Duration,
    ) -> Result<Duration, Duration> {
        let Some(Quota { index, limit, shared, .. }) = self.of(QuotaKey::ControllerMutationRate, client) else {
            return Ok(Duration::ZERO);
        };
        // `used` is the usage entry of the clients that share the quota. Its bucket refills with `limit` partitions per
        // second, and `pause` is the time until it is out of debt. `paused` records a throttle time for the metrics.
        self.used[index].of(&shared, now, |used, windows| {
            if is_strict && used.bucket.left(limit, now, windows) < 0.0 {
                let pause = used.bucket.pause(limit, now, windows);
                used.paused(pause, now, windows);
                return Err(pause);
            }
            // The rate serves only the metrics. The bucket decides the throttle time.
            used.rate.record(partitions, now, windows);
            used.bucket.take(partitions, limit, now, windows);
            let debt = used.bucket.pause(limit, now, windows);
            // The entry is kept at least until `last`, so it cannot expire before the debt is paid. A refund may
            // shorten that time.
            used.last = now + debt;
            // A strict client is not throttled for its debt, because its next request is rejected instead.
            if is_strict {
                return Ok(Duration::ZERO);
            }
            used.paused(debt, now, windows);
            Ok(debt)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::client_quota_record::Entity;
    use internal_records::{ClientQuotaRecord, MetadataRecord};
    use metadata::image::quota::USER;

    pub(super) fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn use_up(quotas: &Quotas, key: QuotaKey, client: &Client, amount: f64, now: Duration) -> Duration {
        quotas.of(key, client).map_or(Duration::ZERO, |quota| quotas.use_up(&quota, amount, now))
    }

    /// Quotas with this default for every user.
    pub(super) fn limited(key: QuotaKey, value: f64) -> Quotas {
        with_default(USER, key, value)
    }

    /// Quotas with one default for all entities of this type.
    pub(super) fn with_default(entity_type: &str, key: QuotaKey, value: f64) -> Quotas {
        let (settings, _) = Settings::from_properties(&Settings::zero_configuration_properties()).expect("valid");
        let quotas = Quotas::new(&settings);
        let (before, mut image) = (ClusterImage::new(), ClusterImage::new());
        let entity = vec![Entity { entity_type: entity_type.into(), entity_name: None, ..Entity::default() }];
        let record = ClientQuotaRecord { entity, key: key.name().into(), value, ..ClientQuotaRecord::default() };
        image.apply(&MetadataRecord::ClientQuota(record)).expect("it fits");
        quotas.follow(&Changes::between(&before, &image), &image);
        quotas
    }

    #[test]
    fn usage_is_counted_only_under_a_quota() {
        let quotas = limited(QuotaKey::ProducerByteRate, 100.0);
        assert!(quotas.limit(QuotaKey::ProducerByteRate) && !quotas.limit(QuotaKey::RequestPercentage));
        let (alice, now) = (client("alice", "c"), seconds(1));
        assert_eq!(use_up(&quotas, QuotaKey::RequestPercentage, &alice, 1e9, now), Duration::ZERO);
        assert_eq!(use_up(&quotas, QuotaKey::ProducerByteRate, &alice, 1_500.0, now), seconds(5));
        assert_eq!(use_up(&quotas, QuotaKey::ProducerByteRate, &client("alice", "d"), 0.0, now), seconds(5));
        assert_eq!(use_up(&quotas, QuotaKey::ProducerByteRate, &client("bob", "c"), 0.0, now), Duration::ZERO);
    }

    #[test]
    fn request_time_throttle_is_capped() {
        let quotas = limited(QuotaKey::RequestPercentage, 1.0);
        assert_eq!(use_up(&quotas, QuotaKey::RequestPercentage, &client("a", ""), 1e6, seconds(1)), seconds(1));
    }

    #[test]
    fn a_fetch_over_the_quota_is_withheld_and_not_counted() {
        let quotas = limited(QuotaKey::ConsumerByteRate, 100.0);
        let alice = quotas.of(QuotaKey::ConsumerByteRate, &client("alice", "")).unwrap();
        let now = seconds(1);
        assert_eq!(quotas.fetch_room(&alice), 1_000);
        assert_eq!(quotas.fetched(&alice, 900, now), Fetched::Told(Duration::ZERO));
        assert_eq!(quotas.fetched(&alice, 300, now), Fetched::Withheld(seconds(2)));
        assert_eq!(quotas.fetched(&alice, 100, now), Fetched::Told(Duration::ZERO));
        assert_eq!(quotas.fetched(&alice, 0, now), Fetched::Told(Duration::ZERO));
        let late = now + seconds(11);
        assert_eq!(quotas.fetched(&alice, 3_000, late), Fetched::Told(seconds(20)), "it would never fit otherwise");
    }

    #[test]
    fn client_in_debt_is_rejected_or_throttled_until_it_is_paid() {
        let quotas = limited(QuotaKey::ControllerMutationRate, 1.0);
        let (strict, now) = (client("a", ""), seconds(10));
        assert_eq!(quotas.mutate(&strict, 31.0, true, now), Ok(Duration::ZERO), "there is credit for eleven seconds");
        assert_eq!(quotas.mutate(&strict, 1.0, true, now), Err(seconds(20)));
        assert_eq!(quotas.mutate(&strict, 1.0, true, now + seconds(20)), Ok(Duration::ZERO));
        let permissive = client("b", "");
        assert_eq!(quotas.mutate(&permissive, 31.0, false, now), Ok(seconds(20)));
        assert_eq!(quotas.mutate(&permissive, -31.0, false, now), Ok(Duration::ZERO));
        assert_eq!(quotas.mutate(&permissive, 11.0, false, now), Ok(Duration::ZERO), "what was given back is credit");
    }
}
