//! Tests of `--keep-old` and of reserved names.

use super::*;

/// The rule: with `--keep-old`, no credential that has another password gets a new salt, which would end that password.
/// And no run ends a rotation to its own document's password.
#[test]
fn no_step_ends_a_password_that_is_to_be_kept() {
    use ScramMechanism::{Sha256, Sha512};
    for mechanisms in [vec![], vec![Sha256], vec![Sha512], vec![Sha256, Sha512]] {
        for case in 0..3 * 16_usize {
            let flag = |bit: usize| (case / 3) & (1 << bit) != 0;
            let has_same_password = [None, Some(false), Some(true)][case % 3].filter(|_| !mechanisms.is_empty());
            let state = UserState {
                mechanisms: mechanisms.clone(),
                iterations: vec![if flag(0) { 4096 } else { 4097 }; mechanisms.len()],
                has_same_password,
                has_old_password: flag(1),
                ..UserState::default()
            };
            let mut snapshot = Snapshot::default();
            snapshot.users.insert("User:a".to_owned(), state);
            let request = Request {
                documents: vec![with_password("new")],
                owner: flag(2).then(|| "shop".to_owned()),
                keep_old: flag(3).then_some(Duration::from_secs(60)),
                ..Request::default()
            };

            let change = only_step(&request, &snapshot).change.user;
            let set = change.password.map(|(_, set)| set).unwrap_or_default();
            let is_same = has_same_password == Some(true);
            let rotates = flag(3) && !is_same && !mechanisms.is_empty();
            assert_eq!(change.keep_old.is_some(), rotates, "{mechanisms:?} {case}");
            if rotates || (is_same && flag(1)) {
                assert!(!set.iter().any(|mechanism| mechanisms.contains(mechanism)), "{mechanisms:?} {case}");
            }
            assert!(set.contains(&Sha512) || mechanisms.contains(&Sha512), "{mechanisms:?} {case}");
        }
    }
}

#[test]
fn reserved_name_gets_acls_but_no_login() {
    for (kind, is_accepted) in [("scram-sha-512", false), ("tls", false), ("tls-external", true)] {
        let mut user = document(Kind::User, json!({ "authentication": { "type": kind } }));
        user.id = ObjectId::new(Kind::User, "User:CN=registry,O=vltava-system");
        let request =
            Request { documents: vec![user], issues_certificates: true, force_adoption: true, ..Request::default() };
        assert_eq!(only_step(&request, &Snapshot::default()).problem.is_none(), is_accepted, "{kind}");
    }
}
