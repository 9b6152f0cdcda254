//! `vltava apply`: reads files, prints the plan, and executes it if all of it is valid.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use manifests::{Cluster, Document, Input, Observer, OnFailure, Plan, Removal, Request, plan};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{counted, size};
use terminal::question;
use terminal::visible;

use super::show::{self, Outcome};
use super::{ConnectFlags, Labels, files, owner};

/// The exit code of a dry run that has found differences.
const DIFFERS: u8 = 3;
const MIN_RATE: u64 = 1024;
/// The maximum number of plans in a run. A killed run's last requests or a lagging broker can make a plan outdated.
const MAX_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(400);
/// How many times a run checks whether the brokers report its changes. The delay doubles after each check.
const MAX_CHECKS: u32 = 9;
const CHECK_BACKOFF: types::Backoff = types::Backoff::new(Duration::from_millis(20), Duration::from_secs(6));

/// Make topics, users and connectors equal to files.
#[derive(Debug, Args)]
#[command(after_help = "The files have Strimzi's resources KafkaTopic, KafkaUser and KafkaConnector. Nothing changes \
unless all of them are valid. Repeat the command to finish an interrupted run. \
The plan marks with ! what deletes records, moves keys, lowers a limit, revokes a user or deletes a connector. On a terminal, the run then \
asks first.

Examples:
  vltava apply -f kafka/ --owner shop --dry-run        exit code 3 if it differs
  vltava apply -f kafka/ --owner shop --reject-risky   for CI: fails at a !
  helm template ./chart | vltava apply -f - --owner shop")]
pub struct Apply {
    /// A YAML or JSON file, a directory with such files, or - for standard input; may be repeated.
    #[arg(short, long, value_name = "PATH", required = true)]
    file: Vec<PathBuf>,
    /// Validate and print the plan, and change nothing. It needs no user's password.
    #[arg(long)]
    dry_run: bool,
    /// Record this name as the objects' owner, and remove its users and connectors that have no document any more.
    #[arg(long, value_name = "NAME", value_parser = owner)]
    owner: Option<String>,
    /// Also delete the owner's topics that have no document any more.
    #[arg(long, requires = "owner")]
    delete_topics: bool,
    /// Accept empty files and directories, and input without users or documents, which removes all of the owner's.
    #[arg(long, requires = "owner")]
    allow_empty: bool,
    /// Adopt an object even if it loses records, a limit, ACLs or its password, or is a super user.
    #[arg(long)]
    force_adoption: bool,
    /// Change nothing, and exit with 1, if any step is marked with !.
    #[arg(long)]
    reject_risky: bool,
    /// Do not ask on a terminal, even if a step is marked with !.
    #[arg(short, long)]
    yes: bool,
    /// Reject a KafkaUser with this name. Apache Kafka does not report its super users. May be repeated.
    #[arg(long, value_name = "NAME")]
    reserved_user: Vec<String>,
    /// Only create objects, set keys and add ACLs. Existing topics keep their partitions and replicas.
    #[arg(long, conflicts_with = "owner")]
    add_only: bool,
    /// Keep each replaced password valid for this long, such as 7d, so that its clients can change without an outage.
    #[arg(long, value_name = "DURATION", value_parser = crate::users::keep_old)]
    keep_old: Option<Duration>,
    /// Limit each broker to this many bytes per second while it copies new replicas, or `none`.
    #[arg(long, value_name = "RATE", default_value = "50M", value_parser = rate)]
    throttle: Rate,
    #[command(flatten)]
    labels: Labels,
    #[command(flatten)]
    worker: ConnectFlags,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Clone, Copy, Debug)]
struct Rate(Option<u64>);

fn rate(text: &str) -> Result<Rate, String> {
    match size::parse(text) {
        Some(rate) if (MIN_RATE..=i64::MAX as u64).contains(&rate) => Ok(Rate(Some(rate))),
        _ if text == "none" => Ok(Rate(None)),
        _ => Err(format!("expected none, or at least {MIN_RATE} bytes per second, such as 500K, 50M or 1G")),
    }
}

