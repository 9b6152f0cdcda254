//! `kafka-acls`.

use std::collections::BTreeMap;
use std::fmt;

use clap::{ArgAction, Parser, ValueEnum};
use client_commands::acls::{CLUSTER, operation, operation_name};
use terminal::exit::Failure;
use vltava_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Admin, Granted, PatternFilter, PatternType,
};

use super::arguments::EitherBootstrap;
use super::exceptions::exception;
use super::printed::Printed;

/// List, add and remove ACLs.
#[derive(Debug, Parser)]
pub(crate) struct Acls {
    #[command(flatten)]
    bootstrap: EitherBootstrap,
    /// Add ACLs.
    #[arg(long)]
    add: bool,
    /// Remove ACLs.
    #[arg(long)]
    remove: bool,
    /// List ACLs.
    #[arg(long)]
    list: bool,
    /// A topic, or *.
    #[arg(long, value_name = "NAME", action = ArgAction::Append)]
    topic: Vec<String>,
    /// A group, or *.
    #[arg(long, value_name = "ID", action = ArgAction::Append)]
    group: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// A transactional id, or *.
    #[arg(long, value_name = "ID", action = ArgAction::Append)]
    transactional_id: Vec<String>,
    /// A delegation token, or *.
    #[arg(long, value_name = "ID", action = ArgAction::Append)]
    delegation_token: Vec<String>,
    /// A user for whom other principals may create delegation tokens.
    #[arg(long, value_name = "KIND:NAME", action = ArgAction::Append)]
    user_principal: Vec<String>,
    /// The pattern type of the resource names.
    #[arg(long, value_enum, ignore_case = true, default_value = "LITERAL")]
    resource_pattern_type: Pattern,
    /// The operation to allow or deny [default: All].
    #[arg(long, value_name = "NAME", value_parser = operation, action = ArgAction::Append)]
    operation: Vec<Granted>,
    /// A principal to allow.
    #[arg(long, value_name = "KIND:NAME", action = ArgAction::Append)]
    allow_principal: Vec<String>,
    /// A principal to deny.
    #[arg(long, value_name = "KIND:NAME", action = ArgAction::Append)]
    deny_principal: Vec<String>,
    /// A host from which the allowed principals have access.
    #[arg(long, value_name = "ADDRESS", action = ArgAction::Append)]
    allow_host: Vec<String>,
    /// A host from which the denied principals are denied access.
    #[arg(long, value_name = "ADDRESS", action = ArgAction::Append)]
    deny_host: Vec<String>,
    /// List the ACLs of this principal.
    #[arg(long, value_name = "KIND:NAME", action = ArgAction::Append)]
    principal: Vec<String>,
    /// The ACLs that a producer needs.
    #[arg(long)]
    producer: bool,
    /// The ACLs that a consumer needs.
    #[arg(long)]
    consumer: bool,
    /// With --producer: include the ACL for idempotent writes.
    #[arg(long)]
    idempotent: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    force: bool,
}

/// `PatternType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "UPPER")]
enum Pattern {
    Any,
    Match,
    Literal,
    Prefixed,
}

/// The resource of an ACL: Kafka's `ResourcePattern`, or its filter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct About {
    kind: AclResourceType,
    name: String,
    pattern: Pattern,
}

/// The principal, host, operation and permission of an ACL: Kafka's `AccessControlEntry`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    principal: String,
    host: String,
    operation: Granted,
    permission: AclPermission,
}

impl fmt::Display for About {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pattern = format!("{:?}", self.pattern).to_uppercase();
        write!(f, "ResourcePattern(resourceType={}, name={}, patternType={pattern})", kind_name(self.kind), self.name)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let permission = if self.permission == AclPermission::Allow { "ALLOW" } else { "DENY" };
        let Entry { principal, host, operation, .. } = self;
        let operation = operation_name(*operation);
        write!(f, "(principal={principal}, host={host}, operation={operation}, permissionType={permission})")
    }
}

fn kind_name(kind: AclResourceType) -> &'static str {
    match kind {
        AclResourceType::Topic => "TOPIC",
        AclResourceType::Group => "GROUP",
        AclResourceType::Cluster => "CLUSTER",
        AclResourceType::TransactionalId => "TRANSACTIONAL_ID",
        AclResourceType::DelegationToken => "DELEGATION_TOKEN",
        AclResourceType::User => "USER",
    }
}

/// ACL entries by resource.
type Entries = BTreeMap<About, Vec<Entry>>;

