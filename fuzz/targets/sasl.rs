//! SASL messages to a node and to a client. No client authenticates without the password, and no forged token is
//! accepted.
#![no_main]

use std::collections::BTreeMap;

use fuzz::login::{HASHES, NOW_MS, PASSWORD, USER, credential, judge, rules, server};
use fuzz::{Input, tokens};
use libfuzzer_sys::fuzz_target;
use security::jwt::{KeySet, UnsecuredRules, expires_at_ms};
use security::sasl::{ScramClient, Step, token_of};

const PLAIN: u8 = 2;

fuzz_target!(|data: &[u8]| {
    let mut input = Input(data);
    let mechanism = input.byte();
    if mechanism > 0x7f {
        return client(&mut input);
    }
    if mechanism == tokens::CLAIMS {
        return token(input.piece(), input.0);
    }
    let mut server = server(mechanism);
    while !input.is_empty() {
        let message = input.piece();
        let _ = token_of(message).map(expires_at_ms);
        match server.respond(message, credential, judge) {
            Ok(Step::Challenge(_)) => {}
            Ok(Step::Done { user, by_token, .. }) => {
                assert!(mechanism <= PLAIN && user == USER && !by_token);
                assert!(mechanism < PLAIN || message.ends_with(PASSWORD.as_bytes()));
                return;
            }
            Ok(Step::Refuse { .. }) | Err(_) => return,
        }
    }
});

/// Validates a token with the identity provider's signature, and one without a signature.
fn token(header: &[u8], claims: &[u8]) {
    let (unsigned, signed) = tokens::unsigned_and_signed(header, claims);
    assert!(rules().judge(&unsigned, &tokens::KEYS, NOW_MS).is_err() && judge(&signed).is_err());
    let scope = BTreeMap::from([("unsecuredValidatorRequiredScope".to_owned(), "read".to_owned())]);
    let unsecured = UnsecuredRules::of(&scope).expect("rules");
    for verdict in [rules().judge(&signed, &tokens::KEYS, NOW_MS), unsecured.judge(&unsigned, NOW_MS)] {
        match verdict {
            Ok(accepted) => assert!(!accepted.subject.trim().is_empty(), "a token stands for somebody"),
            Err(error) => drop(error.to_string()),
        }
    }
    let _ = expires_at_ms(&signed);
}

/// The client's side: messages from a server, and the keys from an identity provider.
fn client(input: &mut Input) {
    let mut client = ScramClient::new(HASHES[0], USER, PASSWORD, "of-the-client");
    let challenge = input.piece();
    // The server chooses the iteration count, and each iteration costs time.
    if challenge.ends_with(b"i=4096") {
        let _ = client.prove(challenge);
    }
    assert!(client.check(input.piece()).is_err(), "nobody else knows the password");
    let _ = KeySet::parse(input.0);
}
