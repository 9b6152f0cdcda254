//! Opens a connection: the handshake, TLS, authentication and the session's settings.

use std::sync::Arc;

use aws_lc_rs::digest::{self, digest};
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use connect_api::{ConfigError, ConnectorContext, Error, Result};
use connector_support::net::{self, ConfiguredFile, TlsFiles, Verify};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{ServerName, SubjectPublicKeyInfoDer};
use tokio_rustls::TlsConnector;

use super::input::{Input, malformed, text};
use super::wire::{MAX_PACKET_BYTES, Wire};
use crate::postgres::connection::{CONNECT_TIMEOUT, tcp};

pub(super) const SSL_MODE: &str = "database.ssl.mode";
pub(super) const INITIAL_STATEMENTS: &str = "database.initial.statements";
/// The client's capabilities: LONG_PASSWORD, LONG_FLAG, PROTOCOL_41, TRANSACTIONS, SECURE_CONNECTION and PLUGIN_AUTH.
/// Without LOCAL_FILES, the server cannot request the worker's files.
const CAPABILITIES: u32 = 0x1 | 0x4 | 0x200 | 0x2000 | 0x8000 | 0x8_0000;
const CLIENT_SSL: u32 = 0x800;
/// The id of the collation `utf8mb4_general_ci`.
const UTF8MB4: u8 = 45;
const NATIVE: &str = "mysql_native_password";
const CACHING: &str = "caching_sha2_password";

/// Results keep the character sets of their columns, as in the binlog. The timeouts let the task wait for Kafka.
/// A sort must compare whole keys.
const SESSION: &str =
    "SET NAMES utf8mb4, character_set_results = NULL, time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES',
    autocommit = 1, completion_type = 0, sql_select_limit = 18446744073709551615, sql_big_selects = 1,
    net_write_timeout = 604800, wait_timeout = 604800, lock_wait_timeout = 86400,
    max_sort_length = 32768, sort_buffer_size = 4194304";

pub(super) struct Endpoint {
    host: String,
    port: u16,
    user: String,
    password: String,
    tls: Option<Arc<ClientConfig>>,
    needs_tls: bool,
    statements: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Sql,
    Binlog,
}

impl Endpoint {
    /// Reads the connection's keys and its TLS files. Each TLS mode has a MySQL and a MariaDB spelling.
    pub(super) async fn load(context: &ConnectorContext) -> Result<Endpoint, ConfigError> {
        let config = &context.config;
        let mode = context.config.text(SSL_MODE);
        let file = |key| config.get(key).map(|path| ConfiguredFile { key, path });
        let files = TlsFiles {
            roots: file("database.ssl.truststore"),
            roots_password: config.get("database.ssl.truststore.password"),
            private_key: file("database.ssl.keystore"),
            key_password: config.get("database.ssl.keystore.password"),
            ..TlsFiles::default()
        };
        let verify = match mode {
            "verify_ca" | "verify-ca" => Verify::Ca,
            "verify_identity" | "verify-full" => Verify::Full,
            _ => Verify::Nothing,
        };
        let tls = match mode {
            "disabled" | "disable" => None,
            _ => Some(net::client_config(SSL_MODE, verify, files, &*context.files).await?),
        };
        // `;;` is a literal semicolon. NUL stands in for it while the script is split.
        let script = config.text(INITIAL_STATEMENTS).replace(";;", "\0");
        Ok(Endpoint {
            statements: script
                .split(';')
                .filter(|statement| !statement.trim().is_empty())
                .map(|statement| statement.replace('\0', ";"))
                .collect(),
            host: config.text("database.hostname").trim_matches(['[', ']']).to_owned(),
            port: config.count("database.port") as u16,
            user: config.text("database.user").to_owned(),
            password: config.text("database.password").to_owned(),
            needs_tls: tls.is_some() && mode != "preferred",
            tls,
        })
    }

