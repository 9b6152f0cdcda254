//! ACLs, quotas, credentials and tokens. A request that would change something is invalid or names a missing resource.

use types::Str;
use wire::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, CreateDelegationTokenRequest,
    DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest, DescribeDelegationTokenRequest,
    DescribeUserScramCredentialsRequest, alter_client_quotas_request, alter_user_scram_credentials_request,
    create_acls_request, delete_acls_request,
};

use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

const NOBODY: Str = Str::from_static("nobody");
/// Kafka's number for "any" in filters.
const ANY: i8 = 1;
const SCRAM_SHA_256: i8 = 1;

pub fn describe_acls(_: &Things) -> Question {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    in_version(3, request)
}

/// Two ACLs for a resource without a name.
pub fn create_acls(_: &Things) -> Question {
    let creation = create_acls_request::Creation {
        resource_type: 2,
        principal: "User:nobody".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };
    in_version(3, CreateAclsRequest { creations: vec![creation; 2], ..Default::default() })
}

pub fn delete_acls(_: &Things) -> Question {
    let filter = delete_acls_request::Filter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some("User:nobody".into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    in_version(3, DeleteAclsRequest { filters: vec![filter; 2], ..Default::default() })
}

pub fn describe_quotas(_: &Things) -> Question {
    in_version(1, DescribeClientQuotasRequest::default())
}

pub fn alter_quotas(_: &Things) -> Question {
    let entity = alter_client_quotas_request::Entity {
        entity_type: "user".into(),
        entity_name: Some(NOBODY),
        ..Default::default()
    };
    let op = alter_client_quotas_request::Op { key: "producer_byte_rate".into(), remove: true, ..Default::default() };
    let entry = alter_client_quotas_request::Entry { entity: vec![entity], ops: vec![op], ..Default::default() };
    in_version(1, AlterClientQuotasRequest { entries: vec![entry], validate_only: true, ..Default::default() })
}

pub fn describe_credentials(_: &Things) -> Question {
    in_version(0, DescribeUserScramCredentialsRequest::default())
}

pub fn alter_credentials(_: &Things) -> Question {
    let deletion =
        alter_user_scram_credentials_request::Deletion { name: NOBODY, mechanism: SCRAM_SHA_256, ..Default::default() };
    in_version(0, AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() })
}

/// A token for another user.
pub fn create_token(_: &Things) -> Question {
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("admin".into()),
        max_lifetime_ms: -1,
        ..Default::default()
    };
    in_version(3, request)
}

pub fn describe_tokens(_: &Things) -> Question {
    in_version(3, DescribeDelegationTokenRequest { owners: None, ..Default::default() })
}
