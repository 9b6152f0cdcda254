//! The topology descriptions of streams groups (KIP-1331). Only Apache Kafka stores them, and it needs a plugin.

use types::{ErrorCode, Str};
use wire::StreamsGroupDescribeRequest;
use wire::streams_group_describe_response::{Group, TopologyDescription};

use super::rounds::{Call, KeyResult, Route, is_coordinator_change, key_result};
use super::{Admin, Each};
use crate::cluster::CoordinatorKind;
use crate::join_all::Boxed;

/// The `topology_description_status` of a group whose description the broker's plugin could not read.
const PLUGIN_FAILED: i8 = 2;

// The values of `node_type`. Any other value is a processor.
const SOURCE: i8 = 1;
const SINK: i8 = 3;

impl Admin {
    /// Returns the topology of each streams group in the format of Java's `Topology.describe()`, or `None` if the
    /// broker has not stored one.
    pub async fn describe_streams_topologies(&self, groups: Vec<String>) -> Each<String, Option<String>> {
        self.describe_streams_topologies_boxed(groups).await
    }

    /// The body of `describe_streams_topologies`. It is boxed so that it is compiled once, and not in each crate that
    /// awaits it.
    fn describe_streams_topologies_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, Option<String>>> {
        Box::pin(async move {
            // A `Call` has the operation's name, and the test for the error codes that are retried.
            let call = Call::new("describe_streams_topologies", is_coordinator_change);
            let build = |groups: &[String], version: i16| {
                Ok(StreamsGroupDescribeRequest {
                    group_ids: groups.iter().map(Into::into).collect(),
                    // Version 0 does not have this field, so an older broker returns no description.
                    include_topology_description: version >= 1,
                    ..Default::default()
                })
            };

            // The function gives the group id of a key, which here is the key itself.
            let route = Route::Coordinator(CoordinatorKind::Group, String::clone);
            // `rounds` sends the request from `build` to each coordinator, and retries the groups whose coordinator has
            // changed. The closure splits a response into a result for each group, so groups succeed or fail
            // independently.
            self.rounds(call, route, groups, build, |_, response| response.groups.into_iter().map(result).collect())
                .await
        })
    }
}

/// Converts one group of the response to its id and its topology text.
fn result(mut group: Group) -> (String, KeyResult<Option<String>>) {
    // The broker reports this failure only in the status. Without an error, it would look like a missing description.
    if group.topology_description_status == PLUGIN_FAILED {
        group.error_code = ErrorCode::UnknownServerError.code();
        group.error_message = Some(Str::from_static("the broker cannot read the topology description; see its log"));
    }
    let text = group.topology_description.as_ref().map(|description| text(description).concat());
    (group.group_id.into(), key_result(group.error_code, group.error_message.as_ref(), text))
}

/// A source, processor or sink of a topology.
struct Node<'a> {
    name: &'a Str,
    kind: i8,
    title: String,
    successors: &'a [Str],
}

/// Reads a node. The generated types differ only in name.
macro_rules! node {
    ($it:expr) => {{
        let name = &$it.name;
        let kind = $it.node_type;
        let title = match kind {
            SOURCE => format!("Source: {name} (topics: [{}])", list(&$it.source_topics, "")),
            SINK => format!("Sink: {name} (topic: {})", $it.sink_topic.as_deref().unwrap_or("null")),
            _ => format!("Processor: {name} (stores: [{}])", list(&$it.stores, "")),
        };
        Node { name, kind, title, successors: &$it.successors }
    }};
}

/// Joins the sorted names with commas, or returns `if_empty` if there are none.
fn list<'a>(names: impl IntoIterator<Item = &'a Str>, if_empty: &str) -> String {
    let mut names: Vec<&str> = names.into_iter().map(Str::as_str).collect();
    names.sort_unstable();
    if names.is_empty() { if_empty.to_owned() } else { names.join(", ") }
}

/// Formats a topology as a heading followed by one string for each subtopology and each global store.
fn text(topology: &TopologyDescription) -> Vec<String> {
    let mut parts = vec!["Topologies:\n".to_owned()];
    for part in &topology.subtopology_descriptions {
        parts.push(subtopology(&part.subtopology_id, &Vec::from_iter(part.nodes.iter().map(|node| node!(node)))));
    }
    for store in &topology.global_stores {
        // A global store has no id, so it gets the next number after the subtopologies. `parts` also has the heading,
        // which is not counted.
        let title = format!("{} for global store (will not generate tasks)", parts.len() - 1);
        parts.push(subtopology(&title, &[node!(store.source), node!(store.processor)]));
    }
    parts
}

/// Formats each node with its successors (`-->`) and its predecessors (`<--`).
fn subtopology(title: &str, nodes: &[Node<'_>]) -> String {
    let mut text = format!("   Sub-topology: {title}\n");
    for node in nodes {
        text += &format!("    {}\n", node.title);
        if node.kind != SINK {
            text += &format!("      --> {}\n", list(node.successors, "none"));
        }
        if node.kind != SOURCE {
            // The response lists only successors, so the predecessors are derived from them.
            let predecessors = nodes.iter().filter(|other| other.successors.contains(node.name)).map(|node| node.name);
            text += &format!("      <-- {}\n", list(predecessors, "none"));
        }
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predecessors_follow_from_successors() {
        let mut topology = TopologyDescription { global_stores: vec![Default::default()], ..Default::default() };
        let store = &mut topology.global_stores[0];
        store.source.name = "a".into();
        store.source.node_type = SOURCE;
        store.source.successors = vec!["b".into()];
        store.processor.name = "b".into();
        store.processor.stores = vec!["y".into(), "x".into()];

        let text = text(&topology).concat();
        let lines: Vec<&str> = text.lines().skip(2).map(str::trim).collect();
        assert_eq!(
            lines,
            ["Source: a (topics: [])", "--> b", "Processor: b (stores: [x, y])", "--> none", "<-- a", ""]
        );
    }
}