    pub(super) async fn connect(&self, purpose: Purpose) -> Result<Wire> {
        let outcome = tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(self.open(purpose))).await;
        let outcome = outcome.unwrap_or_else(|_| Err(Error::failed(format!("no response within {CONNECT_TIMEOUT:?}"))));
        outcome.map_err(|error| error.context(format_args!("cannot connect to {}:{}", self.host, self.port)))
    }

    /// Connects, starts TLS if both sides support it, authenticates, and prepares the session.
    async fn open(&self, purpose: Purpose) -> Result<Wire> {
        let first_sequence = 0;
        let mut wire = Wire::new(Box::new(tcp(&self.host, self.port).await.map_err(Error::failed)?), first_sequence);
        // `piece` reads the next packet, and turns the server's error packet into an error.
        let (has_tls, nonce, plugin) = greeting(&wire.piece().await?).ok_or_else(|| malformed("a handshake"))?;
        let tls = self.tls.as_ref().filter(|_| has_tls);
        let flags = CAPABILITIES | if tls.is_some() { CLIENT_SSL } else { 0 };
        // The response starts with the capabilities, the largest packet, the collation, and 23 reserved bytes. Sent
        // alone, this head requests TLS.
        let head = [&flags.to_le_bytes()[..], &(MAX_PACKET_BYTES as u32).to_le_bytes(), &[UTF8MB4], &[0; 23]].concat();

        if let Some(config) = tls {
            wire.send(&head).await?;
            let name = ServerName::try_from(self.host.clone()).map_err(Error::failed)?;
            let socket = TlsConnector::from(config.clone()).connect(name, wire.socket).await.map_err(Error::failed)?;
            // The packet numbers continue across the TLS handshake. `send` does not advance the number, so 1 is added
            // for the packet that has requested TLS.
            wire = Wire::new(Box::new(socket), wire.sequence.wrapping_add(1));
        } else if self.needs_tls {
            return Err(Error::failed(format!("the server does not support TLS; enable it, or change `{SSL_MODE}`")));
        }

        let proof = self.scramble(plugin, &nonce);
        // The user and the plugin end with NUL, and the proof has a length byte.
        let response = [&head, self.user.as_bytes(), &[0, proof.len() as u8], &proof, plugin.as_bytes(), &[0]].concat();
        wire.send(&response).await?;
        self.authenticate(&mut wire, nonce, tls.is_some()).await?;

        // `database.initial.statements` applies only to SQL connections. It runs before `SESSION`, so that it cannot
        // change the character sets, the time zone or the SQL mode on which the decoding of values depends.
        if purpose == Purpose::Sql && !self.statements.is_empty() {
            for sql in &self.statements {
                wire.query(sql).await.map_err(|error| error.context(format_args!("`{INITIAL_STATEMENTS}`")))?;
            }
            // End any transaction that they have begun, whatever `completion_type` they have set.
            wire.query("COMMIT AND NO CHAIN NO RELEASE").await?;
        }

        wire.query(SESSION).await?;
        // A snapshot uses `START TRANSACTION WITH CONSISTENT SNAPSHOT`, which is consistent only at this level.
        wire.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
        Ok(wire)
    }

    /// Responds to the server's authentication packets until it accepts the user. A rejection is an error.
    async fn authenticate(&self, wire: &mut Wire, mut nonce: Vec<u8>, is_encrypted: bool) -> Result<()> {
        let password = [self.password.as_bytes(), &[0]].concat();
        loop {
            let response = match &wire.piece().await?[..] {
                // The OK packet.
                [0, ..] => return Ok(()),
                // The server switches to another plugin, with a new nonce.
                [0xfe, switch @ ..] => {
                    let mut input = Input(switch);
                    let plugin = text(input.terminated());
                    nonce = input.take(20).unwrap_or_default().to_vec();
                    match &*plugin {
                        NATIVE | CACHING => self.scramble(&plugin, &nonce),
                        "sha256_password" | "mysql_clear_password" if is_encrypted => password.clone(),
                        // Without TLS, request the server's public key.
                        "sha256_password" => vec![1],
                        _ => {
                            let remedy = format!("use an account with {CACHING} or {NATIVE}");
                            return Err(Error::fatal(format!("the plugin {plugin} is not supported; {remedy}")));
                        }
                    }
                }
                // The cache of caching_sha2_password has the account (3), or the server needs the password (4).
                [1, 3] => continue,
                [1, 4] if is_encrypted => password.clone(),
                // Without TLS, request the server's public key.
                [1, 4] => vec![2],
                // The public key has arrived. The password is masked with the nonce, and encrypted with RSA.
                [1, key @ ..] => encrypt(key, &xor(&password, &nonce)).ok_or_else(|| malformed("a public key"))?,
                _ => return Err(malformed("a handshake")),
            };
            wire.send(&response).await?;
        }
    }

    /// The proof of the password for `mysql_native_password` or `caching_sha2_password`: its hash, masked with a hash
    /// of the nonce and of that hash's hash.
    fn scramble(&self, plugin: &str, nonce: &[u8]) -> Vec<u8> {
        if self.password.is_empty() {
            return Vec::new();
        }
        let algorithm = if plugin == NATIVE { &digest::SHA1_FOR_LEGACY_USE_ONLY } else { &digest::SHA256 };
        let once = digest(algorithm, self.password.as_bytes());
        let twice = digest(algorithm, once.as_ref());
        let salted = if plugin == NATIVE { [nonce, twice.as_ref()] } else { [twice.as_ref(), nonce] };
        xor(once.as_ref(), digest(algorithm, &salted.concat()).as_ref())
    }
}

/// Whether the server supports TLS, its nonce, and the plugin to try first.
fn greeting(packet: &[u8]) -> Option<(bool, Vec<u8>, &'static str)> {
    // The protocol version 10, and the server's version text.
    let mut input = Input(packet.strip_prefix(&[10])?);
    input.terminated();
    let _id = input.le(4)?;
    let first = input.take(8)?;
    let _filler = input.byte()?;
    let flags = input.le(2)?;
    // The collation, the status, the upper capabilities, the nonce's length, and reserved bytes. The second part of the
    // nonce follows, and ends with NUL.
    let _rest = input.take(16)?;
    let nonce = [first, &input.take(13)?[..12]].concat();
    Some((
        flags as u32 & CLIENT_SSL != 0,
        nonce,
        if input.terminated() == CACHING.as_bytes() { CACHING } else { NATIVE },
    ))
}

fn xor(bytes: &[u8], pad: &[u8]) -> Vec<u8> {
    bytes.iter().zip(pad.iter().cycle()).map(|(byte, pad)| byte ^ pad).collect()
}

/// Encrypts with RSA-OAEP, without a label. `None` if the server's public key is unusable.
fn encrypt(pem: &[u8], secret: &[u8]) -> Option<Vec<u8>> {
    let key = PublicEncryptingKey::from_der(&SubjectPublicKeyInfoDer::from_pem_slice(pem).ok()?).ok()?;
    let key = OaepPublicEncryptingKey::new(key).ok()?;
    Some(key.encrypt(&OAEP_SHA1_MGF1SHA1, secret, &mut vec![0; key.ciphertext_size()], None).ok()?.to_vec())
}
