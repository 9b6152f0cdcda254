//! The writers and readers of a topic, with or without a group, and when each was last seen.

use std::collections::BTreeSet;

use activity::topics::User;
use askama::Template;
use serde::Serialize;
use types::SharedSort;

use super::last_use::{LastUse, Uses};
use super::members::Members;
use crate::frame::{Context, Link, Outcome};

#[derive(Serialize, Template)]
#[template(path = "topics/clients.html")]
struct Page {
    topic: String,
    writers: Table,
    readers: Table,
    last_use: LastUse,
    /// Whether a limit has displaced some clients.
    omits_clients: bool,
    /// Whether the brokers name only the clients with the user's own principal.
    hides_clients: bool,
}

/// What the list of a topic's groups cannot show.
#[derive(Serialize, Template)]
#[template(path = "topics/other_readers.html")]
struct OtherReaders {
    #[serde(flatten)]
    readers: Table,
    hides_clients: bool,
}

/// The writers or the readers, the latest first.
#[derive(Default, Serialize, Template)]
#[template(path = "topics/client_table.html")]
struct Table {
    clients: Vec<Row>,
    /// The last use by any client, also by one that is not listed.
    last_at_ms: Option<i64>,
    /// `write` or `read`.
    #[serde(skip)]
    noun: &'static str,
    #[serde(skip)]
    shows_groups: bool,
    /// Whether the user may open the list of all clients.
    #[serde(skip)]
    has_links: bool,
}

#[derive(Serialize)]
struct Row {
    client_id: String,
    principal: String,
    host: String,
    /// The groups in which it has a partition of the topic now.
    groups: BTreeSet<String>,
    last_at_ms: i64,
}

/// The page with the writers and readers of the topic that the URL's path names. Fails if the user cannot describe it.
pub(super) async fn show(context: Context) -> Outcome {
    let name = context.name("topic");
    // `Uses` has the clients that the brokers have seen. `Members` finds a reader's groups by its client id and
    // address.
    let (topic, uses, members) = tokio::join!(
        super::describe(&context),
        Uses::with_clients(&context, vec![name.to_owned()]),
        Members::of_topic(&context, name),
    );

    let page = Page {
        topic: topic?.name,
        writers: Table::of(&uses, name, None),
        readers: Table::of(&uses, name, Some(&members)),
        last_use: uses.last_use(name),
        // A topic's users are its clients here, not principals.
        omits_clients: uses.topics.get(name).is_some_and(|topic| topic.omits_users),
        hides_clients: uses.hides_clients,
    };
    // The topic's name is the page's title.
    context.page(&page.topic, &page)
}

/// The topic's groups, followed by its readers that are in none of them.
pub(super) async fn show_consumers(context: Context) -> Outcome {
    let name = context.name("topic");
    let (uses, members) =
        tokio::join!(Uses::with_clients(&context, vec![name.to_owned()]), Members::of_topic(&context, name));

    let mut readers = Table::of(&uses, name, Some(&members));
    readers.clients.retain(|row| row.groups.is_empty());
    readers.shows_groups = false;
    // The list of groups renders the page, with this section at its end.
    context.append("other_readers", &OtherReaders { readers, hides_clients: uses.hides_clients })?;
    crate::groups::list(context).await
}

impl Table {
    /// The readers if there are `members`, and otherwise the writers.
    fn of(uses: &Uses, topic: &str, members: Option<&Members>) -> Table {
        let shows_groups = members.is_some();
        let noun = if shows_groups { "read" } else { "write" };
        let mut table = Table { noun, shows_groups, has_links: !uses.hides_clients, ..Table::default() };
        let Some(usage) = uses.topics.get(topic) else { return table };
        let time = |last: activity::topics::LastUse| if shows_groups { last.read_ms } else { last.written_ms };

        table.last_at_ms = time(usage.last);
        for user in &usage.users {
            let Some(last_at_ms) = time(user.last) else { continue };
            let groups = members.map(|member| member.groups_of(topic, user)).unwrap_or_default();
            let User { principal, client_id, host, .. } = user.clone();
            table.clients.push(Row { client_id, principal, host, groups, last_at_ms });
        }
        table.clients.shared_sort_by(|a, b| b.last_at_ms.cmp(&a.last_at_ms));
        table
    }
}

impl Row {
    fn link(&self) -> Link {
        Link::to("clients").with("q", format!("{} {}", self.client_id, self.principal))
    }
}
