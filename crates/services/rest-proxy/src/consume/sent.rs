//! An instance's last response with records, and the evidence that its caller has received it.
//!
//! A cursor is exact, because only the response contains it. Without one, the evidence is that the caller is back and
//! that the connection shows no loss. The proxy that wrote the response to the caller reports on that connection.
//!
//! An instance is a consumer of API v2, and a peer is another proxy. The cursor is the number of a response, which the
//! caller may return with its next request.

use std::sync::Arc;
use std::time::Duration;

use http_server::{Delivery, Outcome};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a request waits until the previous response is written and acknowledged. After that, it counts as lost.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a response that a peer writes, with time for its report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) type LastResponse = Arc<Mutex<Option<Sent>>>;

/// What a request shows about earlier responses.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) at: Instant,
    pub(super) cursor: Option<u64>,
}

/// A response that has not been confirmed yet.
pub(super) struct Sent {
    pub(super) cursor: u64,
    /// What is known of the connection that carries it.
    pub(super) delivery: Delivery,
    /// Cancelled when the outcome is needed, or will never be. The peer waits for this before it reports.
    pub(super) is_due: CancellationToken,
    pub(super) at: Instant,
    timeout: Duration,
}

impl Sent {
    /// `is_forwarded` means that a peer writes the response to the caller.
    pub(super) fn new(cursor: u64, is_forwarded: bool) -> Sent {
        let timeout = if is_forwarded { REPORT_TIMEOUT } else { SETTLE_TIMEOUT };
        Sent { cursor, delivery: Delivery::default(), is_due: CancellationToken::new(), at: Instant::now(), timeout }
    }

    /// A request without a cursor says nothing about a response that did not exist when the request arrived.
    pub(super) fn may_be_confirmed_by(&self, arrival: Arrival) -> bool {
        arrival.cursor.map_or(arrival.at >= self.at, |cursor| cursor == self.cursor)
    }

    /// Decides what has become of the response, given the caller's next request: `Received`, `Lost`, or `Reset` if the
    /// caller has reset the connection and may have it. The future does not borrow `self`, so no lock is held while it
    /// waits.
    pub(super) fn outcome(&self, arrival: Arrival) -> impl Future<Output = Outcome> + use<> {
        // If a peer writes the response, this makes it report on its connection.
        self.is_due.cancel();
        let may_be_received = self.may_be_confirmed_by(arrival);
        let delivery = self.delivery.clone();
        let timeout = self.timeout;
        async move {
            match arrival.cursor {
                // The caller has returned another cursor, or has sent this request before the response existed.
                _ if !may_be_received => Outcome::Lost,
                Some(_) => Outcome::Received,
                // `settle` waits until the response is written and the caller's side has acknowledged it, and counts it
                // as lost after the timeout.
                None => delivery.settle(timeout).await,
            }
        }
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.is_due.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_that_arrived_before_a_response_does_not_confirm_it() {
        let sent = Sent::new(7, false);
        sent.delivery.report(Outcome::Received);
        let earlier = sent.at - Duration::from_millis(1);
        for (at, cursor, outcome) in [
            (earlier, None, Outcome::Lost),
            (sent.at, None, Outcome::Received),
            (sent.at, Some(6), Outcome::Lost),
            (sent.at, Some(7), Outcome::Received),
        ] {
            assert_eq!(sent.outcome(Arrival { at, cursor }).await, outcome);
        }
    }
}