impl Apply {
    /// Runs the command.
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        // A destructive command prints which cluster the current profile has chosen.
        self.connect.is_destructive = !self.dry_run;
        let request = self.request()?;
        // `VLTAVA_CONNECT_URL` applies only if the input has connectors.
        self.worker.is_needed = request.documents.iter().any(|document| document.id.kind == manifests::Kind::Connector);
        block_on(async {
            let mut cluster = super::open(&self.connect, &self.worker)?;
            cluster.throttle = self.throttle.0;
            self.apply(&mut cluster, request).await
        })
    }

    /// Reads the files, and builds the request for the planner. A document is one resource in them, and its object is
    /// the topic, user or connector that it describes.
    fn request(&self) -> Result<Request, Failure> {
        // In a dry run, a password that cannot be read is no error.
        let input = Input::new(self.dry_run);
        // With an owner, an empty file is an error unless `--allow-empty` is given, because it would remove objects.
        let loaded = files::load(input, &self.file, &self.labels, self.owner.is_some(), self.allow_empty)?;
        // `skipped` are resources of other kinds, and `deselected` are documents whose label names another cluster.
        for (origin, resource) in &loaded.skipped {
            terminal::note(&visible(&format!("{origin}: skipped {resource}")));
        }
        for Document { origin, id, cluster, .. } in &loaded.deselected {
            let label = cluster.as_deref().unwrap_or_default();
            terminal::note(&visible(&format!("{origin}: skipped {id}, which is for the cluster {label}")));
        }
        for warning in &loaded.warnings {
            terminal::warn(&visible(&warning.to_string()));
        }

        if loaded.documents.is_empty() && !self.allow_empty {
            let remedy = if self.owner.is_some() { "; --allow-empty removes all that the owner has" } else { "" };
            let cause = "the input has no KafkaTopic, KafkaUser or KafkaConnector";
            return Err(Failure::new(format!("{cause}, so nothing was changed{remedy}")));
        }
        // `Unnamed` removes the owner's objects that no document names, except those of deselected documents. This
        // command issues no certificates to TLS users.
        Ok(Request {
            documents: loaded.documents,
            owner: self.owner.clone(),
            removal: Removal::Unnamed,
            delete_topics: self.delete_topics,
            add_only: self.add_only,
            force_adoption: self.force_adoption,
            allow_empty: self.allow_empty,
            reject_risky: self.reject_risky,
            issues_certificates: false,
            keep_old: self.keep_old.filter(|time| !time.is_zero()),
            reserved_users: self.reserved_user.clone(),
            deselected: loaded.deselected.into_iter().map(|document| (document.id, document.origin)).collect(),
        })
    }

    /// Plans, shows, confirms and executes. A plan has one step for each topic, user or connector. While the plan is
    /// outdated (see `is_outdated`), this plans again, up to `MAX_ATTEMPTS` times in all.
    async fn apply(&self, cluster: &mut Cluster, request: Request) -> Result<ExitCode, Failure> {
        let mut attempt = 0;
        // Whether an earlier attempt may have changed something.
        let mut has_started = false;
        // The risky changes that the user has accepted, so that a later attempt does not ask about them again.
        let mut confirmed = Vec::new();
        loop {
            attempt += 1;
            let may_retry = attempt < MAX_ATTEMPTS;
            let mut plan = self.validated_plan(cluster, &request).await?;
            if may_retry && is_outdated(&plan) {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }

            // `show::plan` prints the plan at once, or with `--json` returns it in the report. `show::end` prints the
            // problems or the summary, and fails the command for `Failed` and `Rejected`. The latter tells the user
            // that nothing was changed.
            let report = show::plan(cluster.admin(), &plan, self.connect.json).await?;
            if plan.has_problems() {
                let outcome = if has_started { Outcome::Failed } else { Outcome::Rejected };
                return show::end(report, &plan, outcome, self.connect.json);
            } else if self.dry_run {
                // `read_by` makes the report name what this client could not read.
                let code = show::end(report.read_by(cluster.admin()), &plan, Outcome::Planned, self.connect.json)?;
                return Ok(if plan.steps.values().any(|step| step.differs()) { ExitCode::from(DIFFERS) } else { code });
            }

            self.confirm(&plan, &mut confirmed, has_started)?;
            has_started = true;
            // The steps run in phases, and with `Stop` no further phase starts after a failure. The failure is recorded
            // in the plan, as the problem of its step.
            cluster.execute(&mut plan, OnFailure::Stop, &Screen).await;
            terminal::end_progress();
            if may_retry && is_outdated(&plan) {
                terminal::note("the cluster has changed since the plan was made; planning again");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            } else if plan.has_problems() {
                return show::end(report, &plan, Outcome::Failed, self.connect.json);
            }
            await_visible(cluster, request, &plan).await;
            return show::end(report, &plan, Outcome::Applied, self.connect.json);
        }
    }

    /// Asks a person about the marked differences. A later plan of the run asks only if it has further ones.
    /// A difference is marked with `!` if it is risky, as when it deletes records. `confirmed` has those that were
    /// accepted.
    fn confirm(&self, plan: &Plan, confirmed: &mut Vec<String>, has_started: bool) -> Result<(), Failure> {
        let mut marked = Vec::new();
        for (id, step) in &plan.steps {
            marked.extend(step.lines().iter().filter(|line| line.risk.is_some()).map(|line| format!("{id}: {line}")));
        }
        marked.retain(|line| !confirmed.contains(line));
        // Without a terminal, the run continues unconfirmed. The reply can come from the terminal even if standard
        // input has carried the documents.
        if marked.is_empty() || self.yes || !question::can_ask_after_input() {
            return Ok(());
        }

        // JSON is printed only at the end, so the user has not seen the plan yet.
        if self.connect.json {
            question::show(&marked);
        }
        let outcome = if has_started { "the run has stopped" } else { "nothing was changed" };
        question::confirm(
            &format!("Apply the plan, with {} marked with !?", counted(marked.len(), "change")),
            outcome,
        )?;
        confirmed.append(&mut marked);
        Ok(())
    }

    /// Plans from a new snapshot of the cluster, and lets the brokers and the Connect worker validate the steps.
    async fn validated_plan(&self, cluster: &mut Cluster, request: &Request) -> Result<Plan, Failure> {
        terminal::progress("reading the cluster");
        let snapshot = cluster.snapshot(request).await;
        terminal::end_progress();
        let mut plan = plan(request, &snapshot.map_err(|problem| Failure::new(visible(&problem.message)))?);

        // Remember which steps had no problem, to tell the validation's denials from the planner's own problems.
        let valid: Vec<bool> = plan.steps.values().map(|step| step.problem.is_none()).collect();
        terminal::progress("validating the plan");
        cluster.validate(&mut plan).await;
        terminal::end_progress();

        // A dry run for a pull request often has a principal that may only read, so a denial becomes a note.
        for (step, _) in plan.steps.values_mut().zip(valid).filter(|(_, was_valid)| self.dry_run && *was_valid) {
            if step.problem.take_if(|problem| problem.is_denial()).is_some() {
                step.notes
                    .push("the cluster has not validated it, because this principal may not change it".to_owned());
            }
        }
        Ok(plan)
    }
}

