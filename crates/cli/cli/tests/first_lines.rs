//! docs/how-to/security.md leads from nothing to a secured node: its lines are run as they stand there.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::Path;
use std::process::Command;

use testkit::free_port;

const PAGE: &str = include_str!("../../../../docs/how-to/security.md");
const SERVE: &str = "vltava serve server.properties";

/// What alice may do with the topic she was given, and with another one.
const AFTERWARDS: &str = "
vltava consume orders --group billing --command-config alice.properties
if echo hello | vltava produce secrets --command-config alice.properties; then exit 3; fi
if vltava acls list --command-config alice.properties; then exit 4; fi
";

/// The blocks of commands on the page, in their order.
fn blocks() -> Vec<&'static str> {
    PAGE.split("```sh\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect()
}

#[test]
fn ten_lines_lead_from_nothing_to_a_secured_node() {
    let [node, clients, ..] = blocks()[..] else { panic!("a block for the node, and one for clients") };
    assert_eq!(node.lines().count(), 10);
    let ours = clients.lines().find(|line| line.contains("| vltava produce")).expect("our own client");
    let mut script = format!("set -e\ntrap 'kill $!; wait' EXIT\n{node}{ours}\n{AFTERWARDS}");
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
    for refused in ["TOPIC_AUTHORIZATION_FAILED", "CLUSTER_AUTHORIZATION_FAILED"] {
        assert!(errors.contains(refused), "{errors}");
    }
    let password = std::fs::read_to_string(directory.path().join("alice.password")).expect("made by the lines");
    assert!(password.len() > 20 && !output.contains(password.trim()) && !errors.contains(password.trim()));
}

/// Everybody on a machine can read the arguments of its programs.
#[test]
fn no_line_gives_a_password_to_a_program() {
    let pieces = blocks().into_iter().flat_map(|block| block.split(['\n', ';', '|', '&']));
    let programs: Vec<&str> = pieces.map(|piece| piece.trim().trim_start_matches("do ")).collect();
    let shows = |piece: &&&str| piece.contains("$(cat") && !piece.starts_with("printf ");
    assert_eq!(programs.iter().find(shows), None);
    assert!(programs.iter().any(|piece| piece.contains("$(cat")), "the shell itself writes them into files");
    assert!(programs.iter().all(|piece| !piece.contains("password=") || piece.starts_with("printf ")), "{programs:?}");
}
