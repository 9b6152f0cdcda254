//! Charges the partitions that a request creates or deletes to its client's quota (KIP-599).

use std::time::Duration;

use metadata::image::QuotaKey;
use replica_manager::quotas::{Client, client};
use types::ErrorCode;
use wire::Message;

use super::{Context, Outcome};

/// The partition mutations of one request.
///
/// In new versions of the APIs, each topic is rejected while the client is over quota. Old versions lack the error
/// code, so all their mutations are applied and the client is throttled.
pub struct Mutations<'c> {
    context: &'c Context,
    /// `None` while no client has this quota.
    client: Option<Client>,
    is_strict: bool,
    pause: Duration,
}

impl<'c> Mutations<'c> {
    /// The mutations of a request; `strict_since` is the first version that knows THROTTLING_QUOTA_EXCEEDED.
    pub fn of(context: &'c Context, strict_since: i16) -> Mutations<'c> {
        // `limit` tells whether any client has a quota of this kind.
        let is_limited = context.node.quotas.limit(QuotaKey::ControllerMutationRate);
        let principal = context.principal().filter(|_| is_limited);
        let client = principal.map(|principal| client(principal.name(), context.client_id()));
        Mutations { context, client, is_strict: context.version() >= strict_since, pause: Duration::ZERO }
    }

    /// Charges this many partitions to the quota. Fails if they cannot be created or deleted now.
    pub fn take(&mut self, partitions: usize) -> Result<(), (ErrorCode, &'static str)> {
        let Some(client) = self.client.as_ref().filter(|_| partitions > 0) else { return Ok(()) };
        let taken = self.context.node.quotas.mutate(client, partitions as f64, self.is_strict, self.now());
        // `Ok` has the throttle time, and `Err` the time after which the client may retry. The response carries either.
        let (Ok(pause) | Err(pause)) = taken;
        self.pause = self.pause.max(pause);
        taken.map(|_| ()).map_err(|_| (ErrorCode::ThrottlingQuotaExceeded, "The throttling quota has been exceeded."))
    }

    /// Refunds partitions that were not created or deleted after all.
    pub fn give_back(&mut self, partitions: usize) {
        // Without a quota, nothing was charged.
        let Some(client) = self.client.as_ref().filter(|_| partitions > 0) else { return };
        // A negative count is a refund, which must not be rejected.
        let may_reject = false;
        let owed = self.context.node.quotas.mutate(client, -(partitions as f64), may_reject, self.now());
        // `owed` is the throttle time for the debt that remains, which replaces that of an old version. A strict
        // version is not throttled for its debt, so its `pause` comes from a rejection and stays.
        if !self.is_strict {
            self.pause = owed.unwrap_or_default();
        }
    }

    /// Adds the throttle time to the response.
    pub fn answer<M: Message>(self, response: M) -> Outcome<M> {
        Outcome::Respond(response).and_pause(self.pause)
    }

    fn now(&self) -> Duration {
        self.context.node.clock.monotonic()
    }
}
