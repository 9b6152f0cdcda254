//! Rotations of SCRAM passwords against a model, and the check of private features.

use metadata::ClusterImage;
use metadata::controller::*;
use metadata::image::ScramKey;
use metadata::private_features::{self, OLD_PASSWORDS};
use security::sasl::{ScramCredential, ScramHash};
use types::{ErrorCode, Str, Uuid};

use crate::support::*;

const PASSWORDS: u8 = 4;

fn key() -> ScramKey {
    ScramKey { user: Str::from("shop"), mechanism: 2 }
}

/// The controller never sees a password, so this skips the slow salting.
fn credential(password: u8, salt: u8) -> ScramCredential {
    ScramCredential::of_salted_password(ScramHash::Sha512, &[password, salt], &[salt], 4096)
}

fn alter(cluster: &mut Cluster, command: AlterScramCredentials) -> Result<(), ErrorCode> {
    match cluster.ask(Command::AlterScramCredentials(command)) {
        Answer::AlterScramCredentials(mut results) => results.remove(0).result.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

fn upsert(cluster: &mut Cluster, credential: ScramCredential, keep_old_ms: Option<i64>) -> Result<(), ErrorCode> {
    let new = NewScramCredential { key: key(), iterations: 4096, credential: Some(credential), keep_old_ms };
    alter(cluster, AlterScramCredentials { deletions: Vec::new(), upsertions: vec![new] })
}

fn valid(image: &ClusterImage, now_ms: i64) -> Vec<ScramCredential> {
    let Some(stored) = image.scram_credentials().get(&key()) else { return Vec::new() };
    [stored.current()].into_iter().chain(stored.valid_old(now_ms).map(|old| old.credential)).collect()
}

#[test]
fn only_the_current_password_and_the_kept_one_are_valid_after_any_history() {
    for seed in 0..20_u64 {
        let mut cluster = Cluster::empty(version("4.3"));
        let mut state = seed;
        let mut below = |limit: u8| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 40) as u8 % limit
        };
        let mut current: Option<ScramCredential> = None;
        let mut old: Option<(ScramCredential, i64)> = None;
        let mut salt = 0;

        for step in 0..100 {
            let now_ms = cluster.now.wall_ms;
            match below(10) {
                0 => {
                    salt += 1;
                    let new = credential(below(PASSWORDS), salt);
                    assert_eq!(upsert(&mut cluster, new.clone(), None), Ok(()));
                    (current, old) = (Some(new), None);
                }
                1 => {
                    let deletion = AlterScramCredentials { deletions: vec![key()], upsertions: Vec::new() };
                    assert_eq!(alter(&mut cluster, deletion).is_ok(), current.is_some());
                    (current, old) = (None, None);
                }
                2 => cluster.fail_over(),
                3 => assert!(upsert(&mut cluster, credential(below(PASSWORDS), salt + 1), Some(100)).is_err()),
                4 => assert!(upsert(&mut cluster, credential(below(PASSWORDS), salt), Some(0)).is_err()),
                5 | 6 => drop(cluster.pass(50)),
                _ => {
                    let new = credential(below(PASSWORDS), salt);
                    let expected = match current.clone() {
                        None => Err(ErrorCode::ResourceNotFound),
                        Some(same) if same == new => Ok(()),
                        Some(_) if old.is_some() => Err(ErrorCode::UnacceptableCredential),
                        Some(replaced) => {
                            (current, old) = (Some(new.clone()), Some((replaced, now_ms + 100)));
                            Ok(())
                        }
                    };
                    assert_eq!(upsert(&mut cluster, new, Some(100)), expected, "seed {seed}, step {step}");
                }
            }

            let now_ms = cluster.now.wall_ms;
            old.take_if(|(_, end_ms)| *end_ms <= now_ms);
            let expected: Vec<ScramCredential> =
                current.iter().chain(old.iter().map(|(old, _)| old)).cloned().collect();
            let mut from_snapshot = ClusterImage::default();
            for record in cluster.image().to_records() {
                from_snapshot.apply(&record).unwrap();
            }
            assert_eq!(valid(cluster.image(), now_ms), expected, "seed {seed}, step {step}");
            assert_eq!(valid(&from_snapshot, now_ms), expected, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn fenced_brokers_and_voters_count_for_a_private_feature_but_removed_controllers_do_not() {
    let mut cluster = Cluster::empty(version("4.3"));
    let without =
        |cluster: &Cluster, voters: &[i32]| private_features::nodes_without(cluster.image(), voters, OLD_PASSWORDS);
    assert_eq!(without(&cluster, &[]), ["the controllers"]);

    cluster.register(1, 1).unwrap();
    let mut registration = cluster.registration(2, 1);
    registration.features.push(private_features::range(OLD_PASSWORDS));
    cluster.ask(Command::RegisterBroker(registration));
    for (controller_id, features) in [(7, vec![private_features::range(OLD_PASSWORDS)]), (8, Vec::new())] {
        let incarnation_id = Uuid::DIRECTORY_LOST;
        let controller = RegisterController { controller_id, incarnation_id, endpoints: Vec::new(), features };
        cluster.ask(Command::RegisterController(controller));
    }

    assert_eq!(cluster.image().brokers().len(), 2);
    assert_eq!(without(&cluster, &[7]), ["broker 1"]);
    assert_eq!(without(&cluster, &[7, 8, 9]), ["broker 1", "controller 8", "controller 9"]);
    assert_eq!(without(&cluster, &[]), ["broker 1", "controller 8"]);
}
