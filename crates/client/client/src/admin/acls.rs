//! Describes, creates and deletes ACLs (KIP-140, KIP-290).

use std::collections::BTreeMap;

pub use security::{
    Acl, Granted, Operation as AclOperation, PatternType, Permission as AclPermission, ResourceType as AclResourceType,
};
use types::Str;
use wire::create_acls_request::Creation;
use wire::delete_acls_request::Filter;
use wire::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, Each, only};
use crate::cluster::error_of;
use crate::join_all::Boxed;

/// The wire code of `ANY`, which is the same for every field of a filter.
const ANY: i8 = 1;
/// The wire code of the pattern type `MATCH`.
const MATCH: i8 = 2;

/// Selects the ACLs that match all fields, like Java's `AclBindingFilter`. A field that is `None` matches any value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AclFilter {
    /// The resource type.
    pub kind: Option<AclResourceType>,
    /// The resource name, or the prefix of a prefixed pattern.
    pub name: Option<String>,
    /// The pattern type.
    pub pattern: PatternFilter,
    /// The principal, such as `User:alice`.
    pub principal: Option<String>,
    /// The client host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Granted>,
    /// Whether the ACL allows or denies the operation.
    pub permission: Option<AclPermission>,
}

/// The pattern types that an [`AclFilter`] selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PatternFilter {
    /// Any pattern type.
    #[default]
    Any,
    /// All patterns that apply to the filter's resource name: the literal name, its prefixes, and the wildcard `*`.
    Match,
    /// Only this pattern type.
    Exactly(PatternType),
}

impl PatternFilter {
    fn code(self) -> i8 {
        match self {
            PatternFilter::Any => ANY,
            PatternFilter::Match => MATCH,
            PatternFilter::Exactly(pattern) => pattern.code(),
        }
    }
}

