//! The help: its groups and headings, and the table in the manual that is generated from it.

use std::path::Path;
use std::process::Command;

use crate::terminal::user::Outcome;

const START: &str = "<!-- Generated from `vltava --help`. -->\n";
const END: &str = "<!-- End of the generated table. -->";

fn help(words: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.args(words).arg("--help");
    Outcome::of(command).succeeded().out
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
    for group in top.split("\n\n").skip(2).take_while(|section| !section.starts_with("Options:")) {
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
    let (top, mut flags) = (help(&[]), 0);
    let tools = top.split([' ', ',', '.', '\n']).filter(|word| word.starts_with("kafka-"));
    for tool in tools.filter(|tool| !tool.starts_with("kafka-server-")) {
        for line in help(&[tool]).lines().filter(|line| line.contains("<MS>") && line.trim_start().starts_with("--")) {
            // A value is parsed before the flag behind it prints the help.
            help(&[tool, line.split_whitespace().next().unwrap(), "1s"]);
            flags += 1;
        }
    }
    assert!(flags > 10, "{flags}");
}
