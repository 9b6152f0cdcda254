//! AlterUserScramCredentials (51), version 0: creates, replaces and deletes SCRAM credentials (KIP-554).
//!
//! Behaviour: the client sends salted passwords; only keys derived from them go into the metadata log. Each user gets
//! its own result, and may appear only once in a request. Authorization: Alter on the cluster.

use metadata::controller::{AlterScramCredentials, NewScramCredential};
use metadata::image::ScramKey;
use metadata::{Answer, Command};
use request_path::request::Context;
use security::sasl::{ScramCredential, ScramHash};
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::alter_user_scram_credentials_request::Upsertion;
use wire::alter_user_scram_credentials_response::Result as Altered;
use wire::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

pub(crate) async fn handle(
    context: Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut users: Vec<Str> = request.deletions.iter().map(|it| it.name.clone()).collect();
    users.extend(request.upsertions.iter().map(|it| it.name.clone()));
    let refuse_all = |code: ErrorCode| {
        users.sort();
        users.dedup();
        let results = users.into_iter().map(|user| user_result(user, code, Some(code.name().into())));
        AlterUserScramCredentialsResponse { results: results.collect(), ..AlterUserScramCredentialsResponse::default() }
    };
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return refuse_all(ErrorCode::ClusterAuthorizationFailed);
    }
    let deletions = request.deletions.into_iter().map(|it| ScramKey { user: it.name, mechanism: it.mechanism });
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
        Ok(_) => refuse_all(ErrorCode::UnknownServerError),
        Err(code) => refuse_all(code),
    }
}

/// Derives the keys for the metadata log, so that the salted password never leaves this function.
fn derived(upsertion: Upsertion) -> NewScramCredential {
    let rounds = u32::try_from(upsertion.iterations).unwrap_or(0);
    let credential = ScramHash::from_code(upsertion.mechanism)
        .map(|hash| ScramCredential::of_salted_password(hash, &upsertion.salted_password, &upsertion.salt, rounds));
    let key = ScramKey { user: upsertion.name, mechanism: upsertion.mechanism };
    NewScramCredential { key, iterations: upsertion.iterations, credential }
}

fn user_result(user: Str, code: ErrorCode, message: Option<Str>) -> Altered {
    Altered { user, error_code: code.code(), error_message: message, ..Altered::default() }
}
