//! GSSAPI tokens that no KDC has issued. `interop/kerberos` has the cases that need real tickets.

use bytes::Bytes;
use testkit::Client;
use wire::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::hostile::logins::{handshake, metadata};
use crate::hostile::stage::{Row, Stage, ask, crowd_size, reaction, row};

pub const KRB5_CONF: &str = "[libdefaults]\ndefault_realm = HOSTILE.TEST\ndns_lookup_kdc = false\n\
    dns_lookup_realm = false\ndns_canonicalize_hostname = false\n";
/// The object identifier of Kerberos, with its tag and length.
const KERBEROS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const SPNEGO: &[u8] = b"\x06\x06\x2b\x06\x01\x05\x05\x02";
const AP_REQ: &[u8] = &[1, 0];
const AES_256: u8 = 18;

pub const ROWS: &[Row] = &[
    row!("GSSAPI with an empty token", "the token cannot be verified", async |it: &Stage| cause(it, b"").await),
    row!("GSSAPI with a password", "the token cannot be verified", async |it: &Stage| cause(it, b"\0a\0secret").await),
    row!("GSSAPI with a token past the limit", "the token is too large", async |it: &Stage| {
        cause(it, &vec![0x60; 64 * 1024 + 1]).await
    }),
    row!("GSSAPI with a length of 4 GiB", "the token cannot be verified", async |it: &Stage| {
        cause(it, &[b"\x60\x84\xff\xff\xff\xff", KERBEROS, AP_REQ].concat()).await
    }),
    row!("GSSAPI with another mechanism", "the token cannot be verified", async |it: &Stage| {
        cause(it, &der(0x60, &[SPNEGO, &der(0xa0, &[&der(0x30, &[])])])).await
    }),
    row!("GSSAPI with a server's token", "the token cannot be verified", async |it: &Stage| {
        cause(it, &der(0x60, &[KERBEROS, &[2, 0], &der(0x6f, &[])])).await
    }),
    row!("GSSAPI with ten thousand nested values", "the token cannot be verified", async |it: &Stage| {
        let nested = (0..10_000).fold(Vec::new(), |inner, _| der(0x30, &[&inner]));
        cause(it, &der(0x60, &[KERBEROS, AP_REQ, &der(0x6e, &[&nested])])).await
    }),
    row!(
        "GSSAPI with an invented ticket",
        "the ticket is altered, or encrypted with another key",
        async |it: &Stage| { cause(it, &invented(b"localhost")).await }
    ),
    row!("GSSAPI with a ticket for a long name", "the ticket is for another service principal", async |it: &Stage| {
        cause(it, &invented(&b"%n\n".repeat(20_000))).await
    }),
    row!("GSSAPI with a bare token", "closed", async |it: &Stage| {
        let mut client = it.connect_controller_sasl().await;
        ask(&mut client, 0, &SaslHandshakeRequest { mechanism: "GSSAPI".into() }, |it| it.error_code).await;
        let token = invented(b"localhost");
        reaction(&mut client, &[&(token.len() as u32).to_be_bytes()[..], &token].concat()).await
    }),
    row!("an empty frame instead of a handshake", "closed", async |it: &Stage| {
        reaction(&mut it.connect_controller_sasl().await, &[0; 4]).await
    }),
    row!("a GSSAPI token instead of a handshake", "closed", async |it: &Stage| {
        reaction(&mut it.connect_controller_sasl().await, b"\0\0\0\x02\x60\0").await
    }),
    row!("a request instead of a GSSAPI token", "closed", async |it: &Stage| metadata(&mut shaken(it).await).await),
    row!("a thousand GSSAPI tokens at once", "others are served", async |it: &Stage| {
        let request = SaslAuthenticateRequest { auth_bytes: invented(b"localhost").into(), ..Default::default() };
        let mut crowd = Vec::new();
        for _ in 0..crowd_size().min(1_000) {
            let mut client = shaken(it).await;
            client.send(2, &request).await;
            crowd.push(client);
        }
        it.others().await
    }),
];

/// A keytab with one key of `kafka/localhost@HOSTILE.TEST`.
pub fn keytab() -> Vec<u8> {
    let name = b"\0\x02\0\x0cHOSTILE.TEST\0\x05kafka\0\x09localhost";
    // The name's type, a timestamp, the key version, and the key's type and length.
    let entry = [&name[..], &[0, 0, 0, 1], &[0; 4], &[1], &[0, AES_256], &[0, 32], &[7; 32]].concat();
    [&[5, 2][..], &(entry.len() as u32).to_be_bytes(), &entry].concat()
}

async fn shaken(it: &Stage) -> Client {
    let mut client = it.connect_controller_sasl().await;
    assert_eq!(handshake(&mut client, "GSSAPI").await, "NONE");
    client
}

/// Why the node rejects a first token.
async fn cause(it: &Stage, token: &[u8]) -> String {
    let request = SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(token), ..Default::default() };
    let message = shaken(it).await.ask(2, &request).await.error_message;
    let text = message.as_deref().unwrap_or("accepted").trim_start_matches("Authentication failed: ");
    text.split_once("; ").map_or(text, |(cause, _remedy)| cause).to_owned()
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u8::try_from(content.len()) {
        Ok(short @ ..128) => vec![short],
        _ => [&[0x82][..], &(content.len() as u16).to_be_bytes()].concat(),
    };
    [&[tag][..], &length, &content].concat()
}

/// A sequence whose fields have the tags 0, 1 and so on.
fn fields(values: &[Vec<u8>]) -> Vec<u8> {
    let tagged: Vec<u8> = values.iter().zip(0xa0..).flat_map(|(value, tag)| der(tag, &[value])).collect();
    der(0x30, &[&tagged])
}

/// A well-formed AP-REQ (RFC 4120) for `kafka/HOST`, whose encrypted parts are zeros.
fn invented(host: &[u8]) -> Vec<u8> {
    let integer = |value: u8| der(0x02, &[&[value]]);
    let text = |text: &[u8]| der(0x1b, &[text]);
    let encrypted = || fields(&[integer(AES_256), integer(1), der(0x04, &[&[0; 100]])]);
    let service = fields(&[integer(1), der(0x30, &[&text(b"kafka"), &text(host)])]);
    let ticket = der(0x61, &[&fields(&[integer(5), text(b"HOSTILE.TEST"), service, encrypted()])]);
    let request = fields(&[integer(5), integer(14), der(0x03, &[&[0; 5]]), ticket, encrypted()]);
    der(0x60, &[KERBEROS, AP_REQ, &der(0x6e, &[&request])])
}
