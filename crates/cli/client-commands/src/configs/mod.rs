//! `vltava configs …`: one file per subcommand.

pub(crate) mod alter;
pub(crate) mod describe;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::connect::Connect;
use terminal::exit::Failure;
use vltava_client::{ConfigResource, ConfigResourceKind};

/// Manage the dynamic configuration of topics, brokers, groups and client metrics.
#[derive(Debug, Args)]
pub struct Configs {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(describe::Describe),
    Alter(alter::Alter),
}

impl Configs {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Configs { mut connect, verb } = self;
        // A destructive command prints which cluster the current profile has chosen.
        connect.is_destructive = matches!(verb, Verb::Alter(_));
        connect.run(async |admin| match verb {
            Verb::Describe(verb) => verb.run(&admin).await,
            Verb::Alter(verb) => verb.run(&admin).await,
        })
    }
}

/// The configuration resources, selected with Kafka's short flags.
#[derive(Clone, Debug, Default, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct Owner {
    /// A topic. This flag and the following ones may be repeated.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A broker, by its id.
    #[arg(long, value_name = "ID")]
    broker: Vec<i32>,
    /// The cluster-wide defaults for all brokers.
    #[arg(long)]
    broker_defaults: bool,
    /// The loggers of a broker, by its id.
    #[arg(long, value_name = "ID")]
    broker_logger: Vec<i32>,
    /// A group.
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// A client metrics subscription.
    #[arg(long, value_name = "NAME")]
    client_metrics: Vec<String>,
}

impl Owner {
    /// The resources that the flags name, as DescribeConfigs and IncrementalAlterConfigs take them.
    fn resources(&self) -> Vec<ConfigResource> {
        let named =
            |kind, names: &[String]| names.iter().map(move |name| ConfigResource::new(kind, name)).collect::<Vec<_>>();
        let numbered =
            |kind, ids: &[i32]| ids.iter().map(move |id| ConfigResource::new(kind, id.to_string())).collect::<Vec<_>>();
        let mut all = named(ConfigResourceKind::Topic, &self.topic);
        all.extend(numbered(ConfigResourceKind::Broker, &self.broker));
        if self.broker_defaults {
            // This is the broker resource with an empty name, which stands for the defaults of all brokers.
            all.push(ConfigResource::brokers());
        }
        all.extend(numbered(ConfigResourceKind::BrokerLogger, &self.broker_logger));
        all.extend(named(ConfigResourceKind::Group, &self.group));
        all.extend(named(ConfigResourceKind::ClientMetrics, &self.client_metrics));
        all
    }
}

/// Kafka's word for a kind of resource.
pub(crate) fn kind_name(kind: ConfigResourceKind) -> &'static str {
    match kind {
        ConfigResourceKind::Topic => "topic",
        ConfigResourceKind::Broker => "broker",
        ConfigResourceKind::BrokerLogger => "broker-logger",
        ConfigResourceKind::ClientMetrics => "client-metrics",
        ConfigResourceKind::Group => "group",
    }
}

/// The resource in words: `topic orders`, `all brokers`.
fn title(resource: &ConfigResource) -> String {
    match (resource.kind, resource.name.as_str()) {
        (ConfigResourceKind::Broker, "") => "all brokers".to_owned(),
        (kind, name) => format!("{} {name}", kind_name(kind)),
    }
}
