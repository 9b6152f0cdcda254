//! The top help with its first steps and groups, the brief help of `-h`, and the other names of commands.

use std::fmt::Write;

use clap::Command;

const FIRST_STEPS: &str = "  vltava serve                         start a node on this machine
  vltava dev demo                      fill it with sample topics
  echo hello | vltava produce first    write a record
  vltava consume first                 read it
";
const EXIT_CODES: &str = "Exit codes: 0 success, 1 failure, 2 usage error, 3 a check has failed.";

/// The flags that `-h` shows of the commands that have too many for a screen, each with a text for one line.
const BRIEF_FLAGS: [(&str, &[(&str, &str)]); 3] = [
    (
        "produce",
        &[
            ("csv", "Read CSV with a header"),
            ("json-values", "Read a JSON array, or indented JSON"),
            ("key-column", "Take the key from this column"),
            ("key-separator", "Each line starts with a key and this"),
            ("schema", "Encode with this schema file"),
            ("dry-run", "Check the input, and send nothing"),
            ("bootstrap-server", "The brokers"),
        ],
    ),
    (
        "consume",
        &[
            ("follow", "Keep waiting for new records"),
            ("from", "Start at an offset, a time or an age"),
            ("last", "The last N of each partition"),
            ("key", "Only records with this key"),
            ("filter", "Only matches, such as 'value.n > 9'"),
            ("long", "Add times, offsets, keys and headers"),
            ("fields", "Print fields, such as 'key,value.*'"),
            ("csv", "Print CSV"),
            ("group", "Join this group, and commit offsets"),
            ("bootstrap-server", "The brokers"),
        ],
    ),
    (
        "sql",
        &[
            ("file", "Read the statement from a file"),
            ("describe", "Show a topic's columns"),
            ("from", "Start at an offset, a time or an age"),
            ("csv", "Print CSV"),
            ("every", "Run after each step, such as 1s"),
            ("window", "How far back each run reads"),
            ("into", "Write the rows to this topic"),
            ("bootstrap-server", "The brokers"),
        ],
    ),
];
/// The flags of all client commands that `-h` leaves out.
const RARE_FLAGS: [&str; 5] = ["bootstrap_controller", "command_config", "setting", "profile", "timeout_ms"];

/// The headings of the top help with their commands. A build may lack some commands.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run a node", &["serve", "dev", "setup", "format"]),
    (
        "Records and applications",
        &["produce", "consume", "sql", "topics", "groups", "schemas", "connect", "tables", "transactions"],
    ),
    (
        "Operate a cluster",
        &["cluster", "configs", "partitions", "quorum", "features", "mirrors", "apply", "export", "owners"],
    ),
    ("Security", &["users", "acls", "quotas", "tokens", "certs"]),
    ("Services and backups", &["registry", "proxy", "operator", "store", "restore"]),
    ("Inspect and measure", &["top", "clients", "logdirs", "log", "api-versions", "bench"]),
    ("This shell", &["profile", "completion", "kafka-tools"]),
];

/// Lets the singular of each noun stand for it, `ls` for `list`, and `rm` for `delete`.
pub(crate) fn with_aliases(command: Command) -> Command {
    const SINGULARS: [&str; 16] = [
        "acl",
        "cert",
        "config",
        "feature",
        "group",
        "logdir",
        "mirror",
        "owner",
        "partition",
        "quota",
        "schema",
        "table",
        "token",
        "topic",
        "transaction",
        "user",
    ];
    // A noun is a top-level command such as `topics`, and a verb is its subcommand such as `list`.
    command.mut_subcommands(|noun| {
        let singular = SINGULARS.into_iter().find(|singular| noun.get_name().strip_suffix('s') == Some(*singular));
        noun.aliases(singular).mut_subcommands(|verb| match verb.get_name() {
            "list" => verb.alias("ls"),
            "delete" => verb.alias("rm"),
            _ => verb,
        })
    })
}

