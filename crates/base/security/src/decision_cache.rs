//! `DecisionCache`: what one connection may do, as far as it was decided, for as long as the rules stay as they are.
//!
//! A connection keeps its principal and its address for life, and gets a new cache when its groups change. So a decision
//! depends on operation and resource alone. The rules carry a
//! number ([`StandardAuthorizer::epoch`](crate::StandardAuthorizer::epoch)); under another number everything is forgotten. Denials are
//! not remembered: clients could think of any number of names that they may not touch.

use foldhash::{HashMap, HashSet};

use crate::{Operation, Resource, ResourceType};

/// So much is remembered, which is some seven hundred topics with names of the usual length. What comes then begins anew.
const MOST_BYTES: usize = 64 * 1024;
/// About what a name takes beside its letters.
const NAME_BYTES: usize = 64;

/// What a connection may do.
#[derive(Debug, Default)]
pub struct DecisionCache {
    epoch: u64,
    bytes: usize,
    allowed: HashMap<(Operation, ResourceType), HashSet<Box<str>>>,
}

impl DecisionCache {
    /// About how much memory it takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Is it allowed under the rules of this epoch? `decide` is asked where that is not remembered.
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

    fn remember(&mut self, epoch: u64, operation: Operation, resource: Resource<'_>) {
        let bytes = NAME_BYTES + resource.name.len();
        // The name of a group may have any length.
        if bytes > MOST_BYTES {
            return;
        }
        if self.epoch != epoch || self.bytes + bytes > MOST_BYTES {
            *self = DecisionCache { epoch, ..DecisionCache::default() };
        }
        self.bytes += bytes;
        self.allowed.entry((operation, resource.kind)).or_default().insert(resource.name.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Had the rules to be asked? They say `allowed`.
    fn asks(cache: &mut DecisionCache, epoch: u64, resource: Resource<'_>, allowed: bool) -> bool {
        let mut asked = false;
        let told = cache.allows(epoch, Operation::Read, resource, || {
            asked = true;
            allowed
        });
        assert_eq!(told, allowed);
        asked
    }

    #[test]
    fn rules_are_asked_once_for_each_thing_until_they_change() {
        let mut cache = DecisionCache::default();
        let (topic, group) = (Resource::topic("orders"), Resource::group("orders"));
        assert!(asks(&mut cache, 0, topic, true) && !asks(&mut cache, 0, topic, true));
        assert!(asks(&mut cache, 0, group, true) && !asks(&mut cache, 0, group, true));
        assert!(asks(&mut cache, 1, topic, true) && !asks(&mut cache, 1, topic, true));
        assert!(asks(&mut cache, 1, group, true), "nothing is left of the rules before");
    }

    #[test]
    fn what_was_denied_takes_no_memory() {
        let mut cache = DecisionCache::default();
        let topic = Resource::topic("secret");
        assert!(asks(&mut cache, 0, topic, false) && asks(&mut cache, 0, topic, false));
        assert!(cache.allowed.is_empty());
    }

    #[test]
    fn however_many_names_come_and_however_long_they_are_the_limit_holds() {
        let mut cache = DecisionCache::default();
        let held = |cache: &DecisionCache| -> usize {
            cache.allowed.values().flatten().map(|name| NAME_BYTES + name.len()).sum()
        };
        for number in 0..4_000 {
            asks(&mut cache, 0, Resource::topic(&format!("topic-{number}")), true);
            assert!(held(&cache) <= MOST_BYTES);
        }
        assert!(held(&cache) > 0);
        asks(&mut cache, 0, Resource::group(&"g".repeat(MOST_BYTES)), true);
        assert!(held(&cache) <= MOST_BYTES);
    }
}
