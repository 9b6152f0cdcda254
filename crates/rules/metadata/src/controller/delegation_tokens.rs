//! Creates, renews and expires delegation tokens (CreateDelegationToken, key 38; RenewDelegationToken, 39;
//! ExpireDelegationToken, 40; KIP-48).
//!
//! A token authenticates as its owner until it expires, and can be renewed up to its maximum lifetime. The controller
//! never sees its secret: the caller has already looked up the token's id. The rules are those of Kafka's
//! `DelegationTokenControlManager`, except that a deleted SCRAM user loses its tokens.

use std::collections::BTreeSet;

use internal_records::{DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord};
use state_machine::Now;
use types::{ErrorCode, Str, TimestampMs};

use super::draft::Draft;
use super::soft::Soft;
use crate::Refusal;
use crate::image::size;

/// The maximum number of tokens in the cluster.
pub const MAX_DELEGATION_TOKENS: usize = 100_000;
/// The maximum number of tokens of one owner, so that one principal cannot use up the cluster's limit.
const MAX_TOKENS_PER_OWNER: usize = 1_000;
/// The most renewers of a token: each renewal writes them again.
const MAX_RENEWERS: usize = 100;
/// The limit on the bytes of all names in a token. A string in a record can have at most 32,767 bytes.
const MAX_NAMES_BYTES: usize = 16 * 1024;
/// The number of expired tokens that one decision removes. The next decision follows at once.
const REMOVED_AT_ONCE: usize = 1_000;

/// Creates a token. Principals have the form `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateDelegationToken {
    /// Its id, which must be new.
    pub token_id: Str,
    /// The principal as which the token authenticates.
    pub owner: Str,
    /// The principal that sent the request.
    pub requester: Str,
    /// The other principals that may renew and expire it.
    pub renewers: Vec<Str>,
    /// Its maximum lifetime, including all renewals. A value of 0 or less selects the configured maximum.
    pub max_lifetime_ms: i64,
}

/// Renews a token, or brings its expiry forward.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeDelegationToken {
    /// The token's id.
    pub token_id: Str,
    /// The principal that sent the request.
    pub requester: Str,
    /// The time from now until the token expires.
    pub period_ms: i64,
}

/// The timestamps of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenTimes {
    /// When it was issued.
    pub issued_ms: TimestampMs,
    /// When it expires.
    pub expires_ms: TimestampMs,
    /// The end of its maximum lifetime.
    pub last_ms: TimestampMs,
}

/// Creates a token. It expires after `delegation.token.expiry.time.ms` unless it is renewed, and at the end of its
/// maximum lifetime at the latest.
/// `draft` collects the metadata records of the controller's current decision, and has the image with them applied.
pub(super) fn create(draft: &mut Draft<'_>, now: Now, command: CreateDelegationToken) -> Result<TokenTimes, Refusal> {
    if !draft.image().metadata_version().has_delegation_tokens() {
        let message = "The current metadata.version does not support delegation tokens.";
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    let names = [&command.owner, &command.requester].into_iter().chain(&command.renewers);
    if names.map(|name| name.len()).sum::<usize>() > MAX_NAMES_BYTES {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "The owner and renewer names are too long."));
    }
    if command.renewers.len() > MAX_RENEWERS {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("A token can have at most {MAX_RENEWERS} renewers."),
        ));
    }

    let options = draft.options();
    let longest = options.token_max_lifetime_ms;
    let lifetime = if command.max_lifetime_ms > 0 { longest.min(command.max_lifetime_ms) } else { longest };
    let last_ms = now.wall_ms.saturating_add(lifetime);
    let expires_ms = last_ms.min(now.wall_ms.saturating_add(options.token_expiry_ms));

    // `detached` copies a text, so that the stored token does not keep the request's buffer alive.
    let record = DelegationTokenRecord {
        owner: command.owner.detached(),
        requester: command.requester.detached(),
        renewers: command.renewers.iter().map(Str::detached).collect(),
        issue_timestamp: now.wall_ms,
        max_timestamp: last_ms,
        expiration_timestamp: expires_ms,
        token_id: command.token_id.detached(),
        ..Default::default()
    };
    check_capacity(draft, &record)?;
    draft.push(MetadataRecord::DelegationToken(record));
    Ok(TokenTimes { issued_ms: now.wall_ms, expires_ms, last_ms })
}

