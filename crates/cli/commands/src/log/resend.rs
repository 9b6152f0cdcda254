//! `vltava log resend PATH…`: produces the records that a broker saved before a truncation.
//!
//! A failback saves the end of a log. If the failover split a transaction, it also saves a second copy from that
//! transaction's start. The cluster still has that copy's other records, and the first copy has the marker. So the two
//! are always sent together.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use batch::{BatchView, EndTransactionMarker, Header, Record, Records};
use bytes::Bytes;
use clap::Args;
use metadata::state::StateTopic;
use runtime::Disk;
use serde_json::json;
use storage::inspect::{BatchFile, FileKind, Found};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, explain};
use terminal::pairs::{self, default, set, value};
use types::{Offset, SharedSort};
use vltava_client::{Admin, ConfigResource, Delivery, DescribeConfigs, Producer, ProducerConfig, ProducerRecord};

use super::files;

/// The notes of copies whose records may be lost. The cluster has fetched those of other copies again.
const NOTES: [&str; 4] = [
    "vltava-truncated-committed",
    "vltava-truncated-after-outage",
    "vltava-truncated-unconfirmed",
    "vltava-truncated-unplaced",
];
/// A file in the copy that starts with a split transaction. Earlier releases wrote none.
const SPLIT: &str = "vltava-split-transaction";
/// A file in a copy: for each destination topic, the offset before which its records are sent.
const PROGRESS: &str = "vltava-resent";
/// The progress is stored after this many records, so a rerun after a failure repeats no more.
const RECORDS_PER_CHECKPOINT: usize = 1_000;

/// Produce truncated records again, with their keys, values, headers and timestamps.
#[derive(Debug, Args)]
#[command(after_help = "Records of aborted and open transactions are left out. A second run continues after the first.
Every replica saves the same records, so send each partition's from one broker only.

Examples:
  vltava log resend /data --dry-run            count the saved records in a log directory
  vltava log resend /data
  vltava log resend /data --topic recovered    send them to another topic")]
pub(super) struct Resend {
    #[command(flatten)]
    connect: Connect,
    /// Log directories, or the copies in them.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Send to this topic instead of the original partitions.
    #[arg(long)]
    topic: Option<String>,
    /// Also send to compacted topics, where a record replaces any newer value of its key.
    #[arg(long)]
    allow_compacted: bool,
    /// Count the records, and send nothing.
    #[arg(long)]
    dry_run: bool,
}

/// A directory of truncated records.
struct Saved {
    path: PathBuf,
    topic: String,
    partition: i32,
    segments: Vec<PathBuf>,
    /// The offsets at which the log ended after and before the truncation.
    from: Offset,
    end: Offset,
    /// By producer: the offsets of its markers, and whether each commits.
    markers: BTreeMap<i64, Vec<(Offset, bool)>>,
    has_open_transaction: bool,
    /// It has the file [`SPLIT`].
    is_split: bool,
}

#[derive(Default)]
struct Counts {
    sent: u64,
    /// Of transactions without a marker.
    undecided: u64,
}

/// The batches of a copy.
struct Reader<'s> {
    segments: std::slice::Iter<'s, PathBuf>,
    file: Option<BatchFile>,
}

impl Reader<'_> {
    fn next_batch(&mut self) -> Result<Option<(Header, Vec<Record>)>, Failure> {
        loop {
            match self.file.as_mut().map(BatchFile::next_found).transpose()?.flatten() {
                Some(Found::Batch { bytes, .. }) => return decode(&bytes).map(Some).map_err(corrupt),
                Some(Found::Damage(damage)) => return Err(corrupt(damage.reason)),
                None => {
                    let Some(path) = self.segments.next() else { return Ok(None) };
                    self.file = Some(BatchFile::open(&Disk::os(), path)?);
                }
            }
        }
    }
}

fn decode(bytes: &Bytes) -> Result<(Header, Vec<Record>), batch::BatchError> {
    BatchView::parse_stored(bytes)?.check_crc()?;
    let records = Records::new(bytes)?;
    let header = *records.header();
    Ok((header, records.collect::<Result<_, _>>()?))
}

fn corrupt(reason: impl std::fmt::Display) -> Failure {
    Failure::new(format!(
        "{reason}: use another replica's copy, or read the rest with `vltava log dump --records --base64`"
    ))
}

/// What the broker has written about a copy.
struct Note {
    from: Offset,
    end: Offset,
    omitted_bytes: i64,
}

