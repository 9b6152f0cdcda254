//! Reports the files that a connection's unread responses keep open. A deleted segment takes disk space until it is
//! closed, so the node closes such a connection when it needs the space.
//!
//! A client that keeps reading is not reported, unless its response takes longer than [`MAX_RESPONSE_TIME`].

use std::time::Duration;

use tokio::time::Instant;

use super::Connection;
use crate::Service;

/// A response counts as unread if the client has read nothing for this long. It is also the interval between checks.
pub(super) const READ_TIME: Duration = Duration::from_secs(1);
/// A response also counts as unread after this long in total. It is the default `request.timeout.ms` of clients.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(30);

/// Responses with file slices that the socket has not accepted at once.
pub(super) struct UnsentFiles {
    /// The position of their end among all bytes of the connection.
    end: u64,
    since: Instant,
    /// The total bytes sent on the connection, and when a check first saw that total.
    last_read: (u64, Instant),
    is_reported: bool,
}

impl UnsentFiles {
    /// Notes the client's progress, and returns true if the responses count as unread.
    fn is_unread(&mut self, total_sent: u64, now: Instant) -> bool {
        if self.last_read.0 != total_sent {
            self.last_read = (total_sent, now);
        }
        now >= self.last_read.1 + READ_TIME || now >= self.since + MAX_RESPONSE_TIME
    }
}

impl<S: Service> Connection<'_, S> {
    /// Starts tracking the responses whose files are still open, and withdraws the report once they are sent.
    /// Call it after each send. The outbox is the queue of unsent responses, and `registration` is this connection's
    /// entry in the node's list of connections.
    #[inline]
    pub(super) fn track_unsent_files(&mut self) {
        let total_sent = self.outbox.total_sent();
        if let Some(sent) = self.unsent_files.take_if(|unsent| unsent.end <= total_sent)
            && sent.is_reported
        {
            // An empty list withdraws the report.
            self.registration.set_unsent_files(Vec::new());
        }

        // Responses that are queued later are tracked only once these are sent.
        if self.unsent_files.is_none() && self.outbox.has_files() {
            let since = Instant::now();
            let end = total_sent + self.outbox.bytes() as u64;
            self.unsent_files = Some(UnsentFiles { end, since, last_read: (total_sent, since), is_reported: false });
            // This makes the connection's timer expire by then, so that `report_unsent_files` runs.
            self.timeouts.schedule_check_by(since + READ_TIME);
        }
    }

    /// Reports the open files to the node while the responses are unread, and withdraws the report when the client
    /// reads. Call it when the connection's timer expires.
    pub(super) fn report_unsent_files(&mut self, now: Instant) {
        let Some(unsent) = &mut self.unsent_files else { return };
        // A wait for the broker's own disk is not the client's fault.
        let is_unread = unsent.is_unread(self.outbox.total_sent(), now) && !self.outbox.is_loading();
        if is_unread {
            self.registration.set_unsent_files(self.outbox.files().cloned().collect());
        } else if unsent.is_reported {
            self.registration.set_unsent_files(Vec::new());
        }
        unsent.is_reported = is_unread;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_unread_while_the_client_pauses_or_when_it_has_taken_too_long() {
        let since = Instant::now();
        let mut unsent = UnsentFiles { end: 1_000, since, last_read: (0, since), is_reported: false };
        let checks = [(1, 10), (2, 20), (3, 20), (4, 30), (30, 40)];
        let unread = checks.map(|(second, sent)| unsent.is_unread(sent, since + Duration::from_secs(second)));
        assert_eq!(unread, [false, false, true, false, true]);
    }
}
