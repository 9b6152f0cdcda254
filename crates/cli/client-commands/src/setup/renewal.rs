//! `vltava certs renew` and `vltava certs revoke`, for the directory of `vltava setup`.

use std::path::PathBuf;

use clap::Args;
use issuer::Serial;
use terminal::connect::block_on_workers;
use terminal::exit::Failure;
use terminal::output::{Report, counted};

use super::certificates::{self, ADMIN, Signer};
use super::cluster::{Cluster, wait_for};
use super::deploy::{self, Options, RELOAD_TIME};
use super::host::{self, Host, Part};
use super::listeners::{self, Probe};
use super::profile;
use super::site::{ADMIN_CERTIFICATE, PRIVATE, Site};

/// Issue new keys and certificates for all hosts of `vltava setup`, for one year.
#[derive(Debug, Args)]
#[command(after_help = "Nodes and services reload their certificates, so nothing restarts.
--revoke-old closes the connections that were opened earlier, which can cause a short failover.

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

/// Fails while a broker or a controller would ignore the list, as Apache Kafka does.
fn require_enforcement(site: &Site, hosts: &[Host]) -> Result<(), Failure> {
    block_on_workers(async {
        let cluster = Cluster::connect(site, hosts)?;
        let supported = activity::features::require(&cluster.admin, activity::features::REVOCATION_LISTS).await;
        supported.map_err(|reason| Failure::new(reason).about("nothing was revoked"))
    })
}

fn deploy_or_advise(site: &Site, options: Option<Options>, report: &mut Report) -> Result<(), Failure> {
    if let Some(options) = options {
        deploy::run(site, &options)?.add_to(report);
    } else {
        report.line(format!("this takes effect after `vltava setup deploy {}`", site.argument()));
    }
    Ok(())
}

impl Renew {
    pub(crate) fn run(&self) -> Result<Report, Failure> {
        let site = Site::open(&self.directory)?;
        let signer = Signer::open(&site)?;
        let (hosts, _) = certificates::active_and_revoked(&site)?;

        let admin = site.private(ADMIN_CERTIFICATE);
        let has_renewed_admin = signer.renew(PRIVATE, ADMIN, &admin)?;
        let mut current = Vec::from_iter(certificates::serial_in(&admin)?);
        let mut old = signer.issued_to(PRIVATE)?;
        let mut kept = if has_renewed_admin { Vec::new() } else { vec!["admin"] };
        for host in &hosts {
            if !signer.renew_host(host)? {
                kept.push(host.name.as_str());
            }
            current.extend(certificates::current_serials(host)?);
            old.extend(signer.issued_to(&host.name)?);
        }
        old.retain(|serial| !current.contains(serial));
        if !kept.is_empty() {
            return Err(Failure::new(format!(
                "no certificate of {} was renewed, and nothing was deployed; delete the files that were kept and repeat \
                 this command, or, if you renew those yourself, run `vltava setup deploy {}`",
                kept.join(", "),
                site.argument()
            )));
        }

        let mut report = Report::new();
        report.line(format!("renewed the certificates of {} and of admin for a year", counted(hosts.len(), "host")));
        report.set("renewed", hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>());
        if self.revoke_old {
            deploy::run(&site, &Options::default())?;
            require_enforcement(&site, &hosts)?;
            wait_until_replaced(&site, &hosts, &old).map_err(|failure| failure.about("nothing was revoked"))?;
            let count = signer.revoke(&old)?;
            report.line(format!("revoked {}", counted(count, "earlier certificate")));
            report.set("revoked", count);
        }
        let options = if self.revoke_old { Options::for_revocation() } else { Options::default() };
        deploy_or_advise(&site, self.deploy.then_some(options), &mut report)?;
        Ok(report)
    }
}

/// Waits until every listener responds with a certificate that is not among `old`.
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
        // No probe can see the certificates with which a process connects to others.
        tokio::time::sleep(RELOAD_TIME).await;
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
    pub(crate) fn run(&self) -> Result<Report, Failure> {
        let site = Site::open(&self.directory)?;
        let signer = Signer::open(&site)?;
        let (mut others, _) = certificates::active_and_revoked(&site)?;

        // The record also covers a host whose directory was deleted, and the directory a record that is out of date.
        let mut serials = signer.issued_to(&self.host)?;
        let lost = site.hosts()?.into_iter().find(|host| host.name == self.host);
        let had_node = lost.as_ref().is_none_or(|host| host.has(Part::Node));
        if let Some(host) = &lost {
            serials.extend(certificates::current_serials(host)?);
        }
        if serials.is_empty() {
            return Err(site.unknown_host(&self.host));
        }
        others.retain(|host| host.name != self.host);
        if !others.iter().any(|host| host.has_role("broker")) {
            let remedy = format!("run `vltava certs renew {} --deploy --revoke-old`", site.argument());
            return Err(Failure::new(format!("{} has the last broker; to replace its keys, {remedy}", self.host)));
        }

        require_enforcement(&site, &others)?;
        let count = signer.revoke(&serials)?;
        // The deployment may fail or come later. A broken profile must not delay it.
        if let Err(failure) = profile::remove_host(&site, &self.host, lost.as_slice()) {
            terminal::warn(&format!("remove {} from the profile {} yourself: {failure}", self.host, site.name));
        }
        if had_node {
            terminal::warn("the host also had the nodes' *.secret files, such as the store's keys; change those too");
        }

        let mut report = Report::new();
        report.line(match count {
            0 => format!("the certificates of {} are revoked already", self.host),
            _ => format!("revoked {} of {}", counted(count, "certificate"), self.host),
        });
        report.set("revoked", count);
        deploy_or_advise(&site, self.deploy.then(Options::for_revocation), &mut report)?;
        Ok(report)
    }
}
