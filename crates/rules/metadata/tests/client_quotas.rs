//! Client quotas: which changes the controller accepts and rejects.

use internal_records::MetadataRecord;
use metadata::controller::*;
use metadata::image::QuotaEntity;
use metadata::image::quota::{CLIENT_ID, IP, USER};
use types::{ErrorCode, Str};

use crate::support::*;

type Parts<'a> = &'a [(&'a str, Option<&'a str>)];
type Values<'a> = &'a [(&'a str, Option<f64>)];

fn entity(parts: Parts<'_>) -> QuotaEntity {
    QuotaEntity(parts.iter().map(|(kind, name)| (Str::from(*kind), name.map(Str::from))).collect())
}

fn changes(parts: Parts<'_>, values: Values<'_>) -> QuotaChanges {
    let changes = values.iter().map(|(key, value)| (Str::from(*key), *value)).collect();
    QuotaChanges { entity: entity(parts), changes }
}

fn alter(
    cluster: &mut Cluster,
    entries: Vec<QuotaChanges>,
    validate_only: bool,
) -> (Vec<ErrorCode>, Vec<MetadataRecord>) {
    let (answer, records) = cluster.wrote(Command::AlterClientQuotas(AlterClientQuotas { entries, validate_only }));
    let Answer::AlterClientQuotas(results) = answer else { panic!("{answer:?}") };
    let code = |altered: AlteredQuotas| altered.result.map_or_else(|refusal| refusal.code, |()| ErrorCode::None);
    (results.into_iter().map(code).collect(), records)
}

fn one(cluster: &mut Cluster, parts: Parts<'_>, values: Values<'_>) -> ErrorCode {
    alter(cluster, vec![changes(parts, values)], false).0.remove(0)
}

fn set(cluster: &Cluster, parts: Parts<'_>) -> Vec<(String, f64)> {
    let quotas = cluster.image().client_quotas().get(&entity(parts));
    quotas.iter().flat_map(|quotas| quotas.iter()).map(|(key, value)| (key.to_string(), *value)).collect()
}

#[test]
fn quotas_are_set_changed_and_removed() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let alice: Parts<'_> = &[(USER, Some("alice"))];
    let two: Values<'_> = &[("producer_byte_rate", Some(1024.0)), ("request_percentage", Some(12.5))];
    assert_eq!(one(&mut cluster, alice, two), ErrorCode::None);
    assert_eq!(set(&cluster, alice).len(), 2);
    let (codes, records) = alter(&mut cluster, vec![changes(alice, two)], false);
    assert_eq!((codes, records.len()), (vec![ErrorCode::None], 0), "what holds already needs no record");
    assert_eq!(
        one(&mut cluster, alice, &[("producer_byte_rate", Some(2048.0)), ("request_percentage", None)]),
        ErrorCode::None
    );
    assert_eq!(set(&cluster, alice), [("producer_byte_rate".to_owned(), 2048.0)]);
    assert_eq!(
        one(&mut cluster, alice, &[("producer_byte_rate", None), ("consumer_byte_rate", None)]),
        ErrorCode::None
    );
    assert!(cluster.image().client_quotas().is_empty());
}

#[test]
fn validate_only_changes_no_quota() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let entry = changes(&[(IP, None)], &[("connection_creation_rate", Some(5.0))]);
    assert_eq!(alter(&mut cluster, vec![entry], true), (vec![ErrorCode::None], vec![]));
}

