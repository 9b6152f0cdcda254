//! What a user has in a cluster besides its password, and so leaves behind when that is deleted.

use std::collections::BTreeSet;

use activity_reports::ActivityQuery;
use activity_reports::usage::UsageQuery;
use types::ErrorCode;
use vltava_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Admin, AdminError, Granted, GroupFilter, PatternType,
    QuotaEntityKind, QuotaFilter,
};

/// The names that a line shows.
const MAX_SHOWN: usize = 5;

/// Everything that was found.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// Only the kinds of which the user has something.
    pub found: Vec<Leftover>,
    /// What is unknown, as sentences.
    pub notes: Vec<String>,
}

/// The things of one kind.
#[derive(Debug)]
pub struct Leftover {
    /// `acls`, `tokens`, `quotas`, `clients`, `topics` or `groups`.
    pub kind: &'static str,
    /// What they are to the user.
    pub title: &'static str,
    /// Clients have chosen some of them.
    pub names: Vec<String>,
}

impl Leftover {
    /// The first names, and the number of the others.
    pub fn some_names(&self) -> String {
        let shown = self.names[..self.names.len().min(MAX_SHOWN)].join(", ");
        match self.names.len().saturating_sub(MAX_SHOWN) {
            0 => shown,
            more => format!("{shown} and {more} more"),
        }
    }
}

impl Leftovers {
    /// Adds the names of one kind, or a note if they could not be read.
    fn add(&mut self, kind: &'static str, title: &'static str, names: Result<BTreeSet<String>, AdminError>) {
        // A cluster without ACLs or without tokens has none.
        let is_off = |code| matches!(code, ErrorCode::SecurityDisabled | ErrorCode::DelegationTokenAuthDisabled);
        match names {
            Ok(names) if names.is_empty() => {}
            Ok(names) => self.found.push(Leftover { kind, title, names: names.into_iter().collect() }),
            Err(error) if error.code().is_some_and(is_off) => {}
            Err(error) => self.notes.push(format!("the user's {kind} are unknown ({error})")),
        }
    }

    /// Adds the user's delegation tokens, and a note if some are or may be hidden. DescribeDelegationToken omits the
    /// tokens that the caller may not describe, so the brokers count them too.
    async fn add_tokens(&mut self, admin: &Admin, principal: &str) {
        let query = ActivityQuery { tokens_of: Some(principal.to_owned()), ..ActivityQuery::default() };
        // The closure recognizes the report of a broker that has answered this query. A failure only leaves the count
        // unknown, which gets a note below.
        let reports = crate::ask_all(admin, &query, |report| report.tokens.is_some()).await.unwrap_or_default();
        // The count is `None` if no broker counts tokens for this caller.
        let count = reports.of_brokers.values().filter_map(|report| report.tokens).max();
        if count == Some(0) {
            return;
        }

        let visible = tokens(admin, principal).await;
        let remedy = "listing them needs DescribeTokens on the user";
        match (count, visible.as_ref().map(BTreeSet::len)) {
            (Some(count), Ok(listed)) if listed < count => {
                self.notes.push(format!("{} of the user's tokens are hidden; {remedy}", count - listed));
            }
            (None, Ok(_)) => self.notes.push(format!("the user may have hidden tokens; {remedy}")),
            _ => {}
        }
        self.add("tokens", "delegation tokens", visible);
    }
}

/// Never fails. It finds what the caller may describe. The topics are those that the user has written, or that its ACLs
/// name for more than reading. The groups are those that its ACLs name.
pub async fn of_user(admin: &Admin, name: &str) -> Leftovers {
    // `admin` may collect its failed reads, for the command to report. `unrecorded` turns that off, because each kind
    // that cannot be read gets a note here.
    let admin = &admin.unrecorded();
    let principal = format!("User:{name}");
    let filter = AclFilter { principal: Some(principal.clone()), ..AclFilter::default() };
    let acls = admin.describe_acls(&filter).await;
    let known_acls = acls.as_deref().unwrap_or_default();

    let mut leftovers = Leftovers::default();
    let resources = acls.as_ref().map(|acls| acls.iter().map(resource).collect());
    leftovers.add("acls", "ACLs on", resources.map_err(Clone::clone));
    leftovers.add_tokens(admin, &principal).await;
    leftovers.add("quotas", "quotas", quotas(admin, name).await);
    leftovers.add("clients", "connected clients", clients(admin, &principal).await);
    leftovers.add("topics", "topics", topics(admin, &principal, known_acls).await);
    leftovers.add("groups", "groups", groups(admin, known_acls).await);

    // Without ACLs, nothing links the user to its groups or to the topics that it has not written. The note about that
    // is left out if the cluster certainly has no groups.
    let has_no_groups = async || {
        let listed = admin.list_groups(&GroupFilter::default()).await;
        listed.is_ok_and(|listed| listed.found.is_empty() && listed.failed.is_empty())
    };
    if acls.as_ref().is_ok_and(|acls| acls.is_empty()) && !has_no_groups().await {
        let note = "the user's groups and unwritten topics are unknown, because only ACLs show them and it has none";
        leftovers.notes.push(note.to_owned());
    }
    leftovers
}

