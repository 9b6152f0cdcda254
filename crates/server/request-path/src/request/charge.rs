//! `Charge`: counts a request against its client's quotas, and works out the throttle time.

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use wire::Api;

use super::{ClientQuotas, Context, Session};

/// What one request has used of its quotas.
pub struct Charge {
    quotas: Arc<ClientQuotas>,
    /// The throttle time for a Produce request's bytes. They count when the request starts, so that the requests behind
    /// it can be stopped in time.
    produce_throttle: Duration,
    work_time: Duration,
}

impl Charge {
    /// Starts a request's charge, and counts the bytes of a Produce request at once. `None` if no quota applies.
    pub fn of(context: &Context) -> Option<Charge> {
        let is_produce = context.api == Api::Produce;
        // A peer is another node, which shows that by passing a check for ClusterAction. Its connection is exempt,
        // except for its Produce requests.
        if context.session.peer().is_peer() && !is_produce {
            return None;
        }
        // The client has no quotas while the cluster defines none, and before it has authenticated.
        let quotas = context.quotas()?;

        let mut produce_throttle = Duration::ZERO;
        if let Some(quota) = quotas.produce_bytes.as_ref().filter(|_| is_produce) {
            let now = context.node.clock.monotonic();
            // `use_up` charges the size of the request's frame to the quota, and returns the throttle time.
            produce_throttle = context.node.quotas.use_up(quota, context.bytes() as f64, now);
        }
        Some(Charge { quotas, produce_throttle, work_time: Duration::ZERO })
    }

    /// Will the response be throttled, or was the connection's last one? Request time is known only afterwards.
    pub(crate) fn expects_throttle(&self, session: &Session) -> bool {
        !self.produce_throttle.is_zero() || session.was_throttled()
    }

    /// Counts a piece of the request's work against `request_percentage`.
    pub(crate) fn add_work(&mut self, took: Duration) {
        self.work_time += took;
    }

    /// Records the request's time, and returns the throttle time of its response. Fetch handlers record their bytes
    /// themselves. As in Kafka, the time of a request without a response is not counted.
    pub(crate) fn record(&self, node: &Node, session: &Session, api: Api, has_response: bool) -> Duration {
        let mut throttle = self.produce_throttle;

        let is_exempt = matches!(api, Api::SaslHandshake | Api::SaslAuthenticate | Api::WriteTxnMarkers);
        if has_response && !is_exempt {
            // The first response pays for a write that several requests shared.
            // The quota is in percent of one core, so a second of work counts as 100.
            let percent = 100.0 * (self.work_time + session.take_write_time()).as_secs_f64();
            if let Some(quota) = &self.quotas.request_time {
                throttle = throttle.max(node.quotas.use_up(quota, percent, node.clock.monotonic()));
            }
        }

        // `expects_throttle` reads this for the connection's next request.
        session.note_throttled(!throttle.is_zero());
        throttle
    }
}
