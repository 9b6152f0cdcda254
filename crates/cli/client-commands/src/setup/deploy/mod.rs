//! `vltava setup deploy`: brings the hosts to the state of the directory. [`run`] lists the steps.
//!
//! The *site* is that directory on the workstation, of which there may be several copies. A host's *parts* are its node
//! and its Connect worker. Each host stores a *stamp* with the id of its last deployment, which shows whether a copy of
//! the site has missed one.

mod rollout;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use terminal::connect::block_on_workers;
use terminal::exit::Failure;
use terminal::output::{Report, counted};

use self::rollout::Rollout;
use super::certificates::{self, Revocations, Signer};
use super::cluster::{ADMIN_USER, Cluster};
use super::history::{Replacement, Stamps};
use super::host::{self, Host, Part};
use super::install::State;
use super::listeners::Probe;
use super::plan::{self, Action, Facts, Obstacle};
use super::site::{ADMIN_PASSWORD, Site};
use super::{profile, ssh};

const DEFAULT_WAIT_SECONDS: u32 = 600;
/// A process reloads its certificates and its revocation list within this time.
const RELOAD_TIME: Duration = Duration::from_secs(10);

/// Install the files on the hosts through ssh, and start or restart what needs it.
#[derive(Debug, Args)]
#[command(after_help = "It needs ssh as root to each host, and Vltava's package there. It can be repeated.
Changed properties cause a rolling restart. Changed certificates need none.

Examples:
  vltava setup deploy prod
  vltava setup deploy prod --replace node-2.example       after a new disk or machine
  vltava setup deploy prod --no-ssh       after `vltava setup install` on each host")]
pub(super) struct Deploy {
    /// The directory that `vltava setup init` has written.
    directory: PathBuf,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
pub(super) struct Options {
    /// Format this host's empty log directories although it has run, and give it new keys if its own are revoked; may
    /// be repeated.
    #[arg(long, value_name = "HOST", value_parser = host::name)]
    replace: Vec<String>,
    /// Install nothing. Only wait for the nodes, and add the user admin, the services' ACLs and the profile.
    #[arg(long, conflicts_with = "no_start")]
    no_ssh: bool,
    /// Only install the files: format, start and restart nothing. A restore begins with this.
    #[arg(long)]
    no_start: bool,
    /// Restart a node although that interrupts partitions without a spare replica, or a quorum of one voter.
    #[arg(long)]
    accept_unavoidable: bool,
    /// Restart this host's changed node at once, without asking the cluster whether that is safe; may be repeated. It
    /// undoes a setting that has locked this command out, and can interrupt clients.
    #[arg(long, value_name = "HOST", value_parser = host::name, conflicts_with_all = ["no_ssh", "no_start"])]
    restart_now: Vec<String>,
    /// Deploy although the hosts have a later deployment from another copy of the directory. Its settings are lost.
    #[arg(long, conflicts_with = "no_ssh")]
    overwrite_newer: bool,
    /// Deploy properties that lower the nodes' retention, which deletes records.
    #[arg(long, conflicts_with = "no_ssh")]
    accept_lower_retention: bool,
    /// Run a Connect worker beside a node that uses a cloud role, although its connectors can then read the backup.
    #[arg(long)]
    share_cloud_role: bool,
    /// The limit for each wait, such as for a restarted node's replicas.
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_WAIT_SECONDS, value_parser = terminal::parse::seconds::<u32>)]
    wait: u32,
    /// The deployment brings a longer revocation list, and waits until that is in force.
    #[arg(skip)]
    revokes: bool,
    /// The host that must enforce that list before the others get it.
    #[arg(skip)]
    first_host: Option<String>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            replace: Vec::new(),
            no_ssh: false,
            no_start: false,
            accept_unavoidable: false,
            restart_now: Vec::new(),
            overwrite_newer: false,
            accept_lower_retention: false,
            share_cloud_role: false,
            wait: DEFAULT_WAIT_SECONDS,
            revokes: false,
            first_host: None,
        }
    }
}

impl Options {
    /// The options of a deployment that brings a longer revocation list. `first_host` gets it before the others.
    pub(super) fn for_revocation(first_host: Option<String>) -> Options {
        Options { revokes: true, first_host, ..Options::default() }
    }

