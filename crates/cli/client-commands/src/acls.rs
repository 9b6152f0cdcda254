//! `vltava acls list|add|remove|explain`: manages ACLs.

mod explain;
mod remove;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use terminal::roles::{self, Role, Scope, Service};
use vltava_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Admin, AdminError, Granted, PatternFilter,
    PatternType,
};

/// The name of the one cluster.
pub const CLUSTER: &str = "kafka-cluster";

/// Manage access control lists (ACLs).
#[derive(Debug, Args)]
pub struct Acls {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(List),
    Add(Add),
    Remove(remove::Remove),
    Explain(explain::Explain),
}

/// List all ACLs, or those that match a resource or a principal.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava acls list
  vltava acls list --topic orders              includes wildcard and prefixed ACLs that match
  vltava acls list --principal User:alice --json")]
struct List {
    #[command(flatten)]
    resources: Resources,
    /// Only ACLs of this principal, such as User:alice.
    #[arg(long, value_name = "KIND:NAME", value_parser = principal)]
    principal: Option<String>,
}

/// Add the ACLs of a role, or one for each combination of principal, operation, host and resource.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava acls add --principal User:shop --role producer,consumer --topic orders --group shop
  vltava acls add --service connectors --role consumer --topic orders
  vltava acls add --service registry                              all that the service needs
  vltava acls add --principal User:alice --operation read,describe --topic orders
  vltava acls add --principal User:alice --operation read --group shop- --prefixed
  vltava acls add --principal 'User:*' --operation all --topic secrets --deny")]
struct Add {
    #[command(flatten)]
    resources: Resources,
    #[command(flatten)]
    entry: Entry,
}

/// The resources of the ACLs. Each flag may be repeated; `*` matches all names.
#[derive(Debug, Args)]
struct Resources {
    /// A topic.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group.
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// The cluster resource.
    #[arg(long)]
    cluster: bool,
    /// A transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, by its id.
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user for whom other principals may create delegation tokens, such as User:alice.
    #[arg(long, value_name = "KIND:NAME")]
    user: Vec<String>,
}

/// The principals, operations, hosts and permission type of the ACLs.
#[derive(Debug, Args)]
struct Entry {
    /// The principal, such as User:alice; may be repeated. User:* matches all users.
    #[arg(long, required_unless_present = "service", value_name = "KIND:NAME", value_parser = principal)]
    principal: Vec<String>,
    /// The principal of this service's certificate. Without --role and --operation, it gets the service's own role.
    #[arg(long, value_enum, value_name = "NAME", value_delimiter = ',', hide_possible_values = true)]
    service: Vec<Service>,
    /// Allow what this job needs: producer, consumer, queue, streams, monitor or a service's name; may be repeated.
    #[arg(long, value_enum, value_name = "NAME", value_delimiter = ',', hide_possible_values = true)]
    #[arg(conflicts_with_all = ["operation", "deny", "cluster", "delegation_token", "user"])]
    role: Vec<Role>,
    /// The operation, such as read, write, describe, alter-configs or all; may be repeated.
    #[arg(long, value_name = "NAME", value_parser = operation, value_delimiter = ',')]
    #[arg(required_unless_present_any = ["role", "service"])]
    operation: Vec<Granted>,
    /// Only from this IP address or CIDR range, such as 10.0.0.0/8; may be repeated.
    #[arg(long, value_name = "ADDRESS", default_value = "*")]
    host: Vec<String>,
    /// Treat the resource names as prefixes.
    #[arg(long)]
    prefixed: bool,
    /// Let `*` or a prefix include the services' own topics and groups, which contain passwords.
    #[arg(long, conflicts_with = "deny")]
    include_internal: bool,
    /// Deny the operations. A deny ACL overrides any allow ACL.
    #[arg(long)]
    deny: bool,
}

