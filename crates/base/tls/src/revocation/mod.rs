//! Certificate revocation lists (RFC 5280, section 5), from `vltava.ssl.crl.location`.
//!
//! A list applies to the whole process: while a [`RevocationFile`] exists, every verifier of this crate rejects the
//! certificates in it. A list affects only what its CA has signed, so sharing it harms no listener or client, and none
//! can be forgotten.
//!
//! | topic | file |
//! |---|---|
//! | parsing a list, and which lists are unusable | `list.rs` |
//! | whether a chain is revoked | `verdict.rs` |
//! | closing open connections | `connections.rs` |

mod connections;
mod list;
mod signed;
mod verdict;

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};

pub use self::connections::{PeerWatch, close_when_revoked};
use self::list::List;
use self::verdict::Judge;
use crate::reload::{FileSystem, InUse, Watched};
use crate::store::shown_location;
use crate::{Roots, day};

/// The key that names the file.
pub const CRL_LOCATION: &str = "vltava.ssl.crl.location";

/// The files in force. An `InUse` holds weak references, so an entry ends with its last `Arc`.
static FILES: InUse<ListFile> = InUse::new();
/// The trust stores of all verifiers. They have the CAs that sign the lists.
static TRUST_STORES: InUse<Roots> = InUse::new();

struct ListFile {
    location: String,
    lists: Watched<Vec<List>>,
}

/// A PEM file with revocation lists. The process enforces and reloads it for as long as a clone exists.
#[derive(Clone)]
pub struct RevocationFile {
    _file: Arc<ListFile>,
    _trusted: Arc<Roots>,
}

impl RevocationFile {
    /// Reads the file. The signatures of its lists are verified with `trusted`, and with the trust stores in use. The
    /// list of a CA that none of them has is accepted, because that CA may be an intermediate which only peers present.
    ///
    /// If the process already enforces this file and it has become unusable, the previous lists stay in force.
    pub fn open(system: &'static dyn FileSystem, location: &str, trusted: Roots) -> Result<RevocationFile, String> {
        // Register these CAs first, so that `all_trusted` includes them.
        let trusted = remember_trust_store(trusted);
        let failed = |location: &str, error: String| format!("{CRL_LOCATION}: {}: {error}", shown_location(location));

        if let Some(file) = FILES.all().into_iter().find(|file| file.location == location) {
            // A list may have been accepted unverified, from a CA that only this caller's `trusted` makes known.
            list::verify_signatures(&file.lists.current(), &all_trusted()).map_err(|error| failed(location, error))?;
            return Ok(RevocationFile { _file: file, _trusted: trusted });
        }

        // `Watched` runs this closure now, and again whenever the file changes.
        let path = location.to_owned();
        let lists = Watched::open("the certificate revocation lists", system, move |files| {
            let lists = files.read(&path).and_then(|text| list::parse_all(&text));
            let lists = lists.map_err(|error| failed(&path, error))?;
            list::verify_signatures(&lists, &all_trusted()).map_err(|error| failed(&path, error))?;
            Ok(lists)
        })?;
        let file = FILES.add(ListFile { location: location.to_owned(), lists });
        Ok(RevocationFile { _file: file, _trusted: trusted })
    }
}

impl fmt::Debug for RevocationFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RevocationFile")
    }
}

/// A file whose lists in force may lack recent revocations.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StaleList {
    /// The file.
    pub location: String,
    /// Why.
    pub cause: String,
}

/// The files of this process that cannot be reloaded, or that have a list past its `nextUpdate`. `now` is in seconds
/// since 1970.
pub fn stale_lists(now: i64) -> Vec<StaleList> {
    let stale = FILES.all().into_iter().filter_map(|file| {
        let unusable = file.lists.failure().map(|error| format!("{error}; the previous lists stay in force"));
        let cause = unusable.or_else(|| overdue(&file, now))?;
        Some(StaleList { location: file.location.clone(), cause })
    });
    stale.collect()
}

/// A message about the list with the earliest `nextUpdate`, if that is before `now`.
fn overdue(file: &ListFile, now: i64) -> Option<String> {
    let lists = file.lists.current();
    let (due, issuer) = lists.iter().filter_map(|list| Some((list.next_update?, &list.issuer_text))).min()?;
    let location = &file.location;
    (due < now).then(|| format!("the list of {issuer} in {location} expired on {}; it stays in force", day(due)))
}

/// Makes the CAs of a trust store known for as long as the result exists.
pub(crate) fn remember_trust_store(roots: Roots) -> Arc<Roots> {
    TRUST_STORES.add(roots)
}

/// The certificates of all trust stores in this process, without duplicates.
fn all_trusted() -> Roots {
    let mut all: Roots = TRUST_STORES.all().iter().flat_map(|roots| roots.iter().cloned()).collect();
    all.sort_by(|left, right| left[..].cmp(&right[..]));
    all.dedup();
    all
}

/// The lists of each file.
fn in_force() -> Vec<Arc<Vec<List>>> {
    FILES.all().iter().map(|file| file.lists.current()).collect()
}

pub(crate) fn is_enforced() -> bool {
    !FILES.all().is_empty()
}

/// Fails if a verified certificate is revoked, or a CA above it.
pub(crate) fn check(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &Roots,
) -> Result<(), Error> {
    let lists = in_force();
    if lists.is_empty() {
        return Ok(());
    }
    let chain: Vec<&[u8]> = std::iter::once(&leaf[..]).chain(intermediates.iter().map(|der| &der[..])).collect();
    match Judge::new(&lists, trusted).revoked(&chain) {
        Some(_) => Err(CertificateError::Revoked.into()),
        None => Ok(()),
    }
}

/// Reloads the files that have changed, and then closes the connections of revoked peers.
pub(crate) fn reload() {
    // A list may have arrived before the CA that has signed it, so a rejected file is tried again even if it is
    // unchanged.
    for file in FILES.all().iter() {
        file.lists.reload_or_retry();
    }
    connections::close_revoked();
}