impl Note {
    /// `None` for another kind of directory.
    fn read(directory: &Path) -> Result<Option<Note>, Failure> {
        let Some(file) = NOTES.iter().map(|name| directory.join(name)).find(|it| it.exists()) else { return Ok(None) };
        let note = pairs::properties(&file)?;
        let number = |key: &str| value(&note, key).and_then(|it| it.parse::<i64>().ok()).unwrap_or(-1);
        let omitted_bytes = number("omitted.bytes");
        Ok(Some(Note { from: number("truncated.to"), end: number("log.end.offset"), omitted_bytes }))
    }
}

/// The copies of the same partition beside this directory that end at its start, or start at its end.
#[expect(clippy::disallowed_methods, reason = "the command reads the operator's own directories")]
fn adjacent_copies(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let partition_of = |path: &Path| Some(path.file_name()?.to_str()?.rsplit_once('.')?.0.to_owned());
    let (Some(own), Some(parent)) = (Note::read(directory)?, directory.parent()) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for entry in std::fs::read_dir(parent)? {
        let path = entry?.path();
        if partition_of(&path) == partition_of(directory)
            && Note::read(&path)?.is_some_and(|it| it.omitted_bytes <= 0 && (it.end == own.from || it.from == own.end))
        {
            found.push(path);
        }
    }
    Ok(found)
}

/// The segment files below these paths, by directory.
fn segments_in(paths: &[PathBuf]) -> Result<BTreeMap<PathBuf, Vec<PathBuf>>, Failure> {
    let mut directories: BTreeMap<PathBuf, Vec<PathBuf>> = BTreeMap::new();
    for (file, _) in files::find(paths)?.into_iter().filter(|it| it.1 == FileKind::Log) {
        let file = file.canonicalize()?;
        let segments = directories.entry(file.parent().map(Path::to_owned).unwrap_or_default()).or_default();
        segments.extend((!segments.contains(&file)).then_some(file));
    }
    Ok(directories)
}

impl Saved {
    /// `None` for another kind of directory.
    fn open(path: PathBuf, segments: Vec<PathBuf>) -> Result<Option<Saved>, Failure> {
        let Some(note) = Note::read(&path)? else { return Ok(None) };
        let name = path.file_name().and_then(|it| it.to_str()?.rsplit_once('.')?.0.rsplit_once('-'));
        let Some((topic, Ok(partition))) = name.map(|(topic, number)| (topic.to_owned(), number.parse())) else {
            return Err(Failure::new("the directory must keep its name, TOPIC-PARTITION.ID-stray"));
        };
        if note.omitted_bytes > 0 {
            terminal::warn(&format!("{} lacks its last {} bytes", path.display(), note.omitted_bytes));
        }
        let mut markers: BTreeMap<i64, Vec<(Offset, bool)>> = BTreeMap::new();
        let mut is_open = BTreeMap::new();
        let mut reader = Reader { segments: segments.iter(), file: None };
        while let Some((header, records)) = reader.next_batch()? {
            if header.is_transactional() {
                is_open.insert(header.producer_id(), !header.is_control());
            }
            for record in records.iter().filter(|_| header.is_control()) {
                let marker = EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref());
                let marker = marker.map_err(corrupt)?.map(|it| (record.offset, it.committed));
                markers.entry(header.producer_id()).or_default().extend(marker);
            }
        }
        let has_open_transaction = is_open.into_values().any(|it| it);
        let is_split = path.join(SPLIT).exists();
        let Note { from, end, .. } = note;
        Ok(Some(Saved { path, topic, partition, segments, from, end, markers, has_open_transaction, is_split }))
    }

    /// Whether the producer's first marker at or after this offset commits.
    fn outcome(&self, producer: i64, offset: Offset) -> Option<bool> {
        let markers = self.markers.get(&producer)?;
        markers.get(markers.partition_point(|it| it.0 < offset)).map(|it| it.1)
    }

    /// Whether a batch is lost and committed. `None` if its transaction has no marker. `rest` continues a split one.
    fn is_due(&self, header: &Header, rest: Option<&Saved>) -> Option<bool> {
        let own = self.outcome(header.producer_id(), header.base_offset());
        if header.is_control() {
            Some(false)
        } else if !self.is_split && rest.is_none() {
            if header.is_transactional() { own } else { Some(true) }
        } else if header.is_transactional() && own.is_none() {
            rest?.outcome(header.producer_id(), 0)
        } else {
            // The cluster still has it.
            Some(false)
        }
    }

    /// Whether `other` has the end of a transaction that this copy leaves open.
    fn is_continued_by(&self, other: &Saved) -> bool {
        self.has_open_transaction
            && (&other.topic, other.partition, other.from) == (&self.topic, self.partition, self.end)
    }

    fn progress(&self) -> Result<pairs::Pairs, Failure> {
        let file = self.path.join(PROGRESS);
        if file.exists() { pairs::properties(&file) } else { Ok(Vec::new()) }
    }

    /// Waits for the records in flight, which end before `next`.
    async fn checkpoint(&self, in_flight: &mut Vec<Delivery>, topic: &str, next: Offset) -> Result<(), Failure> {
        for delivery in in_flight.drain(..) {
            delivery.await.map_err(Failure::new)?;
        }
        let mut progress = self.progress()?;
        set(&mut progress, topic, &next.to_string());
        let text: String = progress.iter().map(|(topic, offset)| format!("{topic}={offset}\n")).collect();
        Ok(Disk::os().write_durably(&self.path.join(PROGRESS), text.as_bytes())?)
    }
}

