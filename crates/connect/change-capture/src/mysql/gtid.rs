//! Global transaction ids: MySQL's sets of intervals, and MariaDB's last id of each domain.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use bytes::BufMut;
use connector_support::hex::unhex;

use crate::debezium::values::uuid_text;

/// A MySQL server's UUID, and a tag, which a user can give to a set of transactions. The tag is usually empty.
type Origin = ([u8; 16], String);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Gtid {
    MySql(Origin, u64),
    MariaDb { domain: u32, server: u32, sequence: u64 },
}

impl Display for Gtid {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Gtid::MySql(origin, number) => write!(out, "{}:{number}", origin_text(origin)),
            Gtid::MariaDb { domain, server, sequence } => write!(out, "{domain}-{server}-{sequence}"),
        }
    }
}

fn origin_text((uuid, tag): &Origin) -> String {
    if tag.is_empty() { uuid_text(uuid) } else { format!("{}:{tag}", uuid_text(uuid)) }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct GtidSet {
    /// Inclusive, in order, and with gaps between them.
    intervals: BTreeMap<Origin, Vec<(u64, u64)>>,
    /// For each of MariaDB's replication domains, the server id and the sequence number of its last transaction.
    domains: BTreeMap<u32, (u32, u64)>,
}

impl GtidSet {
    /// Parses a list with commas in MySQL's form, such as `UUID:1-5:7:tag:1-2`, or in MariaDB's, such as `0-1-100`.
    /// Returns `None` if it is malformed.
    pub(super) fn parse(text: &str) -> Option<GtidSet> {
        let mut set = GtidSet::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let Some((uuid, parts)) = entry.split_once(':') else {
                // MariaDB: domain-server-sequence. A domain is an independent stream of transactions.
                let (domain, rest) = entry.split_once('-')?;
                let (server, sequence) = rest.split_once('-')?;
                let last = set.domains.entry(domain.parse().ok()?).or_default();
                let sequence = sequence.parse().ok()?;
                // The text can have a domain once for each server. The highest sequence number is its last transaction.
                if sequence >= last.1 {
                    *last = (server.parse().ok()?, sequence);
                }
                continue;
            };

            // MySQL: a UUID, followed by intervals and tags.
            let mut origin: Origin = (unhex(&uuid.replace('-', ""))?.try_into().ok()?, String::new());
            for part in parts.split(':') {
                if part.starts_with(|letter: char| letter.is_ascii_digit()) {
                    let (first, last) = part.split_once('-').unwrap_or((part, part));
                    set.insert(
                        &origin,
                        Some((first.parse().ok()?, last.parse().ok()?)).filter(|(first, last)| first <= last)?,
                    );
                } else {
                    // A tag has 1 to 32 characters, and applies to the intervals after it.
                    origin.1 = (1..=32).contains(&part.len()).then(|| part.to_ascii_lowercase())?;
                }
            }
        }
        Some(set)
    }

    pub(super) fn add(&mut self, gtid: &Gtid) {
        match *gtid {
            Gtid::MySql(ref origin, number) => self.insert(origin, (number, number)),
            Gtid::MariaDb { domain, server, sequence } => *self.domains.entry(domain).or_default() = (server, sequence),
        }
    }

    /// Adds an inclusive interval, and merges the intervals that overlap or are adjacent.
    fn insert(&mut self, origin: &Origin, interval: (u64, u64)) {
        let list = self.intervals.entry(origin.clone()).or_default();
        list.insert(list.partition_point(|known| *known < interval), interval);
        // Returning true removes `next`, after `previous` has been extended to cover it.
        list.dedup_by(|next, previous| {
            let touches = next.0 <= previous.1.saturating_add(1);
            previous.1 = if touches { previous.1.max(next.1) } else { previous.1 };
            touches
        });
    }

    /// Adds the ids of those servers in `other` whose UUIDs `is_wanted` accepts.
    pub(super) fn merge(&mut self, other: &GtidSet, is_wanted: impl Fn(&str) -> bool) {
        for (origin, list) in other.intervals.iter().filter(|(origin, _)| is_wanted(&uuid_text(&origin.0))) {
            for interval in list.iter() {
                self.insert(origin, *interval);
            }
        }
    }

    pub(super) fn has(&self, gtid: &Gtid) -> bool {
        let mut single = GtidSet::default();
        single.add(gtid);
        self.contains(&single)
    }

    /// Whether this set has every transaction of `other`. In a MariaDB domain, an id implies all lower ones.
    pub(super) fn contains(&self, other: &GtidSet) -> bool {
        let covers = |(origin, list): (&Origin, &Vec<(u64, u64)>)| {
            let own = self.intervals.get(origin).map_or(&[][..], Vec::as_slice);
            list.iter().all(|interval| own.iter().any(|own| own.0 <= interval.0 && interval.1 <= own.1))
        };
        other.intervals.iter().all(covers)
            && other.domains.iter().all(|(domain, last)| self.domains.get(domain).is_some_and(|own| own.1 >= last.1))
    }

    /// The set as COM_BINLOG_DUMP_GTID takes it. Tags need the format of MySQL 8.3.
    pub(super) fn encode(&self) -> Vec<u8> {
        let count = self.intervals.len() as u64;
        let has_tags = self.intervals.keys().any(|(_, tag)| !tag.is_empty());
        let mut out = Vec::new();
        // The format with tags has its marker, 1, in the lowest and the highest byte, and the count between them.
        out.put_u64_le(if has_tags { 1 << 56 | count << 8 | 1 } else { count });
        for ((uuid, tag), list) in &self.intervals {
            out.extend(uuid);
            // A tag's length is a variable-length integer. Its one-byte form is the value shifted left by one bit.
            out.extend(has_tags.then_some((tag.len() as u8) << 1).into_iter().chain(tag.bytes()));
            out.put_u64_le(list.len() as u64);
            // The protocol's intervals have an exclusive end.
            out.extend(
                list.iter().flat_map(|(first, last)| [*first, last.saturating_add(1)]).flat_map(u64::to_le_bytes),
            );
        }
        out
    }
}

impl Display for GtidSet {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let servers = self.intervals.iter().map(|(origin, list)| {
            list.iter().fold(origin_text(origin), |text, (first, last)| text + &format!(":{first}-{last}"))
        });
        let domains = self.domains.iter().map(|(domain, (server, sequence))| format!("{domain}-{server}-{sequence}"));
        out.write_str(&Vec::from_iter(servers.chain(domains)).join(","))
    }
}
