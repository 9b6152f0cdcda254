//! Tests of users' Secrets.

use manifests::{Document, Spec};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

use super::*;

/// In 2023.
const START: i64 = 1_700_000_000;

fn user(authentication: &Value) -> (User, Value) {
    let resource = json!({
        "apiVersion": "kafka.strimzi.io/v1",
        "kind": "KafkaUser",
        "metadata": { "name": "ann", "uid": "1", "labels": { "team": "a", "app.kubernetes.io/instance": "argo" } },
        "spec": { "authentication": authentication },
    });
    let Ok(Document { spec: Spec::User(user), .. }) = Document::from_json(&resource) else { panic!("{resource}") };
    (user, resource)
}

fn clients_ca(last_year: i32) -> ClientsCa {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::OrganizationName, "io.strimzi");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(last_year, 12, 31);
    let key = KeyPair::generate().expect("a key");
    let pem = params.self_signed(&key).expect("a certificate").pem();
    ClientsCa::new(pem.into_bytes(), key.serialize_pem().as_bytes()).expect("a valid CA")
}

#[test]
fn certificate_is_replaced_exactly_when_it_is_due() {
    let cas = [clients_ca(2100), clients_ca(2100)];
    let (user, resource) = user(&json!({ "type": "tls", "validityDays": 100, "renewalDays": 20 }));
    let random = runtime::Random::seeded(1);
    let mut stored: Option<Value> = None;
    let mut ca = 0;
    let mut day = 0;
    let mut issued = None;
    for _ in 0..100 {
        day += i64::try_from(random.next_u64() % 25).unwrap();
        ca ^= usize::from(random.next_u64().is_multiple_of(10));
        let mut secret = UserSecret::new("ann", "ann", stored.clone());
        assert_eq!(secret.ensure_certificate(&user, Ok(&cas[ca]), START + day * SECONDS_PER_DAY), Ok(None));
        secret.ensure_metadata(&user, &resource);

        let is_due = issued.is_none_or(|(on, by)| day - on >= 80 || by != ca);
        assert_eq!(stored.as_ref() != Some(&secret.secret), is_due, "day {day}");
        if is_due {
            issued = Some((day, ca));
            let password = password_in(&secret.secret, "user.password").unwrap().unwrap();
            let store = value_of(&secret.secret, "user.p12").unwrap();
            let identity =
                tls::store::identity(&store, tls::StoreKind::parse("PKCS12").unwrap(), Some(&password), None).unwrap();
            assert_eq!(tls::subject(&identity.chain[0]).unwrap(), "CN=ann");
        }
        stored = Some(secret.secret);
    }
    let labels = &stored.unwrap()["metadata"]["labels"];
    let managed_by = "app.kubernetes.io/managed-by";
    assert_eq!(*labels, json!({ "team": "a", "strimzi.io/kind": "KafkaUser", managed_by: "strimzi-user-operator" }));
}

#[test]
fn certificate_outlives_its_ca_secret_with_a_warning_and_then_fails() {
    let (user, resource) = user(&json!({ "type": "tls" }));
    let mut secret = UserSecret::new("ann", "ann", None);
    let ca = clients_ca(2023);
    assert_eq!(secret.ensure_certificate(&user, Ok(&ca), START), Ok(None));
    secret.ensure_metadata(&user, &resource);
    let first = secret.secret.clone();

    let missing = "there is no clients CA".to_owned();
    let mut on = |day: i64, ca| secret.ensure_certificate(&user, ca, START + day * SECONDS_PER_DAY);
    assert!(on(20, Ok(&ca)).unwrap().unwrap().contains("the clients CA expires on 2023-12-31"));
    assert_eq!(on(300, Err(&missing)), Ok(None));
    assert!(on(340, Ok(&ca)).unwrap().unwrap().contains("the clients CA expired"));
    assert_eq!(on(366, Err(&missing)).unwrap_err().message, missing);
    assert_eq!(secret.secret, first);
}

#[test]
fn secret_of_something_else_is_used_but_never_written() {
    let existing = json!({ "metadata": { "name": "ann" }, "data": { "password": STANDARD.encode("theirs") } });
    let (user, resource) = user(&json!({ "type": "tls" }));
    let mut secret = UserSecret::new("ann", "ann", Some(existing.clone()));
    assert_eq!(secret.ensure_password(None).unwrap(), "theirs");
    assert!(secret.ensure_password(Some("other".to_owned())).unwrap_err().message.contains("something else"));
    assert!(secret.ensure_certificate(&user, Ok(&clients_ca(2100)), START).is_err());
    secret.ensure_metadata(&user, &resource);
    secret.remove_credentials(&json!({ "status": { "secret": "ann" } }));
    assert_eq!(secret.secret, existing);
}

#[test]
fn ca_with_another_key_is_rejected() {
    let key = KeyPair::generate().unwrap().serialize_pem();
    let error = ClientsCa::new(clients_ca(2100).pem, key.as_bytes()).err().unwrap();
    assert!(error.contains("no certificate for the private key"), "{error}");
}

#[test]
fn jaas_config_follows_an_edited_password() {
    let mut secret = UserSecret::new("ann", "ann", None);
    secret.ensure_password(Some("rotated-earlier".to_owned())).unwrap();
    secret.secret["data"]["password"] = STANDARD.encode("rotated").into();
    assert!(secret.had_other_password("rotated") && !secret.had_other_password("rotated-earlier"));
    assert_eq!(secret.ensure_password(None).unwrap(), "rotated");
    assert!(!secret.had_other_password("rotated"));
    assert!(password_in(&secret.secret, "sasl.jaas.config").unwrap().unwrap().ends_with(r#"password="rotated";"#));
}