    pub(super) fn wait(&self) -> Duration {
        Duration::from_secs(self.wait.into())
    }
}

impl Deploy {
    pub(super) fn run(self) -> Result<Report, Failure> {
        let mut report = Report::new();
        run(&Site::open(&self.directory)?, &self.options)?.add_to(&mut report);
        Ok(report)
    }
}

/// What a deployment has done.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The hosts whose files have changed.
    updated: Vec<String>,
    started: Vec<(String, Part)>,
    restarted: Vec<(String, Part)>,
    /// The hosts that were left out because their certificates are revoked.
    skipped: Vec<String>,
    has_created_admin: bool,
    /// The first problem of the cluster, or `Ok`. It is `None` if the cluster was not asked.
    health: Option<Result<(), String>>,
    /// How to use the cluster.
    advice: Vec<String>,
}

impl Outcome {
    /// Adds a summary such as "restarted 3 nodes; the cluster is healthy", the advice, and the JSON fields.
    pub(super) fn add_to(&self, report: &mut Report) {
        let mut clauses = Vec::new();
        for (verb, processes) in [("started", &self.started), ("restarted", &self.restarted)] {
            let mut counts = Vec::new();
            for part in Part::ALL {
                let hosts: Vec<&str> =
                    processes.iter().filter(|(_, own)| *own == part).map(|(host, _)| host.as_str()).collect();
                if !hosts.is_empty() {
                    counts.push(counted(hosts.len(), part.noun()));
                }
                report.set(&format!("{verb}_{}s", part.noun()), hosts);
            }
            if !counts.is_empty() {
                clauses.push(format!("{verb} {}", counts.join(" and ")));
            }
        }

        if clauses.is_empty() {
            clauses.push(match self.updated.len() {
                0 => "no host has changed".to_owned(),
                count => format!("updated the files of {}", counted(count, "host")),
            });
        }
        clauses.push(match &self.health {
            None => "nothing was started".to_owned(),
            Some(Ok(())) => "the cluster is healthy".to_owned(),
            Some(Err(problem)) => format!("the cluster is not healthy: {problem}; run `vltava cluster health`"),
        });

        for host in &self.skipped {
            report.line(format!("skipped {host}, whose certificates are revoked; --replace {host} gives it new ones"));
        }
        report.line(clauses.join("; "));
        for line in self.advice.iter() {
            report.line(line);
        }
        report.set("updated", self.updated.clone());
        report.set("skipped", self.skipped.clone());
        report.set("created_admin", self.has_created_admin);
        report.set("healthy", self.health.as_ref().map(Result::is_ok));
    }
}

/// A node or a worker on its host.
struct Process<'a> {
    host: &'a Host,
    part: Part,
    /// What its host has reported about its files, its disk and whether it runs.
    state: State,
    /// Whether to keep, start or format it.
    action: Action,
}

impl Process<'_> {
    /// Runs `install` for this process alone.
    /// `activity` is the verb of the progress line.
    fn install(&self, activity: &str, flags: &[&'static str]) -> Result<(), Failure> {
        terminal::progress(&format!("{activity} the {} on {}", self.part.noun(), self.host.name));
        ssh::install(self.host, &[self.part], flags).map(drop)
    }

    /// Whether it gets new files, and reads them without a restart.
    fn reloads(&self) -> bool {
        self.state.has_changes && self.state.is_running && !self.state.needs_restart
    }

    fn name(&self) -> (String, Part) {
        (self.host.name.clone(), self.part)
    }
}

