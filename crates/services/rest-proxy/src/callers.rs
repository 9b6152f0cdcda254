//! Whose credentials reach the brokers, and the cache of Kafka clients for each.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::http::HeaderValue;
use formats::client::ClientOptions;
use http_server::{Caller, Credentials, Operation, Principal, Resource};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vltava_client::{Admin, AdminConfig, ClientConfig, ConsumerConfig, Producer};

use crate::error::{Code, Result};
use crate::format::{Format, Printer};
use crate::schemas::Schemas;
use crate::shared::Shared;

const ADMIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a stream authenticates its caller again. `access` caches the result, so this is cheap.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);
/// The limit of `Clients::known_topics`, at which that map is cleared.
const MAX_KNOWN_TOPICS: usize = 10_000;

/// The identity with which a caller's requests reach the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Acting {
    /// The proxy, because it has no authentication.
    Open,
    /// The caller, with its password or token. The brokers check its ACLs.
    Own,
    /// The proxy, for a caller with a certificate. The proxy checks the caller's ACLs.
    Delegated,
}

/// The owner of a consumer instance or a queue's job. It includes the token's groups and `Acting`, so that a caller
/// never gets a client that has other permissions than its own.
pub(crate) type Owner = (Principal, BTreeSet<Principal>, Acting);

/// An authenticated caller, and how it reaches the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Who {
    pub(crate) caller: Caller,
    pub(crate) acting: Acting,
    verified_at: Instant,
}

impl Who {
    pub(crate) fn new(caller: Caller, acting: Acting) -> Who {
        Who { caller, acting, verified_at: Instant::now() }
    }

    pub(crate) fn owner(&self) -> Owner {
        let principal = self.caller.principal();
        (principal.clone(), principal.groups().iter().cloned().collect(), self.acting)
    }

    /// False if the ACLs deny the operation and no broker would check that.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.acting != Acting::Delegated || self.caller.may(operation, resource)
    }

    /// Like `may`, but fails with 403.
    pub(crate) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<()> {
        match self.acting {
            Acting::Delegated => self.caller.require(operation, resource).map_err(|error| Code::Forbidden.with(error)),
            Acting::Open | Acting::Own => Ok(()),
        }
    }

    /// As in Kafka, Create on the cluster or on the topic allows its creation.
    pub(crate) fn may_create(&self, topic: &str) -> bool {
        self.may(Operation::Create, Resource::CLUSTER) || self.may(Operation::Create, Resource::topic(topic))
    }

    /// The caller's own credentials, if they reach the brokers.
    pub(crate) fn authorization(&self) -> Option<&HeaderValue> {
        self.caller.authorization().filter(|_| self.acting == Acting::Own)
    }

    /// Authenticates the caller of a stream again, and takes the current ACLs.
    pub(crate) async fn verify_again(&mut self, shared: &Shared) -> Result<()> {
        if self.acting != Acting::Open && self.verified_at.elapsed() >= VERIFY_INTERVAL {
            let grant = shared.access.authenticate(self.caller.credentials()).await?;
            let caller = Caller::new(grant, self.caller.address(), self.caller.authorization().cloned());
            *self = Who::new(caller, self.acting);
        }
        Ok(())
    }
}

/// The clients for one set of credentials. They connect when they are first used.
pub(crate) struct Clients {
    pub(crate) producer: Producer,
    pub(crate) admin: Admin,
    /// The producer has failed permanently, so the next request replaces these clients.
    pub(crate) is_broken: AtomicBool,
    consumer: ConsumerConfig,
    registry: ClientOptions,
    schemas: OnceLock<Result<Arc<Schemas>>>,
    /// The topics that `require_write` has found to exist, and when.
    known_topics: Mutex<HashMap<String, Instant>>,
}

impl Clients {
    /// Creates clients with the password or token of `who`. With `None`, they have the proxy's own credentials.
    fn new(shared: &Shared, who: Option<&Who>) -> Result<Clients> {
        let config = &shared.config;
        let mut admin = AdminConfig::new(config.client.clone());
        let mut producer = config.producer.clone();
        let mut consumer = config.consumer.clone();
        // The registry client gets the caller's password or token only if the proxy has a registry URL and no
        // credentials of its own for it.
        let registry = config.registry_for(who.map_or(Credentials::Anonymous, |who| who.caller.credentials()));
        if let Some(who) = who {
            let client: Option<ClientConfig> = config.http.client_of(who.caller.credentials());
            admin.client = client.ok_or_else(|| Code::Unauthenticated.with("send a password or a token"))?;
            producer.client = admin.client.clone();
            consumer.client = admin.client.clone();
        }
        Ok(Clients {
            // The records of several requests share a batch, so one invalid record must not fail the others.
            producer: Producer::isolating_invalid_records(producer)?,
            admin: Admin::new(admin)?.within(ADMIN_TIMEOUT),
            is_broken: AtomicBool::new(false),
            consumer,
            registry,
            schemas: OnceLock::new(),
            known_topics: Mutex::default(),
        })
    }

