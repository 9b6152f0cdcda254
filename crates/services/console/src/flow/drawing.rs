//! Lays out the flow of records as an SVG drawing in three columns: writers, topics and readers.
//!
//! A writer or a reader of several topics is one box, with a row for each topic.
//! A standing query both reads and writes. Its box stands among the readers, and an arrow leads back to its topic.
//! A standing query is a connector that runs an SQL statement at intervals. All lengths are in pixels.

use askama::Template;

use super::{Peer, QUERY, Topic};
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

/// A box. `tone` is the CSS class of its color.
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
        // The box ends a little above the middle of the line that would follow its last one.
        self.row_y(self.rows.len()) - self.y - 3
    }

    /// The middle of a row's first line.
    fn row_y(&self, index: usize) -> usize {
        // The middle of the letters is 4 pixels above their baseline.
        self.baseline(self.title_lines.len() + self.row_lines[..index].iter().map(Vec::len).sum::<usize>()) - 4
    }
}

struct Edge {
    path: String,
    tone: &'static str,
    is_active: bool,
    /// The head of the arrow, if the records flow from right to left.
    arrow: Option<String>,
}

impl Edge {
    /// The curve between a row of a writer's or a reader's box and the box of its topic.
    /// `index` is the position of `row` in the box `node`.
    fn between(node: &Node, index: usize, row: &Row<'_>, topic: &Node) -> Edge {
        // An arrow ends at the topic's title, apart from the lines to the topic's own readers.
        let topic_y = if row.is_result { topic.baseline(0) - 4 } else { topic.row_y(0) };
        // Sorting by x puts the left box first. The curve leaves its right edge, and is horizontal at both ends.
        let mut ends = [(node.x, node.row_y(index)), (topic.x, topic_y)];
        ends.sort_unstable();
        let [(left_box, left_y), (right, right_y)] = ends;
        let left = left_box + BOX_WIDTH;
        let middle = left.midpoint(right);
        Edge {
            path: format!("M{left} {left_y}C{middle} {left_y} {middle} {right_y} {right} {right_y}"),
            tone: row.peer.tone,
            is_active: row.peer.bytes_per_second.or(row.peer.records_per_second) > Some(0.0),
            arrow: row.is_result.then(|| format!("M{left} {left_y}l9 -5v10z")),
        }
    }
}

impl Drawing {
    /// Places the boxes topic by topic from the top, and then connects them.
    pub(super) fn of(topics: &[Topic]) -> Drawing {
        let mut drawing = Drawing::default();
        let mut writers = Side::new(topics, |topic| &topic.writers);
        let mut readers = Side::new(topics, |topic| &topic.readers);
        readers.take_queries_from(&mut writers);
        let mut sides = [writers, readers];

        // The top of the next topic's box. Like the first column, it starts one pixel from the edge.
        let mut y = 1;
        for (index, topic) in topics.iter().enumerate() {
            // A writer's or a reader's box is placed with the topic of its first row. If a side gets such a box now,
            // the topic moves down to that side's free space, so that the two start at the same height.
            let starts = sides.iter().filter(|side| side.peers.iter().any(|edges| edges[0].topic == index));
            y = starts.map(|side| side.bottom).fold(y, usize::max);
            for (side, x) in sides.iter_mut().zip([COLUMNS[0], COLUMNS[2]]) {
                side.place(topics, index, x, y);
            }

            let rates = [topic.bytes_in_per_second, topic.bytes_out_per_second].map(fmt::byte_rate);
            let link = format!("records/{}", url::segment(&topic.name));
            let peer = Peer { kind: "Topic", name: topic.name.clone(), link, tone: "info", ..Peer::default() };
            let rows = vec![format!("{} in · {} out", rates[0], rates[1])];
            let node = Node::new(COLUMNS[1], y, peer, rows);
            y += node.height() + GAP;
            drawing.boxes.push(node);
        }

        drawing.height = sides.iter().map(|side| side.bottom).fold(y, usize::max);
        // The topics' boxes were added first, so a topic's index is also that of its box.
        for Side { peers, boxes, .. } in sides {
            for (edges, node) in peers.iter().zip(boxes) {
                for (index, row) in edges.iter().enumerate() {
                    let edge = Edge::between(&node, index, row, &drawing.boxes[row.topic]);
                    drawing.edges.push(edge);
                }
                drawing.boxes.push(node);
            }
        }
        drawing
    }
}

/// What a box says about one topic.
struct Row<'a> {
    /// The topic's index.
    topic: usize,
    peer: &'a Peer,
    /// Whether a query among the readers writes to the topic.
    is_result: bool,
}