/// Replaces the one list of commands in the help by [`GROUPS`].
pub(crate) fn grouped(command: Command) -> Command {
    let heading = *command.get_styles().get_header();
    // Doubled braces become the placeholders of clap's template. `{heading}` starts the style, and `{heading:#}` ends
    // it.
    let mut template = format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}", first_steps(&command));
    for (title, names) in GROUPS {
        // clap aligns and wraps each group as the subcommands of a command that exists only for that.
        let mut group = Command::new("vltava").disable_help_subcommand(true).help_template("{subcommands}");
        for name in names {
            // A command that this build lacks has no description, and is left out.
            let about = command.find_subcommand(name).and_then(Command::get_about);
            group = group.subcommands(about.map(|about| Command::new(*name).about(about.clone())));
        }
        // Writing to a `String` cannot fail.
        let _ = write!(template, "\n{heading}{title}:{heading:#}\n{}", group.render_help().ansi());
    }
    let _ = write!(template, "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    command.help_template(template).after_help(EXIT_CODES)
}

/// The section "First steps". Only a build with the feature `registry` has the demo.
fn first_steps(command: &Command) -> String {
    let heading = *command.get_styles().get_header();
    let steps = FIRST_STEPS.split_inclusive('\n').filter(|line| cfg!(feature = "registry") || !line.contains("demo"));
    format!("{heading}First steps:{heading:#}\n{}", String::from_iter(steps))
}

/// Stands for the spaces of an example while clap wraps the help, so that the example can be pasted.
const UNBREAKABLE: &str = "\u{a0}";

/// Keeps clap from wrapping the examples of all commands. `text` restores their spaces afterwards.
pub(crate) fn with_whole_examples(command: Command) -> Command {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let command = match text.split_once("Examples:\n") {
        Some((prose, examples)) => {
            command.after_help(format!("{prose}Examples:\n{}", examples.replace(' ', UNBREAKABLE)))
        }
        None => command,
    };
    command.mut_subcommands(with_whole_examples)
}

/// The help that clap returns as an error.
pub(crate) fn text(help: &clap::Error) -> String {
    let styled = help.render();
    let text = if terminal::has_colours() { styled.ansi().to_string() } else { styled.to_string() };
    text.replace(UNBREAKABLE, " ")
}

/// The help of `-h`: the commands by name, and for each only its usual flags.
pub(crate) fn brief(command: Command) -> Command {
    let heading = *command.get_styles().get_header();
    let mut template = format!("{{about-with-newline}}\n{}\n", first_steps(&command));
    for (title, names) in GROUPS {
        let names: Vec<&str> = names.iter().copied().filter(|name| command.find_subcommand(name).is_some()).collect();
        let _ = writeln!(template, "{heading}{title}:{heading:#}\n  {}", names.join(", "));
    }
    template += "\n`vltava --help` describes the commands, and `vltava COMMAND -h` one of them.";
    command.help_template(template).mut_subcommands(brief_subcommand)
}

/// Hides the unusual flags and the examples of a command and its subcommands.
fn brief_subcommand(command: Command) -> Command {
    let brief_flags = BRIEF_FLAGS.iter().find(|(name, _)| *name == command.get_name()).map(|(_, flags)| *flags);
    let command = command.mut_args(|flag| {
        // `None` if the command is not in `BRIEF_FLAGS`, and `Some(None)` if it is there without this flag.
        let text = brief_flags.map(|flags| flags.iter().find(|(name, _)| Some(*name) == flag.get_long()));
        match text {
            _ if flag.is_positional() => flag,
            // All listed flags go under one heading, each with its text on the same line.
            Some(Some((_, text))) => flag.help(*text).help_heading(None).next_line_help(false),
            Some(None) => flag.hide(true),
            None if flag.is_global_set() && RARE_FLAGS.contains(&flag.get_id().as_str()) => flag.hide(true),
            None => flag,
        }
    });
    command.after_help("--help shows all flags, and examples.").mut_subcommands(brief_subcommand)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        for command in crate::command_line().get_subcommands() {
            let groups = GROUPS.iter().filter(|(_, names)| names.contains(&command.get_name()));
            assert_eq!(groups.count(), 1, "{}", command.get_name());
        }
    }
}
