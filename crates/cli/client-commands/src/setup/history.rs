//! Notices that a directory of `vltava setup` is an older copy, before it undoes a later deployment. That directory has
//! the configuration and the keys of a cluster, and a *deployment* copies them to the cluster's hosts.
//!
//! Each deployment that changes something gets a random id. The directory lists the id first, then every host stores it
//! in its [`Stamp`], and only then does a file change. So a directory that lacks a host's id has missed a deployment,
//! also if two copies have diverged, and a killed deployment leaves no id that its own directory lacks.
//!
//! A stamp also lists the issued certificates, so that any copy can revoke those of another.
//!
//! The *site* is one copy of the directory. A certificate's owner is a host, or `PRIVATE` for the administrator.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use issuer::Serial;
use runtime::{Clock, Random};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use terminal::exit::Failure;
use terminal::output::time::in_utc;

use super::certificates::{self, Revocations};
use super::files::{self, Readers};
use super::host::{self, Host};
use super::site::{PRIVATE, Site};

const FILE: &str = "deployments.json";
/// A host that has missed more deployments than this looks as if another copy had deployed it.
const MAX_IDS: usize = 10_000;
const MAX_FILE_BYTES: usize = 64 * 1024 * 1024;

/// The serial numbers of certificates in hexadecimal, by their owner.
type Serials = BTreeMap<String, BTreeSet<String>>;

/// What a host stores about its last deployment. It has no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stamp {
    id: String,
    /// In seconds since 1970. It is only shown.
    time: i64,
    /// `USER@WORKSTATION`. It is only shown, and empty if an earlier version has stored the stamp.
    author: String,
    /// All certificates that the deploying copy knew.
    issued: Serials,
    /// The hosts whose certificates are all revoked.
    revoked_hosts: BTreeSet<String>,
}

impl Stamp {
    /// For example `2027-01-11 15:30 UTC by ann@laptop`.
    fn origin(&self) -> String {
        let time = in_utc(self.time.saturating_mul(1000)).strftime("%Y-%m-%d %H:%M UTC").to_string();
        if self.author.is_empty() { time } else { format!("{time} by {}", terminal::visible(&self.author)) }
    }
}

fn author() -> String {
    let user = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var_os(name)?.into_string().ok());
    let parts: Vec<String> = user.into_iter().chain(runtime::host_name()).collect();
    parts.join("@")
}

/// The request to replace a host's stamp.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Replacement {
    /// What the host had when it was asked. Of two copies that deploy at once, only one finds that unchanged.
    pub(super) expected: Option<Stamp>,
    pub(super) next: Stamp,
}

/// On a host: applies the replacement, if there is one, and returns the stamp in the file. The caller must hold a lock.
pub(super) fn exchange(file: &Path, replacement: Option<Replacement>) -> Result<Option<Stamp>, Failure> {
    let present = read_json(file)?;
    let Some(Replacement { expected, next }) = replacement else { return Ok(present) };
    if present != expected {
        return Err(Failure::new("another deployment has begun meanwhile; wait for its end, and repeat this command"));
    }
    files::create_private_directory(file.parent().unwrap_or(file))?;
    files::write(file, &serde_json::to_vec_pretty(&next)?, Readers::Owner)?;
    Ok(Some(next))
}

/// `None` if the file does not exist.
fn read_json<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, Failure> {
    if !file.try_exists().map_err(|error| files::cannot("read", file, &error))? {
        return Ok(None);
    }
    let content = terminal::input::bytes(file, MAX_FILE_BYTES)?;
    serde_json::from_slice(&content).map(Some).map_err(|error| Failure::new(error).about(file.display()))
}

/// The directory's file. One that was never deployed through `ssh` has none.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The deployments that this copy has begun or overwritten, the newest last.
    ids: Vec<String>,
    /// The certificates that other copies have issued.
    learned: Serials,
}

impl History {
    pub(super) fn read(site: &Site) -> Result<History, Failure> {
        Ok(read_json(&site.private(FILE))?.unwrap_or_default())
    }

    fn save(&self, site: &Site) -> Result<(), Failure> {
        files::write(&site.private(FILE), &serde_json::to_vec_pretty(self)?, Readers::Owner)
    }

    pub(super) fn has_deployments(&self) -> bool {
        !self.ids.is_empty()
    }

    /// The certificates that other copies have issued, by their owner.
    pub(super) fn learned(&self) -> Result<BTreeMap<String, Vec<Serial>>, Failure> {
        let mut learned = BTreeMap::new();
        for (owner, serials) in &self.learned {
            let parsed: Option<Vec<Serial>> = serials.iter().map(|serial| Serial::from_hex(serial)).collect();
            let parsed = parsed.ok_or_else(|| Failure::new(format!("{PRIVATE}/{FILE} has a malformed serial number")));
            learned.insert(owner.clone(), parsed?);
        }
        Ok(learned)
    }
}

/// What this directory would store on a host, without an id, a time and an author.
fn own_stamp(site: &Site) -> Result<Stamp, Failure> {
    let revocations = Revocations::read(site)?;
    let mut stamp = Stamp::default();
    for (owner, serials) in certificates::all_issued(site)? {
        if owner != PRIVATE && serials.iter().all(|serial| revocations.contains(serial)) {
            stamp.revoked_hosts.insert(owner.clone());
        }
        stamp.issued.insert(owner, serials.iter().map(Serial::to_string).collect());
    }
    Ok(stamp)
}

/// The stamps of the hosts that have responded, by their names. A host may have none yet.
#[derive(Debug, Default)]
pub(super) struct Stamps(pub(super) BTreeMap<String, Option<Stamp>>);

