//! The rules of inheritance.

use super::*;

const SERVICES: [Service; 5] = [Service::Connect, Service::Registry, Service::Proxy, Service::Tables, Service::Console];

/// A directory that exists and has no optional file.
fn identity() -> Identity {
    Identity { directory: env!("CARGO_MANIFEST_DIR").into() }
}

fn keys(lines: &str) -> Properties {
    let pairs = lines.split_whitespace().filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn in_node(service: Service, given: &Properties) -> Result<Expansion, ConfigError> {
    let mut pairs = Settings::zero_configuration_properties();
    pairs.retain(|(key, _)| !key.contains("listeners"));
    pairs.extend(keys(
        "listeners=CLIENT://n:1,SERVICES://n:2,CONTROLLER://n:3 inter.broker.listener.name=SERVICES \
         listener.security.protocol.map=CLIENT:SASL_SSL,SERVICES:SSL,CONTROLLER:SSL \
         listener.name.services.ssl.client.auth=required sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256",
    ));
    let (settings, _) = Settings::from_properties(&pairs).map_err(|errors| ConfigError(format!("{errors:?}")))?;
    let address_of = |name: &str| Some(if name == CLIENT_LISTENER { "n:1" } else { "n:2" }.to_owned());
    identity().expand(service, given, Some(HostNode { settings: &settings, address_of: &address_of }))
}

/// The name of the file in a key.
fn file<'a>(keys: &'a Properties, key: &str) -> Option<&'a str> {
    keys.get(key)?.rsplit('/').next()
}

#[test]
fn a_client_or_listener_inherits_unless_it_has_a_security_key_or_other_brokers() {
    // Each key, and whether it belongs to the client and to the listener. `CLIENT.` is the client's prefix.
    let choices = [
        ("CLIENT.security.protocol=SSL", true, false),
        ("CLIENT.sasl.mechanism=PLAIN", true, false),
        ("CLIENT.bootstrap.servers=n:2,other:2", true, false),
        ("CLIENT.client.id=a", false, false),
        ("listeners.https.ssl.protocol=TLSv1.3", false, true),
        ("listener.name.https.ssl.client.auth=none", false, true),
        ("http.authentication.sasl.mechanism=PLAIN", false, false),
        ("sasl.oauthbearer.sub.claim.name=email", false, false),
    ];
    for service in SERVICES {
        for chosen in 0..(1_u32 << choices.len()) {
            let chosen = Vec::from_iter((0..choices.len()).filter(|bit| (chosen >> bit) & 1 == 1).map(|i| choices[i]));
            let lines = Vec::from_iter(chosen.iter().map(|it| it.0.replace("CLIENT.", service.client_prefix())));
            let given = keys(&lines.join(" "));
            let added = in_node(service, &given).unwrap().keys;

            let trust = format!("{}ssl.truststore.location", service.client_prefix());
            assert_eq!(added.contains_key(&trust), !chosen.iter().any(|it| it.1), "{service:?} {given:?}");
            let has_https = added.contains_key("listeners.https.ssl.keystore.location");
            assert_eq!(has_https, !chosen.iter().any(|it| it.2), "{service:?} {given:?}");
            assert!(added.keys().all(|key| !given.contains_key(key)), "{service:?} {given:?}");
        }
    }
}

#[test]
fn only_the_registry_accepts_certificates_and_only_from_the_clusters_ca() {
    for service in SERVICES {
        let added = in_node(service, &keys("listeners=0.0.0.0:1")).unwrap().keys;
        assert_eq!(added["listeners"], "https://0.0.0.0:1");
        assert_eq!(added.contains_key("listeners.https.ssl.client.auth"), service == Service::Registry);
    }

    let added = in_node(Service::Registry, &keys("listeners=0.0.0.0:1")).unwrap().keys;
    assert_eq!(file(&added, "listeners.https.ssl.truststore.location"), Some("ca.pem"));
    assert_eq!(file(&added, "http.peer.ssl.truststore.location"), Some("trust.pem"));
    let expected = keys(
        "kafkastore.bootstrap.servers=n:2 http.authentication.bootstrap.servers=n:1 host.name=n \
         http.authentication.sasl.mechanism=SCRAM-SHA-256",
    );
    assert!(expected.iter().all(|(key, value)| added.get(key) == Some(value)), "{added:?}");
}

