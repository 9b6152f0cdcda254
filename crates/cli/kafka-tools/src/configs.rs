//! `kafka-configs`. Quotas and credentials are in `quotas.rs`.

mod quotas;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{ArgAction, Parser};
use client_commands::ownership;
use terminal::exit::Failure;
use terminal::pairs::properties;
use vltava_client::{
    Admin, AdminError, ConfigChange, ConfigEntry, ConfigResource, ConfigResourceKind, ConfigSource, DescribeConfigs,
    Execution, GroupFilter,
};

use super::arguments::EitherBootstrap;
use super::java;
use super::printed::{Printed, message};

/// Describe and alter the configuration of topics, brokers, groups and client metrics.
#[derive(Debug, Parser)]
pub(crate) struct Configs {
    #[command(flatten)]
    bootstrap: EitherBootstrap,
    /// Alter the configuration.
    #[arg(long)]
    alter: bool,
    /// Describe the configuration.
    #[arg(long)]
    describe: bool,
    /// Include default and inherited values.
    #[arg(long)]
    all: bool,
    /// topics, brokers, broker-loggers, client-metrics, groups, users, clients or ips.
    #[arg(long, value_name = "TYPE", action = ArgAction::Append)]
    entity_type: Vec<String>,
    /// The entity name. Without a name, or with --entity-default, the default entity of the type is used.
    #[arg(
        long, visible_alias = "entity-default", value_name = "NAME", action = ArgAction::Append, num_args = 0..=1,
        default_missing_value = ""
    )]
    entity_name: Vec<String>,
    /// A topic.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// A broker.
    #[arg(long, value_name = "ID")]
    broker: Option<String>,
    /// The cluster-wide defaults for all brokers.
    #[arg(long)]
    broker_defaults: bool,
    /// The loggers of a broker.
    #[arg(long, value_name = "ID")]
    broker_logger: Option<String>,
    /// A client metrics subscription.
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
    /// A group.
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// A client's quotas.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// The default client quotas.
    #[arg(long)]
    client_defaults: bool,
    /// A user's quotas and credentials.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The default user quotas.
    #[arg(long)]
    user_defaults: bool,
    /// An IP address's quotas.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// The default IP quotas.
    #[arg(long)]
    ip_defaults: bool,
    /// Key=value pairs, separated by commas. Put square brackets around a value that contains commas.
    #[arg(long, value_name = "KEY=VALUE,…")]
    add_config: Option<String>,
    /// A properties file with keys and values.
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Keys to reset to their defaults, separated by commas.
    #[arg(long, value_name = "KEY,…", value_delimiter = ',', action = ArgAction::Append)]
    delete_config: Vec<String>,
}

/// The types of Kafka's tool that have settings.
const RESOURCES: [(&str, ConfigResourceKind); 5] = [
    ("topics", ConfigResourceKind::Topic),
    ("brokers", ConfigResourceKind::Broker),
    ("broker-loggers", ConfigResourceKind::BrokerLogger),
    ("client-metrics", ConfigResourceKind::ClientMetrics),
    ("groups", ConfigResourceKind::Group),
];

/// The entity that the command addresses: one with a configuration, or one with quotas.
enum Subject {
    Settings(Entity),
    Quotas(quotas::Owner),
}

/// A type, and the name where one was given; the empty name is the default.
struct Entity {
    kind_name: &'static str,
    kind: ConfigResourceKind,
    name: Option<String>,
}

impl Entity {
    /// The type in the singular, as Kafka's tool makes it: by cutting off the last letter.
    fn singular(&self) -> &str {
        self.kind_name.strip_suffix('s').unwrap_or(self.kind_name)
    }

    fn resource(&self, name: &str) -> ConfigResource {
        ConfigResource::new(self.kind, name)
    }
}