/// Deploys a site.
/// It first checks all hosts, then stamps them and installs the files, and then starts and restarts processes.
pub(super) fn run(site: &Site, options: &Options) -> Result<Outcome, Failure> {
    // The hosts whose certificates are revoked are skipped, so `hosts` does not have them.
    let (hosts, revoked) = prepare_directory(site, options)?;
    // With `--no-ssh`, no host is contacted, so there are no stamps, processes or problems.
    let (stamps, unreachable) = if options.no_ssh { Default::default() } else { ssh::read_stamps(&hosts) };
    require_newest_copy(site, &hosts, &stamps, options)?;
    let (mut processes, mut problems) =
        if options.no_ssh { Default::default() } else { check_hosts(site, &hosts, &unreachable, options)? };
    // A problem on one host stops the deployment, except that of a revocation list, which must reach every host that it
    // can.
    if problems.is_empty() || options.revokes {
        problems.extend(stamp_hosts(site, &hosts, &stamps, &mut processes, options)?);
        note_changed_keys(&processes);
    }
    warn_of_valid_keys(site, &hosts)?;

    let mut outcome = Outcome { skipped: revoked.iter().map(|host| host.name.clone()).collect(), ..Outcome::default() };
    if options.revokes {
        install_revocations(site, &hosts, &processes, problems, options, &mut outcome)?;
    } else if problems.is_empty() {
        install_files(&processes, options, &mut outcome)?;
    } else {
        problems.push("no host was changed".to_owned());
        // A revoked host may mean that its revocation is what this deployment was to bring.
        problems.extend(revoked.first().map(|host| {
            let command = format!("vltava certs revoke {} {} --deploy", site.argument(), host.name);
            format!("if the revocation is not deployed yet, `{command}` installs it on the hosts without a problem")
        }));
        return Err(Failure::all(problems));
    }
    if options.no_start {
        return Ok(outcome);
    }

    let is_password_current = block_on_workers(async {
        let cluster = Cluster::connect(site, &hosts)?;
        // The probe connects to TLS listeners to see that they are up.
        let probe = Probe::new(site)?;
        let mut rollout = Rollout { site, options, cluster, probe, processes: &processes, outcome: &mut outcome };
        // New certificates must be in use first, because a node does not start while its peers present expired ones.
        rollout.wait_for_reload().await;
        rollout.start_formatted_nodes()?;
        // These are the restarts of `--restart-now`. They precede the steps that need the cluster, which may deny this
        // command's requests until then.
        rollout.restart_named_nodes().await?;
        // New and replaced nodes are formatted only after a quorum has responded without them, which shows that the
        // others have the cluster's data.
        rollout.join_empty_nodes().await?;
        rollout.wait_for_nodes(&hosts).await?;
        // This is the rolling restart of the nodes whose new files need one.
        rollout.restart_changed_nodes().await?;
        // This creates the user `admin` and the services' ACLs if they are missing.
        rollout.add_missing_rights().await?;
        rollout.start_workers().await?;
        // While a revoked host is missing, the check does not wait for the cluster to become healthy.
        rollout.check_health(&hosts, revoked.is_empty()).await;
        // Whether the site's file `admin.password` has the password of the user `admin`, or `None` if the brokers
        // cannot tell.
        Ok(rollout.cluster.has_saved_password().await)
    })?;

    terminal::end_progress();
    // This creates or updates the CLI's connection profile for the cluster, and returns a line about it for the user.
    outcome.advice.push(profile::save(site, &hosts, &revoked, is_password_current)?);
    if let Some(url) = hosts.iter().find_map(|host| host.service_url("console")) {
        let password = site.private(ADMIN_PASSWORD);
        outcome.advice.push(format!("console {url}, user {ADMIN_USER}, password in {}", password.display()));
    }
    Ok(outcome)
}

/// Fails if a deployment to these hosts would not even begin. A command with `--deploy` calls this before it writes
/// anything, so that an older copy or a mistyped host leaves nothing behind.
pub(super) fn require_possible(site: &Site, hosts: &[Host]) -> Result<(), Failure> {
    let (stamps, unreachable) = ssh::read_stamps(hosts);
    terminal::end_progress();
    stamps.require_newest(site)?;
    if unreachable.is_empty() {
        return Ok(());
    }
    let mut problems = describe_unreachable(site, &unreachable)?;
    problems.push("nothing was written, and no host was changed".to_owned());
    Err(Failure::all(problems))
}