/// An operation by Kafka's name, however it is written: `DescribeConfigs`, `describe-configs`, `DESCRIBE_CONFIGS`.
pub fn operation(text: &str) -> Result<Granted, String> {
    let plain = |name: &str| name.replace(['-', '_'], "").to_lowercase();
    let wanted = plain(text.trim());
    if wanted == "all" {
        return Ok(Granted::All);
    }
    let known = AclOperation::ALL.into_iter().find(|known| plain(known.name()) == wanted);
    known.map(Granted::One).ok_or_else(|| {
        let mut names = vec!["all".to_owned()];
        names.extend(AclOperation::ALL.iter().map(|operation| operation.name().to_lowercase().replace('_', "-")));
        let nearest = config::nearest_of(names.iter().map(String::as_str), &text.to_lowercase());
        let nearest = nearest.map(|nearest| format!(": did you mean '{nearest}'?")).unwrap_or_default();
        format!("expected one of {}{nearest}", names.join(", "))
    })
}

/// Kafka's name for an ACL's operation.
pub fn operation_name(granted: Granted) -> &'static str {
    match granted {
        Granted::All => "ALL",
        Granted::One(operation) => operation.name(),
    }
}

fn principal(text: &str) -> Result<String, String> {
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("expected a principal type and name, such as User:alice".to_owned()),
    }
}

impl Resources {
    fn all(&self) -> Vec<(AclResourceType, &str)> {
        fn named(kind: AclResourceType, names: &[String]) -> Vec<(AclResourceType, &str)> {
            names.iter().map(|name| (kind, name.as_str())).collect()
        }
        let mut all = named(AclResourceType::Topic, &self.topic);
        all.extend(named(AclResourceType::Group, &self.group));
        if self.cluster {
            all.push((AclResourceType::Cluster, CLUSTER));
        }
        all.extend(named(AclResourceType::TransactionalId, &self.transactional_id));
        all.extend(named(AclResourceType::DelegationToken, &self.delegation_token));
        all.extend(named(AclResourceType::User, &self.user));
        all
    }

    /// The same, but fails if there is none.
    fn some(&self) -> Result<Vec<(AclResourceType, &str)>, Failure> {
        match self.all() {
            all if all.is_empty() => {
                Err(Failure::usage("no resource was given; use --topic, --group, --cluster or another resource flag"))
            }
            all => Ok(all),
        }
    }
}

impl Acls {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Acls { mut connect, verb } = self;
        // A destructive command prints which cluster the current profile has chosen.
        connect.is_destructive = matches!(verb, Verb::Remove(_));
        connect.run(async |admin: Admin| match verb {
            Verb::List(verb) => verb.run(&admin).await,
            Verb::Add(verb) => verb.run(&admin).await,
            Verb::Remove(verb) => verb.run(&admin).await,
            Verb::Explain(verb) => verb.run(&admin).await,
        })
    }
}

impl List {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let resources = self.resources.all();
        // `Match` also finds the wildcard and prefixed ACLs that apply to the resource. `None` selects all resources.
        let filter_for = |resource: Option<&(AclResourceType, &str)>| AclFilter {
            kind: resource.map(|(kind, _)| *kind),
            name: resource.map(|(_, name)| (*name).to_owned()),
            pattern: if resource.is_some() { PatternFilter::Match } else { PatternFilter::Any },
            principal: self.principal.clone(),
            ..AclFilter::default()
        };
        let filters: Vec<AclFilter> = if resources.is_empty() {
            vec![filter_for(None)]
        } else {
            resources.iter().map(|resource| filter_for(Some(resource))).collect()
        };
        let mut found = Vec::new();
        for filter in &filters {
            found.extend(admin.describe_acls(filter).await?);
        }
        // One wildcard or prefixed ACL can match several filters.
        found.sort();
        found.dedup();
        let mut report = Report::new();
        add_to_report(&mut report, &found, "no ACLs");
        Ok(report)
    }
}