impl Resend {
    pub(super) fn run(self) -> Result<ExitCode, Failure> {
        let mut report = Report::new();
        let copies = self.find(&mut report)?;
        block_on(self.send_all(&copies, &mut report))?;
        Ok(report.print(self.connect.json)?)
    }

    /// In the order of their partitions and offsets.
    fn find(&self, report: &mut Report) -> Result<Vec<Saved>, Failure> {
        let named = segments_in(&self.paths)?;
        let mut directories = named.clone();
        for directory in named.keys() {
            for path in adjacent_copies(directory)?.into_iter().filter(|it| !named.contains_key(it)) {
                directories.extend(segments_in(&[path])?);
            }
        }
        let mut copies = Vec::new();
        for (path, mut segments) in directories {
            segments.sort();
            match Saved::open(path.clone(), segments) {
                Ok(Some(copy)) if types::is_internal(&copy.topic) => {
                    terminal::warn(&format!("{} is left out, because its topic is internal", path.display()));
                }
                Ok(copy) => copies.extend(copy),
                // The other copies of its partition may depend on it.
                Err(error) => return Err(error.about(path.display().to_string())),
            }
        }
        let is_named = |copy: &&Saved| named.contains_key(&copy.path);
        let is_wanted = |copy: &&Saved| {
            is_named(copy)
                || copies.iter().filter(is_named).any(|it| it.is_continued_by(copy) || copy.is_continued_by(it))
        };
        let wanted: Vec<PathBuf> = copies.iter().filter(is_wanted).map(|it| it.path.clone()).collect();
        copies.retain(|it| wanted.contains(&it.path));
        copies.shared_sort_by(|a, b| (&a.topic, a.partition, a.from).cmp(&(&b.topic, b.partition, b.from)));
        report.set("executed", !self.dry_run);
        Ok(copies)
    }

    async fn send_all(&self, copies: &[Saved], report: &mut Report) -> Result<(), Failure> {
        let mut settings = self.connect.settings(&[])?;
        set(&mut settings.pairs, "acks", "all");
        set(&mut settings.pairs, "transactional.id", "");
        // A batch that the topic once accepted may have been compressed.
        default(&mut settings.pairs, "compression.type", "zstd");
        for key in ["max.request.size", "buffer.memory"] {
            default(&mut settings.pairs, key, &redrive::MAX_RECORD_BYTES.to_string());
        }
        let (config, warnings) =
            ProducerConfig::from_properties(settings.pairs.clone()).map_err(|error| self.connect.explain(&error))?;
        settings.warn(&warnings);
        let admin = settings.admin(config.client.clone())?;
        let producer = Producer::new(config).map_err(Failure::new)?;
        let mut table = Table::new(&["TOPIC", "PARTITION", "RECORDS", "COPY"]);
        let (mut rows, mut total) = (Vec::new(), 0);
        for copy in copies {
            let rest = copies.iter().find(|it| copy.is_continued_by(it));
            let mut counts = Counts::default();
            let path = copy.path.display().to_string();
            if self.topic.is_none() && is_written_again(&admin, &copy.topic).await {
                terminal::warn(&format!(
                    "{path} is left out, because its application writes these records again when it processes its \
                     input; --topic sends them to another topic"
                ));
                continue;
            }
            if let Err(error) = self.send(&admin, &producer, copy, rest, &mut counts).await {
                report.refuse("copy", &path, error);
                continue;
            }
            if counts.undecided > 0 {
                let records = counted(counts.undecided, "record");
                terminal::warn(&format!("left out {records} in {path}, because no copy has the transaction's marker"));
            }
            total += counts.sent;
            table.row([copy.topic.clone(), copy.partition.to_string(), counts.sent.to_string(), path.clone()]);
            rows.push(
                json!({ "topic": copy.topic, "partition": copy.partition, "records": counts.sent, "path": path }),
            );
        }
        report.table(&table, "no records were sent");
        let outcome = if self.dry_run { "would be sent" } else { "sent; delete each copy on every broker that has it" };
        if !rows.is_empty() {
            report.line(format!("{} {outcome}", counted(total, "record")));
        }
        report.set("copies", rows);
        report.set("records", total);
        Ok(())
    }