fn resource(acl: &Acl) -> String {
    let more = if acl.pattern == PatternType::Prefixed { "*" } else { "" };
    format!("{} {}{more}", acl.kind.name().to_lowercase(), acl.name)
}

/// Whether an ALLOW ACL covers the resource by its name or a prefix. An ACL for `*` names no resource.
fn is_named(acls: &[Acl], kind: AclResourceType, name: &str) -> bool {
    let mut allowing = acls.iter().filter(|acl| acl.kind == kind && acl.permission == AclPermission::Allow);
    allowing
        .any(|acl| acl.name == name || (acl.pattern == PatternType::Prefixed && name.starts_with(acl.name.as_str())))
}

async fn tokens(admin: &Admin, principal: &str) -> Result<BTreeSet<String>, AdminError> {
    // The response also has the tokens that the principal may only renew.
    let tokens = admin.describe_delegation_tokens([principal]).await?;
    Ok(tokens.into_iter().filter(|token| token.owner == principal).map(|token| token.id).collect())
}

/// The user's quotas as `key=value`, each with the client id to which it is limited, if any.
async fn quotas(admin: &Admin, name: &str) -> Result<BTreeSet<String>, AdminError> {
    let mut found = BTreeSet::new();
    for (entity, quotas) in admin.describe_client_quotas(&QuotaFilter::default()).await? {
        if entity.0.get(&QuotaEntityKind::User).is_some_and(|user| user.as_deref() == Some(name)) {
            let client = match entity.0.get(&QuotaEntityKind::ClientId) {
                Some(Some(id)) => format!(" for client id '{id}'"),
                Some(None) => " for the default client id".to_owned(),
                None => String::new(),
            };
            found.extend(quotas.iter().map(|(key, value)| format!("{key}={value}{client}")));
        }
    }
    Ok(found)
}

async fn clients(admin: &Admin, principal: &str) -> Result<BTreeSet<String>, AdminError> {
    let all = crate::clients::read(admin).await?.all;
    let own = all.iter().filter(|client| client.principal == principal && client.connections > 0);
    Ok(own.map(|client| format!("'{}' at {}", client.client_id, client.host)).collect())
}

/// The topics that the user's ACLs name for more than reading, and those that the brokers have seen it write.
async fn topics(admin: &Admin, principal: &str, acls: &[Acl]) -> Result<BTreeSet<String>, AdminError> {
    let mut names: BTreeSet<String> = admin.list_topics().await?.into_iter().map(|topic| topic.name).collect();
    // A topic that the user only reads belongs to another team.
    let for_reading = [AclOperation::Read, AclOperation::Describe, AclOperation::DescribeConfigs].map(Granted::One);
    let acls = Vec::from_iter(acls.iter().filter(|acl| !for_reading.contains(&acl.operation)).cloned());
    names.retain(|name| is_named(&acls, AclResourceType::Topic, name));

    let query = ActivityQuery {
        usage: Some(UsageQuery { with_users: true, ..UsageQuery::default() }),
        ..ActivityQuery::default()
    };
    let mut reports = crate::ask_all(admin, &query, |report| report.usage.is_some()).await?;
    // `combine` merges the reports of all brokers by topic.
    let mut used = crate::topics::combine(&mut reports).topics;
    used.retain(|_, topic| {
        topic.users.iter().any(|user| user.principal == principal && user.last.written_ms.is_some())
    });
    names.extend(used.into_keys());
    Ok(names)
}

async fn groups(admin: &Admin, acls: &[Acl]) -> Result<BTreeSet<String>, AdminError> {
    let listed = admin.list_groups(&GroupFilter::default()).await?;
    if let Some(error) = listed.failed.into_values().next() {
        return Err(error);
    }
    let ids = listed.found.into_iter().map(|group| group.group_id);
    Ok(ids.filter(|id| is_named(acls, AclResourceType::Group, id)).collect())
}
