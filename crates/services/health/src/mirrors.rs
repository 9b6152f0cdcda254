//! Requests about mirrors, and the findings about them. Apache Kafka has no mirrors.

use types::{ErrorCode, NodeId};
use vltava_client::{Admin, AdminError};
use wire::mirror_response::Topic;
use wire::mirrors::Tagged;
use wire::{DescribeActivityRequest, MirrorRequest, MirrorResponse};

use crate::finding::{Finding, some_of};

pub use wire::mirror_response::Mirror;

/// A longer lag is a warning.
const MAX_LAG_MS: i64 = 60_000;

/// Sends a request to the first broker that responds.
pub async fn request(admin: &Admin, request: &MirrorRequest) -> Result<MirrorResponse, AdminError> {
    let brokers: Vec<NodeId> = admin.describe_cluster(false).await?.nodes.iter().map(|it| it.node.id).collect();
    request_from(admin, &brokers, request).await
}

/// Describes all mirrors.
pub async fn describe(admin: &Admin) -> Result<Vec<Mirror>, AdminError> {
    Ok(request(admin, &describe_all()).await?.mirrors)
}

fn describe_all() -> MirrorRequest {
    MirrorRequest { action: "describe".into(), ..Default::default() }
}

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
    let request = DescribeActivityRequest { unknown_tags: request.to_tags(), ..Default::default() };
    let mut last = AdminError::Unanswered("describe_mirrors");
    for id in brokers {
        match admin.describe_activity(&[*id], &request).await.remove(id) {
            Some(Ok(response)) => {
                let response = MirrorResponse::from_tags(&response.unknown_tags).map_err(|_| unsupported())?;
                let code = ErrorCode::from_code(response.error_code);
                return if code.is_none() { Ok(response) } else { Err(refused(code, &response.error_message)) };
            }
            Some(Err(error)) if error.code() == Some(ErrorCode::UnsupportedVersion) => return Err(unsupported()),
            Some(Err(error)) => last = error,
            None => {}
        }
    }
    Err(last)
}

/// Other checks report brokers that do not respond.
pub(crate) async fn read(admin: &Admin, brokers: &[NodeId]) -> Vec<Finding> {
    request_from(admin, brokers, &describe_all()).await.unwrap_or_default().mirrors.iter().flat_map(findings).collect()
}

/// What is wrong with a mirror.
pub fn findings(mirror: &Mirror) -> Vec<Finding> {
    let name = &mirror.name;
    let select = |test: fn(&Topic) -> bool| {
        let topics: Vec<&Topic> = mirror.topics.iter().filter(|it| test(it)).collect();
        let names: Vec<_> = topics.iter().map(|it| &it.name).collect();
        Some((some_of(&names), topics.first()?.error.to_string()))
    };
    let details = format!("`vltava mirrors describe {name}` has the details");
    let failed = select(|it| it.state == "failed").map(|(topics, error)| {
        Finding::error("mirror-failed", format!("mirror {name} has stopped copying {topics}"))
            .cause(error)
            .remedy(&details)
    });
    let stalled = select(|it| it.state == "stalled").map(|(topics, error)| {
        Finding::warning("mirror-stalled", format!("mirror {name} cannot copy {topics}"))
            .cause(error)
            .remedy(format!("the mirror keeps trying; if the source is gone, run `vltava mirrors failover {name}`"))
    });
    let behind = select(|it| it.state == "mirroring" && it.lag_ms > MAX_LAG_MS).map(|(topics, _)| {
        Finding::warning("mirror-lag", format!("mirror {name} is more than a minute behind in {topics}"))
            .cause("it is catching up, or copies more slowly than the source grows")
            .remedy("check the mirror's bytes.per.second, its quota at the source, and the network")
    });
    let paused = (mirror.state == "paused").then(|| {
        Finding::warning("mirror-paused", format!("mirror {name} is paused"))
            .cause("an operator has paused it, and the source's retention continues")
            .remedy(format!("run `vltava mirrors resume {name}`"))
    });
    let left = select(|it| it.state == "stopped" && it.lag_records > 0).map(|(topics, _)| {
        Finding::warning(
            "mirror-left-behind",
            format!("the source of mirror {name} has records of {topics} that are not here"),
        )
        .cause("they were not copied before a failover, or producers still write to the source")
        .remedy(format!("stop those producers, recover the records, then run `vltava mirrors delete {name}`"))
    });
    let problem =
        mirror.problems.first().filter(|it| stalled.as_ref().is_none_or(|known| !known.cause.contains(it.as_str())));
    let problem = problem.map(|cause| {
        Finding::warning("mirror-sync", format!("mirror {name} cannot follow its source completely"))
            .cause(cause.as_str())
            .remedy(&details)
    });
    [failed, stalled, behind, paused, left, problem].into_iter().flatten().collect()
}
