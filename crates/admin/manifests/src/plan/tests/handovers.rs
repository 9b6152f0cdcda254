//! Tests of objects that a failover, a transfer or a person has changed since their owner's last run.

use super::*;
use crate::snapshot::AtSource;

/// A snapshot with the user `a`, which has a password that was set by hand, and this claim of `shop`.
fn with_claimed_user(claim: Claim) -> Snapshot {
    let mut snapshot = Snapshot { cluster_id: "here".to_owned(), ..Snapshot::default() };
    let state = UserState { mechanisms: vec![ScramMechanism::Sha512], iterations: vec![4096], ..UserState::default() };
    snapshot.users.insert("User:a".to_owned(), state);
    snapshot.claims.insert(ObjectId::new(Kind::User, "User:a"), Claim { owner: "shop".to_owned(), ..claim });
    snapshot
}

#[test]
fn owner_restores_its_users_limits_after_a_failover() {
    let mut user = with_cluster_acl("deny", "Alter");
    if let Spec::User(spec) = &mut user.spec {
        spec.authentication = Some(crate::Authentication::Scram);
        spec.quotas.insert("producer_byte_rate".to_owned(), 1e6);
    }
    let request = Request { reject_risky: true, ..as_shop(vec![user]) };
    for (transfer, quota, is_accepted) in
        [(None, None, true), (None, Some(2e6), false), (Some(Transfer::Checked), None, false)]
    {
        let mut snapshot = with_claimed_user(Claim { identity: "primary".to_owned(), transfer, ..Claim::default() });
        snapshot.users.get_mut("User:a").unwrap().quotas.extend(quota.map(|it| ("producer_byte_rate".to_owned(), it)));
        assert_eq!(only_step(&request, &snapshot).problem.is_none(), is_accepted, "{transfer:?} {quota:?}");
    }
}

#[test]
fn no_run_restores_a_password_that_was_replaced_by_hand() {
    let mut snapshot = with_claimed_user(Claim { credential: Some(Credential::Password), ..Claim::default() });
    let mut request = Request { force_adoption: true, ..as_shop(vec![with_password("leaked")]) };
    for has_same_password in [Some(true), Some(false), None] {
        snapshot.users.get_mut("User:a").unwrap().has_same_password = has_same_password;
        assert_eq!(only_step(&request, &snapshot).problem.is_none(), has_same_password == Some(true));
    }

    if let Spec::User(spec) = &mut request.documents[0].spec {
        spec.password = Some(Password::UNKNOWN);
    }
    let dry_run = only_step(&request, &snapshot);
    assert!(dry_run.problem.is_none() && dry_run.is_risky());

    if let Spec::User(spec) = &mut request.documents[0].spec {
        spec.password = Some(Password::replacing("new".to_owned()));
    }
    let step = only_step(&request, &snapshot);
    // Otherwise the next run would reject it, if this one is killed after it has written the Secret.
    assert!(step.problem.is_none() && matches!(step.ownership, Ownership::Claim(Claim { credential: None, .. })));
}

#[test]
fn transferred_user_and_connector_stay_until_their_owner_has_applied_them() {
    for transfer in [None, Some(Transfer::Checked), Some(Transfer::Forced)] {
        let mut snapshot = with_claimed_user(Claim { transfer, ..Claim::default() });
        snapshot.connect_url = Some("http://first".to_owned());
        snapshot.connectors.insert("a".to_owned(), ConnectorStatus::default());
        let claim = Claim { owner: "shop".to_owned(), identity: "http://first".into(), transfer, ..Claim::default() };
        snapshot.claims.insert(ObjectId::new(Kind::Connector, "a"), claim);

        let steps = plan(&as_shop(Vec::new()), &snapshot).steps;
        assert_eq!(steps.len(), 2);
        for step in steps.values() {
            let is_kept = matches!(step.ownership, Ownership::Claim(Claim { presence: Presence::Orphaned, .. }));
            assert_eq!([is_kept, step.action == Action::Keep], [transfer.is_some(); 2]);
        }
    }
}