impl Admin {
    /// Returns the ACLs that match the filter.
    ///
    /// Java's equivalent is `Admin.describeAcls`.
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>, AdminError> {
        self.describe_acls_boxed(filter).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn describe_acls_boxed<'a>(&'a self, filter: &'a AclFilter) -> Boxed<'a, Result<Vec<Acl>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_acls";
            // `build` gets the keys of one request and the request's version. This call has no keys of its own, so it
            // uses the single key `()`, whose result `only` extracts.
            let build = |_: &[()], _| {
                // `Filter` is the filter of a DeleteAcls request. DescribeAcls has the same fields at its top level.
                let Filter {
                    resource_type_filter,
                    resource_name_filter,
                    pattern_type_filter,
                    principal_filter,
                    host_filter,
                    operation,
                    permission_type,
                    ..
                } = wire_filter(filter);
                Ok(DescribeAclsRequest {
                    resource_type_filter,
                    resource_name_filter,
                    pattern_type_filter,
                    principal_filter,
                    host_filter,
                    operation,
                    permission_type,
                    ..DescribeAclsRequest::default()
                })
            };

            // `rounds` sends the request to any broker, and passes the response to the closure, which returns a result
            // for each key. `|_| false` means that no error code is retried.
            let outcome = self.rounds(Call::new(CALL, |_| false), Route::Any, [()], build, |_, response| {
                if let Some(rejection) = error_of(response.error_code, response.error_message.as_ref()) {
                    return vec![((), Err(rejection))];
                }
                // The response groups the ACLs by resource pattern. An ACL with a code that this client does not know
                // is left out.
                let found = response.resources.iter().flat_map(|resource| {
                    let entries = resource.acls.iter();
                    let entry = |found: &wire::describe_acls_response::Acl| {
                        let codes =
                            [resource.resource_type, resource.pattern_type, found.operation, found.permission_type];
                        acl(codes, &resource.resource_name, &found.principal, &found.host)
                    };
                    entries.filter_map(entry).collect::<Vec<_>>()
                });
                vec![((), Ok(found.collect()))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Creates ACLs. Creating an ACL that already exists succeeds.
    ///
    /// Java's equivalent is `Admin.createAcls`.
    pub async fn create_acls(&self, acls: impl IntoIterator<Item = Acl>) -> Each<Acl, ()> {
        self.create_acls_boxed(acls.into_iter().collect()).await
    }

    fn create_acls_boxed(&self, acls: Vec<Acl>) -> Boxed<'_, Each<Acl, ()>> {
        Box::pin(async move {
            let build = |acls: &[Acl], _| {
                let creations = acls.iter().map(|acl| Creation {
                    resource_type: acl.kind.code(),
                    resource_name: acl.name.clone(),
                    resource_pattern_type: acl.pattern.code(),
                    principal: acl.principal.clone(),
                    host: acl.host.clone(),
                    operation: acl.operation.code(),
                    permission_type: acl.permission.code(),
                    ..Creation::default()
                });
                Ok(CreateAclsRequest { creations: creations.collect(), ..CreateAclsRequest::default() })
            };

            // Any broker forwards the request to the controller. The call is retried after a controller change or
            // throttling.
            let call = Call::new("create_acls", is_controller_retry);
            self.rounds(call, Route::Any, acls, build, |acls, response| {
                let results = response.results.into_iter();
                let outcomes = results.map(|result| key_result(result.error_code, result.error_message.as_ref(), ()));
                // The response does not name the ACLs. Its results are in the order of the request.
                acls.iter().cloned().zip(outcomes).collect()
            })
            .await
        })
    }

    /// Deletes the ACLs that match the filters, and returns the deleted ACLs for each filter.
    ///
    /// Java's equivalent is `Admin.deleteAcls`.
    pub async fn delete_acls(&self, filters: impl IntoIterator<Item = AclFilter>) -> Each<AclFilter, Vec<Acl>> {
        self.delete_acls_boxed(filters.into_iter().collect()).await
    }

    fn delete_acls_boxed(&self, filters: Vec<AclFilter>) -> Boxed<'_, Each<AclFilter, Vec<Acl>>> {
        Box::pin(async move {
            let build = |filters: &[AclFilter], _| {
                Ok(DeleteAclsRequest {
                    filters: filters.iter().map(wire_filter).collect(),
                    ..DeleteAclsRequest::default()
                })
            };

            let call = Call::new("delete_acls", is_controller_retry);
            self.rounds(call, Route::Any, filters, build, |filters, response| {
                let outcomes = response.filter_results.into_iter().map(|result| {
                    let deleted = result.matching_acls.iter().filter_map(|deleted_acl| {
                        let codes = [
                            deleted_acl.resource_type,
                            deleted_acl.pattern_type,
                            deleted_acl.operation,
                            deleted_acl.permission_type,
                        ];
                        acl(codes, &deleted_acl.resource_name, &deleted_acl.principal, &deleted_acl.host)
                    });
                    let deleted = deleted.collect();
                    // If one ACL could not be deleted, the whole filter fails with its error.
                    let failed = result.matching_acls.iter().find(|acl| acl.error_code != 0);
                    let (code, message) = match failed {
                        Some(failed_acl) if result.error_code == 0 => {
                            (failed_acl.error_code, failed_acl.error_message.as_ref())
                        }
                        _ => (result.error_code, result.error_message.as_ref()),
                    };
                    key_result(code, message, deleted)
                });
                // The results are in the order of the request's filters.
                filters.iter().cloned().zip(outcomes).collect::<BTreeMap<_, _>>().into_iter().collect()
            })
            .await
        })
    }
}

fn wire_filter(filter: &AclFilter) -> Filter {
    Filter {
        resource_type_filter: filter.kind.map_or(ANY, AclResourceType::code),
        resource_name_filter: filter.name.as_ref().map(Str::from),
        pattern_type_filter: filter.pattern.code(),
        principal_filter: filter.principal.as_ref().map(Str::from),
        host_filter: filter.host.as_ref().map(Str::from),
        operation: filter.operation.map_or(ANY, Granted::code),
        permission_type: filter.permission.map_or(ANY, AclPermission::code),
        ..Filter::default()
    }
}

/// Builds an ACL from its wire codes. Returns `None` if a newer broker sent a code that this client does not know.
fn acl([kind, pattern, operation, permission]: [i8; 4], name: &Str, principal: &Str, host: &Str) -> Option<Acl> {
    Some(Acl {
        kind: AclResourceType::from_code(kind)?,
        pattern: PatternType::from_code(pattern)?,
        // `detached` copies the text, so that the ACL does not keep the response's buffer alive.
        name: name.detached(),
        principal: principal.detached(),
        host: host.detached(),
        operation: Granted::from_code(operation)?,
        permission: AclPermission::from_code(permission)?,
    })
}
