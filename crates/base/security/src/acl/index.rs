//! `AclIndex`: the ACLs of a cluster, indexed by principal and resource.
//!
//! ```text
//!  principal ─┐                  ┌─▶ literal name, and "*" ─▶ rules
//!  Group:*    ├─▶ resource type ─┤
//!  User:*    ─┘                  └─▶ prefixes              ─▶ rules
//! ```
//!
//! Finding the prefixes that match a name takes one look-up for each distinct prefix length. All maps are `SharedMap`s,
//! persistent trees whose clones share their nodes. So a clone is cheap, and a change copies only the paths to its ACL.

use std::net::IpAddr;
use std::sync::Arc;

use types::{SharedMap, Str};

use super::{Acl, AclHost, Granted, PatternType, Permission, WILDCARD};
use crate::{Operation, Principal, Resource, ResourceType};

/// The ACLs of a cluster. The default has none.
#[derive(Clone, Debug, Default)]
pub struct AclIndex {
    by_principal: SharedMap<Principal, Patterns<Rules>>,
    /// The ACLs of `Group:*`, which apply to each principal that has a group.
    every_group: Patterns<Rules>,
    /// The ACLs of `User:*`, which apply to all principals.
    everyone: Patterns<Rules>,
    /// The number of ACLs for each pattern, whatever their principal.
    counts: Patterns<usize>,
    len: usize,
    /// The number of denials for each group.
    denied_groups: SharedMap<Principal, usize>,
    /// Whether `denied_groups` contains `Group:*`.
    denies_every_group: bool,
}

/// A value for each resource pattern.
#[derive(Clone, Debug, Default)]
struct Patterns<T>(SharedMap<ResourceType, Names<T>>);

#[derive(Clone, Debug, Default)]
struct Names<T> {
    literal: SharedMap<Str, T>,
    prefixed: SharedMap<Str, T>,
    /// Each distinct prefix length and the number of prefixes that have it, in ascending order of length.
    prefix_lengths: Vec<(usize, usize)>,
}

/// The ACLs of one principal for one pattern.
type Rules = Arc<Vec<Rule>>;

#[derive(Clone, Debug)]
struct Rule {
    acl: Acl,
    host: AclHost,
}

/// A map value that is removed from its map when it becomes empty.
trait Slot: Clone + Default {
    fn is_vacant(&self) -> bool;
}

impl Slot for usize {
    fn is_vacant(&self) -> bool {
        *self == 0
    }
}

impl Slot for Rules {
    fn is_vacant(&self) -> bool {
        self.is_empty()
    }
}

impl<T: Slot> Slot for Names<T> {
    fn is_vacant(&self) -> bool {
        self.literal.is_empty() && self.prefixed.is_empty()
    }
}

impl<T: Slot> Slot for Patterns<T> {
    fn is_vacant(&self) -> bool {
        self.0.is_empty()
    }
}

/// Applies `change` to the value of `key`, or to an empty one if the map has none. An empty result leaves no entry.
fn update<K: Ord + Clone, T: Slot>(map: &mut SharedMap<K, T>, key: &K, change: impl FnOnce(&mut T)) {
    if let Some(slot) = map.get_mut(key) {
        change(slot);
        if slot.is_vacant() {
            map.remove(key);
        }
        return;
    }

    let mut slot = T::default();
    change(&mut slot);
    if !slot.is_vacant() {
        map.insert(key.clone(), slot);
    }
}

impl AclIndex {
    /// Indexes these ACLs. An ACL with a malformed principal matches no principal, but still counts as an ACL of its
    /// resource.
    pub fn new(acls: impl IntoIterator<Item = Acl>) -> AclIndex {
        let mut index = AclIndex::default();
        for acl in acls {
            index.insert(&acl);
        }
        index
    }

    /// Adds an ACL. One that is added twice must be removed twice.
    pub fn insert(&mut self, acl: &Acl) {
        self.update_rules(acl, |rules| {
            // Nearly every list has one or two rules.
            rules.reserve_exact(1);
            // An ACL with a malformed CIDR range matches no connection.
            rules.push(Rule { acl: acl.clone(), host: AclHost::parse(&acl.host).unwrap_or(AclHost::Nowhere) });
        });
        self.update_counts(acl, |count| *count += 1);
    }

