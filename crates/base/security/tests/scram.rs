//! SCRAM: the RFC's test vectors, and the messages that must be rejected.

use security::sasl::*;

const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
/// `W22ZaJ0SNY7soEsUEjb6gQ==`.
const SALT: [u8; 16] = [0x5b, 0x6d, 0x99, 0x68, 0x9d, 0x12, 0x35, 0x8e, 0xec, 0xa0, 0x4b, 0x14, 0x12, 0x36, 0xfa, 0x81];

fn credential(hash: ScramHash) -> ScramCredential {
    ScramCredential::of_password(hash, "pencil", &SALT, 4096)
}

fn server(hash: ScramHash) -> ScramServer {
    ScramServer::new(hash, SERVER_NONCE.to_owned(), [7; 16])
}

/// Sends two messages to a server and returns its final result.
fn exchange(hash: ScramHash, first: &[u8], last: impl FnOnce(&[u8]) -> Vec<u8>) -> Result<Step, Refused> {
    let mut server = server(hash);
    let find = |hash: ScramHash, name: ScramName<'_>| {
        matches!(name, ScramName::User("user") | ScramName::Token("token")).then(|| credential(hash))
    };
    let challenge = match server.respond(first, find)? {
        Step::Challenge(challenge) => challenge,
        done => panic!("{done:?} after one message"),
    };
    server.respond(&last(&challenge), find)
}

