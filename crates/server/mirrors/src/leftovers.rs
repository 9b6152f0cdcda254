//! Finds the topics, users and permissions that only this cluster has. In a failback, an operator has usually deleted
//! or revoked them on the standby, and a switch would bring them back. They may also be this cluster's own, which the
//! mirror cannot determine. So each text has a command that removes the item, and a setting that keeps it.
//!
//! In a failback, the source is the standby that took over from this cluster. A switch ends the copying and makes the
//! topics writable here. The principals in the setting `local.principals` may differ between the clusters.

use std::collections::BTreeSet;

use config::shell_word;
use security::{Granted, PatternType, Permission, ResourceType};
use types::{ErrorCode, Str};

use super::acls::{self, Fields, covered};
use super::settings::{LOCAL_PRINCIPALS, MirrorSettings};
use super::source::{self, Source, SourceTopics};
use super::view::View;
use super::{Mirrors, Result, passwords, patterns, switched};

/// The maximum number of topics, users or ACLs that one list of texts names.
const MAX_NAMED: usize = 20;

/// The selected topics that the source lacks, and that no mirror maintains.
pub(super) fn topics(source: &Source, view: &View, at_source: &SourceTopics) -> Vec<Str> {
    // A topic that this mirror has switched earlier belongs to this cluster, so it is no leftover. Neither is the
    // read-only topic of another mirror.
    let is_left = |name: &&Str| {
        source.settings.selects_topic(name)
            && !at_source.contains_key(*name)
            && !view.topics.contains_key(*name)
            && !switched::contains(view, name)
            && view.image.read_only_topic(name).is_none()
    };
    view.image.topic_names().filter(is_left).cloned().collect()
}

/// Describes the leftover topics, each with the commands that delete it and keep it.
/// `mirror_exists` is whether the mirror exists by the time the operator reads the texts.
pub(super) fn describe_topics(view: &View, names: &[Str], mirror_exists: bool) -> Vec<Str> {
    let texts = names.iter().map(|name| {
        // Without the separator, the command line would take such a name for a flag.
        let separator = if name.starts_with('-') { "-- " } else { "" };
        format!(
            "topic {name} exists only here: if it was deleted at the source, run \
             `vltava topics delete {separator}{name}`; to keep it, {}",
            add_pattern(view, mirror_exists, "topics.exclude", &patterns::literal(name))
        )
    });
    limited(texts, "topics")
}

/// Why a user's password should not be in this cluster, and the command that deletes it.
pub(super) fn describe_deleted_user(user: &str) -> String {
    format!("user {user} was deleted at the source, but still has a password here: run {}", deletion_of(user))
}

/// Describes the users whose deletion at the source the mirror has seen. With `may_alter`, each text also has the
/// command that keeps the user. A stopped mirror cannot be altered.
pub(super) fn deleted_users(view: &View, may_alter: bool) -> Vec<Str> {
    let texts = passwords::deleted_users(view).into_iter().map(|user| {
        let text = describe_deleted_user(&user);
        if may_alter { format!("{text}; to keep it, {}", keeping_user(view, &user)) } else { text }
    });
    limited(texts, "users")
}

/// Describes the other users that have a password only here. No mirror ran after the source had taken over, so none
/// could see their deletion.
pub(super) async fn extra_users(source: &mut Source, view: &View) -> Result<Vec<Str>> {
    let deleted = passwords::deleted_users(view);
    let mut users = passwords::local_users(&view.image);
    users.retain(|user| !deleted.contains(user) && !source.settings.local_principals.matches(&format!("User:{user}")));
    if users.is_empty() {
        return Ok(Vec::new());
    }
    // The source does not list its users. The pattern `.*` declares all principals local, which skips the check.
    let Some(at_source) = passwords::read(source).await? else {
        let mirror_exists = true;
        let cause =
            "cannot check for deleted users: grant the mirror's principal Describe on the cluster at the source";
        return Ok(vec![
            format!("{cause}; to skip that, {}", add_pattern(view, mirror_exists, LOCAL_PRINCIPALS, ".*")).into(),
        ]);
    };

    let texts = users.iter().filter(|user| !at_source.contains_key(*user)).map(|user| {
        format!(
            "user {user} has a password only here: if it was deleted at the source, run {}; to keep it, {}",
            deletion_of(user),
            keeping_user(view, user)
        )
    });
    Ok(limited(texts, "users"))
}

