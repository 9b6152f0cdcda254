//! What a request used up, and the pause that follows from it.

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use metadata::image::QuotaKey;
use replicas::quotas::{Client, client};
use wire::Api;

use super::{Context, Session};

/// What a request uses up, counted from its beginning. Nothing is counted while nobody is limited.
pub struct Charge {
    client: Client,
    session: Arc<Session>,
    /// The throttle time for a Produce request's bytes. They count when the request starts, so that the requests behind
    /// it can be stopped in time.
    produce_pause: Duration,
    busy: Duration,
}

impl Charge {
    /// The charge of a request, if anybody is limited in anything.
    pub fn of(context: &Context) -> Option<Charge> {
        if !context.node.quotas.limit_requests() || (context.session.peer().is_peer() && context.api != Api::Produce) {
            return None;
        }
        let client = client(context.principal()?.name(), context.client_id());
        let mut produce_pause = Duration::ZERO;
        if context.api == Api::Produce {
            let (bytes, now) = (context.bytes() as f64, context.node.clock.monotonic());
            produce_pause = context.node.quotas.use_up(QuotaKey::ProducerByteRate, &client, bytes, now);
        }
        Some(Charge { client, session: context.session.clone(), produce_pause, busy: Duration::ZERO })
    }

    /// Will the response be throttled, or was the connection's last one? Request time is known only afterwards.
    pub(crate) fn expects_pause(&self) -> bool {
        !self.produce_pause.is_zero() || self.session.was_throttled()
    }

    /// Counts a piece of the request's work against `request_percentage`.
    pub(crate) fn add_work(&mut self, took: Duration) {
        self.busy += took;
    }

    /// The request is about to be answered: how long the client shall pause then. What a fetch found is the handler's to judge. Time without an
    /// answer is free, as in Kafka.
    pub fn settle(&self, node: &Node, api: Api, is_answered: bool) -> Duration {
        let (quotas, now) = (&node.quotas, node.clock.monotonic());
        let mut pause = self.produce_pause;
        let is_free = matches!(api, Api::SaslHandshake | Api::SaslAuthenticate | Api::WriteTxnMarkers);
        if is_answered && !is_free {
            // What was written for several requests together is paid by the first of them that is answered.
            let percent = 100.0 * (self.busy + self.session.take_write_time()).as_secs_f64();
            pause = pause.max(quotas.use_up(QuotaKey::RequestPercentage, &self.client, percent, now));
        }
        self.session.note_throttled(!pause.is_zero());
        pause
    }
}
