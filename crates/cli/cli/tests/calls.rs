//! The ways to call the program: links with the names of Kafka's tools, shell completion, and subcommands that need
//! only a node.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use testkit::{Authority, TestBroker};

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");

fn run(program: &Path, words: &[&str]) -> Output {
    Command::new(program).args(words).output().expect("the program runs")
}

fn text(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_link_with_a_tools_name_is_that_tool() {
    let directory = tempfile::tempdir().expect("a directory");
    let link = |name: &str| {
        let link = directory.path().join(name);
        std::os::unix::fs::symlink(VLTAVA, &link).expect("a link can be made");
        link
    };
    for name in ["kafka-topics", "kafka-topics.sh", "kafka-server-start.sh"] {
        assert_eq!(text(&run(&link(name), &["--version"])), "4.4.0\n", "{name}");
    }
    assert_eq!(text(&run(&link("kafka-storage.sh"), &["random-uuid"])).trim_end().len(), 22);
    assert!(text(&run(&link("another-name"), &["--version"])).starts_with("vltava "));
}

#[test]
fn the_version_names_the_commit_and_the_features() {
    let short = concat!("vltava ", env!("CARGO_PKG_VERSION"));
    assert_eq!(text(&run(Path::new(VLTAVA), &["-V"])), format!("{short}\n"));

    let long = text(&run(Path::new(VLTAVA), &["--version"]));
    let details = long.strip_prefix(&format!("{short} (commit ")).expect(&long);
    let (commit, features) = details.split_once("; features: ").expect(&long);
    let features: Vec<&str> = features.trim_end_matches(")\n").split(", ").collect();
    assert!(features.contains(&"connect") && !features.contains(&"default"), "{long}");
    assert_eq!(features.contains(&"s3"), cfg!(feature = "s3"), "{long}");
    let git = Command::new("git").args(["--git-dir=../../../.git", "rev-parse", "HEAD"]).output();
    if git.is_ok_and(|output| output.status.success()) && option_env!("VLTAVA_COMMIT").is_none() {
        let hash = commit.trim_end_matches("-modified");
        assert!(hash.len() >= 8 && hash.chars().all(|digit| digit.is_ascii_hexdigit()), "{long}");
    }
}

#[test]
fn shells_complete_subcommands_flags_and_tools() {
    for shell in ["bash", "zsh", "fish"] {
        let script = text(&run(Path::new(VLTAVA), &["completion", shell]));
        for word in ["reset-offsets", "to-earliest", "kafka-topics"] {
            assert!(script.contains(word), "{shell}: {word}");
        }
    }
    // Imitates bash when the user types `vltava to` and presses the tab key.
    let tab = r#"source <("$0" completion bash); COMP_WORDS=(vltava to); COMP_CWORD=1; _vltava vltava to vltava; echo "${COMPREPLY[@]}""#;
    assert_eq!(text(&run(Path::new("bash"), &["-c", tab, VLTAVA])), "topics top tokens\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_information_is_printed_as_json() {
    let broker = TestBroker::in_memory().await;
    let server = broker.address().to_string();
    let ask = |words: &[&str]| -> Value {
        let told = text(&run(Path::new(VLTAVA), &[words, &["--bootstrap-server", &server, "--json"]].concat()));
        let document: Value = serde_json::from_str(&told).expect("one document");
        assert_eq!(document["errors"], Value::Array(Vec::new()), "{words:?}");
        document
    };
    let quorum = ask(&["quorum", "describe"]);
    assert!(quorum["leader"] == 1 && quorum["voters"][0]["id"] == 1, "{quorum}");
    let told = ask(&["logdirs", "describe"]);
    assert!(told["directories"][0]["broker"] == 1 && told["directories"][0]["path"] == "/vltava-data", "{told}");
    let spoken = ask(&["api-versions", "--node", "1"]);
    let first = &spoken["nodes"][0]["apis"][0];
    assert!(first["name"] == "Produce" && first["highest"] == 13, "{first}");
    let empty: [(&[&str], &str); 3] = [
        (&["transactions", "list"], "transactions"),
        (&["transactions", "find-hanging"], "transactions"),
        (&["partitions", "reassign", "--list"], "partitions"),
    ];
    for (words, list) in empty {
        assert_eq!(ask(words)[list], Value::Array(Vec::new()), "{words:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_that_expects_tls_is_recognised() {
    let (key, chain) = Authority::default().issue("localhost");
    let set = [
        ("listeners", "SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", key.as_str()),
        ("ssl.keystore.certificate.chain", chain.as_str()),
    ];
    let broker = TestBroker::in_memory_with(&set).await;
    let address = broker.address_of("SSL").to_string();
    let timeout = testkit::DEADLINE.as_millis().to_string();
    let output = run(Path::new(VLTAVA), &["topics", "list", "--timeout-ms", &timeout, "--bootstrap-server", &address]);
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && words.contains("TLS") && words.contains(&address), "{words}");
}
