//! Tests of objects that a failover, a transfer or a person has changed since their owner's last run.

use super::*;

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
fn deleted_password_is_replaced_by_a_new_one_or_in_another_cluster() {
    let mut world = UserWorld::default();
    world.snapshot.cluster_id = "first".to_owned();
    world.run("leaked", 3);
    let mut snapshot = world.snapshot;
    let mut renewed = with_password("");
    if let Spec::User(spec) = &mut renewed.spec {
        spec.password = Some(Password::replacing("new".to_owned()));
    }
    let step = only_step(&as_shop(vec![renewed]), &snapshot);
    // Otherwise a run that is killed after it has written the Secret would look like a deletion by hand.
    assert!(step.problem.is_none() && matches!(step.ownership, Ownership::Claim(Claim { credential: None, .. })));

    snapshot.cluster_id = "standby".to_owned();
    for is_restored in [false, true] {
        snapshot.is_restored = is_restored;
        assert_eq!(only_step(&as_shop(vec![with_password("leaked")]), &snapshot).problem.is_some(), is_restored);
    }
}
