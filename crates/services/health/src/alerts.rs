//! The problems that brokers report about their own logs. Apache Kafka reports none.

use types::{NodeId, TopicPartition};
use vltava_client::Admin;
use wire::log_alerts::Alert;
use wire::{DescribeActivityRequest, DescribeActivityResponse, LOG_ALERTS_TAG, LogAlerts, Message};

use crate::finding::{Finding, some_of};

/// Queries these brokers. Other checks report those that do not respond.
pub(crate) async fn read(admin: &Admin, brokers: &[NodeId]) -> Vec<Finding> {
    let responses = admin.describe_activity(brokers, &request(DescribeActivityRequest::default())).await;
    responses.iter().flat_map(|(id, response)| response.iter().flat_map(|it| findings(*id, it))).collect()
}

/// Makes a request include the alerts, and the [unfit nodes](crate::fitness::unfit).
pub fn request(request: DescribeActivityRequest) -> DescribeActivityRequest {
    // Tags must ascend.
    let mut request = crate::fitness::request(request);
    request.include_status = true;
    request.unknown_tags.push(LOG_ALERTS_TAG, Default::default());
    request
}

/// The findings in a broker's response to a [`request`].
pub fn findings(broker: NodeId, response: &DescribeActivityResponse) -> Vec<Finding> {
    let field = response.status.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == LOG_ALERTS_TAG);
    let alerts = field.and_then(|(_, bytes)| LogAlerts::from_bytes(bytes.clone(), 0).ok()).unwrap_or_default();
    alerts.alerts.iter().map(|alert| finding(broker, alert)).collect()
}

/// The broker's own description, which some alerts have in a tagged field.
fn text(alert: &Alert) -> String {
    let field = alert.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == LOG_ALERTS_TAG);
    field.map(|(_, bytes)| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default()
}

fn finding(id: NodeId, alert: &Alert) -> Finding {
    let mut paths: Vec<String> = alert.partitions.iter().map(|it| it.path.to_string()).collect();
    let unnamed = usize::try_from(alert.count).unwrap_or(0).saturating_sub(paths.len());
    paths.extend((unnamed > 0).then(|| format!("{unnamed} not listed")));
    let (paths, other) = (some_of(&paths), alert.broker_id);
    let recover =
        format!("read the copies with `vltava log dump`, produce what is needed again, and delete them: {paths}");
    let finding = match alert.kind.as_str() {
        "truncated-committed" => {
            Finding::error("truncated-committed", format!("broker {id} truncated committed records"))
                .cause("a leader did not have them, as after an unclean election")
                .remedy(recover)
        }
        "truncated-unconfirmed" => Finding::warning(
            "truncated-unconfirmed",
            format!("broker {id} truncated records that may have been committed"),
        )
        .cause("they followed a torn or corrupt batch at the start, or Apache Kafka or an earlier version handled the election")
        .remedy(recover),
        "truncated-after-outage" => {
            Finding::error("truncated-after-outage", format!("broker {id} truncated records that may have been acknowledged"))
                .cause("the leader lacked them, and was elected without this log; its disk may hold an older state")
                .remedy(recover)
        }
        "missing-records" => Finding::error("missing-records", format!("logs on broker {id} lack their first records"))
            .cause("files were removed, or a wrong clock expired them; each log is fetched again once its leader's is verified")
            .remedy(format!("if this stays, repair the leader's log; or stop the broker and remove these directories: {paths}")),
        "stray-log" => Finding::warning("stray-log", format!("broker {id} has set logs aside"))
            .cause("they were corrupt or outdated and are fetched again, or their topic is unknown")
            .remedy(format!("check them with `vltava log dump`, and delete them when the ISR is complete: {paths}")),
        "corrupt-log" => Finding::error("corrupt-log", format!("broker {id} has corrupt logs"))
            .cause("no other replica has supplied the records yet")
            .remedy(format!(
                "start all replicas; if this stays, run `vltava log verify` and restore a backup: {paths}"
            )),
        "compaction-waits" => Finding::warning("compaction-waits", format!("compacted logs grow on broker {id}"))
            .cause(format!("expired tombstones and transaction markers stay until broker {other} has them"))
            .remedy(format!("start broker {other}, make it reachable, or reassign its replicas")),
        "producers-rejected" => {
            Finding::warning("producers-rejected", format!("broker {id} rejects new producers of {paths}"))
                .cause("too many producer ids have used up the topic's part of vltava.producer.memory.bytes")
                .remedy(
                    "make the applications reuse their producers; idle ones expire after an hour, or sooner after \
                     `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are \
                     needed, raise vltava.memory.bytes",
                )
        }
        "producers-evicted" => {
            Finding::warning("producers-evicted", format!("broker {id} evicts idle producers of {paths}"))
                .cause(
                    "a partition has reached vltava.max.producers.per.partition; a retry of an evicted producer can \
                     be written twice",
                )
                .remedy("make the applications reuse their producers, or raise that key and vltava.memory.bytes")
        }
        "store-failing" => Finding::error("store-failing", format!("broker {id} cannot use the object store"))
            .cause(text(alert))
            .remedy("correct this before the disks fill; `vltava store check` with that node's file tests the store"),
        kind => Finding::warning("log-alert", format!("broker {id} reports {kind}"))
            .cause("this version does not know the alert")
            .remedy("read the broker's log"),
    };
    let mut partitions: Vec<_> =
        alert.partitions.iter().map(|it| TopicPartition::new(it.topic.as_str(), it.partition_index)).collect();
    partitions.sort_unstable();
    partitions.dedup();
    Finding { partitions, ..finding.nodes([if other < 0 { id } else { other }]) }
}