impl Stamps {
    /// The stamps of this directory's cluster, with their hosts.
    /// A stamp is of this cluster if it has a certificate in common with this directory.
    fn of_own_cluster(&self, site: &Site) -> Result<Vec<(&str, &Stamp)>, Failure> {
        let own: BTreeSet<String> = own_stamp(site)?.issued.into_values().flatten().collect();
        let mut found = Vec::new();
        for (name, stamp) in &self.0 {
            let Some(stamp) = stamp else { continue };
            // All copies have the administrator's first certificate. `install` rejects the host of another cluster.
            if stamp.issued.values().flatten().any(|serial| own.contains(serial)) {
                found.push((name.as_str(), stamp));
            }
        }
        Ok(found)
    }

    /// The stamps of this cluster whose deployments this directory has missed, with their hosts.
    fn missed(&self, site: &Site) -> Result<Vec<(&str, &Stamp)>, Failure> {
        let history = History::read(site)?;
        let mut missed = self.of_own_cluster(site)?;
        missed.retain(|(_, stamp)| !history.ids.contains(&stamp.id));
        Ok(missed)
    }

    /// Whether storing this stamp keeps the other copies from deploying.
    /// It does if it starts a deployment whose id no host has yet.
    pub(super) fn is_new(&self, next: &Stamp) -> bool {
        !self.0.values().flatten().any(|stamp| stamp.id == next.id)
    }

    /// Fails if a host has a deployment that this directory has missed.
    pub(super) fn require_newest(&self, site: &Site) -> Result<(), Failure> {
        let missed = self.missed(site)?;
        let Some((name, stamp)) = missed.iter().max_by_key(|(_, stamp)| stamp.time) else { return Ok(()) };
        // `argument` is the directory's path, quoted for a shell.
        let directory = site.argument();
        Err(Failure::all([
            format!(
                "{directory} is not the newest copy: {name} has a deployment of {} from another one, so no host was \
                 changed",
                stamp.origin()
            ),
            format!(
                "repeat your change in the newest copy; if that is lost, copy the properties, the *.secret files and \
                 any public.pem from each host's /etc/vltava and /etc/vltava-connect into {directory}, and run `vltava \
                 setup deploy {directory} --overwrite-newer`"
            ),
        ]))
    }

    /// Fails if a missed deployment has revoked one of these hosts. That machine must not be sent any key.
    pub(super) fn require_none_revoked(&self, site: &Site, hosts: &[&Host]) -> Result<(), Failure> {
        for (_, stamp) in self.missed(site)? {
            if let Some(Host { name, .. }) = hosts.iter().find(|host| stamp.revoked_hosts.contains(&host.name)) {
                return Err(Failure::new(format!(
                    "another copy has revoked {name}, so no host was changed; move its directory out of {}, or, if it \
                     is a new machine, add --replace {name}",
                    site.argument()
                )));
            }
        }
        Ok(())
    }

    /// Records the certificates that other copies have issued.
    pub(super) fn learn_certificates(&self, site: &Site) -> Result<(), Failure> {
        let mut known: BTreeSet<String> = own_stamp(site)?.issued.into_values().flatten().collect();
        let count = known.len();
        let mut history = History::read(site)?;
        for (name, stamp) in self.of_own_cluster(site)? {
            for (owner, serials) in &stamp.issued {
                // The names and the serial numbers come from a host, so they are validated before they are saved.
                let is_owner = owner == PRIVATE || host::name(owner).is_ok();
                if !is_owner || serials.iter().any(|serial| Serial::from_hex(serial).is_none()) {
                    return Err(Failure::new(format!("{name} reports a malformed list of certificates")));
                }
                for serial in serials {
                    if known.insert(serial.clone()) {
                        history.learned.entry(owner.clone()).or_default().insert(serial.clone());
                    }
                }
            }
        }
        if known.len() > count { history.save(site) } else { Ok(()) }
    }

    /// Lists a new deployment in the directory, and returns the stamp that the caller must store on the hosts. Its new
    /// id makes all other copies outdated. `has_changes` is true if the deployment changes anything on a host.
    ///
    /// If nothing changes and all hosts have this copy's last deployment and its revoked hosts, no deployment is
    /// listed, so the other copies stay usable. The result is then `None`, or the present stamp with further
    /// certificates.
    pub(super) fn begin_deployment(&self, site: &Site, has_changes: bool) -> Result<Option<Stamp>, Failure> {
        self.learn_certificates(site)?;
        let mut history = History::read(site)?;
        let own = own_stamp(site)?;
        let is_current =
            |stamp: &Stamp| history.ids.last() == Some(&stamp.id) && stamp.revoked_hosts == own.revoked_hosts;
        if !has_changes && self.0.values().all(|stamp| stamp.as_ref().is_some_and(is_current)) {
            // The caller stores one stamp on all hosts, so one host that lacks certificates is enough. The id stays.
            let incomplete = self.0.values().flatten().find(|stamp| stamp.issued != own.issued);
            return Ok(incomplete.map(|stamp| Stamp { issued: own.issued, ..stamp.clone() }));
        }

        // The caller gets here with missed deployments only under `--overwrite-newer`. Listing their ids keeps a host
        // that still has one of them from blocking this copy later.
        let overwritten: BTreeSet<&String> = self.missed(site)?.into_iter().map(|(_, stamp)| &stamp.id).collect();
        history.ids.extend(overwritten.into_iter().cloned());
        let id = format!("{:032x}", u128::from_be_bytes(Random::system().next_16()));
        history.ids.push(id.clone());
        // The oldest ids are dropped.
        history.ids.drain(..history.ids.len().saturating_sub(MAX_IDS));
        history.save(site)?;
        Ok(Some(Stamp { id, time: Clock::system().now_ms() / 1000, author: author(), ..own }))
    }
}
