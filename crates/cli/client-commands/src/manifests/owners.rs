//! `vltava owners list|transfer`: whose files or resources each topic, user and connector comes from.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use manifests::{Cluster, Kind, ObjectId, Presence, Problem};
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::question;
use terminal::visible;

use super::owner;

/// List and transfer the owners that `apply` and the operator record.
#[derive(Debug, Args)]
pub struct Owners {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(List),
    Transfer(Transfer),
}

/// List the topics, users and connectors that have an owner.
#[derive(Debug, Args)]
#[command(after_help = "A document counts as gone from the first run of its owner that lacks it.

Examples:
  vltava owners list
  vltava owners list billing --json
  vltava owners list --orphaned      the objects whose documents or resources are gone")]
struct List {
    /// Only the objects of these owners.
    #[arg(value_name = "OWNER")]
    owners: Vec<String>,
    /// Only the objects for which their owner has no document or resource any more.
    #[arg(long)]
    orphaned: bool,
}

/// Give objects to another owner. The objects themselves do not change.
#[derive(Debug, Args)]
#[command(after_help = "The new owner then makes each object equal to its document, with the checks of an adoption. \
It removes no object until it has applied a document for it.

Examples:
  vltava owners transfer --from operator:old/shop --to operator:new/shop
  vltava owners transfer --topic orders --user shop --to billing")]
struct Transfer {
    #[command(flatten)]
    objects: Objects,
    /// The new owner: a name for `apply --owner`, or operator:NAMESPACE/CLUSTER.
    #[arg(long, value_name = "OWNER", value_parser = owner)]
    to: String,
    /// Let the owner's next run lose records, limits or ACLs, take over a super user, or restore a named user's credential.
    #[arg(long)]
    force_adoption: bool,
    /// Do not ask on a terminal.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Objects {
    /// All objects of this owner.
    #[arg(long, value_name = "OWNER", conflicts_with_all = ["topic", "user", "principal", "connector"])]
    from: Option<String>,
    /// A topic, which need not have an owner yet. This flag and the following ones may be repeated.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A user. A TLS user's name is CN=NAME.
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// A principal that is no user, such as Group:billing.
    #[arg(long, value_name = "TYPE:NAME")]
    principal: Vec<String>,
    /// A connector.
    #[arg(long, value_name = "NAME")]
    connector: Vec<String>,
}

impl Owners {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Owners { mut connect, verb } = self;
        // A destructive command prints which cluster the current profile has chosen.
        connect.is_destructive = matches!(verb, Verb::Transfer(_));
        let report = block_on(async {
            let mut cluster = super::open_cluster(&connect)?;
            match verb {
                // `read_by` makes the report warn of anything that the admin client could not read.
                Verb::List(verb) => Ok(verb.run(&mut cluster).await?.read_by(cluster.admin())),
                Verb::Transfer(verb) => verb.run(&mut cluster).await,
            }
        })?;
        Ok(report.print(connect.json)?)
    }
}

fn failure(problem: Problem) -> Failure {
    Failure::new(visible(&problem.message))
}

impl List {
    async fn run(self, cluster: &mut Cluster) -> Result<Report, Failure> {
        let mut table = Table::new(&["OWNER", "KIND", "NAME", "DOCUMENT"]);
        let mut objects = Vec::new();
        // A claim records an object's owner, and whether that owner still had a document (a resource in its files) for
        // it.
        for (id, claim) in cluster.claims().await.map_err(failure)? {
            let is_selected = self.owners.is_empty() || self.owners.contains(&claim.owner);
            let is_orphaned = claim.is_orphaned();
            if !is_selected || (self.orphaned && !is_orphaned) {
                continue;
            }
            let kind = id.kind.name();
            let is_pending = matches!(claim.presence, Presence::Deleted(_));
            // A reservation keeps the name of a removed user from being used again. `Deleted` means that the operator
            // has seen the resource's deletion.
            let document = match claim.presence {
                _ if claim.is_reservation() => "gone, name reserved",
                Presence::Declared => "present",
                Presence::Orphaned => "gone",
                Presence::Deleted(_) => "gone, removal pending",
            };
            table.row([claim.owner.as_str(), kind, id.user_name().unwrap_or(&id.name), document]);
            objects.push(json!({
                "kind": kind, "name": id.name, "owner": claim.owner, "orphaned": is_orphaned,
                "removal_pending": is_pending,
            }));
        }

        let mut report = Report::new();
        report.table(&table, if self.orphaned { "no orphaned objects" } else { "no owned objects" });
        report.set("objects", Value::Array(objects));
        Ok(report)
    }
}

