//! The work of one commit for an open [read](super::reads): it compares the read's rows with those that they replace, and at
//! the read's end it finds the stale rows.
//!
//! In a read, a connector sends every row of its source table again. A stale row is one from before the read that the
//! read lacks. A row is "corrected" if it differs from the one that it replaces.
//!
//! An `Entry` packs the hash of a key (`hash_of`) with a number (`number_of`), which for a committed row is its
//! position in its data file. A span is the part of a column that belongs to one row. A row's `_kafka` column has the
//! partition, the offset and the headers of the record that it came from.

use std::hash::Hasher;

use data::read::{self, Part};
use iceberg::data_file::DataReader;
use iceberg::{Batch, DataFile, Schema, Span};
use siphasher::sip::SipHasher13;

use super::Target;
use super::key_index::{Entry, hash_of, number_of};
use super::order::by_key;
use super::reads::{Counts, Read};
use super::upserts::row_of;
use crate::error::Result;
use crate::rows::{KafkaColumn, kafka_field};

/// The rows of a table without a key are compared all at once, with a hash of 8 bytes for each.
const MAX_KEYLESS_HASHES: usize = 4 << 20;

/// Change capture gives each event this header with its `topic.prefix`.
const CONNECTOR_HEADER: &[u8] = b"__debezium.context.connectorLogicalName";

/// Gets the position of a row, and its span in each column of its batch.
type Visitor<'a> = &'a mut (dyn FnMut(u32, &Batch, &[Span]) + Send);

pub(super) struct Tally<'a> {
    read: &'a Read,
    target: &'a Target,
    /// The hashes of the rows that the read replaces, and of its own.
    old: Vec<u64>,
    new: Vec<u64>,
    stale: u64,
    /// A table without a key has exceeded `MAX_KEYLESS_HASHES`, so its rows are not compared.
    is_uncounted: bool,
    /// Rows stay that are neither the read's, nor stale, nor later ones, such as those of another connector.
    has_other_rows: bool,
}

impl<'a> Tally<'a> {
    pub(super) fn new(read: &'a Read, target: &'a Target) -> Tally<'a> {
        Tally { read, target, old: Vec::new(), new: Vec::new(), stale: 0, is_uncounted: false, has_other_rows: false }
    }

    /// Whether files without a replaced row matter too.
    pub(super) fn needs_all_files(&self) -> bool {
        self.read.has_ended()
    }

    /// Whether the key's old and new rows are compared. They are not if the key has changed during the read, because
    /// its old row may have been right until then. Without keys, `sweep` collects all rows for the comparison at the
    /// end.
    fn is_compared(&self, key: Entry) -> bool {
        !self.read.has_keyless_rows && !self.target.upserts.changed_keys.contains(&hash_of(key))
    }

    /// Takes the rows of a committed file that pending events replace.
    pub(super) async fn add_replaced(&mut self, file: &DataFile, rows: &[Entry]) -> Result<()> {
        let mut positions =
            Vec::from_iter(rows.iter().filter(|row| self.is_compared(**row)).map(|row| number_of(*row)));
        positions.sort_unstable();
        hash_rows(self.target, file, &positions, &mut self.old).await
    }

    /// Counts the stale rows of a committed data file, and returns their positions, for the caller to delete. It skips
    /// the rows at the sorted positions `deleted`, and does nothing before the read has ended in all partitions.
    ///
    /// It returns no positions if retention or a transform may have removed some of the read's own rows
    /// (`replaces_rows`), because a row that seems stale may then still be in the source table.
    pub(super) async fn sweep(&mut self, file: &DataFile, deleted: &[u32]) -> Result<Vec<u32>> {
        if !self.read.has_ended() {
            return Ok(Vec::new());
        }
        let read = self.read;
        let full = &self.target.rows.schema;
        // Only these four columns of `_kafka` are read from the file.
        let ids = [KafkaColumn::Partition, KafkaColumn::Offset, KafkaColumn::HeaderKey, KafkaColumn::HeaderValue]
            .map(|column| kafka_field(full, column).id);
        let schema = full.project(|leaf| ids.contains(&leaf.id));
        let id_text = read.id.to_string();

        let mut stale = Vec::new();
        // These are the read's own rows, which are collected only for a table without a key.
        let mut fresh = Vec::new();
        let mut has_other_rows = false;
        // The columns 0 to 3 are the partition, the offset, the headers' keys and the headers' values.
        let mut classify = |position: u32, batch: &Batch, spans: &[Span]| {
            // The row's value in an integer column, or `None` for a null.
            let word = |column: usize| batch.columns[column].words()[spans[column].values.clone()].first().copied();
            // `ends` has the offset at which the read has ended in each partition.
            let end = word(0).and_then(|partition| read.ends.get(&(partition as i32)));
            // A row after the read's end is newer than the read, and stays. `None` means that the row has no `_kafka`,
            // or that its partition has no end of the read. Such a row cannot be judged, and stays too.
            let is_later = word(1).zip(end).map(|(offset, end)| offset > *end);
            if is_later == Some(true) || deleted.binary_search(&position).is_ok() {
                return;
            }
            let texts =
                |column: usize| spans[column].values.clone().map(move |index| batch.columns[column].bytes_at(index));
            // Another connector may write the same topic, such as that of another shard. The read lacks its rows, but
            // they are not stale.
            let writer = texts(2).zip(texts(3)).find(|(key, _)| *key == CONNECTOR_HEADER);
            let is_foreign =
                writer.zip(read.connector.as_ref()).is_some_and(|((_, value), own)| !read::has_text(value, own));
            if is_foreign || is_later.is_none() {
                has_other_rows = true;
                return;
            }

            // Only a header value that contains the read's id as text is worth parsing.
            let values = texts(3);
            let values = values.filter(|value| value.windows(id_text.len()).any(|window| window == id_text.as_bytes()));
            // `Part` is the header value that marks an event as a row of a read, or as a change after its start. A row
            // without this read's id there is from before the read.
            match values.filter_map(Part::parse).find(|part| part.id() == Some(read.id)) {
                None => stale.push(position),
                Some(Part::Row(_)) if read.has_keyless_rows => fresh.push(position),
                Some(_) => {}
            }
        };
        visit(self.target, file, &schema, None, &mut classify).await?;

        self.has_other_rows |= has_other_rows;
        self.stale += stale.len() as u64;
        // Without a key, no row of the read replaces an old one, so all earlier rows are stale. `finish` compares the
        // hashes of both sets to count the rows that have really changed.
        if read.has_keyless_rows {
            self.is_uncounted |= self.old.len() + self.new.len() + stale.len() + fresh.len() > MAX_KEYLESS_HASHES;
            if !self.is_uncounted {
                hash_rows(self.target, file, &stale, &mut self.old).await?;
                hash_rows(self.target, file, &fresh, &mut self.new).await?;
            }
        }
        Ok(if read.replaces_rows() { stale } else { Vec::new() })
    }

    /// Hashes the read's rows in the pending files, and counts those that have no equal among the replaced rows.
    pub(super) async fn finish(mut self) -> Result<Counts> {
        let target = self.target;
        let mut positions = vec![Vec::new(); target.pending.len()];
        // `flushed` has the events of the pending files, which are written but not committed. `row_of` leaves out the
        // keys whose last event is a delete. `locate` turns its row number into a file's index and a position there.
        let last_events = by_key(&target.upserts.flushed).filter_map(<[_]>::last);
        for row in last_events.filter(|event| self.is_compared(event.entry)).filter_map(|event| row_of(event.entry)) {
            let (index, position) = target.locate(row);
            positions[index].push(position);
        }
        for (file, mut positions) in target.pending.iter().zip(positions) {
            positions.sort_unstable();
            hash_rows(target, file, &positions, &mut self.new).await?;
        }

        let equal = if self.is_uncounted { 0 } else { count_common(&mut self.old, &mut self.new) };
        // Without a key, every old row is stale. One with an equal row in the read does not count as removed.
        let stale = if self.read.has_keyless_rows { self.stale - equal } else { self.stale };
        Ok(Counts {
            corrected: self.new.len() as u64 - equal,
            is_uncounted: self.is_uncounted,
            stale,
            has_other_rows: self.has_other_rows,
        })
    }
}

