//! DescribeActivity, an API that only Vltava has: a broker's rates, clients, denials, elections and rebalances.

use tokio::time::Instant;
use types::NodeId;
use wire::{DescribeActivityRequest, DescribeActivityResponse};

use super::collect::CollectMap;
use super::unknowns::Part;
use super::{Admin, AdminError, Each};
use crate::cluster::{Purpose, error_of};
use crate::join_all::{Boxed, join_all};

impl Admin {
    /// Sends the request to each of these brokers at the same time.
    ///
    /// Each broker gets one attempt, so the call does not keep retrying a broker that is down. With Apache Kafka, the
    /// call fails with UNSUPPORTED_VERSION.
    pub async fn describe_activity(
        &self,
        brokers: &[NodeId],
        request: &DescribeActivityRequest,
    ) -> Each<NodeId, DescribeActivityResponse> {
        self.describe_activity_boxed(brokers, request).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn describe_activity_boxed<'a>(
        &'a self,
        brokers: &'a [NodeId],
        request: &'a DescribeActivityRequest,
    ) -> Boxed<'a, Each<NodeId, DescribeActivityResponse>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.timeout();
            let attempts = brokers.iter().map(|&id| -> Boxed<'_, Result<DescribeActivityResponse, AdminError>> {
                Box::pin(self.activity_of(id, request, deadline))
            });
            let responses = join_all(attempts.collect()).await;
            for (id, response) in brokers.iter().zip(&responses) {
                if let Err(error) = response {
                    // A client that tracks gaps in its results notes which section of which broker could not be read.
                    self.record(part_of(request), Some(&format!("broker {id}")), error);
                }
            }
            brokers.iter().copied().zip(responses).collect_map()
        })
    }

    /// Sends the request to one broker, without retrying it.
    async fn activity_of(
        &self,
        id: NodeId,
        request: &DescribeActivityRequest,
        deadline: Instant,
    ) -> Result<DescribeActivityResponse, AdminError> {
        let cluster = self.cluster();
        // The broker lookup reads the cached metadata, so this only waits until there is some.
        cluster.known_metadata(deadline).await?;
        // `Purpose::Data` selects the ordinary connection, which no long-running request blocks.
        if cluster.broker(id, Purpose::Data).is_err() {
            // The broker may have joined since the last Metadata response.
            cluster.fresh_metadata(deadline).await?;
        }

        let broker = cluster.broker(id, Purpose::Data)?;
        let connection = cluster.connect(&broker, deadline).await?;
        let no_version_limit = i16::MAX;
        let version = connection.version::<DescribeActivityRequest>(no_version_limit)?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let response = connection.request_version(version, request, timeout).await?;
        match error_of(response.error_code, response.error_message.as_ref()) {
            Some((code, message)) => Err(AdminError::Refused { code, message }),
            None => Ok(response),
        }
    }
}

/// The main section that a request asks for, which names the request in the report of a failure.
fn part_of(request: &DescribeActivityRequest) -> Part {
    let sections = [
        (request.include_status, "the status"),
        (request.include_groups, "the groups"),
        (request.include_topics, "the sizes and rates"),
        (request.has_mirror_request(), "the mirrors"),
        (request.conditions_filter().is_some(), "the conditions"),
    ];
    let section = sections.into_iter().find(|(is_requested, _)| *is_requested);
    // `described` marks a part that needs the ACL operation Describe.
    Part::described(section.map_or("the activity", |(_, noun)| noun))
}
