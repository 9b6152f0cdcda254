//! `vltava mirrors`: copies another cluster's topics with their offsets, and switches applications over to the copy.

mod configure;
mod describe;
mod source;
mod switch;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use vltava_client::Admin;
use wire::{MirrorRequest, MirrorResponse};

/// The default timeout of a request. The broker may have to wait for the source, and then has the better error.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Copy topics from another Kafka cluster with their offsets, for a migration or for disaster recovery.
#[derive(Debug, Args)]
pub struct Mirrors {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start copying from a source cluster into this one.
    #[command(
        mut_arg("source", |source| source.required(true)),
        after_help = "Examples:
  vltava mirrors create old --source source.properties --topics 'orders.*' --dry-run
  vltava mirrors create back --source standby.properties --truncate     the way back after a failover"
    )]
    Create(configure::Configure),
    /// Change a mirror's settings or credentials.
    #[command(after_help = "Examples:
  vltava mirrors alter old --rate 50MB
  vltava mirrors alter old --source rotated.properties")]
    Alter(configure::Configure),
    /// List the mirrors.
    #[command(after_help = "Examples:\n  vltava mirrors list")]
    List,
    Describe(describe::Describe),
    /// Stop fetching. The topics stay read-only.
    #[command(after_help = "Examples:\n  vltava mirrors pause old")]
    Pause(Named),
    /// Continue a paused mirror, and try its failed topics again.
    #[command(after_help = "Examples:\n  vltava mirrors resume old")]
    Resume(Named),
    Promote(switch::Promote),
    /// Make the topics writable now, without the source. Records that were not copied are lost.
    #[command(after_help = "Examples:
  vltava mirrors failover old --dry-run     shows what would be lost
  vltava mirrors failover old")]
    Failover(switch::Failover),
    Rejoin(configure::Rejoin),
    /// Accept the lost records that a mirror's conditions report. A further loss raises them again.
    #[command(after_help = "Examples:\n  vltava mirrors dismiss old --topics orders")]
    Dismiss(Dismiss),
    /// Delete a mirror and its credentials after the switch. The topics stay.
    #[command(after_help = "Examples:\n  vltava mirrors delete old")]
    Delete(Named),
}

#[derive(Debug, Args)]
struct Named {
    /// The mirror.
    #[arg(value_name = "MIRROR")]
    name: String,
}

#[derive(Debug, Args)]
struct Dismiss {
    #[command(flatten)]
    mirror: Named,
    /// Only the topics that match these regular expressions.
    #[arg(long, value_name = "PATTERNS", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topics: Option<String>,
}

impl Dismiss {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        // An empty `topics` selects all topics of the mirror.
        let request =
            MirrorRequest { topics: self.topics.unwrap_or_default().into(), ..self.mirror.request("dismiss") };
        let mut report = self.mirror.report(&health::mirrors::request(admin, &request).await?);
        report.line(format!("mirror {}: losses dismissed", self.mirror.name));
        Ok(report)
    }
}

impl Mirrors {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Mirrors { connect, verb } = self;
        connect.run(async |admin: Admin| {
            // An unreachable cluster is reported within the usual timeout.
            admin.nodes().await?;
            // Unless the user has set a timeout, the mirror's own requests get the longer one.
            let admin = if connect.timeout_ms.is_none() { admin.within(TIMEOUT) } else { admin };
            match verb {
                // The two words are the request's action and its past tense for the report.
                Verb::Create(verb) => verb.run(&admin, "create", "created").await,
                Verb::Alter(verb) => verb.run(&admin, "alter", "altered").await,
                Verb::List => describe::list(&admin).await,
                Verb::Describe(verb) => verb.run(&admin).await,
                Verb::Pause(verb) => verb.run(&admin, "pause").await,
                Verb::Resume(verb) => verb.run(&admin, "resume").await,
                Verb::Promote(verb) => verb.run(&admin).await,
                Verb::Failover(verb) => verb.run(&admin).await,
                Verb::Rejoin(verb) => verb.run(&admin).await,
                Verb::Dismiss(verb) => verb.run(&admin).await,
                Verb::Delete(verb) => verb.run(&admin, "delete").await,
            }
        })
    }
}

impl Named {
    fn request(&self, action: &str) -> MirrorRequest {
        MirrorRequest { action: action.into(), name: self.name.as_str().into(), ..Default::default() }
    }

    /// Sends an action that has no options. Its name plus `d` must be its past tense, as with `pause`.
    async fn run(self, admin: &Admin, action: &str) -> Result<Report, Failure> {
        let mut report = self.report(&health::mirrors::request(admin, &self.request(action)).await?);
        report.line(format!("mirror {}: {action}d", self.name));
        Ok(report)
    }

    /// Starts a report: the response's notes are warnings, and its blockers are errors.
    /// A blocker is a reason why the broker did not carry out the request.
    fn report(&self, response: &MirrorResponse) -> Report {
        let mut report = Report::new();
        for note in response.notes.iter() {
            terminal::warn(&terminal::visible(note));
        }
        for blocker in response.blockers.iter() {
            report.refuse("mirror", &self.name, blocker);
        }
        report.set("mirrors", response.mirrors.iter().map(describe::document).collect::<Vec<_>>());
        report
    }
}
