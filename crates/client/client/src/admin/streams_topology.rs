//! The topology descriptions of streams groups (KIP-1331). Only Apache Kafka stores them, and it needs a plugin.

use types::{ErrorCode, Str};
use wire::StreamsGroupDescribeRequest;
use wire::streams_group_describe_response::{Group, TopologyDescription};

use super::rounds::{Call, KeyResult, Route, is_coordinator_change, key_result};
use super::{Admin, Each};
use crate::cluster::CoordinatorKind;
use crate::join_all::Boxed;

const PLUGIN_FAILED: i8 = 2;
const SOURCE: i8 = 1;
const SINK: i8 = 3;

impl Admin {
    /// Returns the topology of each streams group in the format of Java's `Topology.describe()`, or `None` if the
    /// broker has not stored one.
    pub async fn describe_streams_topologies(&self, groups: Vec<String>) -> Each<String, Option<String>> {
        self.describe_streams_topologies_boxed(groups).await
    }

    fn describe_streams_topologies_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, Option<String>>> {
        Box::pin(async move {
            let call = Call::new("describe_streams_topologies", is_coordinator_change);
            let build = |groups: &[String], version: i16| {
                Ok(StreamsGroupDescribeRequest {
                    group_ids: groups.iter().map(Into::into).collect(),
                    include_topology_description: version >= 1,
                    ..Default::default()
                })
            };

            let route = Route::Coordinator(CoordinatorKind::Group, String::clone);
            self.rounds(call, route, groups, build, |_, response| response.groups.into_iter().map(result).collect())
                .await
        })
    }
}

fn result(mut group: Group) -> (String, KeyResult<Option<String>>) {
    if group.topology_description_status == PLUGIN_FAILED {
        group.error_code = ErrorCode::UnknownServerError.code();
        group.error_message = Some(Str::from_static("the broker cannot read the topology description; see its log"));
    }
    let text = group.topology_description.as_ref().map(|description| text(description).concat());
    (group.group_id.into(), key_result(group.error_code, group.error_message.as_ref(), text))
}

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

fn list<'a>(names: impl IntoIterator<Item = &'a Str>, if_empty: &str) -> String {
    let mut names: Vec<&str> = names.into_iter().map(Str::as_str).collect();
    names.sort_unstable();
    if names.is_empty() { if_empty.to_owned() } else { names.join(", ") }
}

fn text(topology: &TopologyDescription) -> Vec<String> {
    let mut parts = vec!["Topologies:\n".to_owned()];
    for part in &topology.subtopology_descriptions {
        parts.push(subtopology(&part.subtopology_id, &Vec::from_iter(part.nodes.iter().map(|node| node!(node)))));
    }
    for store in &topology.global_stores {
        let title = format!("{} for global store (will not generate tasks)", parts.len() - 1);
        parts.push(subtopology(&title, &[node!(store.source), node!(store.processor)]));
    }
    parts
}

fn subtopology(title: &str, nodes: &[Node<'_>]) -> String {
    let mut text = format!("   Sub-topology: {title}\n");
    for node in nodes {
        text += &format!("    {}\n", node.title);
        if node.kind != SINK {
            text += &format!("      --> {}\n", list(node.successors, "none"));
        }
        if node.kind != SOURCE {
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
