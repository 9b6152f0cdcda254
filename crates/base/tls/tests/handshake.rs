//! Handshakes between this crate's client and server configurations: which certificates are accepted and rejected.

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
        Authority(
            CertifiedIssuer::self_signed(params, KeyPair::generate().expect("valid test setup"))
                .expect("valid test setup"),
        )
    }

    fn roots(&self) -> Roots {
        vec![self.0.der().clone()]
    }

    fn issue(&self, name: &str) -> Identity {
        self.issue_until(name, 4096)
    }

    /// Issues a certificate that expires on January 1 of `year`.
    fn issue_until(&self, name: &str, year: i32) -> Identity {
        let key = KeyPair::generate().expect("valid test setup");
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("valid test setup");
        params.not_after = date_time_ymd(year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &self.0).expect("valid test setup");
        Identity {
            chain: vec![certificate.der().clone()],
            key: key.serialize_der().try_into().expect("valid test setup"),
        }
    }
}

/// A self-signed certificate that is not a CA.
fn self_signed(name: &str) -> Identity {
    let key = KeyPair::generate().expect("valid test setup");
    let certificate = CertificateParams::new(vec![name.to_owned()])
        .expect("valid test setup")
        .self_signed(&key)
        .expect("valid test setup");
    Identity { chain: vec![certificate.der().clone()], key: key.serialize_der().try_into().expect("valid test setup") }
}

fn server(identity: Identity, roots: Roots, client_auth: ClientAuth) -> ServerTls {
    ServerTls { identity, roots, client_auth, choice: Choice::all() }
}

fn client(identity: Option<Identity>, roots: Roots, checks_name: bool) -> ClientTls {
    ClientTls { identity, roots, checks_name, choice: Choice::all() }
}

/// Runs a handshake, and returns the client certificate that the server received.
fn run_handshake(server: ServerTls, client: ClientTls, name: &'static str) -> Result<Option<Vec<u8>>, rustls::Error> {
    let (server, client) =
        (server_config(server).expect("valid test setup"), client_config(client).expect("valid test setup"));
    let server = connected(&server, &client, name)?;
    Ok(server.peer_certificates().map(|chain| chain[0].as_ref().to_vec()))
}

/// Runs a handshake, and returns the server side of the connection.
pub(crate) fn connected(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    name: &'static str,
) -> Result<ServerConnection, rustls::Error> {
    let mut server = ServerConnection::new(server.clone()).expect("valid test setup");
    let name = ServerName::try_from(name).expect("valid test setup");
    let mut client = ClientConnection::new(client.clone(), name).expect("valid test setup");
    while server.is_handshaking() || client.is_handshaking() || client.wants_write() {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).expect("valid test setup");
        }
        let mut from_client = bytes.as_slice();
        while !from_client.is_empty() {
            server.read_tls(&mut from_client).expect("valid test setup");
            server.process_new_packets()?;
        }
        let mut bytes = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut bytes).expect("valid test setup");
        }
        let mut from_server = bytes.as_slice();
        while !from_server.is_empty() {
            client.read_tls(&mut from_server).expect("valid test setup");
            client.process_new_packets()?;
        }
    }
    Ok(server)
}

#[test]
fn server_is_verified_by_ca_and_host_name() {
    let authority = Authority::new();
    let offer = || server(authority.issue("localhost"), Vec::new(), ClientAuth::None);
    assert_eq!(run_handshake(offer(), client(None, authority.roots(), true), "localhost"), Ok(None));
    assert!(run_handshake(offer(), client(None, Authority::new().roots(), true), "localhost").is_err());
    assert!(run_handshake(offer(), client(None, authority.roots(), true), "example.org").is_err());
    assert_eq!(run_handshake(offer(), client(None, authority.roots(), false), "example.org"), Ok(None));
}

#[test]
fn client_certificates_follow_ssl_client_auth() {
    let authority = Authority::new();
    let offer = |auth| server(authority.issue("localhost"), authority.roots(), auth);
    let with = || client(Some(authority.issue("alice")), authority.roots(), true);
    let without = || client(None, authority.roots(), true);
    let untrusted = || client(Some(Authority::new().issue("alice")), authority.roots(), true);
    let seen = run_handshake(offer(ClientAuth::Required), with(), "localhost")
        .expect("valid test setup")
        .expect("valid test setup");
    assert!(tls::subject(&seen).expect("valid test setup").contains("CN=alice"));
    assert!(run_handshake(offer(ClientAuth::Required), without(), "localhost").is_err());
    assert_eq!(run_handshake(offer(ClientAuth::Requested), without(), "localhost"), Ok(None));
    assert!(run_handshake(offer(ClientAuth::Requested), untrusted(), "localhost").is_err());
    assert_eq!(run_handshake(offer(ClientAuth::None), with(), "localhost"), Ok(None));
}