impl Acls {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        self.check()?;
        let wanted = if self.list { Entries::new() } else { self.wanted()? };
        let admin = self.bootstrap.connect()?.admin()?;
        let mut printed = Printed::new();
        let done = match (self.add, self.remove) {
            (true, _) => add(&admin, wanted, &mut printed).await,
            (_, true) => self.remove(&admin, wanted, &mut printed).await,
            _ => self.list(&admin, &mut printed).await,
        };
        // As in Kafka's tool, this error goes to standard output. `fail` sets the exit code to 1.
        if let Err(error) = done {
            printed.line(format!("Error while executing ACL command: {error}"));
            printed.fail();
        }
        Ok(printed)
    }

    /// Kafka's rules of which flags go together.
    fn check(&self) -> Result<(), Failure> {
        let role = self.producer || self.consumer;
        let named = [&self.allow_principal, &self.deny_principal, &self.allow_host, &self.deny_host];
        // A consumer needs a topic and a group. Only `--producer` allows the cluster or a transactional id besides.
        let with_consumer = !self.topic.is_empty()
            && !self.group.is_empty()
            && (self.producer || !self.cluster && self.transactional_id.is_empty());
        // Each rule is a condition that must hold, with the message for when it does not.
        let rules = [
            (
                [self.add, self.remove, self.list].into_iter().filter(|is_given| *is_given).count() == 1,
                "Command must include exactly one action: --list, --add, --remove. ",
            ),
            (
                !self.list || !role && named.iter().all(|names| names.is_empty()),
                "--list cannot be used with --producer, --consumer, --allow-host, --allow-principal, --deny-host or --deny-principal",
            ),
            (
                !role || self.operation.is_empty() && self.deny_principal.is_empty() && self.deny_host.is_empty(),
                "--producer and --consumer cannot be used with --operation, --deny-principal or --deny-host",
            ),
            (self.principal.is_empty() || self.list, "The --principal option is only available if --list is set"),
            (!self.producer || !self.topic.is_empty(), "With --producer you must specify a --topic"),
            (!self.idempotent || self.producer, "The --idempotent option is only available if --producer is set"),
            (
                !self.consumer || with_consumer,
                "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should be specified.",
            ),
        ];
        match rules.into_iter().find(|(holds, _)| !holds) {
            Some((_, message)) => Err(Failure::new(message)),
            None => Ok(()),
        }
    }

    /// The resources that the flags name.
    fn about(&self) -> Vec<About> {
        let of = |kind, names: &[String]| {
            let about =
                |name: &String| About { kind, name: name.trim().to_owned(), pattern: self.resource_pattern_type };
            names.iter().map(about).collect::<Vec<_>>()
        };
        let mut all = of(AclResourceType::Topic, &self.topic);
        // The cluster has one fixed name, so `--cluster` counts only with the literal pattern type.
        if self.resource_pattern_type == Pattern::Literal && self.cluster {
            all.push(the_cluster());
        }
        all.extend(of(AclResourceType::Group, &self.group));
        all.extend(of(AclResourceType::TransactionalId, &self.transactional_id));
        all.extend(of(AclResourceType::DelegationToken, &self.delegation_token));
        all.extend(of(AclResourceType::User, &self.user_principal));
        all
    }

    /// An entry for each combination of principal, host and operation. Without a host flag, the host is `*`.
    fn entries(&self, operations: &[Granted]) -> Result<Vec<Entry>, Failure> {
        let mut entries = Vec::new();
        let sides = [
            (AclPermission::Allow, &self.allow_principal, &self.allow_host),
            (AclPermission::Deny, &self.deny_principal, &self.deny_host),
        ];
        for (permission, principals, hosts) in sides {
            let anywhere = ["*".to_owned()];
            let hosts = if hosts.is_empty() { &anywhere[..] } else { hosts };
            for principal in principals {
                let principal = principal_of(principal)?;
                for &operation in operations {
                    entries.extend(hosts.iter().map(|host| Entry {
                        principal: principal.clone(),
                        host: host.trim().to_owned(),
                        operation,
                        permission,
                    }));
                }
            }
        }
        entries.sort();
        entries.dedup();
        Ok(entries)
    }

    /// The ACLs to add or remove.
    /// A resource without entries stands for all of its ACLs, which only `--remove` accepts.
    fn wanted(&self) -> Result<Entries, Failure> {
        use AclOperation::*;
        let about = self.about();
        if about.is_empty() {
            return Err(Failure::new(
                "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token <Delegation Token ID>",
            ));
        }

        let pattern = self.resource_pattern_type;
        // `Any` and `Match` exist only in filters. A stored ACL is literal or prefixed.
        if self.add && !matches!(pattern, Pattern::Literal | Pattern::Prefixed) {
            let pattern = format!("{pattern:?}").to_uppercase();
            let words = format!("A '--resource-pattern-type' value of '{pattern}' is not valid when adding acls.");
            return Err(Failure::new(words));
        }

        let mut wanted = Entries::new();
        if !self.producer && !self.consumer {
            let operations = if self.operation.is_empty() { &[Granted::All][..] } else { &self.operation };
            let entries = self.entries(operations)?;
            wanted.extend(about.iter().map(|about| (about.clone(), entries.clone())));
        }

        // `--producer` and `--consumer` stand for these operations on the named resources of each type.
        let producer: &[(AclResourceType, &[AclOperation])] = &[
            (AclResourceType::Topic, &[Write, Describe, Create]),
            (AclResourceType::TransactionalId, &[Write, Describe]),
        ];
        let consumer: &[(AclResourceType, &[AclOperation])] =
            &[(AclResourceType::Topic, &[Read, Describe]), (AclResourceType::Group, &[Read])];
        for (is_given, needs) in [(self.producer, producer), (self.consumer, consumer)] {
            for (kind, operations) in needs.iter().filter(|_| is_given) {
                let granted: Vec<Granted> = operations.iter().copied().map(Granted::One).collect();
                for about in about.iter().filter(|about| about.kind == *kind) {
                    wanted.entry(about.clone()).or_default().extend(self.entries(&granted)?);
                }
            }
        }
        // IdempotentWrite is an operation on the cluster, so it needs no resource flag.
        if self.idempotent {
            wanted.insert(the_cluster(), self.entries(&[Granted::One(IdempotentWrite)])?);
        }

        for (about, entries) in &mut wanted {
            entries.sort();
            entries.dedup();
            check_operations(about, entries)?;
        }
        if self.add && wanted.values().any(Vec::is_empty) {
            let words = "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.";
            return Err(Failure::new(words));
        }
        Ok(wanted)
    }

    /// Deletes the ACLs of each resource, after a confirmation unless `--force` is given.
    async fn remove(&self, admin: &Admin, wanted: Entries, printed: &mut Printed) -> Result<(), Failure> {
        for (about, entries) in wanted {
            let question = match entries.is_empty() {
                true => format!("Are you sure you want to delete all ACLs for resource filter `{about}`? (y/n)"),
                false => format!(
                    "Are you sure you want to remove ACLs: \n {}\n from resource filter `{about}`? (y/n)",
                    lines(&entries)
                ),
            };
            if !self.force && !confirmed(&question, printed)? {
                continue;
            }
            let filters: Vec<AclFilter> = match entries.is_empty() {
                true => vec![filter(&about, None)],
                false => entries.into_iter().map(|entry| filter(&about, Some(entry))).collect(),
            };
            for outcome in admin.delete_acls(filters).await.into_values() {
                outcome.map_err(|error| Failure::new(exception(&error)))?;
            }
        }
        Ok(())
    }

    /// Prints the ACLs of the named resources, or of all. With `--principal`, it prints a section for each principal.
    async fn list(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let about = self.about();
        let filters = match about.is_empty() {
            true => vec![AclFilter::default()],
            false => about.iter().map(|about| filter(about, None)).collect(),
        };
        let mut all = Entries::new();
        for filter in &filters {
            all.extend(found(admin, filter).await?);
        }
        if self.principal.is_empty() {
            print_result(&all, printed);
        }
        for principal in &self.principal {
            let principal = principal_of(principal)?;
            printed.line(format!("ACLs for principal `{principal}`"));
            let mut own = all.clone();
            for entries in own.values_mut() {
                entries.retain(|entry| entry.principal == principal);
            }
            own.retain(|_, entries| !entries.is_empty());
            print_result(&own, printed);
        }
        Ok(())
    }
}

