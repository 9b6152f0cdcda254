//! The client instances that a broker knows (KIP-714): when each may send its next request, and its report, which has
//! the metrics that it has pushed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use types::{ErrorCode, Uuid};

use super::Sender;
use super::report::{Report, label_value};
use super::subscriptions::Requested;

const MAX_INSTANCES: usize = 16_384;
/// The memory of an instance without its series.
const INSTANCE_BYTES: usize = 1024;
/// An instance is kept for three push intervals, and at least this long.
const MIN_RETENTION: Duration = Duration::from_secs(60);
/// A request may be this early, because clients measure the interval in whole milliseconds on another clock.
const TOLERANCE: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Instance {
    subscription_id: i32,
    /// The end of the interval that the last accepted request began.
    due: Duration,
    expires: Duration,
    /// Clients send their first push at a random time within the interval.
    may_push_early: bool,
    /// The last push was rejected for its subscription id or codec, so the client requests its subscription again.
    pub(super) may_subscribe_early: bool,
    is_terminated: bool,
    report: Option<Arc<Report>>,
}

impl Instance {
    /// Starts the next push interval, or rejects a request that comes before the end of the present one.
    fn begin_interval(&mut self, may_be_early: bool, interval: Duration, now: Duration) -> Result<(), ErrorCode> {
        if !may_be_early && now + TOLERANCE < self.due {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.due = now + interval;
        self.may_push_early = false;
        self.may_subscribe_early = false;
        Ok(())
    }

    /// Admits a GetTelemetrySubscriptions request.
    pub(super) fn admit_subscription(&mut self, interval: Duration, now: Duration) -> Result<(), ErrorCode> {
        self.begin_interval(self.may_subscribe_early, interval, now)?;
        self.may_push_early = true;
        Ok(())
    }

    /// Admits a PushTelemetry request. `is_last` is its flag `terminating`: such a push may come early, and no other
    /// may follow.
    pub(super) fn admit_push(&mut self, is_last: bool, interval: Duration, now: Duration) -> Result<(), ErrorCode> {
        if self.is_terminated {
            return Err(ErrorCode::InvalidRequest);
        }
        if is_last {
            self.is_terminated = true;
            self.expires = now + MIN_RETENTION;
        }
        self.begin_interval(self.may_push_early || is_last, interval, now)
    }

    /// Replaces the report. One that exceeds `free_bytes` is rejected, and the outdated one is removed as well.
    pub(super) fn store(&mut self, mut report: Report, free_bytes: usize) -> Result<(), ErrorCode> {
        if let Some(previous) = self.report.take() {
            // Clients push deltas, and the report keeps their totals.
            report.accumulate(&previous);
        }
        if report.bytes > free_bytes {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.report = (report.bytes > 0).then(|| Arc::new(report));
        Ok(())
    }

    fn bytes(&self) -> usize {
        INSTANCE_BYTES + self.report.as_ref().map_or(0, |report| report.bytes)
    }
}

#[derive(Debug)]
pub(super) struct Instances {
    /// By id and principal: an id is no secret, and must not give access to the instance of another principal.
    all: BTreeMap<(Uuid, String), Instance>,
    bytes: usize,
    max_bytes: usize,
}

impl Instances {
    pub(super) fn new(max_bytes: usize) -> Instances {
        Instances { all: BTreeMap::new(), bytes: 0, max_bytes }
    }

    /// Calls `change` with the sender's instance and the bytes that its report may take.
    /// It creates the instance if necessary, and keeps it afterwards only if the limits allow that.
    /// `requested` is the client's current subscription.
    pub(super) fn update<T>(
        &mut self,
        sender: &Sender,
        requested: &Requested,
        now: Duration,
        change: impl FnOnce(&mut Instance, usize) -> T,
    ) -> T {
        // `label_value` shortens the text and escapes its control characters.
        let key = (sender.instance_id, label_value(&sender.principal));
        let known = self.all.remove(&key);
        self.bytes -= known.as_ref().map_or(0, Instance::bytes);
        // A changed subscription starts a new instance. A terminated one stays until it expires, so that it rejects
        // further pushes.
        let known = known.filter(|instance| {
            now < instance.expires && (instance.is_terminated || instance.subscription_id == requested.id)
        });
        let mut instance = known.unwrap_or(Instance { subscription_id: requested.id, ..Instance::default() });
        if !instance.is_terminated {
            instance.expires = now + MIN_RETENTION.max(requested.interval * 3);
        }

        let free_bytes = self.max_bytes.saturating_sub(self.bytes + INSTANCE_BYTES);
        // At the limit on instances, no memory is offered, so `Instance::store` rejects a report with metrics.
        let result = change(&mut instance, if self.all.len() < MAX_INSTANCES { free_bytes } else { 0 });
        // An instance without a report is kept only while half of each limit is free, which leaves the rest to those
        // with metrics. One that is not kept counts as new at its next request.
        if instance.report.is_some() || (self.all.len() < MAX_INSTANCES / 2 && self.bytes < self.max_bytes / 2) {
            self.bytes += instance.bytes();
            self.all.insert(key, instance);
        }
        result
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.all.retain(|_, instance| now < instance.expires);
        self.bytes = self.all.values().map(Instance::bytes).sum();
    }

    /// The number of instances, and their bytes.
    pub(super) fn usage(&self) -> (usize, usize) {
        (self.all.len(), self.bytes)
    }

    pub(super) fn reports(&self) -> Vec<Arc<Report>> {
        self.all.values().filter_map(|instance| instance.report.clone()).collect()
    }
}
