//! Copies ACLs, if the mirror is set to. Those of the cluster resource stay behind, so that the source cannot lock out
//! this cluster's operators or appoint new ones. Only ACLs that the mirror has created are deleted, and one that an
//! operator has deleted here is not created again.
//!
//! On the way back, this cluster already has the ACLs that the source once copied from it. The mirror adopts them, so
//! that their revocation follows too.

use std::collections::{BTreeMap, BTreeSet};

use metadata::image::mirror::{ADOPTED_ACL, MirroredTopic, TopicState, acls_resource, encode_offsets};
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

/// The key of the fingerprints of the source's ACLs that have existed here.
const APPLIED: &str = "state.acls";

/// Resource type, pattern type, operation and permission; resource name, principal and host.
pub(super) type Fields = ([i8; 4], [Str; 3]);

/// The update that makes the copied ACLs equal to the source's, if they differ.
pub(super) async fn plan(source: &mut Source, view: &View, cluster_id: &Str) -> Result<Option<MirrorUpdate>> {
    if !source.settings.copies_acls {
        return Ok(None);
    }
    let response = read(source).await?;
    source::check(response.error_code, "Describe on the cluster").map_err(|error| {
        super::invalid(format!("cannot read the ACLs ({}); acls.sync=false skips them", error.message))
    })?;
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
    let present = present(view);
    let own = view.image.configs_of(&acls_resource(&view.name)).cloned().unwrap_or_default();
    // Applications already depend on the ACLs of a switched topic, whatever happens at the source.
    let is_frozen = |(codes, names): &Fields| {
        codes[0] == ResourceType::Topic.code() && !covered(&topics.switched, codes[1], &names[0]).is_empty()
    };
    // An adopted ACL stays while the source has it, also if its copy would now be narrowed or left out. That of a local
    // principal always stays.
    let at_source = fields_of(&response);
    let is_kept = |id: &Uuid, fields: &Fields| {
        let (_, [_, principal, _]) = fields;
        own.get(id.to_string().as_str()).is_some_and(|it| *it == ADOPTED_ACL)
            && (at_source.contains(fields) || source.settings.local_principals.matches(principal))
    };
    let is_gone =
        |id: &Uuid| present.get(id).is_none_or(|it| !wanted.contains(it) && !is_frozen(it) && !is_kept(id, it));
    let removed_acl_ids: Vec<Uuid> = own.keys().filter_map(|id| id.parse().ok()).filter(is_gone).collect();
    let foreign = present.iter().filter(|(id, it)| wanted.contains(*it) && !own.contains_key(id.to_string().as_str()));
    let mut adopted: BTreeSet<Fields> = foreign.map(|(_, fields)| fields.clone()).collect();
    // An earlier controller adds a second ACL instead of adopting the first, and must not do so in every round.
    for (_, fields) in present.iter().filter(|(id, _)| own.contains_key(id.to_string().as_str())) {
        adopted.remove(fields);
    }
    if !adopted.is_empty() && !super::failback::is_failback(source, view, cluster_id).await? {
        adopted.clear();
    }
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
    let acls = wanted.into_iter().chain(adopted).map(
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

/// The caller checks the response's error code.
pub(super) async fn read(source: &mut Source) -> Result<DescribeAclsResponse> {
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
    source.ask(&source.any.clone(), &request).await
}

pub(super) fn fields_of(response: &DescribeAclsResponse) -> BTreeSet<Fields> {
    let mut all = BTreeSet::new();
    for resource in &response.resources {
        for it in &resource.acls {
            let codes = [resource.resource_type, resource.pattern_type, it.operation, it.permission_type];
            all.insert((codes, [&resource.resource_name, &it.principal, &it.host].map(Str::clone)));
        }
    }
    all
}

/// This cluster's ACLs.
pub(super) fn present(view: &View) -> BTreeMap<Uuid, Fields> {
    let acls = view.image.acls().iter().map(|(id, it)| {
        let codes = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
        (*id, (codes, [&it.resource_name, &it.principal, &it.host].map(Str::clone)))
    });
    acls.collect()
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
pub(super) fn covered<'a>(names: &'a [Str], pattern_type: i8, pattern: &str) -> &'a [Str] {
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