impl Row<'_> {
    /// `is_only` is set for the only row of a box, which need not name its topic.
    fn text(&self, topics: &[Topic], is_only: bool) -> String {
        let name = &topics[self.topic].name;
        // The note has the peer's state, lag, rate and dead letter topic, and can be empty.
        let note = self.peer.note();
        let parts = match self.is_result {
            true => [format!("writes to {name}"), note],
            false if is_only => return note,
            false => [note, name.clone()],
        };
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" · ")
    }
}

fn is_same_box(one: &Peer, other: &Peer) -> bool {
    one.kind == other.kind && one.name == other.name
}

/// The column of writers or of readers.
struct Side<'a> {
    /// For each box its edges. The boxes are in the order of their first topics.
    peers: Vec<Vec<Row<'a>>>,
    boxes: Vec<Node>,
    /// The y at which the column's free space starts.
    bottom: usize,
}

impl<'a> Side<'a> {
    /// Groups the topics' writers or readers, as `of_topic` selects them, into boxes. It places none yet.
    fn new(topics: &'a [Topic], of_topic: fn(&Topic) -> &Vec<Peer>) -> Side<'a> {
        let mut peers: Vec<Vec<Row<'a>>> = Vec::new();
        for (index, topic) in topics.iter().enumerate() {
            for peer in of_topic(topic) {
                let row = Row { topic: index, peer, is_result: false };
                match peers.iter_mut().find(|edges| is_same_box(edges[0].peer, peer)) {
                    Some(edges) => edges.push(row),
                    None => peers.push(vec![row]),
                }
            }
        }
        Side { peers, boxes: Vec::new(), bottom: 0 }
    }

    /// Joins the two boxes of each query. One that reads none of the drawn topics stays among the writers.
    fn take_queries_from(&mut self, writers: &mut Side<'a>) {
        for edges in self.peers.iter_mut().filter(|edges| edges[0].peer.kind == QUERY) {
            let query = edges[0].peer;
            if let Some(position) = writers.peers.iter().position(|written| is_same_box(written[0].peer, query)) {
                edges.extend(writers.peers.remove(position).into_iter().map(|row| Row { is_result: true, ..row }));
            }
        }
    }

    /// Adds the boxes whose first topic has this index, at `top` or below.
    fn place(&mut self, topics: &[Topic], index: usize, x: usize, top: usize) {
        for edges in self.peers.iter().filter(|edges| edges[0].topic == index) {
            // The box has the first tone of any of its rows.
            let tone = edges.iter().map(|row| row.peer.tone).find(|tone| !tone.is_empty()).unwrap_or_default();
            let rows = edges.iter().map(|row| row.text(topics, edges.len() == 1));
            let node = Node::new(x, self.bottom.max(top), Peer { tone, ..edges[0].peer.clone() }, rows.collect());
            self.bottom = node.y + node.height() + GAP;
            self.boxes.push(node);
        }
    }
}

/// The width of a text in pixels. SVG does not wrap text, and the font is the browser's, so this errs on the wide side.
fn width(text: &str, font_size: usize) -> usize {
    // Each character's width is estimated in tenths of the font size.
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
/// The first line has `first_width`, and the others the whole width of a box.
fn wrapped(text: &str, font_size: usize, first_width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut rest = text;
    while lines.len() < MAX_LINES {
        let limit = if lines.is_empty() { first_width } else { TEXT_WIDTH };
        let mut characters = rest.char_indices();
        let Some((end, _)) =
            characters.find(|(at, character)| width(&rest[..at + character.len_utf8()], font_size) > limit)
        else {
            lines.push(rest.to_owned());
            return lines;
        };
        let after_separator = rest[..end].rfind([' ', '-', '.', '_']).map(|at| at + 1);
        // A separator in the first third would leave the line too short, so the text is then broken at the limit.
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
    fn a_query_is_one_box_with_an_arrow_to_its_topic() {
        let peer = |kind| Peer { kind, name: "totals".to_owned(), ..Peer::default() };
        let topics = [
            Topic { name: "by-shop".to_owned(), writers: vec![peer(QUERY), peer("Producer")], ..Topic::default() },
            Topic { name: "sales".to_owned(), readers: vec![peer(QUERY)], ..Topic::default() },
        ];
        let drawing = Drawing::of(&topics);
        let queries: Vec<&Node> = drawing.boxes.iter().filter(|node| node.kind == QUERY).collect();
        assert_eq!(queries.len(), 1);
        assert_eq!(queries[0].rows, ["sales", "writes to by-shop"]);
        assert_eq!(Vec::from_iter(drawing.edges.iter().map(|edge| edge.arrow.is_some())), [false, false, true]);

        let without_input = Drawing::of(&topics[..1]);
        assert!(without_input.boxes.iter().any(|node| node.kind == QUERY && node.x == COLUMNS[0]));
    }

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