/// Whether the plan has problems, and a new snapshot may end all of them.
fn is_outdated(plan: &Plan) -> bool {
    plan.has_problems() && plan.steps.values().filter_map(|step| step.problem.as_ref()).all(|problem| problem.is_stale)
}

/// Waits until a new plan for the changed objects is empty, so that the next command sees the changes.
async fn await_visible(cluster: &mut Cluster, mut request: Request, executed: &Plan) {
    // The plan has a step for every document, also for one whose object is unchanged.
    request.documents.retain(|document| executed.steps[&document.id].differs());
    request.removal = Removal::Nothing;
    if request.documents.is_empty() {
        return;
    }

    let mut pending = None;
    for check in 0..MAX_CHECKS {
        // The changes are made, whatever happens to this check.
        let Ok(snapshot) = cluster.snapshot(&request).await else { return };
        pending = plan(&request, &snapshot).steps.into_iter().find(|(_, step)| step.differs());
        if pending.is_none() {
            return;
        }
        tokio::time::sleep(CHECK_BACKOFF.exact_delay(check + 1)).await;
    }
    if let Some((id, _)) = pending {
        terminal::warn(&visible(&format!("{id} still differs from its document; check it with --dry-run")));
    }
}

struct Screen;

impl Observer for Screen {
    fn progress(&self, done: u64, total: u64, what: &str) {
        terminal::progress(&format!("{what}: {done} of {total}"));
    }

    fn warn(&self, text: &str) {
        terminal::end_progress();
        terminal::warn(&visible(text));
    }
}
