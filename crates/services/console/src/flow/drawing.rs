//! Lays the flow out in three columns. A writer or a reader of several topics is one box, with a row for each topic.

use askama::Template;

use super::{Peer, Topic};
use crate::frame::{fmt, url};

const WIDTH: usize = 1_000;
/// The left edges of the columns, and the width of a box.
const COLUMNS: [usize; 3] = [1, 361, 719];
const BOX_WIDTH: usize = 280;
/// The width of a box without its margins.
const TEXT_WIDTH: usize = BOX_WIDTH - 24;
/// A box has a title, and a row of text for each of its edges. Both can take several lines.
const FIRST_BASELINE: usize = 20;
const LINE_HEIGHT: usize = 18;
const GAP: usize = 12;
const TITLE_SIZE: usize = 14;
const ROW_SIZE: usize = 12;
/// The longest name of a topic fits. A client id can be longer, and the tooltip has its rest.
const MAX_LINES: usize = 14;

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
    title_lines: Vec<String>,
    row_lines: Vec<Vec<String>>,
}

impl Node {
    fn new(x: usize, y: usize, peer: Peer, rows: Vec<String>) -> Node {
        let Peer { kind, name, link, tone, .. } = peer;
        // The kind stands at the end of the first line.
        let title_lines = wrapped(&name, TITLE_SIZE, TEXT_WIDTH - width(kind, ROW_SIZE));
        let row_lines = rows.iter().map(|row| wrapped(row, ROW_SIZE, TEXT_WIDTH)).collect();
        Node { x, y, kind, name, link, tone, rows, title_lines, row_lines }
    }

    /// Each line with its baseline, and whether it belongs to the title.
    fn lines(&self) -> Vec<(usize, bool, &str)> {
        let lines = self.title_lines.iter().chain(self.row_lines.iter().flatten()).enumerate();
        lines.map(|(index, text)| (self.baseline(index), index < self.title_lines.len(), text.as_str())).collect()
    }

    fn baseline(&self, line: usize) -> usize {
        self.y + FIRST_BASELINE + line * LINE_HEIGHT
    }

    fn height(&self) -> usize {
        self.row_y(self.rows.len()) - self.y - 3
    }

    /// The middle of a row's first line.
    fn row_y(&self, index: usize) -> usize {
        self.baseline(self.title_lines.len() + self.row_lines[..index].iter().map(Vec::len).sum::<usize>()) - 4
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
            let link = format!("records/{}", url::segment(&topic.name));
            let peer = Peer { kind: "Topic", name: topic.name.clone(), link, tone: "info", ..Peer::default() };
            let rows = vec![format!("{} in · {} out", rates[0], rates[1])];
            let node = Node::new(COLUMNS[1], y, peer, rows);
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
            let tone = edges.iter().map(|(_, peer)| peer.tone).find(|tone| !tone.is_empty()).unwrap_or_default();
            let rows = edges.iter().map(|(topic, peer)| match edges.len() {
                1 => peer.note(),
                _ => format!("{} · {}", peer.note(), topics[*topic].name),
            });
            let node = Node::new(x, self.bottom.max(top), Peer { tone, ..edges[0].1.clone() }, rows.collect());
            self.bottom = node.y + node.height() + GAP;
            self.boxes.push(node);
        }
    }
}

/// The width of a text in pixels. SVG does not wrap text, and the font is the browser's, so this errs on the wide side.
fn width(text: &str, font_size: usize) -> usize {
    let tenths = |character: char| match character {
        ' ' | '.' | ',' | ':' | '·' | '-' | '(' | ')' | '/' | 'i' | 'j' | 'l' | 'f' | 't' | 'r' => 4,
        'm' | 'w' | 'M' | 'W' | '@' | '%' => 10,
        'a'..='z' | '0'..='9' | '_' => 6,
        _ if character.is_ascii() => 8,
        _ => 10,
    };
    text.chars().map(tenths).sum::<usize>() * font_size / 10
}

/// Breaks a text into lines, behind a space or a separator of names where there is one.
fn wrapped(text: &str, font_size: usize, first_width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut rest = text;
    while lines.len() < MAX_LINES {
        let limit = if lines.is_empty() { first_width } else { TEXT_WIDTH };
        let mut characters = rest.char_indices();
        let Some((end, _)) = characters.find(|(at, it)| width(&rest[..at + it.len_utf8()], font_size) > limit) else {
            lines.push(rest.to_owned());
            return lines;
        };
        let after_separator = rest[..end].rfind([' ', '-', '.', '_']).map(|at| at + 1);
        let (line, more) = rest.split_at(after_separator.filter(|at| *at > end / 3).unwrap_or(end));
        lines.push(line.to_owned());
        rest = more;
    }
    lines.push("…".to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_is_wrapped_whole_and_leaves_space_for_the_kind() {
        for name in ["orders", &"shop.public.order-lines_".repeat(10), &"W".repeat(200), &"é".repeat(40)] {
            let node = Node::new(0, 0, Peer { kind: "Share group", name: name.to_owned(), ..Peer::default() }, vec![]);
            assert_eq!(node.title_lines.concat(), name);
            assert!(width(&node.title_lines[0], TITLE_SIZE) + width(node.kind, ROW_SIZE) <= TEXT_WIDTH);
            assert!(node.title_lines.iter().all(|line| width(line, TITLE_SIZE) <= TEXT_WIDTH));
        }
    }
}
