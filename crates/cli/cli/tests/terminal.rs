//! Output that only a terminal gets: colours, tables that fit its width, and progress. The modules test the rest of the
//! shell experience: saved files, profiles and fast errors.
#![allow(clippy::disallowed_methods, reason = "tests touch real processes")]

mod connect;
mod copy;
mod doubts;
mod files;
mod help;
mod lists;
mod loading;
mod profiles;
mod records;
mod resuming;
mod selection;
mod user;

use std::process::{Command, Stdio};

use testkit::{TestBroker, on_terminal};

const COLUMNS: u16 = 60;

fn command(broker: &TestBroker, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.args(words).args(["--bootstrap-server", &broker.address().to_string()]);
    command.stdin(Stdio::null()).env("TERM", "xterm").env_remove("NO_COLOR");
    command
}

/// The standard output and the standard error of a command that writes to pipes.
fn piped(mut command: Command) -> (String, String) {
    let output = command.output().expect("the program runs");
    (String::from_utf8_lossy(&output.stdout).into_owned(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The text without colours.
fn plain(text: &str) -> String {
    ["\x1b[1;31m", "\x1b[1m", "\x1b[0m"].iter().fold(text.to_owned(), |text, colour| text.replace(colour, ""))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_terminal_gets_colours_and_tables_that_fit() {
    let broker = TestBroker::in_memory().await;
    let name = "orders-".repeat(15);
    piped(command(&broker, &["topics", "create", &name]));
    let offsets = || command(&broker, &["topics", "offsets"]);

    let shown = on_terminal(offsets(), COLUMNS);
    assert!(shown.starts_with("\x1b[1mTOPIC"), "{shown:?}");
    let text = plain(&shown);
    assert!(text.lines().all(|line| line.chars().count() <= usize::from(COLUMNS)) && text.contains('…'), "{text}");

    let (whole, _) = piped(offsets());
    assert!(whole.contains(&name) && !whole.contains('\x1b'), "{whole:?}");
    for (variable, value) in [("NO_COLOR", "1"), ("TERM", "dumb")] {
        let mut refused = offsets();
        refused.env(variable, value);
        assert_eq!(on_terminal(refused, COLUMNS), text, "{variable}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_are_red_on_a_terminal() {
    let broker = TestBroker::in_memory().await;
    let delete = || command(&broker, &["topics", "delete", "absent"]);
    let shown = on_terminal(delete(), COLUMNS);
    assert!(shown.contains("\x1b[1;31merror:\x1b[0m topic absent: "), "{shown:?}");
    let (_, errors) = piped(delete());
    assert!(errors.starts_with("error: topic absent: "), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_is_shown_only_on_a_terminal() {
    let broker = TestBroker::in_memory().await;
    let measure = || command(&broker, &["bench", "consume", "--records", "10"]);
    let shown = on_terminal(measure(), COLUMNS);
    assert!(shown.contains("\r\x1b[Kreading") && shown.contains("10 records in "), "{shown:?}");
    // The progress line is erased before the result is printed.
    assert!(shown.rfind("\r\x1b[K") < shown.find("10 records in "), "{shown:?}");
    let (result, errors) = piped(measure());
    assert!(result.starts_with("10 records in ") && errors.is_empty(), "{result:?} {errors:?}");
}
