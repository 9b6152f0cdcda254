//! Checks whether the broker can write to the object store.
//!
//! A failed request or a late upload starts tests, which write one small object. The *symptom*, which is the failure
//! that `check` reports, lasts until a test or an upload succeeds. A WAL upload that keeps failing takes the place of
//! the tests, because it may fail where they pass.
//! A broker whose requests succeed sends no test, unless another broker's fail.
//!
//! The *WAL* is the log of the diskless topics in the object store. The store is *unproven* from the start of a test
//! until a test or an upload succeeds.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::node::Node;
use controller_client::live_config::is_enabled;
use remote_storage::wal::Wal;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::TEST_INTERVAL;

/// Uploads are late if none of those in flight has ended for this long.
const LATE_AFTER: Duration = Duration::from_secs(1);
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct StoreCheck {
    /// The failed requests and the finished uploads at the last check.
    errors: u64,
    uploads: u64,
    uploads_wait: Duration,
    /// The test in flight.
    test: Option<oneshot::Receiver<bool>>,
    until_test: Duration,
    /// The time since the start of the first test after the last success.
    unproven_for: Option<Duration>,
    has_failed: bool,
    has_passed: bool,
}

impl StoreCheck {
    /// Returns how long the store has been failing; `None` if it works, or if there is none. `elapsed` is the time
    /// since the last call. `is_in_question` means that the store fails on another broker. This one then tests it too,
    /// because a pass shows that the fault is not shared.
    pub(super) fn check(&mut self, node: &Node, elapsed: Duration, is_in_question: bool) -> Option<Duration> {
        let broker = node.broker.as_ref()?;
        let wal = broker.wal.as_ref()?;
        let errors = node.store.as_ref()?.stats().errors;

        let (started, finished) = wal.upload_counts();
        let has_uploaded = std::mem::replace(&mut self.uploads, finished) != finished;
        let is_waiting = started > finished && !has_uploaded;
        self.uploads_wait = if is_waiting { self.uploads_wait + elapsed } else { Duration::ZERO };
        self.unproven_for = self.unproven_for.map(|age| age + elapsed);
        self.until_test = self.until_test.saturating_sub(elapsed);

        let upload_fails = wal.has_failing_upload() && !has_uploaded;
        // `Some(true)` is a test that has just succeeded, and `Some(false)` one that has failed.
        let mut result = self.poll_test();
        if upload_fails {
            result = Some(false);
            self.mark_unproven();
        }

        // A pass counts only while the store is in question. Without a new result, the last one stays.
        self.has_passed = is_in_question && result.unwrap_or(self.has_passed);
        self.has_failed |= result == Some(false);
        if result == Some(true) || has_uploaded {
            self.unproven_for = None;
            self.has_failed = false;
        }

        let has_reason = errors != self.errors || self.uploads_wait >= LATE_AFTER || self.has_failed || is_in_question;
        if has_reason && !upload_fails && self.test.is_none() && self.until_test.is_zero() {
            self.errors = errors;
            self.start_test(node, wal);
        }

        // A test that is only outstanding is no symptom until it is late.
        let age = self.unproven_for.filter(|&age| self.has_failed || age >= LATE_AFTER);
        // After `vltava.fitness.timeout.ms`, replicas on brokers that can write to the store take over. After half of
        // that time, `are_failing` gives the followers the records that wait for their upload, so that a new leader has
        // those that were acknowledged with `acks=1`.
        let are_failing = age.is_some_and(|age| age >= node.fitness.timeout / 2);
        let uploads = &broker.partitions.store().uploads;
        uploads.are_failing.store(are_failing, Ordering::Relaxed);
        // A fit peer is another broker that can write to the store, and so is about to take over. Diskless partitions
        // may then reject appends.
        uploads.await_successor.store(are_failing && node.fitness.has_fit_peer(), Ordering::Relaxed);
        age
    }

    /// Whether the test in flight has succeeded; `None` if there is none, or if it has not ended.
    fn poll_test(&mut self) -> Option<bool> {
        let result = match self.test.as_mut()?.try_recv() {
            Err(TryRecvError::Empty) => return None,
            result => result == Ok(true),
        };
        self.test = None;
        Some(result)
    }

    /// Starts to write a test object, unless no replica on this broker uses the store.
    fn start_test(&mut self, node: &Node, wal: &Arc<Wal>) {
        self.until_test = TEST_INTERVAL;
        let is_diskless = has_replica_with(node, "diskless.enable");
        if !is_diskless && !has_replica_with(node, "remote.storage.enable") {
            self.unproven_for = None;
            self.has_failed = false;
            return;
        }

        let (sender, result) = oneshot::channel();
        let wal = wal.clone();
        // For diskless topics the test object lies among the WAL objects, because a store may deny writes by name.
        tasks::spawn(async move {
            // The node may be stopping, so the receiver may be gone.
            let _ = sender.send(tasks::timeout(TEST_TIMEOUT, wal.can_write(is_diskless)).await == Some(true));
        });
        self.test = Some(result);
        self.mark_unproven();
    }

    /// Starts the time for which the store is unproven, unless that runs already.
    fn mark_unproven(&mut self) {
        // The wait of the late uploads counts too, but only up to half of `LATE_AFTER`, because they may only be large.
        self.unproven_for.get_or_insert(self.uploads_wait.min(LATE_AFTER / 2));
    }

    /// Whether a test or an upload is outstanding.
    pub(super) fn is_waiting(&self) -> bool {
        self.test.is_some() || !self.uploads_wait.is_zero()
    }

    /// Whether the last test has succeeded, after the store began to fail on another broker.
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed
    }
}

/// Whether this broker has a replica of a topic with this key set to true.
fn has_replica_with(node: &Node, key: &str) -> bool {
    let image = node.cluster.image();
    image.topics().any(|topic| {
        is_enabled(&image, &topic.name, key)
            && topic.partitions.values().any(|partition| partition.replicas.contains(&node.id))
    })
}
