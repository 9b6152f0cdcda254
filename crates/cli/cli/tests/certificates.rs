//! Certificate expiry: the node warns at its start, and rejects and logs a client with an expired certificate.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;
use std::time::{Duration, SystemTime};

use testkit::{Authority, BrokerProcess, Client, eventually};
use wire::MetadataRequest;

const DAY: Duration = Duration::from_secs(86_400);

/// This many days from now, in seconds since 1970.
fn days_ahead(days: u32) -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
    (now + DAY * days).as_secs()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiring_and_expired_certificates_are_reported() {
    let authority = Authority::default();
    let directory = tempfile::tempdir().expect("a directory");
    let (own, trusted) = (directory.path().join("server.pem"), directory.path().join("trusted.pem"));
    let write = |pair: (String, String)| std::fs::write(&own, pair.0 + &pair.1).expect("a file can be written");
    write(authority.issue_until("localhost", days_ahead(20)));
    std::fs::write(&trusted, authority.certificate()).expect("a file can be written");
    let (own_path, trusted_path) = (own.display().to_string(), trusted.display().to_string());
    let set = [
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", own_path.as_str()),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.location", trusted_path.as_str()),
        ("ssl.client.auth", "required"),
    ];
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let mut process = BrokerProcess::prepare_with(program, &["PLAINTEXT", "SSL", "CONTROLLER"], &set).keeping_log();
    process.format();
    process.start().await;
    let told = |log: &str, word: &str| log.lines().any(|line| line.contains(&own_path) && line.contains(word));
    eventually("the end is told", async || told(&process.log(), "expires on 20")).await;

    let expired = authority.client_with(Some(authority.issue_until("alice", 1_577_836_800)));
    if let Ok(mut client) = Client::connect_tls(process.address_of("SSL"), expired).await {
        // In TLS 1.3, the server rejects a certificate after the client has finished its handshake.
        let asked = client.try_ask(9, &MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await;
        assert!(asked.is_err(), "the certificate has expired");
    }
    let refused = |log: &str| log.lines().filter(|line| line.contains("expired on 2020-01-01")).count();
    eventually("the log says why", async || refused(&process.log()) > 0).await;
    assert_eq!(refused(&process.log()), 1, "{}", process.log());
    process.stop();

    write(authority.issue_until("localhost", 1_577_836_800));
    process.start().await;
    eventually("the end is told", async || told(&process.log(), "expired on 2020-01-01")).await;
}