#[test]
fn a_proxy_whose_producer_names_other_brokers_has_no_identity_to_pass_on() {
    let given = keys("bootstrap.servers=own:1 producer.metadata.broker.list=other:1");
    assert!(!identity().expand(Service::Proxy, &given, None).unwrap().has_login());
}

#[test]
fn a_worker_cannot_use_the_nodes_certificate_or_a_group_of_connectors() {
    for line in ["listeners.https.ssl.keystore.location=/etc/node.pem", "group.id=connect-cluster"] {
        let error = identity().expand(Service::Connect, &keys(line), None).err().unwrap();
        assert!(error.0.contains(line.split('=').next().unwrap()), "{error}");
    }
}

fn connectors() -> ConnectorIdentity {
    let mut worker = keys("bootstrap.servers=a:1,b:1 schema.registry.url=https://a:2,https://b:2");
    worker.insert(IDENTITY_KEY.to_owned(), env!("CARGO_MANIFEST_DIR").to_owned());
    ConnectorIdentity::of(&worker).expect("the key is set")
}

#[test]
fn the_connectors_certificate_goes_only_to_the_workers_brokers() {
    for (overrides, keeps) in [
        ("linger.ms=1", true),
        ("bootstrap.servers=b:1", true),
        ("bootstrap.servers=b:1,c:1", false),
        ("bootstrap.servers=", false),
        ("metadata.broker.list=c:1", false),
        ("bootstrap.controllers=a:1", false),
        ("ssl.endpoint.identification.algorithm=", false),
        ("ssl.ca.pem=text", false),
        ("sasl.mechanism=PLAIN", false),
    ] {
        let mut inherited = identity().kafka_client("connectors.pem");
        assert_eq!(connectors().withhold(&mut inherited, &keys(overrides)), !keeps, "{overrides}");
        assert_eq!(inherited.is_empty(), !keeps, "{overrides}");
    }
}

#[test]
fn the_connectors_certificate_goes_only_to_the_workers_registry() {
    for (own, certificate, trust) in [
        ("", true, true),
        ("schema.registry.url=https://b:2/", true, true),
        ("schema.registry.url=https://c:2", false, false),
        ("schema.registry.url=https://b:2@c:2", false, false),
        ("schema.registry.ssl.endpoint.identification.algorithm=", false, false),
        ("basic.auth.user.info=a:b", false, true),
    ] {
        let added = connectors().for_connector(&keys(own));
        assert_eq!(added.contains_key("schema.registry.ssl.keystore.location"), certificate, "{own}");
        assert_eq!(added.contains_key("schema.registry.ssl.truststore.location"), trust, "{own}");
    }

    let mixed = connectors().for_connector(&keys("schema.registry.url=https://c:2,https://b:2"));
    assert_eq!((mixed["schema.registry.url"].as_str(), mixed.len()), ("https://b:2", 5));
}

#[test]
fn installed_directory_needs_its_revocation_list_also_after_that_was_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let identity = Identity { directory: directory.path().to_owned() };
    let (node, _) = Settings::from_properties(&Settings::zero_configuration_properties()).unwrap();
    let has_lists = || {
        let worker = identity.expand(Service::Connect, &Properties::new(), None).unwrap().keys;
        [identity.expand_for_node(&node).0, worker].map(|keys| file(&keys, CRL_KEY) == Some(CRL_FILE))
    };
    assert_eq!(has_lists(), [false, false]);

    Disk::os().create_dir_all(&directory.path().join(INSTALLED_FILE)).unwrap();
    assert_eq!(has_lists(), [true, true]);
}
