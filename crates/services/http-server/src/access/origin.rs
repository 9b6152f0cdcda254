//! The sender of a request, for the history of changes. An instance that forwards a request passes this on in a header.
//!
//! Any caller can send that header, so the receiver also keeps what it has verified itself.

use crate::{Caller, Operation, Principal, Resource};
use activity_reports::changes::Change;
use axum::http::{HeaderMap, HeaderValue, header};

const HEADER: &str = "x-vltava-origin";
const MAX_USER_AGENT_BYTES: usize = 512;
/// Limit on the address from the header. The verified address follows it, and must remain when the history
/// truncates a long entry.
const MAX_ADDRESS_BYTES: usize = 128;

/// The caller of a request that may have been forwarded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    user: String,
    address: String,
    client: String,
}

impl Origin {
    /// The origin of a change that no request has caused. `source` says what has.
    pub fn without_caller(source: &str) -> Origin {
        Origin { client: source.to_owned(), ..Origin::default() }
    }

    /// The user, the address and the client (its `User-Agent`) to record for a request.
    ///
    /// The user in `HEADER` counts only if the sender is an instance of the service, which shows in its permission to
    /// write `state_topic`. The header's address is only a claim, so it is recorded as `CLAIM via` the verified sender.
    pub fn of(caller: &Caller, headers: &HeaderMap, state_topic: &str) -> Origin {
        let agent = headers.get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
        let mut origin = Origin {
            user: caller.principal().to_string(),
            address: caller.address().to_string(),
            client: String::from_utf8_lossy(&agent[..agent.len().min(MAX_USER_AGENT_BYTES)]).into_owned(),
        };
        let Some([user, address, client]) = forwarded(headers) else { return origin };

        // The users are equal if the instance has forwarded the caller's own password or token.
        let is_replaced = user != origin.user && speaks_for_others(caller, state_topic);
        let claimed = &address[..address.floor_char_boundary(MAX_ADDRESS_BYTES)];
        if is_replaced {
            origin.address = format!("{claimed} via {} at {}", origin.user, origin.address);
            origin.user = user;
        } else if address != origin.address {
            origin.address = format!("{claimed} via {}", origin.address);
        }
        // Any caller chooses its `User-Agent` freely, so the header's client needs no trust.
        Origin { client, ..origin }
    }

    /// The caller whose permissions decide a forwarded request: the one that a peer names, or else `sender` itself.
    pub fn caller(sender: Caller, headers: &HeaderMap, state_topic: &str) -> Caller {
        let named = forwarded(headers).filter(|_| speaks_for_others(&sender, state_topic));
        let Some([user, address, _]) = named else { return sender };
        let Ok(principal) = Principal::parse(&user) else { return sender };
        // Only the last part of `CLAIM via ADDRESS` is an address that the peer has seen.
        let seen = address.rsplit(' ').next().and_then(|text| text.parse().ok());
        sender.acting_for(principal, seen.unwrap_or_else(|| sender.address()))
    }

    /// The header for a request that is forwarded.
    pub fn headers(&self) -> HeaderMap {
        // DEL is the only character that JSON allows and a header does not.
        let json = serde_json::json!([self.user, self.address, self.client]).to_string().replace('\x7f', "\\u007f");
        let mut headers = HeaderMap::new();
        if let Ok(value) = HeaderValue::from_bytes(json.as_bytes()) {
            headers.insert(HEADER, value);
        }
        headers
    }

    /// A change by this caller, still without values.
    pub fn change(&self, action: &str, kind: &str, name: &str) -> Change {
        let Origin { user, address, client } = self.clone();
        Change { user, address, client, ..Change::new(action, kind, name) }
    }
}

/// The user, the address and the client in a request's header.
fn forwarded(headers: &HeaderMap) -> Option<[String; 3]> {
    serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()
}

/// Whether the sender is an instance of the service, which may name the caller of a request that it forwards.
/// An instance forwards a caller's password or token, so that request needs no such trust. For a caller with a
/// certificate, the instance presents its own. It gains nothing by naming another caller, because it could write the
/// change to the topic itself.
fn speaks_for_others(sender: &Caller, state_topic: &str) -> bool {
    // A principal that is not anonymous and has sent no `Authorization` header comes from a certificate.
    let has_certificate = sender.authorization().is_none() && *sender.principal() != Principal::anonymous();
    has_certificate && sender.may(Operation::Write, Resource::topic(state_topic))
}