impl Configs {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        if self.alter == self.describe {
            return Err(Failure::new("Command must include exactly one action: --describe, --alter"));
        }
        let subject = self.subject()?;
        let admin = self.bootstrap.connect()?.admin()?;
        let mut printed = Printed::new();
        match (&subject, self.alter) {
            (Subject::Settings(entity), true) => self.alter(&admin, entity, &mut printed).await?,
            (Subject::Settings(entity), false) => self.describe(&admin, entity, &mut printed).await?,
            (Subject::Quotas(owner), true) => owner.alter(&admin, &self.added_and_deleted()?, &mut printed).await?,
            (Subject::Quotas(owner), false) => owner.describe(&admin, &mut printed).await?,
        }
        Ok(printed)
    }

    /// Validates the flags, and finds the entity that they address.
    fn subject(&self) -> Result<Subject, Failure> {
        let flags = [
            ("topics", &self.topic),
            ("brokers", &self.broker),
            ("broker-loggers", &self.broker_logger),
            ("client-metrics", &self.client_metrics),
            ("groups", &self.group),
            ("clients", &self.client),
            ("users", &self.user),
            ("ips", &self.ip),
        ];
        let defaults = [
            ("brokers", self.broker_defaults),
            ("clients", self.client_defaults),
            ("users", self.user_defaults),
            ("ips", self.ip_defaults),
        ];

        // An entity is named either with `--entity-type` and `--entity-name`, or with a flag of its own such as
        // `--topic`. Both become a type and a name, and the empty name is the type's default entity.
        let mut types: Vec<&str> = self.entity_type.iter().map(String::as_str).collect();
        let mut names: Vec<String> = self.entity_name.clone();
        let has_general_flags = !types.is_empty() || !names.is_empty();
        for (kind, name) in flags.into_iter().filter_map(|(kind, name)| Some((kind, name.clone()?))) {
            types.push(kind);
            names.push(name);
        }
        for (kind, _) in defaults.into_iter().filter(|(_, set)| *set) {
            types.push(kind);
            names.push(String::new());
        }

        // `types` has grown only if a specific flag was given. The two ways must not be mixed.
        if has_general_flags && types.len() > self.entity_type.len() {
            let words = "--entity-{type,name,default} should not be used in conjunction with specific entity flags";
            return Err(Failure::new(words));
        }
        let Some(&kind) = types.first() else {
            return Err(Failure::new("At least one entity type must be specified"));
        };

        self.check_changes()?;
        // The owner of quotas is a user, a client id, both of them, or an IP address. `of` returns `None` if none of
        // the types has quotas, and fails if one of them is combined with any other type, except for a user with a
        // client id.
        if let Some(owner) = quotas::Owner::of(&types, &names)? {
            return Ok(Subject::Quotas(owner));
        }

        let quotas = quotas::TYPES.iter().map(|(name, _)| *name);
        let all: Vec<&str> = RESOURCES.iter().map(|(name, _)| *name).chain(quotas).collect();
        let known = RESOURCES.into_iter().find(|(name, _)| *name == kind);
        // Only the types with quotas can be combined.
        if known.is_some() && types.len() > 1 {
            return Err(Failure::new("Only 'users' and 'clients' entity types may be specified together"));
        }
        let Some((kind_name, kind)) = known else {
            let list = all.join(", ");
            // `nearest_of` returns the valid type with the closest spelling, if any is close.
            let nearest = config::nearest_of(all.into_iter(), kind).map(|near| format!(": did you mean {near}?"));
            let nearest = nearest.unwrap_or_default();
            return Err(Failure::new(format!(
                "Invalid entity type {kind}, the entity type must be one of {list}{nearest}"
            )));
        };

        // There is one type here, so any further name is ignored.
        let entity = Entity { kind_name, kind, name: names.into_iter().next() };
        self.check(&entity)?;
        Ok(Subject::Settings(entity))
    }

    /// Checks that a broker's name is an id, and that `--alter` names an entity.
    fn check(&self, entity: &Entity) -> Result<(), Failure> {
        let numbered = matches!(entity.kind, ConfigResourceKind::Broker | ConfigResourceKind::BrokerLogger);
        if let Some(name) = entity.name.as_deref().filter(|name| numbered && !name.is_empty())
            && name.parse::<i32>().is_err()
        {
            return Err(Failure::new(format!(
                "The entity name for {} must be a valid integer broker id, but it is: {name}",
                entity.kind_name
            )));
        }
        if self.alter && entity.name.is_none() {
            return Err(Failure::new(format!(
                "An entity name or default must be specified with --alter of {}",
                entity.kind_name
            )));
        }
        Ok(())
    }

    /// Checks that changes are given with `--alter`, and only with it.
    fn check_changes(&self) -> Result<(), Failure> {
        let changes = self.add_config.is_some() || self.add_config_file.is_some() || !self.delete_config.is_empty();
        if self.alter != changes {
            return Err(Failure::new(
                "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter, and \
                 none of them with --describe",
            ));
        }
        if self.add_config.is_some() && self.add_config_file.is_some() {
            return Err(Failure::new("Only one of --add-config or --add-config-file must be specified"));
        }
        Ok(())
    }

    async fn alter(&self, admin: &Admin, entity: &Entity, printed: &mut Printed) -> Result<(), Failure> {
        let name = entity.name.as_deref().unwrap_or_default();
        let changes = self.changes()?;
        let resource = entity.resource(name);
        for outcome in admin.alter_configs([(resource, changes)], Execution::Apply).await.into_values() {
            outcome.map_err(|error| failed(&error))?;
        }
        if entity.kind == ConfigResourceKind::Topic {
            // An owner manages a topic from a document, with `vltava apply`. This warns that it will undo the change.
            ownership::warn(admin, ownership::TOPIC, vec![name.to_owned()]).await;
        }
        printed.line(match name {
            "" => format!("Completed updating default config for {} in the cluster.", entity.kind_name),
            name => format!("Completed updating config for {} {name}.", entity.singular()),
        });
        Ok(())
    }

    /// The keys that the flags set, with their values, and the keys that they delete.
    fn added_and_deleted(&self) -> Result<quotas::Changes, Failure> {
        let added = match (&self.add_config, &self.add_config_file) {
            (Some(text), _) => added_configs(text).map_err(Failure::new)?,
            (None, Some(file)) => properties(file)?.into_iter().collect(),
            (None, None) => BTreeMap::new(),
        };
        // `all_plain` turns values with a unit, such as `7d`, into the numbers that the broker expects.
        let added: BTreeMap<String, String> = config::units::all_plain(added).into_iter().collect();
        // Vltava's loggers are module paths, such as `broker::fetchers`, so their names may have colons.
        let names_loggers =
            self.broker_logger.is_some() || self.entity_type.iter().any(|kind| kind == "broker-loggers");
        let punctuation = if names_loggers { "._-:" } else { "._-" };
        let legal = |key: &str| key.chars().all(|char| char.is_ascii_alphanumeric() || punctuation.contains(char));
        if let Some(key) = added.keys().find(|key| !legal(key)) {
            return Err(Failure::new(format!("Invalid character found for config key: {key}")));
        }
        let deleted = self.delete_config.iter().map(|key| key.trim().to_owned()).collect();
        Ok(quotas::Changes { added, deleted })
    }

    fn changes(&self) -> Result<Vec<ConfigChange>, Failure> {
        let quotas::Changes { mut added, deleted } = self.added_and_deleted()?;
        // A key that is set and deleted at once is set, as in Kafka.
        let mut changes: Vec<ConfigChange> =
            deleted.into_iter().filter(|key| !added.contains_key(key)).map(ConfigChange::delete).collect();
        while let Some((key, value)) = added.pop_first() {
            changes.push(ConfigChange::set(key, value));
        }
        Ok(changes)
    }

    /// Prints the configuration of the named entity, or of every entity of its type.
    async fn describe(&self, admin: &Admin, entity: &Entity, printed: &mut Printed) -> Result<(), Failure> {
        let names = match &entity.name {
            Some(name) => {
                if !exists(admin, entity, name).await? {
                    let singular = entity.singular();
                    printed.line(format!("The {singular} '{name}' doesn't exist and doesn't have dynamic config."));
                    return Ok(());
                }
                vec![name.clone()]
            }
            None => all_names(admin, entity).await?,
        };
        for name in names {
            let options = DescribeConfigs { synonyms: true, documentation: false };
            let outcomes = admin.describe_configs([entity.resource(&name)], options).await;
            printed.line(match name.as_str() {
                "" => format!("Default configs for {} in the cluster are:", entity.kind_name),
                name => {
                    let which = if self.all { "All" } else { "Dynamic" };
                    format!("{which} configs for {} {name} are:", entity.singular())
                }
            });
            for outcome in outcomes.into_values() {
                let entries = outcome.map_err(|error| failed(&error))?;
                let shown = entries.iter().filter(|entry| self.all || is_own(entry, entity.kind, &name));
                for entry in shown {
                    printed.line(line(entry));
                }
            }
        }
        Ok(())
    }
}

