//! A copy of the cluster's ACLs, refreshed by the first request that finds it too old.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use crate::HttpError;
use parking_lot::Mutex;
use runtime::Clock;
use security::{AclIndex, Authorizer, Principal, StandardAuthorizer};
use vltava_client::{AclFilter, Admin, AdminError, ConfigResource, DescribeConfigs, ErrorCode};

const DEFAULT_SUBJECT_CLAIM: &str = "sub";
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long past its refresh time a copy is used while the cluster does not respond. Then all requests fail.
const MAX_STALENESS: Duration = Duration::from_secs(30);
/// The pause after a failed refresh.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// Broker settings change only with a restart, so they are read less often than the ACLs.
const SETTINGS_REFRESH: Duration = Duration::from_secs(60);

/// The broker settings that take part in a decision.
#[derive(Clone, Debug)]
pub(crate) struct BrokerSettings {
    super_users: Arc<HashSet<Principal>>,
    allow_without_acl: bool,
    pub(crate) subject_claim: String,
}

impl Default for BrokerSettings {
    fn default() -> BrokerSettings {
        BrokerSettings {
            super_users: Arc::default(),
            allow_without_acl: false,
            subject_claim: DEFAULT_SUBJECT_CLAIM.to_owned(),
        }
    }
}

impl BrokerSettings {
    /// These settings, replaced by the keys that have a value.
    pub(crate) fn overlaid<'a>(mut self, value: &dyn Fn(&str) -> Option<&'a str>) -> Result<BrokerSettings, String> {
        if let Some(text) = value("super.users") {
            let users = text.split(';').map(str::trim).filter(|user| !user.is_empty()).map(Principal::parse);
            let users = users.collect::<Result<_, _>>().map_err(|error| format!("`super.users`: {error}"))?;
            self.super_users = Arc::new(users);
        }
        if let Some(text) = value("allow.everyone.if.no.acl.found") {
            self.allow_without_acl = text.eq_ignore_ascii_case("true");
        }
        if let Some(claim) = value("sasl.oauthbearer.sub.claim.name") {
            claim.clone_into(&mut self.subject_claim);
        }
        Ok(self)
    }
}

pub(crate) struct Snapshot {
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) broker: BrokerSettings,
    loaded_at: Duration,
    settings_loaded_at: Duration,
}

pub(crate) struct Acls {
    admin: Admin,
    refresh: Duration,
    fallback: BrokerSettings,
    clock: Clock,
    snapshot: Mutex<Option<Arc<Snapshot>>>,
    /// The time before which no refresh starts, after one has failed.
    retry_at: Mutex<Duration>,
    refreshing: tokio::sync::Semaphore,
}

impl Acls {
    /// `refresh` is the age at which a copy expires. `fallback` has the service's own settings, for those that the
    /// brokers do not reveal.
    pub(crate) fn new(admin: Admin, refresh: Duration, fallback: BrokerSettings) -> Acls {
        Acls {
            admin: admin.within(LOAD_TIMEOUT),
            refresh,
            fallback,
            clock: Clock::system(),
            snapshot: Mutex::default(),
            retry_at: Mutex::default(),
            refreshing: tokio::sync::Semaphore::new(1),
        }
    }

    /// The service's own `sasl.oauthbearer.sub.claim.name`, which overrides the broker's.
    pub(crate) fn own_subject_claim(&self) -> Option<&str> {
        Some(self.fallback.subject_claim.as_str()).filter(|claim| *claim != DEFAULT_SUBJECT_CLAIM)
    }

    /// Returns a copy of the ACLs, after a refresh if it has expired. If that fails, the old copy serves for up to
    /// `MAX_STALENESS`, and then the result is 503.
    pub(crate) async fn current(&self) -> Result<Arc<Snapshot>, HttpError> {
        let now = self.clock.monotonic();
        if let Some(snapshot) = self.loaded_within(now, self.refresh) {
            return Ok(snapshot);
        }

        // While one request refreshes a copy that has only just expired, the others do not wait for it.
        // After a failed refresh, they skip the wait for as long as the copy may be used at all.
        let has_failed = !self.retry_at.lock().is_zero();
        let grace = if has_failed { MAX_STALENESS } else { self.refresh };
        if self.refreshing.available_permits() == 0
            && let Some(snapshot) = self.loaded_within(now, self.refresh + grace)
        {
            return Ok(snapshot);
        }

        let _turn = self.refreshing.acquire().await;
        // Another request may have refreshed the copy, or failed to, while this one waited.
        if self.loaded_within(now, self.refresh).is_none() && self.clock.monotonic() >= *self.retry_at.lock() {
            Box::pin(self.reload()).await;
        }
        let unavailable = || HttpError::new(503, "cannot read the cluster's ACLs; see the server's log");
        self.loaded_within(now, self.refresh + MAX_STALENESS).ok_or_else(unavailable)
    }

