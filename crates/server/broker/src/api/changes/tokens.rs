//! Changes of delegation tokens. Each names the token's owner, and has the token's id but never its HMAC.
//!
//! They go into the history of administrative changes. `describe` adds a request's change to `pending` before the
//! request is handled, and `settle` records it with the outcome in the response.

use activity_reports::changes::{action, kind};
use request_path::request::{Context, PendingChanges};
use types::{ErrorCode, TimestampMs};
use wire::{CreateDelegationTokenRequest, ExpireDelegationTokenRequest, RenewDelegationTokenRequest};

use super::Administrative;

const ID: &str = "token id";
const EXPIRY: &str = "expiry (ms)";

impl Administrative for CreateDelegationTokenRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        // A request that names no owner creates a token for its caller.
        let owner = match self.owner_principal_name.as_deref().filter(|name| !name.is_empty()) {
            Some(name) => format!("{}:{name}", self.owner_principal_type.as_deref().unwrap_or_default()),
            None => context.principal().map(ToString::to_string).unwrap_or_default(),
        };
        // The first argument tells a request's changes apart, and is empty for a single one. The result is `None` only
        // beyond the limit on the changes of one request.
        let Some(change) = pending.change("", action::CREATE, kind::TOKEN, &owner) else { return };

        let renewers =
            self.renewers.iter().map(|renewer| format!("{}:{}", renewer.principal_type, renewer.principal_name));
        // The arguments are the field's name, its old value and its new one.
        change.set("renewers", None, Some(Vec::from_iter(renewers).join(", ")).filter(|names| !names.is_empty()));
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        if response.error_code == 0 {
            // Each attempt creates a token of its own. If the request was repeated, an earlier attempt may have reached
            // a controller, so the history gets an unconfirmed entry for it. The timeout code gives that outcome.
            if let Some(earlier) = pending.get("").cloned().filter(|_| pending.is_repeated()) {
                pending.record(earlier, ErrorCode::RequestTimedOut.code());
            }
            if let Some(change) = pending.get("") {
                change.set(ID, None, Some(response.token_id.to_string()));
            }
        }
        settle_with_expiry(pending, response.error_code, response.expiry_timestamp_ms);
    }
}

impl Administrative for RenewDelegationTokenRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        describe_existing(context, pending, "renew", &self.hmac);
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        settle_with_expiry(pending, response.error_code, response.expiry_timestamp_ms);
    }
}

impl Administrative for ExpireDelegationTokenRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        describe_existing(context, pending, "expire", &self.hmac);
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        settle_with_expiry(pending, response.error_code, response.expiry_timestamp_ms);
    }
}

/// Describes a change of the token with this HMAC. The owner stays empty if this node does not know the token yet.
fn describe_existing(context: &Context, pending: &mut PendingChanges, action: &str, hmac: &[u8]) {
    let image = context.node.cluster.image();
    let token = context.node.tokens.find(hmac).and_then(|id| image.delegation_tokens().get(&id));
    let owner = token.map_or("", |token| token.0.owner.as_str());
    // The change is added even for an unknown token, and then has no values.
    let Some((change, token)) = pending.change("", action, kind::TOKEN, owner).zip(token) else { return };

    let id = token.0.token_id.to_string();
    // `set_requested` keeps a value that does not change, so the entry shows which token it concerns.
    change.set_requested(ID, Some(id.clone()), Some(id));
    // `settle_with_expiry` takes this value out again, and shows it only after a success.
    change.before.insert(EXPIRY.to_owned(), token.0.expiration_timestamp.to_string());
}

/// Records the change in the history with its outcome. The old and the new expiry are shown only after a success.
fn settle_with_expiry(pending: &mut PendingChanges, code: i16, expiry_ms: TimestampMs) {
    if let Some(change) = pending.get("") {
        let before = change.before.remove(EXPIRY);
        if code == 0 {
            change.set_requested(EXPIRY, before, Some(expiry_ms.to_string()));
        }
    }
    pending.settle_all(code);
}
