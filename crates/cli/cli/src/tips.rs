//! Tips for a guessed command or flag, where the nearest spelling would mislead.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue};
use client_commands::topics::{copy_through_file, copy_to_other_cluster};

/// Words of other programs, and the command that does the same.
const SYNONYMS: [(&[&str], &str); 11] = [
    (&["start", "run", "up", "server", "broker"], "serve"),
    (&["status", "check", "doctor"], "cluster health"),
    (&["info", "brokers", "nodes"], "cluster describe"),
    (&["send", "write", "publish", "pub", "load", "import", "producer"], "produce"),
    (&["read", "tail", "cat", "subscribe", "sub", "search", "consumer", "export", "dump"], "consume"),
    (&["clone", "duplicate", "rename"], "topics copy"),
    (&["truncate", "purge"], "topics delete-records"),
    (&["lag", "consumers", "consumer-groups"], "groups describe"),
    (&["list", "ls"], "topics list"),
    (&["subjects"], "schemas list"),
    (&["version"], "--version"),
];

/// The tips for unknown flags. Each row has a command, prefixes of flags that a user may expect it to have, and a tip
/// that says how to get the same result. The first row that matches is used.
fn flag_tips() -> [(&'static str, &'static [&'static str], String); 19] {
    // This text has a `vltava consume` command that writes a file, and a `vltava produce` command that loads it.
    let through_file = copy_through_file("SOURCE", "TARGET");
    let repartition = format!("a copy keeps each record's partition; create the target, and run {through_file}");
    let filter = format!("a copy has all records; to select some, run {through_file}, the first with --filter");
    [
        ("topics copy", &["--partition", "--repartition"], repartition),
        ("topics copy", &["--to", "--target", "--dest", "--source", "--cluster"], copy_to_other_cluster()),
        ("topics copy", &["--filter", "--key", "--from"], filter),
        ("produce", &["--file", "--input", "-f"], "name the file after the topic: `vltava produce TOPIC FILE`".into()),
        ("produce", &["--jsonl", "--ndjson"], "a JSON Lines file needs no flag: `vltava produce TOPIC FILE`".into()),
        ("produce", &["--delimiter", "--sep", "--tsv"], "--csv finds the delimiter in the header".into()),
        ("consume", &["--latest", "--compact", "--state"], "--current prints the newest record of each key".into()),
        ("produce", &["--skip-row", "--skiprows"], "--header-line skips the lines above the header".into()),
        ("produce", &["--timezone", "--tz"], "a time without an offset is UTC; save the times with offsets".into()),
        ("consume", &["--delimiter", "--sep"], "--csv writes commas; --format takes any separator".into()),
        ("produce", &["--na"], "--null names the text of a missing value".into()),
        ("consume", &["--output"], "--csv, --json, --fields and --format choose the output".into()),
        ("produce", &["--avro", "--proto"], "--schema FILE or --subject NAME encodes the values".into()),
        ("consume", &["--avro", "--proto"], "--registry URL decodes the records".into()),
        ("produce", &["--tombstone"], "send KEY:NULL with `--key-separator : --null NULL`".into()),
        (
            "produce",
            &["--no-header"],
            "CSV needs a header: `(echo id,name; cat FILE) | vltava produce TOPIC --csv`".into(),
        ),
        ("consume", &["--since", "--until"], "--from and --to take a time, or an age such as 15m".into()),
        (
            "consume",
            &["--where", "--limit", "--max-messages"],
            "--filter selects records, and --count limits their number".into(),
        ),
        ("consume", &["--tail"], "--last N prints the last records, and --follow the new ones".into()),
    ]
}

/// Replaces clap's suggestion if a better one is known.
pub(crate) fn improve(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    // Find the subcommands that were recognized, such as `["topics", "copy"]`.
    let mut command = root;
    let mut path = Vec::new();
    for word in words.iter().skip(1).skip_while(|word| *word == "help") {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
        path.push(inner.get_name());
    }

    let text = |kind| error.get(kind).map(ToString::to_string);
    let tip = match error.kind() {
        clap::error::ErrorKind::InvalidSubcommand => {
            text(ContextKind::InvalidSubcommand).and_then(|word| meant_command(root, &word, &path))
        }
        clap::error::ErrorKind::UnknownArgument => text(ContextKind::InvalidArg).and_then(|flag| {
            // A flag is matched by its start, so that `--sep` also covers `--separator`.
            let is_meant = |starts: &[&str]| starts.iter().any(|start| flag.starts_with(start));
            flag_tips()
                .into_iter()
                .find(|(name, starts, _)| *name == path.join(" ") && is_meant(starts))
                .map(|(.., tip)| tip)
        }),
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// The command that has this word at another level, or under another name.
/// `path` has the valid subcommands before the unknown `word`. The result is the text of the tip.
fn meant_command(root: &Command, word: &str, path: &[&str]) -> Option<String> {
    let is_first = path.is_empty();
    let synonym = SYNONYMS.iter().find(|(words, _)| words.contains(&word)).map(|(_, command)| (*command).to_owned());
    // Under `topics`, the synonyms of these two subcommands are safe to suggest, because they stay within that noun.
    let is_about_records =
        |command: &str| path == ["topics"] && ["topics copy", "topics delete-records"].contains(&command);
    let paths: Vec<String> = match synonym {
        // Any synonym counts as the first word. After a noun, only those about records do, as in `vltava topics read`.
        // Other words are more likely misspelt subcommands of that noun.
        Some(command) if is_first || ["produce", "consume"].contains(&&*command) || is_about_records(&command) => {
            vec![command]
        }
        // A subcommand without its noun, such as `vltava describe`: suggest each noun that has it.
        _ if is_first => {
            let nouns = root.get_subcommands().filter(|noun| noun.find_subcommand(word).is_some());
            nouns.map(|noun| format!("{} {word}", noun.get_name())).collect()
        }
        // A top-level command after a noun, such as `vltava topics sql`.
        _ => root.find_subcommand(word).map(|command| command.get_name().to_owned()).into_iter().collect(),
    };
    let calls: Vec<String> = paths.iter().map(|path| format!("'vltava {path}'")).collect();
    (!calls.is_empty()).then(|| format!("did you mean {}?", calls.join(" or ")))
}
