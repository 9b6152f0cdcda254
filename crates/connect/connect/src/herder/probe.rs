//! Checks whether the worker can use the cluster, and whether the cluster is a standby.
//!
//! On a standby, the internal topics are read-only copies with the connectors of the primary. Running them would make each
//! sink write everything twice. So would running them in the rehearsal of a failover or of a restore.

use std::time::Duration;

use conditions::table::services::{WORKER_ON_STANDBY, WORKER_STALLED};
use conditions::{Condition, Conditions};
use connect_api::{Error, Result};
use tokio::time::{Instant, sleep};
use vltava_client::{Admin, AdminConfig, ClusterDescription, ErrorCode};
use wire::MirrorRequest;
use wire::mirror_response::Mirror;

use crate::WorkerConfig;
use crate::metrics::ClientKind;

const TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(2);
/// How often the check is repeated for a cluster that does not report the mirrors of topics. It may have been upgraded.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct Probe {
    pub admin: Admin,
    /// The internal topics, the config topic first.
    topics: Vec<String>,
    unsupported_until: Option<Instant>,
}

impl Probe {
    pub fn new(config: &WorkerConfig) -> Result<Probe> {
        let admin = Admin::new(AdminConfig::new(config.client.clone())).map_err(Error::fatal)?.within(TIMEOUT);
        config.tasks.clients.add(ClientKind::Admin, admin.traffic());
        let topics = config.topic_names().into_iter().map(str::to_owned).collect();
        Ok(Probe { admin, topics, unsupported_until: None })
    }

    pub async fn cluster(&self) -> Result<ClusterDescription> {
        let cluster = tokio::select! {
            cluster = self.admin.describe_cluster(false) => cluster.map_err(Error::retriable),
            Some(error) = self.admin.bootstrap_failure() => Err(Error::retriable(error)),
        };
        cluster.map_err(|error| error.context("cannot connect or authenticate to the cluster at `bootstrap.servers`"))
    }

    /// The condition of a standby, if a mirror maintains any of the internal topics.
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

    async fn mirror_of(&mut self, topic: &str) -> Result<Option<Mirror>> {
        use ErrorCode::{
            ClusterAuthorizationFailed, InvalidRequest, ResourceNotFound, TopicAuthorizationFailed, UnsupportedVersion,
        };
        if self.unsupported_until.is_some_and(|until| Instant::now() < until) {
            return Ok(None);
        }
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
            Some(ErrorCode::PolicyViolation) => Err(Error::failed(error).context("the worker runs no connector")),
            // The first write to the topic reports the missing permission.
            Some(TopicAuthorizationFailed) => Ok(None),
            _ => Err(Error::retriable(error).context(format!("cannot find out whether {topic} is mirrored"))),
        }
    }

    /// Reports a cluster or an internal topic that is gone, which an idle worker would not notice. Returns when the
    /// config topic has become a copy, as on the way back after a failover.
    pub async fn until_standby(&mut self, conditions: &Conditions) {
        let raiser = conditions.raiser();
        loop {
            sleep(INTERVAL).await;
            if let Err(error) = self.cluster().await {
                raiser.set([WORKER_STALLED.because(error)]);
                continue;
            }
            let Some(config_topic) = self.topics.first().cloned() else {
                raiser.clear();
                continue;
            };
            let described = self.admin.describe_topics(&self.topics).await;
            raiser.set(described.into_iter().filter_map(|(topic, outcome)| {
                Some(WORKER_STALLED.because(format_args!("cannot describe the topic: {}", outcome.err()?)).topic(topic))
            }));
            if let Ok(Some(_)) = self.mirror_of(&config_topic).await {
                return;
            }
        }
    }
}
