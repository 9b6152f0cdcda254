//! After a command was denied something, names the missing permission and the command that grants it.
//!
//! Kafka's error code has only the type of the resource, so a table adds the operations that each command needs.

use activity::denial::Denial;
use clap::ArgMatches;
use security::Operation::{self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use security::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use vltava_client::config::HttpCredential;
use vltava_client::{Admin, AdminConfig};

use crate::connect::block_on;
use crate::denials::Noticed;
use crate::screen;

/// The most grants that are printed.
const MAX_GRANTS: usize = 10;

/// A command or its start, a type of resource, the operations on it, and the ids of the arguments that name it.
type Need = (&'static str, ResourceType, &'static [Operation], &'static [&'static str]);

/// The first matching row applies. Commands that use two clusters have none, because either may have denied.
const NEEDS: &[Need] = &[
    ("produce", Topic, &[Write], &["topic"]),
    ("consume", Topic, &[Read], &["topics", "topic"]),
    ("consume", Group, &[Read], &["group"]),
    ("topics create", Topic, &[Create], &["topics"]),
    ("topics describe", Topic, &[Describe, DescribeConfigs], &["topics"]),
    ("topics alter", Topic, &[Alter], &["topic"]),
    ("topics delete", Topic, &[Delete], &["topics"]),
    ("topics offsets", Topic, &[Describe], &["topics"]),
    ("topics delete-records", Topic, &[Delete], &["partitions"]),
    ("groups describe", Group, &[Describe], &["groups"]),
    ("groups delete", Group, &[Delete], &["groups"]),
    ("groups reset-offsets", Group, &[Read], &["group"]),
    ("groups reset-offsets", Topic, &[Read], &["topics"]),
    ("groups delete-offsets", Group, &[Delete], &["group"]),
    ("groups delete-offsets", Topic, &[Read], &["topics"]),
    ("configs describe", Topic, &[DescribeConfigs], &["topic"]),
    ("configs describe", Group, &[DescribeConfigs], &["group"]),
    ("configs describe", Cluster, &[DescribeConfigs], &[]),
    ("configs alter", Topic, &[AlterConfigs], &["topic"]),
    ("configs alter", Group, &[AlterConfigs], &["group"]),
    ("configs alter", Cluster, &[AlterConfigs], &[]),
    ("transactions describe", TransactionalId, &[Describe], &["ids"]),
    ("transactions find-hanging", Topic, &[Read], &["topics"]),
    ("transactions abort", Topic, &[Read], &["partition"]),
    ("transactions abort", Cluster, &[Alter], &[]),
    ("acls list", Cluster, &[Describe], &[]),
    ("acls explain", Cluster, &[Describe, DescribeConfigs], &[]),
    ("acls", Cluster, &[Alter], &[]),
    ("users list", Cluster, &[Describe], &[]),
    ("users", Cluster, &[Alter], &[]),
    ("quotas describe", Cluster, &[DescribeConfigs], &[]),
    ("quotas alter", Cluster, &[AlterConfigs], &[]),
    ("quorum describe", Cluster, &[Describe], &[]),
    ("quorum", Cluster, &[Alter], &[]),
    ("features", Cluster, &[Alter], &[]),
    ("partitions", Cluster, &[Alter], &[]),
    ("logdirs", Cluster, &[Describe], &[]),
    ("top", Cluster, &[Describe], &[]),
    ("clients", Cluster, &[Describe], &[]),
    ("mirrors list", Cluster, &[Describe], &[]),
    ("mirrors describe", Cluster, &[Describe], &[]),
    ("cluster rebalance", Cluster, &[Alter, AlterConfigs], &[]),
    ("cluster drain", Cluster, &[Alter, AlterConfigs], &[]),
    ("cluster unregister", Cluster, &[Alter], &[]),
    ("cluster", Cluster, &[Describe, DescribeConfigs], &[]),
];

/// These commands read the cluster and all its topics, but stop at the first denial. So one grant is not enough.
const MONITORING: [&str; 2] = ["cluster health", "cluster safe-to-stop"];

