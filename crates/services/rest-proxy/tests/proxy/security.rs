//! The caller's own credentials and ACLs decide.

use rest_proxy::Proxy;
use security::{Operation, ResourceType};
use serde_json::Value::Null;
use serde_json::json;
use testkit::{AUDIENCE, Authority, ISSUER, IdentityProvider, TestBroker, eventually, eventually_eq};
use vltava_client::{Admin, AdminConfig, CommittedOffset, ScramChange, ScramMechanism, TopicPartition};

use crate::harness::{Api, BROKER_KEYS, configure_queue, list, read_until, start};
use crate::produce::start_registry;
use crate::routes::{Sample, samples};

/// Makes a changed password take effect soon. The sessions of the test's own clients, which use PLAIN, never expire.
const SHORT_SCRAM_SESSIONS: (&str, &str) =
    ("listener.name.sasl_plaintext.scram-sha-256.connections.max.reauth.ms", "1000");

/// The keys of a client that is the super user.
fn client_keys(broker: &TestBroker, prefix: &str) -> Vec<(String, String)> {
    let keys = [
        ("bootstrap.servers", &*broker.sasl_address().to_string()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "admin"),
        ("sasl.password", "admin-secret"),
    ];
    keys.iter().map(|(key, value)| (format!("{prefix}{key}"), value.to_string())).collect()
}

