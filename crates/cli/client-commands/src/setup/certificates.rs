//! The cluster's CA: which certificates a host has, the record of all that were issued, and their revocation.
//!
//! The *site* is the cluster's directory on the workstation, and its folder `private` has the CA. A host's *parts* are
//! its node and its Connect worker. A certificate's *owner* is a host's name, or `private` for the administrator.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use issuer::{Authority, Purpose, Request, RevocationList, SECONDS_PER_DAY, Serial};
use runtime::Clock;
use terminal::exit::Failure;

use super::files::{self, Files, Readers};
use super::history::History;
use super::host::{Host, Part};
use super::install::check_key;
use super::site::{ADMIN_CERTIFICATE, CA, CA_KEY, CRL, PRIVATE, Site, TRUST};

/// Nodes accept this organization only in a certificate of the cluster's CA.
const ORGANIZATION: &str = "vltava-system";
const CERTIFICATE_DAYS: i64 = 365;
const CA_DAYS: i64 = 3650;
/// The folder in `private` with a copy of each issued certificate, without its key, by owner.
const ISSUED: &str = "issued";

/// The common name of a certificate, which is also the name of its file, and its purpose.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity(&'static str, Purpose);

pub(super) const ADMIN: Identity = Identity("admin", Purpose::Client);

impl Identity {
    /// The certificates that a part needs: its own, and one for each service that it can run.
    pub(super) fn of(part: Part) -> &'static [Identity] {
        match part {
            Part::Node => &[
                Identity("node", Purpose::ClientAndServer),
                Identity("registry", Purpose::ClientAndServer),
                Identity("tables", Purpose::ClientAndServer),
                Identity("proxy", Purpose::ClientAndServer),
                Identity("console", Purpose::Server),
            ],
            Part::Connect => &[Identity("connect", Purpose::ClientAndServer), Identity("connectors", Purpose::Client)],
        }
    }

    pub(super) fn file(self) -> String {
        format!("{}.pem", self.0)
    }
}

/// In seconds since 1970.
fn now() -> i64 {
    Clock::system().now_ms() / 1000
}

/// From yesterday, to allow for clock skew.
fn validity(days: i64) -> std::ops::Range<i64> {
    now() - SECONDS_PER_DAY..now() + days * SECONDS_PER_DAY
}

fn certificate_pem(der: &[u8]) -> String {
    let encoded = STANDARD.encode(der);
    let lines: Vec<_> = encoded.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

/// The serial number of the first certificate in a file, which may also contain a key.
/// `None` if the file does not exist.
pub(super) fn serial_in(file: &Path) -> Result<Option<Serial>, Failure> {
    let Some(content) = files::read_if_present(file)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&content);
    // Base64 has no dash, so the next one starts the END line.
    let encoded = text.split_once("-----BEGIN CERTIFICATE-----").and_then(|(_, rest)| rest.split('-').next());
    let der = encoded.and_then(|encoded| STANDARD.decode(String::from_iter(encoded.split_whitespace())).ok());
    let serial = der.and_then(|der| Serial::of(&der));
    serial.map(Some).ok_or_else(|| Failure::new(format!("{} has no certificate", file.display())))
}

/// The files of a new CA for the directory `private`.
pub(super) fn generate_ca(cluster_id: &str) -> Result<Files, Failure> {
    let (authority, own) = Authority::generate(&format!("Vltava CA {cluster_id}"), validity(CA_DAYS))?;
    ca_files(&authority, own.key_pem.into_bytes(), own.certificate_pem.into_bytes())
}

/// The same for a company's intermediate CA. `chain` has its certificate, and those up to the root.
pub(super) fn import_ca(chain: &Path, key: &Path) -> Result<Files, Failure> {
    let chain_pem = files::read(chain)?;
    let key_pem = files::read(key)?;
    let authority =
        Authority::load(&chain_pem, &key_pem).map_err(|error| Failure::new(error).about("--ca, --ca-key"))?;
    if !authority.can_sign_all() {
        let remedy = "it needs CA:TRUE, and the key usages keyCertSign and cRLSign";
        return Err(Failure::new(format!("{} cannot be the cluster's CA: {remedy}", chain.display())));
    }
    if !authority.has_root() {
        let remedy = "append the certificates up to the root, which applications need to verify the servers";
        return Err(Failure::new(format!("{} has no root certificate; {remedy}", chain.display())));
    }
    require_unexpired(&authority)?;

    // Only the certificates are copied. The file may also contain the key, and `trust.pem` goes to applications.
    let certificates = tls::store::roots_of_pem(&chain_pem)?;
    let trust: String = certificates.iter().map(|der| certificate_pem(der)).collect();
    ca_files(&authority, key_pem, trust.into_bytes())
}