/// Creates the ACLs that do not exist yet, and reports those that do.
async fn add(admin: &Admin, wanted: Entries, printed: &mut Printed) -> Result<(), Failure> {
    for (about, mut entries) in wanted {
        let present = found(admin, &filter(&about, None)).await?.remove(&about).unwrap_or_default();
        for entry in entries.extract_if(.., |entry| present.contains(entry)) {
            printed.line(format!("Acl (pattern={about}, entry={entry}) already exists."));
        }
        if entries.is_empty() {
            continue;
        }
        printed.line(format!("Adding ACLs for resource `{about}`: \n {}\n", lines(&entries)));
        let acls = entries.into_iter().map(|entry| Acl {
            kind: about.kind,
            pattern: if about.pattern == Pattern::Prefixed { PatternType::Prefixed } else { PatternType::Literal },
            name: about.name.as_str().into(),
            principal: entry.principal.into(),
            host: entry.host.into(),
            operation: entry.operation,
            permission: entry.permission,
        });
        for outcome in admin.create_acls(acls).await.into_values() {
            outcome.map_err(|error| Failure::new(exception(&error)))?;
        }
    }
    Ok(())
}

fn the_cluster() -> About {
    About { kind: AclResourceType::Cluster, name: CLUSTER.to_owned(), pattern: Pattern::Literal }
}

