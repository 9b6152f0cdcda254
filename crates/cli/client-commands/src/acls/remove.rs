//! `vltava acls remove`: the ACLs of some resources, or after a preview all ACLs of a principal.

use clap::Args;
use terminal::exit::Failure;
use terminal::output::{Report, counted};
use vltava_client::{Acl, AclFilter, AclPermission, Admin, AdminError, Granted, PatternFilter, PatternType};

use super::{Resources, add_to_report, operation, principal, words};

/// The maximum number of prefixed ACLs that a warning names.
const MAX_NAMED: usize = 3;

/// Remove ACLs.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava acls remove --principal User:alice --topic orders           all ACLs of this principal on this topic
  vltava acls remove --principal User:alice --operation write --topic orders
  vltava acls remove --principal User:alice                          lists all ACLs of this principal
  vltava acls remove --principal User:alice --execute                removes them")]
pub(super) struct Remove {
    #[command(flatten)]
    resources: Resources,
    /// Treat the resource names as prefixes.
    #[arg(long)]
    prefixed: bool,
    /// The principal, such as User:alice; may be repeated.
    #[arg(long, value_name = "KIND:NAME", value_parser = principal)]
    principal: Vec<String>,
    /// Only for this operation; may be repeated.
    #[arg(long, value_name = "NAME", value_parser = operation, value_delimiter = ',')]
    operation: Vec<Granted>,
    /// Only ACLs with exactly this host, such as 10.0.0.1 or `*`.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// Only allow ACLs.
    #[arg(long, conflicts_with = "deny")]
    allow: bool,
    /// Only deny ACLs.
    #[arg(long)]
    deny: bool,
    /// Remove a principal's ACLs on all resources. Without it, a command without a resource only lists them.
    #[arg(long)]
    execute: bool,
}

impl Remove {
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let has_resources = !self.resources.all().is_empty();
        if !has_resources && self.principal.is_empty() {
            return Err(Failure::usage("nothing was selected; use --principal, or a resource flag such as --topic"));
        }
        let filters = self.filters();
        // Without a resource, the filters match all ACLs of the principals, so the removal needs `--execute`.
        if !has_resources && !self.execute {
            return preview(admin, &filters).await;
        }

        // Find the prefixed ACLs that will still apply. This precedes the removal, which may take away the caller's own
        // permission to list ACLs.
        let missed = if has_resources && !self.prefixed { missed_prefixes(admin, &filters).await } else { None };
        let mut report = Report::new();
        let mut removed = Vec::new();
        for (filter, outcome) in admin.delete_acls(filters).await {
            match outcome {
                Ok(gone) => removed.extend(gone),
                Err(error) => report.fail("entries of", filter.name.or(filter.principal).unwrap_or_default(), &error),
            }
        }
        removed.sort();
        removed.dedup();
        // If `vltava apply` or the operator manages one of the principals, its next run undoes the removal.
        super::warn_of_owners(admin, &removed).await;
        add_to_report(&mut report, &removed, "no matching ACLs");

        // A command without a resource also has a preview, which lists ACLs too. This JSON field lets a script
        // distinguish the removal from the preview.
        if !has_resources {
            report.set("executed", true);
        }
        if let Some(note) = missed {
            // `visible` escapes control characters, which the names in ACLs can contain.
            terminal::warn(&terminal::visible(&note));
            report.set("notes", vec![note]);
        }
        Ok(report)
    }

    /// One for each combination of resource, principal and operation.
    fn filters(&self) -> Vec<AclFilter> {
        // In a filter, `None` matches any value, so a flag that was not given restricts nothing.
        fn each<T: Clone>(values: &[T]) -> Vec<Option<T>> {
            if values.is_empty() { vec![None] } else { values.iter().cloned().map(Some).collect() }
        }
        let permission = self.allow.then_some(AclPermission::Allow).or(self.deny.then_some(AclPermission::Deny));

        let mut filters = Vec::new();
        for resource in each(&self.resources.all()) {
            // `Match` is never used here, because it would also remove the wildcard and prefixed ACLs that cover other
            // resources.
            let pattern = match (self.prefixed, resource) {
                (true, _) => PatternFilter::Exactly(PatternType::Prefixed),
                (false, Some(_)) => PatternFilter::Exactly(PatternType::Literal),
                (false, None) => PatternFilter::Any,
            };
            for principal in each(&self.principal) {
                filters.extend(each(&self.operation).into_iter().map(|operation| AclFilter {
                    kind: resource.map(|(kind, _)| kind),
                    name: resource.map(|(_, name)| name.to_owned()),
                    pattern,
                    principal: principal.clone(),
                    host: self.host.clone(),
                    operation,
                    permission,
                }));
            }
        }
        filters
    }
}

async fn find(admin: &Admin, filters: &[AclFilter]) -> Result<Vec<Acl>, AdminError> {
    let mut found = Vec::new();
    for filter in filters {
        found.extend(admin.describe_acls(filter).await?);
    }
    found.sort();
    found.dedup();
    Ok(found)
}

async fn preview(admin: &Admin, filters: &[AclFilter]) -> Result<Report, Failure> {
    let found = find(admin, filters).await?;
    let mut report = Report::new();
    add_to_report(&mut report, &found, "no matching ACLs");
    report.set("executed", false);

    if found.iter().any(|acl| acl.permission == AclPermission::Deny) {
        report.line("removing a deny ACL can give access, as through an ACL for User:*; --allow keeps the deny ACLs");
    }
    if !found.is_empty() {
        report.line(format!("nothing was removed: add --execute to remove {}", counted(found.len(), "ACL")));
    }
    Ok(report)
}

/// A warning about the prefixed ACLs that apply to the named resources, which filters for literal ones do not remove.
/// `None` if there are none, or if they cannot be read.
async fn missed_prefixes(admin: &Admin, filters: &[AclFilter]) -> Option<String> {
    // `Match` finds every ACL that applies to the name: literal, wildcard and prefixed.
    let widen = |filter: &AclFilter| AclFilter { pattern: PatternFilter::Match, ..filter.clone() };
    let mut missed = find(admin, &Vec::from_iter(filters.iter().map(widen))).await.ok()?;
    missed.retain(|acl| acl.pattern == PatternType::Prefixed);
    if missed.is_empty() {
        return None;
    }

    let mut named: Vec<String> = missed.iter().take(MAX_NAMED).map(words).collect();
    if missed.len() > MAX_NAMED {
        named.push(format!("and {} more", missed.len() - MAX_NAMED));
    }
    Some(format!("prefixed ACLs still apply: {}; to remove one, name its prefix and add --prefixed", named.join(", ")))
}
