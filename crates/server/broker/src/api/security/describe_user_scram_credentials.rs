//! DescribeUserScramCredentials (50), version 0: which SCRAM credentials users have (KIP-554). It never returns the
//! keys.
//!
//! Behaviour: null or no users mean all. A user that is named twice, or has no credential, gets its own error.
//! Authorization: Describe on the cluster.

use std::collections::BTreeMap;

use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::describe_user_scram_credentials_response::{CredentialInfo, Result as Described};
use wire::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};

pub(crate) async fn handle(
    context: Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    if !context.allows(Operation::Describe, Resource::CLUSTER) {
        return DescribeUserScramCredentialsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            error_message: Some("Cluster authorization failed.".into()),
            ..DescribeUserScramCredentialsResponse::default()
        };
    }

    let image = context.node.cluster.image();
    let asked: Vec<Str> = request.users.unwrap_or_default().into_iter().map(|user| user.name).collect();
    let stored = image.scram_credentials();
    // These are the stored credentials of the requested users. The map keeps each once, even if a user is named twice.
    let mut credentials = BTreeMap::new();
    if asked.is_empty() {
        credentials.extend(stored);
    }
    for user in &asked {
        // The credentials are sorted by user and mechanism, so this is the lowest key that the user can have.
        let first = metadata::image::ScramKey { user: user.clone(), mechanism: i8::MIN };
        credentials.extend(stored.iter_from(&first).take_while(|(key, _)| key.user == *user));
    }

    let mut known: BTreeMap<Str, Vec<CredentialInfo>> = BTreeMap::new();
    for (key, credential) in credentials {
        // `credential.0` is the credential's record in the metadata log.
        let iterations = credential.0.iterations;
        let info = CredentialInfo { mechanism: key.mechanism, iterations, ..CredentialInfo::default() };
        known.entry(key.user.clone()).or_default().push(info);
    }

    let results = if asked.is_empty() {
        known.into_iter().map(|(user, infos)| user_result(user, infos)).collect()
    } else {
        let mut count: BTreeMap<Str, usize> = BTreeMap::new();
        for user in asked {
            *count.entry(user).or_default() += 1;
        }
        count.into_iter().map(|(user, count)| one(user, count, &mut known)).collect()
    };
    DescribeUserScramCredentialsResponse { results, ..DescribeUserScramCredentialsResponse::default() }
}

/// The result for a user that the request names `count` times. Takes the user's credentials out of `known`.
fn one(user: Str, count: usize, known: &mut BTreeMap<Str, Vec<CredentialInfo>>) -> Described {
    if count > 1 {
        let message = "Cannot describe SCRAM credentials for the same user twice in a single request: ";
        return rejected(user, ErrorCode::DuplicateResource, message);
    }
    match known.remove(&user) {
        Some(infos) => user_result(user, infos),
        None => {
            let message = "Attempt to describe a user credential that does not exist: ";
            rejected(user, ErrorCode::ResourceNotFound, message)
        }
    }
}

fn user_result(user: Str, credential_infos: Vec<CredentialInfo>) -> Described {
    Described { user, credential_infos, ..Described::default() }
}

fn rejected(user: Str, code: ErrorCode, message: &str) -> Described {
    let error_message = Some(format!("{message}{user}").into());
    Described { user, error_code: code.code(), error_message, ..Described::default() }
}
