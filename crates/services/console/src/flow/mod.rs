//! The flow of records: from producers, source connectors and mirrors through topics to groups, other readers,
//! sinks and other clusters.
//!
//! The brokers rank their clients and groups, so the cost does not depend on the number of topics.
//!
//! A *standing query* runs an SQL statement at intervals, and so both reads and writes topics. A *tone* is the CSS
//! class of a color. Each pair of `rates` is the bytes written and the bytes read per second.

mod dead_letters;
mod drawing;
mod recent;

use std::collections::{BTreeMap, BTreeSet};

use activity_reports::{ActivityQuery, ClientRate, GroupLag, Selection};
use askama::Template;
use health::mirrors::State;
use serde::Serialize;
use types::SharedSort;
use wire::DescribeActivityRequest;

use self::drawing::Drawing;
use self::recent::Recent;
use crate::connect::{self, Connector};
use crate::frame::{Context, Link, Listing, Outcome, Route, fmt, url};
use crate::groups::lag::{self, Lag, Listed};
use crate::history::Reports;
use crate::topics::last_use::Uses;
use crate::topics::members::Members;
use crate::topics::usage;

const MAX_TOPICS: usize = 24;
/// The writers of one topic, and its readers.
const MAX_PEERS: usize = 8;
/// The rows from each broker that choose the topics, and those that fill them in.
const RANKED_ROWS: usize = 200;
const DETAIL_ROWS: usize = 1_000;
/// The groups whose members are told apart from the readers without a group.
const MAX_DESCRIBED_GROUPS: usize = MAX_TOPICS * (MAX_PEERS + 1);
/// How the client id of another cluster's mirror starts.
const MIRROR_CLIENT: &str = "vltava-mirror-";
/// The same for a standing query that runs outside Connect, as the demo's do.
const QUERY_CLIENT: &str = "vltava-query-";
const SHARE_GROUP: &str = "Share group";
const QUERY: &str = "Query";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/flow", show)]
}

#[derive(Serialize, Template)]
#[template(path = "flow.html")]
struct Page {
    topics: Vec<Topic>,
    /// Whether the limit may have left topics out.
    is_full: bool,
    #[serde(skip)]
    drawing: Drawing,
    #[serde(skip)]
    listing: Listing,
}

#[derive(Default, Serialize)]
struct Topic {
    name: String,
    bytes_in_per_second: f64,
    bytes_out_per_second: f64,
    writers: Vec<Peer>,
    readers: Vec<Peer>,
}

/// What writes to a topic or reads it.
#[derive(Clone, Default, Serialize)]
struct Peer {
    kind: &'static str,
    name: String,
    #[serde(skip)]
    link: String,
    #[serde(skip)]
    tone: &'static str,
    /// The state of a connector or a mirror, unless it runs.
    state: Option<String>,
    bytes_per_second: Option<f64>,
    records_per_second: Option<f64>,
    lag: Option<Lag>,
    /// The time since a client has last used the topic.
    seen_ms_ago: Option<i64>,
    /// Where a share group sends the records that it gives up.
    dead_letter_topic: Option<String>,
}

impl Peer {
    /// The text below the peer's name: its state, its lag, its rate and its dead letter topic, as far as it has them.
    fn note(&self) -> String {
        let records = self.records_per_second.map(|rate| format!("{} records/s", fmt::compact(rate)));
        // A client that is idle, or whose rate is unknown, shows when it was last seen instead of a rate.
        let rate = recent::last_seen(self).or(self.bytes_per_second.map(fmt::byte_rate)).or(records);
        // The lag in time is shown only if it is above zero.
        let lag = self.lag.map(|lag| match lag.ms {
            Some(1..) => format!("lag {} ({})", lag.records_text(), lag.time_text()),
            _ => format!("lag {}", lag.records_text()),
        });
        let dead_letters = self.dead_letter_topic.as_ref().map(|topic| format!("dead letters to {topic}"));
        Vec::from_iter([self.state.clone(), lag, rate, dead_letters].into_iter().flatten()).join(" · ")
    }