#[test]
fn certificate_in_the_trust_store_needs_no_ca() {
    let (broker, alice) = (self_signed("localhost"), self_signed("alice"));
    let (trusts_broker, trusts_alice) = (vec![broker.chain[0].clone()], vec![alice.chain[0].clone()]);
    let offer = server(broker, trusts_alice.clone(), ClientAuth::Required);
    assert!(
        run_handshake(offer, client(Some(alice), trusts_broker.clone(), true), "localhost")
            .expect("valid test setup")
            .is_some()
    );
    // Another certificate with the same name is rejected.
    let offer = server(self_signed("localhost"), trusts_alice, ClientAuth::None);
    assert!(run_handshake(offer, client(None, trusts_broker, true), "localhost").is_err());
}

#[test]
fn expired_certificate_is_rejected() {
    let authority = Authority::new();
    let refused =
        |server, client| tls::reason(&run_handshake(server, client, "localhost").expect_err("it has expired"));
    let old = authority.issue_until("localhost", 2020);
    let itself = old.chain.clone();
    let offer = server(old, Vec::new(), ClientAuth::None);
    assert_eq!(refused(offer, client(None, authority.roots(), true)), "the certificate expired on 2020-01-01");
    let alice = authority.issue_until("alice", 2021);
    let offer = server(authority.issue("localhost"), authority.roots(), ClientAuth::Required);
    let asks = client(Some(alice), authority.roots(), true);
    assert_eq!(refused(offer, asks), "the certificate expired on 2021-01-01");
    // An expired certificate is rejected even if it is in the trust store.
    let offer = server(authority.issue_until("localhost", 2020), Vec::new(), ClientAuth::None);
    assert!(run_handshake(offer, client(None, itself, false), "localhost").is_err());
}

