//! AlterUserScramCredentials (51), version 0: creates, replaces and deletes SCRAM credentials (KIP-554).
//!
//! Behaviour: the client sends salted passwords; only keys derived from them go into the metadata log. Each user gets
//! its own result, and may appear only once in a request. A request that keeps an old password fails as a whole with
//! INVALID_REQUEST while a node would ignore that. Authorization: Alter on the cluster.

use metadata::controller::{AlterScramCredentials, NewScramCredential};
use metadata::image::ScramKey;
use metadata::{Answer, Command, private_features};
use request_path::request::Context;
use security::sasl::{ScramCredential, ScramHash};
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::alter_user_scram_credentials_request::Upsertion;
use wire::alter_user_scram_credentials_response::Result as Altered;
use wire::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

/// Whether the request may be forwarded. The client's broker checks this too, because the controller may be one that
/// would end the old password at once.
pub(crate) fn is_admitted(context: &Context, request: &AlterUserScramCredentialsRequest) -> bool {
    nodes_that_would_ignore(context, request).is_empty()
}

/// If the request keeps an old password valid beside the new one, returns the nodes that lack that feature.
fn nodes_that_would_ignore(context: &Context, request: &AlterUserScramCredentialsRequest) -> Vec<String> {
    if !request.upsertions.iter().any(Upsertion::has_keep_old_ms) {
        return Vec::new();
    }
    context.node.nodes_without(private_features::OLD_PASSWORDS)
}

/// Submits the deletions and the upsertions (new or replaced credentials) to the controller as one command.
pub(crate) async fn handle(
    context: Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    // The response has no error code of its own, so an error of the whole request is repeated for each user.
    let mut users: Vec<Str> = request.deletions.iter().map(|deletion| deletion.name.clone()).collect();
    users.extend(request.upsertions.iter().map(|upsertion| upsertion.name.clone()));
    let reject_all = |code: ErrorCode, message: Str| {
        users.sort();
        users.dedup();
        let results = users.into_iter().map(|user| user_result(user, code, Some(message.clone())));
        AlterUserScramCredentialsResponse { results: results.collect(), ..AlterUserScramCredentialsResponse::default() }
    };

    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return reject_all(code, code.name().into());
    }
    // With Vltava's field `keep_old_ms`, the previous password stays valid for a time, so that clients can change over.
    // A node without that feature would reject those clients at once.
    if let Some(node) = nodes_that_would_ignore(&context, &request).first() {
        let message =
            format!("{node} would ignore the old password: upgrade it, or set the password without keeping one");
        return reject_all(ErrorCode::InvalidRequest, message.into());
    }

    let deletions =
        request.deletions.into_iter().map(|deletion| ScramKey { user: deletion.name, mechanism: deletion.mechanism });
    let command = AlterScramCredentials {
        deletions: deletions.collect(),
        upsertions: request.upsertions.into_iter().map(derived).collect(),
    };
    match context.ask_controller(Command::AlterScramCredentials(command)).await {
        Ok(Answer::AlterScramCredentials(altered)) => {
            let results = altered.into_iter().map(|altered| match altered.result {
                Ok(()) => user_result(altered.user, ErrorCode::None, None),
                Err(refusal) => user_result(altered.user, refusal.code, Some(refusal.message)),
            });
            AlterUserScramCredentialsResponse {
                results: results.collect(),
                ..AlterUserScramCredentialsResponse::default()
            }
        }
        // Only a bug can make the controller return the result of another command.
        Ok(_) => reject_all(ErrorCode::UnknownServerError, ErrorCode::UnknownServerError.name().into()),
        // The whole command has failed, for example with NOT_CONTROLLER.
        Err(code) => reject_all(code, code.name().into()),
    }
}

/// Derives the keys for the metadata log, so that the salted password never leaves this function.
fn derived(upsertion: Upsertion) -> NewScramCredential {
    // The controller gets the original count, and rejects a negative one.
    let rounds = u32::try_from(upsertion.iterations).unwrap_or(0);
    // An unknown mechanism gives no credential, and the controller rejects it.
    let credential = ScramHash::from_code(upsertion.mechanism)
        .map(|hash| ScramCredential::of_salted_password(hash, &upsertion.salted_password, &upsertion.salt, rounds));
    // The controller rejects 0, so a malformed time does not end the old password.
    let keep_old_ms = upsertion.has_keep_old_ms().then(|| upsertion.keep_old_ms().unwrap_or(0));
    let key = ScramKey { user: upsertion.name, mechanism: upsertion.mechanism };
    NewScramCredential { key, iterations: upsertion.iterations, credential, keep_old_ms }
}

fn user_result(user: Str, code: ErrorCode, message: Option<Str>) -> Altered {
    Altered { user, error_code: code.code(), error_message: message, ..Altered::default() }
}
