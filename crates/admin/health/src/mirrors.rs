//! Requests about mirrors, and the findings about them. Apache Kafka has no mirrors.
//!
//! A mirror copies topics from another cluster. Its *switch* ends the copy, and makes the topics writable here. A
//! *condition* is a problem that a broker raises about itself.

use conditions::{Active, Listing};
use types::{ErrorCode, NodeId};
use vltava_client::{Admin, AdminError};
use wire::mirror_response::Topic;
use wire::{DescribeActivityRequest, MirrorRequest, MirrorResponse};

use crate::finding::{Finding, some_of};

pub use wire::mirror_response::Mirror;

/// A longer lag is a warning.
const MAX_LAG_MS: i64 = 60_000;

/// The state of a mirror or of one of its topics, as a broker reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// The mirror copies its topics.
    Active,
    /// An operator has paused the mirror.
    Paused,
    /// An existing topic is being truncated to the records that the source has too.
    Rewinding,
    /// The topic is being copied.
    Mirroring,
    /// The copy of the topic makes no progress, but can continue without an operator.
    Stalled,
    /// The copy of the topic cannot continue without an operator.
    Failed,
    /// The topic is being switched.
    Stopping,
    /// The topic, or each topic of the mirror, is switched and accepts writes.
    Stopped,
    /// A state of a later version.
    Unknown,
}

impl State {
    /// The state with this name in a response.
    pub fn named(name: &str) -> State {
        match name {
            "active" => State::Active,
            "paused" => State::Paused,
            "rewinding" => State::Rewinding,
            "mirroring" => State::Mirroring,
            "stalled" => State::Stalled,
            "failed" => State::Failed,
            "stopping" => State::Stopping,
            "stopped" => State::Stopped,
            _ => State::Unknown,
        }
    }
}

/// Sends a request to the first broker that responds.
pub async fn request(admin: &Admin, request: &MirrorRequest) -> Result<MirrorResponse, AdminError> {
    let include_fenced = false;
    let brokers: Vec<NodeId> =
        admin.describe_cluster(include_fenced).await?.nodes.iter().map(|node| node.node.id).collect();
    request_from(admin, &brokers, request).await
}

/// Describes all mirrors.
pub async fn describe(admin: &Admin) -> Result<Vec<Mirror>, AdminError> {
    Ok(request(admin, &describe_all()).await?.mirrors)
}

fn describe_all() -> MirrorRequest {
    MirrorRequest { action: "describe".into(), ..Default::default() }
}

/// Tries the brokers in order, until one responds or shows that the cluster has no mirrors. An error code in its
/// response is returned as an error.
async fn request_from(
    admin: &Admin,
    brokers: &[NodeId],
    request: &MirrorRequest,
) -> Result<MirrorResponse, AdminError> {
    let refused = |code, message: &str| AdminError::Refused { code, message: Some(message.to_owned()) };
    let unsupported = || {
        refused(
            ErrorCode::UnsupportedVersion,
            "this cluster has no mirrors: connect to the Vltava cluster that gets the copy",
        )
    };
    // The request travels in a field of DescribeActivity, which a broker without mirrors rejects or ignores.
    let mut carrier = DescribeActivityRequest::default();
    carrier.set_mirror_request(request);
    let mut last = AdminError::Unanswered("describe_mirrors");
    for id in brokers {
        match admin.describe_activity(&[*id], &carrier).await.remove(id) {
            Some(Ok(response)) => {
                let response = response.mirror_response().map_err(|_| unsupported())?;
                let code = ErrorCode::from_code(response.error_code);
                // `is_none` tests for the error code NONE.
                return if code.is_none() { Ok(response) } else { Err(refused(code, &response.error_message)) };
            }
            Some(Err(error)) if error.code() == Some(ErrorCode::UnsupportedVersion) => return Err(unsupported()),
            Some(Err(error)) => last = error,
            None => {}
        }
    }
    Err(last)
}

/// The findings that brokers of version 0.1.0 do not raise as conditions. `raised` has those of the later brokers.
/// Other checks report brokers that do not respond.
pub(crate) async fn read(admin: &Admin, brokers: &[NodeId], raised: &[Finding]) -> Vec<Finding> {
    let mirrors = request_from(admin, brokers, &describe_all()).await.unwrap_or_default().mirrors;
    mirrors.iter().flat_map(|mirror| not_raised(mirror, raised)).collect()
}

/// What is wrong with a mirror, given the conditions of the whole cluster.
pub fn findings_with(mirror: &Mirror, conditions: &[Active]) -> Vec<Finding> {
    let conditions = conditions.iter().filter(|condition| is_about(condition, mirror)).cloned().collect();
    let mut found = crate::conditions::findings(Listing { conditions, ..Listing::default() });
    found.extend(not_raised(mirror, &found));
    found
}

fn is_about(condition: &Active, mirror: &Mirror) -> bool {
    condition.subject.mirror.as_deref() == Some(mirror.name.as_str())
}

