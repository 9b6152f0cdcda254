//! What `--check` tries: an unreachable server is a warning, and a rejection is an error.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run the program and touch real files")]

use std::process::Command;

use testkit::{Authority, IdentityProvider, TestBroker, free_port, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Runs a command with `--check` and these keys. Returns whether it has passed, and all that it has printed.
fn check(command: &str, keys: &[&str], java_options: &str) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_vltava"));
    program.args(command.split(' ')).arg("--check").args(keys.iter().flat_map(|key| ["--set", key]));
    program.current_dir(directory.path()).env("KAFKA_OPTS", java_options);
    let output = tokio::task::block_in_place(|| program.output()).unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn has_result(text: &str, result: &str) -> bool {
    text.lines().any(|line| line.trim().starts_with("tried") && line.ends_with(result))
}

/// A check reports a running server as unreachable if it takes a few seconds to respond, so this waits for a response.
async fn assert_result(run: impl Fn() -> (bool, String), result: &str) {
    let is_final = |(_, text): &(bool, String)| has_result(text, result) || !has_result(text, "unreachable");
    let (has_passed, text) = wait_until("the server responds to the check", async || run(), is_final).await;
    assert!(has_result(&text, result), "{result}: {text}");
    assert_eq!(has_passed, result != "rejected", "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_fetched_with_the_trust_store_of_the_jvm() {
    let authority = Authority::default();
    let provider = IdentityProvider::encrypted(&authority).await;
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, authority.certificate()).unwrap();
    let other = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&other, Authority::default().certificate()).unwrap();
    let trusting = |file: &tempfile::NamedTempFile| {
        format!("-Djavax.net.ssl.trustStore={} -Djavax.net.ssl.trustStoreType=PEM", file.path().display())
    };
    let with = |command: &str, url: &str, options: &str| {
        let keys = [
            "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
            "vltava.metrics.listener=",
            "sasl.enabled.mechanisms=OAUTHBEARER",
            "sasl.oauthbearer.expected.issuer=issuer",
            "sasl.oauthbearer.expected.audience=kafka",
            &format!("sasl.oauthbearer.jwks.endpoint.url={url}"),
        ];
        check(command, &keys, options)
    };

    assert_result(|| with("serve", &provider.keys_url(), &trusting(&store)), "ok").await;
    assert_result(|| with("serve", &provider.keys_url(), &trusting(&other)), "rejected").await;
    assert_result(|| with("serve", &format!("http://127.0.0.1:{}/keys", free_port()), ""), "unreachable").await;

    let asked = provider.asked_for_keys();
    let (has_passed, text) = with("serve --offline", &provider.keys_url(), "-Djavax.net.ssl.keyStore=/key.p12");
    assert!(has_passed && text.contains("-Djavax.net.ssl.keyStore in KAFKA_OPTS has no effect"), "{text}");
    assert_eq!(provider.asked_for_keys(), asked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_service_tries_its_login_from_the_jaas_file() {
    let broker = TestBroker::secured_with(&[]).await;
    let jaas = tempfile::NamedTempFile::new().unwrap();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    std::fs::write(&jaas, format!(r#"KafkaClient {{ {module} username="admin" password="${{word}}"; }};"#)).unwrap();
    let down = format!("127.0.0.1:{}", free_port());

    for (service, prefix) in [("connect", ""), ("registry", "kafkastore."), ("proxy", "client."), ("tables", "")] {
        for (servers, password, result) in [
            (broker.sasl_address().to_string(), "admin-secret", "ok"),
            (broker.sasl_address().to_string(), "guess", "rejected"),
            (down.clone(), "guess", "unreachable"),
        ] {
            let keys = [
                &format!("{prefix}bootstrap.servers={servers}"),
                &format!("{prefix}security.protocol=SASL_PLAINTEXT"),
                &format!("{prefix}sasl.mechanism=PLAIN"),
                "catalog.uri=http://127.0.0.1:1",
            ];
            let options = format!("-Djava.security.auth.login.config={} -Dword={password}", jaas.path().display());
            assert_result(|| check(&format!("{service} serve"), &keys, &options), result).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_connection_of_a_service_is_tried() {
    let broker = TestBroker::secured_with(&[("sasl.enabled.mechanisms", "PLAIN")]).await;
    let open = TestBroker::in_memory_with(&[]).await;
    let login = |prefix: &str, password: &str| {
        format!(
            "{prefix}security.protocol=SASL_PLAINTEXT {prefix}sasl.mechanism=PLAIN {prefix}sasl.username=admin \
             {prefix}sasl.password={password}"
        )
    };
    let of_proxy = login("client.", "admin-secret");
    let of_worker = login("", "admin-secret");

    for (service, keys, result) in [
        ("proxy", String::new(), "rejected"),
        ("proxy", format!("{of_proxy} http.authentication.sasl.mechanism=PLAIN"), "ok"),
        ("proxy", format!("{of_proxy} http.authentication.sasl.mechanism=SCRAM-SHA-512"), "rejected"),
        ("proxy", format!("{of_proxy} http.authentication.bootstrap.servers={}", open.address()), "rejected"),
        ("proxy", format!("{of_proxy} producer.sasl.password=guess"), "rejected"),
        ("connect", format!("{of_worker} {}", login("producer.", "admin-secret")), "ok"),
        ("connect", format!("{of_worker} {}", login("producer.", "guess")), "rejected"),
        ("connect", format!("{of_worker} {}", login("consumer.", "guess")), "rejected"),
        ("connect", format!("{of_worker} admin.sasl.password=guess"), "rejected"),
    ] {
        let keys = format!("bootstrap.servers={} {keys}", broker.sasl_address());
        assert_result(|| check(&format!("{service} serve"), &Vec::from_iter(keys.split_whitespace()), ""), result)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_that_would_not_start_fails_the_check_of_its_node() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = format!("vltava.registry.listener={}", taken.local_addr().unwrap());
    let node = ["listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0", "vltava.metrics.listener="];
    for key in ["vltava.registry.csrf.prevention.enable=true", &listener] {
        let (has_passed, text) = check("serve --offline", &[node[0], node[1], key], "");
        assert!(!has_passed && text.contains("the registry service: it would not start"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_is_opened_without_a_change() {
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("vltava.store.endpoint=http://{}", server.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = server.accept().await {
            let _ = socket.read(&mut [0; 4096]).await;
            let _ = socket.write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
            let _ = socket.read(&mut [0; 4096]).await;
        }
    });
    let node = ["listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0", "vltava.metrics.listener="];
    let bucket = [
        "vltava.store.url=s3://bucket",
        "vltava.store.region=us-east-1",
        "vltava.store.access.key.id=id",
        "vltava.store.secret.access.key=secret",
        &endpoint,
    ];
    assert_result(|| check("serve", &[&node[..], &bucket].concat(), ""), "rejected").await;

    let parent = tempfile::tempdir().unwrap();
    let directory = format!("vltava.store.url=file://{}/store", parent.path().display());
    assert_result(|| check("serve", &[node[0], node[1], &directory], ""), "ok").await;
    assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_that_can_be_read_but_not_written_is_rejected() {
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("vltava.store.endpoint=http://{}", server.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = server.accept().await {
            let mut request = [0; 4096];
            let _ = socket.read(&mut request).await;
            let request = String::from_utf8_lossy(&request);
            let (status, body) = match request.split_once(' ') {
                Some(("GET", rest)) if rest.contains("list-type") => {
                    ("200 OK", "<ListBucketResult></ListBucketResult>")
                }
                Some(("GET" | "HEAD", _)) => ("404 Not Found", "<Error><Code>NoSuchKey</Code></Error>"),
                _ => ("403 Forbidden", ""),
            };
            let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
            let _ = socket.write_all((head + body).as_bytes()).await;
            let _ = socket.read(&mut [0; 4096]).await;
        }
    });
    let node = ["listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0", "vltava.metrics.listener="];
    let bucket = [
        "vltava.store.url=s3://bucket",
        "vltava.store.region=us-east-1",
        "vltava.store.access.key.id=id",
        "vltava.store.secret.access.key=secret",
        &endpoint,
    ];
    let run = || check("serve", &[&node[..], &bucket].concat(), "");
    assert_result(run, "rejected").await;
    let (_, text) = run();
    assert!(text.contains("/probe"), "the write is what fails: {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_that_cannot_be_created_is_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let below_file = file.path().join("below").display().to_string();
    let node = ["listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0", "vltava.metrics.listener="];
    let store = format!("vltava.store.url=file://{below_file}");
    let state = format!("vltava.tables.state.dir={below_file}");
    let tables = ["vltava.tables.listener=127.0.0.1:0", "vltava.tables.store.url=file://./tables", &state];
    for keys in [&[store.as_str()][..], &tables] {
        let (has_passed, text) = check("serve", &[&node[..], keys].concat(), "");
        assert!(!has_passed && text.contains("is not a directory"), "{text}");
    }
}

#[test]
fn error_of_a_service_does_not_stop_a_start_by_systemd_and_is_not_called_valid() {
    let keys = [
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "vltava.metrics.listener=",
        "vltava.tables.listener=127.0.0.1:0",
        "vltava.tables.store.url=file:///lake/../tables",
    ];
    for is_systemd in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let mut program = Command::new(env!("CARGO_BIN_EXE_vltava"));
        program.args(["serve", "--check"]).args(keys.iter().flat_map(|key| ["--set", key])).current_dir(&directory);
        program.env_remove("INVOCATION_ID");
        if is_systemd {
            program.env("INVOCATION_ID", "1").env("MANAGERPID", std::process::id().to_string());
        }

        let output = program.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.success(), is_systemd, "{text}");
        assert!(text.contains("The configuration has errors.") && !text.contains("is valid"), "{text}");
    }
}