fn principal_of(text: &str) -> Result<String, Failure> {
    let text = text.trim();
    match text.split_once(':') {
        Some((kind, _)) if !kind.is_empty() => Ok(text.to_owned()),
        _ => Err(Failure::new(format!("expected a string in format principalType:principalName but got {text}"))),
    }
}

/// Fails if an entry has an operation that does not apply to this type of resource.
fn check_operations(about: &About, entries: &[Entry]) -> Result<(), Failure> {
    let valid = about.kind.operations();
    let is_valid = |entry: &Entry| match entry.operation {
        Granted::All => true,
        Granted::One(operation) => valid.contains(&operation),
    };
    if entries.iter().all(is_valid) {
        return Ok(());
    }
    let names: Vec<&str> = valid.iter().map(|operation| operation.name()).chain(["ALL"]).collect();
    let kind = kind_name(about.kind);
    Err(Failure::new(format!("ResourceType {kind} only supports operations [{}]", names.join(", "))))
}

/// The filter for one entry of a resource, or with `None` for all of its entries.
fn filter(about: &About, entry: Option<Entry>) -> AclFilter {
    let pattern = match about.pattern {
        Pattern::Any => PatternFilter::Any,
        Pattern::Match => PatternFilter::Match,
        Pattern::Literal => PatternFilter::Exactly(PatternType::Literal),
        Pattern::Prefixed => PatternFilter::Exactly(PatternType::Prefixed),
    };
    AclFilter {
        kind: Some(about.kind),
        name: Some(about.name.clone()),
        pattern,
        operation: entry.as_ref().map(|entry| entry.operation),
        permission: entry.as_ref().map(|entry| entry.permission),
        host: entry.as_ref().map(|entry| entry.host.clone()),
        principal: entry.map(|entry| entry.principal),
    }
}

/// The cluster's ACLs that match the filter, grouped by resource.
async fn found(admin: &Admin, filter: &AclFilter) -> Result<Entries, Failure> {
    let mut entries = Entries::new();
    let acls = admin.describe_acls(filter).await.map_err(|error| Failure::new(exception(&error)))?;
    for acl in acls {
        let pattern = if acl.pattern == PatternType::Literal { Pattern::Literal } else { Pattern::Prefixed };
        let about = About { kind: acl.kind, name: acl.name.into(), pattern };
        entries.entry(about).or_default().push(Entry {
            principal: acl.principal.into(),
            host: acl.host.into(),
            operation: acl.operation,
            permission: acl.permission,
        });
    }
    Ok(entries)
}

fn lines(entries: &[Entry]) -> String {
    let lines: Vec<String> = entries.iter().map(|entry| format!("\t{entry}")).collect();
    lines.join("\n")
}

fn print_result(all: &Entries, printed: &mut Printed) {
    for (about, entries) in all {
        printed.line(format!("Current ACLs for resource `{about}`:\n{}\n", lines(entries)));
    }
}

/// Asks before something is removed. What was printed so far comes first.
/// Returns true if the reply is `y`.
fn confirmed(question: &str, printed: &mut Printed) -> Result<bool, Failure> {
    std::mem::take(printed).print()?;
    terminal::print(&format!("{question}\n"))?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_concerns_the_cluster_only_and_always_when_it_is_idempotent() {
        let of_cluster = |more: &str| {
            let acls = Acls::parse_from(format!("kafka-acls --producer --topic t {more}").split(' '));
            acls.wanted().expect("valid").get(&the_cluster()).map(Vec::len)
        };
        assert_eq!(of_cluster("--remove --cluster"), None, "no entries would mean all of them");
        assert_eq!(of_cluster("--add --allow-principal User:a --idempotent"), Some(1));
        assert_eq!(of_cluster("--add --allow-principal User:a --idempotent --resource-pattern-type prefixed"), Some(1));
    }
}
