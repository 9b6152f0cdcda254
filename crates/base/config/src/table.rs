//! All rows together, and how a row is found by its name.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::key::{Key, Scope};
use crate::{broker, group, own, topic};

/// Rows that belong together: a section of the documentation.
#[derive(Clone, Copy, Debug)]
pub struct Family {
    /// The section's heading.
    pub title: &'static str,
    /// What its keys are about.
    pub words: &'static str,
    /// Its rows.
    pub keys: &'static [Key],
}

/// Every family, in the order of the documentation.
pub const FAMILIES: &[Family] = &[
    Family {
        title: "Node and roles",
        words: "The identity and roles of this node, startup and shutdown.",
        keys: broker::node::KEYS,
    },
    Family {
        title: "Controller quorum and metadata log",
        words: "Controller leader election and storage of the cluster metadata.",
        keys: broker::quorum::KEYS,
    },
    Family {
        title: "Listeners and connections",
        words: "Listener addresses, advertised addresses and connection limits.",
        keys: broker::listeners::KEYS,
    },
    Family {
        title: "Topics, produce and fetch",
        words: "Topic creation, and limits on produce and fetch requests.",
        keys: broker::topics::KEYS,
    },
    Family {
        title: "Logs on disk",
        words: "Directories, segments, indexes, flushing and retention.",
        keys: broker::log::KEYS,
    },
    Family {
        title: "Compaction",
        words: "The log cleaner, which retains the latest record of each key in compacted topics.",
        keys: broker::cleaner::KEYS,
    },
    Family {
        title: "Replication",
        words: "How followers replicate from their leaders.",
        keys: broker::replication::KEYS,
    },
    Family {
        title: "Consumer groups and offsets",
        words: "The classic group protocol and the offsets of all groups.",
        keys: broker::groups::KEYS,
    },
    Family {
        title: "Consumer groups with server-side assignment",
        words: "The consumer group protocol (KIP-848), in which the coordinator computes the assignment.",
        keys: broker::consumer_groups::KEYS,
    },
    Family {
        title: "Share groups",
        words: "Groups whose members consume individual records from shared partitions, and the storage of their state.",
        keys: broker::share_groups::KEYS,
    },
    Family {
        title: "Streams groups",
        words: "Groups of stream processing applications, whose tasks the coordinator assigns.",
        keys: broker::streams_groups::KEYS,
    },
    Family {
        title: "Producers and transactions",
        words: "Producer ids and transactions.",
        keys: broker::transactions::KEYS,
    },
    Family {
        title: "Remote storage",
        words: "Tiered storage: segments that are moved to an object store.",
        keys: broker::tiered::KEYS,
    },
    Family {
        title: "Object store",
        words: "The [object store](../how-to/object-storage.md), diskless topics and the backup. These keys exist only in Vltava.",
        keys: broker::store::KEYS,
    },
    Family {
        title: "Schema validation",
        words: "The registry with which a broker [validates schema ids](../how-to/validate-schemas.md). Kafka's `ssl.*` \
                keys apply to it with the prefix `confluent.`. Apache Kafka has none of these keys.",
        keys: broker::schemas::KEYS,
    },
    Family {
        title: "TLS",
        words: "Certificates and protocols. Prefix a key with `listener.name.<name>.` to set it for one listener.",
        keys: broker::tls::KEYS,
    },
    Family { title: "SASL", words: "Authentication by password, ticket or token.", keys: broker::sasl::KEYS },
    Family {
        title: "Authorization and delegation tokens",
        words: "ACLs, super users and delegation tokens.",
        keys: broker::security::KEYS,
    },
    Family {
        title: "Quotas",
        words: "How rates are measured for quotas, and the quota callback.",
        keys: broker::quotas::KEYS,
    },
    Family {
        title: "Metrics and telemetry",
        words: "Metrics reporters and client telemetry.",
        keys: broker::metrics::KEYS,
    },
    Family {
        title: "Dynamic-only keys",
        words: "Broker keys that can only be set at run time, not in the configuration file.",
        keys: broker::live::KEYS,
    },
    Family {
        title: "Vltava-specific keys",
        words: "Broker keys that exist only in Vltava. Apache Kafka ignores them.",
        keys: own::KEYS,
    },
    Family {
        title: "Topics",
        words: "Per-topic keys, set when the topic is created or at any later time.",
        keys: topic::KEYS,
    },
    Family { title: "Groups", words: "Per-group keys, which can be set at any time.", keys: group::KEYS },
];

