//! ACLs in API v3.
//!
//! `require_change` checks a permission and reports a denial to the cluster's history of changes. `changing_admin` is a
//! client that names the caller in that history.

use activity::history::{Change, action, kind};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use http_server::{Operation, Resource};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use vltava_client::{Acl, AclFilter, AclPermission, AclResourceType, Granted, PatternFilter, PatternType};

use super::Cluster;
use super::topics::set_location;
use crate::call::no_content;
use crate::error::{Code, Result};
use crate::metadata::only;

/// The members of an ACL, which are also the parameters of a search.
const FIELDS: [&str; 7] =
    ["resource_type", "resource_name", "pattern_type", "principal", "host", "operation", "permission"];
const KINDS: [(&str, AclResourceType); 6] = [
    ("TOPIC", AclResourceType::Topic),
    ("GROUP", AclResourceType::Group),
    ("CLUSTER", AclResourceType::Cluster),
    ("TRANSACTIONAL_ID", AclResourceType::TransactionalId),
    ("DELEGATION_TOKEN", AclResourceType::DelegationToken),
    ("USER", AclResourceType::User),
];
const PATTERNS: [(&str, PatternFilter); 3] = [
    ("LITERAL", PatternFilter::Exactly(PatternType::Literal)),
    ("PREFIXED", PatternFilter::Exactly(PatternType::Prefixed)),
    ("MATCH", PatternFilter::Match),
];
const PERMISSIONS: [(&str, AclPermission); 2] = [("ALLOW", AclPermission::Allow), ("DENY", AclPermission::Deny)];

fn operations() -> impl Iterator<Item = (&'static str, Granted)> {
    Operation::ALL
        .into_iter()
        .map(|operation| (operation.name(), Granted::One(operation)))
        .chain([("ALL", Granted::All)])
}

/// The value that `names` has for `text`, in any case. `ANY` gives `None`.
fn parse<T>(field: &str, text: &str, names: impl IntoIterator<Item = (&'static str, T)>) -> Result<Option<T>> {
    match names.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text)) {
        None if !text.eq_ignore_ascii_case("ANY") => {
            Err(Code::BadRequest.with(format_args!("{field} is missing or invalid")))
        }
        found => Ok(found.map(|(_, value)| value)),
    }
}

