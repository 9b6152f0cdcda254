//! `vltava quotas describe|alter`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table, size};
use terminal::parse;
use vltava_client::{Admin, Execution, QuotaEntity, QuotaEntityKind, QuotaFilter, QuotaMatch};

/// Manage quotas for users, client ids and IP addresses.
#[derive(Debug, Args)]
pub struct Quotas {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(Describe),
    Alter(Alter),
}

/// Show all quotas, or those of one user, client id or IP address.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava quotas describe
  vltava quotas describe --user alice
  vltava quotas describe --ip-default --json")]
struct Describe {
    #[command(flatten)]
    entity_flags: EntityFlags,
}

/// Alter quotas. Other quotas keep their values.
#[derive(Debug, Args)]
#[command(after_help = "Keys: producer_byte_rate and consumer_byte_rate (bytes per second),
request_percentage (percent of one CPU core),
controller_mutation_rate (partitions created and deleted per second),
connection_creation_rate (connections per second, for IP addresses).

Examples:
  vltava quotas alter --user alice --set producer_byte_rate=1MiB
  vltava quotas alter --user-default --client-id batch --set request_percentage=50 --delete producer_byte_rate
  vltava quotas alter --ip 10.0.0.7 --set connection_creation_rate=5")]
struct Alter {
    #[command(flatten)]
    entity_flags: EntityFlags,
    #[command(flatten)]
    changes: Changes,
    /// Validate the request without applying it.
    #[arg(long)]
    validate_only: bool,
}

/// The quota entity. A user and a client id together select that client id of that user.
#[derive(Debug, Args)]
struct EntityFlags {
    /// A user.
    #[arg(long, value_name = "NAME", conflicts_with = "user_default")]
    user: Option<String>,
    /// The default for users without their own quota.
    #[arg(long)]
    user_default: bool,
    /// A client id.
    #[arg(long, value_name = "ID", conflicts_with = "client_id_default")]
    client_id: Option<String>,
    /// The default for client ids without their own quota.
    #[arg(long)]
    client_id_default: bool,
    /// An IP address.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["ip_default", "user", "user_default", "client_id", "client_id_default"])]
    ip: Option<String>,
    /// The default for IP addresses without their own quota.
    #[arg(long, conflicts_with_all = ["user", "user_default", "client_id", "client_id_default"])]
    ip_default: bool,
}

/// The changes to apply.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Changes {
    /// Set a quota; may be repeated.
    #[arg(long, value_name = "KEY=NUMBER", value_parser = limit)]
    set: Vec<Limit>,
    /// Remove a quota; may be repeated.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
}

/// Kafka's quota keys.
const KEYS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

#[derive(Clone, Debug)]
struct Limit {
    key: String,
    number: f64,
    /// A warning if the number is probably not what was meant, such as `request_percentage=0.5`.
    doubt: Option<String>,
}

/// Parses `KEY=NUMBER`. The number may have a unit, as in `1MiB`.
fn limit(text: &str) -> Result<Limit, String> {
    let (key, typed) = parse::pair(text)?;
    let value = config::units::plain(&key, &typed);
    let number = value.parse().map_err(|_| format!("'{value}' is not a number"))?;
    Ok(Limit { doubt: health::doubts::setting(&key, &typed), key, number })
}

impl EntityFlags {
    /// The entity that the flags select. A part without a name is the default of its kind.
    fn entity(&self) -> QuotaEntity {
        let parts = [
            (QuotaEntityKind::User, &self.user, self.user_default),
            (QuotaEntityKind::ClientId, &self.client_id, self.client_id_default),
            (QuotaEntityKind::Ip, &self.ip, self.ip_default),
        ];
        let named = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        QuotaEntity(named.map(|(kind, name, _)| (kind, name.clone())).collect())
    }
}

impl Quotas {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Quotas { mut connect, verb } = self;
        // A destructive command says which cluster the current profile has chosen.
        connect.is_destructive = matches!(verb, Verb::Alter(_));
        connect.run(async |admin: Admin| match verb {
            Verb::Describe(verb) => verb.run(&admin).await,
            Verb::Alter(verb) => verb.run(&admin).await,
        })
    }
}

impl Describe {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let QuotaEntity(parts) = self.entity_flags.entity();
        let parts = parts.into_iter().map(|(kind, name)| (kind, name.map_or(QuotaMatch::Default, QuotaMatch::Exactly)));
        // A filter that is not strict also matches entities with further parts, such as a user with a client id.
        let filter = QuotaFilter { parts: parts.collect(), is_strict: false };
        let mut report = Report::new();
        let mut documents = Vec::new();
        let mut table = Table::new(&["WHOM", "KEY", "LIMIT"]);
        for (entity, quotas) in admin.describe_client_quotas(&filter).await? {
            for (key, value) in &quotas {
                // On a terminal, `annotated` adds the short form of a large size.
                table.row([entity.to_string(), key.clone(), size::annotated(key, &value.to_string())]);
            }
            documents.push(json!({ "entity": document(&entity), "quotas": quotas }));
        }
        report.table(&table, "no quotas");
        report.set("quotas", documents);
        Ok(report)
    }
}

impl Alter {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let entity = self.entity_flags.entity();
        if entity.0.is_empty() {
            return Err(Failure::usage(
                "no quota entity was given; use --user, --client-id, --ip or one of their -default flags".to_owned(),
            ));
        }

        // `None` removes a quota.
        let mut changes: BTreeMap<String, Option<f64>> =
            self.changes.delete.into_iter().map(|key| (key, None)).collect();
        for Limit { key, number, .. } in &self.changes.set {
            if changes.insert(key.clone(), Some(*number)).is_some() {
                return Err(Failure::usage(format!("{key} is changed twice: give each key only once")));
            }
        }
        // This warns only of a key that resembles a known one. The request contains the key either way.
        for key in changes.keys() {
            parse::warn_of_unknown("quota", &KEYS, key);
        }

        let execution = if self.validate_only { Execution::ValidateOnly } else { Execution::Apply };
        let verb = if self.validate_only { "would be changed" } else { "changed" };
        let mut report = Report::new();
        let mut altered = Vec::new();
        for (entity, outcome) in admin.alter_client_quotas([(entity, changes.into_iter().collect())], execution).await {
            match outcome {
                Ok(()) => {
                    for doubt in self.changes.set.iter().flat_map(|limit| &limit.doubt) {
                        terminal::warn(doubt);
                    }
                    // If `vltava apply` or the operator manages the user from a manifest, it will undo this change, and
                    // `ownership::warn` says so. A manifest has only the quotas of the user alone, so an entity with a
                    // client id gets no warning.
                    let user = entity.0.get(&QuotaEntityKind::User).filter(|_| entity.0.len() == 1);
                    let principals = user.into_iter().flatten().map(|name| format!("User:{name}")).collect();
                    crate::ownership::warn(admin, crate::ownership::USER, principals).await;
                    report.line(format!("quotas of {entity}: {verb}"));
                    altered.push(json!({ "entity": document(&entity), "altered": !self.validate_only }));
                }
                Err(error) => report.fail("quotas of", &entity, &error),
            }
        }

        report.set("quotas", altered);
        Ok(report)
    }
}

/// The entity in the JSON output: its name for each kind, where null is the default.
fn document(entity: &QuotaEntity) -> Value {
    entity.0.iter().map(|(kind, name)| (kind.name().to_owned(), json!(name))).collect()
}