/// The CA's files: its key, its certificate, `trust` with which servers are verified, and an empty revocation list.
fn ca_files(authority: &Authority, key: Vec<u8>, trust: Vec<u8>) -> Result<Files, Failure> {
    let earlier_list = None;
    let list = authority.revoke(earlier_list, &[], now())?;
    Ok(Files::from([
        (CA_KEY.to_owned(), key),
        // Without the root, so that the company's other certificates authenticate no client.
        (CA.to_owned(), certificate_pem(authority.certificate()).into_bytes()),
        (TRUST.to_owned(), trust),
        (CRL.to_owned(), format!("{}\n", list.pem()).into_bytes()),
    ]))
}

fn require_unexpired(authority: &Authority) -> Result<(), Failure> {
    if authority.expires() <= now() {
        let day = tls::day(authority.expires());
        return Err(Failure::new(format!("the CA expired on {day}; see docs/how-to/rotate-certificates.md")));
    }
    Ok(())
}

/// What the CA has revoked. It is read without the CA's key.
pub(super) struct Revocations(RevocationList);

impl Revocations {
    pub(super) fn read(site: &Site) -> Result<Revocations, Failure> {
        let path = site.private(CRL);
        match <[RevocationList; 1]>::try_from(lists_in(&path, &files::read_text(&path)?)?) {
            Ok([list]) => Ok(Revocations(list)),
            Err(_) => Err(Failure::new(format!("{} must have exactly one revocation list", path.display()))),
        }
    }

    pub(super) fn contains(&self, serial: &Serial) -> bool {
        self.0.contains(serial)
    }

    /// Whether a certificate in the host's directory is revoked.
    pub(super) fn has_host(&self, host: &Host) -> Result<bool, Failure> {
        Ok(current_serials(host)?.iter().any(|serial| self.0.contains(serial)))
    }

    /// Puts the list into each part's `crl.pem`. The lists of other CAs in those files stay.
    pub(super) fn distribute(&self, hosts: &[Host]) -> Result<(), Failure> {
        for host in hosts {
            for part in host.parts.keys() {
                self.copy_to(&host.path(*part, CRL))?;
            }
        }
        Ok(())
    }

    /// Replaces this CA's list in a file, or adds it. Fails if that would make a revoked certificate valid again.
    fn copy_to(&self, path: &Path) -> Result<(), Failure> {
        let text = if path.exists() { files::read_text(path)? } else { String::new() };
        let updated = match lists_in(path, &text)?.iter().find(|list| list.has_issuer_of(&self.0)) {
            Some(earlier) if self.0.undoes(earlier) => {
                return Err(Failure::new(format!(
                    "{} revokes certificates that {PRIVATE}/{CRL} lacks; copy its list to that file",
                    path.display()
                )));
            }
            Some(earlier) => text.replace(earlier.pem(), self.0.pem()),
            None => format!("{}\n{text}", self.0.pem()),
        };
        if updated != text {
            files::write(path, updated.as_bytes(), Readers::Owner)?;
        }
        Ok(())
    }
}

fn lists_in(path: &Path, text: &str) -> Result<Vec<RevocationList>, Failure> {
    RevocationList::parse_all(text).map_err(|error| Failure::new(error).about(path.display()))
}

/// The certificates in a host's directory, without `public.pem`.
/// That file is from a company's CA, so this CA cannot revoke it.
pub(super) fn current_serials(host: &Host) -> Result<Vec<Serial>, Failure> {
    let mut serials = Vec::new();
    for part in host.parts.keys() {
        for identity in Identity::of(*part) {
            serials.extend(serial_in(&host.path(*part, &identity.file()))?);
        }
    }
    Ok(serials)
}