#[test]
fn rejected_removal_names_the_transfer() {
    let request = Request { reject_risky: true, allow_empty: true, ..as_shop(Vec::new()) };
    let problem = only_step(&request, &with_claimed_user(Claim::default())).problem.unwrap();
    assert!(problem.message.contains("`vltava owners transfer --user=a --to=OWNER`"), "{}", problem.message);
}

#[test]
fn deleted_password_is_replaced_by_a_new_one() {
    let mut world = UserWorld::default();
    world.snapshot.cluster_id = "first".to_owned();
    world.run("leaked", 3);
    let snapshot = world.snapshot;
    let step = only_step(&as_shop(vec![with_new_password()]), &snapshot);
    // Otherwise a run that is killed after it has written the Secret would look like a deletion by hand.
    assert!(step.problem.is_none() && matches!(step.ownership, Ownership::Claim(Claim { credential: None, .. })));
}

fn with_new_password() -> Document {
    let mut user = with_password("");
    if let Spec::User(spec) = &mut user.spec {
        spec.password = Some(Password::replacing("new".to_owned()));
    }
    user
}

/// The rule: in another cluster, the Secret's old password is set only if a mirror vouches for it.
#[test]
fn password_from_another_cluster_is_set_only_if_it_is_known_to_be_intact() {
    let id = ObjectId::new(Kind::User, "User:a");
    for at_source in [None, Some(AtSource::Intact), Some(AtSource::Replaced), Some(AtSource::Deleted)] {
        for stored in [None, Some("old"), Some("other")] {
            let credential = Some(Credential::Password);
            let mut snapshot = with_claimed_user(Claim { identity: "primary".into(), credential, ..Claim::default() });
            snapshot.at_source.extend(at_source.map(|state| (id.clone(), state)));
            snapshot.users.get_mut("User:a").unwrap().has_same_password = Some(stored == Some("old"));
            snapshot.users.retain(|_, _| stored.is_some());

            let forced = Request { force_adoption: true, ..as_shop(vec![with_password("old")]) };
            let is_safe = at_source.map_or(stored == Some("old"), |state| state == AtSource::Intact);
            assert_eq!(only_step(&forced, &snapshot).problem.is_none(), is_safe, "{at_source:?} {stored:?}");
            assert_eq!(only_step(&as_shop(vec![with_new_password()]), &snapshot).problem, None);
        }
    }
}

#[test]
fn only_a_certainly_new_user_or_password_is_accepted_after_the_claims_were_lost() {
    for (owner_has_users, has_acls) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut snapshot = Snapshot { may_lack_claims: true, owner_has_users, ..Snapshot::default() };
        let mut user = with_password("old");
        let state = state_of(&with_cluster_acl("allow", "Describe"));
        if let Spec::User(spec) = &mut user.spec {
            spec.acls = state.acls.clone();
        }
        snapshot.users.extend(has_acls.then(|| ("User:a".to_owned(), state)));

        let request = as_shop(vec![user]);
        assert_eq!(only_step(&request, &snapshot).problem.is_none(), owner_has_users && !has_acls);
        assert_eq!(only_step(&Request { force_adoption: true, ..request }, &snapshot).problem, None);
    }
    let snapshot = Snapshot { may_lack_claims: true, ..Snapshot::default() };
    assert_eq!(only_step(&as_shop(vec![with_new_password()]), &snapshot).problem, None);
}

/// The operator claims the other users meanwhile, so its retry is no longer the owner's first run.
#[test]
fn operators_old_secret_is_rejected_after_the_claims_were_lost() {
    let mut user = with_password("");
    if let Spec::User(spec) = &mut user.spec {
        spec.password = Some(Password::from("old").of_applied_user());
    }
    let request = as_shop(vec![user]);
    for may_lack_claims in [false, true] {
        let snapshot = Snapshot { may_lack_claims, owner_has_users: true, ..Snapshot::default() };
        assert_eq!(only_step(&request, &snapshot).problem.is_some(), may_lack_claims);
    }
}
