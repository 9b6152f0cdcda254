//! The help: its groups and headings, and the table in the manual that is generated from it.

use std::path::Path;
use std::process::Command;

use crate::terminal::user::Outcome;

const START: &str = "<!-- Generated from `vltava --help`. -->\n";
const END: &str = "<!-- End of the generated table. -->";

fn run(words: &[&str]) -> Outcome {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.args(words);
    Outcome::of(command)
}

fn help(words: &[&str]) -> String {
    run(&[words, &["--help"]].concat()).succeeded().out
}

/// The names and descriptions under a heading. A long description continues on lines that are indented further.
fn entries(section: &str) -> Vec<(&str, String)> {
    let mut entries: Vec<(&str, String)> = Vec::new();
    for line in section.lines().skip(1) {
        match (line.starts_with("   "), entries.last_mut()) {
            (true, Some((_, about))) => *about = format!("{about} {}", line.trim()),
            _ => entries.extend(line.trim().split_once(' ').map(|(name, about)| (name, about.trim().to_owned()))),
        }
    }
    entries
}

/// `UPDATE_TRANSCRIPTS=1` writes the table.
#[test]
fn the_manual_lists_every_subcommand() {
    let top = help(&[]);
    let mut table = "\n| Group | Command | Purpose | Subcommands |\n|---|---|---|---|\n".to_owned();
    for group in top.split("\n\n").skip(3).take_while(|section| !section.starts_with("Options:")) {
        let mut title = group.split(':').next().unwrap();
        for (name, about) in entries(group) {
            let own = help(&[name]);
            let verbs = own.split("\n\n").find(|section| section.starts_with("Commands:")).map(entries);
            let verbs = verbs.into_iter().flatten().filter(|(verb, _)| *verb != "help");
            let verbs: Vec<String> = verbs.map(|(verb, _)| format!("`{verb}`")).collect();
            table += &format!("| {} | `{name}` | {about} | {} |\n", std::mem::take(&mut title), verbs.join(", "));
        }
    }
    assert!(table.contains("| Security | `users` |") && table.contains("`reset-offsets`"), "{table}");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/command-line.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let (before, rest) = page.split_once(START).unwrap();
    let expected = format!("{before}{START}{table}\n{END}{}", rest.split_once(END).unwrap().1);
    if std::env::var("UPDATE_TRANSCRIPTS").is_ok() {
        return std::fs::write(&file, expected).unwrap();
    }
    assert!(page == expected, "{} is out of date; run this test with UPDATE_TRANSCRIPTS=1", file.display());
}

#[test]
fn own_flags_come_before_those_of_the_connection() {
    for (command, flag) in [("produce", "--key-separator"), ("consume", "--follow")] {
        let text = help(&[command]);
        let own = text.split_once("Cluster and output:").unwrap().0;
        assert!(own.contains("Arguments:") && own.contains(flag), "{text}");
    }
}

#[test]
fn the_time_flags_of_kafkas_tools_take_units() {
    let list = run(&["kafka-tools"]).succeeded().out;
    let mut flags = 0;
    let tools = list.split_whitespace().filter(|word| word.starts_with("kafka-"));
    for tool in tools.filter(|tool| !tool.starts_with("kafka-server-")) {
        for line in help(&[tool]).lines().filter(|line| line.contains("<MS>") && line.trim_start().starts_with("--")) {
            // A value is parsed before the flag behind it prints the help.
            help(&[tool, line.split_whitespace().next().unwrap(), "1s"]);
            flags += 1;
        }
    }
    assert!(flags > 10, "{flags}");
}

#[test]
fn the_brief_help_fits_a_screen_and_starts_with_the_first_steps() {
    for words in [&["-h"][..], &["produce", "-h"], &["consume", "-h"]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        command.args(words).env("COLUMNS", "80");
        let text = Outcome::of(command).succeeded().out;
        assert!(text.lines().count() <= 24 && text.lines().all(|line| line.len() <= 80), "{text}");
    }
    for top in [help(&[]), run(&["-h"]).out, run(&[]).err] {
        let steps = ["vltava serve", "vltava dev demo", "vltava produce", "vltava consume", "Records and applications"];
        let places = steps.map(|step| top.find(step));
        assert!(places[0].is_some() && places.is_sorted() && !top.contains("kafka-topics"), "{top}");
    }
}

#[test]
fn a_guess_gets_the_command_that_was_meant() {
    for (guess, tip) in [
        ("start", "'vltava serve'"),
        ("health", "'vltava cluster health'"),
        ("demo", "'vltava dev demo'"),
        ("topic consume orders", "'vltava consume'"),
        ("topics copy a b --partitions 6", "--ignore-partitions"),
        ("topics copy a b --to-cluster c", "vltava mirrors create"),
        ("topics copy a prod:9092/a", "vltava mirrors create"),
        ("topics export orders", "'vltava consume'"),
        ("topics clone a b", "'vltava topics copy'"),
        ("topics truncate a", "'vltava topics delete-records'"),
        ("produce orders --skip-rows 2", "--header-line"),
        ("consume orders --format csv", "use --csv"),
        ("consume orders --since 1h", "--from"),
        ("produce orders --tombstone", "--null NULL"),
        ("produce orders --file f", "vltava produce TOPIC FILE"),
        ("consume orders --filter cents>3", "value.cents"),
    ] {
        let outcome = run(&guess.split(' ').collect::<Vec<_>>());
        assert!(outcome.code == 2 && outcome.err.contains(tip) && !outcome.err.contains("similar"), "{outcome:?}");
    }
    let outcome = run(&["groups", "purge", "billing"]);
    assert!(outcome.code == 2 && !outcome.err.contains("delete-records"), "{outcome:?}");
}

#[test]
fn an_example_stays_on_one_line() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.args(["topics", "copy", "--help"]).env("COLUMNS", "60");
    let text = Outcome::of(command).succeeded().out;
    assert!(text.contains("\n  vltava produce orders-12 records.jsonl --json-lines --ignore-partitions\n"), "{text}");
}
