//! `BrokerClient`: requests to other brokers by their id, over the inter-broker listener.

use std::time::Duration;

use config::{Settings, key};
use runtime::Random;
use types::NodeId;
use wire::Request;

use super::{Address, PeerError, Peers, Pool, Role};
use crate::cluster::MetadataCache;

/// Requests in flight to one broker. A request can wait for replication there, so each has its own connection.
const MAX_IN_FLIGHT: usize = 64;

/// Requests of one purpose to other brokers.
#[derive(Debug)]
pub struct BrokerClient {
    pool: Pool,
    cluster: MetadataCache,
    listener: String,
    timeout: Duration,
    /// The node's, for the jitter of retries.
    pub random: Random,
}

impl BrokerClient {
    pub fn new(peers: Peers, cluster: MetadataCache, settings: &Settings) -> BrokerClient {
        BrokerClient {
            random: peers.random.clone(),
            pool: Pool::new(peers, Role::Broker, MAX_IN_FLIGHT),
            cluster,
            listener: settings.listeners().inter_broker_name.clone(),
            timeout: tasks::millis(settings.get_int(key!("request.timeout.ms"))),
        }
    }

    /// Sends one request. Gives up after `request.timeout.ms`, or as soon as the broker is fenced.
    /// It also fails if the metadata has no address of the broker on the inter-broker listener.
    pub async fn ask<R: Request>(&self, broker: NodeId, request: &R) -> Result<R::Response, PeerError> {
        let address = Address::of_broker(&self.cluster.image(), broker, &self.listener)?;
        let fenced = self.cluster.wait_for(|image| image.broker(broker).is_none_or(|known| known.fenced));
        // `biased` makes a response that has arrived win over the fencing and the timeout.
        tokio::select! {
            biased;
            response = self.pool.ask(&address, request) => response,
            () = fenced => Err(PeerError::Closed),
            () = tasks::sleep(self.timeout) => Err(PeerError::TimedOut),
        }
    }
}
