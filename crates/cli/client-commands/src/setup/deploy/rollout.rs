//! The steps of a deployment that start and restart processes, once the hosts have their files.
//!
//! Each process has an `Action`. `Keep` is for one that runs, and `Start` for a stopped one. `Found` is for a node of a
//! new cluster, which is formatted by now. `Join` is for a new broker, and `Replace` for a node that `--replace` names;
//! both still have an empty disk.
//!
//! `Process::install` runs the installation on the process's host over SSH. Its first argument is only the verb of the
//! progress line.

use std::time::Duration;

use terminal::exit::Failure;

use super::{Options, Outcome, Process, RELOAD_TIME};
use crate::setup::cluster::{self, Cluster, wait_for};
use crate::setup::host::{Host, Part};
use crate::setup::listeners::{self, Probe};
use crate::setup::plan::Action;
use crate::setup::site::Site;

/// How long services may take to notice their ACLs and to start. After that, their problems are only reported.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long `--restart-now` lets a node catch up before it restarts the next one.
const UNCHECKED_RESTART_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Rollout<'a> {
    pub(super) site: &'a Site,
    pub(super) options: &'a Options,
    pub(super) cluster: Cluster<'a>,
    /// A TLS client that checks whether listeners are up.
    pub(super) probe: Probe,
    pub(super) processes: &'a [Process<'a>],
    pub(super) outcome: &'a mut Outcome,
}

impl<'a> Rollout<'a> {
    /// The nodes or the workers that have one of these actions.
    fn select(&self, part: Part, actions: &[Action]) -> Vec<&'a Process<'a>> {
        self.processes.iter().filter(|process| process.part == part && actions.contains(&process.action)).collect()
    }

    /// Waits until the running processes use their new files. This comes first, because a node does not start while
    /// its peers present expired certificates, and because a new certificate can change the cluster's health.
    pub(super) async fn wait_for_reload(&self) {
        // `revokes` means that the deployment extends the revocation list. A process `reloads` if it gets new files
        // that it reads without a restart.
        if self.options.revokes {
            terminal::progress("waiting until the revocation list is in force");
            tokio::time::sleep(RELOAD_TIME).await;
        } else if self.processes.iter().any(Process::reloads) {
            terminal::progress("waiting until the new certificates are loaded");
            tokio::time::sleep(RELOAD_TIME).await;
        }
    }

    /// Starts the stopped nodes whose disks are formatted.
    pub(super) fn start_formatted_nodes(&mut self) -> Result<(), Failure> {
        for node in self.select(Part::Node, &[Action::Keep, Action::Start, Action::Found]) {
            // The marker records that the node may have data, so that an empty disk is not formatted later without
            // `--replace`.
            self.site.mark_started(node.host)?;
            if node.action != Action::Keep {
                node.install("starting", &[])?;
                self.outcome.started.push(node.name());
            }
        }
        Ok(())
    }

    /// The restarts of `--restart-now`. They need nothing of the cluster, which may deny this command's requests.
    pub(super) async fn restart_named_nodes(&mut self) -> Result<(), Failure> {
        let mut nodes = self.stale_nodes();
        nodes.retain(|node| self.options.restart_now.contains(&node.host.name));
        for node in nodes {
            node.install("restarting", &["--restart"])?;
            self.outcome.restarted.push(node.name());
            // The node may be unable to serve before the next one has restarted too, so that is no failure yet.
            let limit = UNCHECKED_RESTART_TIMEOUT.min(self.options.wait());
            let what = format!("the node on {}", node.host.name);
            // The wait also covers the node's return to all its ISRs.
            let needs_replicas = true;
            let _ =
                wait_for(&what, limit, async || self.cluster.require_ready(&[node.host], needs_replicas).await).await;
        }
        Ok(())
    }

    /// The running nodes that still need their restart.
    fn stale_nodes(&self) -> Vec<&'a Process<'a>> {
        let mut nodes = self.select(Part::Node, &[Action::Keep]);
        nodes.retain(|node| node.state.needs_restart && !self.outcome.restarted.contains(&node.name()));
        nodes
    }

