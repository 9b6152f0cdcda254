//! `vltava certs renew` and `vltava certs revoke`, for the directory of `vltava setup`.
//!
//! The *site* is that directory, of which there may be several copies. A `Signer` is the site's CA. A host's *stamp* is
//! stored on the host, and records its last deployment and the certificates that were known then.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use issuer::Serial;
use terminal::connect::block_on_workers;
use terminal::exit::Failure;
use terminal::output::{Report, counted};

use super::certificates::{self, ADMIN, Signer};
use super::cluster::{Cluster, wait_for};
use super::deploy::{self, Options};
use super::history::History;
use super::host::{self, Host, Part, SERVICES};
use super::listeners::{self, Probe};
use super::site::{ADMIN_CERTIFICATE, PRIVATE, PUBLIC, Site};
use super::{files, profile, ssh};

/// Issue new keys and certificates for all hosts of `vltava setup`, for one year.
#[derive(Debug, Args)]
#[command(after_help = "Nodes and services reload their certificates, so nothing restarts.
--revoke-old closes the connections that were opened earlier. It also revokes the hosts whose directories are gone.

Examples:
  vltava certs renew prod --deploy
  vltava certs renew prod --deploy --revoke-old")]
pub(crate) struct Renew {
    /// The directory that `vltava setup init` has written.
    directory: PathBuf,
    /// Then run `vltava setup deploy`.
    #[arg(long)]
    deploy: bool,
    /// Revoke the earlier certificates, once every host presents its new one.
    #[arg(long, requires = "deploy")]
    revoke_old: bool,
    /// Print the result as one JSON document.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Revoke all certificates of a lost host of `vltava setup`.
#[derive(Debug, Args)]
#[command(after_help = "Nodes and services close its connections once they have the new list.
`vltava setup deploy` skips the host until --replace names it.

Examples:
  vltava certs revoke prod node-3.example --deploy")]
pub(crate) struct Revoke {
    /// The directory that `vltava setup init` has written.
    directory: PathBuf,
    /// The lost host.
    #[arg(value_parser = host::name)]
    host: String,
    /// Then run `vltava setup deploy`.
    #[arg(long)]
    deploy: bool,
    /// Print the result as one JSON document.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Fails while a broker or a controller would ignore the revocation list, as Apache Kafka does.
fn require_enforcement(site: &Site, hosts: &[Host]) -> Result<(), Failure> {
    block_on_workers(async {
        let cluster = Cluster::connect(site, hosts)?;
        let supported = activity::features::require(&cluster.admin, activity::features::REVOCATION_LISTS).await;
        supported.map_err(|reason| Failure::new(reason).about("nothing was revoked"))
    })
}

/// Deploys with these options. Without any, it only says that a deployment is still needed.
fn deploy_or_advise(site: &Site, options: Option<Options>, report: &mut Report) -> Result<(), Failure> {
    if let Some(options) = options {
        deploy::run(site, &options)?.add_to(report);
    } else {
        report.line(format!("this takes effect after `vltava setup deploy {}`", site.argument()));
    }
    Ok(())
}

impl Renew {
    /// Issues new keys for the administrator and for all hosts that are not revoked. With `--revoke-old`, it deploys
    /// twice: first the new certificates, and then the list that revokes the old ones.
    pub(crate) fn run(&self) -> Result<Report, Failure> {
        let site = Site::open(&self.directory)?;
        let signer = Signer::open(&site)?;
        let (hosts, _) = certificates::active_and_revoked(&site)?;

        // Before any key is replaced, this checks that all hosts respond and that this copy is the newest.
        if self.deploy {
            deploy::require_possible(&site, &hosts)?;
        }

        let admin = site.private(ADMIN_CERTIFICATE);
        // `renew` and `renew_host` return false if they have kept the files, because those have the operator's own
        // certificates.
        let has_renewed_admin = signer.renew(PRIVATE, ADMIN, &admin)?;
        let mut kept = if has_renewed_admin { Vec::new() } else { vec!["admin"] };
        for host in &hosts {
            if !signer.renew_host(host)? {
                kept.push(host.name.as_str());
            }
        }
        if !kept.is_empty() {
            return Err(Failure::new(format!(
                "no certificate of {} was renewed, and nothing was deployed; delete the files that were kept and repeat \
                 this command, or, if you renew those yourself, run `vltava setup deploy {}`",
                kept.join(", "),
                site.argument()
            )));
        }

        let mut report = Report::new();
        // The new certificates end early if the CA expires within their year.
        signer.warn_of_early_end();
        let period = signer.early_end().map_or_else(|| "for a year".to_owned(), |day| format!("until {day}"));
        report.line(format!("renewed the certificates of {} and of admin {period}", counted(hosts.len(), "host")));
        report.set("renewed", hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>());

        let mut options = Options::default();
        if self.revoke_old {
            deploy::run(&site, &Options::default())?;
            require_enforcement(&site, &hosts)?;
            // These are all certificates that are no longer in use, including those of the `absent` hosts, which are
            // not deployed.
            let old = certificates::superseded(&site, &hosts)?;
            let absent = certificates::unrevoked_absent_hosts(&site, &hosts)?;
            wait_until_replaced(&site, &hosts, &old).map_err(|failure| failure.about("nothing was revoked"))?;
            // The deployment of a revocation list continues past the hosts that fail.
            options = Options::for_revocation(active_controller(&site, &hosts)?);
            let count = signer.revoke(&old)?;
            report.line(format!("revoked {}", counted(count, "earlier certificate")));
            report.set("revoked", count);
            for name in absent {
                report.line(format!("revoked all certificates of {name}, which is not deployed"));
                // Nothing is known of that host but its name.
                remove_from_profile(&site, &name, &[]);
            }
        }

        deploy_or_advise(&site, self.deploy.then_some(options), &mut report)?;
        Ok(report)
    }
}

/// The host of the active controller, which must get the list of the earlier certificates first.
///
/// The list closes all connections between the nodes. If a broker closes its own, the controller takes it for dead and
/// fences it, unless it is back within 50 ms. If the controller closes them, it concludes nothing.
fn active_controller(site: &Site, hosts: &[Host]) -> Result<Option<String>, Failure> {
    let quorum = block_on_workers(async { Ok(Cluster::connect(site, hosts)?.admin.describe_quorum().await?) });
    let leader = quorum.map_err(|failure| failure.about("nothing was revoked"))?.leader;
    Ok(hosts.iter().find(|host| host.node_id().ok() == Some(leader)).map(|host| host.name.clone()))
}

/// Removes a revoked host's addresses from the administrator's profile at once, because the deployment may fail or come
/// later. A broken profile must not delay it, so a failure is only a warning.
fn remove_from_profile(site: &Site, name: &str, known: &[Host]) {
    if let Err(failure) = profile::remove_host(site, name, known) {
        terminal::warn(&format!("remove {name} from the profile {} yourself: {failure}", site.name));
    }
}

/// The cluster's list cannot revoke a certificate of another CA. This moves the lost host's `public.pem` away, so that
/// its replacement does not get the same key, and names the other hosts' settings that still lead to it.
fn retire_public_certificate(site: &Site, lost: &Host, others: &[Host]) -> Result<(), Failure> {
    let mut had_one = false;
    for part in Part::ALL {
        let file = lost.path(part, PUBLIC);
        if files::read_if_present(&file)?.is_some() {
            files::rename(&file, &site.private(&format!("{}.{}.revoked-{PUBLIC}", lost.name, part.folder())))?;
            had_one = true;
        }
    }
    if !had_one {
        return Ok(());
    }

    terminal::warn(&format!(
        "only your own CA can revoke the {PUBLIC} of {}, which is now in {}/{PRIVATE}; give a new machine a new one",
        lost.name,
        site.argument()
    ));
    let mut keys = BTreeSet::new();
    for properties in others.iter().flat_map(|host| host.parts.values()) {
        for (key, value) in properties {
            // These addresses are those of listeners that present `public.pem`.
            let is_public = key.ends_with("authentication.bootstrap.servers") || key.ends_with(".url");
            let names_lost = |address: &str| {
                address
                    .trim()
                    .rsplit('/')
                    .next()
                    .is_some_and(|rest| rest.rsplit_once(':').is_some_and(|(name, _)| name == lost.name))
            };
            if is_public && value.split(',').any(names_lost) {
                keys.insert(key.as_str());
            }
        }
    }
    if !keys.is_empty() {
        terminal::warn(&format!(
            "the other hosts' services trust that certificate, and send logins to {}; remove it from {} in their \
             properties, and run `vltava setup deploy {}`",
            lost.name,
            Vec::from_iter(keys).join(", "),
            site.argument()
        ));
    }
    Ok(())
}

/// Fails if a broker presents a certificate that this copy of the site does not know. Without the hosts' stamps, that
/// is the only sign of an outdated copy.
fn require_known_certificates(site: &Site, signer: &Signer<'_>, hosts: &[Host]) -> Result<(), Failure> {
    let probe = Probe::new(site)?;
    for host in hosts.iter().filter(|host| host.has_role("broker")) {
        // `SERVICES` is the listener for services and `admin.pem`. A broker that is down must not delay a revocation.
        let Ok(serial) = probe.certificate(&host.address(SERVICES)?) else { continue };
        if !signer.issued_to(&host.name)?.contains(&serial) && !certificates::current_serials(host)?.contains(&serial) {
            return Err(Failure::new(format!(
                "{} is not the newest copy: it does not know the certificate of {}; run this in the newest copy, or, \
                 if that is lost, add --deploy, which asks the hosts for the certificates",
                site.argument(),
                host.name
            )));
        }
    }
    Ok(())
}

/// Waits until every listener responds with a certificate that is not among `old`. No probe can see those with which a
/// process connects to others, but the deployment has waited for their reload.
fn wait_until_replaced(site: &Site, hosts: &[Host], old: &[Serial]) -> Result<(), Failure> {
    let probe = Probe::new(site)?;
    let mut addresses = Vec::new();
    for host in hosts {
        for part in host.parts.keys() {
            addresses.extend(listeners::addresses(host, *part)?);
        }
    }

    block_on_workers(async {
        terminal::progress("waiting for the new certificates");
        wait_for("the new certificates", Options::default().wait(), async || {
            for address in &addresses {
                if old.contains(&probe.certificate(address).map_err(Failure::new)?) {
                    return Err(Failure::new(format!("{address} still presents an earlier certificate")));
                }
            }
            Ok(())
        })
        .await
    })
}

impl Revoke {
    /// Revokes every known certificate of the lost host, and deploys the list with `--deploy`.
    pub(crate) fn run(&self) -> Result<Report, Failure> {
        let site = Site::open(&self.directory)?;
        let signer = Signer::open(&site)?;
        let (mut others, _) = certificates::active_and_revoked(&site)?;
        others.retain(|host| host.name != self.host);

        // The other hosts' stamps list the certificates that other copies of the site have issued. They are read over
        // SSH, so only if this copy deploys or has deployed.
        let uses_ssh = self.deploy || History::read(&site)?.has_deployments();
        // A host that does not respond is ignored here.
        let (stamps, _) = if uses_ssh { ssh::read_stamps(&others) } else { Default::default() };
        terminal::end_progress();
        // This adds those certificates to the site's record, so that they are revoked too.
        stamps.learn_certificates(&site)?;

        // The site's record of issued certificates covers a host whose directory was deleted. The certificates in the
        // host's directory cover a record that is out of date.
        let mut serials = signer.issued_to(&self.host)?;
        let lost = site.hosts()?.into_iter().find(|host| host.name == self.host);
        // A host whose directory is gone may have had a node.
        let had_node = lost.as_ref().is_none_or(|host| host.has(Part::Node));
        if let Some(host) = &lost {
            serials.extend(certificates::current_serials(host)?);
        }
        if serials.is_empty() {
            return Err(site.unknown_host(&self.host));
        }
        if !others.iter().any(|host| host.has_role("broker")) {
            let remedy = format!("run `vltava certs renew {} --deploy --revoke-old`", site.argument());
            return Err(Failure::new(format!("{} has the last broker; to replace its keys, {remedy}", self.host)));
        }

        if let Err(failure) = require_enforcement(&site, &others) {
            // The cluster rejects the `admin.pem` of a copy from before `renew --revoke-old` or a new CA.
            let outdated = stamps.require_newest(&site).err();
            let still_valid = format!("the cluster still accepts {}", self.host);
            return Err(outdated.map_or(failure, |outdated| Failure::all([outdated.to_string(), still_valid])));
        }
        // This extends the list only in the site. The cluster gets it with the next deployment.
        let count = signer.revoke(&serials)?;
        remove_from_profile(&site, &self.host, lost.as_slice());
        if let Some(host) = &lost {
            retire_public_certificate(&site, host, &others)?;
        }
        if had_node {
            // Another copy or configuration management may have installed a node that this one has not started.
            let has_started = site.started_hosts()?.contains(&self.host);
            let subject = if has_started { "the host" } else { "if the host was ever installed as a node, it" };
            terminal::warn(&format!(
                "{subject} also had the nodes' *.secret files, such as the store's keys; change those too"
            ));
        }

        // An outdated copy must not deploy, but it fails only after it has recorded the revocation. If the operator
        // then forces that copy on the hosts with `deploy --overwrite-newer`, the lost host is skipped. If no host has
        // reported a stamp, only the brokers' certificates can show that the copy is outdated.
        let is_newest = if stamps.0.values().any(Option::is_some) {
            stamps.require_newest(&site)
        } else {
            require_known_certificates(&site, &signer, &others)
        };
        if let Err(failure) = is_newest {
            return Err(Failure::all([failure.to_string(), format!("the cluster still accepts {}", self.host)]));
        }

        let mut report = Report::new();
        report.line(match count {
            0 => format!("the certificates of {} are revoked already", self.host),
            _ => format!("revoked {} of {}", counted(count, "certificate"), self.host),
        });
        report.set("revoked", count);
        // Unlike in `renew --revoke-old`, no particular host gets the list before the others.
        let first_host = None;
        deploy_or_advise(&site, self.deploy.then(|| Options::for_revocation(first_host)), &mut report)?;
        Ok(report)
    }
}