/// The failures, and how to take back a node that `setup add` may have written with a mistyped name.
/// For any other host of a cluster that has run, it says how to deploy without that host.
fn describe_unreachable(site: &Site, unreachable: &BTreeMap<String, Failure>) -> Result<Vec<String>, Failure> {
    let mut problems: Vec<String> = unreachable.values().map(Failure::to_string).collect();
    let started = site.started_hosts()?;
    for host in site.hosts()? {
        // Only `setup add` writes a node after the first start, and such a node is never a controller.
        let is_added = host.has(Part::Node) && !host.has_role("controller") && !started.is_empty();
        if !unreachable.contains_key(&host.name) {
            continue;
        }
        let directory = config::shell_word(&host.directory.to_string_lossy()).to_string();
        if is_added && !started.contains(&host.name) {
            problems.push(format!(
                "this directory has never started {name}; if that name is wrong, run `vltava certs revoke {} {name}` \
                 and `rm -r {directory}`",
                site.argument(),
                name = host.name,
            ));
        } else if !started.is_empty() {
            // This does not suggest a revocation, which needs the cluster and so fails with expired certificates.
            problems.push(format!(
                "to go on without {}, move {directory} out of {}, and put it back when that machine is up again",
                host.name,
                site.argument()
            ));
        }
    }
    Ok(problems)
}

/// Completes the hosts' directories. Returns the hosts to deploy, and the revoked ones.
fn prepare_directory(site: &Site, options: &Options) -> Result<(Vec<Host>, Vec<Host>), Failure> {
    let all = site.hosts()?;
    let revocations = Revocations::read(site)?;
    // A replaced host whose certificates are revoked gets new keys, so it is no longer skipped.
    for name in &options.replace {
        let host = all.iter().find(|host| host.name == *name).ok_or_else(|| site.unknown_host(name))?;
        if revocations.has_host(host)? {
            Signer::open(site)?.renew_host(host)?;
        }
    }
    for name in &options.restart_now {
        if !all.iter().any(|host| host.name == *name && host.has(Part::Node)) {
            return Err(site.unknown_host(name));
        }
    }
    // Each host's directory gets copies of the revocation list and of the cluster id.
    revocations.distribute(&all)?;
    site.distribute_cluster_id(&all)?;

    let (hosts, revoked) = certificates::active_and_revoked(site)?;
    if !hosts.iter().any(|host| host.has_role("broker")) {
        return Err(Failure::new(format!(
            "{} has no broker to deploy; repeat `vltava setup init`, or name revoked hosts with --replace; if \
             a lost copy has revoked its keys, see docs/how-to/secure-platform.md#keep-the-directory",
            site.directory.display()
        )));
    }
    Ok((hosts, revoked))
}

/// Fails if this copy of the site has missed a deployment. With `--overwrite-newer`, it fails only if such a deployment
/// has revoked a host that is not replaced.
///
/// This precedes the check of the hosts, which sends them their keys: an older copy may not know that one is stolen.
fn require_newest_copy(site: &Site, hosts: &[Host], stamps: &Stamps, options: &Options) -> Result<(), Failure> {
    if !options.overwrite_newer {
        return stamps.require_newest(site);
    }
    let kept: Vec<&Host> = hosts.iter().filter(|host| !options.replace.contains(&host.name)).collect();
    stamps.require_none_revoked(site, &kept)
}

/// Records the deployment on the hosts that have passed their check. Returns the failures, and removes the processes of
/// those hosts, because no file may change without that record.
fn stamp_hosts(
    site: &Site,
    hosts: &[Host],
    stamps: &Stamps,
    processes: &mut Vec<Process<'_>>,
    options: &Options,
) -> Result<Vec<String>, Failure> {
    let has_changes = processes.iter().any(|process| process.state.has_changes);
    let mut problems = Vec::new();
    // There is no next stamp if nothing changes and the hosts' stamps are up to date.
    let Some(next) = stamps.begin_deployment(site, has_changes)? else { return Ok(problems) };
    // A new deployment id makes all other copies outdated, which is said once, after the first host has stored it.
    let mut needs_note = stamps.is_new(&next);
    for host in hosts {
        let is_checked = processes.iter().any(|process| process.host.name == host.name);
        // `stamps.0` has the stamp that was read from each host that has responded.
        let Some(expected) = stamps.0.get(&host.name).filter(|_| is_checked) else { continue };
        // The host takes the next stamp only if it still has the expected one.
        let replacement = Replacement { expected: expected.clone(), next: next.clone() };
        if let Err(failure) = ssh::replace_stamp(host, &replacement) {
            problems.push(failure.to_string());
            processes.retain(|process| process.host.name != host.name);
            // Of two copies that deploy at once, the one that is second on the first host leaves the others alone.
            if !options.revokes {
                break;
            }
        } else if std::mem::take(&mut needs_note) {
            // This holds from now on, also if the deployment fails or is killed.
            terminal::end_progress();
            terminal::note(&format!("only this copy of {} can deploy from now on; update any others", site.argument()));
        }
    }
    Ok(problems)
}