    /// A client, named by its id or else by its principal. The id of a standing query makes it a query, whatever `kind`
    /// is.
    fn of_client(kind: &'static str, client_id: &str, principal: &str, link: String) -> Peer {
        let name = if client_id.is_empty() { principal } else { client_id };
        if let Some(query) = client_id.strip_prefix(QUERY_CLIENT) {
            let link = demo_link(query).unwrap_or(link);
            return Peer { kind: QUERY, name: query.to_owned(), link, ..Peer::default() };
        }
        Peer { kind, name: name.to_owned(), link, ..Peer::default() }
    }

    /// A producer, or the source connector that it belongs to.
    fn of_writer(client_id: &str, principal: &str, connectors: &[Connector], link: String) -> Peer {
        let name = activity_reports::source_connector(client_id);
        let connector = connectors.iter().find(|connector| Some(&*connector.name) == name);
        connector.map_or_else(|| Peer::of_client("Producer", client_id, principal, link), Peer::of_connector)
    }

    fn of_connector(connector: &Connector) -> Peer {
        let state = Some(connector.label()).filter(|state| state != "running");
        let tone = if state.is_some() { connector.tone() } else { "" };
        let kind = if connector.configured.is_query { QUERY } else { "Connector" };
        let link = connector.sql_link().unwrap_or_else(|| connector.link());
        Peer { kind, name: connector.name.clone(), link, tone, state, ..Peer::default() }
    }
}

/// The SQL page with the statement of a query of the demo.
#[cfg(feature = "sql")]
fn demo_link(name: &str) -> Option<String> {
    let is_known = topic_sql::demo::QUERIES.iter().any(|query| query.name == name);
    is_known.then(|| Link::to("sql").with("demo", name).to_string())
}

#[cfg(not(feature = "sql"))]
fn demo_link(_name: &str) -> Option<String> {
    None
}

/// The page of the flow. A first request to the brokers chooses the topics, and a second one finds their peers, which
/// are their writers and readers. `context.missing` adds a sentence to the page's notice about missing information.
async fn show(context: Context) -> Outcome {
    // The listing has the user's search text. The page has no table, so the default sort column is empty.
    let listing = Listing::new(&context, "");
    let ranking = query(Selection { search: listing.search.clone(), limit: RANKED_ROWS, ..Selection::default() });
    let admin = context.admin();
    let (ranked, connectors, mirrors) = tokio::join!(
        Reports::read(&context, &ranking),
        connect::all_connectors(&context, |error| context.missing(format!("The connectors: {error}"))),
        health::mirrors::describe(&admin),
    );
    // A user without the permission for mirrors sees the rest.
    let mirrors = mirrors.unwrap_or_default();
    // The topics of connectors and mirrors are candidates even without traffic, if the search matches either name.
    let of_connectors = connectors
        .iter()
        .flat_map(|connector| connector.configured.names.iter().map(|topic| (&*connector.name, &**topic)));
    let of_mirrors =
        mirrors.iter().flat_map(|mirror| mirror.topics.iter().map(|topic| (mirror.name.as_str(), topic.name.as_str())));
    let named = of_connectors.chain(of_mirrors).filter(|(name, topic)| listing.matches(name) || listing.matches(topic));
    let named: Vec<&str> = named.map(|(_, topic)| topic).collect();
    let mut topics = choose_topics(&context, &listing.search, &ranked, named).await?;

    let names: Vec<String> = topics.keys().cloned().collect();
    let details = query(Selection { topics: Some(names.clone()), limit: DETAIL_ROWS, ..Selection::default() });
    // The uses are what the brokers remember of each topic's recent clients.
    let (reports, uses) = tokio::join!(Reports::read(&context, &details), Uses::with_clients(&context, names));
    reports.report_missing(&context, "clients and groups");
    // This adds a notice for each broker that is down.
    activity::stopped::note(&admin, "the clients that it has served are unknown").await;
    if uses.hides_clients {
        context.missing("Other users' clients and all clients' rates are hidden without Describe on the cluster.");
    }
    let rates: Vec<&ClientRate> = reports.iter().flat_map(|report| &report.clients).collect();
    add_clients(&mut topics, &rates, &connectors);

    // The members of the running groups are drawn as their group, and not again as single readers.
    let running = reports.lags().into_iter().filter(|lag| lag.members > 0).take(MAX_DESCRIBED_GROUPS);
    let running = running.map(|lag| lag.group.clone()).collect();
    let (members, ()) = tokio::join!(
        Members::of_groups(&context, running),
        add_groups(&context, &mut topics, reports.lags(), &connectors)
    );
    Recent { uses, members, rates, connectors: &connectors }.add_to(&mut topics);
    // This names each group's dead letter topic, and adds the group as a writer of that topic.
    dead_letters::add_to(&context, &mut topics).await;

    // A connector without recent traffic is drawn from `configured.names`, the topics that its configuration names. It
    // comes first, so that `MAX_PEERS` keeps it.
    for connector in &connectors {
        for topic in topics.values_mut().filter(|topic| connector.configured.names.contains(&topic.name)) {
            let peers = if connector.is_sink() { &mut topic.readers } else { &mut topic.writers };
            let peer = Peer::of_connector(connector);
            if !peers.iter().any(|known| known.link == peer.link) {
                peers.insert(0, peer);
            }
        }
    }
    for mirror in mirrors.iter() {
        add_mirror(&mut topics, mirror);
    }

    let mut topics: Vec<Topic> = topics.into_values().collect();
    for peers in topics.iter_mut().flat_map(|topic| [&mut topic.writers, &mut topic.readers]) {
        if peers.len() > MAX_PEERS {
            context.missing(format!(
                "A topic shows {MAX_PEERS} of its writers and of its readers. Its own pages have all."
            ));
            peers.truncate(MAX_PEERS);
        }
    }
    // The topics without any peer come last. The sort is stable, so each part stays in the order of the names.
    topics.shared_sort_by_key(|topic| topic.writers.is_empty() && topic.readers.is_empty());
    let drawing = Drawing::of(&topics);
    let is_full = topics.len() == MAX_TOPICS;
    context.page("Flow", &Page { topics, is_full, drawing, listing })
}