impl Add {
    /// The ACLs that the flags describe, all for the host `*`. `run` then copies each one for the hosts of `--host`.
    ///
    /// A role is a named set of ACLs for one job, such as `producer`. A service is a part of Vltava that connects with
    /// its own certificate, such as the Schema Registry.
    fn acls(&self) -> Result<Vec<Acl>, Failure> {
        let Add { resources, entry } = self;
        // Without a role and an operation, clap requires `--service`. Each service then gets its own fixed ACLs, which
        // no resource, principal, `--deny` or `--prefixed` may qualify.
        if entry.role.is_empty() && entry.operation.is_empty() {
            if !resources.all().is_empty() || !entry.principal.is_empty() || entry.deny || entry.prefixed {
                return Err(Failure::usage("say what to allow with --role or --operation"));
            }
            return Ok(entry.service.iter().flat_map(|service| service.acls()).collect());
        }

        // A role is a template, and these names fill its placeholders. `roles::acls` fails if a role needs a name that
        // is missing, or if no role uses a given one.
        let scope = Scope {
            topics: resources.topic.clone(),
            groups: resources.group.clone(),
            transactional_ids: resources.transactional_id.clone(),
            is_prefixed: entry.prefixed,
            includes_internal: entry.include_internal,
        };
        let services = entry.service.iter().map(|service| service.principal());
        let principals: Vec<String> = entry.principal.iter().cloned().chain(services).collect();

        let mut acls = Vec::new();
        for principal in &principals {
            if !entry.role.is_empty() {
                acls.extend(roles::acls(&entry.role, principal, &scope)?);
                continue;
            }
            self.check_internal_topics(principal)?;
            for (kind, name) in resources.some()? {
                acls.extend(entry.operation.iter().map(|&operation| Acl {
                    kind,
                    pattern: if entry.prefixed { PatternType::Prefixed } else { PatternType::Literal },
                    name: name.into(),
                    principal: principal.into(),
                    host: "*".into(),
                    operation,
                    permission: if entry.deny { AclPermission::Deny } else { AclPermission::Allow },
                }));
            }
        }
        Ok(acls)
    }

    /// Fails if `--operation` would let the principal read an internal topic that the user has not named. It adds no
    /// denials as a role does, because the principal may be a service or an administrator that needs those topics.
    fn check_internal_topics(&self, principal: &str) -> Result<(), Failure> {
        let Add { resources, entry } = self;
        let reads = entry.operation.iter().any(|it| matches!(it, Granted::All | Granted::One(AclOperation::Read)));
        if !reads || entry.deny || entry.include_internal {
            return Ok(());
        }
        for topic in resources.topic.iter().filter(|topic| entry.prefixed || *topic == "*") {
            let scope = Scope { topics: vec![topic.clone()], is_prefixed: entry.prefixed, ..Scope::default() };
            // The role rejects a pattern that overlaps an internal name, or limits it with denials.
            let of_role = roles::acls(&[Role::Consumer], principal, &scope);
            if !of_role.is_ok_and(|acls| acls.iter().all(|acl| acl.permission == AclPermission::Allow)) {
                return Err(Failure::usage(terminal::visible(&format!(
                    "--topic '{topic}' would let {principal} read internal topics, which have the connectors' passwords \
                     and the history of all changes; name other topics, use --role consumer, which keeps `*` away from \
                     them, or add --include-internal"
                ))));
            }
        }
        Ok(())
    }

    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut for_any_host = self.acls()?;
        if !self.entry.role.is_empty() {
            reconcile_roles(admin, &mut for_any_host).await?;
        }

        let mut acls = Vec::new();
        for acl in for_any_host {
            acls.extend(self.entry.host.iter().map(|host| Acl { host: host.into(), ..acl.clone() }));
        }

        let mut report = Report::new();
        let mut added = Vec::new();
        for (acl, outcome) in create_denials_first(admin, acls).await {
            match outcome {
                Ok(()) => added.push(acl),
                Err(error) => report.fail("entry", words(&acl), &error),
            }
        }

        warn_of_owners(admin, &added).await;
        add_to_report(&mut report, &added, "nothing was added");

        // Warn of the added ACLs that will not apply as they appear to.
        let mut notes: Vec<String> = added.iter().filter_map(|acl| principal_warning(&acl.principal)).collect();
        notes.sort();
        notes.dedup();
        // A denial for a `Group:` principal has no effect on a broker that reads no groups from OAuth tokens.
        if added.iter().any(|acl| acl.denied_group().is_some()) {
            notes.extend(explain::missing_claim_note(admin).await);
        }
        for note in notes.iter() {
            report.line(format!("Warning: {note}"));
        }
        if !notes.is_empty() {
            report.set("notes", notes);
        }
        Ok(report)
    }
}

