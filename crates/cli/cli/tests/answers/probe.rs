//! The commands and pages that are asked, as `commands.txt` and `pages.txt` list them.

use std::process::Command;

use console::RouteKind;

use super::answer::Answer;
use super::platform::{Platform, VLTAVA, lines_of};

/// A command or a request to the console.
#[derive(Debug)]
pub(super) struct Probe {
    /// The exit code or HTTP status of its whole answer.
    pub(super) status: i32,
    /// `vltava …`, `terminal vltava …`, `GET /path` or `POST /path?form`.
    pub(super) line: String,
}

impl Probe {
    /// `None` for a line that starts with a dash: it lists something that is not asked.
    pub(super) fn parse(line: &str) -> Option<Probe> {
        let (status, line) = line.split_once(' ').unwrap();
        (status != "-").then(|| Probe { status: status.parse().unwrap(), line: line.trim().to_owned() })
    }

    /// Whether it is a command whose whole answer is a refusal.
    pub(super) fn is_guard(&self) -> bool {
        self.line.starts_with("vltava") && self.status != 0
    }

    pub(super) async fn ask(&self, platform: &Platform) -> Answer {
        match self.line.split_once(' ').unwrap() {
            ("GET", path) => platform.browse(path, None).await,
            ("POST", target) => {
                let (path, form) = target.split_once('?').unwrap_or((target, ""));
                platform.browse(path, Some(form)).await
            }
            ("terminal", line) => Answer::new(0, &platform.run_on_terminal(line), ""),
            _ => {
                let printed = platform.run(&self.line).await;
                Answer::new(printed.code, &printed.out, &printed.err)
            }
        }
    }
}

pub(super) fn all() -> Vec<Probe> {
    let lines = [lines_of("commands.txt"), lines_of("pages.txt")].concat();
    lines.iter().filter_map(|line| Probe::parse(line)).collect()
}

/// The commands without subcommands at or below `path`, such as `vltava topics list`.
fn commands_below(path: &str) -> Vec<String> {
    // A command has at most a noun and a verb, and each look at the help starts a process.
    if path.split(' ').count() == 3 {
        return vec![path.to_owned()];
    }
    let help = Command::new(VLTAVA).args(path.split(' ').skip(1)).arg("--help").output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();

    // The first page has groups of commands. Any other has one list.
    let sections: Vec<&str> = match path {
        "vltava" => help.split("\n\n").skip(3).take_while(|section| !section.starts_with("Options:")).collect(),
        _ => help.split("\n\n").filter(|section| section.starts_with("Commands:")).collect(),
    };
    let entries = sections.iter().flat_map(|section| section.lines().skip(1)).filter(|line| !line.starts_with("   "));
    let names: Vec<&str> = entries.filter_map(|line| line.split_whitespace().next()).collect();
    if names.is_empty() {
        return vec![path.to_owned()];
    }
    names.iter().filter(|name| **name != "help").flat_map(|name| commands_below(&format!("{path} {name}"))).collect()
}

#[test]
fn every_command_is_listed() {
    let listed = lines_of("commands.txt");
    let mut commands = commands_below("vltava");
    assert!(commands.contains(&"vltava groups reset-offsets".to_owned()), "{commands:?}");

    commands.retain(|command| !listed.iter().any(|line| format!("{line} ").contains(&format!(" {command} "))));
    assert!(commands.is_empty(), "add these to answers/commands.txt: {commands:?}");
}

#[test]
fn every_route_that_changes_nothing_is_listed() {
    let listed = lines_of("pages.txt");
    let is_listed = |method: &str, pattern: &str| {
        listed.iter().any(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let path = words[2].split('?').next().unwrap();
            let mut segments = pattern.split('/').zip(path.split('/'));
            words[1] == method
                && pattern.split('/').count() == path.split('/').count()
                && segments.all(|(wanted, segment)| wanted == segment || wanted.starts_with('{'))
        })
    };

    let mut routes = console::routes();
    routes.retain(|(kind, pattern)| match kind {
        RouteKind::Get => !is_listed("GET", pattern),
        RouteKind::Check => !is_listed("POST", pattern),
        RouteKind::Change => false,
    });
    assert!(routes.is_empty(), "add these to answers/pages.txt: {routes:?}");
}
