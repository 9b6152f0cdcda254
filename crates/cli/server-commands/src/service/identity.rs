//! The identity of a service's own process, and what `--check` prints about an identity.
//!
//! An identity is the directory of certificates in `vltava.identity.dir`. An `Expansion` holds the keys that a service
//! inherits from it.

use std::time::Duration;

use http_server::Properties;
use http_server::access::{Expansion, Identity, PrivilegeError, Service};
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::{self, Pairs};

use super::attempts::{Attempts, Verdict};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Adds the keys that the service inherits, if it has `vltava.identity.dir`.
pub(super) fn expand(service: Service, pairs: &mut Pairs) -> Result<Expansion, Failure> {
    let given = Properties::from_iter(pairs.iter().cloned());
    let Some(identity) = Identity::of(&given) else { return Ok(Expansion::default()) };
    // The service runs in a process of its own, and not inside a node.
    let no_host_node = None;
    let expansion = identity.expand(service, &given, no_host_node).map_err(Failure::new)?;
    for (key, value) in expansion.keys.iter() {
        pairs::set(pairs, key, value);
    }
    Ok(expansion)
}

/// Waits until the cluster has confirmed that none of the service's certificates is that of a super user.
/// A service, such as the REST proxy, makes requests for its callers with its own permissions, so it must not start as
/// a super user. One that connects with no certificate of the identity passes at once.
pub(super) async fn require_no_super_user(expansion: &Expansion) -> Result<(), Failure> {
    let mut last_error = None;
    loop {
        match expansion.check_privileges().await {
            Ok(()) => return Ok(()),
            Err(error @ PrivilegeError::SuperUser(_)) => return Err(Failure::new(error)),
            // The same error is not printed twice in a row.
            Err(error) if last_error.as_ref() == Some(&error) => {}
            Err(error) => {
                terminal::warn(&format!("{error}; the service starts when the cluster responds"));
                last_error = Some(error);
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// The same check for `--check`.
pub(super) fn add_attempt(attempts: &mut Attempts, expansion: &Expansion) {
    // Only a service that connects with a certificate of the identity has permissions to check.
    if !expansion.has_login() {
        return;
    }
    let expansion = expansion.clone();
    attempts.add("the permissions of the identity".to_owned(), async move {
        match expansion.check_privileges().await {
            Ok(()) => Verdict::Passed,
            // `Unknown` means that the cluster has not reported the permissions, which a later attempt may resolve.
            Err(error) => Verdict::failure(&error, matches!(error, PrivilegeError::Unknown(..))),
        }
    });
}

/// Adds the inherited keys to the report of `--check`.
pub(crate) fn describe(inherited: &Properties, report: &mut Report) {
    for (key, value) in inherited {
        report.line(format!("  inherit      {key}={value}"));
    }
    if !inherited.is_empty() {
        report.set("inherited", json!(inherited));
    }
}

/// Prints the inherited keys directly, for a `--check` that has failed and so has no report.
pub(crate) fn note(inherited: &Properties) {
    for (key, value) in inherited.iter() {
        terminal::note(&format!("inherit      {key}={value}"));
    }
}
