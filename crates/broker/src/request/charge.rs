//! What a request used up, and the pause that follows from it.

use std::sync::Arc;
use std::time::Duration;

use metadata::image::QuotaKey;
use wire::ApiKey;

use super::{Context, Session};
use crate::node::Node;
use crate::quotas::{Client, client};

/// What a request uses up, counted from its beginning. Nothing is counted while nobody is limited.
pub(crate) struct Charge {
    client: Client,
    session: Arc<Session>,
    bytes: usize,
    busy: Duration,
}

impl Charge {
    /// The charge of a request, if anybody is limited in anything.
    pub(crate) fn of(context: &Context) -> Option<Charge> {
        if !context.node.quotas.limit_requests() || (context.session.peer().is_peer() && context.api != ApiKey::Produce)
        {
            return None;
        }
        let client = client(context.principal()?.name(), context.client_id());
        Some(Charge { client, session: context.session.clone(), bytes: context.bytes(), busy: Duration::ZERO })
    }

    /// Does a piece of the request's work, and counts how long it takes.
    pub(crate) fn work<T>(&mut self, node: &Node, work: impl FnOnce() -> T) -> T {
        if !node.quotas.limit(QuotaKey::RequestPercentage) {
            return work();
        }
        let began = node.clock.monotonic();
        let done = work();
        self.busy += node.clock.monotonic().saturating_sub(began);
        done
    }

    /// The request is about to be answered: how long the client shall pause then. What a fetch found is the handler's to judge. Time without an
    /// answer is free, as in Kafka.
    pub(crate) fn settle(&self, node: &Node, api: ApiKey, is_answered: bool) -> Duration {
        let (quotas, now) = (&node.quotas, node.clock.monotonic());
        let mut pause = Duration::ZERO;
        if api == ApiKey::Produce {
            pause = quotas.use_up(QuotaKey::ProducerByteRate, &self.client, self.bytes as f64, now);
        }
        let is_free = matches!(api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate | ApiKey::WriteTxnMarkers);
        if is_answered && !is_free {
            // What was written for several requests together is paid by the first of them that is answered.
            let percent = 100.0 * (self.busy + self.session.take_write_time()).as_secs_f64();
            pause = pause.max(quotas.use_up(QuotaKey::RequestPercentage, &self.client, percent, now));
        }
        pause
    }
}
