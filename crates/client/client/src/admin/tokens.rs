//! Delegation tokens (KIP-48). A token lets a client authenticate as a user without that user's credentials.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use types::TimestampMs;
use wire::create_delegation_token_request::Renewer;
use wire::describe_delegation_token_request::Owner;
use wire::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, only};
use crate::join_all::Boxed;

/// The value for a period that the caller has not set. Each request defines its own meaning for it.
const NO_PERIOD_MS: i64 = -1;

/// A delegation token.
///
/// To authenticate with it, use SCRAM with `tokenauth="true"`, the token id as the username, and
/// [`password`](Self::password) as the password.
#[derive(Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The token id.
    pub id: String,
    /// The HMAC, which is the token's secret.
    pub hmac: Vec<u8>,
    /// The principal that the token authenticates as, such as `User:alice`.
    pub owner: String,
    /// The principal that requested the token; empty if the broker does not report it.
    pub requester: String,
    /// The other principals that may renew or expire the token.
    pub renewers: Vec<String>,
    /// The issue time, in milliseconds since the Unix epoch.
    pub issued_ms: TimestampMs,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: TimestampMs,
    /// The latest expiry time that a renewal can set, like Java's `maxTimestamp`.
    pub last_ms: TimestampMs,
}

impl DelegationToken {
    /// Returns the HMAC in Base64, which is the SCRAM password.
    pub fn password(&self) -> String {
        STANDARD.encode(&self.hmac)
    }
}

impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DelegationToken({} of {}, secret hidden)", self.id, self.owner)
    }
}

/// The options of [`Admin::create_delegation_token`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewDelegationToken {
    /// The owner, such as `User:alice`; `None` means the caller's principal.
    pub owner: Option<String>,
    /// The other principals that may renew or expire the token.
    pub renewers: Vec<String>,
    /// The maximum lifetime, including renewals; `None` means the broker's `delegation.token.max.lifetime.ms`.
    pub max_lifetime: Option<Duration>,
}

impl Admin {
    /// Creates a delegation token. The client must have authenticated by some means other than a delegation token.
    ///
    /// Java's equivalent is `Admin.createDelegationToken`.
    pub async fn create_delegation_token(&self, token: NewDelegationToken) -> Result<DelegationToken, AdminError> {
        self.create_delegation_token_boxed(token).await
    }

    /// The body of `create_delegation_token`. Like the other `_boxed` methods, it is boxed so that it is compiled once,
    /// and not in each crate that awaits it.
    fn create_delegation_token_boxed(
        &self,
        token: NewDelegationToken,
    ) -> Boxed<'_, Result<DelegationToken, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "create_delegation_token";
            let owner = token.owner.as_deref().map(split_principal).transpose()?;
            let renewers =
                token.renewers.iter().map(|renewer| split_principal(renewer)).collect::<Result<Vec<_>, _>>()?;
            // `build` makes the request of each attempt. It ignores its arguments: the keys (see below) and the
            // version.
            let build = |_: &[()], _| {
                let renewers = renewers.iter().map(|(kind, name)| Renewer {
                    principal_type: (*kind).into(),
                    principal_name: (*name).into(),
                    ..Renewer::default()
                });
                Ok(CreateDelegationTokenRequest {
                    owner_principal_type: owner.map(|(kind, _)| kind.into()),
                    owner_principal_name: owner.map(|(_, name)| name.into()),
                    renewers: renewers.collect(),
                    max_lifetime_ms: token.max_lifetime.map_or(NO_PERIOD_MS, millis),
                    ..CreateDelegationTokenRequest::default()
                })
            };

