//! Handshakes between the settings that this crate makes: who is believed, and who is not.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, ServerConfig, ServerConnection};
use tls::{Choice, ClientAuth, ClientTls, Identity, Roots, ServerTls, client_config, server_config};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority");
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().expect("it fits")).expect("it fits"))
    }

    fn roots(&self) -> Roots {
        vec![self.0.der().clone()]
    }

    fn issue(&self, name: &str) -> Identity {
        self.issue_until(name, 4096)
    }

    /// A certificate that ends with the first day of a year.
    fn issue_until(&self, name: &str, year: i32) -> Identity {
        let key = KeyPair::generate().expect("it fits");
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("it fits");
        params.not_after = date_time_ymd(year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &self.0).expect("it fits");
        Identity { chain: vec![certificate.der().clone()], key: key.serialize_der().try_into().expect("it fits") }
    }
}

/// A certificate that nobody signed but itself, and that is no authority.
fn self_signed(name: &str) -> Identity {
    let key = KeyPair::generate().expect("it fits");
    let certificate =
        CertificateParams::new(vec![name.to_owned()]).expect("it fits").self_signed(&key).expect("it fits");
    Identity { chain: vec![certificate.der().clone()], key: key.serialize_der().try_into().expect("it fits") }
}

fn server(identity: Identity, roots: Roots, client_auth: ClientAuth) -> ServerTls {
    ServerTls { identity, roots, client_auth, choice: Choice::all() }
}

fn client(identity: Option<Identity>, roots: Roots, checks_name: bool) -> ClientTls {
    ClientTls { identity, roots, checks_name, choice: Choice::all() }
}

/// Whether both sides are content; and the client's certificate as the server saw it.
fn shake_hands(server: ServerTls, client: ClientTls, name: &'static str) -> Result<Option<Vec<u8>>, rustls::Error> {
    let (server, client) = (server_config(server).expect("it fits"), client_config(client).expect("it fits"));
    let server = connected(&server, &client, name)?;
    Ok(server.peer_certificates().map(|chain| chain[0].as_ref().to_vec()))
}

/// The server's side of a connection, if both are content.
fn connected(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    name: &'static str,
) -> Result<ServerConnection, rustls::Error> {
    let mut server = ServerConnection::new(server.clone()).expect("it fits");
    let name = ServerName::try_from(name).expect("it fits");
    let mut client = ClientConnection::new(client.clone(), name).expect("it fits");
    while server.is_handshaking() || client.is_handshaking() || client.wants_write() {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).expect("it fits");
        }
        let mut from_client = bytes.as_slice();
        while !from_client.is_empty() {
            server.read_tls(&mut from_client).expect("it fits");
            server.process_new_packets()?;
        }
        let mut bytes = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut bytes).expect("it fits");
        }
        let mut from_server = bytes.as_slice();
        while !from_server.is_empty() {
            client.read_tls(&mut from_server).expect("it fits");
            client.process_new_packets()?;
        }
    }
    Ok(server)
}

#[test]
fn a_server_is_believed_by_its_authority_and_its_name() {
    let authority = Authority::new();
    let offer = || server(authority.issue("localhost"), Vec::new(), ClientAuth::None);
    assert_eq!(shake_hands(offer(), client(None, authority.roots(), true), "localhost"), Ok(None));
    assert!(shake_hands(offer(), client(None, Authority::new().roots(), true), "localhost").is_err());
    assert!(shake_hands(offer(), client(None, authority.roots(), true), "example.org").is_err());
    assert_eq!(shake_hands(offer(), client(None, authority.roots(), false), "example.org"), Ok(None));
}

#[test]
fn clients_show_certificates_as_they_are_asked() {
    let authority = Authority::new();
    let offer = |auth| server(authority.issue("localhost"), authority.roots(), auth);
    let with = || client(Some(authority.issue("alice")), authority.roots(), true);
    let without = || client(None, authority.roots(), true);
    let stranger = || client(Some(Authority::new().issue("alice")), authority.roots(), true);
    let seen = shake_hands(offer(ClientAuth::Required), with(), "localhost").expect("it fits").expect("it fits");
    assert!(tls::subject(&seen).expect("it fits").contains("CN=alice"));
    assert!(shake_hands(offer(ClientAuth::Required), without(), "localhost").is_err());
    assert_eq!(shake_hands(offer(ClientAuth::Requested), without(), "localhost"), Ok(None));
    assert!(shake_hands(offer(ClientAuth::Requested), stranger(), "localhost").is_err());
    assert_eq!(shake_hands(offer(ClientAuth::None), with(), "localhost"), Ok(None));
}

#[test]
fn a_certificate_in_the_trust_store_is_believed_without_an_authority() {
    let (broker, alice) = (self_signed("localhost"), self_signed("alice"));
    let (trusts_broker, trusts_alice) = (vec![broker.chain[0].clone()], vec![alice.chain[0].clone()]);
    let offer = server(broker, trusts_alice.clone(), ClientAuth::Required);
    assert!(
        shake_hands(offer, client(Some(alice), trusts_broker.clone(), true), "localhost").expect("it fits").is_some()
    );
    // Another one of the same name is not.
    let offer = server(self_signed("localhost"), trusts_alice, ClientAuth::None);
    assert!(shake_hands(offer, client(None, trusts_broker, true), "localhost").is_err());
}