/// Warns of each host that is not deployed but whose certificates the cluster still accepts.
fn warn_of_valid_keys(site: &Site, hosts: &[Host]) -> Result<(), Failure> {
    for name in certificates::unrevoked_absent_hosts(site, hosts)? {
        terminal::end_progress();
        terminal::warn(&format!(
            "{name} is not deployed, but has certificates that are not revoked; if that machine is gone, run `vltava \
             certs revoke {} {name} --deploy`",
            site.argument()
        ));
    }
    Ok(())
}

/// Asks every host for its state, and decides what to do. Also returns the problems that it finds. It changes no host.
fn check_hosts<'a>(
    site: &Site,
    hosts: &'a [Host],
    unreachable: &BTreeMap<String, Failure>,
    options: &Options,
) -> Result<(Vec<Process<'a>>, Vec<String>), Failure> {
    let mut processes = Vec::new();
    let mut problems = describe_unreachable(site, unreachable)?;
    // Such a host may be the only one that knows of a later deployment. Only a revocation cannot wait for it.
    if !problems.is_empty() && !options.revokes {
        return Ok((processes, problems));
    }
    for host in hosts.iter().filter(|host| !unreachable.contains_key(&host.name)) {
        terminal::progress(&format!("checking {}", host.name));
        let states = ssh::install(host, &Part::ALL, &["--check"]);
        match states.and_then(|states| require_consent(site, host, &states, options).map(|()| states)) {
            Ok(states) => processes.extend(states.into_iter().map(|(part, state)| {
                // This is final for a worker. `plan_nodes` decides again for the nodes.
                let action = if state.is_running { Action::Keep } else { Action::Start };
                Process { host, part, state, action }
            })),
            Err(failure) => problems.push(failure.to_string()),
        }
    }
    // A host that could not be asked may be the one that knows that the cluster has run.
    if problems.is_empty() && !options.no_start {
        problems = plan_nodes(site, &mut processes, options)?;
    }
    Ok((processes, problems))
}

/// Fails if the host's new properties would delete records or lend a cloud role, unless the options accept that.
fn require_consent(site: &Site, host: &Host, states: &BTreeMap<Part, State>, options: &Options) -> Result<(), Failure> {
    let starts_cloud_role = states.get(&Part::Node).is_some_and(|node| node.difference.starts_cloud_role);
    if starts_cloud_role && host.has(Part::Connect) && !options.share_cloud_role {
        return Err(super::properties::shared_cloud_role("move the worker to another host").about(&host.name));
    }
    let deletion = states.get(&Part::Node).and_then(State::deletion);
    let Some(deletion) = deletion.filter(|_| !options.accept_lower_retention) else { return Ok(()) };
    Err(Failure::new(terminal::visible(&format!(
        "{}: {deletion}; if they are the newest ones and that is meant, run `vltava setup deploy {}` with \
         --accept-lower-retention",
        host.name,
        site.argument()
    ))))
}