    /// The settings of a consumer, without a group.
    pub(crate) fn consumer(&self, who: &Who) -> ConsumerConfig {
        let mut config = self.consumer.clone();
        config.group_id = None;
        // A consumer with the proxy's credentials must not create topics for a caller that may not.
        config.allow_auto_create_topics &= who.may(Operation::Create, Resource::CLUSTER);
        config
    }

    /// The Schema Registry client with its cache, which is created at its first use.
    pub(crate) fn schemas(&self) -> Result<&Arc<Schemas>> {
        self.schemas.get_or_init(|| Schemas::new(self.registry.clone()).map(Arc::new)).as_ref().map_err(Clone::clone)
    }

    /// A printer that writes all fields of a record.
    pub(crate) fn printer(&self, format: Format) -> Result<Printer> {
        let schemas = matches!(format, Format::Schema(_)).then(|| self.schemas().cloned()).transpose()?;
        Ok(Printer { format, schemas, has_headers: true, has_timestamp: true })
    }

    /// Checks what the brokers cannot check for a caller with a certificate: that it may write, and that the proxy's
    /// producer will not create a topic that the caller may not create.
    pub(crate) async fn require_write(&self, who: &Who, topic: &str) -> Result<()> {
        who.require(Operation::Write, Resource::topic(topic))?;
        if who.may_create(topic) || self.known_topics.lock().get(topic).is_some_and(|at| at.elapsed() < VERIFY_INTERVAL)
        {
            return Ok(());
        }
        // The topic must exist already, so only the error matters. The box keeps this rare, large future out of the
        // caller's.
        Box::pin(self.admin.describe_topics([topic])).await.into_values().try_for_each(|result| result.map(drop))?;
        let mut known = self.known_topics.lock();
        if known.len() >= MAX_KNOWN_TOPICS {
            known.clear();
        }
        known.insert(topic.to_owned(), Instant::now());
        Ok(())
    }
}

/// The clients by `Authorization` header, with the time of their last use. `None` stands for the proxy's own.
#[derive(Default)]
pub(crate) struct Callers(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    entries: HashMap<Option<HeaderValue>, (Arc<Clients>, Instant)>,
    /// Whether the task `sweep` is running.
    is_swept: bool,
}

impl Callers {
    pub(crate) fn count(&self) -> usize {
        self.0.lock().entries.len()
    }
}

impl Shared {
    /// The clients that act for a caller, or the proxy's own.
    pub(crate) fn clients(self: &Arc<Self>, who: Option<&Who>) -> Result<Arc<Clients>> {
        // Only a caller that acts as itself has its own clients. The others share the key `None`.
        let who = who.filter(|who| who.acting == Acting::Own);
        let key = match who.map(Who::authorization) {
            // Such a caller lacks its header only in a request that another proxy has passed on. It must not fall back
            // to the proxy's clients, which have other permissions.
            Some(None) => return Err(Code::Forbidden.with("a forwarded request cannot use the cluster")),
            key => key.flatten().cloned(),
        };
        let now = Instant::now();
        if let Some((clients, used_at)) = self.callers.0.lock().entries.get_mut(&key)
            && !clients.is_broken.load(Ordering::Relaxed)
        {
            *used_at = now;
            return Ok(clients.clone());
        }

        let clients = Arc::new(Clients::new(self, who)?);
        let mut cache = self.callers.0.lock();
        cache.entries.retain(|_, (clients, _)| !clients.is_broken.load(Ordering::Relaxed));
        // A full cache evicts the clients that have been unused for the longest time.
        if cache.entries.len() >= self.config.max_callers && !cache.entries.contains_key(&key) {
            let oldest = cache.entries.iter().min_by_key(|(_, (_, used_at))| *used_at).map(|(key, _)| key.clone());
            oldest.and_then(|key| cache.entries.remove(&key));
        }
        if !std::mem::replace(&mut cache.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(self), self.config.caller_timeout));
        }
        // A concurrent request may have inserted clients meanwhile, and then those stay.
        Ok(cache.entries.entry(key).or_insert((clients, now)).0.clone())
    }
}

/// Closes unused clients, and ends with the last. A request keeps the clients that it uses.
async fn sweep(shared: Weak<Shared>, timeout: Duration) {
    loop {
        // Clients therefore close at most a quarter of the timeout late.
        sleep(timeout / 4).await;
        let Some(shared) = shared.upgrade() else { return };
        let mut cache = shared.callers.0.lock();
        cache.entries.retain(|_, (_, used_at)| used_at.elapsed() < timeout);
        if cache.entries.is_empty() {
            // This also clears `is_swept`, so the next insertion starts another task.
            *cache = Cache::default();
            return;
        }
    }
}
