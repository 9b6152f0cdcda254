//! Collects the denials among the errors that a command prints. `grants.rs` turns them into advice at its end.
//!
//! A denial is a missing permission: a resource and the operations on it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use activity::denial::{Denial, has_grant};
use security::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use types::ErrorCode;

/// The most errors that are kept.
const MAX_ERRORS: usize = 100;

const CODES: [(ErrorCode, ResourceType); 4] = [
    (ErrorCode::TopicAuthorizationFailed, Topic),
    (ErrorCode::GroupAuthorizationFailed, Group),
    (ErrorCode::ClusterAuthorizationFailed, Cluster),
    (ErrorCode::TransactionalIdAuthorizationFailed, TransactionalId),
];

/// The denials that the command of this process has encountered.
#[derive(Default)]
pub(crate) struct Noticed {
    /// The denials whose operation is known.
    pub(crate) known: BTreeSet<Denial>,
    /// The denials from HTTP services, each with its principal. With an explicit login, that can differ from the
    /// caller's.
    pub(crate) of_services: BTreeSet<(String, Denial)>,
    /// The errors that name no operation, each with the resource type that its error code implies.
    pub(crate) others: Vec<(ResourceType, String)>,
}

static NOTICED: Mutex<Noticed> =
    Mutex::new(Noticed { known: BTreeSet::new(), of_services: BTreeSet::new(), others: Vec::new() });
/// The settings of the command's first connection.
static CONNECTION: OnceLock<Vec<(String, String)>> = OnceLock::new();

fn noticed() -> MutexGuard<'static, Noticed> {
    NOTICED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps the settings of the command's first connection, with which the advice looks up the principal.
pub(crate) fn set_connection(pairs: &[(String, String)]) {
    CONNECTION.get_or_init(|| pairs.to_vec());
}

pub(crate) fn connection() -> Option<&'static [(String, String)]> {
    CONNECTION.get().map(Vec::as_slice)
}

pub(crate) fn take() -> Noticed {
    std::mem::take(&mut *noticed())
}

/// Records a denial of which the command knows the operation.
pub fn add(denial: Denial) {
    let mut noticed = noticed();
    if noticed.known.len() < MAX_ERRORS {
        noticed.known.insert(denial);
    }
}

/// Records the denial in a printed error, if it has one.
pub(crate) fn notice(error: &str) {
    if is_denial_of_another(error) {
        return;
    }
    // The text of a producer's or a consumer's error yields the resource and the operation, and that of an HTTP service
    // also the principal. Any other error has at most an error code, which yields only the type of the resource, so
    // `grants.rs` must infer the rest from the command.
    if let Some(denial) = Denial::in_error(error) {
        return add(denial);
    }
    let mut noticed = noticed();
    if noticed.of_services.len() + noticed.others.len() >= MAX_ERRORS {
        return;
    }
    if let Some(denial) = Denial::in_service_error(error) {
        noticed.of_services.insert(denial);
    } else if let Some((_, kind)) = CODES.iter().find(|(code, _)| error.contains(code.name())) {
        noticed.others.push((*kind, error.to_owned()));
    }
}

/// Whether a denial in this error is that of a connector or a service. Granting that to the caller would not help, and
/// could hand out a service's topic.
fn is_denial_of_another(error: &str) -> bool {
    // A connector's error has the grant for its own principal. The other text is the registry's error 50001.
    has_grant(error) || error.contains("Error in the backend data store")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_of_the_registry_itself_is_not_the_callers() {
        let denied = "_schemas-0 rejected the batch: TOPIC_AUTHORIZATION_FAILED";
        assert!(!is_denial_of_another(denied));
        assert!(is_denial_of_another(&format!("error 50001: Error in the backend data store: {denied}")));
    }
}
