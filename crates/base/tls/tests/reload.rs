//! Listeners and clients that follow their files.
#![allow(clippy::disallowed_methods, reason = "the tests replace real files")]

use std::io;
use std::sync::Arc;

use rustls::{ClientConfig, HandshakeKind, ServerConfig};
use tempfile::TempDir;
use testkit::Authority;
use tls::{Choice, ClientAuth, Expiry, ReloadingKeys, ReloadingServer, ServerTls, server_config, store};

use crate::handshake::connected;

/// Real files that only `reload_now` reloads.
pub(crate) struct Manual;

impl tls::FileSystem for Manual {
    fn read_regular(&self, location: &str, _: usize) -> io::Result<Vec<u8>> {
        std::fs::read(location)
    }

    fn read_any(&self, location: &str, _: usize) -> io::Result<Vec<u8>> {
        std::fs::read(location)
    }

    fn start_reloading(&self) -> Result<(), String> {
        Ok(())
    }
}

/// The files `own.pem` and `trust.pem` of one party.
struct Party(TempDir);

impl Party {
    fn new(authority: &Authority, name: &str) -> Party {
        let party = Party(tempfile::tempdir().expect("a directory"));
        party.replace("trust.pem", &authority.certificate());
        party.present(authority.issue(name));
        party
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn replace(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).expect("the file can be written");
        tls::reload_now();
    }

    fn present(&self, (key, certificate): (String, String)) {
        self.replace("own.pem", &(key + &certificate));
    }

    fn try_client(&self) -> Result<Arc<ClientConfig>, String> {
        let own = self.path("own.pem");
        let trust = self.path("trust.pem");
        let keys = ReloadingKeys::new(|key| match key {
            "ssl.keystore.location" => Some(own.as_str()),
            "ssl.truststore.location" => Some(trust.as_str()),
            "ssl.keystore.type" | "ssl.truststore.type" => Some("PEM"),
            _ => None,
        });
        keys.client_config(&Manual, Choice::all(), || None)
    }

    fn client(&self) -> Arc<ClientConfig> {
        self.try_client().expect("the files are usable")
    }

    fn server(&self, client_auth: ClientAuth) -> ReloadingServer {
        let own = self.path("own.pem");
        let trust = self.path("trust.pem");
        let server = ReloadingServer::open(&Manual, move |files| {
            let pem = files.read(&own)?;
            let identity = store::identity_of_pem(&pem, &pem, None).map_err(|error| error.to_string())?;
            let roots = store::roots_of_pem(&files.read(&trust)?).map_err(|error| error.to_string())?;
            let expiry = Expiry::of(&own, &identity, &roots);
            let config = server_config(ServerTls { identity, roots, client_auth, choice: Choice::all() });
            Ok((config.map_err(|error| error.to_string())?, expiry))
        });
        server.expect("the files are usable")
    }

    /// The days on which the certificates that were loaded from `own.pem` expire.
    fn reported_ends(&self) -> Vec<String> {
        let all = tls::presented_certificates().into_iter();
        all.filter(|expiry| expiry.location == self.path("own.pem")).map(|expiry| tls::day(expiry.end)).collect()
    }
}

/// The subject of the client, as the server sees it after a handshake.
fn seen_as(server: &Arc<ServerConfig>, client: &Arc<ClientConfig>) -> Option<String> {
    tls::subject(connected(server, client, "localhost").ok()?.peer_certificates()?.first()?)
}

#[test]
fn ca_is_replaced_under_a_running_listener_and_client() {
    let old = Authority::default();
    let new = Authority::default();
    let serving = Party::new(&old, "localhost");
    let calling = Party::new(&old, "first");
    let server = serving.server(ClientAuth::Required);
    // An HTTP client copies its configuration.
    let client = Arc::new(ClientConfig::clone(&calling.client()));
    assert_eq!(seen_as(&server.now(), &client).as_deref(), Some("CN=first"));

    calling.present(new.issue("second"));
    assert_eq!(seen_as(&server.now(), &client), None, "the listener does not trust the new CA yet");
    serving.replace("trust.pem", &new.certificate());
    assert_eq!(seen_as(&server.now(), &client).as_deref(), Some("CN=second"));

    serving.present(new.issue("localhost"));
    assert_eq!(seen_as(&server.now(), &client), None, "the client does not trust the new CA yet");
    calling.replace("trust.pem", &new.certificate());
    assert_eq!(seen_as(&server.now(), &client).as_deref(), Some("CN=second"));
}

#[test]
fn unusable_file_leaves_the_last_usable_one_in_force() {
    let authority = Authority::default();
    let serving = Party::new(&authority, "localhost");
    let calling = Party::new(&authority, "0");
    let server = serving.server(ClientAuth::Required);
    let client = calling.client();

    let random = runtime::Random::seeded(1);
    let mut last_usable = 0_u32;
    for step in 1..60 {
        let (party, name) = match random.next_u64() % 2 {
            0 => (&serving, "localhost".to_owned()),
            _ => (&calling, step.to_string()),
        };
        let (key, certificate) = authority.issue(&name);
        match random.next_u64() % 5 {
            0 => party.present((authority.issue(&name).0, certificate)),
            1 => party.present((key, certificate[..random.next_u64() as usize % 300].to_owned())),
            2 => party.replace("own.pem", ""),
            3 => {
                // It may be missing already.
                let _ = std::fs::remove_file(party.path("own.pem"));
                tls::reload_now();
            }
            _ => {
                party.present((key, certificate));
                last_usable = name.parse().unwrap_or(last_usable);
            }
        }
        let expected = Some(format!("CN={last_usable}"));
        assert_eq!(seen_as(&server.now(), &client), expected, "step {step}");
        assert_eq!(seen_as(&server.now(), &calling.client()), expected, "a new client at step {step}");
    }
    assert!(last_usable > 0);
}

#[test]
fn first_client_needs_usable_files() {
    let calling = Party::new(&Authority::default(), "alice");
    calling.replace("own.pem", "");
    assert!(calling.try_client().unwrap_err().starts_with("`ssl.keystore.location`"));
}

#[test]
fn client_resumes_no_session_with_a_server_that_it_no_longer_trusts() {
    let authority = Authority::default();
    let serving = Party::new(&authority, "localhost");
    let calling = Party::new(&authority, "alice");
    let server = serving.server(ClientAuth::None).now();
    let client = calling.client();
    assert_eq!(connected(&server, &client, "localhost").unwrap().handshake_kind(), Some(HandshakeKind::Full));

    calling.replace("trust.pem", &Authority::default().certificate());
    assert!(connected(&server, &client, "localhost").is_err());
}

#[test]
fn expiry_is_that_of_the_certificate_in_use() {
    const YEAR_2090: u64 = 3_786_912_000;
    let authority = Authority::default();
    let party = Party::new(&authority, "localhost");
    assert!(party.reported_ends().is_empty());
    let users = (party.server(ClientAuth::None), party.client());
    assert_eq!(party.reported_ends(), ["2100-01-01"]);

    party.present(authority.issue_until("localhost", YEAR_2090));
    assert_eq!(party.reported_ends(), ["2090-01-01"]);
    party.present((String::new(), authority.issue("localhost").1));
    assert_eq!(party.reported_ends(), ["2090-01-01"], "the new file has no key");
    drop(users);
}