/// Fits the ACLs of roles to those that their principals have already.
/// It drops each new denial that would take away a permission that the principal has, and prints a warning for such a
/// difference.
pub(crate) async fn reconcile_roles(admin: &Admin, acls: &mut Vec<Acl>) -> Result<(), Failure> {
    let mut existing = Vec::new();
    for principal in BTreeSet::from_iter(acls.iter().map(|acl| acl.principal.to_string())) {
        existing.extend(admin.describe_acls(&AclFilter { principal: Some(principal), ..AclFilter::default() }).await?);
    }
    for warning in roles::reconcile(acls, &existing) {
        terminal::warn(&terminal::visible(&warning));
    }
    Ok(())
}

/// Creates no allow ACL unless all deny ACLs exist, because these may be what limits it.
/// The ACLs that were therefore not attempted are missing from the result.
pub(crate) async fn create_denials_first(admin: &Admin, acls: Vec<Acl>) -> BTreeMap<Acl, Result<(), AdminError>> {
    let (denials, allows): (Vec<Acl>, Vec<Acl>) =
        acls.into_iter().partition(|acl| acl.permission == AclPermission::Deny);
    let mut outcomes = BTreeMap::new();
    for part in [denials, allows] {
        if !part.is_empty() && outcomes.values().all(Result::is_ok) {
            outcomes.extend(admin.create_acls(part).await);
        }
    }
    outcomes
}

/// Warns if `vltava apply` or the operator manages one of these principals, because its next run undoes the change.
async fn warn_of_owners(admin: &Admin, changed: &[Acl]) {
    let principals = changed.iter().map(|acl| acl.principal.to_string()).collect();
    crate::ownership::warn(admin, crate::ownership::USER, principals).await;
}

/// Why an ACL for this principal will not apply as it appears to. Kafka accepts such ACLs, so they are not rejected.
fn principal_warning(principal: &str) -> Option<String> {
    let (kind, name) = principal.split_once(':')?;
    let known = ["User", "Group"].into_iter().find(|known| known.eq_ignore_ascii_case(kind))?;
    (known != kind).then(|| format!("{principal} does not match {known}:{name}, because the type is case-sensitive."))
}

/// Adds the ACLs as a table and as JSON. `empty` is printed instead of an empty table.
fn add_to_report(report: &mut Report, acls: &[Acl], empty: &str) {
    let mut table = Table::new(&["PRINCIPAL", "HOST", "MAY", "OPERATION", "RESOURCE", "NAME"]);
    for acl in acls {
        table.row([
            acl.principal.to_string(),
            acl.host.to_string(),
            if acl.permission == AclPermission::Allow { "yes" } else { "no" }.to_owned(),
            operation_name(acl.operation).to_owned(),
            acl.kind.name().to_owned(),
            shown_name(acl),
        ]);
    }
    report.table(&table, empty);
    report.set("acls", acls.iter().map(document).collect::<Vec<_>>());
}

/// A prefixed name ends with an ellipsis.
fn shown_name(acl: &Acl) -> String {
    if acl.pattern == PatternType::Prefixed { format!("{}…", acl.name) } else { acl.name.to_string() }
}

/// An ACL in one line, for messages.
fn words(acl: &Acl) -> String {
    format!("{} {} {} {}", acl.principal, operation_name(acl.operation), acl.kind.name(), shown_name(acl))
}

fn document(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal.as_str(), "host": acl.host.as_str(), "operation": operation_name(acl.operation),
        "permission": if acl.permission == AclPermission::Allow { "ALLOW" } else { "DENY" },
        "resource": acl.kind.name(), "name": acl.name.as_str(),
        "pattern": if acl.pattern == PatternType::Prefixed { "PREFIXED" } else { "LITERAL" },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_read_however_they_are_written() {
        for text in ["DescribeConfigs", "describe-configs", "DESCRIBE_CONFIGS"] {
            assert_eq!(operation(text), Ok(Granted::One(AclOperation::DescribeConfigs)));
        }
        assert_eq!(operation("All"), Ok(Granted::All));
        assert!(operation("reed").unwrap_err().ends_with("did you mean 'read'?"));
    }
}
