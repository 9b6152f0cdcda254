//! Key stores, trust stores and certificates: PEM, PKCS#12 and JKS, intact and corrupt, with a password or without.
#![no_main]

use fuzz::{Input, pem};
use libfuzzer_sys::fuzz_target;
use tls::store::{StoreKind, identity, roots};
use tls::{Choice, ClientAuth, ServerTls, server_config};

fuzz_target!(|data: &[u8]| {
    let mut input = Input(data);
    let choice = input.byte();
    if choice >= pem::IN_SECTIONS {
        return serve_with(pem::text(input).as_bytes());
    }
    let kind = if choice & 1 == 0 { StoreKind::Pem } else { StoreKind::Java };
    // Without the store's password, its checksum is not verified, so the parser behind it gets arbitrary bytes.
    let password = (choice & 2 != 0).then_some("store-secret");
    let found = match choice & 4 {
        0 => identity(input.0, kind, password, Some("key-secret")).map(|identity| identity.chain),
        _ => roots(input.0, kind, password),
    };
    match found {
        Ok(certificates) => certificates.iter().for_each(|certificate| look_at(certificate)),
        Err(error) => drop(error.to_string()),
    }
    look_at(input.0);
});

/// What a listener does with a text that has its key and its certificates.
fn serve_with(text: &[u8]) {
    let Ok(identity) = identity(text, StoreKind::Pem, None, Some("secret")) else { return };
    identity.chain.iter().for_each(|certificate| look_at(certificate));
    let (roots, client_auth) = (identity.chain.clone(), ClientAuth::Required);
    let _ = server_config(ServerTls { identity, roots, client_auth, choice: Choice::all() });
}

/// Reads every field that the node uses from a certificate.
fn look_at(certificate: &[u8]) {
    let _ = (tls::subject(certificate), tls::valid_until(certificate).map(tls::day));
}
