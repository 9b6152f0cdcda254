//! Runs the commands of docs/tutorials/secure-node.md unchanged. They must lead from nothing to a secured node.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;
use std::process::Command;

use testkit::free_port;

const PAGE: &str = include_str!("../../../../docs/tutorials/secure-node.md");
const SERVE: &str = "vltava serve server.properties";

/// The page shows what alice may do with topics. She may not administer the cluster either.
const AFTERWARDS: &str = "if vltava acls list --command-config alice.properties; then exit 4; fi";

/// The blocks of commands on the page, in their order.
fn blocks() -> Vec<&'static str> {
    PAGE.split("```sh\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect()
}

#[test]
fn the_tutorial_leads_from_nothing_to_a_secured_node() {
    let mut script = format!("set -e\ntrap 'kill $!; wait' EXIT\n{}{AFTERWARDS}", blocks().concat());
    for port in [":9092", ":9093"] {
        assert!(script.contains(port), "{port}");
        script = script.replace(port, &format!(":{}", free_port()));
    }
    // Other nodes on this machine have the usual port for metrics.
    assert!(script.contains(SERVE));
    script = script.replace(SERVE, &format!("{SERVE} --set vltava.metrics.listener="));

    let directory = tempfile::tempdir().expect("a directory");
    let programs = Path::new(env!("CARGO_BIN_EXE_vltava")).parent().expect("a folder").display().to_string();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let shell = Command::new("sh").args(["-c", &script]).env("PATH", path).current_dir(directory.path()).output();
    let shell = shell.expect("there is a shell");
    let [output, errors] = [&shell.stdout, &shell.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    assert!(shell.status.success(), "{output}{errors}");
    assert!(output.lines().any(|line| line == "hello"), "{output}{errors}");
    assert!(!errors.contains("replicas of the internal topics"), "{errors}");
    for refused in ["TOPIC_AUTHORIZATION_FAILED", "CLUSTER_AUTHORIZATION_FAILED"] {
        assert!(errors.contains(refused), "{errors}");
    }
    let password = std::fs::read_to_string(directory.path().join("alice.password")).expect("made by the lines");
    assert!(password.len() > 20 && !output.contains(password.trim()) && !errors.contains(password.trim()));
}

/// Every user of a machine can read the arguments of its processes.
#[test]
fn no_line_gives_a_password_to_a_program() {
    let script = blocks().concat();
    let mut in_file = false;
    let mut passwords = 0;
    for line in script.lines() {
        in_file = line.ends_with("<<END") || (in_file && line != "END");
        if line.contains("$(cat") || line.contains("password=") {
            assert!(in_file, "only the shell itself may write a password, into a file: {line}");
            passwords += 1;
        }
    }
    assert!(passwords > 0);
}