#[test]
fn invalid_entities_are_rejected() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let rate: Values<'_> = &[("producer_byte_rate", Some(1.0))];
    let connections: Values<'_> = &[("connection_creation_rate", Some(1.0))];
    let refused: [(Parts<'_>, Values<'_>); 8] = [
        (&[], rate),
        (&[("topic", Some("t"))], rate),
        (&[(USER, Some(""))], rate),
        (&[(USER, Some("a")), (IP, Some("10.0.0.1"))], connections),
        (&[(IP, Some("no address"))], connections),
        (&[(IP, Some("10.0.0.1"))], rate),
        (&[(CLIENT_ID, None)], connections),
        (&[(USER, Some("a"))], &[("SCRAM-SHA-256", Some(1.0))]),
    ];
    for (parts, values) in refused {
        assert_eq!(one(&mut cluster, parts, values), ErrorCode::InvalidRequest, "{parts:?} {values:?}");
    }
    for parts in [&[(USER, None)][..], &[(USER, None), (CLIENT_ID, Some("c"))], &[(CLIENT_ID, None)]] {
        assert_eq!(one(&mut cluster, parts, rate), ErrorCode::None, "{parts:?}");
    }
    assert_eq!(one(&mut cluster, &[(IP, Some("::1"))], connections), ErrorCode::None);
}

#[test]
fn invalid_value_rejects_its_whole_entry() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let alice: Parts<'_> = &[(USER, Some("alice"))];
    for (key, value) in [
        ("producer_byte_rate", 0.0),
        ("producer_byte_rate", -1.0),
        ("producer_byte_rate", 1.5),
        ("producer_byte_rate", f64::INFINITY),
        ("consumer_byte_rate", f64::NAN),
        ("controller_mutation_rate", f64::NAN),
        ("producer_bytes", 1.0),
    ] {
        let values: Values<'_> = &[("request_percentage", Some(1.0)), (key, Some(value))];
        assert_eq!(one(&mut cluster, alice, values), ErrorCode::InvalidRequest, "{key}={value}");
    }
    let twice: Values<'_> = &[("request_percentage", Some(1.0)), ("request_percentage", None)];
    assert_eq!(one(&mut cluster, alice, twice), ErrorCode::InvalidRequest);
    assert!(cluster.image().client_quotas().is_empty());
}

#[test]
fn duplicate_entity_stays_unchanged_and_the_others_change() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let rate = |value| [("producer_byte_rate", Some(value))];
    let (alice, bob): (Parts<'_>, Parts<'_>) = (&[(USER, Some("alice"))], &[(USER, Some("bob"))]);
    let entries = vec![changes(alice, &rate(1.0)), changes(bob, &rate(2.0)), changes(alice, &rate(3.0))];
    let (codes, _) = alter(&mut cluster, entries, false);
    assert_eq!(codes, [ErrorCode::InvalidRequest, ErrorCode::None]);
    assert_eq!((set(&cluster, alice).len(), set(&cluster, bob).len()), (0, 1));
}

#[test]
fn too_many_changes_at_once_are_rejected_as_a_whole() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let names: Vec<String> = (0..=MAX_QUOTA_CHANGES_PER_REQUEST).map(|number| number.to_string()).collect();
    let entries = names.iter().map(|name| changes(&[(USER, Some(name))], &[("producer_byte_rate", Some(1.0))]));
    let (codes, records) = alter(&mut cluster, entries.collect(), false);
    assert!(records.is_empty() && codes.iter().all(|code| *code == ErrorCode::PolicyViolation));
}

#[test]
fn quota_that_kafka_stored_for_a_host_name_can_be_removed_but_not_changed() {
    use state_machine::{Ledger, Now};

    let key = "connection_creation_rate";
    let host = internal_records::client_quota_record::Entity {
        entity_type: IP.into(),
        entity_name: Some("db".into()),
        ..Default::default()
    };
    let stored =
        internal_records::ClientQuotaRecord { entity: vec![host], key: key.into(), value: 5.0, ..Default::default() };
    let mut controller = Controller::default();
    controller.apply(&MetadataRecord::ClientQuota(stored));

    for (value, written) in [(Some(6.0), 0), (None, 1)] {
        let entries = vec![changes(&[(IP, Some("db"))], &[(key, value)])];
        let command = Command::AlterClientQuotas(AlterClientQuotas { entries, validate_only: false });
        assert_eq!(controller.decide(&mut Soft::default(), Now::at_ms(0), 1, command).records.len(), written);
    }
}
