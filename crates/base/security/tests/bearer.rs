//! Signed tokens: the valid cases, and each reason for a rejection.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use security::jwt::{Accepted, KeySet, MAX_TOKEN_BYTES, SignedRules, TokenError, expires_at_ms};
use testkit::{SigningKey, jwk_set};

const NOW_MS: i64 = 1_700_000_000_000;
const CLAIMS: &str = r#"{"iss":"https://id.test","aud":["x","kafka"],"sub":"alice","iat":1700000000,"exp":1700000060}"#;

fn rules() -> SignedRules {
    SignedRules {
        issuer: "https://id.test".to_owned(),
        audiences: vec!["kafka".to_owned(), "other".to_owned()],
        clock_skew: Duration::from_secs(30),
        subject_claim: "sub".to_owned(),
        scope_claim: "scope".to_owned(),
    }
}

fn keys(keys: &[&SigningKey]) -> KeySet {
    KeySet::parse(jwk_set(keys).as_bytes()).expect("keys")
}

#[test]
fn tokens_of_the_provider_are_accepted() {
    let (rsa, ec) = (SigningKey::rsa("a"), SigningKey::ec("b"));
    let known = keys(&[&rsa, &ec]);
    for key in [&rsa, &ec] {
        let accepted = rules().judge(&key.sign(CLAIMS), &known, NOW_MS);
        let expected = Accepted { subject: "alice".to_owned(), valid_for: Duration::from_secs(60) };
        assert_eq!(accepted, Ok(expected), "{}", key.algorithm());
        assert_eq!(expires_at_ms(&key.sign(CLAIMS)), Ok(1_700_000_060_000));
    }
    // A token needs no `kid` if only one key matches.
    assert!(rules().judge(&rsa.sign_with(r#"{"alg":"RS256"}"#, CLAIMS), &known, NOW_MS).is_ok());
    let another_claim = SignedRules { subject_claim: "client".to_owned(), ..rules() };
    let token = ec.sign(&CLAIMS.replace("sub", "client"));
    assert_eq!(another_claim.judge(&token, &known, NOW_MS).unwrap().subject, "alice");
}

#[test]
fn each_invalid_claim_has_its_error() {
    let key = SigningKey::ec("a");
    let known = keys(&[&key]);
    let claim = |name: &str| TokenError::Claim(name.to_owned());
    let rows: &[(&str, &str, &str, TokenError)] = &[
        ("expired", "1700000060", "1699999970", TokenError::Expired),
        ("not valid yet", r#""iat""#, r#""nbf":1700000031,"iat""#, TokenError::NotYet),
        ("another issuer", "id.test", "id.test.evil", TokenError::Issuer),
        ("another audience", r#"["x","kafka"]"#, r#""kafka2""#, TokenError::Audience),
        ("no audience", r#""aud":["x","kafka"],"#, "", TokenError::Audience),
        ("an audience that is no text", r#"["x","kafka"]"#, r#"["kafka",1]"#, claim("aud")),
        ("no issuer", r#""iss":"https://id.test","#, "", claim("iss")),
        ("no end", r#","exp":1700000060"#, "", claim("exp")),
        ("an end that is no number", "1700000060", r#""1700000060""#, claim("exp")),
        ("no beginning", r#""iat":1700000000,"#, "", claim("iat")),
        ("no subject", r#""sub":"alice","#, "", claim("sub")),
        ("an empty subject", "alice", "", claim("sub")),
        ("a subject with blanks around it", "alice", " admin", claim("sub")),
        ("a scope that is no text", r#""sub""#, r#""scope":7,"sub""#, claim("scope")),
        ("a claim twice", r#""sub":"alice""#, r#""sub":"alice","sub":"admin""#, TokenError::Malformed),
    ];
    for (name, before, after, expected) in rows {
        let claims = CLAIMS.replace(before, after);
        assert_ne!(claims, CLAIMS, "{name}");
        assert_eq!(rules().judge(&key.sign(&claims), &known, NOW_MS).as_ref(), Err(expected), "{name}");
    }
}

#[test]
fn forged_signatures_are_rejected() {
    let (rsa, ec) = (SigningKey::rsa("a"), SigningKey::ec("b"));
    let known = keys(&[&rsa, &ec]);
    let judge = |token: &str| rules().judge(token, &known, NOW_MS);
    let encode = |text: &str| URL_SAFE_NO_PAD.encode(text);

    let unsigned = format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(CLAIMS));
    assert_eq!(judge(&unsigned), Err(TokenError::Algorithm));
    assert_eq!(
        judge(&unsigned.replace(&encode(r#"{"alg":"none"}"#), &encode(r#"{"alg":"NONE"}"#))),
        Err(TokenError::Algorithm)
    );

    // An HMAC whose secret is the public key.
    let signed = format!("{}.{}", encode(r#"{"alg":"HS256","kid":"a"}"#), encode(CLAIMS));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, rsa.public_key()), signed.as_bytes());
    assert_eq!(judge(&format!("{signed}.{}", URL_SAFE_NO_PAD.encode(tag.as_ref()))), Err(TokenError::Algorithm));

    // The token embeds its own key, or a URL for it.
    let untrusted = SigningKey::ec("b");
    let own = untrusted.jwk();
    for header in [
        format!(r#"{{"alg":"ES256","kid":"b","jwk":{own}}}"#),
        r#"{"alg":"ES256","kid":"b","jku":"https://evil.test/keys"}"#.to_owned(),
    ] {
        assert_eq!(judge(&untrusted.sign_with(&header, CLAIMS)), Err(TokenError::Signature), "{header}");
    }
    let elsewhere = untrusted.sign_with(r#"{"alg":"ES256","kid":"../../../etc/passwd"}"#, CLAIMS);
    assert_eq!(judge(&elsewhere), Err(TokenError::UnknownKey));

    for key in [&rsa, &ec] {
        let token = key.sign(CLAIMS);
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let tampered =
            format!("{}.{signature}", signed.replace(&encode(CLAIMS), &encode(&CLAIMS.replace("alice", "admin"))));
        assert_eq!(judge(&tampered), Err(TokenError::Signature), "{}", key.algorithm());
        assert_eq!(judge(&format!("{signed}.")), Err(TokenError::Signature));
        assert_eq!(judge(&format!("{signed}.{}", encode("short"))), Err(TokenError::Signature));
    }
    assert_eq!(
        judge(&SigningKey::rsa("a").sign(CLAIMS)),
        Err(TokenError::Signature),
        "another's key under the same name"
    );
}

#[test]
fn key_is_selected_by_algorithm_and_key_id() {
    let (rsa, ec) = (SigningKey::rsa("a"), SigningKey::ec("b"));
    let known = keys(&[&rsa, &ec]);
    let judge = |token: &str| rules().judge(token, &known, NOW_MS);
    let strange = SigningKey::ec("c").sign(CLAIMS);
    assert_eq!(judge(&strange), Err(TokenError::UnknownKey));
    assert!(known.may_lack_key_of(&strange) && !known.may_lack_key_of(&ec.sign(CLAIMS)));
    assert_eq!(judge(&ec.sign_with(r#"{"alg":"ES256","kid":"a"}"#, CLAIMS)), Err(TokenError::UnknownKey));
    assert_eq!(judge(&rsa.sign_with(r#"{"alg":"PS256","kid":"a"}"#, CLAIMS)), Err(TokenError::Signature));
    let two = keys(&[&ec, &SigningKey::ec("d")]);
    let nameless = ec.sign_with(r#"{"alg":"ES256"}"#, CLAIMS);
    assert_eq!(rules().judge(&nameless, &two, NOW_MS), Err(TokenError::WhichKey));

    let for_another = jwk_set(&[&rsa]).replace(r#""use""#, r#""alg":"PS256","use""#);
    let for_another = KeySet::parse(for_another.as_bytes()).unwrap();
    assert_eq!(rules().judge(&rsa.sign(CLAIMS), &for_another, NOW_MS), Err(TokenError::UnknownKey));
    let to_encrypt = jwk_set(&[&rsa]).replace(r#""sig""#, r#""enc""#);
    for nothing in [to_encrypt.as_str(), "", "{}", "[]", r#"{"keys":[]}"#, r#"{"keys":[{"kty":"oct","k":"AAAA"},7]}"#] {
        assert!(KeySet::parse(nothing.as_bytes()).is_err(), "{nothing}");
    }
}

#[test]
fn malformed_token_of_any_length_is_rejected() {
    let key = SigningKey::ec("a");
    let known = keys(&[&key]);
    let judge = |token: &str| rules().judge(token, &known, NOW_MS).unwrap_err();
    let padded = CLAIMS.replace("alice", &"a".repeat(MAX_TOKEN_BYTES));
    assert_eq!(judge(&key.sign(&padded)), TokenError::TooLong);
    assert_eq!(judge(&key.sign_with(r#"{"alg":"ES256","kid":"a","crit":["b64"]}"#, CLAIMS)), TokenError::Extensions);
    assert_eq!(judge(&key.sign_with(r#"{"alg":"none","alg":"ES256"}"#, CLAIMS)), TokenError::Malformed);
    let good = key.sign(CLAIMS);
    for wrong in
        ["", ".", "..", "a.b.c", &format!("{good}."), &format!("{good}="), &good.replacen('.', "", 1), &good[1..]]
    {
        assert_eq!(judge(wrong), TokenError::Malformed, "{wrong}");
    }
}

proptest::proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(bytes: Vec<u8>, header in ".{0,40}", claims in ".{0,40}") {
        let _ = security::sasl::token_of(&[b"n,,\x01auth=Bearer ", &bytes[..], b"\x01\x01"].concat());
        let _ = KeySet::parse(&bytes);
        let token = format!("{}.{}.AA", URL_SAFE_NO_PAD.encode(&header), URL_SAFE_NO_PAD.encode(&claims));
        proptest::prop_assert!(rules().judge(&token, &KeySet::default(), NOW_MS).is_err());
    }
}

#[test]
fn a_modulus_may_begin_with_zeros() {
    let key = SigningKey::rsa("a");
    let set = jwk_set(&[&key]).replace(r#""n":""#, r#""n":"AAAA"#);
    assert!(rules().judge(&key.sign(CLAIMS), &KeySet::parse(set.as_bytes()).expect("keys"), NOW_MS).is_ok());
}

#[test]
fn null_and_empty_scopes_are_accepted() {
    let key = SigningKey::ec("a");
    for scope in ["null", r#""""#, "[]", r#"[""]"#] {
        let claims = CLAIMS.replace(r#""sub""#, &format!(r#""scope":{scope},"sub""#));
        assert!(rules().judge(&key.sign(&claims), &keys(&[&key]), NOW_MS).is_ok(), "{scope}");
    }
}

#[test]
fn key_may_be_padded_or_use_the_standard_base64_alphabet() {
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};
    for key in [SigningKey::rsa("a"), SigningKey::ec("b")] {
        for engine in [URL_SAFE, STANDARD] {
            let mut set: serde_json::Value = serde_json::from_str(&jwk_set(&[&key])).unwrap();
            for name in ["n", "e", "x", "y"] {
                if let Some(value) = set["keys"][0].get_mut(name) {
                    *value = engine.encode(URL_SAFE_NO_PAD.decode(value.as_str().unwrap()).unwrap()).into();
                }
            }
            assert!(set.to_string().contains('='));
            assert_eq!(KeySet::parse(set.to_string().as_bytes()), Ok(keys(&[&key])));
        }
    }
}