fn borrowed(keys: &[(String, String)]) -> Vec<(&str, &str)> {
    keys.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

async fn start_secured(broker: &TestBroker, set: &[(&str, &str)]) -> (Proxy, Api) {
    let keys = client_keys(broker, "client.");
    start(broker, &[&borrowed(&keys), &[("http.authorization.refresh.ms", "10")][..], set].concat()).await
}

/// Starts a proxy with TLS, and returns a client with the certificate of each name.
async fn with_certificates<const N: usize>(
    broker: &TestBroker,
    authority: &Authority,
    names: [&str; N],
) -> (Proxy, [Api; N]) {
    let keys = |name: &str| {
        let (key, chain) = authority.issue(name);
        let keys = [
            ("ssl.keystore.key", key),
            ("ssl.keystore.certificate.chain", chain),
            ("ssl.truststore.certificates", authority.certificate()),
        ];
        keys.map(|(key, value)| (key.to_owned(), value))
    };
    let own = keys("localhost");
    let set = [
        ("listeners", "https://localhost:0"),
        ("ssl.client.authentication", "REQUIRED"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        ("peer.secret", "shared"),
    ];
    let (proxy, api) = start_secured(broker, &[&borrowed(&own), &set[..]].concat()).await;
    (proxy, names.map(|name| Api::new(&api.url, &borrowed(&keys(name)))))
}

async fn until_allowed(api: &Api, request: &str, body: &str) {
    eventually_eq("the ACL takes effect", async || api.call(request, body).await.status, 200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_operation_serves_a_caller_without_permissions() {
    let broker = TestBroker::secured_with(&BROKER_KEYS).await;
    let (_plain, anonymous) = start_secured(&broker, &[]).await;
    let (_tls, [certified_admin, certified_bob]) =
        with_certificates(&broker, &Authority::default(), ["admin", "bob"]).await;
    let admin = anonymous.user("admin");
    admin.produce(0..3, 1).await;
    let instance = admin.subscriber("g", "a", false).await;
    admin.read(&instance, 1).await;
    certified_admin.ok("POST /consumers/g", json!({"name": "a"})).await;
    for Sample { request, body, operation } in samples(&admin, "member").await {
        if operation["security"] == json!([]) {
            continue;
        }
        anonymous.fails(&request, &body, 401).await;
        for (bob, has_password) in [(&anonymous.user("bob"), true), (&certified_bob, false)] {
            let reply = bob.call(&request, &body).await;
            let is_safe = match operation["x-endpoint"].as_str().unwrap().split_at_checked(7).unwrap_or_default().1 {
                // Kafka shows the brokers to every user.
                "brokers.list" | "brokers.get" | "clusters.list" | "clusters.get" => reply.status == 200,
                _ if reply.status == 403 => true,
                "produce.produce-to-topic" => reply.json["error_code"] == 40301,
                "batch-produce.produce-to-topic" => reply.json["failures"][0]["error_code"] == 40301,
                _ if request.contains("/instances/") => reply.json["error_code"] == 40403,
                _ if request.contains("/queues/") => reply.json["results"][0]["error_code"] == 41001,
                _ => reply.json == json!([]) || reply.json["data"] == json!([]),
            };
            assert!(is_safe, "{request}, with a password: {has_password}: {reply:?}");
        }
    }
    anonymous.password("admin", "wrong").fails("GET /topics", "", 401).await;
    assert_eq!(admin.get("/topics/t/partitions/0/offsets").await["end_offset"], 3);

    let bob = anonymous.user("bob");
    broker.allow("bob", Operation::Read, ResourceType::Group, "g2").await;
    let own = bob.subscriber("g2", "a", false).await;
    bob.fails(&format!("GET {own}/records?timeout=60000"), "", 40301).await;
    broker.allow("bob", Operation::Read, ResourceType::Topic, "t").await;
    let own = bob.subscriber("g2", "b", false).await;
    bob.ok("DELETE /consumers/g2/instances/a", Null).await;
    assert_eq!(bob.read(&own, 1).await, [0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_with_a_certificate_gets_only_its_own_permissions_at_any_proxy() {
    let broker = TestBroker::secured_with(&BROKER_KEYS).await;
    let authority = Authority::default();
    let (_first, [admin, alice]) = with_certificates(&broker, &authority, ["admin", "alice"]).await;
    let (_second, [alice_elsewhere, admin_elsewhere]) =
        with_certificates(&broker, &authority, ["alice", "admin"]).await;
    admin.produce(0..3, 1).await;
    broker.allow("alice", Operation::Read, ResourceType::Topic, "t").await;
    broker.allow("alice", Operation::Write, ResourceType::Topic, "absent").await;
    broker.allow("alice", Operation::Read, ResourceType::Group, "g").await;
    until_allowed(&alice, "POST /consumers/g", "").await;
    alice.fails("POST /topics/absent", r#"{"records": [{}]}"#, 40401).await;
    let instance = alice.subscriber("g", "a", false).await;
    alice_elsewhere.locate(&instance).await;
    assert_eq!(alice_elsewhere.read(&instance, 1).await, [0]);
    admin_elsewhere.fails(&format!("GET {instance}/records"), "", 40403).await;
    for body in [r#"{"topics": ["secret"]}"#, r#"{"topic_pattern": ".*"}"#] {
        alice_elsewhere.fails(&format!("POST {instance}/subscription"), body, 40301).await;
    }
    assert_eq!(admin.get("/topics").await, json!(["t"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_request_stays_on_its_route() {
    let broker = crate::harness::broker(1, &[]).await;
    let (_first, owner) = start(&broker, &[]).await;
    let (_second, other) = start(&broker, &[]).await;
    let cluster = owner.get("/v3/clusters").await["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let name = format!(r"a\..\..\..\..\v3\clusters\{cluster}\topics\t");
    owner.ok("POST /consumers/g", json!({"name": name})).await;
    other.locate(&format!("/consumers/g/instances/{}", http_server::encode_segment(&name))).await;
    read_until(&mut other.raw("DELETE /consumers/../instances/..", "\r\n").await, r#""error_code":400"#).await;
    read_until(&mut other.raw(&format!("DELETE /consumers/g/instances/{name}"), "\r\n").await, "HTTP/1.1 204").await;
    assert_eq!(owner.metric("instances").await, 0.0);
    owner.with("vltava-forwarded", "any").fails(&format!("DELETE /v3/clusters/{cluster}/topics/t"), "", 40301).await;
    assert_eq!(owner.get("/topics").await, json!(["t"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_takes_its_callers_new_password() {
    let broker = TestBroker::secured_with(&[&BROKER_KEYS[..], &[SHORT_SCRAM_SESSIONS]].concat()).await;
    let admin = Admin::new(AdminConfig::from_properties(client_keys(&broker, "")).unwrap().0).unwrap();
    admin.create_topics([vltava_client::NewTopic::new("t", 1, 1)], Default::default()).await;
    broker.allow("carol", Operation::Read, ResourceType::Topic, "t").await;
    broker.allow("carol", Operation::Read, ResourceType::Group, "g").await;
    let (_proxy, api) = start_secured(&broker, &[("http.authentication.sasl.mechanism", "SCRAM-SHA-256")]).await;
    let with_password = async |password: &str| {
        let change =
            ScramChange::Set { mechanism: ScramMechanism::Sha256, password: password.into(), iterations: None };
        admin.alter_scram_credentials([("carol".to_owned(), change)]).await.into_values().for_each(Result::unwrap);
        let carol = api.password("carol", password);
        until_allowed(&carol, "GET /topics/t/partitions", "").await;
        carol
    };
    let instance = with_password("old").await.subscriber("g", "a", true).await;
    let carol = with_password("new").await;
    broker.allow("carol", Operation::Write, ResourceType::Topic, "t").await;
    until_allowed(&carol, "POST /topics/t", r#"{"records": [{"value": 7}]}"#).await;
    // A broker may not know the new password yet.
    let read = format!("GET {instance}/records?timeout=1000");
    eventually_eq("the instance reads on", async || carol.call(&read, "").await.json[0]["value"].clone(), 7).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_the_producer_has_is_unknown_after_its_user_was_deleted() {
    const ONE: &str = r#"{"records": [{"value": 7}]}"#;
    let broker = TestBroker::secured_with(&BROKER_KEYS).await;
    let admin = Admin::new(AdminConfig::from_properties(client_keys(&broker, "")).unwrap().0).unwrap();
    admin.create_topics([vltava_client::NewTopic::new("t", 1, 1)], Default::default()).await;
    broker.allow("carol", Operation::Write, ResourceType::Topic, "t").await;
    let keys = [("http.authentication.sasl.mechanism", "SCRAM-SHA-256"), ("http.authentication.cache.ms", "600000")];
    let (_proxy, api) = start_secured(&broker, &keys).await;
    let alter = async |change: ScramChange| {
        admin.alter_scram_credentials([("carol".to_owned(), change)]).await.into_values().for_each(Result::unwrap);
    };
    alter(ScramChange::Set { mechanism: ScramMechanism::Sha256, password: "one".into(), iterations: None }).await;
    let carol = api.password("carol", "one");
    until_allowed(&carol, "POST /topics/t", ONE).await;

    alter(ScramChange::Delete(ScramMechanism::Sha256)).await;
    let write = async || carol.call("POST /topics/t", ONE).await.json["offsets"][0].clone();
    let failed =
        testkit::wait_until("a write fails", write, |result| result["offset"].as_i64().is_none_or(|it| it < 0)).await;
    assert_eq!(failed["error_code"], 50003, "{failed}");
    assert_eq!(carol.call("POST /topics/t", ONE).await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_that_keeps_its_credentials_recovers_from_a_rejection() {
    let provider = IdentityProvider::start().await;
    let keys = [("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"), SHORT_SCRAM_SESSIONS];
    let broker = provider.broker(&[&BROKER_KEYS[..], &keys].concat()).await;
    let admin = Admin::new(AdminConfig::from_properties(client_keys(&broker, "")).unwrap().0).unwrap();
    admin.create_topics([vltava_client::NewTopic::new("t", 1, 1)], Default::default()).await;
    broker.allow("carol", Operation::Read, ResourceType::Group, "g").await;
    broker.allow("carol", Operation::Read, ResourceType::Topic, "t").await;
    broker.allow("carol", Operation::Write, ResourceType::Topic, "t").await;
    let keys = [("http.authentication.sasl.mechanism", "SCRAM-SHA-256"), ("http.authentication.cache.ms", "600000")];
    let (_proxy, api) = start_secured(&broker, &keys).await;
    let set_password = async |password: &str| {
        let change =
            ScramChange::Set { mechanism: ScramMechanism::Sha256, password: password.into(), iterations: None };
        admin.alter_scram_credentials([("carol".to_owned(), change)]).await.into_values().for_each(Result::unwrap);
    };
    set_password("right").await;
    let carol = api.password("carol", "right");
    until_allowed(&carol, "POST /topics/t", r#"{"records": [{"value": 7}]}"#).await;
    let instance = carol.subscriber("g", "a", true).await;
    assert_eq!(carol.read(&instance, 1).await, [7]);

    // A token cannot replace the instance's password.
    let with_token = api.with("authorization", &format!("Bearer {}", provider.token("carol")));
    let read = format!("GET {instance}/records?timeout=500");
    set_password("other").await;
    eventually_eq("the broker rejects the password", async || with_token.call(&read, "").await.status, 401).await;
    set_password("right").await;
    until_allowed(&with_token, &read, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_and_jobs_outlive_the_token_that_got_them() {
    let provider = IdentityProvider::start().await;
    let keys = [("sasl.oauthbearer.clock.skew.seconds", "0"), ("connections.max.reauth.ms", "600000")];
    let broker = provider.broker(&[&BROKER_KEYS[..], &keys].concat()).await;
    configure_queue(&Admin::new(AdminConfig::from_properties(client_keys(&broker, "")).unwrap().0).unwrap(), &[]).await;
    let (_first, owner) = start_secured(&broker, &[("peer.secret", "shared")]).await;
    let (_second, other) = start_secured(&broker, &[("peer.secret", "shared")]).await;
    let with_token = |api: &Api, seconds: i64| {
        let expiry = runtime::Clock::system().now_ms() / 1000 + seconds;
        let claims = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "admin", "iat": 1, "exp": expiry});
        api.with("authorization", &format!("Bearer {}", provider.key().sign(&claims.to_string())))
    };
    let writer = owner.user("admin");
    writer.produce(0..1, 1).await;

    // On a busy machine a token can expire too early, so each attempt has a longer one.
    let mut seconds = 1;
    let (first, instance, receipt) = loop {
        seconds *= 3;
        let first = with_token(&owner, seconds);
        let instance = format!("/consumers/g{seconds}/instances/a");
        first.call(&format!("POST /consumers/g{seconds}"), r#"{"name": "a", "format": "json"}"#).await;
        first.call(&format!("POST {instance}/subscription"), r#"{"topics": ["t"]}"#).await;
        let records = first.call(&format!("GET {instance}/records?timeout={seconds}000"), "").await.json;
        let jobs = first.call("POST /queues/q/receive", &json!({"topic": "t", "timeout": 3000}).to_string()).await.json;
        match (&records[0]["value"], &jobs["jobs"][0]["receipt"]) {
            (_, Null) => assert!(seconds < 60, "{jobs}"),
            (Null, receipt) => {
                drop(with_token(&owner, 600).ok("POST /queues/q/release", json!({"receipts": [receipt]})).await)
            }
            (_, receipt) => break (first, instance, receipt.clone()),
        }
    };
    eventually_eq("the token has expired", async || first.call("GET /brokers", "").await.status, 401).await;

    let renewed = with_token(&other, 600);
    let results = renewed.ok("POST /queues/q/acknowledge", json!({"receipts": [receipt]})).await;
    assert_eq!(results["results"][0]["error"], Null);
    writer.produce(1..2, 1).await;
    renewed.locate(&instance).await;
    assert_eq!(renewed.read(&instance, 100).await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_that_the_group_has_dropped_continues_unless_the_offsets_have_moved() {
    let keys = [SHORT_SCRAM_SESSIONS, ("group.min.session.timeout.ms", "100")];
    let broker = TestBroker::secured_with(&[&BROKER_KEYS[..], &keys].concat()).await;
    let admin = Admin::new(AdminConfig::from_properties(client_keys(&broker, "")).unwrap().0).unwrap();
    admin.create_topics([vltava_client::NewTopic::new("t", 1, 1)], Default::default()).await;
    broker.allow("carol", Operation::Read, ResourceType::Group, "*").await;
    broker.allow("carol", Operation::Read, ResourceType::Topic, "t").await;
    broker.allow("carol", Operation::Write, ResourceType::Topic, "t").await;
    let session_timeout_ms = testkit::short_timeout_ms().to_string();
    let keys = [
        ("http.authentication.sasl.mechanism", "SCRAM-SHA-256"),
        ("consumer.session.timeout.ms", &session_timeout_ms),
        ("consumer.auto.commit.interval.ms", "600000"),
    ];
    let (_proxy, api) = start_secured(&broker, &keys).await;
    let with_password = async |password: &str| {
        let change =
            ScramChange::Set { mechanism: ScramMechanism::Sha256, password: password.into(), iterations: None };
        admin.alter_scram_credentials([("carol".to_owned(), change)]).await.into_values().for_each(Result::unwrap);
        let carol = api.password("carol", password);
        until_allowed(&carol, "GET /topics/t/partitions", "").await;
        carol
    };
    let set_offset = async |group: &str, offset: i64| {
        let offsets = [(TopicPartition::new("t", 0), CommittedOffset::new(offset))];
        admin.alter_group_offsets(group, offsets).await.is_ok_and(|it| it.values().all(Result::is_ok))
    };
    let offset = async |group: &str| {
        let offsets = admin.list_group_offsets(group, None).await.unwrap();
        offsets.into_values().find_map(Result::unwrap).map(|committed| committed.offset)
    };
    let path = |group: &str| format!("/consumers/{group}/instances/a");

    let carol = with_password("old").await;
    carol.produce(10..20, 1).await;
    for (group, commits) in [
        ("rebalances", true),
        ("reads", true),
        ("deletes", true),
        ("confirms", false),
        ("names", false),
        ("overtaken", false),
        ("moved", true),
    ] {
        assert_eq!(carol.read(&carol.subscriber(group, "a", commits).await, 4).await, [10, 11]);
    }
    carol.subscriber("rebalances", "b", false).await;
    // Like an expired token, this stops the heartbeats. Only an empty group accepts offsets from outside.
    let carol = with_password("new").await;
    eventually("the last group is empty", async || set_offset("moved", 1).await).await;
    eventually("the group before it is empty", async || set_offset("overtaken", 9).await).await;

    // An eager rebalance gives up the partition before the instance learns that the group has dropped it.
    let deleted = carol.open(&format!("DELETE {}", path("rebalances")), "").await;
    assert_eq!(deleted.status().is_success(), offset("rebalances").await == Some(2));

    assert!(carol.fails(&format!("DELETE {}", path("moved")), "", 40903).await.contains("without committing"));
    assert_eq!(offset("moved").await, Some(1));

    carol.ok(&format!("DELETE {}", path("deletes")), Null).await;
    assert_eq!(offset("deletes").await, Some(2));

    let given = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 1}]});
    carol.ok(&format!("POST {}/offsets", path("overtaken")), given.clone()).await;
    assert_eq!(offset("overtaken").await, Some(9));

    for (group, body) in [("confirms", Null), ("names", given)] {
        carol.ok(&format!("POST {}/offsets", path(group)), body).await;
        assert_eq!(offset(group).await, Some(2));
        assert_eq!(carol.read(&path(group), 1).await, [12]);
    }

    for value in 12..20 {
        assert_eq!(carol.read(&path("reads"), 1).await, [value]);
    }
    carol.produce(20..21, 1).await;
    assert_eq!(carol.read(&path("reads"), 1).await, [20]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxies_trust_only_peers_with_their_secret() {
    let broker = TestBroker::secured_with(&BROKER_KEYS).await;
    let (_owner, owner) = start_secured(&broker, &[("peer.secret", "one")]).await;
    let instance = owner.user("admin").subscriber("g", "a", false).await;
    for (secret, status) in [("one", 200), ("other", 404), ("", 404)] {
        let (_proxy, api) = start_secured(&broker, &[("peer.secret", secret)]).await;
        if status == 200 {
            api.user("admin").locate(&instance).await;
        }
        assert_eq!(api.user("admin").call(&format!("GET {instance}/subscription"), "").await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_user_loses_its_requests_and_streams() {
    let broker = TestBroker::secured_with(&BROKER_KEYS).await;
    let admin = Admin::new(AdminConfig::from_properties(client_keys(&broker, "")).unwrap().0).unwrap();
    let change = async |change| {
        admin.alter_scram_credentials([("carol".to_owned(), change)]).await.into_values().for_each(Result::unwrap)
    };
    change(ScramChange::Set { mechanism: ScramMechanism::Sha256, password: "carol-secret".into(), iterations: None })
        .await;
    let keys = [
        ("http.authentication.sasl.mechanism", "SCRAM-SHA-256"),
        ("http.authentication.cache.ms", "200"),
        ("http.idle.timeout.ms", "9000"),
        ("callers.max", "1"),
    ];
    let (_proxy, api) = start_secured(&broker, &keys).await;
    let carol = api.user("carol");
    admin.create_topics([vltava_client::NewTopic::new("t", 1, 1)], Default::default()).await;
    broker.allow("carol", Operation::Read, ResourceType::Topic, "t").await;
    until_allowed(&carol, "GET /topics/t/partitions", "").await;
    let mut events = carol.raw("GET /topics/t/events", "\r\n").await;
    read_until(&mut events, "id: 0:0").await;
    change(ScramChange::Delete(ScramMechanism::Sha256)).await;
    assert!(read_until(&mut events, "\r\n0\r\n\r\n").await.contains("event: failure\ndata: {\"error_code\":401"));
    // A broker may have rejected the stream's consumer while the proxy still remembers the password.
    eventually_eq("requests are rejected", async || carol.call("GET /topics", "").await.status, 401).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_is_registered_with_the_callers_permissions() {
    let broker = TestBroker::secured_with(&BROKER_KEYS).await;
    let mut keys = client_keys(&broker, "kafkastore.");
    keys.push(("http.authorization.refresh.ms".to_owned(), "10".to_owned()));
    let registry = start_registry(&borrowed(&keys)).await;
    let (_proxy, api) =
        start_secured(&broker, &[("schema.registry.url", &registry.urls()[0]), ("callers.max", "1")]).await;
    api.user("admin").produce(0..1, 1).await;
    broker.allow("alice", Operation::Write, ResourceType::Topic, "t").await;
    let register = async |subject: &str| {
        let record = json!({"value": {"type": "AVRO", "schema": "\"int\"", "subject": subject, "data": 1}});
        api.user("alice").ok("POST /v3/clusters/c/topics/t/records", record).await["error_code"].clone()
    };
    eventually_eq("the ACL takes effect", async || register("t-value").await, 200).await;
    assert_eq!(register("other-value").await, 40301);
    let subjects = Api::new(&registry.urls()[0], &[]).user("admin").ok("GET /subjects", Null).await;
    assert_eq!(list(&subjects), &["t-value"]);
    assert_eq!(api.user("admin").metric("callers").await, 1.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_belongs_to_the_groups_of_its_token() {
    let provider = IdentityProvider::start().await;
    let broker = provider.broker(&[&BROKER_KEYS[..], &[("vltava.acl.groups.claim", "groups")]].concat()).await;
    broker.allow("alice", Operation::Read, ResourceType::Group, "g").await;
    let (_first, owner) = start_secured(&broker, &[("peer.secret", "shared")]).await;
    let (_second, other) = start_secured(&broker, &[("peer.secret", "shared")]).await;
    let with_groups = |api: &Api, groups: &[&str]| {
        let claims = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "iat": 1, "exp": 99_999_999_999_u64, "groups": groups});
        api.with("authorization", &format!("Bearer {}", provider.key().sign(&claims.to_string())))
    };
    with_groups(&owner, &["billing", "staff"]).ok("POST /consumers/g", json!({"name": "a"})).await;
    with_groups(&other, &["staff", "billing"]).locate("/consumers/g/instances/a").await;
    let request = "GET /consumers/g/instances/a/subscription";
    for api in [&owner, &other] {
        with_groups(api, &["staff", "billing"]).ok(request, Null).await;
        with_groups(api, &["interns"]).fails(request, "", 40403).await;
        api.user("alice").fails(request, "", 40403).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_names_the_caller_with_a_certificate_in_changes_and_denials() {
    let broker = TestBroker::secured_with(&[&BROKER_KEYS[..], &[("vltava.history.enable", "true")]].concat()).await;
    let (_proxy, [alice, bob]) = with_certificates(&broker, &Authority::default(), ["alice", "bob"]).await;
    broker.allow("alice", Operation::Create, ResourceType::Topic, "hers").await;
    let cluster = alice.get("/v3/clusters").await["data"][0]["cluster_id"].take();
    let topics = format!("/v3/clusters/{}/topics", cluster.as_str().unwrap());

    let create = async || alice.call(&format!("POST {topics}"), r#"{"topic_name": "hers"}"#).await.status;
    eventually_eq("the ACL takes effect", create, 201).await;
    assert_eq!(bob.call(&format!("DELETE {topics}/hers"), "").await.status, 403);

    let mut client = vltava_client::ClientConfig::new(&broker.sasl_address().to_string());
    client.security_protocol = vltava_client::SecurityProtocol::SaslPlaintext;
    client.sasl_mechanism = "PLAIN".to_owned();
    (client.sasl_username, client.sasl_password) = (Some("admin".to_owned()), Some("admin-secret".into()));
    let admin = Admin::new(AdminConfig::new(client)).unwrap();
    let query = activity::history::ChangeQuery { name: Some("hers".to_owned()), limit: 2, ..Default::default() };
    let newest = async || {
        let changes = activity::history::read(&admin, &query, &|_| {}).await.unwrap().changes;
        Vec::from_iter(changes.iter().map(|it| format!("{} {} {}", it.user, it.outcome, it.action)))
    };
    eventually_eq("both are recorded", newest, ["User:bob denied delete", "User:alice done create"]).await;
}
