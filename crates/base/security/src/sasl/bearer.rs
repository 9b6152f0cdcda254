//! OAUTHBEARER (RFC 7628): the client sends an identity provider's token instead of a password, optionally with
//! extensions, which are name-value pairs (KIP-342).
//!
//! ```text
//!  client ── n,,^Aauth=Bearer TOKEN^Aname=value^A^A ─▶
//!         ◀──────────────────── (nothing) ──────────── server    accepted
//!         ◀─────────── {"status":"invalid_token"} ─────           rejected:
//!         ── ^A ────────────────────────────────────▶             the client acknowledges, and the exchange fails
//! ```

use std::collections::BTreeMap;

use super::scram::{OTHER_AUTHORIZATION_ID, authorization_id_of};
use super::{Refused, Step};
use crate::jwt::{Accepted, TokenError};

/// The message with which a client acknowledges the server's error.
pub const BEARER_NOTED: &[u8] = b"\x01";

/// Separates the parts of a message.
const SEPARATOR: char = '\x01';
/// The key of the part that contains the token.
const TOKEN: &str = "auth";

/// The client's initial response.
#[derive(Debug, PartialEq, Eq)]
struct ClientFirst<'a> {
    authorization_id: String,
    token: &'a str,
}

/// The name of an invalid SASL extension.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the extension `{0}` is invalid: a name must consist of letters and must not be `auth`, and a value must be printable ASCII"
)]
pub struct MalformedExtension(pub String);

/// The token in a client's first message. `None` if the message is malformed.
pub fn token_of(message: &[u8]) -> Option<&str> {
    client_first(message).map(|first| first.token)
}

/// Handles the client's initial response. `validate` checks the token, and returns its user and remaining lifetime.
pub(super) fn respond(
    message: &[u8],
    validate: impl FnOnce(&str) -> Result<Accepted, TokenError>,
) -> Result<Step, Refused> {
    // With `log_only`, the server logs the reason, and the client learns only that its credentials are invalid.
    let first = client_first(message).ok_or(Refused::log_only("the first message is malformed"))?;
    match validate(first.token) {
        // The authorization id is the user as whom the client wants to act. It must be empty or the token's own user.
        Ok(Accepted { subject, .. }) if !["", &subject].contains(&first.authorization_id.as_str()) => {
            Err(OTHER_AUTHORIZATION_ID)
        }
        Ok(Accepted { subject, valid_for }) => {
            // The server's final message is empty. `by_token` refers only to Kafka's delegation tokens.
            Ok(Step::Done { token: Vec::new(), user: subject, by_token: false, valid_for: Some(valid_for) })
        }
        // Unlike `Err`, `Step::Refuse` first sends the error response and waits for the client's acknowledgement.
        Err(error) => Ok(Step::Refuse { answer: error_response(&error), reason: error.to_string() }),
    }
}

/// The error response of RFC 7628 §3.2.2. The scope comes from the node's configuration, not from the token.
fn error_response(error: &TokenError) -> String {
    let response = match error {
        TokenError::Scope(scope) => serde_json::json!({ "status": "insufficient_scope", "scope": scope }),
        _ => serde_json::json!({ "status": "invalid_token" }),
    };
    response.to_string()
}

/// Parses the client's initial response. `None` if it is malformed. Extensions are validated, and then ignored.
fn client_first(message: &[u8]) -> Option<ClientFirst<'_>> {
    let text = std::str::from_utf8(message).ok()?;
    let (header, parts) = text.strip_suffix("\x01\x01")?.split_once(SEPARATOR)?;
    // The GS2 header is `n,`, an optional authorization id, and a comma. `n` means no channel binding.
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

/// The token in `Bearer TOKEN`.
fn bearer(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start_matches(' ')).filter(|token| !token.is_empty())
}

fn is_extension(name: &str, value: &str) -> bool {
    let printable = |byte: u8| matches!(byte, 0x20..=0x7e | b'\t' | b'\r' | b'\n');
    let is_name = !name.is_empty() && name != TOKEN && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    is_name && !value.is_empty() && value.bytes().all(printable)
}

/// Builds the client's initial response from a token and SASL extensions.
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

    fn validate(token: &str) -> Result<Accepted, TokenError> {
        match token {
            "good" => Ok(Accepted { subject: "alice".to_owned(), valid_for: Duration::from_secs(7) }),
            "narrow" => Err(TokenError::Scope("write".to_owned())),
            _ => Err(TokenError::Signature),
        }
    }

    #[test]
    fn valid_token_authenticates() {
        let extensions = BTreeMap::from([("traceId".to_owned(), "1 = one".to_owned())]);
        let done = Step::Done {
            token: vec![],
            user: "alice".to_owned(),
            by_token: false,
            valid_for: Some(Duration::from_secs(7)),
        };
        assert_eq!(respond(&bearer_token("good", &extensions).unwrap(), validate).unwrap(), done);
        assert_eq!(respond(b"n,a=alice,\x01auth=bearer  good\x01\x01", validate).unwrap(), done);
        assert_eq!(respond(b"n,a=bob,\x01auth=Bearer good\x01\x01", validate), Err(OTHER_AUTHORIZATION_ID));
    }

    #[test]
    fn invalid_token_gets_the_rfc_7628_error_response() {
        let response = |token: &str| match respond(&bearer_token(token, &BTreeMap::new()).unwrap(), validate) {
            Ok(Step::Refuse { answer, .. }) => answer,
            other => panic!("{other:?}"),
        };
        assert_eq!(response("bad"), r#"{"status":"invalid_token"}"#);
        assert!(response("narrow").contains("insufficient_scope") && response("narrow").contains("write"));
    }

    #[test]
    fn malformed_message_is_rejected() {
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
            assert!(respond(wrong, validate).is_err(), "{}", wrong.escape_ascii());
        }
        for (name, value) in [("auth", "x"), ("trace-id", "x"), ("", "x"), ("a", ""), ("a", "\x01auth=Bearer x")] {
            assert!(bearer_token("good", &BTreeMap::from([(name.to_owned(), value.to_owned())])).is_err(), "{name}");
        }
    }
}