fn deletion_of(user: &str) -> String {
    let separator = if user.starts_with('-') { "-- " } else { "" };
    format!("`vltava users delete {separator}{}`", shell_word(user))
}

fn keeping_user(view: &View, user: &str) -> String {
    let mirror_exists = true;
    add_pattern(view, mirror_exists, LOCAL_PRINCIPALS, &patterns::literal(&format!("User:{user}")))
}

impl Mirrors {
    /// Describes what this cluster permits and the source does not: on these topics, on groups and on transactional
    /// ids.
    pub(super) async fn extra_permissions(
        &self,
        source: &mut Source,
        view: &View,
        mut topics: Vec<Str>,
    ) -> Result<Vec<Str>> {
        // There is nothing to compare if this cluster enforces no ACLs, or if all principals may differ.
        if self.parts.logs.settings.get_str("authorizer.class.name").is_empty()
            || source.settings.local_principals.has_wildcard()
        {
            return Ok(Vec::new());
        }

        let response = acls::read(source).await?;
        // A source without an authorizer permits everything.
        if ErrorCode::from_code(response.error_code) == ErrorCode::SecurityDisabled {
            return Ok(Vec::new());
        }
        if let Err(error) = source::check(response.error_code, "Describe on the cluster") {
            // The version is 0 while the mirror is being created.
            let skip = add_pattern(view, view.version != 0, LOCAL_PRINCIPALS, ".*");
            return Ok(vec![
                format!("cannot check for revoked permissions ({}); to skip that, {skip}", error.message).into(),
            ]);
        }

        // `lacking` searches the names, so they must be sorted.
        topics.sort();
        let here: BTreeSet<Fields> = acls::present(view).into_values().collect();
        let there = acls::fields_of(&response);
        let mut found = lacking(&here, &there, Permission::Allow, &topics, &source.settings);
        // A denial that only the source has also permits more here. A mirror that copies ACLs adds it by itself.
        if !source.settings.copies_acls {
            found.extend(lacking(&there, &here, Permission::Deny, &topics, &source.settings));
        }
        Ok(limited(found.iter().map(|(fields, resource)| describe_acl(view, fields, resource)), "acls"))
    }
}

/// The ACLs with this permission that have no equivalent among `others`, each with a resource to which only it applies.
/// An equivalent has the same principal, host and resource, and the same operation or All. Only the ACLs on the
/// sorted `topics`, on groups and on transactional ids count, and not those of `local.principals`.
fn lacking<'a>(
    acls: &'a BTreeSet<Fields>,
    others: &BTreeSet<Fields>,
    permission: Permission,
    topics: &[Str],
    settings: &MirrorSettings,
) -> Vec<(&'a Fields, String)> {
    // This names the resources of an ACL that matter to the mirror, as they appear in the message. A topic's ACL may
    // have been copied under a narrower pattern, so it is expanded to each of `topics` that it covers.
    let resources = |acl: &Fields| -> Vec<String> {
        let name = &acl.resource_name;
        let is_prefix = acl.pattern_type == PatternType::Prefixed.code();
        let noun = match ResourceType::from_code(acl.resource_type) {
            _ if acl.permission_type != permission.code() => return Vec::new(),
            Some(ResourceType::Topic) => {
                return covered(topics, acl.pattern_type, name).iter().map(Str::to_string).collect();
            }
            // An ACL on a single group counts only if the mirror's settings select that group.
            Some(ResourceType::Group) if is_prefix || *name == "*" || settings.selects_group(name) => "group",
            Some(ResourceType::TransactionalId) => "transactional id",
            _ => return Vec::new(),
        };
        vec![format!("{noun} {}{name}", if is_prefix { "prefix " } else { "" })]
    };

    let mut known = BTreeSet::new();
    for acl in others {
        for resource in resources(acl) {
            known.insert((acl.principal.clone(), acl.host.clone(), acl.operation, resource));
        }
    }

    let mut found = Vec::new();
    for acl in acls.iter().filter(|acl| !settings.local_principals.matches(&acl.principal)) {
        let is_known = |resource: &String| {
            let has =
                |operation: i8| known.contains(&(acl.principal.clone(), acl.host.clone(), operation, resource.clone()));
            has(acl.operation) || has(Granted::All.code())
        };
        if let Some(resource) = resources(acl).into_iter().find(|resource| !is_known(resource)) {
            found.push((acl, resource));
        }
    }
    found
}

