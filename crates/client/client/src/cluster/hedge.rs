//! Hedged requests: if the chosen broker does not respond soon, other brokers get the same request.
//!
//! A frozen broker accepts connections and stays in the metadata until it is fenced, so the client can detect it only
//! by the missing response.

use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{Broker, Cluster, Purpose, Shared, connect_timeout};
use crate::connection::{Connection, RequestError, api_versions_request};
use crate::join_all::Boxed;

/// The delay before the request is sent to the next broker.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
/// Limit on the brokers that are tried besides the first one.
const MAX_HEDGES: usize = 4;

impl Shared {
    /// Returns the result from `first`, unless another broker succeeds earlier. An error from `first` also cancels the
    /// hedges. `request` must be safe to repeat and to cancel, and must send nothing until its future is polled.
    pub(super) async fn hedged<'a, T: Send + 'a>(
        &'a self,
        first: &Broker,
        request: impl Fn(Broker) -> Boxed<'a, Result<T, RequestError>> + Sync,
    ) -> Result<T, RequestError> {
        let hedges = async {
            sleep(HEDGE_DELAY).await;
            // The candidates are the brokers in the metadata, or the bootstrap addresses if no broker is known. Those
            // that are not in a reconnect backoff come first, then connected ones with few requests. Ties are random.
            let mut others = self.candidates();
            others.retain(|broker| !broker.is(first));
            others.sort_by_cached_key(|broker| (broker.backoff_until(), broker.load(), self.random.next_u64()));

            let mut attempts: Vec<Boxed<'a, T>> = Vec::new();
            for (broker, position) in others.into_iter().take(MAX_HEDGES).zip(0_u32..) {
                let attempt = request(broker);
                attempts.push(Box::pin(async move {
                    // The attempts start one `HEDGE_DELAY` apart.
                    sleep(HEDGE_DELAY * position).await;
                    // A failed hedge never completes, so the caller sees only an error from `first`.
                    let Ok(value) = attempt.await else { return pending().await };
                    value
                }));
            }

            // The first hedge that succeeds wins.
            poll_fn(|context| {
                attempts
                    .iter_mut()
                    .map(|attempt| attempt.as_mut().poll(context))
                    .find(Poll::is_ready)
                    .unwrap_or(Poll::Pending)
            })
            .await
        };

        tokio::select! {
            biased;
            result = request(first.clone()) => result,
            value = hedges => Ok(value),
        }
    }
}

impl Cluster {
    /// Returns the least-loaded broker. If no broker is connected, prefers one that has responded at a bootstrap
    /// address.
    pub(crate) fn working_broker(&self) -> Broker {
        let least_loaded = self.any_broker();
        // `ready` returns the broker's connection if that is open.
        if least_loaded.ready().is_some() {
            return least_loaded;
        }

        // Bootstrap connections have no node id, so they are matched with the metadata's brokers by address.
        let bootstrap = self.shared().bootstrap_nodes.lock().clone();
        let connected_addresses: Vec<String> = bootstrap
            .iter()
            .filter(|candidate| candidate.ready().is_some())
            .map(|candidate| candidate.peer().address)
            .collect();

        let metadata = self.metadata();
        let node = metadata.nodes.values().find(|node| connected_addresses.contains(&node.address()));
        // A broker has a connection for each purpose. `Data` is the one for ordinary requests.
        let broker = node.and_then(|node| self.broker(node.id, Purpose::Data).ok());
        broker.filter(|broker| broker.backoff_until().is_none()).unwrap_or(least_loaded)
    }

    /// Returns a broker that has just responded: `first`, or another broker if `first` does not respond. The caller's
    /// own request may change the cluster, so only the connection setup or an ApiVersions request is hedged.
    pub(crate) async fn responsive_broker(&self, first: Broker, deadline: Instant) -> Result<Broker, RequestError> {
        // There is no other broker to switch to, so `first` is returned without a probe.
        if self.metadata().nodes.len() < 2 {
            return Ok(first);
        }
        let began = Instant::now();
        let found = timeout_at(deadline, self.shared().hedged(&first, probe)).await;
        found.unwrap_or_else(|_| Err(connect_timeout(&first, began)))
    }

    /// A connection for a request that every broker can serve.
    pub(crate) async fn connect_any(&self, deadline: Instant) -> Result<Connection, RequestError> {
        let broker = self.responsive_broker(self.any_broker(), deadline).await?;
        self.connect(&broker, deadline).await
    }
}

/// Checks that the broker responds, and returns it so that a hedged call learns which broker won.
pub(super) fn probe<'a>(broker: Broker) -> Boxed<'a, Result<Broker, RequestError>> {
    Box::pin(async move {
        if let Some(connection) = broker.ready() {
            connection.request(&api_versions_request()).await?;
        } else {
            // The setup of a connection includes an ApiVersions request.
            broker.connection().await?;
        }
        Ok(broker)
    })
}
