//! CreateAcls (30), versions 1–3: adds ACLs (KIP-140, KIP-290).
//!
//! Behaviour: each ACL gets its own result, and one that already exists succeeds. Without an authorizer, all fail with
//! SECURITY_DISABLED. An ACL with an unknown code fails with INVALID_REQUEST. So does the whole request if it denies a
//! group of principals something while a broker ignores such groups. Authorization: Alter on the cluster.

use broker_state::authorization::groups;
use metadata::controller::CreateAcls;
use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Acl, Granted, Operation, PatternType, Permission, Resource, ResourceType};
use types::{ErrorCode, NodeId, Str};
use wire::create_acls_request::Creation;
use wire::create_acls_response::Result as Created;
use wire::{CreateAclsRequest, CreateAclsResponse};

/// Whether the request may be forwarded. The client's broker checks this, because the controller may be one that does
/// not know groups of principals. Otherwise `handle` runs on this broker, and rejects the request.
pub(crate) fn is_admitted(context: &Context, request: &CreateAclsRequest) -> bool {
    broker_that_would_ignore(context, request).is_none()
}

/// If the request denies something to a group of principals, returns a broker that does not apply such groups and so
/// would not enforce the denial.
fn broker_that_would_ignore(context: &Context, request: &CreateAclsRequest) -> Option<NodeId> {
    let denies_group = |creation: &Creation| read(creation.clone()).is_ok_and(|acl| acl.denied_group().is_some());
    let ignoring = groups::ignoring(&context.node.cluster.image()).first().copied();
    ignoring.filter(|_| request.creations.iter().any(denies_group))
}

/// Normally runs on the active controller, to which the client's broker forwards the request.
pub(crate) async fn handle(context: Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let refuse_all = |code: ErrorCode, message: &str| CreateAclsResponse {
        results: request.creations.iter().map(|_| acl_result(code, Some(message.into()))).collect(),
        ..CreateAclsResponse::default()
    };

    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return refuse_all(ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.");
    }
    if !context.node.authorization.is_enforced() {
        return refuse_all(ErrorCode::SecurityDisabled, "No Authorizer is configured.");
    }
    // A group of principals comes from a claim in a client's token. A broker applies the ACLs of such groups only if
    // `CLAIM_KEY` (`vltava.acl.groups.claim`) names that claim.
    if let Some(broker) = broker_that_would_ignore(&context, &request) {
        let key = groups::CLAIM_KEY;
        let message =
            format!("broker {broker} would ignore a denial for a group: run it with {key}, or deny the users by name");
        return refuse_all(ErrorCode::InvalidRequest, &message);
    }

    // Only the valid ACLs go to the controller. `failure` is the error of each one that gets no result.
    let read: Vec<Result<Acl, &'static str>> = request.creations.into_iter().map(read).collect();
    let acls: Vec<Acl> = read.iter().filter_map(|acl| acl.as_ref().ok().cloned()).collect();
    let mut results = Vec::new();
    let mut failure = ErrorCode::UnknownServerError;
    if !acls.is_empty() {
        // The controller derives the ids of the ACLs from the seed.
        let seed = u128::from_le_bytes(context.node.random.next_16());
        match context.ask_controller(Command::CreateAcls(CreateAcls { acls, seed })).await {
            Ok(Answer::CreateAcls(answers)) => results = answers,
            // Only a bug can make the controller return the result of another command.
            Ok(_) => {}
            Err(code) => failure = code,
        }
    }

    // The controller's results are in the order of the valid ACLs.
    let mut results = results.into_iter();
    let results = read.into_iter().map(|read| match read {
        Err(part) => acl_result(ErrorCode::InvalidRequest, Some(format!("the ACL has an invalid {part}").into())),
        Ok(_) => match results.next() {
            Some(Ok(())) => acl_result(ErrorCode::None, None),
            Some(Err(refusal)) => acl_result(refusal.code, Some(refusal.message)),
            None => acl_result(failure, None),
        },
    });
    CreateAclsResponse { results: results.collect(), ..CreateAclsResponse::default() }
}

/// Converts an ACL of the request. The error names the field that has an unknown code.
fn read(creation: Creation) -> Result<Acl, &'static str> {
    Ok(Acl {
        kind: ResourceType::from_code(creation.resource_type).ok_or("resource type")?,
        pattern: PatternType::from_code(creation.resource_pattern_type).ok_or("pattern type")?,
        name: creation.resource_name,
        principal: creation.principal,
        host: creation.host,
        operation: Granted::from_code(creation.operation).ok_or("operation")?,
        permission: Permission::from_code(creation.permission_type).ok_or("permission type")?,
    })
}

fn acl_result(code: ErrorCode, message: Option<Str>) -> Created {
    Created { error_code: code.code(), error_message: message, ..Created::default() }
}