    /// Removes an ACL, which must have been added.
    pub fn remove(&mut self, acl: &Acl) {
        self.update_rules(acl, |rules| {
            if let Some(position) = rules.iter().position(|rule| rule.acl == *acl) {
                rules.remove(position);
            }
        });
        self.update_counts(acl, |count| *count = count.saturating_sub(1));
    }

    /// Applies `change` to the rules for the ACL's principal and pattern. Does nothing if the principal is malformed.
    fn update_rules(&mut self, acl: &Acl, change: impl FnOnce(&mut Vec<Rule>)) {
        let Some(principal) = acl.principal() else { return };
        let change = |patterns: &mut Patterns<Rules>| patterns.update(acl, |rules| change(Arc::make_mut(rules)));
        if principal.is_everyone() {
            change(&mut self.everyone);
        } else if principal.is_every_group() {
            change(&mut self.every_group);
        } else {
            update(&mut self.by_principal, &principal, change);
        }
    }

    /// Applies `change`, an increment or a decrement, to each counter that includes this ACL.
    fn update_counts(&mut self, acl: &Acl, change: fn(&mut usize)) {
        change(&mut self.len);
        self.counts.update(acl, change);
        if let Some(group) = acl.denied_group() {
            update(&mut self.denied_groups, &group, change);
            if group.is_every_group() {
                self.denies_every_group = self.denied_groups.contains_key(&group);
            }
        }
    }

    /// The number of ACLs.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no ACLs.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether any DENY ACL names a group.
    pub fn has_group_denials(&self) -> bool {
        !self.denied_groups.is_empty()
    }

    /// A group of this principal that a DENY ACL applies to. A controller that ignores groups could allow too much of
    /// such a principal's forwarded request.
    pub fn denied_group_of<'a>(&self, principal: &'a Principal) -> Option<&'a Principal> {
        principal.groups().iter().find(|group| self.denies_every_group || self.denied_groups.contains_key(*group))
    }

    /// The ACL that decides the request. A DENY takes precedence over every ALLOW.
    /// `None` if no ACL applies.
    pub(crate) fn find(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Option<&Acl> {
        let mut allowing = None;
        for names in self.names_of(principal, resource.kind) {
            let rules = names.matching(resource.name).flat_map(|rules| rules.iter());
            for rule in rules.filter(|rule| rule.fits(host, operation)) {
                if rule.acl.permission == Permission::Deny {
                    return Some(&rule.acl);
                }
                allowing = Some(&rule.acl);
            }
        }
        allowing
    }

    /// Whether an ACL allows this with the resource's name or a prefix of it, and not only with the wildcard.
    pub(crate) fn allows_by_name(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let is_named = |acl: &Acl| acl.permission == Permission::Allow && acl.name != WILDCARD;
        for names in self.names_of(principal, resource.kind) {
            let mut rules = names.matching(resource.name).flat_map(|rules| rules.iter());
            if rules.any(|rule| rule.fits(host, operation) && is_named(&rule.acl)) {
                return true;
            }
        }
        false
    }

    /// Whether any principal has an ACL for this resource.
    pub(crate) fn covers(&self, resource: Resource<'_>) -> bool {
        self.counts.0.get(&resource.kind).is_some_and(|names| names.matching(resource.name).next().is_some())
    }

    /// Whether the principal may perform the operation on at least one resource of this type. An ALLOW does not count
    /// if a DENY covers all of its names. As in Kafka (`Authorizer.authorizeByResourceType`), implied operations do not
    /// count either.
    /// InitProducerId needs this: a producer without a transactional id is authorized if it may write to any topic.
    pub(crate) fn allows_any(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let all: Vec<&Names<Rules>> = self.names_of(principal, kind).collect();
        let has_rule = |rules: &Rules, permission: Permission| {
            rules.iter().any(|rule| rule.matches_explicitly(host, operation) && rule.acl.permission == permission)
        };
        let has_literal_rule = |name: &str, permission: Permission| {
            all.iter().filter_map(|names| names.literal.get(name)).any(|rules| has_rule(rules, permission))
        };
        // The name `*` settles the question for all resources of the type.
        if has_literal_rule(WILDCARD, Permission::Deny) {
            return false;
        }
        if has_literal_rule(WILDCARD, Permission::Allow) {
            return true;
        }

        // A name or prefix is open if it has an ALLOW, and no prefix of it has a DENY. A literal name must also have no
        // DENY of its own.
        let is_open = |name: &str, rules: &Rules| {
            let mut prefixes = all.iter().flat_map(|names| names.prefixes_of(name));
            has_rule(rules, Permission::Allow) && !prefixes.any(|rules| has_rule(rules, Permission::Deny))
        };
        all.iter().any(|names| {
            names.literal.iter().any(|(name, rules)| is_open(name, rules) && !has_literal_rule(name, Permission::Deny))
                || names.prefixed.iter().any(|(name, rules)| is_open(name, rules))
        })
    }

    /// The rules that apply to a principal: its own, those of its groups, and those for everyone.
    fn names_of<'a>(&'a self, principal: &Principal, kind: ResourceType) -> impl Iterator<Item = &'a Names<Rules>> {
        let named =
            std::iter::once(principal).chain(principal.groups()).filter_map(|member| self.by_principal.get(member));
        let of_every_group = (!principal.groups().is_empty()).then_some(&self.every_group);
        named.chain(of_every_group).chain([&self.everyone]).filter_map(move |patterns| patterns.0.get(&kind))
    }
}