#[test]
fn exchange_matches_the_rfc_7677_test_vector() {
    let mut client = ScramClient::new(ScramHash::Sha256, "user", "pencil", CLIENT_NONCE);
    let mut server = server(ScramHash::Sha256);
    assert_eq!(client.first(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    let challenge = server.respond(&client.first(), |hash, _| Some(credential(hash))).unwrap();
    let expected = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    assert_eq!(challenge, Step::Challenge(expected.to_vec()));
    let proof = client.prove(expected).unwrap();
    assert_eq!(
        String::from_utf8(proof.clone()).unwrap(),
        "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    );
    let Step::Done { token, user, by_token: false, .. } = server.respond(&proof, |_, _| None).unwrap() else {
        panic!("not done")
    };
    assert_eq!(String::from_utf8(token.clone()).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(user, "user");
    client.check(&token).unwrap();
}

/// The same exchange with SHA-512, computed with another implementation (Python's hashlib and hmac).
#[test]
fn sha_512_agrees_with_another_implementation() {
    let mut client = ScramClient::new(ScramHash::Sha512, "user", "pencil", CLIENT_NONCE);
    let last = |challenge: &[u8]| client.prove(challenge).unwrap();
    let Step::Done { token, .. } = exchange(ScramHash::Sha512, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO", last).unwrap()
    else {
        panic!("not done")
    };
    client.check(&token).unwrap();
    assert_eq!(String::from_utf8(token).unwrap(), SHA_512_SIGNATURE);
}

const SHA_512_SIGNATURE: &str =
    "v=ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==";

#[test]
fn a_wrong_password_and_an_unknown_user_look_alike() {
    for (user, password) in [("user", "crayon"), ("nobody", "pencil")] {
        let mut client = ScramClient::new(ScramHash::Sha256, user, password, CLIENT_NONCE);
        let first = client.first();
        let mut iterations = String::new();
        let refused = exchange(ScramHash::Sha256, &first, |challenge| {
            iterations = String::from_utf8_lossy(challenge).rsplit_once("i=").unwrap().1.to_owned();
            client.prove(challenge).unwrap()
        });
        assert!(!refused.unwrap_err().may_be_told);
        assert_eq!(iterations, "4096");
    }
    let salt_of = |user: &str| server(ScramHash::Sha256).respond(format!("n,,n={user},r=x").as_bytes(), |_, _| None);
    assert_eq!(salt_of("a"), salt_of("a"), "a salt that changes would give the decoy away");
    assert_ne!(salt_of("a"), salt_of("b"));
}

#[test]
fn decoy_credential_resembles_a_real_one() {
    let letters = &b"1k3jv8ajpz2yq7m6c4x0w9t5b"[..];
    let decoy =
        |user: &str, secret: &[u8]| ScramCredential::of_nobody(ScramHash::Sha256, user, secret, Some((letters, 8192)));
    let (salt, iterations) = (decoy("a", b"secret").salt, decoy("a", b"secret").iterations);
    assert_eq!((salt.len(), iterations), (letters.len(), 8192));
    assert!(salt.iter().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()), "as Kafka's tools make them");
    assert!(salt != decoy("b", b"secret").salt && salt != decoy("a", b"another").salt);
    let long = ScramCredential::of_nobody(ScramHash::Sha256, "a", b"secret", Some((&[0xff; 100][..], 4096)));
    assert_eq!(long.salt.len(), 100);

    let mut server = server(ScramHash::Sha256);
    let mut client = ScramClient::new(ScramHash::Sha256, "a", "pencil", CLIENT_NONCE);
    let Ok(Step::Challenge(challenge)) = server.respond(&client.first(), |_, _| Some(decoy("a", b"secret"))) else {
        panic!("no challenge")
    };
    let refused = server.respond(&client.prove(&challenge).unwrap(), |_, _| None).unwrap_err();
    assert!(!refused.may_be_told && refused.reason == "the user does not exist");
}

#[test]
fn wrong_nonce_header_or_proof_is_rejected() {
    let first = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    let proven = |challenge: &[u8]| {
        let mut client = ScramClient::new(ScramHash::Sha256, "user", "pencil", CLIENT_NONCE);
        String::from_utf8(client.prove(challenge).unwrap()).unwrap()
    };
    type Change = fn(String) -> String;
    let changes: [(&str, Change); 6] = [
        ("only the server's nonce", |text| text.replace("r=rOprNGfwEbeRWgbNEkqO", "r=")),
        ("the client's nonce changed", |text| text.replace("r=rO", "r=ro")),
        ("another header", |text| text.replace("c=biws", "c=eSws")),
        ("a proof of another length", |text| text.split(",p=").next().unwrap().to_owned() + ",p=AAAA"),
        ("an empty proof", |text| text.split(",p=").next().unwrap().to_owned() + ",p="),
        ("a changed proof", |text| text.replace("p=dH", "p=eH")),
    ];
    assert!(exchange(ScramHash::Sha256, first, |challenge| proven(challenge).into_bytes()).is_ok());
    for (name, change) in changes {
        let refused = exchange(ScramHash::Sha256, first, |challenge| change(proven(challenge)).into_bytes());
        assert!(refused.is_err(), "{name}");
    }
}

/// CVE-2024-56128: Kafka compared only the server's half of the nonce.
#[test]
fn the_whole_nonce_is_compared() {
    let extended = format!("r=another{CLIENT_NONCE}");
    let tripled = format!("r={}", CLIENT_NONCE.repeat(3));
    for half in ["r=", "r=another", &extended, &tripled] {
        let mut client = ScramClient::new(ScramHash::Sha256, "user", "pencil", CLIENT_NONCE);
        let refused = exchange(ScramHash::Sha256, &client.first(), |challenge| {
            let last = String::from_utf8(client.prove(challenge).unwrap()).unwrap();
            last.replace(&format!("r={CLIENT_NONCE}"), half).into_bytes()
        });
        assert_eq!(refused.unwrap_err().reason, "the nonce in the final message does not match");
    }
}

#[test]
fn authorization_id_must_match_and_a_token_is_not_a_user() {
    let refused = exchange(ScramHash::Sha256, b"n,a=other,n=user,r=abc", |_| Vec::new()).unwrap_err();
    assert!(refused.may_be_told && refused.reason.contains("authorization id"));
    for (user, passes) in [("token", true), ("user", false)] {
        let mut client = ScramClient::new(ScramHash::Sha256, user, "pencil", CLIENT_NONCE).with_token();
        let done = exchange(ScramHash::Sha256, &client.first(), |challenge| client.prove(challenge).unwrap());
        assert_eq!(matches!(done, Ok(Step::Done { by_token: true, .. })), passes, "{user}");
    }
}

#[test]
fn finished_exchange_rejects_further_messages() {
    let mut server = server(ScramHash::Sha256);
    assert!(server.respond(b"nonsense", |_, _| None).is_err());
    assert!(server.respond(b"n,,n=user,r=abc", |hash, _| Some(credential(hash))).is_err());
}

#[test]
fn client_rejects_invalid_server_messages() {
    let mut client = ScramClient::new(ScramHash::Sha256, "user", "pencil", "abc");
    assert_eq!(client.prove(b"r=abX,s=AAAA,i=4096"), Err(ScramError::Nonce));
    assert_eq!(client.prove(b"r=abc,s=AAAA,i=4096"), Err(ScramError::Nonce));
    assert_eq!(client.prove(b"r=abcd,s=AAAA,i=1"), Err(ScramError::Iterations(1)));
    assert_eq!(client.prove(b"r=abcd,s=AAAA,i=2000000000"), Err(ScramError::Iterations(2_000_000_000)));
    assert_eq!(client.check(b"v=AAAA"), Err(ScramError::Signature), "no proof was made yet");
    client.prove(b"r=abcd,s=AAAA,i=4096").unwrap();
    assert_eq!(client.check(b"v=AAAA"), Err(ScramError::Signature));
    assert_eq!(client.check(b"e=invalid-proof"), Err(ScramError::Malformed));
}

#[test]
fn either_password_of_a_rotation_authenticates_and_gets_its_own_signature() {
    for hash in [ScramHash::Sha256, ScramHash::Sha512] {
        let of = |password| ScramCredential::of_password(hash, password, &SALT, 4096);
        let verified = |password: &str, old: Option<ScramCredential>| {
            let mut client = ScramClient::new(hash, "user", password, CLIENT_NONCE);
            let mut server = server(hash);
            let passwords = ScramPasswords { current: of("new"), old };
            let Ok(Step::Challenge(challenge)) = server.respond_with_passwords(&client.first(), |_, _| Some(passwords))
            else {
                panic!("no challenge")
            };
            if let Ok(Step::Done { token, .. }) = server.respond(&client.prove(&challenge).unwrap(), |_, _| None) {
                client.check(&token).unwrap();
            }
            server.verified()
        };

        assert_eq!(verified("new", Some(of("old"))), Some(VerifiedPassword { id: of("new").id(), is_old: false }));
        assert_eq!(verified("old", Some(of("old"))), Some(VerifiedPassword { id: of("old").id(), is_old: true }));
        assert_eq!(verified("other", Some(of("old"))), None);
        assert_eq!(verified("old", None), None);
    }
}