impl Objects {
    /// The objects that the flags name. A user's id is its principal, so `--user` gets the prefix `User:`.
    fn named(&self) -> Vec<ObjectId> {
        let mut ids = Vec::new();
        for (kind, names) in
            [(Kind::Topic, &self.topic), (Kind::User, &self.principal), (Kind::Connector, &self.connector)]
        {
            ids.extend(names.iter().map(|name| ObjectId::new(kind, name)));
        }
        for name in &self.user {
            ids.push(ObjectId::new(Kind::User, &format!("User:{}", name.strip_prefix("User:").unwrap_or(name))));
        }
        ids
    }
}

impl Transfer {
    async fn run(self, cluster: &mut Cluster) -> Result<Report, Failure> {
        // A claim records the owner of one object. An owner is a name for `vltava apply --owner`, or a Kubernetes
        // operator. It describes each of its objects in a document, and makes the object equal to that.
        let claims = cluster.claims().await.map_err(failure)?;
        let mut ids = self.objects.named();
        if let Some(from) = &self.objects.from {
            ids.extend(claims.iter().filter(|(_, claim)| claim.owner == *from).map(|(id, _)| id.clone()));
            if ids.is_empty() {
                return Err(Failure::new(visible(&format!(
                    "{from} owns nothing; `vltava owners list` shows the owners"
                ))));
            }
        }

        let to = &self.to;
        if to.starts_with("operator:") && !to.contains('/') {
            terminal::warn(&format!("no operator has the name {to}; an operator's is operator:NAMESPACE/CLUSTER"));
        }
        // `cluster.transfer` checks that named topics exist, and users unless it is forced, but not connectors.
        for id in ids.iter().filter(|id| id.kind == Kind::Connector && !claims.contains_key(*id)) {
            terminal::warn(&visible(&format!("{id} has no owner, and may not exist; check `vltava connect list`")));
        }

        // Only users and connectors need a confirmation, because an owner deletes topics only with `--delete-topics`.
        let removable = ids.iter().filter(|id| id.kind != Kind::Topic).count();
        if removable > 0 {
            terminal::note(&format!("once {to} has applied a user or a connector, deleting its document removes it"));
            // Without a terminal, the transfer proceeds unconfirmed.
            if !self.yes && question::can_ask() {
                question::confirm(&format!("Transfer {}?", counted(ids.len(), "object")), "nothing was changed")?;
            }
        }

        // After `Checked`, the new owner's first run is rejected if it takes something from an object, such as an ACL
        // or retention. `Forced` allows that.
        let transfer = if self.force_adoption { manifests::Transfer::Forced } else { manifests::Transfer::Checked };
        // Topics that are named must exist, and their current ids are recorded. With `--from`, the recorded ids stay.
        let records_ids = self.objects.from.is_none();
        cluster.transfer(&ids, to, records_ids, transfer).await.map_err(failure)?;

        let mut report = Report::new();
        let mut objects = Vec::new();
        for id in &ids {
            let old = claims.get(id).map(|claim| claim.owner.as_str());
            report.line(format!("{id}: {} -> {to}", old.unwrap_or("no owner")));
            objects.push(json!({ "kind": id.kind.name(), "name": id.name, "owner": to, "former_owner": old }));
        }
        report.set("objects", Value::Array(objects));
        Ok(report)
    }
}
