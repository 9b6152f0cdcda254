//! Step 4 of a fetcher, for diskless partitions: the leader refers it to WAL objects, and it downloads their records.

use wire::{FetchRequest, FetchResponse};

use super::Fetcher;
use super::exchange::Accepted;
use crate::fetchers::Key;
use crate::fetchers::download::{DIRECT_AFTER_FAILURE, Referrals, Resolved, decode_referrals};

/// A response, and the records that it refers to.
pub(super) struct Downloaded {
    pub(super) response: FetchResponse,
    pub(super) referrals: Referrals,
    pub(super) resolved: Resolved,
}

impl Fetcher {
    /// Tells the leader how many bytes of WAL objects it may refer to. For a while after a failed download there is no
    /// offer, so the leader sends the records itself.
    pub(super) fn offer_download(&self, request: &mut FetchRequest) {
        let Some(downloads) = &self.parts.downloads else { return };
        if self.mailbox.is_diskless && self.parts.clock.monotonic() >= self.direct_until {
            request.set_download_bytes(downloads.offer(&self.download));
        }
    }

    pub(super) async fn download_referrals(&mut self, accepted: Accepted) -> Downloaded {
        let Accepted(mut response) = accepted;
        let referrals = decode_referrals(&response);
        let Some(downloads) = self.parts.downloads.as_ref().filter(|_| self.mailbox.is_diskless) else {
            return Downloaded { response, referrals, resolved: Resolved::default() };
        };

        let partitions = &self.partitions;
        let log_end = |key: Key| partitions.get(&key).map(|(partition, _)| partition.log_end());
        let resolved = Box::pin(downloads.resolve(&mut response, &referrals, &mut self.download, log_end)).await;

        let now = self.parts.clock.monotonic();
        if resolved.has_failed {
            self.direct_until = now + DIRECT_AFTER_FAILURE;
        }
        if now < self.direct_until {
            // The fetcher does not see the leader's uploads during this time, so its next download says nothing about
            // their age.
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
