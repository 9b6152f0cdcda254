//! Certificates that are renewed or revoked under running nodes and services.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use http_client::OsFiles;
use tempfile::TempDir;
use testkit::{Authority, BrokerProcess, Client, eventually, free_port, in_time, wait_until};
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wire::ApiVersionsRequest;

use super::{LOOK_INTERVAL, Operator, VLTAVA};

const CRL: &str = "vltava.ssl.crl.location";

/// A CA, and the directory with `ca.pem` and the files that it issues.
struct Files {
    authority: Authority,
    directory: TempDir,
}

impl Files {
    fn new() -> Files {
        let files = Files { authority: Authority::default(), directory: tempfile::tempdir().unwrap() };
        files.write("ca.pem", &files.authority.certificate());
        files.revoke(&[]);
        files
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path("next"), text).unwrap();
        std::fs::rename(self.path("next"), self.path(name)).unwrap();
    }

    /// Writes a key and a certificate for `localhost`, and returns the certificate.
    fn issue(&self, name: &str, days: u64) -> String {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        let (key, certificate) = self.authority.issue_until("localhost", now + days * 86_400);
        self.write(name, &(key + &certificate));
        certificate
    }

    fn revoke(&self, certificates: &[&str]) {
        self.write("crl.pem", &self.authority.revocation_list(certificates));
    }

    /// The keys of a party that presents the file `name`.
    fn stores(&self, prefix: &str, name: &str) -> Vec<(String, String)> {
        let keys = [
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.location", self.path(name)),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.location", self.path("ca.pem")),
        ];
        keys.map(|(key, value)| (format!("{prefix}{key}"), value)).into()
    }

    /// A formatted node whose listener `SSL` presents `node.pem`, and requires certificates.
    fn node(&self, further: &[(String, String)]) -> BrokerProcess {
        let own = self.stores("", "node.pem");
        let mut set = vec![("ssl.client.auth", "required")];
        set.extend(own.iter().chain(further).map(|(key, value)| (key.as_str(), value.as_str())));
        let node = BrokerProcess::prepare_with(Path::new(VLTAVA), &["PLAINTEXT", "SSL", "CONTROLLER"], &set);
        let node = node.keeping_log();
        node.format();
        node
    }

    /// The command for a registry in its own process. It presents `https.pem` to callers, and `client.pem` to the node.
    fn registry(&self, node: &BrokerProcess, port: u16) -> String {
        let mut keys = [self.stores("", "https.pem"), self.stores("kafkastore.", "client.pem")].concat();
        keys.extend([
            pair("listeners", format!("https://127.0.0.1:{port}")),
            pair("http.authentication", "none"),
            pair("kafkastore.bootstrap.servers", node.address_of("SSL")),
            pair("kafkastore.security.protocol", "SSL"),
            pair(CRL, self.path("crl.pem")),
        ]);
        let lines: String = keys.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        self.write("registry.properties", &lines);
        format!("vltava registry serve {} 2>{}", self.path("registry.properties"), self.path("registry.log"))
    }
}

fn pair(key: &str, value: impl ToString) -> (String, String) {
    (key.to_owned(), value.to_string())
}

/// An HTTPS connection on which a request has had a response.
async fn https(port: u16, config: &Arc<ClientConfig>) -> Option<TlsStream<TcpStream>> {
    tokio::time::sleep(LOOK_INTERVAL).await;
    let socket = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let name = ServerName::try_from("localhost").unwrap();
    let mut stream = TlsConnector::from(config.clone()).connect(name, socket).await.ok()?;
    is_served(&mut stream).await.then_some(stream)
}

/// Whether the response has the status 200. The registry's root resource is `{}`.
async fn is_served(stream: &mut TlsStream<TcpStream>) -> bool {
    let mut response = Vec::new();
    let mut is_open = stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.is_ok();
    while is_open && !response.ends_with(b"}") {
        is_open = stream.read_buf(&mut response).await.is_ok_and(|count| count > 0);
    }
    response.starts_with(b"HTTP/1.1 200")
}

