//! Delegation tokens: their lifetime, the principals that may change them, and their removal.

use metadata::Refusal;
use metadata::controller::*;
use types::{ErrorCode, Str};

use crate::support::*;

const MINUTE: i64 = 60_000;

/// Tokens that can be renewed for an hour, ten minutes at a time; expired ones are removed every minute.
fn cluster() -> Cluster {
    Cluster::with_options(version("4.3"), |options| {
        options.token_max_lifetime_ms = 60 * MINUTE;
        options.token_expiry_ms = 10 * MINUTE;
        options.token_check_interval_ms = MINUTE;
    })
}

fn create(cluster: &mut Cluster, id: &str, max_lifetime_ms: i64) -> Result<TokenTimes, Refusal> {
    let command = CreateDelegationToken {
        token_id: id.into(),
        owner: "User:alice".into(),
        requester: "User:alice".into(),
        renewers: vec!["User:bob".into()],
        max_lifetime_ms,
    };
    match cluster.ask(Command::CreateDelegationToken(command)) {
        Answer::CreateDelegationToken(result) => result,
        other => panic!("{other:?}"),
    }
}

fn change(id: &str, requester: &str, period_ms: i64) -> ChangeDelegationToken {
    ChangeDelegationToken { token_id: Str::from(id), requester: Str::from(requester), period_ms }
}

fn renew(cluster: &mut Cluster, change: ChangeDelegationToken) -> Result<i64, ErrorCode> {
    match cluster.ask(Command::RenewDelegationToken(change)) {
        Answer::RenewDelegationToken(result) => result.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

fn expire(cluster: &mut Cluster, change: ChangeDelegationToken) -> Result<i64, ErrorCode> {
    match cluster.ask(Command::ExpireDelegationToken(change)) {
        Answer::ExpireDelegationToken(result) => result.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

#[test]
fn token_is_renewed_up_to_its_maximum_lifetime() {
    let mut cluster = cluster();
    let now = cluster.now.wall_ms;
    let times = create(&mut cluster, "t", -1).expect("made");
    assert_eq!((times.expires_ms - now, times.last_ms - now), (10 * MINUTE, 60 * MINUTE));
    let short = create(&mut cluster, "short", MINUTE).expect("made");
    assert_eq!((short.expires_ms - now, short.last_ms - now), (MINUTE, MINUTE));
    for _ in 0..6 {
        cluster.pass(9 * MINUTE as u64);
        let until = renew(&mut cluster, change("t", "User:bob", -1)).expect("a renewer may");
        assert_eq!(until, (cluster.now.wall_ms + 10 * MINUTE).min(times.last_ms));
    }
    assert_eq!(renew(&mut cluster, change("t", "User:alice", MINUTE)), Ok(cluster.now.wall_ms + MINUTE));
}

#[test]
fn only_owner_and_renewers_change_an_unexpired_token() {
    let mut cluster = cluster();
    create(&mut cluster, "t", -1).expect("made");
    assert_eq!(renew(&mut cluster, change("t", "User:eve", -1)), Err(ErrorCode::DelegationTokenOwnerMismatch));
    assert_eq!(expire(&mut cluster, change("t", "User:eve", -1)), Err(ErrorCode::DelegationTokenOwnerMismatch));
    assert_eq!(renew(&mut cluster, change("u", "User:alice", -1)), Err(ErrorCode::DelegationTokenNotFound));
    assert_eq!(expire(&mut cluster, change("t", "User:bob", 5)), Ok(cluster.now.wall_ms + 5));
    cluster.now = state_machine::Now::at_ms(cluster.now.wall_ms as u64 + 6);
    assert_eq!(renew(&mut cluster, change("t", "User:alice", -1)), Err(ErrorCode::DelegationTokenExpired));
}

#[test]
fn expired_tokens_are_removed_at_once_or_periodically() {
    let mut cluster = cluster();
    create(&mut cluster, "now", -1).expect("made");
    create(&mut cluster, "later", -1).expect("made");
    expire(&mut cluster, change("now", "User:alice", -1)).expect("ended");
    assert_eq!(cluster.image().delegation_tokens().len(), 1);
    cluster.start(1);
    for _ in 0..12 {
        cluster.pass(MINUTE as u64);
    }
    assert!(cluster.image().delegation_tokens().is_empty());
}

#[test]
fn a_metadata_version_without_tokens_rejects_them() {
    let mut cluster = Cluster::empty(version("3.5"));
    assert_eq!(create(&mut cluster, "t", -1).expect_err("too old").code, ErrorCode::UnsupportedVersion);
}