/// The reverse of `parse`.
fn name<T: PartialEq>(value: Option<T>, names: impl IntoIterator<Item = (&'static str, T)>) -> &'static str {
    names.into_iter().find(|(_, named)| Some(named) == value.as_ref()).map_or("ANY", |(name, _)| name)
}

/// Takes the values of [`FIELDS`]. `default` stands for an absent type, operation or permission: `ANY` makes them
/// optional, and the empty text makes them required.
fn filter(values: [Option<&str>; 7], default: &str) -> Result<AclFilter> {
    let word = |index: usize| values[index].unwrap_or(default);
    let text = |index: usize| values[index].filter(|value| !value.is_empty()).map(str::to_owned);
    // `ANY` as the pattern type gives the default, `PatternFilter::Any`.
    Ok(AclFilter {
        kind: parse(FIELDS[0], word(0), KINDS)?,
        name: text(1),
        pattern: parse(FIELDS[2], word(2), PATTERNS)?.unwrap_or_default(),
        principal: text(3),
        host: text(4),
        operation: parse(FIELDS[5], word(5), operations())?,
        permission: parse(FIELDS[6], word(6), PERMISSIONS)?,
    })
}

/// The values of [`FIELDS`].
fn values(filter: &AclFilter) -> [&str; 7] {
    [
        name(filter.kind, KINDS),
        filter.name.as_deref().unwrap_or_default(),
        name(Some(filter.pattern), PATTERNS),
        filter.principal.as_deref().unwrap_or_default(),
        filter.host.as_deref().unwrap_or_default(),
        name(filter.operation, operations()),
        name(filter.permission, PERMISSIONS),
    ]
}

/// The path and the query of the search with this filter. An ACL has no id, so this is also the URL of a single one.
fn search_path(filter: &AclFilter) -> String {
    // The values are encoded as in an HTML form, with `+` for a space.
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*').remove(b' ');
    let pair = |(field, value)| format!("{field}={}", utf8_percent_encode(value, RESERVED)).replace(' ', "+");
    format!("/acls?{}", Vec::from_iter(FIELDS.into_iter().zip(values(filter)).map(pair)).join("&"))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    resource_type: Option<String>,
    resource_name: Option<String>,
    pattern_type: Option<String>,
    principal: Option<String>,
    host: Option<String>,
    operation: Option<String>,
    permission: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch {
    data: Vec<Creation>,
}

impl Creation {
    /// Parses the members as a filter, and requires that it names exactly one ACL.
    fn acl(&self) -> Result<Acl> {
        let Creation { resource_type, resource_name, pattern_type, principal, host, operation, permission } = self;
        let given = [resource_type, resource_name, pattern_type, principal, host, operation, permission];
        let given = filter(given.map(Option::as_deref), "")?;
        let exact = || {
            let PatternFilter::Exactly(pattern) = given.pattern else { return None };
            Some(Acl {
                kind: given.kind?,
                pattern,
                name: given.name?.into(),
                principal: given.principal?.into(),
                host: given.host?.into(),
                operation: given.operation?,
                permission: given.permission?,
            })
        };
        exact().ok_or_else(|| Code::BadRequest.with("an ACL needs all its members, and none can be ANY or MATCH"))
    }
}

impl Cluster {
    /// An ACL as a resource of API v3. Its URL is the search that matches only this ACL.
    fn acl_json(&self, acl: &Acl) -> Value {
        let exact = AclFilter {
            kind: Some(acl.kind),
            name: Some(acl.name.to_string()),
            pattern: PatternFilter::Exactly(acl.pattern),
            principal: Some(acl.principal.to_string()),
            host: Some(acl.host.to_string()),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        };
        let metadata = json!({"self": format!("{}{}", self.url, search_path(&exact))});
        let head = json!({"kind": "KafkaAcl", "metadata": metadata, "cluster_id": self.description.cluster_id});
        crate::json::merged(head, FIELDS.into_iter().zip(values(&exact)).collect())
    }

    /// The ACLs as resources, sorted by resource type and name.
    fn acls_json(&self, mut acls: Vec<Acl>) -> Vec<Value> {
        acls.sort_by_cached_key(|acl| (name(Some(acl.kind), KINDS), acl.name.clone(), acl.clone()));
        acls.iter().map(|acl| self.acl_json(acl)).collect()
    }

    async fn create_acls(&self, acls: Vec<Acl>) -> Result<()> {
        // The history names a denied request after the principal of its first ACL.
        let principal = acls.first().map_or("", |acl| acl.principal.as_str());
        self.require_change(Operation::Alter, Resource::CLUSTER, Change::new(action::CREATE, kind::ACL, principal))?;
        Ok(self.changing_admin().create_acls(acls).await.into_values().collect::<Result<(), _>>()?)
    }
}

pub(crate) async fn list(cluster: Cluster) -> Result<Response> {
    cluster.call.who.require(Operation::Describe, Resource::CLUSTER)?;
    let filter = filter(FIELDS.map(|field| cluster.call.query.get(field)), "ANY")?;
    let acls = cluster.admin.describe_acls(&filter).await?;
    cluster.list("KafkaAcl", &search_path(&filter), cluster.acls_json(acls))
}

pub(crate) async fn create(cluster: Cluster) -> Result<Response> {
    let acl = cluster.call.json::<Creation>()?.acl()?;
    cluster.create_acls(vec![acl.clone()]).await?;
    let mut response = StatusCode::CREATED.into_response();
    set_location(&mut response, &cluster.acl_json(&acl));
    Ok(response)
}

pub(crate) async fn create_batch(cluster: Cluster) -> Result<Response> {
    let acls = cluster.call.json::<Batch>()?.data.iter().map(Creation::acl).collect::<Result<_>>()?;
    cluster.create_acls(acls).await?;
    no_content()
}

/// The filter must name its types, so that a forgotten parameter does not delete every ACL.
pub(crate) async fn delete(cluster: Cluster) -> Result<Response> {
    let attempt = Change::new(action::DELETE, kind::ACL, cluster.call.query.get("principal").unwrap_or("any"));
    cluster.require_change(Operation::Alter, Resource::CLUSTER, attempt)?;
    let filter = filter(FIELDS.map(|field| cluster.call.query.get(field)), "")?;
    // `only` takes the result for the one filter.
    let deleted = only(cluster.changing_admin().delete_acls([filter]).await)?;
    cluster.call.ok(&json!({"data": cluster.acls_json(deleted)}))
}
