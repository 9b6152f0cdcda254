//! `vltava acls explain`: runs the brokers' authorizer on a copy of the cluster's ACLs, and shows what decided.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use clap::Args;
use security::{
    AclIndex, Authorizer, Decision, Operation, Principal, Reason, Resource, ResourceType, StandardAuthorizer,
};
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use vltava_client::{AclFilter, Admin, AdminError, ConfigResource, DescribeConfigs, ErrorCode, Granted};
use wire::DescribeActivityRequest;

use super::{Resources, document, operation, principal, words};

/// The broker config that names the OAuth claim with a principal's groups. Without it, `Group:` ACLs match no one.
const GROUPS_CLAIM: &str = "vltava.acl.groups.claim";

/// Explain why a principal is allowed or denied an operation.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava acls explain --principal User:alice --operation read,write --topic orders
  vltava acls explain --principal User:alice --member-of billing --operation all --topic orders
  vltava acls explain --operation create --cluster              for this command's own principal and groups")]
pub(super) struct Explain {
    #[command(flatten)]
    resources: Resources,
    /// The principal, such as User:alice. The default is the one that this command authenticates as.
    #[arg(long, value_name = "KIND:NAME", value_parser = principal)]
    principal: Option<String>,
    /// A group in the principal's OAuth token; may be repeated.
    #[arg(long, value_name = "NAME", requires = "principal")]
    member_of: Vec<String>,
    /// The operation, such as read; may be repeated. `all` explains each operation of the resource.
    #[arg(long, required = true, value_name = "NAME", value_parser = operation, value_delimiter = ',')]
    operation: Vec<Granted>,
    /// The client's IP address. Without it, ACLs for particular hosts do not apply.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

impl Explain {
    /// Decides each operation on each resource for the principal. The report has the decisions as a table and as JSON,
    /// with notes on what may make the brokers decide differently.
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        // `some` returns the type and name of each resource on the command line, and fails if there is none.
        let resources = self.resources.some()?;
        // The settings of the first node stand for those of the cluster.
        let node =
            admin.nodes().await?.first().map(|node| node.id).ok_or_else(|| Failure::new("no node is available"))?;

        let mut notes = Vec::new();
        let settings = settings(admin, node).await?;
        let principal = match &self.principal {
            Some(name) => self.named_principal(name, &settings, &mut notes)?,
            None => own_principal(admin, node).await?,
        };
        let authorizer = self.authorizer(admin, &settings, &mut notes).await?;
        // Without `--host`, the address 0.0.0.0 stands for a client that no host-specific ACL names.
        let host = self.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into());

        let mut table = Table::new(&["OPERATION", "RESOURCE", "NAME", "MAY", "REASON"]);
        let mut decisions = Vec::new();
        for (kind, name) in resources {
            let operations = self.operation.iter().flat_map(|granted| match granted {
                Granted::All => kind.operations(),
                Granted::One(operation) => std::slice::from_ref(operation),
            });
            for operation in operations {
                let (decision, reason) = decide(&authorizer, &principal, host, *operation, Resource { kind, name });
                table.row([operation.name(), kind.name(), name, if decision.allowed { "yes" } else { "no" }, &reason]);
                // `document` gives the deciding ACL's fields as JSON.
                let acl = if let Reason::Acl(acl) = decision.reason { Some(document(acl)) } else { None };
                decisions.push(json!({
                    "operation": operation.name(), "resource": kind.name(), "name": name,
                    "allowed": decision.allowed, "reason": reason, "acl": acl,
                }));
            }
        }

        let groups: Vec<&str> = principal.groups().iter().map(Principal::name).collect();
        let mut report = Report::new();
        match groups.is_empty() {
            true => report.line(&principal),
            false => report.line(format!("{principal}, member of {}", groups.join(", "))),
        }
        // The sentence replaces a table without rows.
        report.table(&table, "no operations");
        for note in notes.iter() {
            report.line(note);
        }

