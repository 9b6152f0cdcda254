//! Copies ACLs, if the mirror is set to. Those of the cluster resource stay behind, so that the source cannot lock out
//! this cluster's operators or appoint new ones. Only ACLs that the mirror has created are deleted, and one that an
//! operator has deleted here is not created again.

use std::collections::{BTreeMap, BTreeSet};

use metadata::image::mirror::{MirroredTopic, TopicState, acls_resource, encode_offsets};
use security::{PatternType, Permission, ResourceType};
use types::{Str, Uuid};
use wire::describe_acls_response::Resource;
use wire::mirror_update::Acl;
use wire::{DescribeAclsRequest, DescribeAclsResponse, MirrorUpdate};

use super::Result;
use super::settings::MirrorSettings;
use super::source::{self, Source};
use super::view::{View, setting};

/// The code of ANY in each field of a filter.
const ANY: i8 = 1;
/// The principals that one response names.
const MAX_NOTES: usize = 20;

/// The key of the fingerprints of the source's ACLs that have existed here.
const APPLIED: &str = "state.acls";

/// Resource type, pattern type, operation and permission; resource name, principal and host.
type Fields = ([i8; 4], [Str; 3]);

/// The update that makes the copied ACLs equal to the source's, if they differ.
pub(super) async fn plan(source: &mut Source, view: &View) -> Result<Option<MirrorUpdate>> {
    if !source.settings.copies_acls {
        return Ok(None);
    }
    let response = read(source).await?;
    let (mut wanted, topics) = (BTreeSet::<Fields>::new(), Topics::of(view));
    for resource in &response.resources {
        for it in &resource.acls {
            let is_denial = it.permission_type == Permission::Deny.code();
            for (pattern_type, name) in patterns(resource, is_denial, &source.settings, &topics) {
                let codes = [resource.resource_type, pattern_type, it.operation, it.permission_type];
                wanted.insert((codes, [name, it.principal.clone(), it.host.clone()]));
            }
        }
    }
    let present = view.image.acls().iter().map(|(id, it)| {
        let codes = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
        (*id, (codes, [&it.resource_name, &it.principal, &it.host].map(Str::clone)))
    });
    let present: BTreeMap<Uuid, Fields> = present.collect();
    let own = view.image.configs_of(&acls_resource(&view.name)).cloned().unwrap_or_default();
    // Applications already depend on the ACLs of a switched topic, whatever happens at the source.
    let is_frozen = |(codes, names): &Fields| {
        codes[0] == ResourceType::Topic.code() && !covered(&topics.switched, codes[1], &names[0]).is_empty()
    };
    let is_gone = |id: &Uuid| present.get(id).is_none_or(|fields| !wanted.contains(fields) && !is_frozen(fields));
    let removed_acl_ids: Vec<Uuid> = own.keys().filter_map(|id| id.parse().ok()).filter(is_gone).collect();
    let stored = MirroredTopic::from_iter(view.stored.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let applied = BTreeSet::from_iter(stored.offsets(APPLIED));
    let current: BTreeSet<i64> = wanted.iter().map(fingerprint).collect();
    let mut settings = Vec::new();
    if current != applied {
        let lists = encode_offsets(APPLIED, &Vec::from_iter(current));
        let gone =
            view.stored.keys().filter(|key| key.starts_with(APPLIED) && lists.iter().all(|it| it.0 != key.as_str()));
        settings.extend(gone.map(|key| setting(key, None)));
        settings.extend(lists.iter().map(|(key, list)| setting(key, Some(list.as_str()))));
    }
    wanted.retain(|fields| !applied.contains(&fingerprint(fields)));
    for fields in present.values() {
        wanted.remove(fields);
    }
    let acls = wanted.into_iter().map(
        |([resource_type, pattern_type, operation, permission_type], [resource_name, principal, host])| Acl {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
            ..Acl::default()
        },
    );
    let update = MirrorUpdate { acls: acls.collect(), removed_acl_ids, settings, ..MirrorUpdate::default() };
    Ok(Some(update).filter(|it| !it.acls.is_empty() || !it.removed_acl_ids.is_empty() || !it.settings.is_empty()))
}

async fn read(source: &mut Source) -> Result<DescribeAclsResponse> {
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
    let response = source.ask(&source.any.clone(), &request).await?;
    source::check(response.error_code, "Describe on the cluster").map_err(|error| {
        super::invalid(format!("cannot read the ACLs ({}); acls.sync=false skips them", error.message))
    })?;
    Ok(response)
}

/// Names the principals that only this cluster allows to use a group, a transactional id, or these topics, which are in
/// order. On the way back, their permissions were usually revoked on the standby. They may also be this cluster's own, so
/// the operator decides.
pub(super) async fn only_here(source: &mut Source, view: &View, topics: &[Str]) -> Vec<Str> {
    if !source.settings.copies_acls {
        return Vec::new();
    }
    // `plan` reports the error.
    let Ok(response) = read(source).await else { return Vec::new() };
    let is_topic_grant = |resource_type: i8, permission: i8| {
        resource_type == ResourceType::Topic.code() && permission == Permission::Allow.code()
    };
    let mut granted = BTreeSet::new();
    for resource in &response.resources {
        for it in resource.acls.iter().filter(|it| is_topic_grant(resource.resource_type, it.permission_type)) {
            let names = covered(topics, resource.pattern_type, &resource.resource_name);
            granted.extend(names.iter().map(|name| (&it.principal, &it.host, it.operation, name)));
        }
    }
    let mut found = BTreeMap::new();
    for it in view.image.acls().values().filter(|it| is_topic_grant(it.resource_type, it.permission_type)) {
        let mut names = covered(topics, it.pattern_type, &it.resource_name).iter();
        let extra = names.find(|name| !granted.contains(&(&it.principal, &it.host, it.operation, *name)));
        found.extend(extra.map(|name| (&it.principal, name.to_string())));
    }
    let mut at_source = BTreeSet::new();
    for resource in &response.resources {
        let pattern = (resource.resource_type, resource.pattern_type, &resource.resource_name);
        at_source.extend(
            resource.acls.iter().map(|it| (pattern, &it.principal, &it.host, it.operation, it.permission_type)),
        );
    }
    for it in view.image.acls().values().filter(|it| it.permission_type == Permission::Allow.code()) {
        let kind = match ResourceType::from_code(it.resource_type) {
            Some(ResourceType::Group) => "group",
            Some(ResourceType::TransactionalId) => "transactional id",
            _ => continue,
        };
        let pattern = (it.resource_type, it.pattern_type, &it.resource_name);
        if !at_source.contains(&(pattern, &it.principal, &it.host, it.operation, it.permission_type)) {
            found.entry(&it.principal).or_insert_with(|| format!("{kind} {}", it.resource_name));
        }
    }
    let more = found.len().saturating_sub(MAX_NOTES);
    let rest = (more > 0).then(|| format!("so do {more} more principals: compare `vltava acls list` of both clusters"));
    let notes = found.into_iter().take(MAX_NOTES).map(|(principal, resource)| {
        format!(
            "{principal} has permissions on {resource} here that it lacks at the source: if they were revoked there, see \
             `vltava acls list --principal {principal}` and remove them here too"
        )
    });
    notes.chain(rest).map(Str::from).collect()
}

/// The note for a switch to a cluster with an authorizer.
pub(super) fn not_carried(view: &View) -> Str {
    let is_copied = view.stored.get("acls.sync").is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    Str::from_static(match is_copied {
        true => "not carried: ACLs on the cluster resource, which Connect and the console need: add them here",
        false => "not carried: ACLs, because the mirror runs without --acls: add them here",
    })
}

fn fingerprint((codes, names): &Fields) -> i64 {
    let names = names.iter().flat_map(|name| name.as_str().bytes().chain([0]));
    super::deleted_groups::hash(codes.iter().map(|code| *code as u8).chain(names))
}

/// The names of this cluster's topics, in order.
#[derive(Default)]
struct Topics {
    mirrored: Vec<Str>,
    /// All others, except the internal ones.
    own: Vec<Str>,
    /// Those of them that this mirror has switched.
    switched: Vec<Str>,
}

impl Topics {
    fn of(view: &View) -> Topics {
        let mut topics = Topics::default();
        for name in view.image.topic_names().filter(|name| !name.starts_with("__")) {
            let state = view.topics.get(name).map(|it| it.stored.state());
            let is_switched = matches!(state, Some(TopicState::Stopping | TopicState::Stopped));
            topics.switched.extend(is_switched.then(|| name.clone()));
            let list = if state.is_none() || is_switched { &mut topics.own } else { &mut topics.mirrored };
            list.push(name.clone());
        }
        // One that was deleted here may be created again.
        let left = view.stored.keys().filter_map(|key| key.strip_prefix(super::switched::PREFIX));
        topics.switched.extend(left.map(Str::from));
        topics.switched.sort();
        topics
    }
}

/// The names to which a pattern applies.
fn covered<'a>(names: &'a [Str], pattern_type: i8, pattern: &str) -> &'a [Str] {
    let (is_prefix, rest) =
        (pattern_type == PatternType::Prefixed.code(), &names[names.partition_point(|it| it.as_str() < pattern)..]);
    if pattern == "*" && !is_prefix {
        return names;
    }
    &rest[..rest.partition_point(|it| *it == pattern || (is_prefix && it.starts_with(pattern)))]
}

/// The patterns under which an ACL is copied. One that would apply to this cluster's own topics is narrowed to the
/// mirrored names. Denials of other names are copied too, because they limit the copied wildcards.
fn patterns(resource: &Resource, is_denial: bool, settings: &MirrorSettings, topics: &Topics) -> Vec<(i8, Str)> {
    let (name, pattern_type) = (&resource.resource_name, resource.pattern_type);
    let (mirrored, literal) = (covered(&topics.mirrored, pattern_type, name), PatternType::Literal.code());
    let is_copied = match ResourceType::from_code(resource.resource_type) {
        Some(ResourceType::Topic) if !covered(&topics.own, pattern_type, name).is_empty() => {
            return mirrored.iter().map(|name| (literal, name.clone())).collect();
        }
        Some(ResourceType::Topic) => is_denial || !mirrored.is_empty(),
        Some(ResourceType::Group) => {
            is_denial || pattern_type != literal || *name == "*" || settings.selects_group(name)
        }
        Some(ResourceType::TransactionalId) => true,
        _ => false,
    };
    Vec::from_iter(is_copied.then(|| (pattern_type, name.clone())))
}