/// Prints the configuration keys that change, once for all processes with the same changes.
fn note_changed_keys(processes: &[Process<'_>]) {
    let mut hosts_by_change: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for process in processes.iter().filter(|process| !process.state.difference.keys.is_empty()) {
        hosts_by_change.entry((process.part, &process.state.difference.keys)).or_default().push(&process.host.name);
    }
    for ((part, keys), hosts) in hosts_by_change {
        let keys = Vec::from_iter(keys.iter().map(String::as_str)).join(", ");
        terminal::end_progress();
        terminal::note(&terminal::visible(&format!("changing {keys} for the {} on {}", part.noun(), hosts.join(", "))));
    }
}

/// Sets the nodes' actions. Returns the problems that prevent the deployment.
fn plan_nodes(site: &Site, processes: &mut [Process<'_>], options: &Options) -> Result<Vec<String>, Failure> {
    let started = site.started_hosts()?;
    let mut nodes: Vec<&mut Process<'_>> = processes.iter_mut().filter(|process| process.part == Part::Node).collect();
    let facts: Vec<Facts<'_>> = nodes
        .iter()
        .map(|node| Facts {
            state: &node.state,
            is_controller: node.host.has_role("controller"),
            is_marked_started: started.contains(&node.host.name),
            is_replaced: options.replace.contains(&node.host.name),
        })
        .collect();
    // The second argument says that this directory has started a node before, so the cluster is not new.
    let decisions = plan::decide(&facts, !started.is_empty());

    let mut problems = Vec::new();
    for (node, decision) in nodes.iter_mut().zip(decisions) {
        let name = &node.host.name;
        match decision {
            Ok(action) => node.action = action,
            Err(Obstacle::Unusable(reason)) => problems.push(format!("{name}: {}", terminal::visible(&reason))),
            Err(Obstacle::EmptyDisk(directory)) => problems.push(format!(
                "{name}: {} is empty, but the cluster has run; mount its disk, or, if the data is lost, run `vltava \
                 setup deploy {} --replace {name}`",
                terminal::visible(&directory),
                site.argument()
            )),
        }
    }
    // `Found` formats a node of a new cluster. The remaining actions format an empty disk that must copy from other
    // nodes.
    let has_data = |node: &&mut Process<'_>| matches!(node.action, Action::Keep | Action::Start | Action::Found);
    if problems.is_empty() && !nodes.iter().any(has_data) {
        problems.push("no node has the cluster's data; mount the disks, or see docs/how-to/restore.md".to_owned());
    }
    Ok(problems)
}

/// Installs the changed files, and formats the nodes of a new cluster. Nothing starts before all are formatted.
fn install_files(processes: &[Process<'_>], options: &Options, outcome: &mut Outcome) -> Result<(), Failure> {
    for process in processes {
        if process.action == Action::Found && !options.no_start {
            process.install("formatting", &["--no-start", "--format"])?;
        } else if process.state.has_changes {
            process.install("updating", &["--no-start"])?;
        }
        if process.state.has_changes && !outcome.updated.contains(&process.host.name) {
            outcome.updated.push(process.host.name.clone());
        }
    }
    Ok(())
}

/// Installs the changed files wherever it can, and only then fails on any problem. A stolen key is a super user on each
/// host that lacks the list, so no host waits for one that has a problem.
fn install_revocations(
    site: &Site,
    hosts: &[Host],
    processes: &[Process<'_>],
    mut problems: Vec<String>,
    options: &Options,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let is_first = |host: &Host| options.first_host.as_ref() == Some(&host.name);
    let mut ordered: Vec<&Host> = hosts.iter().collect();
    ordered.sort_by_key(|host| !is_first(host));

    let mut missed = Vec::new();
    for host in ordered {
        let own: Vec<&Process<'_>> = processes.iter().filter(|process| process.host.name == host.name).collect();
        // A host without processes is unreachable or has failed a check, so it does not get the list.
        let mut has_list = !own.is_empty();
        for process in own.iter().filter(|process| process.state.has_changes) {
            if let Err(failure) = process.install("updating", &["--no-start"]) {
                problems.push(failure.to_string());
                has_list = false;
            }
        }
        if !has_list {
            missed.push(host.name.as_str());
        } else if own.iter().any(|process| process.state.has_changes) {
            outcome.updated.push(host.name.clone());
            // `options.first_host` must have reloaded the list before the next host gets it.
            if is_first(host) {
                terminal::progress(&format!("waiting until the revocation list is in force on {}", host.name));
                block_on_workers(async {
                    tokio::time::sleep(RELOAD_TIME).await;
                    Ok(())
                })?;
            }
        }
    }

    if problems.is_empty() {
        return Ok(());
    }
    let extent = if missed.is_empty() {
        "all hosts have the revocation list".to_owned()
    } else {
        let done = counted(hosts.len() - missed.len(), "host");
        format!("the revocation list is on {done}, but {} may still accept the revoked keys", missed.join(", "))
    };
    problems.push(format!("{extent}; correct the above, and run `vltava setup deploy {}`", site.argument()));
    Err(Failure::all(problems))
}
