//! Checks one directory for a disk that hangs or is full.
//!
//! A read or a write that does not return is a symptom, unless the block device is saturated. An fsync may take long on
//! a disk that works, so it is a symptom only while the device is known not to be saturated. A late fsync or other
//! lengthy call also starts a probe, which writes and fsyncs one byte. In a cluster the probe also runs without an
//! fsync, to find the hang of an idle node.
//!
//! A call is *late* if it is still in flight from before the previous check. *Brief* calls are reads, writes and opens.
//! *Lengthy* ones, such as the removal of a large file, have no bound.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use controller::fitness::Symptom;
use runtime::{Call, Calls, DeviceWork, Disk, Open};
use storage::{LogDirectory, SpaceLevel};
use tokio::sync::oneshot::{self, error::TryRecvError};
use types::{Str, Uuid};
use wire::fitness::{Cause, Problem, Stage};

use super::{CALM_INTERVAL, MAX_SATURATED_WAIT, TEST_INTERVAL};

const PROBE_FILE: &str = "vltava-probe";
/// A device that moves this much is working, also if a throttle keeps it idle for most of the time.
const WORKING_BYTES_PER_SECOND: f64 = 1_000_000.0;

pub(super) struct DiskCheck {
    pub(super) path: Str,
    directory: Arc<LogDirectory>,
    /// The directory's id in a reported problem. Zero stands for all replicas of the broker.
    id: Uuid,
    has_replicas: bool,
    has_metadata: bool,
    /// The disk's system calls in flight. Absent for a disk in memory.
    calls: Option<Arc<Calls>>,
    /// The probe in flight, and whether it fsyncs.
    probe: Option<(oneshot::Receiver<()>, bool)>,
    since_probe: Duration,
    since_fsync: Duration,
    /// Whether a probe with an fsync has completed since another node's disk began to hang.
    has_passed: bool,
    waits: Waits,
    has_late_lengthy_call: bool,
    full_for: Duration,
}

/// How long the oldest call of each kind has been late.
#[derive(Default)]
struct Waits {
    brief: Duration,
    probe: Duration,
    fsync: Duration,
    /// How long the device has not been saturated while a call was late.
    unsaturated_for: Duration,
    /// The device's statistics at the last check, if a call was late.
    device: Option<DeviceWork>,
}

impl Waits {
    /// Returns how long the disk has hung. `late` is in the order of the fields.
    fn advance(&mut self, elapsed: Duration, late: [bool; 3], work: Option<DeviceWork>) -> Duration {
        for (wait, is_late) in [&mut self.brief, &mut self.probe, &mut self.fsync].into_iter().zip(late) {
            *wait = if is_late { *wait + elapsed } else { Duration::ZERO };
        }

        let before = std::mem::replace(&mut self.device, work);
        // Brief calls and the probe should be quick on any disk that works.
        let bounded = self.brief.max(self.probe);
        // The hang lasts no longer than the wait that counts. That is none on a saturated device, and it includes an
        // fsync only if the device's statistics are known.
        let limit = match before.zip(work) {
            Some((before, now)) if is_saturated(before, now, elapsed) => Duration::ZERO,
            Some(_) => bounded.max(self.fsync),
            None => bounded,
        };
        self.unsaturated_for = (self.unsaturated_for + elapsed).min(limit);
        // After `MAX_SATURATED_WAIT`, saturation is no excuse any more.
        if bounded >= MAX_SATURATED_WAIT { bounded } else { self.unsaturated_for }
    }
}

impl DiskCheck {
    /// One check for each log directory, and one for a separate metadata directory, which comes last.
    pub(super) fn all(node: &Node) -> Vec<DiskCheck> {
        let of_replicas = if node.broker.is_some() { node.directories.iter().count() } else { 0 };
        let checks = node.directories.with_metadata().enumerate().map(|(index, directory)| DiskCheck {
            path: directory.path().display().to_string().into(),
            // A sole directory has the id zero, because old metadata versions do not assign replicas to directories.
            id: if of_replicas == 1 && index == 0 { Uuid::ZERO } else { directory.id() },
            has_replicas: index < of_replicas,
            has_metadata: directory.id() == node.directory_id,
            calls: directory.disk().calls(directory.path()).cloned(),
            directory: directory.clone(),
            probe: None,
            since_probe: Duration::ZERO,
            // The first probe with an fsync may start at once.
            since_fsync: TEST_INTERVAL,
            has_passed: false,
            waits: Waits::default(),
            has_late_lengthy_call: false,
            full_for: Duration::ZERO,
        });
        checks.collect()
    }

    /// Returns the disk's symptoms, each with how long it has lasted. `elapsed` is the time since the previous check.
    /// `is_alone` means that the cluster has no other node. `is_in_question` means that another node's disk hangs, so
    /// this one must show with an fsync that it works.
    pub(super) fn check(&mut self, elapsed: Duration, is_alone: bool, is_in_question: bool) -> Vec<Symptom> {
        let has_late = |call| self.calls.as_ref().is_some_and(|calls| calls.has_late(call));
        let [has_late_call, has_late_other, has_late_fsync] = [Call::Brief, Call::Lengthy, Call::Fsync].map(has_late);
        self.has_late_lengthy_call = has_late_other || has_late_fsync;
        if has_late_call {
            // The next writes then avoid blocking the runtime's worker threads, which also serve the connections.
            self.directory.expect_slow_writes();
        }

        let late = [has_late_call, self.poll_probe(), has_late_fsync];
        // The block device's statistics show whether it is saturated, which matters only while a call is late.
        let work = self.calls.as_ref().filter(|_| late.contains(&true)).and_then(|calls| calls.device_work());
        let hangs_for = self.waits.advance(elapsed, late, work);

        // A completed probe with an fsync counts only until the other node's hang ends.
        self.has_passed &= is_in_question;
        self.start_probe(elapsed, is_alone, is_in_question || self.has_late_lengthy_call);

        // From `Scarce` on, the directory rejects producers.
        let is_full = self.has_replicas && self.is_online() && self.directory.space_level() >= SpaceLevel::Scarce;
        self.full_for = if is_full { self.full_for + elapsed } else { Duration::ZERO };

        let ages = [(Cause::HungDisk, hangs_for), (Cause::FullDisk, self.full_for)];
        let present = ages.into_iter().filter(|(_, age)| !age.is_zero());
        present.map(|(cause, age)| Symptom { cause, directory: self.id, path: self.path.clone(), age }).collect()
    }