fn failed(error: &AdminError) -> Failure {
    Failure::new(message(error))
}

/// The names of all entities of this type.
async fn all_names(admin: &Admin, entity: &Entity) -> Result<Vec<String>, Failure> {
    Ok(match entity.kind {
        ConfigResourceKind::Topic => {
            // `texts` gives the order of a Java hash map, in which Kafka's tool prints them.
            java::texts(admin.list_topics().await?.into_iter().map(|topic| topic.name).collect())
        }
        ConfigResourceKind::Broker | ConfigResourceKind::BrokerLogger => {
            // The empty name stands for the cluster-wide defaults.
            let nodes = admin.nodes().await?.into_iter().map(|node| node.id.to_string());
            nodes.chain([String::new()]).collect()
        }
        ConfigResourceKind::ClientMetrics => {
            let listed = admin.list_config_resources([ConfigResourceKind::ClientMetrics]).await?;
            listed.into_iter().map(|resource| resource.name).collect()
        }
        ConfigResourceKind::Group => {
            // A group can exist without a configuration, and a configuration without its group.
            // `found` has the groups of the brokers that responded.
            let mut names: Vec<String> = admin
                .list_groups(&GroupFilter::default())
                .await?
                .found
                .into_iter()
                .map(|group| group.group_id)
                .collect();
            let listed = admin.list_config_resources([ConfigResourceKind::Group]).await?;
            names.extend(listed.into_iter().map(|resource| resource.name));
            names.sort();
            names.dedup();
            names
        }
    })
}

