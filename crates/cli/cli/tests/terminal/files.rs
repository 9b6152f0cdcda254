//! Files as people save them: with byte-order marks, in UTF-16 or a code page, from spreadsheets, or far too large.

use testkit::TestBroker;

use crate::terminal::user::{Outcome, User};

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_files_of_java_and_librdkafka_are_read() {
    let user = User::of(TestBroker::secured_with(&[]).await);
    let start = format!(
        "bootstrap.servers=SASL_PLAINTEXT://{}\r\nsecurity.protocol=SASL_PLAINTEXT\r\n",
        user.broker.sasl_address()
    );
    let login = format!("{start}sasl.mechanisms=PLAIN\r\nsasl.username=admin\r\nsasl.password=admin-secret\r\n");
    // The variable makes a lost first key fail, instead of leading to the default address.
    let closed = testkit::ClosedPort::bind();
    let list = |options: &str| {
        let mut command = user.bare("topics list --command-config client");
        command.env("VLTAVA_BROKERS", closed.to_string()).env("KAFKA_OPTS", options);
        Outcome::of(command)
    };
    for content in [format!("\u{feff}{login}").into_bytes(), utf16(&login)] {
        user.write("client", content);
        assert_eq!(list("").succeeded().err, "");
    }

    user.write("client", format!("{start}sasl.mechanism=PLAIN"));
    let module =
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=admin password=\"${my.password}\"";
    user.write("jaas", [b"// f\xfcr Admin\r", format!("KafkaClient {{ {module}; }};").as_bytes()].concat());
    list("-Djava.security.auth.login.config=jaas").failed_with("line 1: the file is not valid UTF-8");
    user.write("jaas", format!("// für Admin\rKafkaClient {{ {module}; }};"));
    list("-Dmy.password=admin-secret -Djava.security.auth.login.config=jaas").succeeded();
    list("-Djava.security.auth.login.config=jaas")
        .failed_with("the option password uses a ${property} that is not set");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_files_may_have_a_mark_or_be_utf_16() {
    let user = User::with_orders(&[]).await;
    user.write("plan", "\u{feff}{\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"replicas\":[1]}]}");
    user.run("partitions reassign --file plan").succeeded();
    user.write("offsets", utf16("{\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"offset\":0}]}\r\n"));
    assert!(user.run("kafka-delete-records --offset-json-file offsets").succeeded().out.contains("low_watermark: 0"));
    user.write("offsets", "{");
    user.run("kafka-delete-records --offset-json-file offsets").failed_with("offsets: the file is not valid JSON");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_rows_and_a_new_group_are_reported() {
    let user = User::with_orders(&[]).await;
    let reset = |content: &str| {
        user.write("offsets", content);
        user.run("groups reset-offsets billing --from-file offsets --execute")
    };
    reset("shipping,orders,0,0\n").failed_with("line 1 is not used: it is for the group 'shipping'");
    let first = reset("\u{feff}orders,0,0,\r\norders,1,0,7\r\n").succeeded();
    assert!(first.err.contains("line 2 is not used") && first.err.contains("a new group was created"), "{first:?}");
    assert_eq!(reset("TOPIC,PARTITION,OFFSET\norders,1,0\n").succeeded().err, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_files_give_the_records_that_an_editor_shows() {
    let user = User::with_orders(&[]).await;
    let produce = |content: &[u8], flags: &str| {
        user.write("records", content);
        user.run(&format!("produce orders records --partition 0 {flags}"))
    };
    assert_eq!(produce("\u{feff}k:a\r\n".as_bytes(), "--key-separator :").succeeded().err, "");
    assert_eq!(produce(&utf16("k:é\r\n"), "--key-separator :").succeeded().err, "");
    produce("\u{feff}w".as_bytes(), "--whole-files").succeeded();
    produce(b"{\"value\":\"b\"}\n\n \r\n{\"value\":\"c\"}\n\n", "--json-lines").succeeded();
    produce(b"{\"value\":\"\xfc\"}", "--json-lines --encoding latin1").succeeded();
    produce(b"\n{\"timestamp_ms\":-5}", "--json-lines").failed_with("line 2: timestamp_ms is -5");
    let moved = b"{\"value\":\"d\",\"partition\":7}";
    produce(moved, "--json-lines").failed_with("its partitions are 0 to 1");
    produce(moved, "--json-lines --ignore-partitions").succeeded();
    assert_eq!(user.run("consume orders --format %k=%s,").succeeded().out, "k=a,k=é,=\u{feff}w,=b,=c,=ü,=d,");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_not_utf_8_text_needs_a_flag_and_sends_nothing() {
    let user = User::with_orders(&[]).await;
    user.write("czech", b"\"city\"\n\"Plze\xf2\"\n");
    for flag in ["", " --csv", " --json-values", " --json-lines"] {
        let outcome = user.run(&format!("produce orders czech{flag}"));
        outcome.failed_with("line 2: the input is not valid UTF-8").failed_with("--encoding");
    }
    user.write("binary", b"PAR1\n\x15\0\x15\n");
    user.run("produce orders binary").failed_with("line 2: the input has a NUL").failed_with("--whole-files");
    user.write("rows.gz", b"\x1f\x8b\x08\0\n\x03");
    user.run("produce orders rows.gz --csv --encoding latin1").failed_with("decompress");

    user.run("produce orders -p 0 czech --csv --encoding windows-1250").succeeded();
    user.run("produce orders -p 0 binary --raw").succeeded();
    assert_eq!(user.run("consume orders").succeeded().out, "{\"city\":\"Plzeň\"}\nPAR1\n\x15\0\x15\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_input_is_rejected_at_its_limit() {
    let user = User::with_orders(&[]).await;
    for (line, cause) in [
        ("produce orders /dev/zero", "line 1: the line is longer than"),
        ("produce orders /dev/zero --json-lines", "max.request.size"),
        ("produce orders /dev/zero --whole-files", "max.request.size"),
        ("topics list --command-config /dev/zero", "limit of 1048576 bytes"),
        ("partitions reassign --file /dev/zero", "limit of 67108864 bytes"),
        ("users set alice --password-file /dev/zero", "limit of 1048576 bytes"),
    ] {
        user.run(line).failed_with(cause);
    }
    user.run_bare("serve /dev/zero --check").failed_with("limit of 1048576 bytes");
    user.write("line", "x".repeat(500_000));
    assert!(user.run("produce orders line --key-separator :").failed_with("(500000 bytes)").err.len() < 300);
}

#[test]
fn a_jwks_file_may_be_utf_16_and_has_a_size_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("keys.json");
    let check = |content: Vec<u8>| {
        std::fs::write(&file, content).expect("a file can be written");
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_vltava"));
        command.args(["serve", "--check"]).current_dir(directory.path());
        for setting in [
            "listeners=SASL_PLAINTEXT://localhost:0,CONTROLLER://localhost:0",
            "inter.broker.listener.name=SASL_PLAINTEXT",
            "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "vltava.metrics.listener=",
            "sasl.enabled.mechanisms=OAUTHBEARER",
            "sasl.oauthbearer.expected.issuer=https://id.test",
            "sasl.oauthbearer.expected.audience=kafka",
            &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", file.display()),
        ] {
            command.args(["--set", setting]);
        }
        Outcome::of(command)
    };
    let keys = testkit::jwk_set(&[&testkit::SigningKey::ec("a")]);
    check(format!("\u{feff}{keys}").into_bytes()).succeeded();
    check(utf16(&keys)).succeeded();
    check((keys + &" ".repeat(1 << 20)).into_bytes()).failed_with("limit of 1048576 bytes");
}
