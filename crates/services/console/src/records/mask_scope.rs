//! Decides which masking rules apply to a record: those of its topic, and those of the topic that it was copied from.
//!
//! A dead letter names its source in a header. Apache's Connect writes that header only on request, so the console also
//! learns from the connectors' configurations which topics get their dead letters.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use vltava_client::{Admin, ConfigEntry, ConfigResource, ConsumerRecord, DescribeConfigs};

use super::dead_letter::{CONNECT_PREFIX, SHARE_PREFIX};
use super::decode::Decoding;
use super::masking::{Mask, MaskingRules};
use crate::frame::Context;

/// The dead letter topics of connectors that a node remembers, and the sources of each.
const MAX_TOPICS: usize = 10_000;
const MAX_SOURCES: usize = 100;
/// The sources that one scan looks up. All rules apply to the dead letters of further ones.
const MAX_LOOKUPS: usize = 100;
/// The default of `errors.deadletterqueue.topic.name.prefix`.
const DEAD_LETTER_PREFIX: &str = "dlq.";
/// Lists the dead letter topics that a record has come through. It marks the dead letter of a dead letter, even if such
/// a topic has been deleted or reconfigured since.
const PATH_HEADER: &str = "vltava.dlq.path";

/// The topics that records come from. `None` stands for any topic.
type Sources = Option<BTreeSet<String>>;

/// The dead letter topics of all connectors that any user has seen. This only ever hides more, so users can share it.
#[derive(Default)]
struct ConnectorTopics(Mutex<DeadLetterTopics>);

/// The sources of each dead letter topic.
#[derive(Clone, Default)]
struct DeadLetterTopics {
    sources: BTreeMap<String, Sources>,
    /// A topic did not fit, so every unlisted topic may hold dead letters from any topic.
    is_incomplete: bool,
}

impl DeadLetterTopics {
    /// The sources of a topic, which start empty. `None` if the topic is new and does not fit.
    fn entry(&mut self, topic: &str) -> Option<&mut Sources> {
        if self.sources.len() >= MAX_TOPICS && !self.sources.contains_key(topic) {
            self.is_incomplete = true;
            return None;
        }
        Some(self.sources.entry(topic.to_owned()).or_insert(Some(BTreeSet::new())))
    }

    /// `None` if no known connector writes dead letters to the topic.
    fn get(&self, topic: &str) -> Option<&Sources> {
        const ANY_TOPIC: &Sources = &None;
        self.sources.get(topic).or(self.is_incomplete.then_some(ANY_TOPIC))
    }
}

/// Reads the connectors, if a rule applies to the user. Call it before [`Scope::of`].
pub(super) async fn learn(context: &Context) {
    // `None` stands for any topic.
    if !context.config().masking.hides(context.principal(), None) {
        return;
    }
    // `drop` ignores the errors of Connect clusters that cannot be listed.
    let connectors = crate::connect::all_connectors(context, drop).await;
    let known = context.shared::<ConnectorTopics>();
    let mut known = known.0.lock();
    for configured in connectors.iter().map(|connector| &connector.configured) {
        let Some(topic) = configured.dead_letters.as_ref() else { continue };
        let Some(sources) = known.entry(topic) else { continue };
        // Sources are only ever added. They become `None`, which is any topic, if a connector's topics are not all
        // known, or if there are too many.
        let union = sources.as_ref().zip(configured.all()).map(|(old, new)| old | new);
        *sources = union.filter(|topics| topics.len() <= MAX_SOURCES);
    }
}

/// The rules for one user and one topic.
#[derive(Clone)]
pub(super) struct Scope {
    rules: MaskingRules,
    topic: String,
    connector_topics: DeadLetterTopics,
}

impl Scope {
    /// `None` if no rule applies to the user.
    pub(super) fn of(context: &Context, topic: &str) -> Option<Scope> {
        let rules = context.config().masking.of_principal(context.principal())?;
        Some(Scope {
            rules,
            topic: topic.to_owned(),
            connector_topics: context.shared::<ConnectorTopics>().0.lock().clone(),
        })
    }

    /// The same user's rules for another topic.
    #[cfg(feature = "sql")]
    pub(super) fn for_topic(self, topic: &str) -> Scope {
        Scope { topic: topic.to_owned(), ..self }
    }
}

/// Masks the records of one scan.
pub(super) struct Masker {
    scope: Scope,
    admin: Admin,
    pub(super) decoding: Decoding,
    /// Whether a source is a dead letter topic itself.
    is_indirect: BTreeMap<String, bool>,
    /// The mask for the sources of the last record.
    last: Option<(Sources, Option<Mask>)>,
}