    /// Adds the advice to use `--restart-now` to the failure of a check. The settings that a restart would replace may
    /// be what denies the check's requests.
    fn with_restart_remedy(&self, failure: Failure) -> Failure {
        let flags: String =
            self.stale_nodes().iter().map(|node| format!(" --restart-now {}", node.host.name)).collect();
        if flags.is_empty() {
            return failure;
        }
        let remedy = format!(
            "if the nodes' earlier settings cause this, such as a wrong super.users, `vltava setup deploy {}{flags}` \
             restarts them without this check, which can interrupt clients",
            self.site.argument()
        );
        Failure::all([failure.to_string(), remedy])
    }

    /// Formats and starts the new and the replaced nodes. It first waits until the quorum responds without them, which
    /// shows that the other nodes still have the cluster's data.
    pub(super) async fn join_empty_nodes(&mut self) -> Result<(), Failure> {
        let nodes = self.select(Part::Node, &[Action::Join, Action::Replace]);
        if nodes.is_empty() {
            return Ok(());
        }
        let what = "the quorum, without which no disk is formatted (see docs/how-to/repair-the-quorum.md)";
        // `known` has the ids of the voters and of all registered brokers, including fenced ones.
        let known = wait_for(what, self.options.wait(), async || self.cluster.known_nodes().await).await?;

        for node in nodes {
            let id = node.host.node_id()?;
            let name = &node.host.name;
            if node.action == Action::Join && known.contains(&id) {
                return Err(Failure::new(format!(
                    "{name} has an empty disk, but the cluster already knows node {id}; mount the disk, give a new node \
                     another node.id, or, if the data is lost, run `vltava setup deploy {} --replace {name}`",
                    self.site.argument()
                )));
            }
            // `--format` formats only on a host where no node has run, and `--replace` also where one has. The node
            // starts in a second call, so that it is marked before it can have data.
            let flag = if node.action == Action::Join { "--format" } else { "--replace" };
            node.install("formatting", &["--no-start", flag])?;
            self.site.mark_started(node.host)?;
            node.install("starting", &[])?;
            self.outcome.started.push(node.name());
        }
        Ok(())
    }

    /// Waits until the nodes serve. One that waits for its restart may be unable to, so it is left out.
    pub(super) async fn wait_for_nodes(&self, hosts: &[Host]) -> Result<(), Failure> {
        let stale = self.stale_nodes();
        let is_stale = |host: &Host| stale.iter().any(|node| node.host.name == host.name);
        let nodes: Vec<&Host> = hosts.iter().filter(|host| host.has(Part::Node) && !is_stale(host)).collect();
        // The quorum must have a leader, but the nodes need not be in all their ISRs yet.
        let needs_replicas = false;
        wait_for("the nodes", self.options.wait(), async || {
            self.cluster.known_nodes().await?;
            self.cluster.require_ready(&nodes, needs_replicas).await
        })
        .await
        .map_err(|failure| self.with_restart_remedy(failure))?;

        // With `--no-ssh`, the operator has started the nodes, so no earlier step has marked them.
        if self.options.no_ssh {
            nodes.iter().try_for_each(|host| self.site.mark_started(host))?;
        }
        Ok(())
    }

    /// The rolling restart. With the active controller last, the quorum needs only one election.
    pub(super) async fn restart_changed_nodes(&mut self) -> Result<(), Failure> {
        let mut nodes = self.stale_nodes();
        if nodes.is_empty() {
            return Ok(());
        }
        let quorum = self.cluster.admin.describe_quorum().await;
        let leader = quorum.map_err(|error| self.with_restart_remedy(error.into()))?.leader;
        nodes.sort_by_key(|node| node.host.node_id().ok() == Some(leader));

        let limit = self.options.wait();
        for node in nodes {
            let id = node.host.node_id()?;
            // The findings that remain are warnings, such as of a partition with one replica, which no wait can avoid.
            let findings = self.cluster.wait_until_safe_to_stop(id, limit).await;
            let findings = findings.map_err(|failure| self.with_restart_remedy(failure))?;
            if !self.options.accept_unavoidable {
                cluster::require_no_outage(id, &findings)?;
            }
            node.install("restarting", &["--restart"])?;
            let what = format!("node {id} to catch up");
            // The node must be back in all its ISRs before the next one stops.
            let needs_replicas = true;
            wait_for(&what, limit, async || self.cluster.require_ready(&[node.host], needs_replicas).await).await?;
            self.outcome.restarted.push(node.name());
        }
        Ok(())
    }