async fn kafka(address: SocketAddr, config: &Arc<ClientConfig>) -> Option<Client> {
    let mut client = Client::connect_tls(address, config.clone()).await.ok()?;
    client.try_ask(3, &ApiVersionsRequest::default()).await.ok().map(|_| client)
}

async fn wait_until_presented(port: u16, config: &Arc<ClientConfig>, certificate: &str) {
    let expected = tls::store::roots_of_pem(certificate.as_bytes()).unwrap();
    eventually("the listener presents the certificate", async || {
        https(port, config).await.is_some_and(|stream| stream.get_ref().1.peer_certificates() == Some(&expected[..]))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_report_expiring_certificates_until_they_have_loaded_new_ones() {
    let files = Files::new();
    files.issue("node.pem", 365);
    let expiring = ["console.pem", "https.pem", "client.pem"];
    expiring.iter().for_each(|name| drop(files.issue(name, 10)));
    let console_port = free_port();
    let mut keys = files.stores("vltava.console.", "console.pem");
    keys.push(pair("vltava.console.listener", format!("https://127.0.0.1:{console_port}")));
    let mut node = files.node(&keys);
    node.start().await;
    let operator = Operator::of(node.address());
    let registry_port = free_port();
    let _registry = operator.spawn(&files.registry(&node, registry_port));

    let conditions = operator.wait_for_count("certificate-expiring", expiring.len()).await;
    for name in expiring {
        let has_file = |condition: &serde_json::Value| condition["cause"].as_str().unwrap().contains(&files.path(name));
        assert!(conditions.iter().any(has_file), "{name}: {conditions:?}");
    }

    let [console, registry, _] = expiring.map(|name| files.issue(name, 365));
    operator.wait_until_cleared("certificate-expiring").await;
    let client = files.authority.client(None);
    wait_until_presented(registry_port, &client, &registry).await;
    let socket = TcpStream::connect(("127.0.0.1", console_port)).await.unwrap();
    let stream = TlsConnector::from(client).connect(ServerName::try_from("localhost").unwrap(), socket).await.unwrap();
    let expected = tls::store::roots_of_pem(console.as_bytes()).unwrap();
    assert_eq!(stream.get_ref().1.peer_certificates(), Some(&expected[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listener_whose_dynamic_trust_store_is_missing_at_a_start_stays_closed() {
    let (files, successor) = (Files::new(), Authority::default());
    files.issue("node.pem", 365);
    files.write("successor.pem", &successor.certificate());
    let mut node = files.node(&[]);
    node.start().await;
    let operator = Operator::of(node.address());
    let key = format!("listener.name.ssl.ssl.truststore.location={}", files.path("successor.pem"));
    operator.run(&format!("vltava configs alter --broker 1 --set {key}"));
    node.stop();
    std::fs::remove_file(files.path("successor.pem")).unwrap();
    node.start().await;

    let distrusted = files.authority.client(Some("alice"));
    assert!(kafka(node.address_of("SSL"), &distrusted).await.is_none());
    let condition = operator.wait_for("listener-closed").await;
    assert!(condition["cause"].as_str().unwrap().contains("successor.pem"), "{condition}");

    files.write("successor.pem", &files.authority.certificate());
    eventually("the listener opens", async || kafka(node.address_of("SSL"), &distrusted).await.is_some()).await;
    operator.wait_until_cleared("listener-closed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_and_its_service_cut_off_a_revoked_client() {
    let files = Files::new();
    files.issue("node.pem", 365);
    let port = free_port();
    let mut keys = files.stores("vltava.registry.listeners.https.", "node.pem");
    keys.extend([
        pair(CRL, files.path("crl.pem")),
        pair("vltava.registry.listener", format!("https://127.0.0.1:{port}")),
        pair("vltava.registry.listeners.https.ssl.client.auth", "required"),
        pair("vltava.registry.http.idle.timeout.ms", 3_600_000),
    ]);
    let mut node = files.node(&keys);
    files.write("crl.pem", "");
    let error = node.fail_to_start();
    assert!(error.contains(CRL) && error.contains("no PEM block"), "{error}");
    files.revoke(&[]);
    node.start().await;

    let stolen_pair = files.authority.issue("stolen");
    let stolen = files.authority.client_with(Some(stolen_pair.clone()));
    let other = files.authority.client(Some("other"));
    let listener = node.address_of("SSL");
    eventually("the registry serves", async || https(port, &other).await.is_some()).await;
    let mut stolen_https = https(port, &stolen).await.unwrap();
    let mut other_https = https(port, &other).await.unwrap();
    let mut stolen_kafka = kafka(listener, &stolen).await.unwrap();
    let mut other_kafka = kafka(listener, &other).await.unwrap();

    files.revoke(&[&stolen_pair.1]);
    assert_eq!(in_time("the node closes", stolen_kafka.receive_raw()).await, None);
    assert_eq!(in_time("the registry closes", stolen_https.read(&mut [0])).await.unwrap_or(0), 0);
    assert!(is_served(&mut other_https).await);
    assert!(other_kafka.try_ask(3, &ApiVersionsRequest::default()).await.is_ok());

    // The old list stays in force. The client would also resume a session, if it could.
    files.write("crl.pem", "");
    let operator = Operator::of(node.address());
    let condition = operator.wait_for("revocation-list-stale").await;
    assert!(condition["cause"].as_str().unwrap().contains("the previous lists stay in force"), "{condition}");
    assert!(kafka(listener, &stolen).await.is_none() && https(port, &stolen).await.is_none());
    assert!(kafka(listener, &other).await.is_some() && https(port, &other).await.is_some());
    assert!(node.log().contains("closed the connections of a revoked certificate"));

    files.revoke(&[&stolen_pair.1]);
    operator.wait_until_cleared("revocation-list-stale").await;
    operator.wait_until_check_passes(&condition).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_a_revoked_server() {
    let files = Files::new();
    let [of_node, of_registry, _] = ["node.pem", "https.pem", "client.pem"].map(|name| files.issue(name, 365));
    // The node has no list, so only the registry can close the connections.
    let mut node = files.node(&[]);
    node.start().await;
    let port = free_port();
    let _registry = Operator::of(node.address()).spawn(&files.registry(&node, port));
    let client = files.authority.client(None);
    eventually("the registry serves", async || https(port, &client).await.is_some()).await;

    // This process is the registry's client. The registry keeps the connection alive, and is not restarted.
    files.write("own-crl.pem", &files.authority.revocation_list(&[]));
    let _list = tls::RevocationFile::open(&OsFiles, &files.path("own-crl.pem"), Vec::new()).unwrap();
    let ca = files.authority.certificate();
    let keys = tls::ReloadingKeys::new(|key| (key == "ssl.truststore.certificates").then_some(ca.as_str()));
    let config = keys.client_config(&OsFiles, tls::Choice::all(), || None).unwrap();
    let http = http_client::Builder::new(Some(config)).build().unwrap();
    let url = format!("https://127.0.0.1:{port}/");
    assert_eq!(http.get(&url).send().await.unwrap().bytes().await.unwrap(), "{}");
    files.write("own-crl.pem", &files.authority.revocation_list(&[&of_registry]));
    tls::reload_now();
    let error = http_client::Error::from(http.get(&url).send().await.unwrap_err());
    assert!(error.to_string().contains("Revoked"), "{error}");

    files.revoke(&[&of_node]);
    let log = async || std::fs::read_to_string(files.path("registry.log")).unwrap();
    wait_until("the connections are closed", log, |log| log.contains("connections of a revoked certificate")).await;
    wait_until("new ones fail", async || node.log(), |log| log.contains("presented to the peer is revoked")).await;
}
