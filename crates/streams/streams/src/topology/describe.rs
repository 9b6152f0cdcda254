//! Prints a topology as text and as a Mermaid flowchart.

use std::fmt;

use super::graph::{Graph, NodeId, TopicKind};
use super::plan::copartition_groups;

/// Returns the title and the nodes of each sub-topology and global table.
fn sections(graph: &Graph) -> Vec<(String, Vec<NodeId>)> {
    // A component is a group of connected nodes. Its first node shows whether it maintains a global table.
    let (globals, tasks): (Vec<_>, Vec<_>) =
        graph.components().into_iter().partition(|nodes| graph.nodes[nodes[0].0].is_global());
    let tasks = tasks.into_iter().enumerate().map(|(id, nodes)| (format!("Sub-topology {id}"), nodes));
    tasks.chain(globals.into_iter().map(|nodes| ("Global table".to_owned(), nodes))).collect()
}

fn node_name(graph: &Graph, node: NodeId) -> String {
    format!("{}-{}", graph.nodes[node.0].kind, node.0)
}

/// Prints each sub-topology with its nodes and its co-partitioned topics, and then the internal topics with their
/// configurations.
pub(super) fn text(graph: &Graph, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(f, "Topology {}", graph.application_id)?;
    for (title, ids) in sections(graph) {
        writeln!(f, "  {title}")?;
        for id in &ids {
            let node = &graph.nodes[id.0];
            write!(f, "    {}", node_name(graph, *id))?;
            // `<-` lists the nodes whose records this one receives.
            list(f, "<-", node.parents.iter().map(|parent| node_name(graph, *parent)))?;
            // `reads` pairs each topic with the source that handles its records.
            list(f, "reads", node.reads.iter().map(|(topic, _)| &graph.topics[topic.0].name))?;
            list(f, "writes", node.writes.iter().map(|topic| &graph.topics[topic.0].name))?;
            list(f, "stores", node.stores.iter().map(|store| &graph.stores[store.0].name))?;
            writeln!(f)?;
        }
        // Each group is a set of topics that reach the same join, and so must have the same partition count.
        for group in copartition_groups(graph, &ids) {
            list(f, "   co-partitioned:", group.iter().map(|topic| &graph.topics[topic.0].name))?;
            writeln!(f)?;
        }
    }

    // An external topic is an input or output topic that the user creates. The others are repartition topics and
    // changelogs.
    let mut internal = graph.topics.iter().filter(|topic| topic.kind != TopicKind::External).peekable();
    if internal.peek().is_some() {
        writeln!(f, "  Internal topics")?;
    }
    for topic in internal {
        write!(f, "    {}", topic.name)?;
        topic.configs.iter().try_for_each(|(key, value)| write!(f, " {key}={value}"))?;
        writeln!(f)?;
    }
    Ok(())
}

/// Prints a label and the items with commas between them, or nothing if there are no items.
fn list(f: &mut fmt::Formatter<'_>, label: &str, items: impl Iterator<Item = impl fmt::Display>) -> fmt::Result {
    items
        .enumerate()
        .try_for_each(|(index, item)| if index == 0 { write!(f, " {label} {item}") } else { write!(f, ", {item}") })
}

pub(super) struct Mermaid<'a>(pub &'a Graph);

impl fmt::Display for Mermaid<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let graph = self.0;
        writeln!(f, "flowchart TD")?;
        // Mermaid ids are a letter and an index: `t` for a topic, `s` for a store, `g` for a group and `n` for a node.
        // A changelog is left out, because its store stands for it.
        for (index, topic) in graph.topics.iter().enumerate().filter(|(_, topic)| topic.kind != TopicKind::Changelog) {
            writeln!(f, "  t{index}[/\"{}\"/]", topic.name)?;
        }
        for store in &graph.stores {
            writeln!(f, "  s{}[(\"{}\")]", store.id.0, store.name)?;
        }

        let sections = sections(graph);
        for (index, (title, ids)) in sections.iter().enumerate() {
            writeln!(f, "  subgraph g{index}[\"{title}\"]")?;
            ids.iter().try_for_each(|id| writeln!(f, "    n{}[\"{}\"]", id.0, graph.nodes[id.0].kind))?;
            writeln!(f, "  end")?;
        }

        for &NodeId(id) in sections.iter().flat_map(|(_, ids)| ids) {
            let node = &graph.nodes[id];
            node.reads.iter().try_for_each(|(topic, _)| writeln!(f, "  t{} --> n{id}", topic.0))?;
            node.parents.iter().try_for_each(|parent| writeln!(f, "  n{} --> n{id}", parent.0))?;
            node.writes.iter().try_for_each(|topic| writeln!(f, "  n{id} --> t{}", topic.0))?;
            node.stores.iter().try_for_each(|store| writeln!(f, "  n{id} -.- s{}", store.0))?;
        }
        Ok(())
    }
}
