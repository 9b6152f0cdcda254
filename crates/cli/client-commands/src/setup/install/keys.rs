//! Checks new keys and certificates before they are installed.
//!
//! A running process reloads a `.pem` file by itself. It keeps its earlier key if the file is unusable, and then fails
//! only at its next start. It presents a usable one at once, also if no client accepts it.
//!
//! A *part* is the node or the Connect worker of a host. `PUBLIC` is `public.pem`, a server certificate from a
//! company's CA. `CA` is `ca.pem`, which verifies clients, and `TRUST` is `trust.pem`, which verifies servers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};
use tls::rustls::pki_types::ServerName;
use tls::rustls::{ClientConnection, Connection, ServerConnection};
use tls::{Choice, ClientAuth, ClientTls, Roots, ServerTls, store};

use crate::setup::certificates::Identity;
use crate::setup::files::Files;
use crate::setup::host::{CLIENT, Host, Part};
use crate::setup::site::{CA, PUBLIC, TRUST};

/// The files whose certificates the other hosts verify with `trust.pem`.
const VERIFIED: [&str; 3] = [PUBLIC, "node.pem", "connect.pem"];

/// Fails if a changed file would keep the process from starting, or its clients from connecting.
/// `wanted` has the part's new files by name, and `is_changed` tells which of them differ from the installed ones.
pub(in crate::setup) fn require_usable_keys(
    part: Part,
    properties: &Pairs,
    wanted: &Files,
    is_changed: &dyn Fn(&str) -> bool,
) -> Result<(), Failure> {
    let unusable = |name: &str, reason: String| {
        Failure::new(format!("{}/{name} was not installed: {}", part.folder(), terminal::visible(&reason)))
    };
    for name in [CA, TRUST] {
        if let Some(pem) = wanted.get(name).filter(|_| is_changed(name)) {
            roots(pem).map_err(|reason| unusable(name, reason))?;
        }
    }

    // An `Identity` names a file with a key and its certificate. A part has its own, and one for each service that it
    // can run, such as the schema registry. Files that `wanted` lacks are skipped.
    let names = Identity::of(part).iter().map(|identity| identity.file()).chain([PUBLIC.to_owned()]);
    for name in names {
        let trust = wanted.get(TRUST).filter(|_| VERIFIED.contains(&name.as_str()));
        // A new `trust.pem` must still accept an unchanged certificate.
        let is_affected = is_changed(&name) || (trust.is_some() && is_changed(TRUST));
        // A user may have encrypted a key, and its password may be a config provider's variable, which is not resolved
        // here. So such a key is not checked, except in `public.pem`.
        let is_encrypted = |pem: &[u8]| name != PUBLIC && String::from_utf8_lossy(pem).contains("ENCRYPTED");
        let Some(pem) = wanted.get(&name).filter(|pem| is_affected && !is_encrypted(pem)) else { continue };

        let host = if name == PUBLIC { public_name(part, properties) } else { None };
        check_key(pem, trust.map(Vec::as_slice), host).map_err(|reason| {
            let remedy = format!("it needs its key, this host's name, and a root that is in {TRUST}");
            unusable(&name, format!("{reason}; {remedy}"))
        })?;
    }
    Ok(())
}

/// The certificates in a PEM file. Fails if there are none.
fn roots(pem: &[u8]) -> Result<Roots, String> {
    let roots = store::roots_of_pem(pem).map_err(|error| error.to_string())?;
    if roots.is_empty() { Err("it contains no certificate".to_owned()) } else { Ok(roots) }
}

/// The name under which clients verify `public.pem`, if the properties show it.
fn public_name(part: Part, properties: &Pairs) -> Option<ServerName<'static>> {
    // This `Host` only serves to read addresses from the properties, so it needs no name and no directory.
    let host =
        Host { name: String::new(), directory: PathBuf::new(), parts: BTreeMap::from([(part, properties.clone())]) };
    let has_key = |prefix: &str| properties.iter().any(|(key, _)| key.starts_with(prefix));
    let name_in = |address: &str| Some(address.rsplit_once(':')?.0.to_owned());
    let name = match (part, pairs::value(properties, "rest.advertised.host.name")) {
        // The listener for applications has a key store of its own, so it does not present `public.pem`.
        (Part::Node, _) if has_key("listener.name.client.ssl.keystore.") => None,
        (Part::Node, _) => name_in(&host.address(CLIENT).ok()?),
        (Part::Connect, Some(advertised)) => Some(advertised.to_owned()),
        (Part::Connect, None) => name_in(host.worker_url()?.strip_prefix("https://")?),
    };
    ServerName::try_from(name?).ok()
}

/// Loads a key as a listener does. With `trust`, it also lets a client connect to that listener, in memory.
/// The client verifies the host name only if `name` is given.
pub(in crate::setup) fn check_key(
    pem: &[u8],
    trust: Option<&[u8]>,
    name: Option<ServerName<'static>>,
) -> Result<(), String> {
    // One file has both the key and the chain, and there is no password. `Choice::all()` enables all protocols and
    // cipher suites.
    let identity = store::identity_of_pem(pem, pem, None).map_err(|error| error.to_string())?;
    let server = ServerTls { identity, roots: Roots::new(), client_auth: ClientAuth::None, choice: Choice::all() };
    let server = tls::server_config(server).map_err(|error| error.to_string())?;
    let Some(trust) = trust else { return Ok(()) };

    let client = ClientTls { identity: None, roots: roots(trust)?, checks_name: name.is_some(), choice: Choice::all() };
    let client = tls::client_config(client).map_err(|error| error.to_string())?;
    // A connection needs a name even if it is not checked, so 0.0.0.0 stands in.
    let name = name.unwrap_or_else(|| ServerName::from(std::net::IpAddr::from([0, 0, 0, 0])));
    let client = ClientConnection::new(client, name).map_err(|error| error.to_string())?;
    let server = ServerConnection::new(server).map_err(|error| error.to_string())?;
    handshake(client.into(), server.into()).map_err(|reason| format!("clients would reject it ({reason})"))
}

fn handshake(mut client: Connection, mut server: Connection) -> Result<(), String> {
    while client.wants_write() || server.wants_write() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    if client.is_handshaking() { Err("the handshake did not complete".to_owned()) } else { Ok(()) }
}

/// Delivers all pending TLS bytes from one side to the other. The error is why the receiver has rejected them.
fn transfer(sender: &mut Connection, receiver: &mut Connection) -> Result<(), String> {
    let mut sent = Vec::new();
    while sender.wants_write() {
        sender.write_tls(&mut sent).map_err(|error| error.to_string())?;
    }
    let mut unread = sent.as_slice();
    while !unread.is_empty() && receiver.read_tls(&mut unread).map_err(|error| error.to_string())? > 0 {
        receiver.process_new_packets().map_err(|error| tls::reason(&error))?;
    }
    Ok(())
}