/// All certificates that this directory has issued or has learned of, by their owner.
pub(super) fn all_issued(site: &Site) -> Result<BTreeMap<String, Vec<Serial>>, Failure> {
    // The learned ones were issued by other copies of the directory, and reported by the hosts.
    let mut issued = History::read(site)?.learned()?;
    for owner in files::names(&site.private(ISSUED))? {
        for serial in recorded(site, &owner)? {
            issued.entry(owner.clone()).or_default().push(serial);
        }
    }
    Ok(issued)
}

/// The certificates that this copy of the directory has issued to an owner.
fn recorded(site: &Site, owner: &str) -> Result<Vec<Serial>, Failure> {
    let records = site.private(ISSUED).join(owner);
    let mut serials = Vec::new();
    for name in files::names(&records)? {
        serials.extend(serial_in(&records.join(name))?);
    }
    Ok(serials)
}

/// The hosts that are not among `deployed`, but have a certificate that is not revoked.
pub(super) fn unrevoked_absent_hosts(site: &Site, deployed: &[Host]) -> Result<Vec<String>, Failure> {
    let revocations = Revocations::read(site)?;
    let mut issued = all_issued(site)?;
    issued.retain(|owner, _| owner != PRIVATE && !deployed.iter().any(|host| host.name == *owner));
    issued.retain(|_, serials| !serials.iter().all(|serial| revocations.contains(serial)));
    Ok(issued.into_keys().collect())
}

/// Every certificate except those in `admin.pem` and in the directories of these hosts.
pub(super) fn superseded(site: &Site, deployed: &[Host]) -> Result<Vec<Serial>, Failure> {
    let mut current = Vec::from_iter(serial_in(&site.private(ADMIN_CERTIFICATE))?);
    for host in deployed {
        current.extend(current_serials(host)?);
    }
    Ok(all_issued(site)?.into_values().flatten().filter(|serial| !current.contains(serial)).collect())
}

/// The CA of a site, with its key.
pub(super) struct Signer<'a> {
    site: &'a Site,
    authority: Authority,
}