/// The flags of `vltava acls` that select an ACL, apart from its permission type.
fn acl_flags(acl: &Fields) -> String {
    let Fields { resource_name: name, principal, host, .. } = acl;
    let flag = match ResourceType::from_code(acl.resource_type) {
        Some(ResourceType::Topic) => "topic",
        Some(ResourceType::Group) => "group",
        _ => "transactional-id",
    };
    let operation = match Granted::from_code(acl.operation) {
        Some(Granted::One(operation)) => operation.name().to_lowercase(),
        _ => "all".to_owned(),
    };
    let prefixed = if acl.pattern_type == PatternType::Prefixed.code() { " --prefixed" } else { "" };
    format!(
        "--principal {} --host {} --operation {operation} --{flag}={}{prefixed}",
        shell_word(principal),
        shell_word(host),
        shell_word(name)
    )
}

/// Describes an ACL of the source that is not copied, because it also covers the name in the ACL `local` of this
/// cluster. The text has the command that grants it anyway, and the setting that leaves it out.
pub(super) fn describe_too_wide(view: &View, acl: &Fields, local: &Fields) -> String {
    let noun = if acl.resource_type == ResourceType::Group.code() { "group" } else { "transactional id" };
    // The version is 0 while the mirror is being created.
    let skip = add_pattern(view, view.version != 0, LOCAL_PRINCIPALS, &patterns::literal(&acl.principal));
    format!(
        "an ACL of {} is not copied, because it also covers the {noun} {} of {} here: to grant that, run \
         `vltava acls add {}`; to leave it out, {skip}",
        acl.principal,
        local.resource_name,
        local.principal,
        acl_flags(acl)
    )
}

/// Describes an ACL that differs, with the command that removes the difference and the setting that accepts it.
fn describe_acl(view: &View, acl: &Fields, resource: &str) -> String {
    let principal = &acl.principal;
    let flags = acl_flags(acl);
    // The version is 0 while the mirror is being created.
    let keep = add_pattern(view, view.version != 0, LOCAL_PRINCIPALS, &patterns::literal(principal));
    if acl.permission_type == Permission::Deny.code() {
        format!(
            "{principal} has a denial on {resource} only at the source: run \
             `vltava acls add --deny {flags}`; to leave it out, {keep}"
        )
    } else {
        format!(
            "{principal} has permissions on {resource} here that it lacks at the source: if they were revoked there, \
             run `vltava acls remove --allow {flags}`; to keep them, {keep}"
        )
    }
}

/// How an operator adds a pattern to a setting of the mirror, which may not exist yet.
pub(super) fn add_pattern(view: &View, mirror_exists: bool, key: &str, pattern: &str) -> String {
    let flag = format!("--config {}", shell_word(&format!("{key}+={pattern}")));
    if mirror_exists { format!("run `vltava mirrors alter {} {flag}`", view.name) } else { format!("add `{flag}`") }
}

/// The first texts, and a last one that counts the rest.
/// `command` is the family of subcommands that lists the items.
pub(super) fn limited(mut texts: impl Iterator<Item = String>, command: &str) -> Vec<Str> {
    let mut named: Vec<Str> = texts.by_ref().take(MAX_NAMED).map(Str::from).collect();
    if let more @ 1.. = texts.count() {
        named.push(format!("{more} more differ: compare `vltava {command} list` of both clusters").into());
    }
    named
}
