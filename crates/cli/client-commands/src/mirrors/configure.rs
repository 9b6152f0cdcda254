//! `vltava mirrors create|alter|rejoin`. A mirror copies topics from a source cluster into this one.

use std::path::PathBuf;

use clap::Args;
use health::mirrors::State;
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::parse;
use vltava_client::Admin;
use wire::MirrorRequest;
use wire::mirror_request::Setting;

use super::{Named, source};

#[derive(Debug, Args)]
pub(super) struct Configure {
    #[command(flatten)]
    mirror: Named,
    /// A file with Kafka client properties for the source cluster. Its key stores and variables are read here.
    #[arg(long, value_name = "FILE")]
    source: Option<PathBuf>,
    /// Regular expressions for whole topic names, separated by commas [default: all].
    #[arg(long, value_name = "PATTERNS")]
    topics: Option<String>,
    /// The same for the groups whose offsets are copied [default: all].
    #[arg(long, value_name = "PATTERNS")]
    groups: Option<String>,
    /// Also copy the ACLs of topics, groups and transactional ids.
    #[arg(long)]
    acls: bool,
    /// The bytes per second that each broker may fetch, such as 50MB; 0 is unlimited.
    #[arg(long, value_name = "SIZE", value_parser = parse::bytes)]
    rate: Option<usize>,
    /// Another setting of the mirror, such as topics.exclude=tmp.*; may be repeated. += and -= change a pattern list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::setting)]
    config: Vec<(String, String)>,
    /// For the way back: save and remove the records of existing topics that the source does not have.
    #[arg(long)]
    truncate: bool,
    /// Check the settings and the rights at the source, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Configure {
    /// Creates or alters a mirror. `action` is the request's verb, and `done` is its past tense for the report.
    pub(super) async fn run(self, admin: &Admin, action: &str, done: &str) -> Result<Report, Failure> {
        // The settings are the client properties for the source cluster, then the flags, and then `--config`.
        let mut pairs = self.source.as_deref().map(source::read).transpose()?.unwrap_or_default();
        let flags = [
            ("topics.include", self.topics),
            ("groups.include", self.groups),
            ("acls.sync", self.acls.then(|| "true".to_owned())),
            ("bytes.per.second", self.rate.map(|rate| rate.to_string())),
        ];
        pairs.extend(flags.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).chain(self.config));
        // A string in Kafka's protocol has at most 32,767 bytes. A value can be that long because `source::read` sends
        // the content of a key store in place of its path.
        if let Some((key, _)) = pairs.iter().find(|(_, value)| value.len() > wire::MAX_TEXT_LENGTH) {
            return Err(Failure::usage(format!(
                "{key} is longer than 32 KiB; a trust store needs only the source's CA"
            )));
        }

        let settings = pairs.into_iter().map(|(name, value)| Setting {
            name: name.into(),
            value: value.into(),
            ..Default::default()
        });
        let dry_run = self.dry_run;
        let truncate = self.truncate;
        let request = MirrorRequest { settings: settings.collect(), dry_run, truncate, ..self.mirror.request(action) };
        let response = health::mirrors::request(admin, &request).await?;
        let mut report = self.mirror.report(&response);
        // Blockers are the reasons why the broker did not act. The report already has them as errors.
        let Some(mirror) = response.mirrors.first().filter(|_| response.blockers.is_empty()) else { return Ok(report) };

        // The response lists only the topics that this request adds to the mirror.
        let mut table = Table::new(&["TOPIC", "PARTITIONS", "ACTION"]);
        for topic in &mirror.topics {
            // `Rewinding` means that the topic exists here, and is truncated to the records that the source has too.
            // The brokers first save the removed records on their disks, for `vltava log resend`.
            let action = match topic.truncated_records {
                _ if State::named(&topic.state) != State::Rewinding => "create".to_owned(),
                0 => "continue the existing topic".to_owned(),
                count => format!("save and truncate {}, then continue", counted(count, "record")),
            };
            table.row([topic.name.to_string(), topic.partitions.len().to_string(), action]);
        }
        report.table(&table, "no topics to add");
        let groups = counted(mirror.group_count, "group");
        let done = if dry_run { "checked, nothing changed" } else { done };
        report.line(format!(
            "mirror {}: {done}; source cluster {}, {groups} with offsets",
            mirror.name, mirror.source_cluster_id
        ));
        Ok(report)
    }
}

/// Make switched topics read-only again, and continue their copy where it ended. This ends a rehearsal.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava mirrors rejoin primary --truncate --dry-run
  vltava mirrors rejoin primary --truncate")]
pub(super) struct Rejoin {
    #[command(flatten)]
    mirror: Named,
    /// The topics that match these regular expressions [default: those of the rehearsal, or all of a stopped mirror].
    #[arg(long, value_name = "PATTERNS", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topics: Option<String>,
    /// Remove the records that were written here since the switch. They are saved, unless it was a rehearsal.
    #[arg(long)]
    truncate: bool,
    /// Show what would be removed, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Rejoin {
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let request = MirrorRequest {
            topics: self.topics.unwrap_or_default().into(),
            truncate: self.truncate,
            dry_run: self.dry_run,
            ..self.mirror.request("rejoin")
        };
        let response = health::mirrors::request(admin, &request).await?;
        let mut report = self.mirror.report(&response);
        // Blockers are the reasons why the broker did not act. The report already has them as errors.
        let Some(mirror) = response.mirrors.first().filter(|_| response.blockers.is_empty()) else { return Ok(report) };

        let mut table = Table::new(&["TOPIC", "PARTITIONS", "REMOVED-RECORDS"]);
        for topic in &mirror.topics {
            table.row([
                topic.name.to_string(),
                topic.partitions.len().to_string(),
                topic.truncated_records.to_string(),
            ]);
        }
        report.table(&table, "no topics to add");
        let outcome = if self.dry_run { "checked, nothing changed" } else { "rejoined" };
        report.line(format!("mirror {}: {outcome}", mirror.name));
        Ok(report)
    }
}
