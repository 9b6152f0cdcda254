//! Revocation lists: generated hierarchies of CAs, on which OpenSSL decides, and the lists that are unusable.
#![allow(clippy::disallowed_methods, reason = "the tests replace real files")]

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rcgen::{BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer, KeyPair};
use rcgen::{KeyIdMethod, RevokedCertParams, date_time_ymd};
use runtime::Random;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use tempfile::TempDir;
use tls::{Choice, ClientAuth, ClientTls, Identity, RevocationFile, Roots, ServerTls, client_config, server_config};

use crate::handshake::connected;
use crate::reload::Manual;

const REVOKED: Result<(), Error> = Err(Error::InvalidCertificate(CertificateError::Revoked));
/// In seconds since 1970.
const YEAR_2030: i64 = 1_893_456_000;

/// A certificate with its key. Lists apply to the whole process, so each test has its own names.
struct Holder {
    certificate: rcgen::Certificate,
    signer: Issuer<'static, KeyPair>,
    serial: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Ca,
    Leaf,
    LeafWithoutKeyId,
}

impl Holder {
    fn new(name: &str, serial: u64, kind: Kind, issuer: Option<&Holder>) -> Holder {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        params.use_authority_key_identifier_extension = kind != Kind::LeafWithoutKeyId;
        if kind == Kind::Ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let key = KeyPair::generate().expect("a key");
        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, &issuer.signer),
            None => params.self_signed(&key),
        };
        Holder { certificate: certificate.expect("a certificate"), signer: Issuer::new(params, key), serial }
    }

    fn der(&self) -> CertificateDer<'static> {
        self.certificate.der().clone()
    }

    /// A list in PEM that expires at the start of `year`.
    fn list_until(&self, serials: &[u64], year: i32) -> String {
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(year, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.signer).and_then(|list| list.pem()).expect("a list")
    }

    fn list(&self, serials: &[u64]) -> String {
        self.list_until(serials, 4000)
    }
}

/// The first holder's key, with the certificates of all.
fn identity(chain: &[&Holder]) -> Identity {
    let key = chain[0].signer.key().serialize_der().try_into().expect("a key");
    Identity { chain: chain.iter().map(|holder| holder.der()).collect(), key }
}

/// The outcome of a handshake with this peer, which must be the same whether it is the client or the server.
fn verdict(chain: &[&Holder], trusted: &Roots) -> Result<(), Error> {
    let other = Holder::new("other", 1, Kind::Leaf, None);
    let run = |serving: &[&Holder], server_roots: Roots, calling: &[&Holder], client_roots: Roots| {
        let client_auth = ClientAuth::Required;
        let server = ServerTls { identity: identity(serving), roots: server_roots, client_auth, choice: Choice::all() };
        let client = ClientTls {
            identity: Some(identity(calling)),
            roots: client_roots,
            checks_name: true,
            choice: Choice::all(),
        };
        let server = server_config(server).expect("the settings fit");
        connected(&server, &client_config(client).expect("the settings fit"), "localhost").map(drop)
    };
    let as_client = run(&[&other], trusted.clone(), chain, vec![other.der()]);
    let as_server = run(chain, vec![other.der()], &[&other], trusted.clone());
    assert_eq!(as_client, as_server);
    as_client
}

struct Folder(TempDir);

impl Folder {
    fn new() -> Folder {
        Folder(tempfile::tempdir().expect("a directory"))
    }