    fn is_online(&self) -> bool {
        self.directory.failure().is_none()
    }

    /// Returns true if the probe is still in flight.
    fn poll_probe(&mut self) -> bool {
        let Some((done, fsyncs)) = &mut self.probe else { return false };
        if done.try_recv() == Err(TryRecvError::Empty) {
            return true;
        }
        self.has_passed |= *fsyncs;
        self.probe = None;
        false
    }

    /// Starts a probe if one is due and none is in flight. A node without others probes only if it `wants_fsync`.
    fn start_probe(&mut self, elapsed: Duration, is_alone: bool, wants_fsync: bool) {
        self.since_probe += elapsed;
        self.since_fsync += elapsed;
        let fsyncs = wants_fsync && self.since_fsync >= TEST_INTERVAL;
        // A probe with an fsync waits for `TEST_INTERVAL`, and one without for the shorter `CALM_INTERVAL`.
        let is_due = fsyncs || !is_alone && self.since_probe >= CALM_INTERVAL;
        if !is_due || self.probe.is_some() || !self.is_online() {
            return;
        }
        self.since_probe = Duration::ZERO;
        if fsyncs {
            self.since_fsync = Duration::ZERO;
        }
        let disk = self.directory.disk().clone();
        let path = self.directory.path().join(PROBE_FILE);
        // Only the duration counts. Errors are left to the logs, which take the directory offline.
        self.probe = Some((tasks::blocking(move || drop(probe(&disk, &path, fsyncs))), fsyncs));
    }

    /// Whether any call or probe on this disk is late.
    pub(super) fn is_late(&self) -> bool {
        !self.waits.brief.max(self.waits.probe).is_zero() || self.has_late_lengthy_call
    }

    /// Whether this disk has the metadata log, and hangs.
    pub(super) fn holds_up_metadata(&self) -> bool {
        self.has_metadata && !self.waits.unsaturated_for.is_zero()
    }

    /// Whether an fsync has completed since another node's disk began to hang. An offline directory passes, because it
    /// is no longer probed.
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed || !self.is_online()
    }

    pub(super) fn has_space(&self) -> bool {
        self.has_replicas && self.is_online() && self.directory.space_level() == SpaceLevel::Enough
    }

    /// A suspicion of a full disk, if this one is low on space or offline. Replicas fill their disks together, so one
    /// that is nearly full does not take over from a full one.
    pub(super) fn low_space(&self) -> Option<Problem> {
        let cause = Cause::FullDisk;
        let stage = Stage::Suspected;
        let is_low = self.has_replicas && !self.has_space();
        is_low.then(|| Problem { cause, stage, directory: self.id, path: Str::default() })
    }
}

/// The byte is overwritten in place, so its fdatasync needs no commit of the file system's journal.
fn probe(disk: &Disk, path: &Path, fsyncs: bool) -> io::Result<()> {
    if disk.is_memory() {
        return Ok(());
    }
    let file = disk.open(path, Open::Create)?;
    file.write_all_at(&[IoSlice::new(b"\n")], 0)?;
    if fsyncs { file.sync_data() } else { Ok(()) }
}

/// Whether the device has been busy with work that it completes. A device that hangs is busy too, but completes
/// nothing.
fn is_saturated(before: DeviceWork, now: DeviceWork, elapsed: Duration) -> bool {
    let bytes = now.bytes.saturating_sub(before.bytes);
    let busy = now.busy.saturating_sub(before.busy);
    bytes > 0 && (busy >= elapsed / 2 || bytes as f64 >= WORKING_BYTES_PER_SECOND * elapsed.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_is_saturated_only_while_it_completes_much_or_is_always_busy() {
        let after = |bytes, busy_ms| {
            let now = DeviceWork { bytes, busy: Duration::from_millis(busy_ms) };
            is_saturated(DeviceWork::default(), now, Duration::from_millis(250))
        };
        assert!(after(4_096, 250) && after(1 << 20, 5));
        assert!(!after(0, 250) && !after(4_096, 5));
    }

    /// The seconds for which the disk has hung after these calls were late for 40 s.
    fn hang_after(late: [bool; 3], bytes_per_second: Option<u64>) -> u64 {
        let mut waits = Waits::default();
        let work = |second: u64| bytes_per_second.map(|it| DeviceWork { bytes: it * second, busy: Duration::ZERO });
        let ages: Vec<_> = (0..40).map(|second| waits.advance(Duration::from_secs(1), late, work(second))).collect();
        ages[39].as_secs()
    }

    #[test]
    fn late_fsync_hangs_only_on_a_device_that_is_known_to_be_idle() {
        let devices = [Some(4_096), Some(100 << 20), None];
        assert_eq!(devices.map(|it| hang_after([false, false, true], it)), [39, 0, 0]);
        assert_eq!(devices.map(|it| hang_after([true, false, false], it)), [40, 40, 40]);
    }
}