/// A resumed session would admit a client whose certificate has expired since the first handshake.
#[test]
fn client_authentication_disables_session_resumption() {
    let authority = Authority::new();
    let second = |protocol: &str, auth: ClientAuth| {
        let choice = || Choice::read(&[protocol.to_owned()], &[]).expect("valid test setup");
        let offer = server(authority.issue("localhost"), authority.roots(), auth);
        let offer = server_config(ServerTls { choice: choice(), ..offer }).expect("valid test setup");
        let asks = client(Some(authority.issue("alice")), authority.roots(), true);
        let asks = client_config(ClientTls { choice: choice(), ..asks }).expect("valid test setup");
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
fn handshake_fails_without_a_common_protocol() {
    let authority = Authority::new();
    let only = |name: &str| Choice::read(&[name.to_owned()], &[]).expect("valid test setup");
    let offer =
        ServerTls { choice: only("TLSv1.3"), ..server(authority.issue("localhost"), Vec::new(), ClientAuth::None) };
    let asks = ClientTls { choice: only("TLSv1.2"), ..client(None, authority.roots(), true) };
    assert!(run_handshake(offer, asks, "localhost").is_err());
    let offer =
        ServerTls { choice: only("TLSv1.2"), ..server(authority.issue("localhost"), Vec::new(), ClientAuth::None) };
    let asks = ClientTls { choice: only("TLSv1.2"), ..client(None, authority.roots(), true) };
    assert!(run_handshake(offer, asks, "localhost").is_ok());
}

#[test]
fn key_must_match_the_certificate() {
    let (one, two) = (self_signed("a"), self_signed("b"));
    let mixed = Identity { chain: one.chain, key: two.key };
    assert!(server_config(server(mixed, Vec::new(), ClientAuth::None)).is_err());
    assert!(server_config(server(self_signed("a"), Vec::new(), ClientAuth::Required)).is_err());
}

#[test]
fn server_may_present_a_version_1_certificate() {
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
        tls::store::identity_of_pem(file, file, None).expect("valid test setup")
    }

    fn roots(file: &[u8]) -> Roots {
        tls::store::roots_of_pem(file).expect("valid test setup")
    }

    /// The handshake result, in both TLS versions, if the server trusts `trusted` and the client presents `chain` and
    /// signs with `key`.
    fn verdict(trusted: Roots, Identity { chain, key }: Identity) -> Result<(), rustls::Error> {
        let authority = Authority::new();
        let mut asks =
            Arc::unwrap_or_clone(client_config(client(None, authority.roots(), true)).expect("valid test setup"));
        let key = asks.crypto_provider().key_provider.load_private_key(key).expect("valid test setup");
        asks.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
        let asks = Arc::new(asks);
        let [new, old] = ["TLSv1.3", "TLSv1.2"].map(|protocol| {
            let choice = Choice::read(&[protocol.to_owned()], &[]).expect("valid test setup");
            let offer =
                ServerTls { choice, ..server(authority.issue("localhost"), trusted.clone(), ClientAuth::Required) };
            connected(&server_config(offer).expect("valid test setup"), &asks, "localhost").map(drop)
        });
        assert_eq!(new.is_ok(), old.is_ok(), "{new:?}, {old:?}");
        new.and(old)
    }

    #[test]
    fn client_is_trusted_through_its_ca_or_directly() {
        assert_eq!(verdict(roots(file!("authority")), identity(file!("rsa"))), Ok(()));
        assert_eq!(verdict(roots(file!("authority")), identity(file!("ec"))), Ok(()));
        assert_eq!(verdict(roots(file!("ec")), identity(file!("ec"))), Ok(()));
        // A CA that has a new key is in the trust store twice.
        let both = [roots(file!("namesake")), roots(file!("authority"))].concat();
        assert_eq!(verdict(both, identity(file!("ec"))), Ok(()));
    }

    #[test]
    fn issuer_must_be_a_ca_without_name_constraints() {
        // All but the first have the CA's name and key.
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
    fn certificate_is_rejected_without_its_key_or_after_expiry() {
        let stolen = || Identity { key: self_signed("thief").key, ..identity(file!("ec")) };
        assert_eq!(verdict(roots(file!("authority")), stolen()), Err(InvalidCertificate(BadSignature)));
        assert!(verdict(roots(file!("expired")), identity(file!("expired"))).is_err());
        let late = verdict(roots(file!("authority")), identity(file!("expired")));
        assert!(matches!(late, Err(InvalidCertificate(ExpiredContext { .. }))), "{late:?}");
    }

    #[test]
    fn host_name_is_verified_against_the_common_name() {
        let offer = || server(identity(file!("rsa")), roots(file!("authority")), ClientAuth::Required);
        let asks = |trusted, checks_name| client(Some(identity(file!("ec"))), roots(trusted), checks_name);
        assert!(run_handshake(offer(), asks(file!("authority"), false), "localhost").is_ok());
        assert!(run_handshake(offer(), asks(file!("authority"), true), "Alice").is_ok());
        let named = run_handshake(offer(), asks(file!("authority"), true), "localhost");
        assert_eq!(named, Err(InvalidCertificate(NotValidForName)));
        let unknown = run_handshake(offer(), asks(file!("namesake"), false), "alice");
        assert_eq!(unknown, Err(InvalidCertificate(UnknownIssuer)));
    }
}

#[test]
fn trusted_certificate_that_is_not_a_ca_cannot_issue_others() {
    let params = CertificateParams::new(vec!["alice".to_owned()]).expect("valid test setup");
    let key = KeyPair::generate().expect("valid test setup");
    let alice = Authority(CertifiedIssuer::self_signed(params, key).expect("valid test setup"));
    let authority = Authority::new();
    let offer = server(authority.issue("localhost"), alice.roots(), ClientAuth::Required);
    assert!(run_handshake(offer, client(Some(alice.issue("admin")), authority.roots(), true), "localhost").is_err());
    let offer = server(alice.issue("localhost"), Vec::new(), ClientAuth::None);
    assert!(run_handshake(offer, client(None, alice.roots(), true), "localhost").is_err());
}

#[test]
fn misspelt_algorithm_keeps_host_name_verification() {
    let authority = Authority::new();
    let offer =
        server_config(server(authority.issue("localhost"), Vec::new(), ClientAuth::None)).expect("valid test setup");
    for (algorithm, passes) in [("https", false), ("htps", false), ("LDAPS", false), ("", true), ("none", true)] {
        let keys = tls::ClientKeys {
            value: |key: &str| (key == "ssl.endpoint.identification.algorithm").then_some(algorithm),
            read: |_: &str| Err::<Vec<u8>, _>(String::new()),
        };
        let asks = keys.client_config(Choice::all(), || Some(authority.roots())).expect("valid test setup");
        assert_eq!(connected(&offer, &asks, "example.org").is_ok(), passes, "{algorithm}");
    }
}