impl<'a> Signer<'a> {
    pub(super) fn open(site: &'a Site) -> Result<Signer<'a>, Failure> {
        let authority = Authority::load(&files::read(&site.private(CA))?, &files::read(&site.private(CA_KEY))?)
            .map_err(|error| Failure::new(error).about(site.private(CA_KEY).display()))?;
        require_unexpired(&authority)?;
        Ok(Signer { site, authority })
    }

    /// The day on which the CA expires, if a new certificate would outlast it.
    pub(super) fn early_end(&self) -> Option<String> {
        let end = self.authority.expires();
        (end < validity(CERTIFICATE_DAYS).end).then(|| tls::day(end))
    }

    /// Warns if new certificates work for less than their year.
    pub(super) fn warn_of_early_end(&self) {
        if let Some(day) = self.early_end() {
            terminal::warn(&format!(
                "the CA expires on {day}, and its certificates end with it; replace it before that, as in \
                 docs/how-to/rotate-certificates.md#replace-the-ca"
            ));
        }
    }

    /// A new key with its certificate chain. `owner` is a host, or [`PRIVATE`] for the administrator.
    ///
    /// The certificate is recorded before its key can be written, so every key that exists can be revoked.
    pub(super) fn issue(&self, owner: &str, Identity(name, purpose): Identity) -> Result<Vec<u8>, Failure> {
        let issued = self.authority.issue(&Request {
            common_name: name,
            organization: Some(ORGANIZATION),
            // A server's certificate is valid for its owner's host name, and a client's certificate names no host.
            hosts: if purpose == Purpose::Client { Vec::new() } else { vec![owner.to_owned()] },
            purpose,
            validity: validity(CERTIFICATE_DAYS),
        })?;
        let chain = certificate_pem(self.authority.certificate());
        let pem = format!("{}{}{chain}", issued.key_pem, issued.certificate_pem).into_bytes();
        // If the CA is a company's intermediate CA, its name constraints may exclude the host. A client's certificate
        // names no host, so it is not checked.
        if purpose != Purpose::Client {
            // This makes a TLS handshake in memory that trusts only the CA, and so verifies the chain. `None` skips the
            // comparison with a host name.
            check_key(&pem, Some(chain.as_bytes()), None).map_err(|reason| {
                let remedy =
                    "use a host name that the CA's name constraints permit, or a new directory with another CA";
                Failure::new(format!("the CA cannot issue a valid certificate for {owner}: {reason}; {remedy}"))
            })?;
        }
        let serial = Serial::of(&issued.certificate_der).expect("the issuer has parsed its certificate");

        let records = self.site.private(ISSUED).join(owner);
        files::create_private_directory(&records)?;
        files::write(&records.join(format!("{name}-{serial}.pem")), issued.certificate_pem.as_bytes(), Readers::Owner)?;
        Ok(pem)
    }

    /// All certificates that were issued to an owner, also by other copies of the directory as far as that is known.
    pub(super) fn issued_to(&self, owner: &str) -> Result<Vec<Serial>, Failure> {
        let mut serials = recorded(self.site, owner)?;
        serials.extend(History::read(self.site)?.learned()?.remove(owner).into_iter().flatten());
        Ok(serials)
    }

    /// One of an owner's certificates, without a key, if all of them are revoked.
    /// `None` also if this copy of the directory has issued none to the owner.
    pub(super) fn revoked_certificate(&self, owner: &str) -> Result<Option<Vec<u8>>, Failure> {
        let Revocations(list) = Revocations::read(self.site)?;
        if !self.issued_to(owner)?.iter().all(|serial| list.contains(serial)) {
            return Ok(None);
        }
        Ok(files::read_all(&self.site.private(ISSUED).join(owner))?.into_values().next())
    }

    /// Replaces the key in a file, unless the operator has put a certificate of their own there. Returns whether
    /// it has replaced it.
    pub(super) fn renew(&self, owner: &str, identity: Identity, file: &Path) -> Result<bool, Failure> {
        let issued = self.issued_to(owner)?;
        if serial_in(file)?.is_some_and(|serial| !issued.contains(&serial)) {
            terminal::warn(&format!(
                "kept {}, because this directory has no record of its certificate; delete the file to get a new one",
                file.display()
            ));
            return Ok(false);
        }
        files::write(file, &self.issue(owner, identity)?, Readers::Owner)?;
        Ok(true)
    }

    /// Replaces all keys of a host. Returns whether it has replaced any.
    pub(super) fn renew_host(&self, host: &Host) -> Result<bool, Failure> {
        let mut has_renewed = false;
        for part in host.parts.keys() {
            for identity in Identity::of(*part) {
                has_renewed |= self.renew(&host.name, *identity, &host.path(*part, &identity.file()))?;
            }
        }
        Ok(has_renewed)
    }

    /// Adds certificates to the list, and copies it to the hosts' directories. Returns how many were not on it.
    pub(super) fn revoke(&self, serials: &[Serial]) -> Result<usize, Failure> {
        let Revocations(earlier) = Revocations::read(self.site)?;
        let mut added: Vec<Serial> = serials.iter().filter(|serial| !earlier.contains(serial)).cloned().collect();
        added.sort();
        added.dedup();
        if !added.is_empty() {
            let list = self.authority.revoke(Some(&earlier), &added, now())?;
            files::write(&self.site.private(CRL), format!("{}\n", list.pem()).as_bytes(), Readers::Owner)?;
        }
        // The list is distributed even if it has not changed, so that a repeated command completes an interrupted one.
        Revocations::read(self.site)?.distribute(&self.site.hosts()?)?;
        Ok(added.len())
    }
}

/// The hosts that are deployed, and those that are skipped because their certificates are revoked.
pub(super) fn active_and_revoked(site: &Site) -> Result<(Vec<Host>, Vec<Host>), Failure> {
    let revocations = Revocations::read(site)?;
    let mut active = Vec::new();
    let mut revoked = Vec::new();
    for host in site.hosts()? {
        if revocations.has_host(&host)? { revoked.push(host) } else { active.push(host) }
    }
    Ok((active, revoked))
}