/// Asks for both the group lags and the client rates of a selection.
fn query(selection: Selection) -> ActivityQuery {
    ActivityQuery { lags: Some(selection.clone()), clients: Some(selection), ..ActivityQuery::default() }
}

/// Takes turns among the busiest topics, those with the largest lag and those in `named`, and fills up with others.
async fn choose_topics(
    context: &Context,
    search: &str,
    ranked: &Reports,
    named: Vec<&str>,
) -> Result<BTreeMap<String, Topic>, crate::frame::Error> {
    let mut clients: Vec<&ClientRate> = ranked.iter().flat_map(|report| &report.clients).collect();
    clients.shared_sort_by(|a, b| (b.rates[0] + b.rates[1]).total_cmp(&(a.rates[0] + a.rates[1])));
    let lists = [
        clients.iter().map(|client| &*client.topic).collect(),
        ranked.lags().iter().map(|lag| &*lag.topic).collect(),
        named,
    ];

    let longest = lists.iter().map(Vec::len).max().unwrap_or(0);
    let in_turns = (0..longest).flat_map(|index| lists.iter().filter_map(move |list| list.get(index).copied()));
    let mut seen = BTreeSet::new();
    let wanted = in_turns.filter(|topic| !context.config().is_internal(topic) && seen.insert(*topic)).take(MAX_TOPICS);

    // The first request describes the wanted topics that exist. The number of all matches is not needed.
    let names = Some(wanted.map(Into::into).collect());
    let (mut found, _) = usage::gather(context, DescribeActivityRequest { names, ..Default::default() }).await?;
    if found.len() < MAX_TOPICS {
        let others = DescribeActivityRequest {
            filter: search.into(),
            limit: MAX_TOPICS as i32,
            ..crate::topics::without_internal(context)
        };
        found.extend(usage::gather(context, others).await?.0);
    }

    let mut topics = BTreeMap::new();
    for usage in found {
        if topics.len() < MAX_TOPICS {
            let bytes_in_per_second = usage.bytes_in_per_second;
            let bytes_out_per_second = usage.bytes_out_per_second;
            let topic =
                Topic { name: usage.name.clone(), bytes_in_per_second, bytes_out_per_second, ..Topic::default() };
            topics.insert(usage.name, topic);
        }
    }
    Ok(topics)
}

