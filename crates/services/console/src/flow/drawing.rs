//! Lays the flow out in three columns. A writer or a reader of several topics is one box, with a row for each topic.

use askama::Template;

use super::{Peer, Topic};
use crate::frame::{fmt, url};

const WIDTH: usize = 1_000;
/// The left edges of the columns, and the width of a box.
const COLUMNS: [usize; 3] = [1, 361, 719];
const BOX_WIDTH: usize = 280;
/// A box has a title, and a row of text for each of its edges.
const TITLE_HEIGHT: usize = 32;
const ROW_HEIGHT: usize = 18;
const GAP: usize = 12;
/// What fits into the width of a box. The tooltip has the rest.
const MAX_TITLE_CHARS: usize = 24;
const MAX_ROW_CHARS: usize = 42;

#[derive(Default, Template)]
#[template(path = "flow_drawing.html")]
pub(super) struct Drawing {
    height: usize,
    boxes: Vec<Node>,
    edges: Vec<Edge>,
}

struct Node {
    x: usize,
    y: usize,
    kind: &'static str,
    name: String,
    link: String,
    tone: &'static str,
    rows: Vec<String>,
}

impl Node {
    fn height(&self) -> usize {
        TITLE_HEIGHT + self.rows.len() * ROW_HEIGHT
    }

    /// The middle of a row.
    fn row_y(&self, index: usize) -> usize {
        self.y + TITLE_HEIGHT + index * ROW_HEIGHT + 3
    }
}

struct Edge {
    path: String,
    tone: &'static str,
    is_active: bool,
}

impl Drawing {
    pub(super) fn of(topics: &[Topic]) -> Drawing {
        let mut drawing = Drawing::default();
        let mut sides = [Side::new(topics, |it| &it.writers), Side::new(topics, |it| &it.readers)];
        let mut y = 1;
        for (index, topic) in topics.iter().enumerate() {
            // A topic starts level with the first of the boxes that it brings in.
            let starts = sides.iter().filter(|side| side.peers.iter().any(|edges| edges[0].0 == index));
            y = starts.map(|side| side.bottom).fold(y, usize::max);
            sides.iter_mut().zip([COLUMNS[0], COLUMNS[2]]).for_each(|(side, x)| side.place(topics, index, x, y));
            let rates = [topic.bytes_in_per_second, topic.bytes_out_per_second].map(fmt::byte_rate);
            let (name, link) = (topic.name.clone(), format!("topics/{}", url::segment(&topic.name)));
            let rows = vec![format!("{} in · {} out", rates[0], rates[1])];
            let node = Node { x: COLUMNS[1], y, kind: "Topic", name, link, tone: "info", rows };
            y += node.height() + GAP;
            drawing.boxes.push(node);
        }
        drawing.height = sides.iter().map(|side| side.bottom).fold(y, usize::max);
        for Side { peers, boxes, .. } in sides {
            for (edges, node) in peers.iter().zip(boxes) {
                for (row, (topic, peer)) in edges.iter().enumerate() {
                    let topic = &drawing.boxes[*topic];
                    let mut ends = [(node.x, node.row_y(row)), (topic.x, topic.row_y(0))];
                    ends.sort_unstable();
                    let [(left, left_y), (right, right_y)] = ends;
                    let (left, middle) = (left + BOX_WIDTH, (left + BOX_WIDTH + right) / 2);
                    let path = format!("M{left} {left_y}C{middle} {left_y} {middle} {right_y} {right} {right_y}");
                    let is_active = peer.bytes_per_second.or(peer.records_per_second) > Some(0.0);
                    drawing.edges.push(Edge { path, tone: peer.tone, is_active });
                }
                drawing.boxes.push(node);
            }
        }
        drawing
    }
}

/// The column of writers or of readers.
struct Side<'a> {
    /// For each box its edges, with the indexes of their topics. The boxes are in the order of their first topics.
    peers: Vec<Vec<(usize, &'a Peer)>>,
    boxes: Vec<Node>,
    bottom: usize,
}

impl<'a> Side<'a> {
    fn new(topics: &'a [Topic], of_topic: fn(&Topic) -> &Vec<Peer>) -> Side<'a> {
        let mut peers: Vec<Vec<(usize, &Peer)>> = Vec::new();
        for (index, topic) in topics.iter().enumerate() {
            for peer in of_topic(topic) {
                match peers.iter_mut().find(|edges| (edges[0].1.kind, &edges[0].1.name) == (peer.kind, &peer.name)) {
                    Some(edges) => edges.push((index, peer)),
                    None => peers.push(vec![(index, peer)]),
                }
            }
        }
        Side { peers, boxes: Vec::new(), bottom: 0 }
    }

    /// Adds the boxes whose first topic has this index, at `top` or below.
    fn place(&mut self, topics: &[Topic], index: usize, x: usize, top: usize) {
        for edges in self.peers.iter().filter(|edges| edges[0].0 == index) {
            let Peer { kind, name, link, .. } = edges[0].1.clone();
            let tone = edges.iter().map(|(_, peer)| peer.tone).find(|tone| !tone.is_empty()).unwrap_or_default();
            let rows = edges.iter().map(|(topic, peer)| match edges.len() {
                1 => peer.note(),
                _ => format!("{} · {}", peer.note(), topics[*topic].name),
            });
            let node = Node { x, y: self.bottom.max(top), kind, name, link, tone, rows: rows.collect() };
            self.bottom = node.y + node.height() + GAP;
            self.boxes.push(node);
        }
    }
}

fn shortened(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
