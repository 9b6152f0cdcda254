//! `AclIndex`: the entries of a cluster, found by resource and principal without looking at others.
//!
//! ```text
//!  kind ─▶ literal name ─┐
//!      ─▶ "*"            ├─▶ bucket ─▶ principal ─▶ rules
//!      ─▶ prefixes       ┘         ├─▶ Group:*   ─▶ rules
//!                                  └─▶ everyone  ─▶ rules
//! ```
//!
//! The prefixes that may fit a name are found by trying the lengths that prefixes of this kind have, each one look-up. An index is
//! built as a whole when entries change, and never changed.

use std::net::IpAddr;

use foldhash::{HashMap, HashSet};

use super::{Acl, AclHost, Granted, PatternType, Permission, WILDCARD};
use crate::{Operation, Principal, Resource, ResourceType};

/// What the entries say about a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found<'a> {
    /// This entry decides.
    Entry(&'a Acl),
    /// There are entries for the resource, and none of them fits.
    OthersOnly,
    /// There is no entry for the resource.
    Nothing,
}

/// The entries of a cluster. The default has none.
#[derive(Clone, Debug, Default)]
pub struct AclIndex {
    kinds: HashMap<ResourceType, Kind>,
    count: usize,
    /// The groups that an ACL denies something.
    denied_groups: HashSet<Principal>,
    /// `Group:*` is one of them.
    denies_every_group: bool,
}

#[derive(Clone, Debug, Default)]
struct Kind {
    literal: HashMap<Box<str>, Bucket>,
    every_name: Bucket,
    prefixed: HashMap<Box<str>, Bucket>,
    /// The lengths that prefixes have, each once.
    prefix_lengths: Vec<usize>,
}

/// The entries for one pattern.
#[derive(Clone, Debug, Default)]
struct Bucket {
    by_principal: HashMap<Principal, Vec<Rule>>,
    every_group: Vec<Rule>,
    everyone: Vec<Rule>,
}

#[derive(Clone, Debug)]
struct Rule {
    acl: Acl,
    host: AclHost,
}

impl AclIndex {
    /// An index of these entries. Those whose principal cannot be read fit nobody, and still count as entries for their resource.
    pub fn new(acls: impl IntoIterator<Item = Acl>) -> AclIndex {
        let mut index = AclIndex::default();
        for acl in acls {
            index.count += 1;
            index.denied_groups.extend(acl.denied_group());
            index.kinds.entry(acl.kind).or_default().enter(acl);
        }
        index.denies_every_group = index.denied_groups.iter().any(Principal::is_every_group);
        index
    }

    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Is there none?
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether any ACL denies a group something.
    pub fn has_group_denials(&self) -> bool {
        !self.denied_groups.is_empty()
    }

    /// A group of this principal that an ACL denies something. A node that ignores groups could allow it too much.
    pub fn denied_group_of<'a>(&self, principal: &'a Principal) -> Option<&'a Principal> {
        principal.groups().iter().find(|group| self.denies_every_group || self.denied_groups.contains(*group))
    }

    /// What the entries say: one that denies comes before all that allow.
    pub(crate) fn find(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Found<'_> {
        let Some(kind) = self.kinds.get(&resource.kind) else { return Found::Nothing };
        let mut found = Found::Nothing;
        for bucket in kind.buckets(resource.name) {
            if matches!(found, Found::Nothing) {
                found = Found::OthersOnly;
            }
            for rule in bucket.rules_of(principal).filter(|rule| rule.fits(host, operation)) {
                if rule.acl.permission == Permission::Deny {
                    return Found::Entry(&rule.acl);
                }
                found = Found::Entry(&rule.acl);
            }
        }
        found
    }

    /// May the principal do this to at least one resource of the kind? Names that an entry allows and another denies as a whole do not
    /// count. Implied operations do not count either, as in Kafka (`Authorizer.authorizeByResourceType`).
    pub(crate) fn allows_any(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let Some(kind) = self.kinds.get(&kind) else { return false };
        let states = |bucket: &Bucket, permission: Permission| {
            let mut rules = bucket.rules_of(principal);
            rules.any(|rule| rule.states(host, operation) && rule.acl.permission == permission)
        };
        if states(&kind.every_name, Permission::Deny) {
            return false;
        }
        if states(&kind.every_name, Permission::Allow) {
            return true;
        }
        let prefix_denied = |name: &str| kind.prefixes_of(name).any(|bucket| states(bucket, Permission::Deny));
        kind.literal.iter().any(|(name, bucket)| {
            states(bucket, Permission::Allow) && !states(bucket, Permission::Deny) && !prefix_denied(name)
        }) || kind.prefixed.iter().any(|(name, bucket)| states(bucket, Permission::Allow) && !prefix_denied(name))
    }
}

impl Kind {
    fn enter(&mut self, acl: Acl) {
        let bucket = match acl.pattern {
            PatternType::Literal if acl.name == WILDCARD => &mut self.every_name,
            PatternType::Literal => self.literal.entry(acl.name.as_str().into()).or_default(),
            PatternType::Prefixed => {
                if let Err(place) = self.prefix_lengths.binary_search(&acl.name.len()) {
                    self.prefix_lengths.insert(place, acl.name.len());
                }
                self.prefixed.entry(acl.name.as_str().into()).or_default()
            }
        };
        bucket.enter(acl);
    }

    /// The entries for a resource of this name, as far as there are any.
    fn buckets<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Bucket> {
        let literal = self.literal.get(name);
        let every = Some(&self.every_name).filter(|bucket| !bucket.is_empty());
        literal.into_iter().chain(every).chain(self.prefixes_of(name))
    }

    fn prefixes_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Bucket> {
        let fitting = self.prefix_lengths.iter().take_while(|&&length| length <= name.len());
        fitting.filter_map(|&length| self.prefixed.get(name.get(..length)?))
    }
}

impl Bucket {
    fn enter(&mut self, acl: Acl) {
        let rule = Rule { host: AclHost::parse(&acl.host).unwrap_or(AclHost::Nowhere), acl };
        match rule.acl.principal() {
            Some(principal) if principal.is_everyone() => self.everyone.push(rule),
            Some(principal) if principal.is_every_group() => self.every_group.push(rule),
            // No session has a principal without a kind: such an entry is there and fits nobody.
            principal => {
                let principal = principal.unwrap_or_else(|| Principal::user(""));
                let nobody = rule.acl.principal().is_none();
                let rule = if nobody { Rule { host: AclHost::Nowhere, ..rule } } else { rule };
                self.by_principal.entry(principal).or_default().push(rule);
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.everyone.is_empty() && self.every_group.is_empty() && self.by_principal.is_empty()
    }

    fn rules_of(&self, principal: &Principal) -> impl Iterator<Item = &Rule> {
        let own = if self.by_principal.is_empty() { None } else { self.by_principal.get(principal) };
        let of_groups = principal.groups().iter().filter_map(|group| self.by_principal.get(group));
        let of_every_group = (!principal.groups().is_empty()).then_some(&self.every_group);
        own.into_iter().chain(of_groups).chain(of_every_group).flatten().chain(&self.everyone)
    }
}

impl Rule {
    fn fits(&self, host: IpAddr, operation: Operation) -> bool {
        self.acl.operation.covers(self.acl.permission, operation) && self.host.admits(host)
    }

    /// As `fits`, but without what the operation implies.
    fn states(&self, host: IpAddr, operation: Operation) -> bool {
        (self.acl.operation == Granted::All || self.acl.operation == Granted::One(operation)) && self.host.admits(host)
    }
}
