//! The topics of a task: reporting the active ones, and creating those of a source (`topic.creation.*`).

use std::collections::HashSet;
use std::sync::Arc;

use connect_api::{Config, ConfigError, Key, KeyType, Pattern, Properties, Result};
use vltava_client::{Admin, NewTopic};

use super::TaskOwner;
use super::control::Control;
use super::host::Start;
use super::settings::with_prefix;
use crate::stores::log::{create_topic, partition_count};

/// The most topics that a task remembers as existing.
const MAX_KNOWN_TOPICS: usize = 10_000;
const DEFAULT_GROUP: &str = "default";

/// Reports the topics that a task uses.
pub(super) struct ActiveTopics {
    owner: Arc<dyn TaskOwner>,
    reported: HashSet<String>,
    last: Option<String>,
}

impl ActiveTopics {
    pub fn new(owner: Arc<dyn TaskOwner>) -> ActiveTopics {
        ActiveTopics { owner, reported: HashSet::new(), last: None }
    }

    /// Each batch reports its topics again, because a user may have reset the list.
    pub fn begin_batch(&mut self) {
        self.reported.clear();
        self.last = None;
    }

    /// Notes a record's topic.
    pub fn note(&mut self, topic: &str) {
        if self.last.as_deref() == Some(topic) {
            return;
        }
        topic.clone_into(self.last.get_or_insert_default());
        if !self.reported.contains(topic) {
            self.reported.insert(topic.to_owned());
            self.owner.topic_used(topic);
        }
    }
}

/// A topic creation group (KIP-158): the settings for the new topics whose names match `include` and not `exclude`.
pub(super) struct Group {
    /// The start of its keys.
    prefix: String,
    include: Vec<Pattern>,
    exclude: Vec<Pattern>,
    template: NewTopic,
}

impl Group {
    /// A connector's groups in the order in which they are tried. The default group is last.
    pub fn parse_all(properties: &Properties) -> Result<Vec<Group>, Vec<ConfigError>> {
        if !properties.keys().any(|key| key.starts_with("topic.creation.")) {
            return Ok(Vec::new());
        }
        let default = Group::parse(DEFAULT_GROUP, properties, None)?;
        let names = properties.get("topic.creation.groups").map_or("", String::as_str).split(',').map(str::trim);
        let names = names.filter(|name| !name.is_empty() && *name != DEFAULT_GROUP);
        let mut groups =
            names.map(|name| Group::parse(name, properties, Some(&default))).collect::<Result<Vec<_>, _>>()?;
        groups.push(default);
        Ok(groups)
    }

    /// Reads `topic.creation.NAME.*`. Other groups inherit the partitions and the replication factor from `default`,
    /// which is `None` for the default group itself.
    fn parse(name: &str, properties: &Properties, default: Option<&Group>) -> Result<Group, Vec<ConfigError>> {
        let prefix = format!("topic.creation.{name}");
        let key = |suffix: &str| format!("{prefix}.{suffix}");
        let keys = [("partitions", KeyType::Int), ("replication.factor", KeyType::Short)].map(|(suffix, kind)| {
            let key = Key::new(&key(suffix), kind, "Use a positive number, or -1 for the broker's default.");
            if default.is_none() { key.required() } else { key }
        });
        let config = Config::parse(&keys, properties)?;
        if let Some(key) =
            keys.iter().find(|key| config.integer(&key.name).is_some_and(|number| number == 0 || number < -1))
        {
            // The key's documentation, from above, serves as the error message.
            return Err(vec![ConfigError::new(&key.name, &key.doc)]);
        }

        // The name stays empty until `create_if_missing` creates a topic from the template.
        let mut template = default.map_or_else(|| NewTopic::with_defaults(""), |default| default.template.clone());
        template.partitions = config.integer(&keys[0].name).map(|count| count as i32).or(template.partitions);
        template.replication_factor =
            config.integer(&keys[1].name).map(|factor| factor as i16).or(template.replication_factor);
        // All other keys of the group are topic configs. `all_plain` turns values with units into the numbers that
        // brokers expect.
        template.configs = ::config::units::all_plain(with_prefix(properties, &key(""))).into_iter().collect();
        template.configs.retain(|key, _| !["partitions", "replication.factor", "include", "exclude"].contains(&&**key));
        let patterns = |suffix| config.patterns(&key(suffix)).map_err(|error| vec![error]);
        Ok(Group { include: patterns("include")?, exclude: patterns("exclude")?, template, prefix: prefix.clone() })
    }

    fn matches(&self, topic: &str) -> bool {
        // A match fails only if it exceeds the limit on backtracking, which counts as no match.
        let any = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(topic).unwrap_or(false));
        any(&self.include) && !any(&self.exclude)
    }
}

/// Creates a source's topics before their first records.
pub(super) struct TopicCreator {
    pub admin: Admin,
    groups: Vec<Group>,
    known: HashSet<String>,
    control: Arc<Control>,
}

impl TopicCreator {
    /// `None` if the connector or the worker leaves the creation to the broker.
    pub fn new(start: &Start) -> Result<Option<TopicCreator>> {
        let settings = &start.environment.settings;
        let properties = &start.spec.properties;
        let groups = Group::parse_all(properties).map_err(super::keys::joined)?;
        if groups.is_empty() || !settings.topic_creation {
            return Ok(None);
        }
        let admin = settings.admin(properties)?;
        Ok(Some(TopicCreator { admin, groups, known: HashSet::new(), control: start.control.clone() }))
    }

    pub fn knows(&self, topic: &str) -> bool {
        self.known.contains(topic)
    }

    /// Creates the topic unless it exists, and remembers it. `has_key` is whether the topic's first record has a key.
    pub async fn ensure(&mut self, topic: &str, has_key: bool) -> Result<()> {
        if let Err(error) = self.create_if_missing(topic, has_key).await {
            // If the error is a denial, `explain_creation` adds the permissions that the task needs.
            return Err(
                super::denial::explain_creation(error, topic, "admin", &self.admin, &self.control.monitor).await
            );
        }
        if self.known.len() >= MAX_KNOWN_TOPICS {
            self.known.clear();
        }
        self.known.insert(topic.to_owned());
        Ok(())
    }

    /// The topic as the first group that matches would create it, or else the default group, which is last. The second
    /// value is the start of that group's keys.
    pub fn plan(&self, topic: &str) -> (NewTopic, &str) {
        let group = self.groups.iter().find(|group| group.matches(topic)).or(self.groups.last());
        let group = group.expect("a creator has the default group");
        (NewTopic { name: topic.to_owned(), ..group.template.clone() }, &group.prefix)
    }

    async fn create_if_missing(&self, topic: &str, has_key: bool) -> Result<()> {
        // `partition_count` returns `None` if the topic does not exist.
        if partition_count(&self.admin, topic).await?.is_none() {
            let (mut new, prefix) = self.plan(topic);
            // A compacted topic would reject a record without a key, so the policy becomes `delete`. If the user's
            // policy lacked `delete`, the user wants no retention limit.
            if let Some(policy) =
                new.configs.get_mut("cleanup.policy").filter(|config| !has_key && config.contains("compact"))
            {
                if !std::mem::replace(policy, "delete".to_owned()).contains("delete") {
                    new.configs
                        .extend(["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())));
                }
                tracing::warn!(topic, "creating the topic without compaction, because its first record has no key");
            }
            create_topic(&self.admin, new, prefix).await?;
        }
        Ok(())
    }
}