        // These are the fields of the JSON output.
        report.set("principal", principal.to_string());
        report.set("groups", groups);
        report.set("decisions", decisions);
        report.set("notes", notes);
        Ok(report)
    }

    /// The principal of `--principal` with the groups of `--member-of`. If the broker ignores groups, it has none, and
    /// a note says so.
    fn named_principal(&self, name: &str, settings: &Settings, notes: &mut Vec<String>) -> Result<Principal, Failure> {
        let principal = Principal::parse(name).map_err(|error| Failure::usage(error.to_string()))?;
        if !self.member_of.is_empty()
            && let Some(note) = claim_note(settings)
        {
            notes.push(note);
            return Ok(principal);
        }
        // An LDAP name contains commas, so a value is not split.
        if self.member_of.iter().any(|group| group.contains(',') && !group.contains('=')) {
            notes.push("A name with commas is one group; repeat --member-of for several.".to_owned());
        }
        let groups: Vec<&str> =
            self.member_of.iter().map(|group| group.strip_prefix("Group:").unwrap_or(group)).collect();
        Ok(principal.with_groups(&groups))
    }

    /// Builds an authorizer from the cluster's ACLs and settings. `notes` gets the reasons why it may decide
    /// differently from the brokers.
    async fn authorizer(
        &self,
        admin: &Admin,
        settings: &Settings,
        notes: &mut Vec<String>,
    ) -> Result<Authorizer, Failure> {
        let acls = match admin.describe_acls(&AclFilter::default()).await {
            // SECURITY_DISABLED means that the cluster has no authorizer.
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(Authorizer::AllowEveryone),
            acls => acls.map_err(missing_permission)?,
        };

        // The authorizer gets all ACLs. Only the note on hosts is limited to those whose pattern matches a resource on
        // the command line.
        let resources = self.resources.all();
        let mut relevant =
            acls.iter().filter(|acl| resources.iter().any(|(kind, name)| acl.kind == *kind && acl.is_about(name)));
        if self.host.is_none() && relevant.any(|acl| acl.host != "*") {
            notes.push("Some ACLs apply only to particular hosts; add --host ADDRESS to include them.".to_owned());
        }
        if !settings.contains_key("super.users") {
            notes.push(
                "The broker hides super.users and allow.everyone.if.no.acl.found; they count as unset.".to_owned(),
            );
        }

        let super_users = settings.get("super.users").into_iter().flat_map(|text| text.split(';'));
        // The epoch only invalidates cached decisions after a change, and this copy never changes.
        Ok(Authorizer::Standard(StandardAuthorizer {
            super_users: Arc::new(super_users.filter_map(|user| Principal::parse(user.trim()).ok()).collect()),
            allow_without_acl: settings
                .get("allow.everyone.if.no.acl.found")
                .is_some_and(|setting| setting.eq_ignore_ascii_case("true")),
            acls: Arc::new(AclIndex::new(acls)),
            epoch: 0,
        }))
    }
}

/// The settings whose values a node shows.
type Settings = BTreeMap<String, String>;

async fn settings(admin: &Admin, node: types::NodeId) -> Result<Settings, Failure> {
    let mut settings = Settings::new();
    for entries in
        admin.describe_configs([ConfigResource::broker(node)], DescribeConfigs::default()).await.into_values()
    {
        settings.extend(
            entries.map_err(missing_permission)?.into_iter().filter_map(|entry| Some((entry.name, entry.value?))),
        );
    }
    Ok(settings)
}

fn missing_permission(error: AdminError) -> Failure {
    if error.code() != Some(ErrorCode::ClusterAuthorizationFailed) {
        return error.into();
    }
    Failure::new(
        "this command needs Describe and DescribeConfigs on the cluster (CLUSTER_AUTHORIZATION_FAILED): \
         an administrator can run it with --principal",
    )
}

