//! Verifies a user's credentials with a broker: at the login, and again throughout the session.
//!
//! A broker does not close the connections of a deleted user, so only a new connection shows the change.

use std::time::Duration;

use vltava_client::raw::RawDialer;
use vltava_client::{Admin, AdminConfig, ClientConfig, ConnectFailure, DescribeActivityRequest};

use super::Error;

const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(8);
/// A session ends if no broker has accepted its credentials for this long.
const MAX_UNVERIFIED: Duration = Duration::from_secs(28);

/// Checks the credentials of a session, which are in `client`, at each interval. Returns the reason once they are no
/// longer known to be valid.
pub(super) async fn until_invalid(client: &ClientConfig) -> &'static str {
    loop {
        // A check that reaches no broker decides nothing, and is repeated until `MAX_UNVERIFIED` has passed.
        let verdict = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if let Ok(verdict) = is_accepted(client).await {
                    return verdict;
                }
            }
        };
        match tokio::time::timeout(MAX_UNVERIFIED, verdict).await {
            Ok(true) => {}
            Ok(false) => return "the cluster rejects the credentials",
            Err(_) => return "no broker could verify the credentials",
        }
    }
}

/// The principal that the brokers derive from a token. Apache Kafka does not report it.
/// `None` if no broker supports the request. It is an error if none has reported it and one has failed otherwise.
pub(super) async fn principal(client: &ClientConfig) -> Result<Option<String>, Error> {
    let admin = Admin::new(AdminConfig::new(client.clone()))?.within(BROKER_TIMEOUT);
    let mut request = DescribeActivityRequest::default();
    request.set_wants_principal(true);
    let mut failure = None;
    for node in admin.nodes().await? {
        match crate::topics::only(admin.describe_activity(&[node.id], &request).await) {
            Ok(ref response) if let Some(name) = response.principal() => {
                return Ok(Some(name.to_owned()));
            }
            Err(error) if error.code() != Some(types::ErrorCode::UnsupportedVersion) => failure = Some(error),
            _ => {}
        }
    }
    failure.map_or(Ok(None), |error| Err(Error::unavailable(format!("No broker has reported the principal: {error}"))))
}

/// Whether a broker accepts the credentials on a new connection. An error means that none could be asked.
pub(super) async fn is_accepted(client: &ClientConfig) -> Result<bool, Error> {
    let dialer = RawDialer::for_brokers(client.clone(), "vltava-console");
    match http_server::access::log_in(&dialer, &client.bootstrap_servers).await {
        Ok(_) => return Ok(true),
        Err(error) if matches!(error.reason, ConnectFailure::Authentication(_)) => return Ok(false),
        Err(error) => tracing::warn!(%error, "the console cannot verify a login"),
    }
    Err(Error::unavailable(
        "The console cannot reach a broker to verify the credentials. The node's log has the cause. If it is an \
         unknown certificate, set vltava.console.ssl.truststore.location and vltava.console.ssl.truststore.type.",
    ))
}
