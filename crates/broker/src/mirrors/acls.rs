//! Copies ACLs, if the mirror is set to. Those of the cluster resource stay behind, so that the source cannot lock out
//! this cluster's operators or appoint new ones. Only ACLs that the mirror has created are deleted.

use std::collections::{BTreeMap, BTreeSet};

use metadata::image::mirror::acls_resource;
use security::{PatternType, ResourceType};
use types::{Str, Uuid};
use wire::describe_acls_response::Resource;
use wire::mirror_update::Acl;
use wire::{DescribeAclsRequest, MirrorUpdate};

use super::Result;
use super::settings::MirrorSettings;
use super::source::{self, Source};
use super::view::View;

/// The code of ANY in each field of a filter.
const ANY: i8 = 1;

/// Resource type, pattern type, operation and permission; resource name, principal and host.
type Fields = ([i8; 4], [Str; 3]);

/// The update that makes the copied ACLs equal to the source's, if they differ.
pub(super) async fn plan(source: &mut Source, view: &View) -> Result<Option<MirrorUpdate>> {
    if !source.settings.copies_acls {
        return Ok(None);
    }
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
    source::check(response.error_code, "Describe on the cluster")
        .map_err(|error| super::invalid(format!("cannot read the ACLs ({}); acls.sync=false skips them", error.message)))?;
    let mut wanted = BTreeSet::<Fields>::new();
    for resource in response.resources.iter().filter(|it| is_selected(it, &source.settings, view)) {
        wanted.extend(resource.acls.iter().map(|it| {
            let codes = [resource.resource_type, resource.pattern_type, it.operation, it.permission_type];
            (codes, [&resource.resource_name, &it.principal, &it.host].map(Str::clone))
        }));
    }
    let present = view.image.acls().iter().map(|(id, it)| {
        let codes = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
        (*id, (codes, [&it.resource_name, &it.principal, &it.host].map(Str::clone)))
    });
    let present: BTreeMap<Uuid, Fields> = present.collect();
    let own = view.image.configs_of(&acls_resource(&view.name)).cloned().unwrap_or_default();
    let is_gone = |id: &Uuid| present.get(id).is_none_or(|fields| !wanted.contains(fields));
    let removed_acl_ids: Vec<Uuid> = own.keys().filter_map(|id| id.parse().ok()).filter(is_gone).collect();
    for fields in present.values() {
        wanted.remove(fields);
    }
    let acls = wanted.into_iter().map(|([resource_type, pattern_type, operation, permission_type], [resource_name, principal, host])| {
        Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission_type, ..Acl::default() }
    });
    let update = MirrorUpdate { acls: acls.collect(), removed_acl_ids, ..MirrorUpdate::default() };
    Ok(Some(update).filter(|it| !it.acls.is_empty() || !it.removed_acl_ids.is_empty()))
}

fn is_selected(resource: &Resource, settings: &MirrorSettings, view: &View) -> bool {
    let (name, is_prefix) = (resource.resource_name.as_str(), resource.pattern_type == PatternType::Prefixed.code());
    match ResourceType::from_code(resource.resource_type) {
        Some(ResourceType::Topic) if is_prefix => view.topics.keys().any(|topic| topic.starts_with(name)),
        Some(ResourceType::Topic) => name == "*" || view.topics.contains_key(name),
        Some(ResourceType::Group) => is_prefix || name == "*" || settings.selects_group(name),
        Some(ResourceType::TransactionalId) => true,
        _ => false,
    }
}
