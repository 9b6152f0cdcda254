//! Stops a service that would lend its permissions by accident: it is open to the network, in a cluster that is not.
//!
//! A node's first listener may be an open one that only other nodes can reach, often with a super user's permissions. A
//! service that connects there would pass those on to anyone.
//!
//! The accidental listener is one on which anyone on the network acts with the service's permissions, although no key
//! says that this is meant. It is a problem only if the cluster has a restriction: authentication or ACLs.

use std::time::Duration;

use config::Settings;
use http_server::access::{HttpSettings, Service};
use terminal::exit::Failure;
use vltava_client::{Admin, AdminConfig, AdminError, ConfigResource, DescribeConfigs, ErrorCode};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after the cluster has not responded.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// An open cluster may be secured while the service runs.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The keys of a service have a prefix only in a node.
pub(crate) const NO_PREFIX: &str = "";
const HAS_ACLS: &str = "the cluster has ACLs";

/// How a broker with these settings restricts its clients, if it does.
/// `value` looks up a key in the broker's settings.
fn restriction<'a>(value: &dyn Fn(&str) -> Option<&'a str>) -> Option<String> {
    let acls = value("authorizer.class.name").filter(|class| !class.trim().is_empty()).map(|_| HAS_ACLS.to_owned());
    authenticating_listener(value).map(|name| format!("the listener {name} authenticates its clients")).or(acls)
}

/// The name of the first listener for clients that authenticates them.
fn authenticating_listener<'a>(value: &dyn Fn(&str) -> Option<&'a str>) -> Option<String> {
    let items = |key| value(key).unwrap_or_default().split(',').map(|item| item.trim().to_uppercase());
    for listener in items("listeners") {
        let name = listener.split("://").next().unwrap_or_default();
        // The map has entries `NAME:PROTOCOL`. A listener without an entry is named after its protocol.
        let mapped = |entry: String| Some(entry.strip_prefix(name)?.trim_start().strip_prefix(':')?.trim().to_owned());
        let protocol = items("listener.security.protocol.map").find_map(mapped).unwrap_or_else(|| name.to_owned());
        let client_auth = value(&format!("listener.name.{}.ssl.client.auth", name.to_lowercase()));
        let client_auth = client_auth.or_else(|| value("ssl.client.auth")).unwrap_or("none");

        let wants_certificate = protocol == "SSL" && !client_auth.trim().eq_ignore_ascii_case("none");
        if (protocol.starts_with("SASL_") || wants_certificate)
            && !items("controller.listener.names").any(|item| item == name)
        {
            return Some(name.to_owned());
        }
    }
    None
}

/// The problem and its remedies. `prefix` is the start of the service's keys.
/// `None` if the service has no accidental listener.
fn problem(http: &HttpSettings, restriction: &str, prefix: &str) -> Option<String> {
    let url = http.accidental_listener()?.url();
    // The keys of the service's own connection to the cluster start with this, such as `kafkastore.` for the registry.
    let client = http.service().client_prefix();
    // The proxy's servers have no prefix of their own.
    let servers = if http.service() == Service::Proxy { "" } else { client };
    Some(format!(
        "{restriction}, but the {} service would admit anyone at {url}, as User:ANONYMOUS. Point \
         `{prefix}{servers}bootstrap.servers` and `{prefix}{client}security.protocol` at a listener with authentication, \
         listen on localhost, or set `{prefix}http.authentication=none` to accept this",
        http.service().name()
    ))
}

pub(crate) fn prefix_in_node(http: &HttpSettings) -> String {
    format!("vltava.{}.", http.service().name())
}

/// The problem that the settings of the service's own node show.
pub(crate) fn in_node(http: &HttpSettings, node: &Settings) -> Option<String> {
    problem(http, &restriction(&|key| node.explicit(key))?, &prefix_in_node(http))
}

/// The problem that the settings of the cluster's brokers show. `prefix` is the start of the service's keys, for the
/// message. Returns `Ok(None)` if the cluster has no restriction, or, without connecting, if the service has no
/// accidental listener.
pub(crate) async fn in_cluster(http: &HttpSettings, prefix: &str) -> Result<Option<String>, AdminError> {
    if http.accidental_listener().is_none() {
        return Ok(None);
    }

    // The admin client uses the service's own connection settings and credentials.
    let admin = Admin::new(AdminConfig::new(http.cluster().clone()));
    let admin = admin.map_err(|error| AdminError::Invalid(error.to_string()))?.within(REQUEST_TIMEOUT);
    // The first broker that responds decides. If none does, the last error is returned.
    let mut failure = AdminError::Unanswered("describe_configs");
    for node in admin.nodes().await? {
        let described = admin.describe_configs([ConfigResource::broker(node.id)], DescribeConfigs::default()).await;
        let found = match described.into_values().next() {
            Some(Ok(entries)) => restriction(&|key| entries.iter().find(|entry| entry.name == key)?.value.as_deref()),
            // Only an authorizer denies this request, so the denial itself shows a restriction.
            Some(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                Some(HAS_ACLS.to_owned())
            }
            Some(Err(error)) => {
                failure = error;
                continue;
            }
            None => continue,
        };
        return Ok(found.and_then(|restriction| problem(http, &restriction, prefix)));
    }
    Err(failure)
}

/// Call this before a service binds its ports. It waits until the cluster has shown that the service may be open.
pub(crate) async fn require_harmless(http: &HttpSettings, prefix: &str) -> Result<(), Failure> {
    let mut has_warned = false;
    loop {
        match in_cluster(http, prefix).await {
            Ok(None) => return Ok(()),
            Ok(Some(problem)) => return Err(Failure::new(problem)),
            Err(error @ AdminError::Invalid(_)) => return Err(error.into()),
            Err(_) if has_warned => {}
            Err(error) => {
                let name = http.service().name();
                terminal::warn(&format!(
                    "cannot check whether the cluster restricts its clients: {error}; the {name} service admits \
                     anyone, so it starts when the cluster responds, or with `{prefix}http.authentication=none`"
                ));
                has_warned = true;
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Completes if the cluster is secured under a running service that is open. The service must then stop.
pub(crate) async fn until_harmful(http: &HttpSettings, prefix: &str) -> Failure {
    while http.accidental_listener().is_some() {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        // A cluster that does not respond serves no caller of the service either.
        if let Ok(Some(problem)) = in_cluster(http, prefix).await {
            return Failure::new(problem);
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authentication_of_clients_and_acls_are_restrictions() {
        for (lines, expected) in [
            ("listeners=PLAINTEXT://:1,SSL://:2", None),
            ("listeners=PLAINTEXT://:1,SASL_SSL://:2", Some("SASL_SSL")),
            ("listeners=a://:1,ab://:2 listener.security.protocol.map=ab:SASL_SSL,a:SSL", Some("listener AB ")),
            ("listeners=SSL://:2 ssl.client.auth=requested", Some("listener SSL ")),
            ("listeners=SSL://:2 ssl.client.auth=required listener.name.ssl.ssl.client.auth=none", None),
            ("listeners=C://:2 listener.security.protocol.map=C:SASL_SSL controller.listener.names=C", None),
            ("listeners=PLAINTEXT://:1 authorizer.class.name=A", Some("ACLs")),
        ] {
            let found = restriction(&|key| lines.split(' ').find_map(|line| line.strip_prefix(key)?.strip_prefix('=')));
            assert_eq!(found.is_some(), expected.is_some(), "{lines}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{lines}");
        }
    }
}
