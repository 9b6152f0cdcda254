//! Keeps a service with an identity from being a super user, whose rights any missed check would lend to a caller.
//! A service, such as the REST proxy, has an identity if it logs in to the brokers with a certificate of its own.
//!
//! A node compares the certificates with its own `super.users`. A separate process queries the cluster for its
//! permissions, because Apache Kafka hides that key.

use std::path::Path;
use std::time::Duration;

use runtime::Disk;
use security::{Operation, Principal};
use tls::{MappingRules, store};
use vltava_client::raw::RawDialer;
use vltava_client::{AclFilter, Admin, AdminConfig, ClientConfig, ErrorCode};
use wire::DescribeClusterRequest;

use super::{Expansion, HostNode, MAPPING_KEY};
use crate::access::login::{Failure, call, log_in};
use crate::{ConfigError, Properties};

/// The name of the file with a node's own key and certificate.
pub(super) const NODE_FILE: &str = "node.pem";
const SOFTWARE_NAME: &str = "vltava-access";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a service must not start now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrivilegeError {
    /// One of its certificates has a super user's rights.
    #[error(
        "{0} has the rights of a super user, which a service must not lend to its callers: remove its principal from \
         `super.users`, and grant it only its role with `vltava acls add --service`"
    )]
    SuperUser(String),
    /// The cluster has not reported the permissions. A later attempt may succeed.
    #[error("cannot find out whether {0} belongs to a super user: {1}")]
    Unknown(String, String),
}

/// Rejects the key stores of nodes and of other super users. That includes those for HTTPS, whose certificate a service
/// presents when it forwards a request.
///
/// `given` are the service's own keys, and `added` those that it inherits. `node` is the node that the service runs in.
/// A separate process has none and does not know `super.users`, so only the file's name is checked there.
pub(super) fn check_key_stores(
    given: &Properties,
    added: &Properties,
    node: Option<HostNode<'_>>,
) -> Result<(), ConfigError> {
    for (key, file) in given.iter().chain(added).filter(|(key, _)| key.ends_with("ssl.keystore.location")) {
        let file = file.trim();
        if Path::new(file).ends_with(NODE_FILE) {
            return Err(ConfigError(format!(
                "`{key}` names {file}, but a service with an identity never loads a node's certificate: remove its \
                 `ssl.*` keys, or name another file"
            )));
        }
        if let Some(principal) = node.and_then(|node| super_user_of(file, node)) {
            return Err(ConfigError(PrivilegeError::SuperUser(format!("{file} ({principal})")).to_string()));
        }
    }
    Ok(())
}

/// The principal of a PEM file if it is a super user. An unusable file gives `None`, because it is reported where its
/// key is used.
fn super_user_of(file: &str, node: HostNode<'_>) -> Option<Principal> {
    let bytes = Disk::os().read_bounded(Path::new(file), store::MAX_STORE_BYTES).ok()?;
    // One file has both the key and the chain, and no password.
    let identity = store::identity_of_pem(&bytes, &bytes, None).ok()?;
    let subject = tls::subject(identity.chain.first()?)?;
    // The rules are those of the node's listener `SERVICES`.
    let rules = MappingRules::parse(&node.services_value(MAPPING_KEY)).ok()?;
    let principal = Principal::user(&rules.apply(&subject)?);

    let mut super_users = node.settings.get_str("super.users").split(';');
    let is_listed = super_users.any(|name| Principal::parse(name.trim()).is_ok_and(|user| user == principal));
    is_listed.then_some(principal)
}

impl Expansion {
    /// Queries the cluster for the permissions of each certificate with which the service connects.
    pub async fn check_privileges(&self) -> Result<(), PrivilegeError> {
        // Each login has the client keys for one of these certificates.
        for keys in &self.logins {
            let file = keys.get("ssl.keystore.location").cloned().unwrap_or_default();
            match Box::pin(is_super_user(keys)).await {
                Ok(false) => {}
                Ok(true) => return Err(PrivilegeError::SuperUser(file)),
                Err(cause) => return Err(PrivilegeError::Unknown(file, cause)),
            }
        }
        Ok(())
    }
}

/// Whether the client with these keys has a super user's rights on a cluster with an authorizer. The error is why that
/// is unknown.
async fn is_super_user(keys: &Properties) -> Result<bool, String> {
    let (config, _) = AdminConfig::from_properties(keys).map_err(|error| error.to_string())?;
    let allowed = cluster_operations(&config.client).await?;
    // No role has ClusterAction, and with Alter a principal can grant itself everything else. So a principal with both
    // counts as a super user.
    if ![Operation::ClusterAction, Operation::Alter].iter().all(|operation| allowed & (1 << operation.code()) != 0) {
        return Ok(false);
    }

    // Without an authorizer, every caller has these rights itself.
    let admin = Admin::new(config).map_err(|error| error.to_string())?.within(REQUEST_TIMEOUT);
    // The request only serves to find out whether the cluster has an authorizer.
    match admin.describe_acls(&AclFilter::default()).await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(false),
        Err(error) => Err(error.to_string()),
    }
}

/// The operations that a client may perform on the cluster, with one bit for each code.
async fn cluster_operations(client: &ClientConfig) -> Result<i32, String> {
    let dialer = RawDialer::for_brokers(client.clone(), SOFTWARE_NAME);
    let mut connection = log_in(&dialer, &client.bootstrap_servers).await.map_err(|error| error.to_string())?;
    let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let version = 0;
    let response = match tokio::time::timeout(REQUEST_TIMEOUT, call(&mut *connection.stream, version, &request)).await {
        Ok(Ok(response)) => response,
        Ok(Err(Failure::Unavailable(cause))) => return Err(cause),
        Ok(Err(Failure::Rejected)) | Err(_) => return Err("DescribeCluster got no response".to_owned()),
    };
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response.cluster_authorized_operations),
        code => Err(format!("DescribeCluster failed with {}", code.name())),
    }
}
