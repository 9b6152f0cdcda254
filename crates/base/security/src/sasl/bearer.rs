//! OAUTHBEARER (RFC 7628): a token of an identity provider instead of a password; beside it extensions, which are texts with a name (KIP-342).
//!
//! ```text
//!  client ── n,,^Aauth=Bearer TOKEN^Aname=value^A^A ─▶
//!         ◀──────────────────── (nothing) ──────────── server    accepted
//!         ◀─────────── {"status":"invalid_token"} ─────           refused:
//!         ── ^A ────────────────────────────────────▶             the client has taken note, and the exchange fails
//! ```

use std::collections::BTreeMap;

use super::scram::{OTHER_AUTHORIZATION_ID, authorization_id_of};
use super::{Refused, Step};
use crate::jwt::{Accepted, TokenError};

/// What a client answers to a refusal.
pub const BEARER_NOTED: &[u8] = b"\x01";

/// Stands between the parts of a message.
const SEPARATOR: char = '\x01';
/// The name of the part with the token.
const TOKEN: &str = "auth";

/// What a client sends.
#[derive(Debug, PartialEq, Eq)]
struct ClientFirst<'a> {
    authorization_id: String,
    token: &'a str,
}

/// An extension cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the extension `{0}` is invalid: a name must consist of letters and must not be `auth`, and a value must be printable ASCII"
)]
pub struct MalformedExtension(pub String);

/// The token in a client's first message, if it is one.
pub fn token_of(message: &[u8]) -> Option<&str> {
    client_first(message).map(|first| first.token)
}

/// Takes the client's only message. `judge` says whom a token stands for.
pub(super) fn respond(
    message: &[u8],
    judge: impl FnOnce(&str) -> Result<Accepted, TokenError>,
) -> Result<Step, Refused> {
    let first = client_first(message).ok_or(Refused::quietly("the first message is malformed"))?;
    match judge(first.token) {
        Ok(Accepted { subject, .. }) if !["", &subject].contains(&first.authorization_id.as_str()) => {
            Err(OTHER_AUTHORIZATION_ID)
        }
        Ok(Accepted { subject, valid_for }) => {
            Ok(Step::Done { token: Vec::new(), user: subject, by_token: false, valid_for: Some(valid_for) })
        }
        Err(error) => Ok(Step::Refuse { answer: refusal(&error), reason: error.to_string() }),
    }
}

/// RFC 7628 §3.2.2. The scope is one that the node's configuration names.
fn refusal(error: &TokenError) -> String {
    let told = match error {
        TokenError::Scope(scope) => serde_json::json!({ "status": "insufficient_scope", "scope": scope }),
        _ => serde_json::json!({ "status": "invalid_token" }),
    };
    told.to_string()
}

fn client_first(message: &[u8]) -> Option<ClientFirst<'_>> {
    let text = std::str::from_utf8(message).ok()?;
    let (header, parts) = text.strip_suffix("\x01\x01")?.split_once(SEPARATOR)?;
    let authorization_id = authorization_id_of(header.strip_prefix("n,")?.strip_suffix(',')?)?;
    let mut token = None;
    for part in parts.split(SEPARATOR) {
        let (name, value) = part.split_once('=')?;
        match name {
            TOKEN if token.is_none() => token = Some(bearer(value)?),
            _ if is_extension(name, value) => {}
            _ => return None,
        }
    }
    Some(ClientFirst { authorization_id, token: token? })
}

fn bearer(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start_matches(' ')).filter(|token| !token.is_empty())
}

fn is_extension(name: &str, value: &str) -> bool {
    let printable = |byte: u8| matches!(byte, 0x20..=0x7e | b'\t' | b'\r' | b'\n');
    let is_name = !name.is_empty() && name != TOKEN && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    is_name && !value.is_empty() && value.bytes().all(printable)
}

/// What a client sends, with extensions by name.
pub fn bearer_token(token: &str, extensions: &BTreeMap<String, String>) -> Result<Vec<u8>, MalformedExtension> {
    let mut message = format!("n,,\x01{TOKEN}=Bearer {token}\x01");
    for (name, value) in extensions {
        if !is_extension(name, value) {
            return Err(MalformedExtension(name.clone()));
        }
        message.push_str(&format!("{name}={value}\x01"));
    }
    message.push(SEPARATOR);
    Ok(message.into_bytes())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn judge(token: &str) -> Result<Accepted, TokenError> {
        match token {
            "good" => Ok(Accepted { subject: "alice".to_owned(), valid_for: Duration::from_secs(7) }),
            "narrow" => Err(TokenError::Scope("write".to_owned())),
            _ => Err(TokenError::Signature),
        }
    }

    #[test]
    fn a_token_that_is_accepted_is_enough() {
        let extensions = BTreeMap::from([("traceId".to_owned(), "1 = one".to_owned())]);
        let done = Step::Done {
            token: vec![],
            user: "alice".to_owned(),
            by_token: false,
            valid_for: Some(Duration::from_secs(7)),
        };
        assert_eq!(respond(&bearer_token("good", &extensions).unwrap(), judge).unwrap(), done);
        assert_eq!(respond(b"n,a=alice,\x01auth=bearer  good\x01\x01", judge).unwrap(), done);
        assert_eq!(respond(b"n,a=bob,\x01auth=Bearer good\x01\x01", judge), Err(OTHER_AUTHORIZATION_ID));
    }

    #[test]
    fn a_refusal_is_said_in_the_mechanisms_own_words() {
        let told = |token: &str| match respond(&bearer_token(token, &BTreeMap::new()).unwrap(), judge) {
            Ok(Step::Refuse { answer, .. }) => answer,
            other => panic!("{other:?}"),
        };
        assert_eq!(told("bad"), r#"{"status":"invalid_token"}"#);
        assert!(told("narrow").contains("insufficient_scope") && told("narrow").contains("write"));
    }

    #[test]
    fn what_has_another_form_is_refused() {
        for wrong in [
            &b""[..],
            b"\x01",
            b"n,,\x01\x01",
            b"n,,auth=Bearer good",
            b"n,,\x01auth=Bearer good\x01",
            b"n,,\x01auth=Basic good\x01\x01",
            b"n,,\x01auth=Bearer \x01\x01",
            b"n,,\x01auth=Bearer good\x01auth=Bearer bad\x01\x01",
            b"n,,\x01auth=Bearer good\x01trace-id=1\x01\x01",
            b"n,,\x01host=a\x01\x01",
            b"p=tls-unique,,\x01auth=Bearer good\x01\x01",
            b"n,b=alice,\x01auth=Bearer good\x01\x01",
            b"n,,\x01auth=Bearer good\xff\x01\x01",
        ] {
            assert!(respond(wrong, judge).is_err(), "{}", wrong.escape_ascii());
        }
        for (name, value) in [("auth", "x"), ("trace-id", "x"), ("", "x"), ("a", ""), ("a", "\x01auth=Bearer x")] {
            assert!(bearer_token("good", &BTreeMap::from([(name.to_owned(), value.to_owned())])).is_err(), "{name}");
        }
    }
}
