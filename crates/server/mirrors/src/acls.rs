//! Copies ACLs, if the mirror is set to. Those of the cluster resource stay behind, so that the source cannot lock out
//! this cluster's operators or appoint new ones. Only ACLs that the mirror has created are deleted, and one that an
//! operator has deleted here is not created again.
//!
//! On the way back, this cluster already has the ACLs that the source once copied from it. The mirror adopts them, so
//! that their revocation follows too.
//!
//! The way back is a failback: the source is the standby that took over from this cluster. A topic is switched once its
//! copying has ended and it accepts writes here.

use std::collections::{BTreeMap, BTreeSet};

use metadata::image::mirror::{ADOPTED_ACL, MirroredTopic, TopicState, acls_resource, encode_offsets};
use security::{Granted, Operation, PatternType, Permission, ResourceType};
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

/// What identifies an ACL apart from its id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fields {
    pub(super) resource_type: i8,
    pub(super) pattern_type: i8,
    pub(super) operation: i8,
    pub(super) permission_type: i8,
    pub(super) resource_name: Str,
    pub(super) principal: Str,
    pub(super) host: Str,
}

impl Fields {
    fn described(resource: &Resource, acl: &wire::describe_acls_response::Acl) -> Fields {
        Fields {
            resource_type: resource.resource_type,
            pattern_type: resource.pattern_type,
            operation: acl.operation,
            permission_type: acl.permission_type,
            resource_name: resource.resource_name.clone(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
        }
    }

    fn into_update(self) -> Acl {
        let Fields { resource_type, pattern_type, operation, permission_type, resource_name, principal, host } = self;
        Acl {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
            ..Acl::default()
        }
    }

    /// The result is stored, so the order of the fields must not change.
    fn fingerprint(&self) -> i64 {
        let codes = [self.resource_type, self.pattern_type, self.operation, self.permission_type];
        let names = [&self.resource_name, &self.principal, &self.host];
        // The zero byte separates the names, so that their boundaries affect the hash.
        let name_bytes = names.into_iter().flat_map(|name| name.as_str().bytes().chain([0]));
        super::deleted_groups::hash(codes.into_iter().map(|code| code as u8).chain(name_bytes))
    }
}

#[derive(Default)]
pub(super) struct Plan {
    /// `None` if nothing changes.
    pub(super) update: Option<MirrorUpdate>,
    /// Describes the ACLs that are not copied until an operator decides.
    pub(super) withheld: Vec<Str>,
}

/// Plans how to make the copied ACLs equal to the source's.
/// `view` has the mirror's stored state and this cluster's metadata. `cluster_id` is the id of this cluster.
pub(super) async fn plan(source: &mut Source, view: &View, cluster_id: &Str) -> Result<Plan> {
    if !source.settings.copies_acls {
        return Ok(Plan::default());
    }
    let response = read(source).await?;
    // The second argument is the permission that the error names if the source denies the request.
    source::check(response.error_code, "Describe on the cluster").map_err(|error| {
        super::invalid(format!("cannot read the ACLs ({}); acls.sync=false skips them", error.message))
    })?;

    // `wanted` has the source's ACLs in the form in which this cluster should have them.
    let topics = Topics::of(view);
    let mut wanted = BTreeSet::<Fields>::new();
    for resource in &response.resources {
        for acl in &resource.acls {
            let is_denial = acl.permission_type == Permission::Deny.code();
            for (pattern_type, resource_name) in patterns(resource, is_denial, &source.settings, &topics) {
                wanted.insert(Fields { pattern_type, resource_name, ..Fields::described(resource, acl) });
            }
        }
    }

    let present = present(view);
    // The ACLs that the mirror has created or adopted. They are stored in the metadata as configuration entries whose
    // keys are the ACL ids. An adopted one has the value `ADOPTED_ACL`.
    let own = view.image.configs_of(&acls_resource(&view.name)).cloned().unwrap_or_default();
    let is_own = |id: &Uuid| own.contains_key(id.to_string().as_str());

    // Applications already depend on the ACLs of a switched topic, whatever happens at the source.
    let is_frozen = |acl: &Fields| {
        acl.resource_type == ResourceType::Topic.code()
            && !covered(&topics.switched, acl.pattern_type, &acl.resource_name).is_empty()
    };
    // An adopted ACL stays while the source has it, even if `patterns` narrows its copy or leaves it out. It always
    // stays if its principal is in `local.principals`, whose ACLs may differ between the clusters.
    let at_source = fields_of(&response);
    let is_kept = |id: &Uuid, acl: &Fields| {
        own.get(id.to_string().as_str()).is_some_and(|origin| *origin == ADOPTED_ACL)
            && (at_source.contains(acl) || source.settings.local_principals.matches(&acl.principal))
    };
    // The controller deletes each ACL in `removed_acl_ids` that still exists, and forgets that the mirror owns it.
    // These are the ones that an operator has deleted here, and those that are not wanted, frozen or kept.
    let is_gone =
        |id: &Uuid| present.get(id).is_none_or(|acl| !wanted.contains(acl) && !is_frozen(acl) && !is_kept(id, acl));
    let removed_acl_ids: Vec<Uuid> = own.keys().filter_map(|id| id.parse().ok()).filter(is_gone).collect();

    // The candidates for adoption are wanted ACLs that exist here, although the mirror has not created them.
    let foreign = present.iter().filter(|(id, acl)| wanted.contains(*acl) && !is_own(id));
    let mut adopted: BTreeSet<Fields> = foreign.map(|(_, acl)| acl.clone()).collect();
    // A controller of an earlier version adds a second ACL instead of adopting the first. It must not do so in every
    // round, so an ACL of which the mirror already owns a duplicate is not adopted again.
    for (_, acl) in present.iter().filter(|(id, _)| is_own(id)) {
        adopted.remove(acl);
    }
    // Outside a failback, an operator has added the identical ACL, so it must outlast its deletion at the source.
    if !adopted.is_empty() && !super::failback::is_failback(source, view, cluster_id).await? {
        adopted.clear();
    }

    // `applied` has the fingerprints of the ACLs that were wanted in the last round. The list is spread over several
    // keys of the mirror's state, in the encoding for lists of offsets, which `MirroredTopic` decodes. If the list has
    // changed, its keys are rewritten, and `None` removes those that it does not need.
    let stored = MirroredTopic::from_iter(view.stored.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let applied = BTreeSet::from_iter(stored.offsets(APPLIED));

    // The mirror cannot list all groups and transactional ids of the source, so it cannot narrow their ACLs as it does
    // those of topics. It withholds a new one that is too wide.
    let local = present.iter().filter(|(id, _)| !is_own(id)).map(|(_, acl)| acl);
    let local = with_local_names(local, &at_source);
    let existing: BTreeSet<&Fields> = present.values().collect();
    let mut withheld = Vec::new();
    wanted.retain(|acl| {
        let is_new = !existing.contains(acl) && !applied.contains(&acl.fingerprint());
        let Some(covered) = local.iter().find(|other| is_new && opens(acl, other)) else { return true };
        if !source.settings.local_principals.matches(&acl.principal) {
            withheld.push(super::leftovers::describe_too_wide(view, acl, covered));
        }
        false
    });
    let withheld = super::leftovers::limited(withheld.into_iter(), "acls");

    let current: BTreeSet<i64> = wanted.iter().map(Fields::fingerprint).collect();
    let mut settings = Vec::new();
    if current != applied {
        let lists = encode_offsets(APPLIED, &Vec::from_iter(current));
        let is_listed = |key: &str| lists.iter().any(|(listed, _)| listed == key);
        let gone = view.stored.keys().filter(|key| key.starts_with(APPLIED) && !is_listed(key));
        settings.extend(gone.map(|key| setting(key, None)));
        settings.extend(lists.iter().map(|(key, list)| setting(key, Some(list.as_str()))));
    }

    // An ACL that was wanted in the last round was created then. If it is missing now, an operator has deleted it, so
    // it is not created again.
    wanted.retain(|acl| !applied.contains(&acl.fingerprint()));
    for acl in present.values() {
        wanted.remove(acl);
    }
    // The controller creates an ACL of the update that is missing, and adopts one that exists.
    let acls: Vec<Acl> = wanted.into_iter().chain(adopted).map(Fields::into_update).collect();

    let has_changes = !(acls.is_empty() && removed_acl_ids.is_empty() && settings.is_empty());
    let update = has_changes.then(|| MirrorUpdate { acls, removed_acl_ids, settings, ..MirrorUpdate::default() });
    Ok(Plan { update, withheld })
}

/// Whether an ACL lets its principal use a group or a transactional id, and not only look at it.
fn grants_use(acl: &Fields) -> bool {
    let kind = ResourceType::from_code(acl.resource_type);
    let operation = Granted::from_code(acl.operation);
    matches!(kind, Some(ResourceType::Group | ResourceType::TransactionalId))
        && acl.permission_type == Permission::Allow.code()
        && !matches!(operation, Some(Granted::One(Operation::Describe | Operation::DescribeConfigs)))
}

/// Those of this cluster's ACLs that show a group or a transactional id of its own: no ACL of the source has the name.
fn with_local_names<'a>(local: impl Iterator<Item = &'a Fields>, at_source: &BTreeSet<Fields>) -> Vec<&'a Fields> {
    let shared: BTreeSet<(i8, &Str)> = at_source.iter().map(|acl| (acl.resource_type, &acl.resource_name)).collect();
    let is_local =
        |acl: &Fields| acl.resource_name != "*" && !shared.contains(&(acl.resource_type, &acl.resource_name));
    local.filter(|acl| grants_use(acl) && is_local(acl)).collect()
}