impl<T: Slot> Patterns<T> {
    fn update(&mut self, acl: &Acl, change: impl FnOnce(&mut T)) {
        update(&mut self.0, &acl.kind, |names| match acl.pattern {
            PatternType::Literal => update(&mut names.literal, &acl.name, change),
            PatternType::Prefixed => names.update_prefixed(&acl.name, change),
        });
    }
}

impl<T: Slot> Names<T> {
    /// Applies `change` to the value of a prefix, and keeps `prefix_lengths` in step.
    fn update_prefixed(&mut self, prefix: &Str, change: impl FnOnce(&mut T)) {
        let before = self.prefixed.len();
        update(&mut self.prefixed, prefix, change);

        let lengths = &mut self.prefix_lengths;
        let index = lengths.binary_search_by_key(&prefix.len(), |(length, _)| *length).unwrap_or_else(|index| {
            lengths.insert(index, (prefix.len(), 0));
            index
        });
        // The map has grown or shrunk by at most one prefix, and that has this length.
        lengths[index].1 = lengths[index].1 + self.prefixed.len() - before;
        if lengths[index].1 == 0 {
            lengths.remove(index);
        }
    }

    /// The values of all patterns that match a resource of this name.
    fn matching<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a T> {
        let literal = self.literal.get(name).into_iter().chain(self.literal.get(WILDCARD));
        literal.chain(self.prefixes_of(name))
    }

    /// The values of the prefixed patterns that match this name, the shortest first.
    fn prefixes_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a T> {
        let fitting = self.prefix_lengths.iter().take_while(|(length, _)| *length <= name.len());
        fitting.filter_map(|(length, _)| self.prefixed.get(name.get(..*length)?))
    }
}

impl Rule {
    /// Whether the rule applies to this host and operation. An ALLOW also applies to the operations that it implies, as
    /// Read implies Describe.
    fn fits(&self, host: IpAddr, operation: Operation) -> bool {
        self.acl.operation.covers(self.acl.permission, operation) && self.host.admits(host)
    }

    /// Like `fits`, but ignores implied operations.
    fn matches_explicitly(&self, host: IpAddr, operation: Operation) -> bool {
        (self.acl.operation == Granted::All || self.acl.operation == Granted::One(operation)) && self.host.admits(host)
    }
}
