//! Partitions that a request creates or deletes, against the quota of who asks (KIP-599).

use std::time::Duration;

use metadata::image::QuotaKey;
use replicas::quotas::{Client, client};
use types::ErrorCode;
use wire::Message;

use super::{Context, Outcome};

/// What a request may still create or delete.
///
/// New versions of the APIs are refused what comes while the client is in debt, topic by topic; old ones do not know the code for it, so all
/// is done and they pause.
pub struct Mutations<'c> {
    context: &'c Context,
    /// None while nobody is limited.
    client: Option<Client>,
    is_strict: bool,
    pause: Duration,
}

impl<'c> Mutations<'c> {
    /// The mutations of a request; `strict_since` is the first version that knows THROTTLING_QUOTA_EXCEEDED.
    pub fn of(context: &'c Context, strict_since: i16) -> Mutations<'c> {
        let is_limited = context.node.quotas.limit(QuotaKey::ControllerMutationRate);
        let principal = context.principal().filter(|_| is_limited);
        let client = principal.map(|principal| client(principal.name(), context.client_id()));
        Mutations { context, client, is_strict: context.version() >= strict_since, pause: Duration::ZERO }
    }

    /// So many partitions are to be created or deleted; or why they cannot be now.
    pub fn take(&mut self, partitions: usize) -> Result<(), (ErrorCode, &'static str)> {
        let Some(client) = self.client.as_ref().filter(|_| partitions > 0) else { return Ok(()) };
        let taken = self.context.node.quotas.mutate(client, partitions as f64, self.is_strict, self.now());
        let (Ok(pause) | Err(pause)) = taken;
        self.pause = self.pause.max(pause);
        taken.map(|_| ()).map_err(|_| (ErrorCode::ThrottlingQuotaExceeded, "The throttling quota has been exceeded."))
    }

    /// They were not created or deleted after all.
    pub fn give_back(&mut self, partitions: usize) {
        let Some(client) = self.client.as_ref().filter(|_| partitions > 0) else { return };
        let owed = self.context.node.quotas.mutate(client, -(partitions as f64), false, self.now());
        if !self.is_strict {
            self.pause = owed.unwrap_or_default();
        }
    }

    /// The answer, with the pause that it brings.
    pub fn answer<M: Message>(self, response: M) -> Outcome<M> {
        Outcome::Respond(response).and_pause(self.pause)
    }

    fn now(&self) -> Duration {
        self.context.node.clock.monotonic()
    }
}