/// The number of hashes that have a partner of their own in the other list.
fn count_common(old: &mut [u64], new: &mut [u64]) -> u64 {
    old.sort_unstable();
    new.sort_unstable();
    let mut others = old.iter().peekable();
    let has_partner = |hash: &&u64| {
        while others.next_if(|other| *other < *hash).is_some() {}
        others.next_if_eq(hash).is_some()
    };
    new.iter().filter(has_partner).count() as u64
}

/// Appends a hash of the data columns for each of these sorted positions.
async fn hash_rows(target: &Target, file: &DataFile, positions: &[u32], hashes: &mut Vec<u64>) -> Result<()> {
    let data = Vec::from_iter(target.rows.data_fields().flat_map(|field| field.leaves()).map(|leaf| leaf.id));
    if positions.is_empty() || data.is_empty() {
        return Ok(());
    }
    let schema = target.rows.schema.project(|leaf| data.contains(&leaf.id));

    let mut hash = |_: u32, batch: &Batch, spans: &[Span]| {
        let mut hasher = SipHasher13::new();
        for ((column, span), id) in batch.columns.iter().zip(spans).zip(&data) {
            column.hash_row(*id, span, &mut hasher);
        }
        hashes.push(hasher.finish());
    };
    visit(target, file, &schema, Some(positions), &mut hash).await
}

/// Visits all rows of a file, or those at the sorted positions.
async fn visit(
    target: &Target,
    file: &DataFile,
    schema: &Schema,
    wanted: Option<&[u32]>,
    visitor: Visitor<'_>,
) -> Result<()> {
    // Whether a wanted position is in `from..to`.
    let has_any = |from: u32, to: u32| {
        wanted.is_none_or(|positions| {
            let first = positions.partition_point(|position| *position < from);
            positions.get(first).is_some_and(|position| *position < to)
        })
    };
    let mut reader = DataReader::open(&target.files, file, schema).await?;
    let mut spans = Vec::new();
    // `group` is the range of the positions in one Parquet row group.
    for (index, (group, _)) in reader.groups().into_iter().enumerate() {
        reader.select_group(index);
        let mut position = group.start;
        while has_any(position, group.end)
            && let Some(batch) = reader.next().await?
        {
            let mut columns = Vec::from_iter(batch.columns.iter().map(iceberg::Column::spans));
            for _ in 0..batch.rows {
                spans.clear();
                spans.extend(columns.iter_mut().map(|column| column.next().unwrap_or_default()));
                if has_any(position, position + 1) {
                    visitor(position, &batch, &spans);
                }
                position += 1;
            }
        }
    }
    Ok(())
}