/// Whether an entity of this name exists. Brokers are not looked up, and always count as existing.
async fn exists(admin: &Admin, entity: &Entity, name: &str) -> Result<bool, Failure> {
    match entity.kind {
        ConfigResourceKind::Broker | ConfigResourceKind::BrokerLogger => Ok(true),
        _ => Ok(all_names(admin, entity).await?.iter().any(|known| known == name)),
    }
}

/// Was this set for the resource itself?
fn is_own(entry: &ConfigEntry, kind: ConfigResourceKind, name: &str) -> bool {
    let own = match kind {
        ConfigResourceKind::Topic => ConfigSource::DynamicTopic,
        ConfigResourceKind::Broker if name.is_empty() => ConfigSource::DynamicDefaultBroker,
        ConfigResourceKind::Broker => ConfigSource::DynamicBroker,
        ConfigResourceKind::BrokerLogger => return true,
        ConfigResourceKind::ClientMetrics => ConfigSource::ClientMetrics,
        ConfigResourceKind::Group => ConfigSource::Group,
    };
    entry.source == own
}

/// One key as Kafka's tool prints it. The synonyms are its values from each source, in the order of their precedence.
fn line(entry: &ConfigEntry) -> String {
    let null = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonyms = entry.synonyms.iter();
    let synonyms: Vec<String> = synonyms
        .map(|synonym| format!("{}:{}={}", synonym.source.name(), synonym.name, null(&synonym.value)))
        .collect();
    format!(
        "  {}={} sensitive={} synonyms={{{}}}",
        entry.name,
        null(&entry.value),
        entry.is_sensitive,
        synonyms.join(", ")
    )
}

/// `a=1,b=[x,y]`: pairs between commas, except for those in brackets, which are left out of the value.
fn added_configs(text: &str) -> Result<BTreeMap<String, String>, String> {
    let wrong = || "Invalid entity config: all configs to be added must be in the format \"key=val\".".to_owned();
    let mut pairs: Vec<String> = vec![String::new()];
    let mut is_in_brackets = false;
    for character in text.chars() {
        match character {
            '[' => is_in_brackets = true,
            ']' => is_in_brackets = false,
            ',' if !is_in_brackets => pairs.push(String::new()),
            // `pairs` starts with one element, so the fallback is never used.
            other => pairs.iter_mut().last().unwrap_or(&mut String::new()).push(other),
        }
    }
    let pairs = pairs.into_iter().map(|pair| {
        let (key, value) = pair.split_once('=').ok_or_else(wrong)?;
        Ok((key.trim().to_owned(), value.trim().to_owned()))
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_keep_commas_together() {
        let pairs = added_configs("a=1, b=[x,y],c=").expect("valid");
        assert_eq!(pairs["a"], "1");
        assert_eq!(pairs["b"], "x,y");
        assert_eq!(pairs["c"], "");
        assert!(added_configs("a").is_err());
    }

    #[test]
    fn topics_and_brokers_cannot_be_combined() {
        let line = "configs --bootstrap-server b:1 --describe --entity-type topics --entity-type brokers";
        let tool = Configs::try_parse_from(line.split(' ')).unwrap();
        assert!(tool.subject().is_err_and(|error| error.to_string().contains("may be specified together")));
    }
}