impl Masker {
    pub(super) fn new(scope: Scope, admin: Admin, decoding: Decoding) -> Masker {
        Masker { scope, admin, decoding, is_indirect: BTreeMap::new(), last: None }
    }

    /// Masks a record, and returns whether it has changed. In Connect's status topic, this also hides the texts that
    /// can quote a record.
    pub(super) async fn apply(&mut self, record: &mut ConsumerRecord) -> bool {
        if is_connect_status(record) {
            // `|` does not short-circuit, so both masks are applied.
            return Mask::of_connect_status().apply(&mut self.decoding, record).await | self.apply_rules(record).await;
        }
        self.apply_rules(record).await
    }

    /// Applies the rules of the record's topic and of its sources. Returns whether the record has changed.
    async fn apply_rules(&mut self, record: &mut ConsumerRecord) -> bool {
        let sources = self.sources(record).await;
        // Neighbouring records mostly have the same sources, so their mask is kept.
        if self.last.as_ref().is_none_or(|(last, _)| *last != sources) {
            self.last =
                Some((sources.clone(), self.scope.rules.mask_with_sources(&self.scope.topic, sources.as_ref())));
        }
        match &self.last {
            Some((_, Some(mask))) => mask.apply(&mut self.decoding, record).await,
            _ => false,
        }
    }

    /// The topics that a record was copied from. The set is empty for a record that is no dead letter, which is the
    /// copy of a record that could not be processed. `None` means that they are unknown, so all rules apply.
    async fn sources(&mut self, record: &ConsumerRecord) -> Sources {
        if record.headers.iter().any(|header| header.key == PATH_HEADER) {
            return None;
        }
        // These are the source topics in the headers that Connect or a share group writes, each under its own prefix.
        let named = |prefix: &str| -> BTreeSet<String> {
            let headers =
                record.headers.iter().filter(|header| header.key.strip_prefix(prefix.as_bytes()) == Some(b"topic"));
            headers.filter_map(|header| Some(String::from_utf8_lossy(header.value.as_deref()?).into_owned())).collect()
        };
        let mut sources = named(CONNECT_PREFIX);
        // Without Connect's header, the record can be from any topic of the connectors that write to this one.
        if let Some(configured) = self.scope.connector_topics.get(&self.scope.topic).filter(|_| sources.is_empty()) {
            sources = configured.clone()?;
        }
        sources.extend(named(SHARE_PREFIX));
        for source in &sources {
            // The dead letter of a dead letter does not name the first topic, so it can be from any.
            if self.is_dead_letter_topic(source).await {
                return None;
            }
        }
        Some(sources)
    }

    /// Whether a topic may hold dead letters. In doubt it returns true, which hides more.
    async fn is_dead_letter_topic(&mut self, topic: &str) -> bool {
        if let Some(known) = self.is_indirect.get(topic) {
            return *known;
        }
        let is_known = topic.starts_with(DEAD_LETTER_PREFIX) || self.scope.connector_topics.get(topic).is_some();
        if is_known || self.is_indirect.len() >= MAX_LOOKUPS {
            return true;
        }
        let configs = self.admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
        let is_indirect = configs.into_values().any(|config| may_hold_dead_letters(config.ok()));
        self.is_indirect.insert(topic.to_owned(), is_indirect);
        is_indirect
    }
}

/// A failed lookup must not show more than a successful one: the topic may be deleted, or the user may lack
/// DescribeConfigs.
fn may_hold_dead_letters(configs: Option<Vec<ConfigEntry>>) -> bool {
    let is_enabled = |entry: &ConfigEntry| {
        entry.name == "errors.deadletterqueue.group.enable" && entry.value.as_deref() == Some("true")
    };
    configs.is_none_or(|entries| entries.iter().any(is_enabled))
}

/// Connect's status topic has the errors of all connectors.
fn is_connect_status(record: &ConsumerRecord) -> bool {
    record.key.as_ref().is_some_and(|key| key.starts_with(b"status-task-") || key.starts_with(b"status-connector-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_whose_configuration_cannot_be_read_counts_as_a_dead_letter_topic() {
        assert!(may_hold_dead_letters(None));
        assert!(!may_hold_dead_letters(Some(Vec::new())));
    }

    #[test]
    fn a_dead_letter_topic_beyond_the_limit_can_have_any_source() {
        let mut known = DeadLetterTopics::default();
        for number in 0..MAX_TOPICS {
            assert!(known.entry(&number.to_string()).is_some());
        }
        assert!(known.entry("0").is_some());
        assert_eq!(known.get("further"), None);

        assert!(known.entry("further").is_none());
        assert_eq!(known.get("further"), Some(&None));
    }
}
