//! Client metrics (KIP-714, Kafka's `ClientMetricsManager`): sends clients their subscriptions, and stores the metrics
//! that they push.
//!
//! Subscriptions are in the metadata log. Everything else is in the memory of the broker that a client pushes to.
//!
//! An *instance* is one client, identified by its client instance id. Its *report* has the metrics of its latest push.

mod instances;
mod otlp;
mod report;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batch::Codec;
use metadata::ClusterImage;
use observe::Page;
use parking_lot::Mutex;
use state_machine::limits::{self, Rejections};
use types::{ErrorCode, TimestampMs, Uuid};
use wire::{GetTelemetrySubscriptionsResponse, PushTelemetryRequest};

use instances::{Instance, Instances};
use report::Report;
use subscriptions::{Requested, Subscriptions};
pub use subscriptions::{Sender, Subscription};

/// In Kafka's order of preference.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];
/// The memory holds about this many reports of the largest size.
const LARGEST_REPORTS: usize = 8;

/// The client metrics of one broker. `now` is monotonic time throughout.
#[derive(Debug)]
pub struct Telemetry {
    /// The limit on a push, both compressed and decompressed.
    pub max_push_bytes: u64,
    pub rejections: Rejections,
    max_report_bytes: usize,
    subscriptions: Mutex<Arc<Subscriptions>>,
    instances: Mutex<Instances>,
    rejected_pushes: AtomicU64,
    dropped_points: AtomicU64,
}

impl Telemetry {
    pub fn new(max_push_bytes: u64, memory_bytes: usize) -> Telemetry {
        Telemetry {
            max_push_bytes,
            rejections: Rejections::default(),
            max_report_bytes: memory_bytes / LARGEST_REPORTS,
            subscriptions: Mutex::default(),
            instances: Mutex::new(Instances::new(memory_bytes)),
            rejected_pushes: AtomicU64::new(0),
            dropped_points: AtomicU64::new(0),
        }
    }

    /// The parsed subscriptions of this image. They are parsed again only after a change.
    fn subscriptions(&self, image: &ClusterImage) -> Arc<Subscriptions> {
        let mut cached = self.subscriptions.lock();
        if !cached.is_of(image) {
            *cached = Arc::new(Subscriptions::of(image));
        }
        Arc::clone(&cached)
    }

    /// Handles GetTelemetrySubscriptions.
    pub fn subscribe(
        &self,
        image: &ClusterImage,
        sender: &Sender,
        now: Duration,
    ) -> Result<GetTelemetrySubscriptionsResponse, ErrorCode> {
        let requested = self.subscriptions(image).requested_from(sender);
        // `update` creates the instance if it is new. A request before the end of the push interval fails with
        // THROTTLING_QUOTA_EXCEEDED.
        self.instances
            .lock()
            .update(sender, &requested, now, |instance, _| instance.admit_subscription(requested.interval, now))?;
        Ok(GetTelemetrySubscriptionsResponse {
            client_instance_id: sender.instance_id,
            subscription_id: requested.id,
            accepted_compression_types: CODECS.iter().map(|codec| codec.id() as i8).collect(),
            push_interval_ms: requested.interval.as_millis() as i32,
            telemetry_max_bytes: self.max_push_bytes as i32,
            delta_temporality: true,
            requested_metrics: requested.prefixes.into_iter().collect(),
            ..Default::default()
        })
    }

    /// Handles PushTelemetry.
    pub fn push(
        &self,
        image: &ClusterImage,
        sender: &Sender,
        request: &PushTelemetryRequest,
        now: Duration,
        now_ms: TimestampMs,
    ) -> ErrorCode {
        let requested = self.subscriptions(image).requested_from(sender);
        let result = self.try_push(&requested, sender, request, now, now_ms);
        if result == Err(ErrorCode::TelemetryTooLarge) {
            // The rejection raises a condition that names the limit and the size of the push. It concerns no group or
            // topic, so its subject is empty.
            self.rejections.note_for(&limits::TELEMETRY_SIZE, "", request.metrics.len());
        }
        self.rejected_pushes.fetch_add(u64::from(result.is_err()), Ordering::Relaxed);
        result.err().unwrap_or(ErrorCode::None)
    }

