//! Closes a user's connections on all brokers.

use types::{ErrorCode, NodeId};
use vltava_client::{Admin, AdminError};
use wire::DescribeActivityRequest;

use crate::passwords::{self, Stored};

/// What the brokers have done.
#[derive(Debug, Default)]
pub struct Disconnected {
    /// The connections that they have closed.
    pub closed: u64,
    /// Why other connections are or may be still open, each as a sentence with the remedy.
    pub remaining: Vec<String>,
}

/// Closes the connections of `User:name`, whose SCRAM credentials must be deleted. It needs Alter on the cluster.
pub async fn user(admin: &Admin, name: &str) -> Result<Disconnected, AdminError> {
    close(admin, name, DescribeActivityRequest::default()).await
}

/// The same for a user whose only password is this new one. `credentials` are from [`passwords::wait_for`].
pub async fn user_with_new_password(
    admin: &Admin,
    name: &str,
    password: &str,
    credentials: &[Stored],
) -> Result<Disconnected, AdminError> {
    let mut request = DescribeActivityRequest::default();
    // The query identifies the new credentials. A broker closes the connections only once the user has no others there,
    // because a client with the old password could otherwise authenticate again.
    request.set_password_query(&passwords::query(name, password, credentials));
    close(admin, name, request).await
}

/// Asks each unfenced broker to close the user's connections. Only a failure to list the brokers or a missing
/// permission is an error. Any other problem becomes a sentence in `remaining`.
async fn close(admin: &Admin, name: &str, mut request: DescribeActivityRequest) -> Result<Disconnected, AdminError> {
    // `true` also lists the fenced brokers. Brokers before Kafka 4.0 reject that, and are asked for the others only.
    let cluster = match admin.describe_cluster(true).await {
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => admin.describe_cluster(false).await?,
        described => described?,
    };
    let mut result = Disconnected::default();
    for fenced in cluster.nodes.iter().filter(|node| node.is_fenced) {
        let id = fenced.node.id;
        result.remaining.push(format!("broker {id} is fenced; unless it is stopped, disconnect again when it is back"));
    }

    let brokers: Vec<NodeId> = cluster.nodes.iter().filter(|node| !node.is_fenced).map(|node| node.node.id).collect();
    // DescribeActivity is Vltava's own API, so Apache Kafka rejects it. With this field, it closes the principal's
    // connections instead of describing them.
    request.set_disconnect(format!("User:{name}"));

    let cannot = "which cannot close them; remove the user's ACLs, or restart that broker";
    for (id, response) in admin.describe_activity(&brokers, &request).await {
        let problem = match response {
            Ok(response) => {
                let closed = response.closed_connections();
                let closed: Option<u64> = closed.and_then(|number| number.parse().ok());
                result.closed += closed.unwrap_or(0);
                // A broker that does not know the `disconnect` field ignores it, and reports no `closed` count.
                // One that knows it spares the connections from other nodes, and counts them in `client_count`.
                match (closed, response.client_count) {
                    (None, _) => format!("runs an earlier version of Vltava, {cannot}"),
                    (_, 0) => continue,
                    (_, kept) => format!(
                        "keeps {kept} that come from nodes of the cluster; these nodes cannot reconnect until they have \
                         valid credentials, so create the user again, or give them another one"
                    ),
                }
            }
            Err(error) => match error.code() {
                Some(ErrorCode::ClusterAuthorizationFailed) => return Err(error),
                Some(ErrorCode::UnsupportedVersion) => format!("runs Apache Kafka, {cannot}"),
                _ => format!("did not close them ({error}); disconnect again"),
            },
        };
        result.remaining.push(format!("broker {id} {problem}"));
    }
    Ok(result)
}