#[test]
fn nobody_believes_a_certificate_that_has_expired() {
    let authority = Authority::new();
    let refused = |server, client| tls::reason(&shake_hands(server, client, "localhost").expect_err("it has expired"));
    let old = authority.issue_until("localhost", 2020);
    let itself = old.chain.clone();
    let offer = server(old, Vec::new(), ClientAuth::None);
    assert_eq!(refused(offer, client(None, authority.roots(), true)), "the certificate expired on 2020-01-01");
    let alice = authority.issue_until("alice", 2021);
    let offer = server(authority.issue("localhost"), authority.roots(), ClientAuth::Required);
    let asks = client(Some(alice), authority.roots(), true);
    assert_eq!(refused(offer, asks), "the certificate expired on 2021-01-01");
    // Nor does it help to stand in the trust store.
    let offer = server(authority.issue_until("localhost", 2020), Vec::new(), ClientAuth::None);
    assert!(shake_hands(offer, client(None, itself, false), "localhost").is_err());
}

/// A resumed session would let somebody in whose certificate has expired since he showed it.
#[test]
fn certificates_are_shown_anew_for_each_connection() {
    let authority = Authority::new();
    let second = |protocol: &str, auth: ClientAuth| {
        let choice = || Choice::read(&[protocol.to_owned()], &[]).expect("it fits");
        let offer = server(authority.issue("localhost"), authority.roots(), auth);
        let offer = server_config(ServerTls { choice: choice(), ..offer }).expect("it fits");
        let asks = client(Some(authority.issue("alice")), authority.roots(), true);
        let asks = client_config(ClientTls { choice: choice(), ..asks }).expect("it fits");
        connected(&offer, &asks, "localhost").expect("it is good");
        connected(&offer, &asks, "localhost").expect("it is good").handshake_kind()
    };
    for protocol in ["TLSv1.3", "TLSv1.2"] {
        assert_eq!(second(protocol, ClientAuth::None), Some(HandshakeKind::Resumed), "{protocol}");
        assert_eq!(second(protocol, ClientAuth::Requested), Some(HandshakeKind::Full), "{protocol}");
        assert_eq!(second(protocol, ClientAuth::Required), Some(HandshakeKind::Full), "{protocol}");
    }
}

#[test]
fn protocols_that_do_not_meet_do_not_talk() {
    let authority = Authority::new();
    let only = |name: &str| Choice::read(&[name.to_owned()], &[]).expect("it fits");
    let offer =
        ServerTls { choice: only("TLSv1.3"), ..server(authority.issue("localhost"), Vec::new(), ClientAuth::None) };
    let asks = ClientTls { choice: only("TLSv1.2"), ..client(None, authority.roots(), true) };
    assert!(shake_hands(offer, asks, "localhost").is_err());
    let offer =
        ServerTls { choice: only("TLSv1.2"), ..server(authority.issue("localhost"), Vec::new(), ClientAuth::None) };
    let asks = ClientTls { choice: only("TLSv1.2"), ..client(None, authority.roots(), true) };
    assert!(shake_hands(offer, asks, "localhost").is_ok());
}

#[test]
fn key_and_certificate_must_belong_together() {
    let (one, two) = (self_signed("a"), self_signed("b"));
    let mixed = Identity { chain: one.chain, key: two.key };
    assert!(server_config(server(mixed, Vec::new(), ClientAuth::None)).is_err());
    assert!(server_config(server(self_signed("a"), Vec::new(), ClientAuth::Required)).is_err());
}

#[test]
fn a_server_may_show_a_certificate_of_version_1() {
    let (key, chain) = (include_bytes!("data/protected-key.pem"), include_bytes!("data/version-1.pem"));
    let own = || tls::store::identity_of_pem(key, chain, Some("secret")).unwrap();
    server_config(server(own(), Vec::new(), ClientAuth::None)).unwrap();
    let mixed = Identity { key: self_signed("other").key, ..own() };
    assert!(server_config(server(mixed, Vec::new(), ClientAuth::None)).is_err());
}