/// Any authenticated principal may create tokens. Tokens therefore get a quarter of the memory for entries, which
/// leaves the rest to administrators. One owner gets half of that quarter.
/// The entries are configs, quotas, ACLs, credentials and tokens.
fn check_capacity(draft: &Draft<'_>, new: &DelegationTokenRecord) -> Result<(), Refusal> {
    let image = draft.image();
    let size = size::of_token(new);
    let (own_count, own_bytes) = image.tokens_of(&new.owner);
    let share = draft.options().max_entry_bytes / 4;
    let message = if own_count >= MAX_TOKENS_PER_OWNER || own_bytes + size > share / 2 {
        "The owner already has too many delegation tokens.".to_owned()
    } else if image.delegation_tokens().len() >= MAX_DELEGATION_TOKENS {
        format!("The limit of {MAX_DELEGATION_TOKENS} delegation tokens is reached.")
    } else if image.token_bytes() + size > share {
        format!("Delegation tokens are limited to {share} bytes, a quarter of vltava.metadata.memory.bytes.")
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

/// Renews a token, and returns its new expiry time.
/// A period of 0 or less selects the configured expiry time, which is also the maximum.
pub(super) fn renew(draft: &mut Draft<'_>, now: Now, command: &ChangeDelegationToken) -> Result<TimestampMs, Refusal> {
    let record = changeable_token(draft, now, command)?;
    let longest = draft.options().token_expiry_ms;
    let period = if command.period_ms > 0 { longest.min(command.period_ms) } else { longest };
    Ok(extend(draft, record, now.wall_ms.saturating_add(period)))
}

/// Expires a token: at once if the period is negative, otherwise after the period.
/// Returns its new expiry time.
pub(super) fn expire(draft: &mut Draft<'_>, now: Now, command: &ChangeDelegationToken) -> Result<TimestampMs, Refusal> {
    let record = changeable_token(draft, now, command)?;
    if command.period_ms >= 0 {
        return Ok(extend(draft, record, now.wall_ms.saturating_add(command.period_ms)));
    }
    remove(draft, record.token_id);
    Ok(now.wall_ms)
}

/// Sets the expiry to `until_ms`, but not beyond the maximum lifetime, and returns it. That can also shorten the
/// token's life.
fn extend(draft: &mut Draft<'_>, record: DelegationTokenRecord, until_ms: TimestampMs) -> TimestampMs {
    let expires_ms = record.max_timestamp.min(until_ms);
    draft.push(MetadataRecord::DelegationToken(DelegationTokenRecord { expiration_timestamp: expires_ms, ..record }));
    expires_ms
}

/// Removes the tokens that these users own, and those that they have requested for others, whose secrets they know too.
pub(super) fn remove_all_of(draft: &mut Draft<'_>, users: &BTreeSet<&str>) {
    if users.is_empty() {
        return;
    }
    let is_listed = |principal: &Str| principal.strip_prefix("User:").is_some_and(|user| users.contains(user));
    let tokens = draft.image().delegation_tokens().iter().map(|(_, token)| &token.0);
    let theirs = tokens.filter(|token| is_listed(&token.owner) || is_listed(&token.requester));
    let ids: Vec<Str> = theirs.map(|token| token.token_id.clone()).collect();
    for id in ids {
        remove(draft, id);
    }
}

fn remove(draft: &mut Draft<'_>, token_id: Str) {
    draft.push(MetadataRecord::RemoveDelegationToken(RemoveDelegationTokenRecord { token_id, ..Default::default() }));
}

/// Returns the token if it has not expired and the requester may change it.
fn changeable_token(
    draft: &Draft<'_>,
    now: Now,
    command: &ChangeDelegationToken,
) -> Result<DelegationTokenRecord, Refusal> {
    let refuse = |code, message: &'static str| Err(Refusal::new(code, Str::from_static(message)));
    let Some(token) = draft.image().delegation_tokens().get(&command.token_id) else {
        return refuse(ErrorCode::DelegationTokenNotFound, "The delegation token does not exist.");
    };
    let record = &token.0;
    if record.max_timestamp.min(record.expiration_timestamp) < now.wall_ms {
        return refuse(ErrorCode::DelegationTokenExpired, "The delegation token has expired.");
    }
    if record.owner != command.requester && !record.renewers.contains(&command.requester) {
        return refuse(ErrorCode::DelegationTokenOwnerMismatch, "The delegation token belongs to another principal.");
    }
    Ok(record.clone())
}

/// Periodically removes the expired tokens.
/// `soft` is the controller's in-memory state, which has the time of the next check.
pub(super) fn remove_expired(draft: &mut Draft<'_>, soft: &mut Soft, now: Now) {
    if draft.image().delegation_tokens().is_empty() || !soft.tokens_due(now, draft.options().token_check_interval_ms) {
        return;
    }

    let tokens = draft.image().delegation_tokens().values();
    let expired = tokens.filter(|token| token.0.expiration_timestamp < now.wall_ms);
    let expired: Vec<Str> = expired.take(REMOVED_AT_ONCE).map(|token| token.0.token_id.clone()).collect();
    // More tokens may have expired, so the check is due again at once.
    if expired.len() == REMOVED_AT_ONCE {
        soft.reschedule_token_check(now);
    }
    for token_id in expired {
        remove(draft, token_id);
    }
}