    /// Admits a push, decodes the requested metrics, and stores them as the instance's report. `requested` is the union
    /// of the subscriptions that match the client. `now_ms` is the wall-clock time that the report shows.
    fn try_push(
        &self,
        requested: &Requested,
        sender: &Sender,
        request: &PushTelemetryRequest,
        now: Duration,
        now_ms: TimestampMs,
    ) -> Result<(), ErrorCode> {
        // As in Kafka, these two ids are reserved and identify no instance.
        if [Uuid::ZERO, Uuid::METADATA_TOPIC].contains(&sender.instance_id) {
            return Err(ErrorCode::InvalidRequest);
        }

        // `update` calls the closure with the client's instance, which it creates if it is new. Admission comes before
        // the size check, as in Kafka.
        let codec = self
            .instances
            .lock()
            .update(sender, requested, now, |instance, _| admit(instance, requested, request, now))?;
        if request.metrics.len() as u64 > self.max_push_bytes {
            return Err(ErrorCode::TelemetryTooLarge);
        }

        // The payload is decoded between two updates, so that the lock on the instances is not held meanwhile.
        let mut report = Report::new(sender, now_ms, self.max_report_bytes);
        // `prefixes` are those of the subscribed metrics' names. `otlp::read` decompresses the payload, which is in
        // OpenTelemetry's format, and calls the closure for each data point.
        if !request.metrics.is_empty() && !requested.prefixes.is_empty() {
            otlp::read(codec, &request.metrics, self.max_push_bytes, &mut |point| {
                if requested.includes(point.name) {
                    report.add(&point);
                }
            })?;
        }
        // The report has dropped the data points that exceeded one of its limits or repeated a series.
        self.dropped_points.fetch_add(report.dropped, Ordering::Relaxed);

        // `store` fails only if the report exceeds the free memory. `note` then has the operator warned of that limit.
        let stored = self
            .instances
            .lock()
            .update(sender, requested, now, |instance, free_bytes| instance.store(report, free_bytes));
        stored.inspect_err(|_| self.rejections.note(&limits::TELEMETRY_MEMORY))
    }

    /// Removes the instances that are silent, and all of them when the last subscription is deleted.
    pub fn expire(&self, image: &ClusterImage, now: Duration) {
        // At `Duration::MAX`, every instance has expired.
        let until = if self.subscriptions(image).is_empty() { Duration::MAX } else { now };
        self.instances.lock().expire(until);
    }

    /// The latest report of each instance.
    pub fn reports(&self, image: &ClusterImage, now: Duration) -> Vec<Arc<Report>> {
        self.expire(image, now);
        self.instances.lock().reports()
    }

    /// The bytes of the instances and their reports, which count against `vltava.telemetry.memory.bytes`.
    pub fn bytes(&self) -> usize {
        self.instances.lock().usage().1
    }

    pub fn print(&self, image: &ClusterImage, now: Duration, page: &mut Page) {
        if !Subscription::exists_in(image) {
            return;
        }
        for report in self.reports(image, now).iter() {
            report.print(page);
        }
        let (instances, _) = self.instances.lock().usage();
        page.gauge("vltava_telemetry_instances", &[], instances as f64);
        page.counter("vltava_telemetry_rejected_pushes_total", &[], self.rejected_pushes.load(Ordering::Relaxed));
        page.counter("vltava_telemetry_dropped_points_total", &[], self.dropped_points.load(Ordering::Relaxed));
    }
}

/// Checks a push in Kafka's order, and returns its codec.
fn admit(
    instance: &mut Instance,
    requested: &Requested,
    request: &PushTelemetryRequest,
    now: Duration,
) -> Result<Codec, ErrorCode> {
    instance.admit_push(request.terminating, requested.interval, now)?;
    let codec = match request.subscription_id == requested.id {
        true => Codec::from_id(request.compression_type as u8).ok_or(ErrorCode::UnsupportedCompressionType),
        false => Err(ErrorCode::UnknownSubscriptionId),
    };
    // After either error the client requests its subscription again, which must not be throttled.
    instance.may_subscribe_early = codec.is_err();
    codec
}