static BY_NAME: LazyLock<HashMap<(Scope, &'static str), &'static Key>> =
    LazyLock::new(|| all().map(|key| ((key.scope, key.name), key)).collect());

/// The row of a name, if there is one.
pub fn find(scope: Scope, name: &str) -> Option<&'static Key> {
    BY_NAME.get(&(scope, name)).copied()
}

/// The rows of one scope, in the order of the documentation.
pub fn keys(scope: Scope) -> impl Iterator<Item = &'static Key> {
    all().filter(move |key| key.scope == scope)
}

fn all() -> impl Iterator<Item = &'static Key> {
    FAMILIES.iter().flat_map(|family| family.keys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{Acted, DefaultValue, Update};
    use crate::value::{Value, parse};

    /// `super.users` and `allow.everyone.if.no.acl.found` are keys of Kafka's authorizer, not of its broker.
    const AUTHORIZER_KEYS: usize = 2;

    #[test]
    fn every_key_of_kafka_has_a_row_and_names_are_unique() {
        let own = |key: &&Key| key.name.starts_with("vltava.") || key.name.starts_with("confluent.");
        let live = broker::live::KEYS.len();
        assert_eq!(keys(Scope::Broker).filter(|key| !own(key)).count() - live - AUTHORIZER_KEYS, 379);
        assert_eq!(keys(Scope::Topic).filter(|key| !own(key) && key.name != "diskless.enable").count(), 38);
        assert_eq!(keys(Scope::Group).filter(|key| !own(key)).count(), 27);
        assert_eq!(BY_NAME.len(), all().count());
    }

    #[test]
    fn every_default_is_valid() {
        for key in all() {
            if let DefaultValue::Is(text) = key.default {
                assert!(parse(key, text).is_ok(), "{}: {:?}", key.name, parse(key, text));
            }
        }
    }

    #[test]
    fn every_description_ends_like_a_sentence() {
        for key in all() {
            assert!(key.words.len() > 10 && key.words.ends_with('.'), "{}", key.name);
            assert!(!key.words.contains("  ") && !key.words.contains('|'), "{}", key.name);
            if let Acted::NotYet(reason) | Acted::Inert(reason) = key.acted_on {
                assert!(!reason.is_empty() && !reason.ends_with('.'), "{}", key.name);
            }
        }
    }

    #[test]
    fn keys_fall_back_to_broker_keys_of_the_table_only() {
        for key in all() {
            for synonym in key.synonyms {
                let target = find(Scope::Broker, synonym.key);
                assert!(target.is_some(), "{} falls back to {}", key.name, synonym.key);
                assert!(synonym.factor > 0, "{}", key.name);
            }
        }
    }

    /// The default of a topic or group key must equal the value of its fallbacks when no key is set.
    #[test]
    fn defaults_agree_with_the_defaults_of_the_fallbacks() {
        for key in keys(Scope::Topic).chain(keys(Scope::Group)).filter(|key| !key.synonyms.is_empty()) {
            let inherited = key.synonyms.iter().find_map(|synonym| {
                let text = find(Scope::Broker, synonym.key)?.default_text()?;
                Some(synonym.scaled(text))
            });
            let own = parse(key, key.default_text().expect("a default")).expect("a valid default");
            let inherited: Value = parse(key, &inherited.expect("an inherited default")).expect("a valid default");
            assert_eq!(inherited, own, "{}", key.name);
        }
    }

    #[test]
    fn only_broker_keys_need_a_restart() {
        assert!(keys(Scope::Topic).chain(keys(Scope::Group)).all(|key| key.update == Update::PerResource));
        assert!(keys(Scope::Broker).all(|key| key.update != Update::PerResource));
    }
}