    async fn send(
        &self,
        admin: &Admin,
        producer: &Producer,
        copy: &Saved,
        rest: Option<&Saved>,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        let topic = self.topic.as_deref().unwrap_or(&copy.topic);
        if !self.allow_compacted {
            check_not_compacted(admin, topic).await?;
        }
        let mut next = value(&copy.progress()?, topic).and_then(|it| it.parse().ok()).unwrap_or(0);
        let mut in_flight = Vec::new();
        if !self.dry_run {
            // Nothing is sent if the progress cannot be stored.
            copy.checkpoint(&mut in_flight, topic, next).await?;
        }
        let mut reader = Reader { segments: copy.segments.iter(), file: None };
        while let Some((header, mut records)) = reader.next_batch()? {
            records.retain(|it| it.offset >= next);
            match copy.is_due(&header, rest) {
                Some(true) => counts.sent += records.len() as u64,
                Some(false) => continue,
                None => {
                    counts.undecided += records.len() as u64;
                    continue;
                }
            }
            for record in records.iter().filter(|_| !self.dry_run) {
                let partition = self.topic.is_none().then_some(copy.partition);
                in_flight.push(produce(producer, topic, partition, record).await?);
                next = record.offset + 1;
                if in_flight.len() >= RECORDS_PER_CHECKPOINT {
                    copy.checkpoint(&mut in_flight, topic, next).await?;
                }
            }
        }
        if in_flight.is_empty() { Ok(()) } else { copy.checkpoint(&mut in_flight, topic, next).await }
    }
}

async fn produce(
    producer: &Producer,
    topic: &str,
    partition: Option<i32>,
    record: &Record,
) -> Result<Delivery, Failure> {
    let headers = record.headers.iter().map(|it| str::from_utf8(&it.key).map(|name| (name, it.value.as_deref())));
    let headers: Vec<_> = headers.collect::<Result<_, _>>().map_err(corrupt)?;
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    let timestamp_ms = Some(record.timestamp);
    producer
        .send(ProducerRecord { topic, partition, timestamp_ms, key, value, headers: &headers })
        .await
        .map_err(Failure::new)
}

/// Streams would count a repartitioned record twice, and a dead letter could refer to the offset of another record.
async fn is_written_again(admin: &Admin, topic: &str) -> bool {
    let described = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    let entries = described.into_values().flatten().flatten();
    let configs = entries.filter_map(|it| Some((it.name.into(), it.value?.into()))).collect();
    matches!(StateTopic::of(topic, &configs), Some(StateTopic::Repartition | StateTopic::DeadLetters))
}

async fn check_not_compacted(admin: &Admin, topic: &str) -> Result<(), Failure> {
    let described = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    let entries = described.into_values().next().transpose();
    let entries = entries.map_err(|error| Failure::new(format!("topic {topic}: {}", explain(&error))))?;
    let policy = entries.into_iter().flatten().find(|it| it.name == "cleanup.policy").and_then(|it| it.value);
    if policy.is_some_and(|it| it.contains("compact")) {
        return Err(Failure::new(format!(
            "topic {topic} is compacted, so an old record would replace a newer value of its key: send the records to \
             another topic with --topic, or add --allow-compacted"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use batch::BatchBuilder;

    use super::*;

    fn saved(markers: &[(i64, Offset, bool)]) -> Saved {
        let mut by_producer: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        markers.iter().for_each(|it| by_producer.entry(it.0).or_default().push((it.1, it.2)));
        Saved {
            path: PathBuf::new(),
            topic: String::new(),
            partition: 0,
            segments: Vec::new(),
            from: 0,
            end: 0,
            markers: by_producer,
            has_open_transaction: false,
            is_split: false,
        }
    }

    fn header(producer: Option<i64>) -> Header {
        let mut batch = producer.into_iter().fold(BatchBuilder::new(0), |it, id| it.producer(id, 0, 0).transactional());
        batch.append(0, None, None, &[]);
        Header::parse_stored(&batch.build().unwrap()).unwrap()
    }

    #[test]
    fn only_lost_and_committed_batches_are_sent() {
        let copy = saved(&[(1, 5, true), (2, 5, false), (2, 7, true)]);
        let rest = saved(&[(1, 9, true), (3, 9, true), (4, 9, false)]);
        let due = |rest| [None, Some(1), Some(2), Some(3), Some(4), Some(5)].map(|id| copy.is_due(&header(id), rest));
        assert_eq!(due(None), [Some(true), Some(true), Some(false), None, None, None]);
        assert_eq!(due(Some(&rest)), [Some(false), Some(false), Some(false), Some(true), Some(false), None]);
    }
}
