//! Reports the caller's principal and groups in tagged fields. Services and tools then need not derive them from a token.

use security::Principal;
use wire::UnknownTags;
use wire::tags::{PRINCIPAL_GROUPS_TAG, PRINCIPAL_TAG};

/// Adds them to a response if the request asks for them.
pub(crate) fn report(request: &UnknownTags, principal: Option<&Principal>, response: &mut UnknownTags) {
    let Some(principal) = wire::activity_tags::text(request, PRINCIPAL_TAG).and(principal) else { return };
    response.push(PRINCIPAL_TAG, principal.to_string().into());
    if !principal.groups().is_empty() {
        response.push(PRINCIPAL_GROUPS_TAG, principal.encode_groups().into());
    }
}
