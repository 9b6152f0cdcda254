//! The file of a [`UsageTracker`]: one JSON value on each line, with a header first.
//!
//! A later line supersedes an earlier one, so a save appends only what is new, or more than [`PRECISION_MS`] later than
//! in the file. When the file has doubled, a save replaces it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{NodeId, TimestampMs, Uuid};

use super::tracker::{Placement, Stored, UsageTracker};
use super::{LastUse, Span, User};

const FORMAT: u32 = 1;
/// After a crash, a time can be this much too early.
pub(super) const PRECISION_MS: TimestampMs = 600_000;
/// A smaller file is not worth replacing.
const MIN_REPLACED_BYTES: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    /// The format and the tracker's start.
    Header(u32, TimestampMs),
    /// The last start after a crash. It precedes the `Run` lines, so a file that is truncated before it also names no
    /// earlier process.
    Crash(TimestampMs),
    /// The incarnation id of a process.
    Run(String),
    Broker(NodeId, Span),
    /// The topic's id, when it was first seen, its last use, and the last use by a user that a limit has displaced from
    /// the tracker.
    Topic(String, TimestampMs, LastUse, Option<TimestampMs>),
    Placement(String, Placement),
    User(String, User),
    Sizes(TimestampMs, Vec<(String, u64)>),
}

/// What the owner of a tracker must do with its file. If that fails, it calls [`UsageTracker::save_failed`].
#[derive(Debug, PartialEq, Eq)]
pub enum Save {
    /// Write these bytes at this position, which is the file's end.
    Append(u64, Vec<u8>),
    /// Replace the file.
    Replace(Vec<u8>),
}

impl UsageTracker {
    /// The tracker in a file. If lines are corrupt, it keeps the others, but claims to be complete only from `now_ms` on.
    /// A file without a header of the current format gives an empty tracker.
    pub fn load(content: &[u8], now_ms: TimestampMs) -> UsageTracker {
        let mut tracker = UsageTracker::new(now_ms);
        let mut lines = content.split_inclusive(|byte| *byte == b'\n');
        let Some(Ok(Line::Header(FORMAT, since_ms))) = lines.next().map(serde_json::from_slice) else { return tracker };

        let mut is_whole = true;
        // A crash can tear the last line.
        for line in lines.filter(|line| line.ends_with(b"\n")) {
            is_whole &= serde_json::from_slice(line).ok().and_then(|line| tracker.apply(line)).is_some();
        }

        if is_whole {
            tracker.since_ms = since_ms.min(now_ms);
        } else {
            // `handed_over` claims that this tracker has all last uses of a broker that has stopped. A corrupt line may
            // have had one of them.
            for span in tracker.brokers.values_mut() {
                span.now.handed_over = None;
            }
        }
        tracker
    }

    /// Applies one line of the file to the tracker. Returns `None` if the line is corrupt, as is a second header.
    fn apply(&mut self, line: Line) -> Option<()> {
        // No clock gives a time outside this range, and sums of such times could overflow.
        let checked = |at_ms: TimestampMs| (0..1 << 50).contains(&at_ms).then_some(at_ms);
        match line {
            Line::Header(..) => return None,
            Line::Crash(at_ms) => self.crashed_ms = Some(checked(at_ms)?),
            // A run is one process of this broker that has kept the tracker.
            Line::Run(id) => self.note_run(id.parse().ok()?),
            Line::Broker(id, span) => {
                let now = Span { first_ms: checked(span.first_ms)?, last_ms: checked(span.last_ms)?, ..span };
                self.brokers.insert(id, Stored { now, saved: None });
            }
            Line::Topic(id, first_seen_ms, last, omitted_ms) => {
                let topic = self.topics.entry(id.parse().ok()?).or_default();
                topic.first_seen_ms = first_seen_ms;
                topic.last.now.add(last);
                topic.omitted_ms = topic.omitted_ms.max(omitted_ms);
            }
            // A placement shows that this broker had no replica of the topic. It always follows the topic's own line.
            Line::Placement(id, placement) => self.topics.get_mut(&id.parse().ok()?)?.placement.now = placement,
            Line::User(id, user) => {
                self.note_user(id.parse().ok()?, [&user.principal, &user.client_id, &user.host], user.last);
            }
            Line::Sizes(at_ms, sizes) => {
                let mut bytes: BTreeMap<Uuid, u64> = BTreeMap::new();
                for (id, size) in sizes {
                    bytes.insert(id.parse().ok()?, size);
                }
                self.note_sizes(bytes, checked(at_ms)?);
            }
        }
        Some(())
    }