    /// Returns the file's path.
    fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.path().join(name).display().to_string();
        std::fs::write(&path, text).expect("the file can be written");
        path
    }

    fn open(&self, lists: &str, trusted: &Roots) -> Result<RevocationFile, String> {
        RevocationFile::open(&Manual, &self.write("crl.pem", lists), trusted.clone())
    }

    fn replace(&self, lists: &str) {
        self.write("crl.pem", lists);
        tls::reload_now();
    }

    fn stale_cause(&self) -> Option<String> {
        let directory = self.0.path().display().to_string();
        tls::stale_lists(YEAR_2030)
            .into_iter()
            .find(|list| list.location.starts_with(&directory))
            .map(|list| list.cause)
    }

    /// Runs OpenSSL in this folder, and returns whether it succeeded, and its errors.
    fn openssl(&self, arguments: &str) -> (bool, String) {
        let output = Command::new("openssl").args(arguments.split(' ')).current_dir(self.0.path()).output();
        let output = output.expect("OpenSSL runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn lacks_openssl() -> bool {
    let is_missing = Command::new("openssl").arg("version").output().is_err();
    if is_missing {
        testkit::skipped("openssl is not installed");
    }
    is_missing
}

/// An open connection with a peer.
struct Open {
    is_closed: Arc<AtomicBool>,
    _watch: tls::PeerWatch,
}

impl Open {
    fn with(chain: &[&Holder]) -> Open {
        let is_closed = Arc::new(AtomicBool::new(false));
        let flag = is_closed.clone();
        let chain = identity(chain).chain;
        let watch = tls::close_when_revoked(Some(&chain), &"peer", move || flag.store(true, Ordering::SeqCst));
        Open { is_closed, _watch: watch.expect("the process has a list") }
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}

/// Two roots, up to three CAs below them, and four leaves.
struct Hierarchy {
    /// Each holder, and the index of its issuer. A root is its own issuer.
    holders: Vec<(Holder, usize)>,
    ca_count: usize,
}

impl Hierarchy {
    const ROOTS: usize = 2;

    fn generate(seed: u64, random: &Random) -> Hierarchy {
        let below = |limit: usize| random.next_u64() as usize % limit;
        let ca_count = Hierarchy::ROOTS + below(4);
        let has_namesakes = below(3) == 0;

        let mut holders: Vec<(Holder, usize)> = Vec::new();
        for index in 0..ca_count + 4 {
            let is_root = index < Hierarchy::ROOTS;
            let issuer = if is_root { index } else { below(index.min(ca_count)) };
            // Each CA counts from the same number, so serial numbers repeat. From 128 on, DER adds a zero byte.
            let serial = 126 + holders.iter().filter(|(_, known)| *known == issuer).count() as u64;
            let name = format!("seed {seed}, {}", if is_root && has_namesakes { 0 } else { index });
            let kind = match index < ca_count {
                true => Kind::Ca,
                // OpenSSL needs key ids to choose among namesakes.
                false if has_namesakes || below(2) == 0 => Kind::Leaf,
                false => Kind::LeafWithoutKeyId,
            };
            let holder = Holder::new(&name, serial, kind, holders.get(issuer).map(|(holder, _)| holder));
            holders.push((holder, issuer));
        }
        Hierarchy { holders, ca_count }
    }

    /// The indexes from a holder up to its root, without the root.
    fn path(&self, mut index: usize) -> Vec<usize> {
        let mut path = Vec::new();
        while index >= Hierarchy::ROOTS {
            path.push(index);
            index = self.holders[index].1;
        }
        path
    }

    fn all(&self, indexes: &[usize]) -> Vec<&Holder> {
        indexes.iter().map(|index| &self.holders[*index].0).collect()
    }
}

fn pem_of(holders: &[&Holder]) -> String {
    holders.iter().map(|holder| holder.certificate.pem()).collect()
}

#[test]
fn handshakes_and_open_connections_agree_with_openssl() {
    if lacks_openssl() {
        return;
    }
    let mut revoked_count = 0;
    let mut accepted_count = 0;
    for seed in types::test_size::seeds(0..160) {
        let random = Random::seeded(seed);
        let one_in = |count: u64| random.next_u64().is_multiple_of(count);
        let hierarchy = Hierarchy::generate(seed, &random);
        let in_trust_store: Vec<usize> =
            (0..hierarchy.ca_count).filter(|index| *index < Hierarchy::ROOTS || one_in(3)).collect();
        let trusted: Roots = hierarchy.all(&in_trust_store).iter().map(|holder| holder.der()).collect();

        // A CA without a list has revoked nothing. OpenSSL needs an empty list to say that.
        let unrelated = Holder::new(&format!("seed {seed}, unrelated"), 1, Kind::Ca, None).list(&[126, 127, 128, 129]);
        let mut lists = unrelated.clone();
        let mut empty_lists = String::new();
        for (index, (ca, _)) in hierarchy.holders[..hierarchy.ca_count].iter().enumerate() {
            if one_in(4) {
                empty_lists += &ca.list(&[]);
                continue;
            }
            let issued = hierarchy.holders.iter().filter(|(_, issuer)| *issuer == index);
            let serials: Vec<u64> = issued.map(|(holder, _)| holder.serial).filter(|_| one_in(4)).collect();
            lists += &ca.list_until(&serials, if one_in(4) { 2021 } else { 4000 });
        }

        let folder = Folder::new();
        let _file = folder.open(&unrelated, &trusted).unwrap();
        let mut peers = Vec::new();
        for leaf in hierarchy.ca_count..hierarchy.holders.len() {
            let mut path = hierarchy.path(leaf);
            // A peer need not present what the trust store has.
            path.retain(|index| !in_trust_store.contains(index) || one_in(2));
            let chain = hierarchy.all(&path);
            assert_eq!(verdict(&chain, &trusted), Ok(()), "seed {seed}, leaf {leaf}");
            peers.push((leaf, Open::with(&chain), chain));
        }
        tls::reload_now();
        folder.replace(&lists);

        folder.write("trust.pem", &pem_of(&hierarchy.all(&in_trust_store)));
        folder.write("all-lists.pem", &(lists + &empty_lists));
        // OpenSSL would not continue from a trusted CA to a presented one, so it gets all of them.
        let all_cas: Vec<usize> = (0..hierarchy.ca_count).collect();
        folder.write("cas.pem", &pem_of(&hierarchy.all(&all_cas)));
        for (leaf, open, chain) in peers {
            folder.write("leaf.pem", &pem_of(&chain[..1]));
            // An expired list stays in force.
            let (is_accepted, errors) =
                folder.openssl("verify -crl_check_all -no_check_time -CAfile cas.pem -CRLfile all-lists.pem leaf.pem");
            assert!(is_accepted || errors.contains("certificate revoked"), "seed {seed}, leaf {leaf}: {errors}");

            let expected = if is_accepted { Ok(()) } else { REVOKED };
            assert_eq!(verdict(&chain, &trusted), expected, "seed {seed}, leaf {leaf}");
            assert_eq!(open.is_closed(), !is_accepted, "seed {seed}, leaf {leaf}");
            accepted_count += usize::from(is_accepted);
            revoked_count += usize::from(!is_accepted);
        }
    }
    assert!(revoked_count >= 10 && accepted_count >= 10, "{revoked_count} revoked, {accepted_count} accepted");
}

/// Changes one character of the Base64, `distance` characters before its end.
fn corrupted(list: &str, distance: usize) -> String {
    let mut positions = list[..list.find("-----END").expect("a block")].rmatch_indices(char::is_alphanumeric);
    let (position, old) = positions.nth(distance).expect("the list is long enough");
    format!("{}{}{}", &list[..position], if old == "A" { "B" } else { "A" }, &list[position + 1..])
}

#[test]
fn unusable_list_stops_a_start_and_changes_nothing_at_a_reload() {
    let ca = Holder::new("unusable", 1, Kind::Ca, None);
    let stolen = Holder::new("stolen", 2, Kind::Leaf, Some(&ca));
    let other = Holder::new("kept", 3, Kind::Leaf, Some(&ca));
    let trusted = vec![ca.der()];
    let running = Folder::new();
    let _file = running.open(&ca.list(&[2]), &trusted).unwrap();

    let next = ca.list(&[3]);
    for (text, cause) in [
        (String::new(), "no PEM block"),
        (ca.certificate.pem(), "no PEM block"),
        (next.clone() + &next[..100], "cannot be read as PEM"),
        (ca.certificate.pem().replace("CERTIFICATE", "X509 CRL"), "cannot be read as a revocation list"),
        (corrupted(&next, 10), "is not signed by the trusted CA"),
    ] {
        let error = Folder::new().open(&text, &trusted).unwrap_err();
        assert!(error.starts_with("vltava.ssl.crl.location: ") && error.contains(cause), "{error}");

        running.replace(&text);
        assert_eq!([verdict(&[&stolen], &trusted), verdict(&[&other], &trusted)], [REVOKED, Ok(())], "{cause}");
        assert!(running.stale_cause().is_some_and(|stale| stale.contains(cause)), "{cause}");
    }
    assert!(RevocationFile::open(&Manual, &(running.write("crl.pem", "") + ".missing"), Roots::new()).is_err());

    running.replace(&next);
    assert_eq!([verdict(&[&stolen], &trusted), verdict(&[&other], &trusted)], [Ok(()), REVOKED]);
    assert_eq!(running.stale_cause(), None);
}

#[test]
fn expired_list_is_enforced_and_reported() {
    let ca = Holder::new("expired", 1, Kind::Ca, None);
    let trusted = vec![ca.der()];
    let folder = Folder::new();
    let _file = folder.open(&ca.list_until(&[2], 2021), &trusted).unwrap();
    assert_eq!(verdict(&[&Holder::new("stolen", 2, Kind::Leaf, Some(&ca))], &trusted), REVOKED);
    assert!(folder.stale_cause().unwrap().contains("expired on 2021-01-01"));
}

#[test]
fn list_of_an_old_ca_spares_a_new_one_with_the_same_name() {
    let old = Holder::new("namesake", 1, Kind::Ca, None);
    let new = Holder::new("namesake", 1, Kind::Ca, None);
    let trusted = vec![old.der(), new.der()];
    let folder = Folder::new();
    let _file = folder.open(&old.list(&[2]), &trusted).unwrap();
    let of = |ca: &Holder| verdict(&[&Holder::new("node", 2, Kind::LeafWithoutKeyId, Some(ca))], &trusted);
    assert_eq!([of(&old), of(&new)], [REVOKED, Ok(())]);
}

#[test]
fn certificate_in_the_trust_store_can_be_revoked() {
    let ca = Holder::new("pinned", 1, Kind::Ca, None);
    let leaf = Holder::new("node", 2, Kind::LeafWithoutKeyId, Some(&ca));
    let trusted = vec![leaf.der()];
    assert_eq!(verdict(&[&leaf], &trusted), Ok(()));
    let folder = Folder::new();
    let _file = folder.open(&ca.list(&[2]), &trusted).unwrap();
    assert_eq!(verdict(&[&leaf], &trusted), REVOKED);
}

#[test]
fn connection_is_closed_if_its_handshake_preceded_the_revocation_that_its_registration_follows() {
    let ca = Holder::new("race", 1, Kind::Ca, None);
    let folder = Folder::new();
    let _file = folder.open(&ca.list(&[2]), &vec![ca.der()]).unwrap();
    tls::reload_now();
    let open = Open::with(&[&Holder::new("late", 2, Kind::Leaf, Some(&ca))]);
    tls::reload_now();
    assert!(open.is_closed());
}

#[test]
fn lists_that_openssl_writes_are_read_unless_they_are_deltas() {
    if lacks_openssl() {
        return;
    }
    let ca = Holder::new("openssl", 1, Kind::Ca, None);
    let stolen = Holder::new("stolen", 2, Kind::LeafWithoutKeyId, Some(&ca));
    let trusted = vec![ca.der()];
    let folder = Folder::new();
    folder.write("ca.pem", &(ca.signer.key().serialize_pem() + &ca.certificate.pem()));
    folder.write("index", "R\t491231000000Z\t200101000000Z\t02\tunknown\t/CN=stolen\n");
    folder.write(
        "ca.cnf",
        "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncertificate=ca.pem\nprivate_key=ca.pem\ndefault_crl_days=30\n\
         [delta]\n2.5.29.27=critical,ASN1:INTEGER:1\n\
         [part]\nissuingDistributionPoint=critical,@point\n[point]\nfullname=URI:http://ca.example/1.crl\n",
    );
    let open = |flags: &str| {
        let (has_succeeded, errors) = folder.openssl(&format!("ca -config ca.cnf -gencrl -out written.pem {flags}"));
        assert!(has_succeeded, "{errors}");
        Folder::new().open(&std::fs::read_to_string(folder.0.path().join("written.pem")).unwrap(), &trusted)
    };

    // Without extensions, the list has version 1.
    for flags in ["-md sha256", "-md sha384 -crlexts part"] {
        let _file = open(flags).unwrap();
        assert_eq!(verdict(&[&stolen], &trusted), REVOKED, "{flags}");
    }
    assert!(open("-md sha256 -crlexts delta").unwrap_err().contains("critical extension 2.5.29.27"));
    assert!(open("-md sha1").unwrap_err().contains("unsupported algorithm"));
}