    /// Creates the user `admin` and the services' ACLs if they are missing.
    pub(super) async fn add_missing_rights(&mut self) -> Result<(), Failure> {
        let limit = self.options.wait();
        let has_created = wait_for("the user admin", limit, async || self.cluster.add_missing_admin().await).await?;
        self.outcome.has_created_admin = has_created;
        wait_for("the services' ACLs", limit, async || self.cluster.add_missing_acls().await).await
    }

    /// Starts the stopped workers together, and then restarts the changed ones, one at a time.
    pub(super) async fn start_workers(&mut self) -> Result<(), Failure> {
        let stopped = self.select(Part::Connect, &[Action::Start]);
        for worker in &stopped {
            worker.install("starting", &[])?;
            self.outcome.started.push(worker.name());
        }
        // A worker that was stopped only has to listen. `check_health` later reports one that has not joined its group.
        let must_join = false;
        for worker in stopped {
            self.wait_for_worker(worker.host, must_join).await?;
        }
        for worker in self.select(Part::Connect, &[Action::Keep]) {
            if worker.state.needs_restart {
                // On a standby cluster, no worker joins. So a worker must join its group again only if it had joined
                // before.
                let had_joined = self.probe.require_joined_worker(worker.host).await.is_ok();
                worker.install("restarting", &["--restart"])?;
                self.wait_for_worker(worker.host, had_joined).await?;
                self.outcome.restarted.push(worker.name());
            }
        }
        Ok(())
    }

    /// Waits until a host's worker listens and, with `must_join`, has joined its group.
    async fn wait_for_worker(&self, host: &Host, must_join: bool) -> Result<(), Failure> {
        let name = &host.name;
        let what = format!("the worker (`ssh root@{name} journalctl -u vltava-connect` shows its log)");
        wait_for(&what, self.options.wait(), async || {
            self.require_listening(host, Part::Connect)?;
            if must_join { self.probe.require_joined_worker(host).await } else { Ok(()) }
        })
        .await
    }

    /// Succeeds if each TLS listener of the part completes a handshake. Which certificate it presents does not matter.
    fn require_listening(&self, host: &Host, part: Part) -> Result<(), Failure> {
        for address in listeners::addresses(host, part)? {
            self.probe.certificate(&address).map_err(Failure::new)?;
        }
        Ok(())
    }

    /// Records the cluster's health. A problem does not fail the deployment, because it may be any team's connector.
    /// `is_complete` is false if a revoked host was skipped.
    pub(super) async fn check_health(&mut self, hosts: &[Host], is_complete: bool) {
        // A revocation list closes the connections that were opened with a revoked certificate, so replicas must catch up.
        let is_recovering = self.options.no_ssh || self.options.revokes || !self.outcome.started.is_empty();
        // A worker that gets valid keys again needs some seconds to join its group.
        let has_changed = !self.outcome.restarted.is_empty() || self.processes.iter().any(Process::reloads);
        let health = async {
            self.settle("the services", is_recovering || has_changed, async || {
                for host in hosts {
                    host.parts.keys().try_for_each(|part| self.require_listening(host, *part))?;
                    // A host without a worker passes this check.
                    self.probe.require_joined_worker(host).await?;
                }
                Ok(())
            })
            .await?;
            // While a revoked host is missing, the cluster does not become healthy by waiting.
            self.settle("a healthy cluster", is_recovering && is_complete, async || {
                self.cluster.require_healthy().await
            })
            .await
        }
        .await;
        self.outcome.health = Some(health.map_err(|problem| problem.to_string()));
    }

    /// Runs a check once, or, with `may_wait`, until it passes.
    async fn settle(
        &self,
        what: &str,
        may_wait: bool,
        mut check: impl AsyncFnMut() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if may_wait { wait_for(what, SETTLE_TIMEOUT.min(self.options.wait()), check).await } else { check().await }
    }
}
