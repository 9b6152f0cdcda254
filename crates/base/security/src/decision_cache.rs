//! `DecisionCache`: the operations that one connection has been allowed since the ACLs last changed.
//!
//! A connection's principal and address never change, and it gets a new cache when its groups change. So a decision
//! depends only on the operation and the resource. A new
//! [`StandardAuthorizer::epoch`](crate::StandardAuthorizer::epoch) invalidates the whole cache. Denials are not cached,
//! because a client can invent any number of names that it may not access.

use foldhash::{HashMap, HashSet};

use crate::{Operation, Resource, ResourceType};

/// The size limit, enough for about 700 topic names of typical length. A full cache is cleared.
const MAX_BYTES: usize = 64 * 1024;
/// The approximate memory overhead of each cached name.
const NAME_OVERHEAD_BYTES: usize = 64;

/// The cached authorizations of one connection.
#[derive(Debug, Default)]
pub struct DecisionCache {
    epoch: u64,
    bytes: usize,
    allowed: HashMap<(Operation, ResourceType), HashSet<Box<str>>>,
}

impl DecisionCache {
    /// The approximate memory usage, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the operation is allowed. `epoch` identifies the current version of the ACLs, and `decide` evaluates
    /// them on a cache miss.
    pub(crate) fn allows(
        &mut self,
        epoch: u64,
        operation: Operation,
        resource: Resource<'_>,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        let names = self.allowed.get(&(operation, resource.kind)).filter(|_| self.epoch == epoch);
        if names.is_some_and(|names| names.contains(resource.name)) {
            return true;
        }
        let allowed = decide();
        if allowed {
            self.remember(epoch, operation, resource);
        }
        allowed
    }

    /// Caches an allowed operation. It first clears the cache if that is full, or belongs to another epoch of the ACLs.
    fn remember(&mut self, epoch: u64, operation: Operation, resource: Resource<'_>) {
        let bytes = NAME_OVERHEAD_BYTES + resource.name.len();
        // A group id can be larger than the whole cache.
        if bytes > MAX_BYTES {
            return;
        }
        if self.epoch != epoch || self.bytes + bytes > MAX_BYTES {
            *self = DecisionCache { epoch, ..DecisionCache::default() };
        }
        self.bytes += bytes;
        self.allowed.entry((operation, resource.kind)).or_default().insert(resource.name.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns true on a cache miss, in which case the authorizer's result is `allowed`.
    fn is_miss(cache: &mut DecisionCache, epoch: u64, resource: Resource<'_>, allowed: bool) -> bool {
        let mut asked = false;
        let told = cache.allows(epoch, Operation::Read, resource, || {
            asked = true;
            allowed
        });
        assert_eq!(told, allowed);
        asked
    }

    #[test]
    fn decision_is_cached_until_the_epoch_changes() {
        let mut cache = DecisionCache::default();
        let (topic, group) = (Resource::topic("orders"), Resource::group("orders"));
        assert!(is_miss(&mut cache, 0, topic, true) && !is_miss(&mut cache, 0, topic, true));
        assert!(is_miss(&mut cache, 0, group, true) && !is_miss(&mut cache, 0, group, true));
        assert!(is_miss(&mut cache, 1, topic, true) && !is_miss(&mut cache, 1, topic, true));
        assert!(is_miss(&mut cache, 1, group, true), "the old epoch is cleared");
    }

    #[test]
    fn denials_are_not_cached() {
        let mut cache = DecisionCache::default();
        let topic = Resource::topic("secret");
        assert!(is_miss(&mut cache, 0, topic, false) && is_miss(&mut cache, 0, topic, false));
        assert!(cache.allowed.is_empty());
    }

    #[test]
    fn size_limit_holds_for_many_or_long_names() {
        let mut cache = DecisionCache::default();
        let held = |cache: &DecisionCache| -> usize {
            cache.allowed.values().flatten().map(|name| NAME_OVERHEAD_BYTES + name.len()).sum()
        };
        for number in 0..4_000 {
            is_miss(&mut cache, 0, Resource::topic(&format!("topic-{number}")), true);
            assert!(held(&cache) <= MAX_BYTES);
        }
        assert!(held(&cache) > 0);
        is_miss(&mut cache, 0, Resource::group(&"g".repeat(MAX_BYTES)), true);
        assert!(held(&cache) <= MAX_BYTES);
    }
}
