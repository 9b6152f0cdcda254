//! DescribeAcls (29), versions 1–3: lists the ACLs that match a filter (KIP-140, KIP-290).
//!
//! Behaviour: the ACLs are grouped by resource. Without an authorizer, the request fails with SECURITY_DISABLED.
//! Authorization: Describe on the cluster.

use std::collections::BTreeMap;

use request_path::request::Context;
use security::{Acl, AclFilter, Operation, RawFilter, Resource};
use types::{ErrorCode, Str};
use wire::describe_acls_response::{Acl as AclDescription, Resource as Described};
use wire::{DescribeAclsRequest, DescribeAclsResponse};

pub(crate) async fn handle(context: Context, request: DescribeAclsRequest) -> DescribeAclsResponse {
    if !context.allows(Operation::Describe, Resource::CLUSTER) {
        return rejected(ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.".into());
    }
    if !context.node.authorization.is_enforced() {
        return rejected(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker".into());
    }

    // `read` decodes the protocol's codes. Its error names the part of the filter whose code is unknown.
    let filter = AclFilter::read(RawFilter {
        resource_type: request.resource_type_filter,
        resource_name: request.resource_name_filter,
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    });
    let filter = match filter {
        Ok(filter) => filter,
        Err(part) => return rejected(ErrorCode::InvalidRequest, format!("the filter's {part} is unknown").into()),
    };

    let image = context.node.cluster.image();
    // The key is the resource type, the pattern type and the resource name.
    let mut resources: BTreeMap<(i8, i8, Str), Vec<AclDescription>> = BTreeMap::new();
    for acl in image.matching_acls(&filter) {
        let resource = (acl.kind.code(), acl.pattern.code(), acl.name.clone());
        resources.entry(resource).or_default().push(described(acl));
    }
    let resources = resources.into_iter().map(|((resource_type, pattern_type, resource_name), acls)| Described {
        resource_type,
        resource_name,
        pattern_type,
        acls,
        ..Described::default()
    });
    DescribeAclsResponse { resources: resources.collect(), ..DescribeAclsResponse::default() }
}

fn described(acl: Acl) -> AclDescription {
    AclDescription {
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..AclDescription::default()
    }
}

fn rejected(code: ErrorCode, message: Str) -> DescribeAclsResponse {
    DescribeAclsResponse { error_code: code.code(), error_message: Some(message), ..DescribeAclsResponse::default() }
}
