//! What `deploy` asks of the running cluster. It connects to the listener `SERVICES` with `admin.pem`.
//!
//! A `Finding` is a problem that the checks of `vltava cluster health` report, with its cause and its remedy.

use std::collections::BTreeSet;
use std::time::Duration;

use conditions::table::cluster::{OFFLINE, UNDER_MIN_ISR, UNDER_REPLICATED, VOTER_BEHIND};
use health::finding::{Finding, Severity};
use security::{Acl, PatternType, Permission, ResourceType};
use terminal::exit::Failure;
use terminal::output::counted;
use terminal::roles::Service;
use tokio::time::Instant;
use types::NodeId;
use vltava_client::{AclFilter, Admin, AdminConfig, ScramChange, ScramMechanism};

use super::host::{self, Host, SERVICES};
use super::site::{ADMIN_CERTIFICATE, ADMIN_PASSWORD, CLUSTER_ID, Site, TRUST};
use crate::cluster::{STYLE, read_failure};

pub(super) const ADMIN_USER: &str = "admin";
const REQUEST_TIMEOUT_MS: &str = "15000";
const COMPARE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A wait that lasts is reported this often, also where there is no terminal for a progress line.
const REPORT_INTERVAL: Duration = Duration::from_secs(20);

/// Repeats an attempt until it succeeds. After `limit`, it fails with the last reason.
pub(super) async fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let began = Instant::now();
    let mut reported = began;
    loop {
        let reason = match attempt().await {
            Ok(done) => return Ok(done),
            Err(reason) => terminal::visible(&reason.to_string()),
        };
        if began.elapsed() >= limit {
            return Err(Failure::new(format!("waited {} s for {what}: {reason}", limit.as_secs())));
        }
        if reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            terminal::end_progress();
            terminal::note(&format!("waiting for {what}: {reason}"));
        }
        terminal::progress(&format!("waiting for {what}"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn failure_of(finding: &Finding) -> Failure {
    Failure::new(format!("{}, because {}; {}", finding.problem, finding.cause, finding.remedy))
}

/// Fails if the warnings about stopping a node include an outage that no wait can avoid.
pub(super) fn require_no_outage(id: NodeId, warnings: &[Finding]) -> Result<(), Failure> {
    // These checks report that partitions would be offline or reject `acks=all`, and that the quorum would lose its
    // majority.
    match warnings.iter().find(|finding| ["no-redundancy", "quorum-majority"].contains(&finding.check)) {
        Some(outage) => Err(failure_of(outage).about(format!("node {id} was not restarted"))),
        None => Ok(()),
    }
}

/// The ACLs that a service lacks. Its access to all topics is only a default for a new service, which the
/// administrator may have narrowed since.
pub(super) fn missing_acls(service: Service, existing: &[Acl]) -> Vec<Acl> {
    let principal = service.principal();
    let is_new = !existing.iter().any(|acl| *acl.principal == *principal && acl.permission == Permission::Allow);
    let is_default = |acl: &Acl| {
        let is_for_all = acl.kind == ResourceType::Topic && acl.pattern == PatternType::Literal && *acl.name == *"*";
        is_for_all && acl.permission == Permission::Allow
    };

    let mut missing = service.acls();
    missing.retain(|acl| !existing.contains(acl) && (is_new || !is_default(acl)));
    missing
}

pub(super) struct Cluster<'a> {
    site: &'a Site,
    pub(super) admin: Admin,
}

impl<'a> Cluster<'a> {
    /// Creates an admin client for these hosts with the site's certificates. It ignores profiles and environment
    /// variables, so the requests go to this site's brokers. It must be called within a Tokio runtime.
    pub(super) fn connect(site: &'a Site, hosts: &[Host]) -> Result<Cluster<'a>, Failure> {
        let path = |file: &str| site.private(file).to_string_lossy().into_owned();
        let settings = [
            ("bootstrap.servers", host::bootstrap_servers(hosts, SERVICES)?),
            ("client.id", "vltava-setup".to_owned()),
            ("default.api.timeout.ms", REQUEST_TIMEOUT_MS.to_owned()),
            ("security.protocol", "SSL".to_owned()),
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.location", path(ADMIN_CERTIFICATE)),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.location", path(TRUST)),
        ];
        let (config, _) = AdminConfig::from_properties(settings.map(|(key, value)| (key.to_owned(), value)).to_vec())?;
        Ok(Cluster { site, admin: Admin::new(config)? })
    }

    /// Succeeds if the quorum has a leader. Returns the ids of the voters and of all registered brokers.
    pub(super) async fn known_nodes(&self) -> Result<BTreeSet<NodeId>, Failure> {
        let quorum = self.admin.describe_quorum().await?;
        let includes_fenced = true;
        let cluster = self.admin.describe_cluster(includes_fenced).await?;
        let expected = self.site.cluster_id()?;
        if cluster.cluster_id != expected {
            let file = self.site.private(CLUSTER_ID);
            let found = cluster.cluster_id;
            return Err(Failure::new(format!("the cluster has the id {found}, but {} has {expected}", file.display())));
        }
        let voters = quorum.voters.iter().map(|voter| voter.id);
        Ok(voters.chain(cluster.nodes.iter().map(|broker| broker.node.id)).collect())
    }

    /// Succeeds if these nodes serve, and are caught up with the quorum and, with `needs_replicas`, in all their ISRs.
    /// The state of connectors, tables and other nodes does not count.
    pub(super) async fn require_ready(&self, hosts: &[&Host], needs_replicas: bool) -> Result<(), Failure> {
        let (findings, snapshot) = health::checks::examine(&self.admin, STYLE).await.map_err(read_failure)?;
        if snapshot.voters.is_none() {
            return Err(Failure::new("the quorum has no leader"));
        }
        let replica_checks = [OFFLINE.name, UNDER_MIN_ISR.name, UNDER_REPLICATED.name];
        let is_relevant =
            |check: &str| check == VOTER_BEHIND.name || (needs_replicas && replica_checks.contains(&check));
        for host in hosts {
            let id = host.node_id()?;
            if host.has_role("broker") && !snapshot.is_alive(id) {
                let name = &host.name;
                return Err(Failure::new(format!(
                    "broker {id} does not serve; `ssh root@{name} journalctl -u vltava` shows its log"
                )));
            }
            if let Some(finding) =
                findings.iter().find(|finding| is_relevant(finding.check) && finding.nodes.contains(&id))
            {
                return Err(failure_of(finding));
            }
        }
        Ok(())
    }

    /// Waits until no partition and no majority of the quorum depends on a node. Returns the remaining warnings.
    pub(super) async fn wait_until_safe_to_stop(&self, id: NodeId, limit: Duration) -> Result<Vec<Finding>, Failure> {
        // `Severity::Warning` is the severity for outages that no wait can avoid. Only errors prolong the wait, so the
        // caller gets those outages as warnings.
        wait_for(&format!("node {id} to be safe to stop"), limit, async || {
            let examined = health::safe_to_stop::examine(&self.admin, id, Severity::Warning, STYLE).await;
            let findings = examined.map_err(read_failure)?;
            match findings.iter().find(|finding| finding.severity == Severity::Error) {
                Some(error) => Err(failure_of(error)),
                None => Ok(findings),
            }
        })
        .await
    }

    /// Creates the SCRAM user `admin` if it is missing, with the password that the site's private directory has for it.
    /// Returns true if it has done so. An existing password stays.
    pub(super) async fn add_missing_admin(&self) -> Result<bool, Failure> {
        // An empty list of names requests all users.
        let users = self.admin.describe_scram_credentials(Vec::<String>::new()).await?;
        if users.contains_key(ADMIN_USER) {
            return Ok(false);
        }
        // A new cluster gets its ACLs after this user, so it has none yet. In any other cluster, someone may have
        // deleted the user because its password has leaked.
        let is_new_cluster = self.admin.describe_acls(&AclFilter::default()).await?.is_empty();

        let file = self.site.private(ADMIN_PASSWORD);
        let password = terminal::password::in_file(&file)?.into();
        // `iterations: None` selects the default of 4096.
        let change = ScramChange::Set { mechanism: ScramMechanism::Sha512, password, iterations: None };
        for outcome in self.admin.alter_scram_credentials([(ADMIN_USER.to_owned(), change)]).await.into_values() {
            outcome?;
        }
        if !is_new_cluster {
            terminal::end_progress();
            terminal::warn(&format!(
                "created the missing user {ADMIN_USER} with the password in {}; if that password has leaked, replace it \
                 as in docs/how-to/secure-platform.md#keep-the-directory",
                file.display()
            ));
        }
        Ok(true)
    }

    /// Whether `admin.password` has the password of `admin`. `None` if the brokers cannot tell.
    pub(super) async fn has_saved_password(&self) -> Option<bool> {
        // The brokers compare the password with the stored SCRAM credential.
        let password = terminal::password::in_file(&self.site.private(ADMIN_PASSWORD)).ok()?;
        let stored = activity::passwords::compare(&self.admin.within(COMPARE_TIMEOUT), ADMIN_USER, &password).await;
        let stored = stored.ok()?.into_iter().find(|stored| stored.mechanism == ScramMechanism::Sha512)?;
        Some(stored.is_equal)
    }

    /// Adds those of the services' ACLs that are missing.
    pub(super) async fn add_missing_acls(&self) -> Result<(), Failure> {
        let existing = self.admin.describe_acls(&AclFilter::default()).await?;
        for service in Service::ALL {
            let missing = missing_acls(service, &existing);
            let count = missing.len();
            if count == 0 {
                continue;
            }
            for outcome in self.admin.create_acls(missing).await.into_values() {
                outcome?;
            }
            // A new cluster has no ACLs at all, and gets them without a warning.
            if !existing.is_empty() {
                terminal::end_progress();
                terminal::warn(&format!(
                    "added {} that the service {} needs and did not have; `vltava acls list --principal {}` shows all",
                    counted(count, "ACL"),
                    service.name(),
                    service.principal()
                ));
            }
        }
        Ok(())
    }

    /// Succeeds if `vltava cluster health` finds no error.
    pub(super) async fn require_healthy(&self) -> Result<(), Failure> {
        let (findings, _) = health::checks::examine(&self.admin, STYLE).await.map_err(read_failure)?;
        match findings.iter().find(|finding| finding.severity == Severity::Error) {
            Some(error) => Err(Failure::new(&error.problem)),
            None => Ok(()),
        }
    }
}
