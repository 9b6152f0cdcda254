//! `vltava configs describe --topic NAME …`.

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, size};
use vltava_client::{Admin, ConfigEntry, ConfigSource, DescribeConfigs};

use super::alter::warn_of_unknown;
use super::{Owner, kind_name, title};

/// Show configuration values and their sources.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava configs describe --topic orders              overrides only
  vltava configs describe --topic orders --all        includes defaults
  vltava configs describe --broker 1 --all --json")]
pub(crate) struct Describe {
    #[command(flatten)]
    owner: Owner,
    /// Include default and inherited values.
    #[arg(long)]
    all: bool,
    /// Only this key; may be repeated.
    #[arg(long, value_name = "KEY")]
    key: Vec<String>,
    /// Show the documentation of each key.
    #[arg(long)]
    documentation: bool,
}

impl Describe {
    /// Describes each topic, broker or other resource that the flags in `owner` name. The report gets both a table for
    /// each and the field `resources` for `--json`.
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let resources = self.owner.resources();
        // A key that is probably misspelt only causes a warning, because the broker may be newer than this command.
        warn_of_unknown(&resources, &self.key.iter().map(String::as_str).collect::<Vec<_>>());
        // Synonyms are a key's values from all of its sources, in order of precedence. Only the JSON shows them.
        let options = DescribeConfigs { synonyms: true, documentation: self.documentation };
        let mut report = Report::new();
        let mut documents = Vec::new();
        for (resource, outcome) in admin.describe_configs(resources, options).await {
            match outcome {
                Ok(entries) => {
                    let entries: Vec<&ConfigEntry> = entries.iter().filter(|entry| self.shows(entry)).collect();
                    if !documents.is_empty() {
                        report.line("");
                    }
                    report.line(title(&resource));
                    self.add_to_report(&mut report, &entries);
                    let configs: Vec<Value> = entries.into_iter().map(document).collect();
                    documents.push(json!({
                        "kind": kind_name(resource.kind), "name": resource.name, "configs": configs,
                    }));
                }
                // The report lists the failure, and the other resources are still shown.
                Err(error) => report.fail("settings of", title(&resource), &error),
            }
        }
        report.set("resources", Value::Array(documents));
        Ok(report)
    }

    /// A key that `--key` names is always shown. Without `--key` and `--all`, only dynamic overrides are.
    fn shows(&self, entry: &ConfigEntry) -> bool {
        let is_selected = self.key.is_empty() || self.key.contains(&entry.name);
        let is_override = !matches!(entry.source, ConfigSource::Default | ConfigSource::StaticBroker);
        is_selected && (self.all || !self.key.is_empty() || is_override)
    }

    fn add_to_report(&self, report: &mut Report, entries: &[&ConfigEntry]) {
        let mut table = Table::new(&["KEY", "VALUE", "FROM"]);
        for entry in entries {
            let value = match (&entry.value, entry.is_sensitive) {
                (_, true) => "(secret)",
                (Some(value), _) => value,
                (None, _) => "(none)",
            };
            // On a terminal, `annotated` adds the short form of a large size.
            table.row([entry.name.as_str(), &size::annotated(&entry.name, value), origin(entry.source)]);
        }
        let empty = match self.key.is_empty() {
            true => "no overrides are set; --all shows all effective values",
            false => "unknown configuration key; --all lists the keys",
        };
        report.table(&table, empty);
        if self.documentation {
            for entry in entries {
                if let Some(text) = &entry.documentation {
                    report.lines(format!("\n{}\n  {text}", entry.name));
                }
            }
        }
    }
}

/// Where a value comes from, in a word.
fn origin(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Unknown => "unknown",
        ConfigSource::DynamicTopic => "topic",
        ConfigSource::DynamicBroker => "broker",
        ConfigSource::DynamicDefaultBroker => "all brokers",
        ConfigSource::StaticBroker => "file",
        ConfigSource::Default => "default",
        ConfigSource::DynamicBrokerLogger => "logger",
        ConfigSource::ClientMetrics => "client metrics",
        ConfigSource::Group => "group",
    }
}

fn document(entry: &ConfigEntry) -> Value {
    let synonyms: Vec<Value> = entry
        .synonyms
        .iter()
        .map(|synonym| json!({ "name": synonym.name, "value": synonym.value, "source": synonym.source.name() }))
        .collect();
    json!({
        "name": entry.name, "value": entry.value, "source": entry.source.name(), "sensitive": entry.is_sensitive,
        "read_only": entry.is_read_only, "documentation": entry.documentation, "synonyms": synonyms,
    })
}
