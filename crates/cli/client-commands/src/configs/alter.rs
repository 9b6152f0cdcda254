//! `vltava configs alter --topic NAME --set KEY=VALUE …`.

use clap::Args;
use config::Scope;
use runtime::Clock;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, size};
use terminal::parse;
use terminal::question;
use vltava_client::{Admin, ConfigChange, ConfigResource, ConfigResourceKind, Execution};

use super::{Owner, kind_name, title};
use crate::ownership;

/// Alter the configuration. Other keys keep their values.
#[derive(Debug, Args)]
#[command(after_help = "On a terminal, a lower retention shows the records that it will delete, and asks first.

Examples:
  vltava configs alter --topic orders --set retention.ms=86400000 --delete segment.bytes
  vltava configs alter --topic orders --append cleanup.policy=compact
  vltava configs alter --broker-defaults --set log.retention.ms=86400000
  vltava configs alter --broker 1 --set background.threads=20 --validate-only")]
pub(crate) struct Alter {
    #[command(flatten)]
    owner: Owner,
    #[command(flatten)]
    changes: Changes,
    /// Validate the request without applying it.
    #[arg(long)]
    validate_only: bool,
    /// Do not ask on a terminal, even if a lower retention deletes records.
    #[arg(short, long)]
    yes: bool,
}

/// The changes to apply.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Changes {
    /// Set a key. This flag and the following ones may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    set: Vec<(String, String)>,
    /// Reset a key to its default.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// Append values to a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    append: Vec<(String, String)>,
    /// Remove values from a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    subtract: Vec<(String, String)>,
}

impl Changes {
    fn all(&self) -> Vec<ConfigChange> {
        // `plain` turns a size or a duration with a unit, such as `7d`, into the number that the key expects.
        let set = |(key, typed): &(String, String)| ConfigChange::set(key, config::units::plain(key, typed));
        let mut all: Vec<ConfigChange> = self.set.iter().map(set).collect();
        all.extend(self.delete.iter().map(ConfigChange::delete));
        all.extend(self.append.iter().map(|(key, value)| ConfigChange::append(key, value)));
        all.extend(self.subtract.iter().map(|(key, value)| ConfigChange::subtract(key, value)));
        all
    }
}

impl Alter {
    /// Applies the same changes to each selected resource. One resource's failure does not stop the others.
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let changes = self.changes.all();
        let mut names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
        names.sort_unstable();
        if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(Failure::usage(format!("{} is changed twice: give each key only once", twice[0])));
        }

        // `owner` holds the flags that select the resources, such as `--topic` and `--broker`.
        let resources = self.owner.resources();
        warn_of_unknown(&resources, &names);
        // `can_ask` requires a terminal on all three standard streams, so a script is never prompted.
        if !self.yes && question::can_ask() {
            self.confirm_loss(admin, &resources, &changes).await?;
        }

        let execution = if self.validate_only { Execution::ValidateOnly } else { Execution::Apply };
        let all = resources.into_iter().map(|resource| (resource, changes.clone()));
        let mut report = Report::new();
        let mut altered = Vec::new();
        let mut topics = Vec::new();
        for (resource, outcome) in admin.alter_configs(all, execution).await {
            match outcome {
                Ok(()) => {
                    let said = if self.validate_only { "would be changed" } else { "changed" };
                    report.line(format!("{}: {said}", title(&resource)));
                    if resource.kind == ConfigResourceKind::Topic {
                        topics.push(resource.name.clone());
                    }
                    let altered_now = !self.validate_only;
                    altered.push(json!({
                        "kind": kind_name(resource.kind), "name": resource.name, "altered": altered_now,
                    }));
                }
                Err(error) => report.fail("settings of", title(&resource), &error),
            }
        }

        // Setting such a key dismisses a condition, which is a problem that a broker reports until the operator
        // acknowledges it.
        let dismisses = self.changes.set.iter().any(|(key, _)| key.ends_with(".dismissed.ms"));
        if dismisses && !self.validate_only && !altered.is_empty() {
            report.line("The dismissal is stored. Brokers can report the condition for about 5 more seconds.");
        }
        if !altered.is_empty() {
            // A doubt is a warning about a value that is valid, but probably not what the user means.
            let doubts = self.changes.set.iter().filter_map(|(key, typed)| health::doubts::setting(key, typed));
            for doubt in doubts {
                terminal::warn(&doubt);
            }
            // This warns if the keys enable the topic's Iceberg table, but no table service runs to write it.
            crate::topics::table_service::warn_if_missing(admin, &self.changes.set).await;
        }
        // If `vltava apply` or the Kubernetes operator manages a topic, its next run undoes the change. The exceptions
        // are the keys that `outlasts_runs` lists, such as the replication throttles.
        if !names.iter().all(|key| manifests::outlasts_runs(key)) {
            ownership::warn(admin, ownership::TOPIC, topics).await;
        }

        report.set("resources", Value::Array(altered));
        Ok(report)
    }

    /// Shows what a lower retention deletes, and asks unless the request is only validated.
    /// It fails if the user declines.
    async fn confirm_loss(
        &self,
        admin: &Admin,
        resources: &[ConfigResource],
        changes: &[ConfigChange],
    ) -> Result<(), Failure> {
        terminal::progress("checking whether the change deletes records");
        let preview = activity::retention::preview(admin, resources, changes, Clock::system().now_ms()).await;
        terminal::end_progress();
        // The notes say what the preview could not find out.
        if preview.topics.is_empty() && preview.notes.is_empty() {
            return Ok(());
        }

        for (name, loss) in &preview.topics {
            question::show(&question::section(format!("{name} gets a lower retention"), &loss.lines(size::format)));
        }
        question::show(&preview.notes);
        if self.validate_only {
            return Ok(());
        }
        let doubts = self.changes.set.iter().filter_map(|(key, typed)| health::doubts::setting(key, typed));
        question::show(&Vec::from_iter(doubts));
        question::confirm("Change the configuration and delete these records?", "nothing was changed")
    }
}

/// Warns of unknown keys that resemble a known one. It rejects none, because the server may be newer and know them.
pub(super) fn warn_of_unknown(resources: &[ConfigResource], keys: &[&str]) {
    let scope = |kind| match kind {
        ConfigResourceKind::Topic => Some(Scope::Topic),
        ConfigResourceKind::Broker => Some(Scope::Broker),
        ConfigResourceKind::Group => Some(Scope::Group),
        ConfigResourceKind::BrokerLogger | ConfigResourceKind::ClientMetrics => None,
    };
    for resource in resources {
        let Some(scope) = scope(resource.kind) else { continue };
        for key in keys.iter().filter(|key| config::find(scope, key).is_none()) {
            if let Some(nearest) = config::nearest(scope, key) {
                let title = title(resource);
                terminal::warn(&format!("{title} has no configuration key {key}: did you mean {nearest}?"));
            }
        }
    }
}
