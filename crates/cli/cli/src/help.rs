//! The groups of the top help, and the other names of commands.

use std::fmt::Write;

use clap::Command;

/// The headings of the top help with their commands. A build may lack some commands.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Run a node", &["serve", "dev", "format", "store", "restore", "registry", "proxy", "operator"]),
    (
        "Records and applications",
        &["produce", "consume", "topics", "groups", "schemas", "connect", "tables", "transactions"],
    ),
    (
        "Operate a cluster",
        &["cluster", "configs", "partitions", "quorum", "features", "mirrors", "apply", "export", "owners"],
    ),
    ("Security", &["users", "acls", "quotas", "tokens", "certs"]),
    ("Inspect and measure", &["top", "clients", "logdirs", "log", "api-versions", "bench"]),
    ("This shell", &["profile", "completion"]),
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
    command.mut_subcommands(|noun| {
        let singular = SINGULARS.into_iter().find(|it| noun.get_name().strip_suffix('s') == Some(*it));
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
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        // clap aligns and wraps each group as the subcommands of a command that exists only for that.
        let mut group = Command::new("vltava").disable_help_subcommand(true).help_template("{subcommands}");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            group = group.subcommands(about.map(|about| Command::new(*name).about(about.clone())));
        }
        let _ = write!(template, "\n{heading}{title}:{heading:#}\n{}", group.render_help().ansi());
    }
    let _ = write!(template, "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    command.help_template(template)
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