    /// What has to be written now, if anything.
    pub fn save(&mut self) -> Option<Save> {
        // `replaced` is the file's length after it was last replaced. The file takes appends until it has doubled.
        let has_room = |(length, replaced): &(usize, usize)| *length < MIN_REPLACED_BYTES.max(2 * replaced);
        let Some((length, replaced)) = self.file_bytes.filter(has_room) else { return Some(self.save_all()) };

        let mut content = Vec::new();
        let writes_all = false;
        self.write_lines(writes_all, &mut content);
        self.file_bytes = Some((length + content.len(), replaced));
        (!content.is_empty()).then_some(Save::Append(length as u64, content))
    }

    /// The whole tracker with its exact times.
    pub fn save_all(&mut self) -> Save {
        let mut content = Vec::new();
        write_line(&Line::Header(FORMAT, self.since_ms), &mut content);
        if let Some(at_ms) = self.crashed_ms {
            write_line(&Line::Crash(at_ms), &mut content);
        }
        for id in &self.runs {
            write_line(&Line::Run(id.to_string()), &mut content);
        }
        let writes_all = true;
        self.write_lines(writes_all, &mut content);
        self.file_bytes = Some((content.len(), content.len()));
        Save::Replace(content)
    }

    /// Makes the next save replace the file.
    pub fn save_failed(&mut self) {
        self.file_bytes = None;
    }

    /// Appends the lines for brokers, topics, users and sizes to `content`, and notes them as saved. Without
    /// `writes_all`, it writes only those that the file lacks or has in an outdated form.
    fn write_lines(&mut self, writes_all: bool, content: &mut Vec<u8>) {
        // Each entry has its current value in `now`, and the value that the file has in `saved`.
        // A span has the first and the last time at which another broker was seen active, and its last broker epoch.
        for (id, span) in &mut self.brokers {
            let is_behind =
                |saved: Span| span.now.last_ms - saved.last_ms > PRECISION_MS || span.now.epoch != saved.epoch;
            if writes_all || span.saved.is_none_or(is_behind) {
                span.saved = Some(span.now);
                write_line(&Line::Broker(*id, span.now), content);
            }
        }

        for (id, topic) in &mut self.topics {
            // A placement has a number that grows with each change of the topic's partitions, from a time at which this
            // broker had no replica. If that number is the same after a crash, the crash has lost no use of the topic.
            // A replaced file starts without placements, and the default one needs no line.
            let saved = topic.placement.saved.replace(topic.placement.now).filter(|_| !writes_all);
            let writes_placement = topic.placement.now != saved.unwrap_or_default();
            // That conclusion needs the exact times of the earlier uses in the file, so a placement forces this line.
            if writes_all || writes_placement || is_outdated(topic.last.saved, topic.last.now) {
                topic.last.saved = Some(topic.last.now);
                write_line(
                    &Line::Topic(id.to_string(), topic.first_seen_ms, topic.last.now, topic.omitted_ms),
                    content,
                );
            }
            if writes_placement {
                write_line(&Line::Placement(id.to_string(), topic.placement.now), content);
            }
            for user in topic.users.iter_mut().filter(|user| writes_all || is_outdated(user.saved, user.now.last)) {
                user.saved = Some(user.now.last);
                write_line(&Line::User(id.to_string(), user.now.clone()), content);
            }
        }

        // Each entry has the bytes of this broker's replicas of each topic at one time.
        for sizes in self.sizes.iter_mut().filter(|sizes| writes_all || !sizes.is_saved) {
            sizes.is_saved = true;
            let bytes = sizes.bytes.iter().map(|(id, size)| (id.to_string(), *size));
            write_line(&Line::Sizes(sizes.at_ms, bytes.collect()), content);
        }
    }
}

/// Whether the file lacks this use, or has a time that is more than `PRECISION_MS` earlier.
fn is_outdated(saved: Option<LastUse>, now: LastUse) -> bool {
    // `None` is less than any time, so a first write or a first read is always later.
    let is_later = |now: Option<TimestampMs>, saved: Option<TimestampMs>| {
        now > saved.map(|saved_ms| saved_ms.saturating_add(PRECISION_MS))
    };
    saved.is_none_or(|saved| is_later(now.written_ms, saved.written_ms) || is_later(now.read_ms, saved.read_ms))
}

fn write_line(line: &Line, content: &mut Vec<u8>) {
    serde_json::to_writer(&mut *content, line).expect("a line has only numbers and text");
    content.push(b'\n');
}