/// Whether the prefix or the wildcard of `copied` lets another principal use what `local` names.
fn opens(copied: &Fields, local: &Fields) -> bool {
    let names = std::slice::from_ref(&local.resource_name);
    grants_use(copied)
        && copied.resource_type == local.resource_type
        && copied.principal != local.principal
        && !covered(names, copied.pattern_type, &copied.resource_name).is_empty()
}

/// Requests all ACLs of the source.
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
    // `source.any` is the broker that sent the last metadata.
    source.ask(&source.any.clone(), &request).await
}

pub(super) fn fields_of(response: &DescribeAclsResponse) -> BTreeSet<Fields> {
    let mut all = BTreeSet::new();
    for resource in &response.resources {
        for acl in &resource.acls {
            all.insert(Fields::described(resource, acl));
        }
    }
    all
}

/// This cluster's ACLs.
pub(super) fn present(view: &View) -> BTreeMap<Uuid, Fields> {
    let acls = view.image.acls().iter().map(|(id, acl)| {
        let fields = Fields {
            resource_type: acl.resource_type,
            pattern_type: acl.pattern_type,
            operation: acl.operation,
            permission_type: acl.permission_type,
            resource_name: acl.resource_name.clone(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
        };
        (*id, fields)
    });
    acls.collect()
}

/// The note that tells the operator which ACLs the mirror has not copied, at a switch to a cluster with an authorizer.
pub(super) fn not_carried(view: &View) -> Str {
    let is_copied = view.stored.get("acls.sync").is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    Str::from_static(match is_copied {
        true => "not carried: ACLs on the cluster resource, which Connect and the console need: add them here",
        false => "not carried: ACLs, because the mirror runs without --acls: add them here",
    })
}

/// The names of this cluster's topics, in order.
#[derive(Default)]
struct Topics {
    mirrored: Vec<Str>,
    /// All others, except the internal ones.
    own: Vec<Str>,
    /// The topics that this mirror has switched, including those that were deleted here since.
    switched: Vec<Str>,
}

impl Topics {
    /// Sorts this cluster's topics into the lists. A topic without a state in `view` is not in this mirror.
    fn of(view: &View) -> Topics {
        let mut topics = Topics::default();
        for name in view.image.topic_names().filter(|name| !name.starts_with("__")) {
            let state = view.topics.get(name).map(|topic| topic.stored.state());
            let is_switched = matches!(state, Some(TopicState::Stopping | TopicState::Stopped));
            if is_switched {
                topics.switched.push(name.clone());
            }
            let list = if state.is_none() || is_switched { &mut topics.own } else { &mut topics.mirrored };
            list.push(name.clone());
        }

        // A switched topic that was deleted here may be created again, so its ACLs stay protected. The mirror's state
        // remembers such names under `switched::PREFIX`.
        let remembered = view.stored.keys().filter_map(|key| key.strip_prefix(super::switched::PREFIX));
        topics.switched.extend(remembered.map(Str::from));
        topics.switched.sort();
        topics
    }
}

/// The names to which a pattern applies. `names` must be sorted, so that the matches are adjacent.
pub(super) fn covered<'a>(names: &'a [Str], pattern_type: i8, pattern: &str) -> &'a [Str] {
    let is_prefix = pattern_type == PatternType::Prefixed.code();
    let rest = &names[names.partition_point(|name| name.as_str() < pattern)..];
    if pattern == "*" && !is_prefix {
        return names;
    }
    &rest[..rest.partition_point(|name| *name == pattern || (is_prefix && name.starts_with(pattern)))]
}

