//! Checks whether the worker can use the cluster, whether the cluster is a standby, and whether it has lost records.
//!
//! On a standby, the internal topics are read-only copies with the connectors of the primary. Running them would make each
//! sink write everything twice. So would running them in the rehearsal of a failover or of a restore.

use std::time::Duration;

use conditions::table::services::{WORKER_ON_STANDBY, WORKER_STALLED};
use conditions::{Condition, Conditions};
use connect_api::{Error, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vltava_client::{Admin, AdminConfig, ClusterDescription, ConfigResource, DescribeConfigs, ErrorCode};
use wire::MirrorRequest;
use wire::mirror_response::Mirror;

use crate::WorkerConfig;
use crate::metrics::ClientKind;
use crate::offsets::losses::LossSignal;

/// The read-only config of a topic that changes with each restore and failover.
const LOSS_ID: &str = "vltava.loss.id";
/// The same without the failovers of unrelated topics, or `NO_LOSS`. Earlier brokers lack it.
const OWN_LOSS_ID: &str = "vltava.own.loss.id";
const NO_LOSS: &str = "none";
/// The read-only config of a topic that was mirrored from another cluster.
const FORMER_IDS: &str = "vltava.former.topic.ids";
const TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(2);
/// How often the check is repeated for a cluster that does not report the mirrors of topics, or denies DescribeConfigs.
/// It may have been upgraded, or have new ACLs.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(600);

/// Why the worker must stop its tasks.
pub(crate) enum Replaced {
    /// The config topic has become a copy, as on the way back after a failover.
    Standby,
    /// The cluster was restored or has failed over.
    Loss(LossSignal),
}

/// The worker's admin client for these checks, with what it has learned about the cluster.
pub(crate) struct Probe {
    pub admin: Admin,
    /// The internal topics, the config topic first.
    topics: Vec<String>,
    /// Until then, no mirrors are queried, because the cluster does not support that request.
    unsupported_until: Option<Instant>,
    /// The id of the cluster that has denied DescribeConfigs, and when to try again. Brokers log each denial.
    denied: Option<(String, Instant)>,
}

impl Probe {
    pub fn new(config: &WorkerConfig) -> Result<Probe> {
        let admin = Admin::new(AdminConfig::new(config.client.clone())).map_err(Error::fatal)?.within(TIMEOUT);
        config.tasks.clients.add(ClientKind::Admin, admin.traffic());
        let topics = config.topic_names().into_iter().map(str::to_owned).collect();
        Ok(Probe { admin, topics, unsupported_until: None, denied: None })
    }

    /// Describes the cluster. If no bootstrap server accepts a connection, it fails at once with that cause.
    pub async fn cluster(&self) -> Result<ClusterDescription> {
        let include_fenced = false;
        let cluster = tokio::select! {
            cluster = self.admin.describe_cluster(include_fenced) => cluster.map_err(Error::retriable),
            Some(error) = self.admin.bootstrap_failure() => Err(Error::retriable(error)),
        };
        cluster.map_err(|error| error.context("cannot connect or authenticate to the cluster at `bootstrap.servers`"))
    }

    /// The condition of a standby, if a mirror maintains any of the internal topics. A condition is a problem that the
    /// cluster's health reports.
    pub async fn standby(&mut self) -> Result<Option<Condition>> {
        for topic in self.topics.clone() {
            if let Some(Mirror { name: mirror, state, .. }) = self.mirror_of(&topic).await? {
                let cause = match state.as_str() {
                    "rehearsal" => {
                        format!("the failover of the topic {topic} from mirror {mirror} is only a rehearsal")
                    }
                    _ => format!("the topic {topic} is a read-only copy that mirror {mirror} maintains"),
                };
                return Ok(Some(WORKER_ON_STANDBY.because(cause).mirror(mirror)));
            }
        }
        Ok(None)
    }

    /// The mirror that maintains `topic`. `None` also stands for a cluster that cannot or may not report it.
    async fn mirror_of(&mut self, topic: &str) -> Result<Option<Mirror>> {
        use ErrorCode::{
            ClusterAuthorizationFailed, InvalidRequest, ResourceNotFound, TopicAuthorizationFailed, UnsupportedVersion,
        };
        if self.unsupported_until.is_some_and(|until| Instant::now() < until) {
            return Ok(None);
        }
        // The action `owner` returns the mirror that maintains the named topic.
        let request = MirrorRequest { action: "owner".into(), name: topic.into(), ..Default::default() };
        let error = match health::mirrors::request(&self.admin, &request).await {
            Ok(response) => return Ok(response.mirrors.into_iter().next()),
            Err(error) => error,
        };
        match error.code() {
            // Apache Kafka, and earlier versions of Vltava.
            Some(UnsupportedVersion | ClusterAuthorizationFailed | InvalidRequest | ResourceNotFound) => {
                self.unsupported_until = Some(Instant::now() + UNSUPPORTED_INTERVAL);
                Ok(None)
            }
            // The cluster is the read-only rehearsal of a restore.
            Some(ErrorCode::PolicyViolation) => Err(Error::failed(error).context("the worker runs no connector")),
            // The first write to the topic reports the missing permission.
            Some(TopicAuthorizationFailed) => Ok(None),
            _ => Err(Error::retriable(error).context(format!("cannot find out whether {topic} is mirrored"))),
        }
    }

    /// A value that changes with each restore or failover that may have lost records of this worker's connectors.
    /// The config topic must exist. A failure is never taken for "no loss".
    pub async fn loss_signal(&mut self, cluster: &ClusterDescription) -> Result<LossSignal> {
        // Without the config topic's loss ids, each change of the cluster id counts as a loss.
        let by_cluster = LossSignal::ClusterId(cluster.cluster_id.clone());
        // A standalone worker has no internal topics.
        let Some(topic) = self.topics.first() else { return Ok(by_cluster) };
        if self.denied.as_ref().is_some_and(|(id, until)| *id == cluster.cluster_id && Instant::now() < *until) {
            return Ok(by_cluster);
        }

        let described = self.admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
        let cause = match described.into_values().next() {
            Some(Ok(entries)) => {
                let value =
                    |name| entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.clone());
                // Apache Kafka and earlier brokers lack one of the configs or both.
                let (Some(loss_id), Some(own_loss_id)) = (value(LOSS_ID), value(OWN_LOSS_ID)) else {
                    return Ok(LossSignal::LossId(value(LOSS_ID)));
                };
                // The last loss counts if it is the config topic's own. It also counts if only the other internal
                // topics may have been mirrored, because the config topic says nothing about offsets that were mirrored
                // without it.
                if own_loss_id == loss_id || (value(FORMER_IDS).is_none() && self.may_have_mirrored_state().await?) {
                    return Ok(LossSignal::LossId(Some(loss_id)));
                } else if own_loss_id == NO_LOSS {
                    // Only unrelated topics have failed over. That concerns only a source that is new in this cluster.
                    return Ok(LossSignal::OtherTopics { loss_id, cluster_id: cluster.cluster_id.clone() });
                }
                // Unrelated topics have failed over since the last loss of the config topic.
                return Ok(LossSignal::LossId(Some(own_loss_id)));
            }
            Some(Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                self.denied = Some((cluster.cluster_id.clone(), Instant::now() + UNSUPPORTED_INTERVAL));
                return Ok(by_cluster);
            }
            Some(Err(error)) => error.to_string(),
            None => "the response lacks the topic".to_owned(),
        };
        Err(Error::retriable(cause).context(format!("cannot read the configs of the topic {topic}")))
    }

    /// Whether the other internal topics may have come from another cluster.
    async fn may_have_mirrored_state(&self) -> Result<bool> {
        let resources = Vec::from_iter(self.topics.iter().skip(1).map(ConfigResource::topic));
        for described in self.admin.describe_configs(resources, DescribeConfigs::default()).await.into_values() {
            match described {
                Ok(entries) if entries.iter().any(|entry| entry.name == FORMER_IDS) => return Ok(true),
                Ok(_) => {}
                // A topic that the worker may not describe could be a mirrored one.
                Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => return Ok(true),
                Err(error) => {
                    return Err(Error::retriable(error).context("cannot read the configs of the internal topics"));
                }
            }
        }
        Ok(false)
    }

    /// Returns when the cluster has become a standby or has had a loss: a restore or a failover that may have lost
    /// records. Until then it reports an unreachable cluster or a missing internal topic, which an idle worker would
    /// not notice.
    ///
    /// `signal` identifies the last loss, and each source task reads it when it starts.
    pub async fn until_replaced(&mut self, conditions: &Conditions, signal: &Mutex<LossSignal>) -> Replaced {
        let at_start = signal.lock().clone();
        // A condition is a problem in the cluster's health report. Each `set` replaces those that this raiser has set.
        let raiser = conditions.raiser();
        loop {
            sleep(INTERVAL).await;
            let cluster = match self.cluster().await {
                Ok(cluster) => cluster,
                Err(error) => {
                    raiser.set([WORKER_STALLED.because(error)]);
                    continue;
                }
            };
            // After a failure, the next round tries again.
            match self.loss_signal(&cluster).await {
                // `follows` is true if there has been a loss between the two signals.
                Ok(current) if current.follows(&at_start) => return Replaced::Loss(current),
                // A failover of unrelated topics stops no task, but tasks that start later must see it. So it is stored
                // if the worker's own topics have had no loss, which is what the guard checks. It must not replace such
                // a loss, which must still reach a source that has not started since.
                Ok(current @ LossSignal::OtherTopics { .. })
                    if matches!(at_start, LossSignal::LossId(None) | LossSignal::OtherTopics { .. }) =>
                {
                    *signal.lock() = current;
                }
                _ => {}
            }
            // A standalone worker has no internal topics to check.
            let Some(config_topic) = self.topics.first().cloned() else {
                raiser.clear();
                continue;
            };
            let described = self.admin.describe_topics(&self.topics).await;
            raiser.set(described.into_iter().filter_map(|(topic, outcome)| {
                Some(WORKER_STALLED.because(format_args!("cannot describe the topic: {}", outcome.err()?)).topic(topic))
            }));
            if let Ok(Some(_)) = self.mirror_of(&config_topic).await {
                return Replaced::Standby;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use testkit::TestBroker;
    use vltava_client::{Acl, AclOperation, AclPermission, AclResourceType, Execution, Granted, NewTopic, PatternType};

    use super::*;

    async fn allow(admin: &Admin, principal: &str) {
        let acl = Acl {
            kind: AclResourceType::Topic,
            pattern: PatternType::Literal,
            name: "configs".into(),
            principal: principal.into(),
            host: "*".into(),
            operation: Granted::One(AclOperation::DescribeConfigs),
            permission: AclPermission::Allow,
        };
        assert!(admin.create_acls([acl]).await.values().all(|created| created.is_ok()));
        sleep(INTERVAL).await;
    }

    #[tokio::test(start_paused = true)]
    async fn denied_request_is_repeated_only_after_an_interval_or_in_another_cluster() {
        testkit::simulate();
        let broker = TestBroker::secured_with(&[("allow.everyone.if.no.acl.found", "true")]).await;
        let admin = Admin::new(AdminConfig::new(broker.address().to_string().as_str())).unwrap();
        admin.create_topics([NewTopic::new("configs", 1, 1)], Execution::Apply).await;
        // The first ACL of the topic excludes all other principals.
        allow(&admin, "User:alice").await;
        let mut probe = Probe { admin, topics: vec!["configs".to_owned()], unsupported_until: None, denied: None };
        let cluster = probe.cluster().await.unwrap();
        let by_cluster = LossSignal::ClusterId(cluster.cluster_id.clone());
        assert_eq!(probe.loss_signal(&cluster).await.unwrap(), by_cluster);

        allow(&probe.admin, "User:ANONYMOUS").await;
        assert_eq!(probe.loss_signal(&cluster).await.unwrap(), by_cluster);
        let mut other = cluster.clone();
        other.cluster_id = "other".to_owned();
        assert_eq!(probe.loss_signal(&other).await.unwrap(), LossSignal::LossId(None));
        sleep(UNSUPPORTED_INTERVAL).await;
        assert_eq!(probe.loss_signal(&cluster).await.unwrap(), LossSignal::LossId(None));
    }
}
