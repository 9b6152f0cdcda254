//! Step 4 of a fetcher, for diskless partitions: the leader refers it to WAL objects, and it downloads their records.
//!
//! The leader of a *diskless* partition uploads its records to an object store, as *sections* of *WAL objects*.

use wire::{FetchRequest, FetchResponse};

use super::Fetcher;
use super::exchange::Accepted;
use crate::fetchers::Key;
use crate::fetchers::download::{DIRECT_AFTER_FAILURE, Referrals, Resolved, decode_referrals};

/// A response, and the records that it refers to.
pub(super) struct Downloaded {
    pub(super) response: FetchResponse,
    pub(super) referrals: Referrals,
    /// The result of the download, with the sections after each partition's first, which the response does not hold.
    pub(super) resolved: Resolved,
}

impl Fetcher {
    /// Offers to download a number of bytes of WAL objects, to which the leader may then refer. For a while after a
    /// failed download there is no offer, so the leader sends the records itself.
    pub(super) fn offer_download(&self, request: &mut FetchRequest) {
        let Some(downloads) = &self.parts.downloads else { return };
        if self.mailbox.is_diskless && self.parts.clock.monotonic() >= self.direct_until {
            request.set_download_bytes(downloads.offer(&self.download));
        }
    }

    /// Downloads the WAL objects that the response refers to, and puts their records into it. The response of a fetcher
    /// without diskless partitions stays as it is.
    /// `Accepted` means that the response continues the fetch session; its partitions can still have errors.
    pub(super) async fn download_referrals(&mut self, accepted: Accepted) -> Downloaded {
        let Accepted(mut response) = accepted;
        let referrals = decode_referrals(&response);
        // `downloads` is absent if this broker has no object store.
        let Some(downloads) = self.parts.downloads.as_ref().filter(|_| self.mailbox.is_diskless) else {
            return Downloaded { response, referrals, resolved: Resolved::default() };
        };

        // `resolve` inserts each partition's records from its log end on. It skips a partition that this fetcher does
        // not have.
        let partitions = &self.partitions;
        let log_end = |key: Key| partitions.get(&key).map(|(partition, _)| partition.log_end());
        let resolved = Box::pin(downloads.resolve(&mut response, &referrals, &mut self.download, log_end)).await;

        let now = self.parts.clock.monotonic();
        // Until `direct_until`, the fetcher offers no download, so the leader sends the records itself.
        if resolved.has_failed {
            self.direct_until = now + DIRECT_AFTER_FAILURE;
        }
        if now < self.direct_until {
            // `caught_up_at` is the time of the last response that left no backlog, so later objects were uploaded
            // after it. The fetcher does not see the leader's uploads during this time, so its next download says
            // nothing about their age.
            self.download.caught_up_at = None;
        }
        Downloaded { response, referrals, resolved }
    }

    /// A log has rejected downloaded records. The same objects would fail again, so the leader sends the next ones.
    pub(super) fn reject_download(&mut self) {
        let Some(downloads) = &self.parts.downloads else { return };
        let now = self.parts.clock.monotonic();
        // A download counts once, also if it has failed in other ways or for other partitions.
        downloads.failures.add(u64::from(now >= self.direct_until));
        self.direct_until = now + DIRECT_AFTER_FAILURE;
        self.download.caught_up_at = None;
    }
}
