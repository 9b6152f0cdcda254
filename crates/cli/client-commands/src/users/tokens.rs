//! Expires a user's delegation tokens after a leak. A thief may have created some, and they outlast the password.

use activity_reports::ActivityQuery;
use terminal::exit::Failure;
use types::ErrorCode;
use vltava_client::Admin;

/// Expires the tokens that the user owns, and those that it has requested for others, whose secrets it knows too.
/// Returns their number. It fails if the user may still own one.
pub(super) async fn expire_all(admin: &Admin, user: &str) -> Result<usize, Failure> {
    let principal = format!("User:{user}");
    // DescribeDelegationToken omits the tokens that the caller may not describe, so the brokers count them too.
    let query = ActivityQuery { tokens_of: Some(principal.clone()), ..ActivityQuery::default() };
    let reports = activity::ask_all(&admin.unrecorded(), &query, |report| report.tokens.is_some()).await?;
    let owned = reports.of_brokers.values().filter_map(|report| report.tokens).max();

    let mut tokens = match admin.unrecorded().describe_delegation_tokens([principal.as_str()]).await {
        Ok(tokens) => tokens,
        Err(error) if error.code() == Some(ErrorCode::DelegationTokenAuthDisabled) || owned == Some(0) => return Ok(0),
        Err(error) => return Err(error.into()),
    };
    // The response also has the tokens that the principal may only renew.
    tokens.retain(|token| token.owner == principal || token.requester == principal);
    for token in &tokens {
        match admin.expire_delegation_token(&token.hmac, None).await {
            Ok(_) => {}
            Err(error) => match error.code() {
                Some(ErrorCode::DelegationTokenExpired | ErrorCode::DelegationTokenNotFound) => {}
                _ => return Err(Failure::from(error).about(&token.id)),
            },
        }
    }

    let listed = tokens.iter().filter(|token| token.owner == principal).count();
    if owned.is_none_or(|owned| owned > listed) {
        return Err(Failure::new(format!(
            "some may be hidden from this command, and stay valid; expiring them needs DescribeTokens on {principal}"
        )));
    }
    Ok(tokens.len())
}
