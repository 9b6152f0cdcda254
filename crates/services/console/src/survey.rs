//! Sends one DescribeActivity request to every broker, and reports the brokers that do not respond.

use vltava_client::{
    AdminError, ClusterDescription, DescribeActivityRequest, DescribeActivityResponse, Each, ErrorCode,
};

use crate::frame::{Context, Error};

/// The brokers of the cluster and their responses.
pub(crate) struct Survey {
    pub(crate) cluster: ClusterDescription,
    /// Fenced brokers have no entry.
    pub(crate) results: Each<i32, DescribeActivityResponse>,
}

impl Survey {
    /// Sends the request to every unfenced broker. Fails only if the brokers cannot be listed.
    pub(crate) async fn take(context: &Context, request: &DescribeActivityRequest) -> Result<Survey, Error> {
        let admin = context.admin();
        let include_fenced = true;
        let cluster = match admin.describe_cluster(include_fenced).await {
            // Apache Kafka before 4.0 does not list fenced brokers, so the request is repeated without them.
            Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => admin.describe_cluster(false).await?,
            described => described?,
        };
        let unfenced: Vec<i32> = cluster.nodes.iter().filter(|node| !node.is_fenced).map(|node| node.node.id).collect();
        Ok(Survey { results: admin.describe_activity(&unfenced, request).await, cluster })
    }

    /// Like `take`, for a page that has nothing to show without a response: it fails if no broker responds. Otherwise
    /// the page gets a notice that `what` is missing for each broker without a response.
    pub(crate) async fn require(
        context: &Context,
        request: &DescribeActivityRequest,
        what: &str,
    ) -> Result<Survey, Error> {
        let survey = Survey::take(context, request).await?.or_fail()?;
        survey.report_missing(context, what);
        Ok(survey)
    }

    /// Fails if no broker has responded.
    pub(crate) fn or_fail(self) -> Result<Survey, Error> {
        match self.total_failure() {
            Some(error) if is_unsupported(error) => Err(Error::not_found(NOT_VLTAVA)),
            Some(error) => Err(error.clone().into()),
            None => Ok(self),
        }
    }

    pub(crate) fn responses(&self) -> impl Iterator<Item = (i32, &DescribeActivityResponse)> {
        self.results.iter().filter_map(|(id, result)| Some((*id, result.as_ref().ok()?)))
    }

    /// The error if no broker has responded. A rejection explains more than a broker that is down.
    pub(crate) fn total_failure(&self) -> Option<&AdminError> {
        let errors = self.results.values().filter_map(|result| result.as_ref().err());
        errors.min_by_key(|error| !is_rejection(error)).filter(|_| self.responses().next().is_none())
    }

    /// Adds a sentence to the page's notice about missing information for each broker without a response. `what` is a
    /// plural, such as "clients".
    pub(crate) fn report_missing(&self, context: &Context, what: &str) {
        for id in self.cluster.nodes.iter().map(|node| node.node.id) {
            match self.results.get(&id) {
                Some(Ok(_)) => {}
                Some(Err(error)) if is_unsupported(error) => {
                    context.missing(format!("The {what} of broker {id}: it runs Apache Kafka, which reports none."));
                }
                Some(Err(error)) => context.missing(format!("The {what} of broker {id}: {error}")),
                // A fenced broker got no request.
                None => context.missing(format!("The {what} of broker {id}: the broker is down.")),
            }
        }
    }
}

pub(crate) const NOT_VLTAVA: &str = "The brokers do not support DescribeActivity, so they cannot report this.";

pub(crate) fn is_unsupported(error: &AdminError) -> bool {
    error.code() == Some(ErrorCode::UnsupportedVersion)
}

/// Whether the broker runs, and has rejected the request or does not support it.
pub(crate) fn is_rejection(error: &AdminError) -> bool {
    matches!(error, AdminError::Refused { .. }) || is_unsupported(error)
}
