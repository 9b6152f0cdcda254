//! DeleteAcls (31), versions 1–3: removes the ACLs that match the filters (KIP-140, KIP-290).
//!
//! Behaviour: each filter gets its own result, which lists the removed ACLs. Without an authorizer, all fail with
//! SECURITY_DISABLED.
//! Authorization: Alter on the cluster.

use metadata::controller::DeleteAcls;
use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Acl, AclFilter, Operation, RawFilter, Resource};
use types::{ErrorCode, Str};
use wire::delete_acls_request::Filter;
use wire::delete_acls_response::{FilterResult, MatchingAcl};
use wire::{DeleteAclsRequest, DeleteAclsResponse};

pub(crate) async fn handle(context: Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let refuse_all = |code: ErrorCode, message: &'static str| DeleteAclsResponse {
        filter_results: request.filters.iter().map(|_| rejected(code, Some(message.into()))).collect(),
        ..DeleteAclsResponse::default()
    };

    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return refuse_all(ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.");
    }
    if !context.node.authorization.is_enforced() {
        return refuse_all(ErrorCode::SecurityDisabled, "No Authorizer is configured.");
    }

    // Only the valid filters go to the active controller. If that call fails as a whole, `results` stays empty, and
    // each of them gets the error `failure`.
    let read: Vec<Result<AclFilter, &'static str>> = request.filters.into_iter().map(read).collect();
    let filters: Vec<AclFilter> = read.iter().filter_map(|filter| filter.as_ref().ok().cloned()).collect();
    let mut results = Vec::new();
    let mut failure = ErrorCode::UnknownServerError;
    if !filters.is_empty() {
        match context.ask_controller(Command::DeleteAcls(DeleteAcls { filters })).await {
            Ok(Answer::DeleteAcls(answers)) => results = answers,
            // Only a bug can make the controller return the result of another command.
            Ok(_) => {}
            Err(code) => failure = code,
        }
    }

    // The controller's results are in the order of the valid filters.
    let mut results = results.into_iter();
    let results = read.into_iter().map(|read| match read {
        Err(part) => rejected(ErrorCode::InvalidRequest, Some(format!("the filter's {part} is unknown").into())),
        Ok(_) => match results.next() {
            Some(Ok(removed)) => FilterResult {
                matching_acls: removed.into_iter().map(to_matching_acl).collect(),
                ..FilterResult::default()
            },
            Some(Err(refusal)) => rejected(refusal.code, Some(refusal.message)),
            None => rejected(failure, None),
        },
    });
    DeleteAclsResponse { filter_results: results.collect(), ..DeleteAclsResponse::default() }
}

/// Converts a filter of the request. The error names the field that has an unknown code.
fn read(filter: Filter) -> Result<AclFilter, &'static str> {
    AclFilter::read(RawFilter {
        resource_type: filter.resource_type_filter,
        resource_name: filter.resource_name_filter,
        pattern_type: filter.pattern_type_filter,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    })
}

fn to_matching_acl(acl: Acl) -> MatchingAcl {
    MatchingAcl {
        resource_type: acl.kind.code(),
        resource_name: acl.name,
        pattern_type: acl.pattern.code(),
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..MatchingAcl::default()
    }
}

fn rejected(code: ErrorCode, message: Option<Str>) -> FilterResult {
    FilterResult { error_code: code.code(), error_message: message, ..FilterResult::default() }
}
