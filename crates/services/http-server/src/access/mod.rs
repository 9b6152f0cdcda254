//! The HTTP entry point of every service: its listeners, its TLS and its access control. It authenticates callers as
//! the cluster's users, and applies the cluster's ACLs.
//!
//! It reaches the cluster through the client only, so it also works with Apache Kafka. A service calls
//! [`HttpSettings::from_properties`] when it reads its configuration, and then:
//!
//! ```text
//! let server = Server::bind(settings.server.clone()).await?.serve(router, settings.access()?);
//! ```
//!
//! | question | file |
//! |---|---|
//! | Which keys are there, and when must callers authenticate? | `settings.rs` |
//! | Which keys does `vltava.identity.dir` stand for? | `identity/` |
//! | Which access keys of Kafka Connect, Confluent or Strimzi stop a start? | `restrictions.rs` |
//! | How is a password or a token verified? | `login.rs`; remembered in `verifier.rs` |
//! | Which logins does `--check` try? | `check.rs` |
//! | Where do the ACLs come from? | `acls.rs` |
//! | Which caller does the history of changes name? | `origin.rs` |

mod acls;
mod check;
mod identity;
mod login;
mod origin;
mod restrictions;
mod service;
mod settings;
mod verifier;

use std::sync::Arc;

use crate::{Access, Credentials, Grant, HttpError};
use async_trait::async_trait;

pub use check::LoginCheck;
pub use identity::{ConnectorIdentity, Expansion, HostNode, IDENTITY_KEY, Identity, PrivilegeError};
pub use login::log_in;
pub use origin::Origin;
pub use service::Service;
pub use settings::{HttpSettings, is_http_key};

/// [`Access`] backed by a cluster. It has no background task: requests drive all its work.
struct ClusterAccess {
    verifier: verifier::Verifier,
    acls: acls::Acls,
}

#[async_trait]
impl Access for ClusterAccess {
    fn requires_authentication(&self) -> bool {
        true
    }

    /// Verifies a request's credentials. Returns the caller's principal, and an authorizer with the cluster's ACLs.
    async fn authenticate(&self, credentials: Credentials) -> Result<Grant, HttpError> {
        let principal = match credentials {
            Credentials::Anonymous => {
                return Err(HttpError::new(401, "authentication is required: send the credentials of a Kafka user"));
            }
            // The TLS handshake has already verified the certificate.
            Credentials::Certificate(principal) => principal,
            Credentials::Basic { user, password } => self.verifier.password(&user, &password).await?,
            // A broker verifies the token, and reports its principal. If the service has its own
            // `sasl.oauthbearer.sub.claim.name`, that claim replaces the principal's name, and the groups stay. Apache
            // Kafka reports no principal, so there the subject claim is read from the token.
            Credentials::Bearer(token) => match (self.verifier.token(&token).await?, self.acls.own_subject_claim()) {
                (Some(reported), None) => reported,
                (Some(reported), Some(claim)) => {
                    let groups: Vec<&str> = reported.groups().iter().map(security::Principal::name).collect();
                    login::token_principal(&token, claim)?.with_groups(&groups)
                }
                (None, _) => login::token_principal(&token, &self.acls.current().await?.broker.subject_claim)?,
            },
        };
        Ok(Grant { principal, authorizer: Arc::clone(&self.acls.current().await?.authorizer) })
    }
}