    /// The copy, if it is younger than `age`.
    fn loaded_within(&self, now: Duration, age: Duration) -> Option<Arc<Snapshot>> {
        self.snapshot.lock().clone().filter(|snapshot| now < snapshot.loaded_at + age)
    }

    /// Replaces the copy. A failure keeps the old one, and delays the next attempt.
    async fn reload(&self) {
        match self.load().await {
            Ok(snapshot) => {
                *self.snapshot.lock() = Some(Arc::new(snapshot));
                *self.retry_at.lock() = Duration::ZERO;
            }
            Err(error) => {
                let remedy = match error.code() {
                    Some(ErrorCode::ClusterAuthorizationFailed) => "the service needs DESCRIBE on the cluster",
                    _ => "check the service's own connection and credentials",
                };
                tracing::warn!(%error, "cannot read the ACLs for HTTP callers; {remedy}");
                *self.retry_at.lock() = self.clock.monotonic() + RETRY_BACKOFF;
            }
        }
    }

    /// Reads the ACLs, and the broker settings too if those are older than `SETTINGS_REFRESH`.
    async fn load(&self) -> Result<Snapshot, AdminError> {
        let loaded_at = self.clock.monotonic();
        let previous =
            self.snapshot.lock().clone().filter(|snapshot| loaded_at < snapshot.settings_loaded_at + SETTINGS_REFRESH);
        let (broker, settings_loaded_at) = match previous {
            Some(previous) => (previous.broker.clone(), previous.settings_loaded_at),
            None => (self.broker_settings().await?, loaded_at),
        };
        // The epoch invalidates cached decisions when an authorizer changes. This one never does, because each load
        // builds a new one.
        let authorizer = match self.admin.describe_acls(&AclFilter::default()).await {
            Ok(acls) => Authorizer::Standard(StandardAuthorizer {
                super_users: broker.super_users.clone(),
                allow_without_acl: broker.allow_without_acl,
                acls: Arc::new(AclIndex::new(acls)),
                epoch: 0,
            }),
            // The cluster has no authorizer.
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Authorizer::AllowEveryone,
            Err(error) => return Err(error),
        };
        Ok(Snapshot { authorizer: Arc::new(authorizer), broker, loaded_at, settings_loaded_at })
    }

    /// Reads the settings from the first broker that responds.
    /// Apache Kafka hides the values of the authorizer's keys. The service's own keys stand in for hidden values.
    async fn broker_settings(&self) -> Result<BrokerSettings, AdminError> {
        let mut failure = AdminError::Unanswered("describe_configs");
        let include_fenced = false;
        for node in self.admin.describe_cluster(include_fenced).await?.nodes {
            let resource = ConfigResource::broker(node.node.id);
            match self.admin.describe_configs([resource], DescribeConfigs::default()).await.into_values().next() {
                Some(Ok(entries)) => {
                    let value = |key: &str| entries.iter().find(|entry| entry.name == key)?.value.as_deref();
                    let mut settings = self.fallback.clone().overlaid(&value).map_err(AdminError::Invalid)?;
                    // A broker listener can override the claim name, which this does not read. So the service's own
                    // key, if it is set, takes precedence over the broker's.
                    if self.own_subject_claim().is_some() {
                        settings.subject_claim.clone_from(&self.fallback.subject_claim);
                    }
                    return Ok(settings);
                }
                // The service may not read the brokers' configuration, so only its own keys count.
                Some(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    return Ok(self.fallback.clone());
                }
                Some(Err(error)) => failure = error,
                None => {}
            }
        }
        Err(failure)
    }
}