/// The patterns under which an ACL is copied. One that would apply to this cluster's own topics is narrowed to the
/// mirrored names. Denials of other names are copied too, because they limit the copied wildcards.
/// Each result is a pattern type with a resource name. There is none if the ACL is not copied.
fn patterns(resource: &Resource, is_denial: bool, settings: &MirrorSettings, topics: &Topics) -> Vec<(i8, Str)> {
    let name = &resource.resource_name;
    let pattern_type = resource.pattern_type;
    let mirrored = covered(&topics.mirrored, pattern_type, name);
    let literal = PatternType::Literal.code();
    let is_copied = match ResourceType::from_code(resource.resource_type) {
        Some(ResourceType::Topic) if !covered(&topics.own, pattern_type, name).is_empty() => {
            return mirrored.iter().map(|name| (literal, name.clone())).collect();
        }
        Some(ResourceType::Topic) => is_denial || !mirrored.is_empty(),
        // A prefix or a wildcard may match a selected group, so only a literal name is checked against the selection.
        Some(ResourceType::Group) => {
            is_denial || pattern_type != literal || *name == "*" || settings.selects_group(name)
        }
        Some(ResourceType::TransactionalId) => true,
        _ => false,
    };
    if is_copied { vec![(pattern_type, name.clone())] } else { Vec::new() }
}