/// A note if the broker ignores groups.
fn claim_note(settings: &Settings) -> Option<String> {
    let is_unset = settings.get(GROUPS_CLAIM).is_none_or(String::is_empty);
    is_unset.then(|| format!("Groups do not apply, because the broker does not have {GROUPS_CLAIM}."))
}

/// A note if the first broker ignores groups. `None` also if its settings cannot be read.
pub(super) async fn missing_claim_note(admin: &Admin) -> Option<String> {
    let node = admin.nodes().await.ok()?.first()?.id;
    claim_note(&settings(admin, node).await.ok()?)
}

/// The principal and the groups that the node has authenticated this client as.
async fn own_principal(admin: &Admin, node: types::NodeId) -> Result<Principal, Failure> {
    // DescribeActivity is Vltava's own API, so Apache Kafka does not report this.
    let mut request = DescribeActivityRequest::default();
    request.set_wants_principal(true);
    let response = admin.describe_activity(&[node], &request).await.into_values().find_map(Result::ok);
    let principal = response.and_then(|response| {
        // The groups are encoded as a JSON array.
        let groups = response.principal_groups().unwrap_or("[]");
        let name = response.principal()?;
        Principal::parse(name).ok()?.with_encoded_groups(groups.as_bytes())
    });
    principal.ok_or_else(|| Failure::usage("the node does not report this command's principal; use --principal"))
}

/// The decision and its reason. As in the brokers, Create and Delete on the cluster cover even topics with a denial.
fn decide<'a>(
    authorizer: &'a Authorizer,
    principal: &Principal,
    host: IpAddr,
    operation: Operation,
    resource: Resource<'_>,
) -> (Decision<'a>, String) {
    let of_resource = authorizer.decide(principal, host, operation, resource);
    let of_cluster = authorizer.decide(principal, host, operation, Resource::CLUSTER);
    let is_covered = resource.kind == ResourceType::Topic && matches!(operation, Operation::Create | Operation::Delete);
    if is_covered && !of_resource.allowed && of_cluster.allowed {
        return (of_cluster, format!("{} on the cluster covers all topics: {}", operation.name(), reason(of_cluster)));
    }
    (of_resource, reason(of_resource))
}

fn reason(decision: Decision<'_>) -> String {
    match (decision.reason, decision.allowed) {
        (Reason::NoAuthorizer, _) => "no authorizer is configured".to_owned(),
        (Reason::SuperUser, _) => "the principal is in super.users".to_owned(),
        (Reason::Acl(acl), true) => format!("allowed by {}", words(acl)),
        (Reason::Acl(acl), false) => format!("denied by {}", words(acl)),
        (Reason::Default, true) => "the resource has no ACLs, and allow.everyone.if.no.acl.found is true".to_owned(),
        (Reason::Default, false) => "no ACL allows it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use security::{Acl, PatternType, Permission};

    use super::*;

    #[test]
    fn permission_on_the_cluster_overrides_a_denial_on_the_topic() {
        let denial = Acl {
            kind: ResourceType::Topic,
            name: "t".into(),
            pattern: PatternType::Literal,
            principal: "Group:guests".into(),
            host: "*".into(),
            operation: Granted::All,
            permission: Permission::Deny,
        };
        let acls = Arc::new(AclIndex::new([denial]));
        let principal = Principal::user("alice").with_groups(&["guests"]);
        let allows = |allow_without_acl, operation| {
            let standard = StandardAuthorizer { allow_without_acl, acls: acls.clone(), ..Default::default() };
            let authorizer = Authorizer::Standard(standard);
            decide(&authorizer, &principal, Ipv4Addr::LOCALHOST.into(), operation, Resource::topic("t")).0.allowed
        };
        assert!(allows(true, Operation::Create) && allows(true, Operation::Delete));
        assert!(!allows(false, Operation::Create) && !allows(true, Operation::Alter));
    }
}