/// Certificates of `data/version-1/make`.
mod version_1 {
    use rustls::CertificateError::{BadSignature, ExpiredContext, NotValidForName, UnknownIssuer};
    use rustls::Error::InvalidCertificate;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};

    use super::*;

    macro_rules! file {
        ($name:literal) => {
            include_bytes!(concat!("data/version-1/", $name, ".pem"))
        };
    }

    fn identity(file: &[u8]) -> Identity {
        tls::store::identity_of_pem(file, file, None).expect("it fits")
    }

    fn roots(file: &[u8]) -> Roots {
        tls::store::roots_of_pem(file).expect("it fits")
    }

    /// What a server says in both protocols that trusts these, to a client that shows this chain and signs with this key.
    fn verdict(trusted: Roots, Identity { chain, key }: Identity) -> Result<(), rustls::Error> {
        let authority = Authority::new();
        let mut asks = Arc::unwrap_or_clone(client_config(client(None, authority.roots(), true)).expect("it fits"));
        let key = asks.crypto_provider().key_provider.load_private_key(key).expect("it fits");
        asks.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
        let asks = Arc::new(asks);
        let [new, old] = ["TLSv1.3", "TLSv1.2"].map(|protocol| {
            let choice = Choice::read(&[protocol.to_owned()], &[]).expect("it fits");
            let offer =
                ServerTls { choice, ..server(authority.issue("localhost"), trusted.clone(), ClientAuth::Required) };
            connected(&server_config(offer).expect("it fits"), &asks, "localhost").map(drop)
        });
        assert_eq!(new.is_ok(), old.is_ok(), "{new:?}, {old:?}");
        new.and(old)
    }

    #[test]
    fn a_client_is_believed_by_its_authority_or_by_itself() {
        assert_eq!(verdict(roots(file!("authority")), identity(file!("rsa"))), Ok(()));
        assert_eq!(verdict(roots(file!("authority")), identity(file!("ec"))), Ok(()));
        assert_eq!(verdict(roots(file!("ec")), identity(file!("ec"))), Ok(()));
        // An authority that has got a new key stands there twice.
        let both = [roots(file!("namesake")), roots(file!("authority"))].concat();
        assert_eq!(verdict(both, identity(file!("ec"))), Ok(()));
    }

    #[test]
    fn the_signer_must_be_an_authority_for_every_name() {
        // All but the first have the authority's name and key.
        for signer in [&file!("namesake")[..], file!("no-authority"), file!("no-signer"), file!("constrained")] {
            assert_eq!(verdict(roots(signer), identity(file!("ec"))), Err(InvalidCertificate(UnknownIssuer)));
        }
    }

    #[test]
    fn no_bit_of_a_certificate_can_be_changed() {
        let (trusted, whole) = (roots(file!("authority")), identity(file!("ec")).chain[0].to_vec());
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1 << (at % 8);
            let shown = Identity { chain: vec![changed.into()], ..identity(file!("ec")) };
            assert!(verdict(trusted.clone(), shown).is_err(), "byte {at}");
        }
    }

    #[test]
    fn it_is_of_no_use_without_its_key_or_after_its_end() {
        let stolen = || Identity { key: self_signed("thief").key, ..identity(file!("ec")) };
        assert_eq!(verdict(roots(file!("authority")), stolen()), Err(InvalidCertificate(BadSignature)));
        assert!(verdict(roots(file!("expired")), identity(file!("expired"))).is_err());
        let late = verdict(roots(file!("authority")), identity(file!("expired")));
        assert!(matches!(late, Err(InvalidCertificate(ExpiredContext { .. }))), "{late:?}");
    }

    #[test]
    fn a_server_is_believed_under_its_common_name() {
        let offer = || server(identity(file!("rsa")), roots(file!("authority")), ClientAuth::Required);
        let asks = |trusted, checks_name| client(Some(identity(file!("ec"))), roots(trusted), checks_name);
        assert!(shake_hands(offer(), asks(file!("authority"), false), "localhost").is_ok());
        assert!(shake_hands(offer(), asks(file!("authority"), true), "Alice").is_ok());
        let named = shake_hands(offer(), asks(file!("authority"), true), "localhost");
        assert_eq!(named, Err(InvalidCertificate(NotValidForName)));
        let unknown = shake_hands(offer(), asks(file!("namesake"), false), "alice");
        assert_eq!(unknown, Err(InvalidCertificate(UnknownIssuer)));
    }
}

#[test]
fn who_is_trusted_without_being_an_authority_vouches_for_nobody() {
    let params = CertificateParams::new(vec!["alice".to_owned()]).expect("it fits");
    let key = KeyPair::generate().expect("it fits");
    let alice = Authority(CertifiedIssuer::self_signed(params, key).expect("it fits"));
    let authority = Authority::new();
    let offer = server(authority.issue("localhost"), alice.roots(), ClientAuth::Required);
    assert!(shake_hands(offer, client(Some(alice.issue("admin")), authority.roots(), true), "localhost").is_err());
    let offer = server(alice.issue("localhost"), Vec::new(), ClientAuth::None);
    assert!(shake_hands(offer, client(None, alice.roots(), true), "localhost").is_err());
}

#[test]
fn a_slip_of_the_pen_does_not_end_the_check_of_names() {
    let authority = Authority::new();
    let offer = server_config(server(authority.issue("localhost"), Vec::new(), ClientAuth::None)).expect("it fits");
    for (algorithm, passes) in [("https", false), ("htps", false), ("LDAPS", false), ("", true), ("none", true)] {
        let keys = tls::ClientKeys {
            value: |key: &str| (key == "ssl.endpoint.identification.algorithm").then_some(algorithm),
            read: |_: &str| Err::<Vec<u8>, _>(String::new()),
        };
        let asks = keys.client_config(Choice::all(), || Some(authority.roots())).expect("it fits");
        assert_eq!(connected(&offer, &asks, "example.org").is_ok(), passes, "{algorithm}");
    }
}
