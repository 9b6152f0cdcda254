//! `ConnectionCache`: what the requests of a connection share, decided once.
//!
//! It holds the topics that the connection may read or write, and the client's quotas. A topic also carries its
//! metrics.
//!
//! One number guards all of it: the sum of the versions of the local topics, the ACLs and the quotas. Each of those
//! grows after its data has changed, and before the node publishes the change. A request that finds another sum empties
//! the cache, so a change applies to the next request. A connection keeps its principal, so only a login that sets its
//! groups empties the cache too.
//!
//! Only permissions are cached. A denial always reaches the authorizer, which writes the audit log.
//!
//! The cache has at most 1,024 topics. It keeps no permissions while the audit log records allowed operations.

use std::sync::{Arc, Weak};

use broker_state::authorization::Audit;
use broker_state::node::Node;
use foldhash::HashMap;
use metadata::image::QuotaKey;
use replica_manager::partition::Topic;
use replica_manager::quotas::{Quota, client};
use security::Operation;
use types::{Str, Uuid};

use super::Context;

/// A connection that uses more topics looks up the others for each request.
const MAX_TOPICS: usize = 1_024;
/// About the memory of an entry, without the topic's name.
const ENTRY_BYTES: usize = 64;

/// How a request names a topic.
#[derive(Clone, Copy, Debug)]
pub enum TopicKey<'a> {
    Name(&'a str),
    Id(Uuid),
}

/// Why a request cannot use a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailable {
    /// This broker has no replica of such a topic. The authorizer was not called.
    NotHere,
    Denied,
}

/// The quotas of a connection's user and one client id.
#[derive(Debug)]
pub struct ClientQuotas {
    client_id: Str,
    pub produce_bytes: Option<Quota>,
    pub fetch_bytes: Option<Quota>,
    pub request_time: Option<Quota>,
}

#[derive(Debug, Default)]
pub(super) struct ConnectionCache {
    version: u64,
    by_name: HashMap<Box<str>, AllowedTopic>,
    by_id: HashMap<Uuid, AllowedTopic>,
    quotas: Option<Arc<ClientQuotas>>,
    /// An estimate of the cache's memory.
    bytes: usize,
}

#[derive(Debug, Default)]
struct AllowedTopic {
    /// Weak, so that an idle connection does not keep the files of a deleted topic open.
    topic: Weak<Topic>,
    /// One bit for each allowed operation.
    operations: u32,
}

impl ConnectionCache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Empties the cache if anything in it may have changed. The caller looks up what it adds only after this.
    fn validate(&mut self, node: &Node) {
        let topics = node.broker.as_ref().map_or(0, |broker| broker.partitions.version());
        let version = topics + node.authorization.version() + node.quotas.version();
        if version != self.version {
            *self = ConnectionCache { version, ..ConnectionCache::default() };
        }
    }

    fn topic(&self, key: TopicKey<'_>, operation: Operation) -> Option<Arc<Topic>> {
        let allowed = match key {
            TopicKey::Name(name) => self.by_name.get(name)?,
            TopicKey::Id(id) => self.by_id.get(&id)?,
        };
        if allowed.operations & bit(operation) == 0 {
            return None;
        }
        allowed.topic.upgrade()
    }

    fn add_topic(&mut self, key: TopicKey<'_>, operation: Operation, topic: &Arc<Topic>) {
        if self.by_name.len() + self.by_id.len() >= MAX_TOPICS {
            return;
        }

        let allowed = match key {
            TopicKey::Name(name) => self.by_name.entry(name.into()).or_default(),
            TopicKey::Id(id) => self.by_id.entry(id).or_default(),
        };
        // The entry is new.
        if allowed.operations == 0 {
            self.bytes += ENTRY_BYTES + topic.name().len();
        }
        allowed.topic = Arc::downgrade(topic);
        allowed.operations |= bit(operation);
    }
}

fn bit(operation: Operation) -> u32 {
    1 << operation as u32
}

impl Context {
    /// The local topic, if the client is authorized for this operation on it. `partitions` is the number of partitions
    /// that the request names, for the audit log.
    pub(crate) fn allowed_topic(
        &self,
        key: TopicKey<'_>,
        operation: Operation,
        partitions: usize,
    ) -> Result<Arc<Topic>, Unavailable> {
        // The cache is valid only for the connection's principal, with the groups of its latest login. It does not
        // apply to a request that a broker forwards for a client, or to one that arrived before those groups changed. A
        // hit would also bypass an audit log that records allowed operations.
        if !self.has_connections_identity() || Audit::logs_allowed() {
            return self.look_up_topic(key, operation, partitions);
        }

        let mut cache = self.session.cache().lock();
        cache.validate(&self.node);
        if let Some(topic) = cache.topic(key, operation) {
            return Ok(topic);
        }

        let topic = self.look_up_topic(key, operation, partitions)?;
        cache.add_topic(key, operation, &topic);
        Ok(topic)
    }

    fn look_up_topic(
        &self,
        key: TopicKey<'_>,
        operation: Operation,
        partitions: usize,
    ) -> Result<Arc<Topic>, Unavailable> {
        let local = &self.node.broker().partitions;
        let topic = match key {
            TopicKey::Name(name) => local.topic(name),
            TopicKey::Id(id) => local.topic_by_id(id),
        };
        let topic = topic.ok_or(Unavailable::NotHere)?;

        if self.allows_partitions(operation, topic.name(), partitions) { Ok(topic) } else { Err(Unavailable::Denied) }
    }

    /// The client's quotas. `None` while the cluster has no quota that requests count toward, and before the client has
    /// authenticated.
    #[inline]
    pub(crate) fn quotas(&self) -> Option<Arc<ClientQuotas>> {
        if self.node.quotas.limit_requests() { self.cached_quotas() } else { None }
    }

    fn cached_quotas(&self) -> Option<Arc<ClientQuotas>> {
        // The request is forwarded, or the principal's groups have changed since it arrived.
        if !self.has_connections_identity() {
            return self.look_up_quotas();
        }

        let mut cache = self.session.cache().lock();
        cache.validate(&self.node);
        // Each request has its own client id, although clients keep it. So the cached quotas must be for this one.
        if cache.quotas.as_ref().is_none_or(|quotas| quotas.client_id.as_str() != self.client_id()) {
            let quotas = self.look_up_quotas();
            // The client chooses the length of its id, so the id counts toward the connection's memory.
            let id_bytes =
                |quotas: &Option<Arc<ClientQuotas>>| quotas.as_ref().map_or(0, |quotas| quotas.client_id.len());
            cache.bytes = cache.bytes - id_bytes(&cache.quotas) + id_bytes(&quotas);
            cache.quotas = quotas;
        }
        cache.quotas.clone()
    }

    fn look_up_quotas(&self) -> Option<Arc<ClientQuotas>> {
        let client = client(self.principal()?.name(), self.client_id());
        let quotas = &self.node.quotas;

        Some(Arc::new(ClientQuotas {
            produce_bytes: quotas.of(QuotaKey::ProducerByteRate, &client),
            fetch_bytes: quotas.of(QuotaKey::ConsumerByteRate, &client),
            request_time: quotas.of(QuotaKey::RequestPercentage, &client),
            client_id: client.client_id,
        }))
    }
}
