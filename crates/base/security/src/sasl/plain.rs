//! PLAIN (RFC 4616): `[authorization id] NUL user NUL password`, checked against a list of users.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use super::{Refused, Step, same_secret};
use crate::jaas::LoginModule;

/// The prefix of the login module options that define users.
const USER_OPTION: &str = "user_";
/// The prefix for a user's second password, which is used during a rotation. Apache Kafka ignores this option.
const ALTERNATE_OPTION: &str = "alternate_user_";

/// Users and the digests of their passwords. The passwords themselves are not stored.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PlainUsers(BTreeMap<String, [[u8; SHA256_OUTPUT_LEN]; 2]>);

impl PlainUsers {
    /// The users of a login module: its options `user_<name>` and `alternate_user_<name>`.
    pub fn of(module: &LoginModule) -> PlainUsers {
        let users =
            module.options.iter().filter_map(|(option, password)| Some((option.strip_prefix(USER_OPTION)?, password)));
        let digests = users.map(|(name, password)| {
            // A user without a second password has the first one twice, so that every check compares two digests.
            let alternate = module.options.get(&format!("{ALTERNATE_OPTION}{name}")).unwrap_or(password);
            (name.to_owned(), [password, alternate].map(|secret| digest_of(secret.as_bytes())))
        });
        PlainUsers(digests.collect())
    }

    /// Whether the user exists. This is for a client that has authenticated, because its time depends on the result.
    pub fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// Whether the password is valid for the user. The check takes the same time for an unknown user.
    fn is_valid_password(&self, user: &str, password: &[u8]) -> bool {
        let given = digest_of(password);
        let known = self.0.get(user);
        // An unknown user is compared with zeros, and `|` does not short-circuit, so both comparisons always run.
        let [first, second] = known.unwrap_or(&[[0; SHA256_OUTPUT_LEN]; 2]);
        let same = same_secret(&given, first) | same_secret(&given, second);
        same && known.is_some()
    }
}

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlainUsers({} users, hidden)", self.0.len())
    }
}

fn digest_of(password: &[u8]) -> [u8; SHA256_OUTPUT_LEN] {
    let mut bytes = [0; SHA256_OUTPUT_LEN];
    bytes.copy_from_slice(digest(&SHA256, password).as_ref());
    bytes
}

/// The server side of one exchange.
#[derive(Debug)]
pub struct PlainServer {
    users: Arc<PlainUsers>,
}

impl PlainServer {
    /// Creates a server that authenticates these users.
    pub fn new(users: Arc<PlainUsers>) -> PlainServer {
        PlainServer { users }
    }

    /// Handles the client's only message. The reason of a `client_visible` rejection may be sent to the client.
    pub fn respond(&mut self, token: &[u8]) -> Result<Step, Refused> {
        const MALFORMED: Refused = Refused::client_visible("Invalid SASL/PLAIN response: expected 3 tokens");
        let text = std::str::from_utf8(token).map_err(|_| MALFORMED)?;
        let mut parts = text.split('\0');
        let (Some(authorization_id), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(MALFORMED);
        };

        if user.is_empty() {
            return Err(Refused::client_visible("Authentication failed: username not specified"));
        }
        if password.is_empty() {
            return Err(Refused::client_visible("Authentication failed: password not specified"));
        }
        if !self.users.is_valid_password(user, password.as_bytes()) {
            return Err(Refused::client_visible("Authentication failed: Invalid username or password"));
        }
        // The authorization id is the user as whom the client wants to act. Like SCRAM, PLAIN rejects another user.
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(super::scram::OTHER_AUTHORIZATION_ID);
        }
        // `token` is the server's final message, which PLAIN lacks. `by_token` is for delegation tokens, and
        // `valid_for` for credentials that expire.
        Ok(Step::Done { token: Vec::new(), user: user.to_owned(), by_token: false, valid_for: None })
    }
}

/// Builds the client's message.
pub fn plain_token(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(token: &[u8]) -> Result<Step, Refused> {
        let line = "x required username=u password=p user_alice=\"secret\" user_bob=\"b\";";
        let users = PlainUsers::of(&LoginModule::parse(line).unwrap()[0]);
        assert!(!format!("{users:?}").contains("secret"));
        PlainServer::new(Arc::new(users)).respond(token)
    }

    #[test]
    fn only_the_correct_password_authenticates() {
        let done = Step::Done { token: Vec::new(), user: "alice".to_owned(), by_token: false, valid_for: None };
        assert_eq!(answer(&plain_token("alice", "secret")).unwrap(), done);
        assert_eq!(answer(b"alice\0alice\0secret").unwrap(), done);
        for token in [&b"\0alice\0wrong"[..], b"\0alice\0b", b"\0carol\0secret", b"\0u\0p"] {
            assert_eq!(answer(token).unwrap_err().reason, "Authentication failed: Invalid username or password");
        }
    }

    #[test]
    fn an_alternate_password_is_valid_for_its_own_user_only() {
        let line = "x required user_a=old alternate_user_a=new user_b=other alternate_user_c=new;";
        let users = PlainUsers::of(&LoginModule::parse(line).unwrap()[0]);
        assert!(users.is_valid_password("a", b"old") && users.is_valid_password("a", b"new"));
        assert!(
            !users.is_valid_password("a", b"other")
                && !users.is_valid_password("b", b"new")
                && !users.is_valid_password("c", b"new")
        );
    }

    #[test]
    fn authorization_id_must_match_the_user() {
        let refused = answer(b"bob\0alice\0secret").unwrap_err();
        assert!(refused.reason.contains("authorization id"), "{refused}");
    }

    #[test]
    fn message_without_three_parts_is_rejected() {
        for token in [&b""[..], b"alice", b"\0alice", b"\0alice\0secret\0", b"\0\xff\0x", b"\0\0secret", b"\0alice\0"] {
            assert!(answer(token).is_err(), "{token:?}");
        }
    }
}