/// Prints to standard error how to grant the permissions that the command lacked. `crate::denials` has collected them
/// from the errors that the command printed. Must not be called within a runtime, because `principal` starts one.
pub fn advise(matches: &ArgMatches) {
    // `denials` name their operations. `of_services` come from HTTP services, each with its principal, which can differ
    // from that of the Kafka connection. `others` are error texts with only the type of the resource.
    let Noticed { known: mut denials, of_services, others } = crate::denials::take();
    for (principal, denial) in of_services.iter().take(MAX_GRANTS) {
        print(Some(principal), denial);
    }

    let (command, arguments) = subcommand(matches);
    if MONITORING.contains(&command.as_str()) && !others.is_empty() {
        return print_monitor(crate::denials::connection().and_then(principal).as_deref());
    }
    // The table supplies the operations for the other errors, and the command's arguments supply the names.
    for (kind, error) in others {
        denials.extend(needed(&command, arguments, kind, &error));
    }
    if denials.is_empty() {
        return;
    }

    let principal = crate::denials::connection().and_then(principal);
    for denial in denials.iter().take(MAX_GRANTS) {
        print(principal.as_deref(), denial);
    }
}

/// Prints the command that grants a missing permission, with a warning if that is Alter on the cluster.
fn print(principal: Option<&str>, denial: &Denial) {
    let subject = principal.unwrap_or("the principal");
    let grant = denial.grant(principal);
    screen::note(&screen::visible(&format!("{subject} needs {denial}; an administrator can run `{grant}`")));
    if denial.kind == Cluster && denial.operations.contains(&Alter) {
        screen::warn(
            "that permission lets its holder set every password and ACL; unless this user is an administrator, let one \
             run the denied command instead",
        );
    }
}

fn print_monitor(principal: Option<&str>) {
    let subject = principal.unwrap_or("the principal");
    let grant =
        format!("vltava acls add --principal {} --role monitor", config::shell_word(principal.unwrap_or("PRINCIPAL")));
    screen::note(&screen::visible(&format!("{subject} needs the role monitor; an administrator can run `{grant}`")));
}

/// The words of the subcommand, and its arguments.
fn subcommand(mut matches: &ArgMatches) -> (String, &ArgMatches) {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }
    (words.join(" "), matches)
}

/// The permissions that an error stands for. Of the resources in the arguments, those count that the error names.
fn needed(command: &str, arguments: &ArgMatches, kind: ResourceType, error: &str) -> Vec<Denial> {
    // A row applies to the whole command, or to all commands that start with its single word.
    let is_match = |need: &&Need| need.1 == kind && (need.0 == command || Some(need.0) == command.split(' ').next());
    let Some(&(_, _, operations, ids)) = NEEDS.iter().find(is_match) else { return Vec::new() };
    let denial = |name: &str| Denial { kind, name: name.to_owned(), operations: operations.to_vec() };
    if kind == Cluster {
        return vec![denial(security::CLUSTER_NAME)];
    }

    let values = ids.iter().filter_map(|id| arguments.try_get_raw(id).ok().flatten()).flatten();
    let mut names: Vec<&str> = values.filter_map(|value| value.to_str()).collect();
    if kind == Topic {
        // Partitions follow a colon, and a pattern names no topic.
        names = names.into_iter().filter_map(|name| name.split(':').next()).collect();
        names.retain(|name| types::validate_topic_name(name).is_ok());
    }
    // An error about one resource has its name before a colon. If it names none, each may have been denied.
    let is_named = |name: &&str| error.contains(&format!(" {name}:"));
    if names.iter().any(is_named) {
        names.retain(is_named);
    }
    names.into_iter().map(denial).collect()
}

/// The principal of the command's `connection` settings, as a broker reports it. Apache Kafka does not report it, so
/// there it is derived from the login's user name. `None` if neither is known, or after any error.
fn principal(connection: &[(String, String)]) -> Option<String> {
    let found = block_on(async {
        let (config, _) = AdminConfig::from_properties(connection.iter().cloned())?;
        let client = config.client.clone();
        if let Some(principal) = activity::principal(&Admin::new(config)?).await {
            return Ok(Some(principal));
        }
        Ok(match client.http_credential().await {
            Ok(Some(HttpCredential::Password { user, .. })) => Some(format!("User:{user}")),
            _ => None,
        })
    });
    found.ok().flatten()
}