/// Adds the producers of the last hour, and the mirrors of other clusters.
fn add_clients(topics: &mut BTreeMap<String, Topic>, clients: &[&ClientRate], connectors: &[Connector]) {
    for client in clients {
        let Some(topic) = topics.get_mut(&client.topic) else { continue };
        let link = Link::to("clients").with("q", &client.client_id).to_string();
        let (peers, peer, rate) = if let Some(name) = client.client_id.strip_prefix(MIRROR_CLIENT) {
            (&mut topic.readers, Peer::of_client("Remote mirror", name, &client.principal, link), client.rates[1])
        } else if client.produced_at_ms.is_some() {
            let peer = Peer::of_writer(&client.client_id, &client.principal, connectors, link);
            (&mut topic.writers, peer, client.rates[0])
        } else {
            continue;
        };
        // Clients with one name share a box, which has the sum of their rates.
        match peers.iter_mut().find(|known| (known.kind, &known.name) == (peer.kind, &peer.name)) {
            Some(known) => *known.bytes_per_second.get_or_insert(0.0) += f64::from(rate),
            None => peers.push(Peer { bytes_per_second: Some(rate.into()), ..peer }),
        }
    }
}

/// Adds each group as a reader of its topics, with its lag there. A sink's group is drawn as its connector.
async fn add_groups(
    context: &Context,
    topics: &mut BTreeMap<String, Topic>,
    mut rows: Vec<&GroupLag>,
    connectors: &[Connector],
) {
    let mut readers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    rows.retain(|row| {
        // One more than is shown, for the notice. Two brokers report a group while its coordinator moves.
        let groups = readers.entry(&row.topic).or_default();
        groups.len() <= MAX_PEERS && groups.insert(&row.group)
    });
    // The ids are sorted, and `positions` has each group's offsets and lags at the index of its id.
    let listed: BTreeMap<&str, Listed<'_>> = rows.iter().map(|row| (&*row.group, Listed::from(*row))).collect();
    let (ids, listed): (Vec<&str>, Vec<Listed<'_>>) = listed.into_iter().unzip();
    let mut positions = lag::of_listed(context, &listed).await;
    lag::add_time(context, &mut positions).await;
    for row in rows {
        let (Some(topic), Ok(index)) = (topics.get_mut(&row.topic), ids.binary_search(&&*row.group)) else { continue };
        let in_topic = positions[index].iter().filter(|(partition, _)| *partition.topic == *row.topic);
        let lag = Lag::of(&in_topic.map(|(partition, position)| (partition.clone(), *position)).collect());
        let peer = connectors
            .iter()
            .find(|connector| connector.is_sink() && connector.group == row.group)
            .map(Peer::of_connector);
        let peer = peer.unwrap_or_else(|| Peer {
            kind: if row.is_share { SHARE_GROUP } else { "Group" },
            name: crate::groups::label(&row.group).to_owned(),
            link: crate::groups::link(&row.group),
            ..Peer::default()
        });
        let tone = if peer.tone.is_empty() && lag.is_behind() { "warn" } else { peer.tone };
        topic.readers.push(Peer { tone, records_per_second: Some(row.rate.into()), lag: Some(lag), ..peer });
    }
}

/// Adds a mirror of this cluster as the first writer of each topic that it copies.
fn add_mirror(topics: &mut BTreeMap<String, Topic>, mirror: &health::mirrors::Mirror) {
    for mirrored in &mirror.topics {
        let Some(topic) = topics.get_mut(mirrored.name.as_str()) else { continue };
        // Only a state other than the normal one is shown.
        let state = Some(mirrored.state.to_string()).filter(|state| State::named(state) != State::Mirroring);
        let mut lag = Lag::default();
        // A negative lag is unknown.
        lag.records = Some(mirrored.lag_records).filter(|records| *records >= 0);
        // `lag_records` is the number that pages show.
        lag.lag_records = lag.records;
        lag.ms = Some(mirrored.lag_ms).filter(|ms| *ms >= 0);
        // While the mirror copies a topic, all of that topic's incoming bytes are the mirror's.
        topic.writers.insert(
            0,
            Peer {
                kind: "Mirror",
                name: mirror.name.to_string(),
                link: "mirrors".to_owned(),
                tone: state.as_deref().map_or("", crate::mirrors::tone),
                bytes_per_second: state.is_none().then_some(topic.bytes_in_per_second),
                state,
                lag: lag.records.map(|_| lag),
                ..Peer::default()
            },
        );
    }
}
