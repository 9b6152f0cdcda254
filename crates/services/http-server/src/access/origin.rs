//! The sender of a request, for the history of changes. An instance that forwards a request passes this on in a header.
//!
//! Any caller can send that header, so the receiver also keeps what it has verified itself.

use crate::{Caller, Operation, Principal, Resource};
use activity_reports::changes::Change;
use axum::http::{HeaderMap, HeaderValue, header};

const HEADER: &str = "x-vltava-origin";
const MAX_USER_AGENT_BYTES: usize = 512;
/// The real address follows the one in the header, and must survive the shortening of a change.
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

    /// `state_topic` is the topic that only the service's instances may write.
    pub fn of(caller: &Caller, headers: &HeaderMap, state_topic: &str) -> Origin {
        let agent = headers.get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
        let mut origin = Origin {
            user: caller.principal().to_string(),
            address: caller.address().to_string(),
            client: String::from_utf8_lossy(&agent[..agent.len().min(MAX_USER_AGENT_BYTES)]).into_owned(),
        };
        let forwarded = headers.get(HEADER).and_then(|it| serde_json::from_slice::<[String; 3]>(it.as_bytes()).ok());
        let Some([user, address, client]) = forwarded else { return origin };

        // A password or a token is forwarded. For a caller with a certificate, the instance presents its own.
        let has_certificate = caller.authorization().is_none() && *caller.principal() != Principal::anonymous();
        let is_replaced =
            has_certificate && user != origin.user && caller.may(Operation::Write, Resource::topic(state_topic));
        let claimed = &address[..address.floor_char_boundary(MAX_ADDRESS_BYTES)];
        if is_replaced {
            origin.address = format!("{claimed} via {} at {}", origin.user, origin.address);
            origin.user = user;
        } else if address != origin.address {
            origin.address = format!("{claimed} via {}", origin.address);
        }
        Origin { client, ..origin }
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
