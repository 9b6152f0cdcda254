//! `users add`, `users rotate` and `apply --keep-old`, on a listener with TLS and SCRAM.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::{Authority, BrokerProcess};
use vltava_client::{Admin, AdminConfig, NewDelegationToken};

use super::{Operator, VLTAVA};

const ADD: &str = "users add shop --role producer,consumer --topic orders --group shop";
const ROTATE: &str = "users rotate shop --keep-old 7d";
const FILES: [&str; 2] = ["shop/client.properties", "shop/librdkafka.properties"];

/// A node, and the working directory of its administrator.
struct Site {
    node: BrokerProcess,
    operator: Operator,
    directory: tempfile::TempDir,
}

impl Site {
    async fn start() -> Site {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::default();
        let (key, chain) = authority.issue("localhost");
        let store = directory.path().join("node.pem");
        // The administrator's trust store has a private key, which must not reach an application.
        std::fs::write(&store, key + &chain + &authority.certificate()).unwrap();
        let store = store.display().to_string();
        let set = [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", store.as_str()),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("connection.failed.authentication.delay.ms", "0"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin;User:ANONYMOUS"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("delegation.token.secret.key", "only-for-this-test"),
        ];
        let mut node = BrokerProcess::prepare_with(Path::new(VLTAVA), &["PLAINTEXT", "SASL_SSL", "CONTROLLER"], &set);
        node.format();
        node.start().await;

        Operator::of(node.address()).run("P=admin-secret vltava users set admin --password-env P");
        let admin = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password=admin-secret\n\
             ssl.ca.location={store}\n"
        );
        std::fs::write(directory.path().join("admin.properties"), admin).unwrap();
        Site { operator: Operator::of(node.address_of("SASL_SSL")), node, directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// The command line that runs `vltava` in the directory, with these client properties.
    fn line(&self, properties: &str, arguments: &str) -> String {
        let directory = self.directory.path().display();
        format!("env -C {directory} vltava {arguments} --command-config {properties}")
    }

    fn run(&self, arguments: &str) -> String {
        self.operator.run(&self.line("admin.properties", arguments))
    }

    /// Runs a command that must fail, and returns its standard error.
    fn fail(&self, arguments: &str) -> String {
        let output = self.operator.try_run(&self.line("admin.properties", arguments));
        assert!(!output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Whether a client with these properties authenticates.
    fn works(&self, properties: &str) -> bool {
        let output = self.operator.try_run(&self.line(properties, "topics list"));
        assert!(
            output.status.success() || String::from_utf8_lossy(&output.stderr).contains("uthentication"),
            "{output:?}"
        );
        output.status.success()
    }

    /// A client with these properties, which has opened its connections.
    async fn connected(&self, properties: &str) -> Admin {
        let text = self.read(properties);
        let lines = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
        let mut pairs: Vec<(String, String)> = lines.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        pairs.push(("bootstrap.servers".to_owned(), self.node.address_of("SASL_SSL").to_string()));
        pairs.push(("default.api.timeout.ms".to_owned(), testkit::short_timeout_ms().to_string()));
        let client = Admin::new(AdminConfig::from_properties(pairs).unwrap().0).unwrap();
        client.describe_cluster(false).await.unwrap();
        client
    }

    fn keep_copy(&self, name: &str) {
        std::fs::copy(self.path(FILES[0]), self.path(name)).unwrap();
    }

    fn password(&self) -> String {
        self.read(FILES[1]).lines().find_map(|line| line.strip_prefix("sasl.password=")).unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_files_work_through_a_rotation_and_keep_their_edits() {
    let site = Site::start().await;
    site.run("topics create orders");
    assert_eq!(site.run(ADD), "wrote shop/client.properties, shop/librdkafka.properties, shop/trust.pem\n");
    assert_eq!(site.run(ADD), "the user exists, and shop/ has its password\n");
    assert!(!site.read("shop/trust.pem").contains("PRIVATE"));
    for file in FILES {
        assert_eq!(site.path(file).metadata().unwrap().permissions().mode() & 0o077, 0);
        site.operator.run(&format!("echo one | {}", site.line(file, "produce orders")));
    }

    let edited = site.read(FILES[0]) + "client.id=till\n";
    std::fs::write(site.path(FILES[0]), &edited).unwrap();
    site.keep_copy("first.properties");
    let first = site.password();
    let printed = site.run(ROTATE);
    assert!(printed.starts_with("rewrote shop/; the old password works until 20"), "{printed}");
    assert_eq!(site.read(FILES[0]), edited.replace(&first, &site.password()));
    assert!(site.password() != first && FILES.iter().all(|file| site.works(file)) && site.works("first.properties"));

    let observer = Operator::of(site.node.address());
    let condition = observer.wait_for("old-password-in-use").await;
    assert!(condition["cause"].as_str().unwrap().contains("\"till\" at 127.0.0.1"), "{condition}");
    assert!(observer.run_command(&condition).contains("till"));

    assert!(site.fail(ROTATE).contains("--keep-old 0"));
    site.keep_copy("second.properties");
    let printed = site.run("users rotate shop --keep-old 0");
    assert_eq!(printed.lines().next(), Some("rewrote shop/; the old password no longer works"));
    assert!(site.works(FILES[0]) && !site.works("first.properties") && !site.works("second.properties"));

    // No command takes over another user, another user's files, an edited login or a service's name.
    let before = site.read(FILES[0]);
    assert!(site.fail("users add admin").contains("exists") && !site.path("admin").exists());
    assert!(site.fail("users add other --dir shop").contains("not written for this user"));
    assert!(site.fail("users add CN=registry,O=vltava-system").contains("reserved"));
    assert!(site.fail("users set CN=node,O=vltava-system --password-env HOME").contains("reserved"));
    assert!(site.fail("users rotate shop --keep-old 7").contains("with its unit"));
    std::fs::write(site.path(FILES[1]), site.read(FILES[1]) + "sasl.password=mine\n").unwrap();
    assert!(site.fail(ROTATE).contains("was edited"));
    assert!(site.read(FILES[0]) == before && site.works(FILES[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_name_the_registry_that_takes_the_kafka_password() {
    let site = Site::start().await;
    let url = "schema.registry.url=https://localhost:1\n";
    std::fs::write(site.path("admin.properties"), site.read("admin.properties") + url).unwrap();
    site.run("users add plain");
    assert!(!site.read("plain/client.properties").contains("registry"));

    let inherit = "basic.auth.credentials.source=SASL_INHERIT\n";
    std::fs::write(site.path("admin.properties"), site.read("admin.properties") + inherit).unwrap();
    assert!(site.run(ADD).contains("shop/registry-client.properties"));
    site.run(ROTATE);
    let trust = site.path("shop/trust.pem").canonicalize().unwrap().display().to_string();
    let store = format!("schema.registry.ssl.truststore.type=PEM\nschema.registry.ssl.truststore.location={trust}\n");
    assert!(site.read(FILES[0]).ends_with(&format!("{url}{inherit}{store}")), "{}", site.read(FILES[0]));
    let login = format!("basic.auth.user.info=shop:{}", site.password());
    let expected = format!("\nurl=https://localhost:1\n{login}\nssl.ca.location={trust}\n");
    assert!(site.read("shop/registry-client.properties").ends_with(&expected));
    // librdkafka rejects a key that it does not know.
    assert!(!site.read(FILES[1]).contains("registry") && site.works(FILES[0]));
}

/// The rule: whenever a rotation stops, both files still work, and repeating it ends with a new password in both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_rotation_locks_nobody_out_and_can_be_repeated() {
    let site = Site::start().await;
    site.run("users add shop");
    let finish = |first: &str, case: &str| {
        assert!(FILES.iter().all(|file| site.works(file)), "{case}");
        if site.password() == first || site.path("shop/.new-password").exists() {
            site.run(ROTATE);
        }
        assert!(site.password() != first && site.read(FILES[0]).contains(&site.password()), "{case}");
        assert!(site.works(FILES[0]) && !site.path("shop/.new-password").exists(), "{case}");
        site.run("users rotate shop --keep-old 0");
    };

    // A directory in the place of a temporary file stops the command exactly there.
    for obstacle in ["shop/..new-password.tmp", "shop/.client.properties.tmp", "shop/.librdkafka.properties.tmp"] {
        let first = site.password();
        std::fs::create_dir(site.path(obstacle)).unwrap();
        site.fail(ROTATE);
        std::fs::remove_dir(site.path(obstacle)).unwrap();
        finish(&first, obstacle);
    }

    for seed in types::test_size::seeds(0..8) {
        let first = site.password();
        let command = site.operator.spawn(&site.line("admin.properties", ROTATE));
        tokio::time::sleep(Duration::from_millis(runtime::Random::seeded(seed).next_u64() % 200)).await;
        drop(command);
        finish(&first, &format!("seed {seed}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owned_user_rotates_with_apply() {
    let site = Site::start().await;
    for password in ["first", "second", "third"] {
        let documents = format!(
            "apiVersion: kafka.strimzi.io/v1\nkind: KafkaUser\nmetadata: {{name: shop}}\nspec:\n  authentication:\n    \
             type: scram-sha-512\n    password: {{valueFrom: {{secretKeyRef: {{name: shop, key: password}}}}}}\n---\n\
             apiVersion: v1\nkind: Secret\nmetadata: {{name: shop}}\nstringData: {{password: {password}}}\n"
        );
        std::fs::write(site.path(&format!("{password}.yaml")), documents).unwrap();
        let properties = site.read("admin.properties").replace("admin-secret", password).replace("=admin", "=shop");
        std::fs::write(site.path(password), properties).unwrap();
    }
    let valid = || Vec::from_iter(["first", "second", "third"].into_iter().filter(|password| site.works(password)));

    site.run("apply -f first.yaml --owner team --keep-old 7d");
    assert!(site.fail(ROTATE).contains("belongs to the owner team"));
    site.run("apply -f second.yaml --owner team --keep-old 7d");
    site.run("apply -f second.yaml --owner team");
    site.fail("apply -f third.yaml --owner team --keep-old 7d");
    assert_eq!(valid(), ["first", "second"]);

    let earlier = site.connected("second").await;
    site.run("apply -f third.yaml --owner team");
    assert_eq!(valid(), ["third"]);
    assert!(earlier.describe_cluster(false).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_the_own_login_says_how_to_update_the_profile() {
    let site = Site::start().await;

    let refusal = site.fail("users rotate admin --keep-old 7d");
    assert!(refusal.contains("--password-file") && refusal.contains("vltava profile set"), "{refusal}");
    assert!(!site.path("admin").exists());

    std::fs::write(site.path("new.password"), "another-secret").unwrap();
    let rotate = site.line("admin.properties", "users rotate admin --keep-old 7d --password-file new.password");
    let output = site.operator.try_run(&rotate);
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warning.contains("vltava profile set"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_gets_neither_the_ca_key_nor_an_unexplained_grant_of_the_cluster() {
    let site = Site::start().await;
    std::fs::create_dir_all(site.path("prod/private")).unwrap();
    std::fs::write(site.path("prod/private/ca.key"), "").unwrap();

    let refusal = site.fail("users add prod");
    assert!(refusal.contains("--dir"), "{refusal}");
    assert!(!site.path("prod/client.properties").exists());

    site.run(ADD);
    let denied = site.operator.try_run(&site.line(FILES[0], "acls add --principal User:a --operation read --topic t"));
    let advice = String::from_utf8_lossy(&denied.stderr);
    assert!(advice.contains("--operation alter --cluster") && advice.contains("set every password"), "{advice}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaked_password_loses_its_open_connections() {
    let site = Site::start().await;
    site.run("users add shop");
    std::fs::write(site.path("new.password"), "another-secret").unwrap();
    let set = "users set shop --password-file new.password --disconnect";

    let thief = site.connected(FILES[0]).await;
    site.run(ROTATE);
    thief.describe_cluster(false).await.unwrap();
    assert!(site.run("users rotate shop --keep-old 0").contains("\nclosed "));
    assert!(thief.describe_cluster(false).await.is_err() && site.works(FILES[0]));

    // The leaked password would still work with the other mechanism.
    let thief = site.connected(FILES[0]).await;
    assert!(site.fail(&format!("{set} --mechanism SCRAM-SHA-256")).contains("another password for SCRAM-SHA-512"));
    thief.describe_cluster(false).await.unwrap();
    assert!(site.run(set).contains("user shop: closed "));
    assert!(thief.describe_cluster(false).await.is_err());

    // The command goes on with its own new password.
    let thief = site.connected("admin.properties").await;
    assert!(site.run("users rotate admin --keep-old 0 --password-file new.password").contains("\nclosed "));
    assert!(thief.describe_cluster(false).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_changed_password_loses_its_connections() {
    let site = Site::start().await;
    site.run("users add shop");
    std::fs::write(site.path("same"), site.password()).unwrap();
    std::fs::write(site.path("other"), "another-secret").unwrap();

    let client = site.connected(FILES[0]).await;
    assert_eq!(site.run("users set shop --password-file same"), "user shop: credentials set\n");
    // The old password must not survive in this mechanism.
    site.run("users set shop --password-file same --mechanism SCRAM-SHA-256");
    assert!(site.run("users set shop --password-file other").contains("user shop: closed "));
    assert!(client.describe_cluster(false).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaked_password_loses_its_delegation_tokens() {
    let site = Site::start().await;
    site.run("users add shop");
    site.run("users add bob --role operator");
    site.connected(FILES[0]).await.create_delegation_token(NewDelegationToken::default()).await.unwrap();
    site.run(ROTATE);
    assert!(site.run("tokens list").contains("User:shop"));

    let hidden = site.operator.try_run(&site.line("bob/client.properties", "users rotate shop --keep-old 0"));
    let error = String::from_utf8_lossy(&hidden.stderr);
    assert!(!hidden.status.success() && error.contains("DescribeTokens on User:shop"), "{hidden:?}");
    assert!(site.run("users rotate shop --keep-old 0").contains("expired 1 delegation token"));
    site.operator.wait_for_output(&site.line("admin.properties", "tokens list"), "no tokens").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_file_is_a_whole_profile_for_a_second_administrator() {
    let site = Site::start().await;
    let services = "connect.url=https://localhost:2,https://localhost:3\ntables.url=https://localhost:4\n";
    let registry = "schema.registry.url=https://localhost:1\nbasic.auth.credentials.source=SASL_INHERIT\n";
    std::fs::write(site.path("admin.properties"), site.read("admin.properties") + registry + services).unwrap();
    site.run("users add bob --role operator,monitor");

    let directory = site.directory.path().display();
    let line = |arguments: &str| format!("env -C {directory} VLTAVA_CONFIG_DIR={directory}/config vltava {arguments}");
    let as_bob = |arguments: &str| site.operator.run(&line(&format!("{arguments} --profile me")));
    site.operator.run(&line("profile create me --command-config bob/client.properties"));
    assert!(as_bob("users add shop").contains("shop/registry-client.properties"));
    assert!(site.read(FILES[0]).contains(registry) && site.read(FILES[0]).ends_with(services));
    assert!(!site.read(FILES[1]).contains(".url="));

    let refused = site.operator.try_run(&line("users rotate bob --keep-old 1d --profile me"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("authenticates as bob"), "{refused:?}");
    std::fs::write(site.path("new.password"), "another \"secret\"").unwrap();
    as_bob("users rotate bob --keep-old 0 --password-file new.password");
    site.operator.run(&line("profile set me --password-file new.password"));
    assert!(as_bob("users list").contains("shop"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_trust_file_is_reported_with_the_command_that_replaces_it() {
    let site = Site::start().await;
    let is_reported = |arguments: &str| {
        let output = site.operator.try_run(&site.line("admin.properties", arguments));
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("delete it, and run `vltava users add shop --dir shop`")
    };
    assert!(!is_reported(ADD) && !is_reported(ADD));

    std::fs::write(site.path("shop/trust.pem"), Authority::default().certificate()).unwrap();
    assert!(is_reported(ROTATE) && is_reported(ADD));
    std::fs::remove_file(site.path("shop/trust.pem")).unwrap();
    assert!(!is_reported("users add shop --dir shop") && site.works(FILES[0]));
}