            // `rounds` is the retry loop of the admin calls, and returns a result for each key. The calls in this file
            // send one request, so they have the single key `()`, whose result `only` extracts. Any broker forwards the
            // request to the controller. It is retried after NOT_CONTROLLER and THROTTLING_QUOTA_EXCEEDED.
            let outcome = self.rounds(Call::new(CALL, is_controller_retry), Route::Any, [()], build, |_, response| {
                let created = DelegationToken {
                    id: response.token_id.into(),
                    hmac: response.hmac.to_vec(),
                    owner: format!("{}:{}", response.principal_type, response.principal_name),
                    requester: requester(
                        &response.token_requester_principal_type,
                        &response.token_requester_principal_name,
                    ),
                    // The response does not repeat the renewers.
                    renewers: token.renewers.clone(),
                    issued_ms: response.issue_timestamp_ms,
                    expires_ms: response.expiry_timestamp_ms,
                    last_ms: response.max_timestamp_ms,
                };
                // `key_result` returns the token unless the code is an error. The token APIs have no error messages.
                vec![((), key_result(response.error_code, None, created))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Renews a token for `period` from now, or for the broker's `delegation.token.expiry.time.ms` with `None`. Returns
    /// the new expiry time.
    ///
    /// Java's equivalent is `Admin.renewDelegationToken`.
    pub async fn renew_delegation_token(
        &self,
        hmac: &[u8],
        period: Option<Duration>,
    ) -> Result<TimestampMs, AdminError> {
        self.renew_delegation_token_boxed(hmac, period).await
    }

    fn renew_delegation_token_boxed<'a>(
        &'a self,
        hmac: &'a [u8],
        period: Option<Duration>,
    ) -> Boxed<'a, Result<TimestampMs, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "renew_delegation_token";
            let build = |_: &[()], _| {
                let hmac = Bytes::copy_from_slice(hmac);
                let renew_period_ms = period.map_or(NO_PERIOD_MS, millis);
                Ok(RenewDelegationTokenRequest { hmac, renew_period_ms, ..RenewDelegationTokenRequest::default() })
            };

            let outcome = self.rounds(Call::new(CALL, is_controller_retry), Route::Any, [()], build, |_, response| {
                vec![((), key_result(response.error_code, None, response.expiry_timestamp_ms))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Makes a token expire after `period`, or immediately with `None`. Returns the new expiry time.
    ///
    /// Java's equivalent is `Admin.expireDelegationToken`.
    pub async fn expire_delegation_token(
        &self,
        hmac: &[u8],
        period: Option<Duration>,
    ) -> Result<TimestampMs, AdminError> {
        self.expire_delegation_token_boxed(hmac, period).await
    }

    fn expire_delegation_token_boxed<'a>(
        &'a self,
        hmac: &'a [u8],
        period: Option<Duration>,
    ) -> Boxed<'a, Result<TimestampMs, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "expire_delegation_token";
            let build = |_: &[()], _| {
                let hmac = Bytes::copy_from_slice(hmac);
                let expiry_time_period_ms = period.map_or(NO_PERIOD_MS, millis);
                Ok(ExpireDelegationTokenRequest {
                    hmac,
                    expiry_time_period_ms,
                    ..ExpireDelegationTokenRequest::default()
                })
            };

            let outcome = self.rounds(Call::new(CALL, is_controller_retry), Route::Any, [()], build, |_, response| {
                vec![((), key_result(response.error_code, None, response.expiry_timestamp_ms))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Returns the tokens that these principals own or may renew, or all tokens if `owners` is empty. The result has
    /// only the tokens that the caller is authorized to describe.
    ///
    /// Java's equivalent is `Admin.describeDelegationToken`.
    pub async fn describe_delegation_tokens(
        &self,
        owners: impl IntoIterator<Item = &str>,
    ) -> Result<Vec<DelegationToken>, AdminError> {
        self.describe_delegation_tokens_boxed(owners.into_iter().collect()).await
    }

    fn describe_delegation_tokens_boxed<'a>(
        &'a self,
        owners: Vec<&'a str>,
    ) -> Boxed<'a, Result<Vec<DelegationToken>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_delegation_tokens";
            let owners = owners.into_iter().map(split_principal).collect::<Result<Vec<_>, _>>()?;
            let build = |_: &[()], _| {
                let owners = owners.iter().map(|(kind, name)| Owner {
                    principal_type: (*kind).into(),
                    principal_name: (*name).into(),
                    ..Owner::default()
                });
                let owners: Vec<Owner> = owners.collect();
                // A null list requests all tokens.
                let owners = (!owners.is_empty()).then_some(owners);
                Ok(DescribeDelegationTokenRequest { owners, ..DescribeDelegationTokenRequest::default() })
            };

            // No error code is retried.
            let outcome = self.rounds(Call::new(CALL, |_| false), Route::Any, [()], build, |_, response| {
                let tokens = response.tokens.into_iter().map(|token| DelegationToken {
                    id: token.token_id.into(),
                    hmac: token.hmac.to_vec(),
                    owner: format!("{}:{}", token.principal_type, token.principal_name),
                    requester: requester(&token.token_requester_principal_type, &token.token_requester_principal_name),
                    renewers: token
                        .renewers
                        .iter()
                        .map(|renewer| format!("{}:{}", renewer.principal_type, renewer.principal_name))
                        .collect(),
                    issued_ms: token.issue_timestamp,
                    expires_ms: token.expiry_timestamp,
                    last_ms: token.max_timestamp,
                });
                vec![((), key_result(response.error_code, None, tokens.collect()))]
            });
            only(CALL, outcome.await)
        })
    }
}

/// Splits a principal such as `User:alice` into its type and its name.
fn split_principal(principal: &str) -> Result<(&str, &str), AdminError> {
    let invalid = || AdminError::Invalid(format!("`{principal}` is not a valid principal: use the form User:alice"));
    principal.split_once(':').ok_or_else(invalid)
}

/// Formats the requester's principal. The type is empty if the response's version has no requester.
fn requester(kind: &str, name: &str) -> String {
    if kind.is_empty() { String::new() } else { format!("{kind}:{name}") }
}

fn millis(period: Duration) -> i64 {
    i64::try_from(period.as_millis()).unwrap_or(i64::MAX)
}
