//! What is said at a login, to a node and to a client. Nobody gets in who does not know the password, and no token that somebody made up is accepted.
#![no_main]

use fuzz::Input;
use fuzz::login::{HASHES, PASSWORD, USER, credential, judge, server};
use libfuzzer_sys::fuzz_target;
use security::jwt::{KeySet, expires_at_ms};
use security::sasl::{ScramClient, Step, token_of};

const PLAIN: u8 = 2;

fuzz_target!(|data: &[u8]| {
    let mut input = Input(data);
    let mechanism = input.byte();
    if mechanism > 0x7f {
        return client(&mut input);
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

/// The same from the other side: a server, and an identity provider that tells its keys.
fn client(input: &mut Input) {
    let mut client = ScramClient::new(HASHES[0], USER, PASSWORD, "of-the-client");
    let challenge = input.piece();
    // Each round costs time, and the server says how many.
    if challenge.ends_with(b"i=4096") {
        let _ = client.prove(challenge);
    }
    assert!(client.check(input.piece()).is_err(), "nobody else knows the password");
    let _ = KeySet::parse(input.0);
}