/// The findings from the mirror's description that no condition in `raised` covers by its name or its cause. There are
/// none if the broker raises the mirror's conditions itself.
fn not_raised(mirror: &Mirror, raised: &[Finding]) -> Vec<Finding> {
    if mirror.raises_conditions() {
        return Vec::new();
    }
    let raised: Vec<&Active> =
        raised.iter().flat_map(|listing| &listing.conditions).filter(|active| is_about(active, mirror)).collect();
    let is_raised =
        |found: &Finding| raised.iter().any(|active| active.name == found.check || found.cause.contains(&active.cause));
    findings(mirror).into_iter().filter(|found| !is_raised(found)).collect()
}

/// What is wrong with a mirror, judged only by its description.
/// The findings are failed topics, stalled topics, lag, a pause, records left at the source, and a problem of the whole
/// mirror, each at most once.
pub fn findings(mirror: &Mirror) -> Vec<Finding> {
    let name = &mirror.name;
    // This lists the first few topics that pass `test`, with the error of the first. It is `None` if none passes.
    let select = |test: fn(&Topic) -> bool| {
        let topics: Vec<&Topic> = mirror.topics.iter().filter(|topic| test(topic)).collect();
        let names: Vec<_> = topics.iter().map(|topic| &topic.name).collect();
        Some((some_of(&names), topics.first()?.error.to_string()))
    };
    let retry = format!("correct the cause, then run `vltava mirrors resume {name}`");

    let failed = select(|topic| State::named(&topic.state) == State::Failed).map(|(topics, error)| {
        Finding::error("mirror-failed", format!("mirror {name} has stopped copying {topics}"))
            .cause(error)
            .remedy(&retry)
    });

    let stalled = select(|topic| State::named(&topic.state) == State::Stalled).map(|(topics, error)| {
        Finding::warning("mirror-stalled", format!("mirror {name} cannot copy {topics}"))
            .cause(error)
            .remedy(format!("the mirror keeps trying; if the source is gone, run `vltava mirrors failover {name}`"))
    });

    let behind = select(|topic| State::named(&topic.state) == State::Mirroring && topic.lag_ms > MAX_LAG_MS).map(
        |(topics, _)| {
            Finding::warning("mirror-lag", format!("mirror {name} is more than a minute behind in {topics}"))
                .cause("it is catching up, or copies more slowly than the source grows")
                .remedy("check the mirror's bytes.per.second, its quota at the source, and the network")
        },
    );

    // A pause is a warning, because the source's retention can delete records that are not copied yet.
    let paused = (State::named(&mirror.state) == State::Paused).then(|| {
        Finding::warning("mirror-paused", format!("mirror {name} is paused"))
            .cause("an operator has paused it, and the source's retention continues")
            .remedy(format!("run `vltava mirrors resume {name}`"))
    });

    // A stopped topic is switched, so the mirror never copies the records in its lag. A failover is a switch that does
    // not wait for them.
    let left =
        select(|topic| State::named(&topic.state) == State::Stopped && topic.lag_records > 0).map(|(topics, _)| {
            Finding::warning(
                "mirror-left-behind",
                format!("the source of mirror {name} has records of {topics} that are not here"),
            )
            .cause("they were not copied before a failover, or producers still write to the source")
            .remedy(format!("stop those producers, recover the records, then run `vltava mirrors delete {name}`"))
        });

    // `problems` belong to the mirror as a whole. Only the first is reported, and not if the finding about stalled
    // topics already has it in its cause.
    let problem = mirror
        .problems
        .first()
        .filter(|problem| stalled.as_ref().is_none_or(|known| !known.cause.contains(problem.as_str())));
    let problem = problem.map(|cause| {
        Finding::warning("mirror-sync", format!("mirror {name} cannot follow its source completely"))
            .cause(cause.as_str())
            .remedy(&retry)
    });

    [failed, stalled, behind, paused, left, problem].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use conditions::table::mirrors::MIRROR_PAUSED;

    use super::*;

    #[test]
    fn each_finding_appears_once_with_earlier_later_and_mixed_brokers() {
        let topics = vec![Topic { name: "t".into(), state: "failed".into(), ..Topic::default() }];
        let mut mirror = Mirror { name: "dr".into(), state: "paused".into(), topics, ..Mirror::default() };
        let paused = |name| MIRROR_PAUSED.because("an operator").mirror(name).describe("broker 1", Some(1), 0);
        let checks = |mirror: &Mirror, conditions: &[Active]| -> Vec<(&str, usize)> {
            findings_with(mirror, conditions).iter().map(|it| (it.check, it.conditions.len())).collect()
        };
        assert_eq!(checks(&mirror, &[paused("other")]), [("mirror-failed", 0), ("mirror-paused", 0)]);
        assert_eq!(checks(&mirror, &[paused("dr")]), [("mirror-paused", 1), ("mirror-failed", 0)]);
        mirror.set_raises_conditions(true);
        assert_eq!(checks(&mirror, &[paused("dr")]), [("mirror-paused", 1)]);
    }
}
