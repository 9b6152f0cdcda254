//! One record: its page, its bytes as a download, and sending it again.

use askama::Template;
use axum::http::header;
use axum::response::IntoResponse;
use serde::Serialize;
use vltava_client::{ConsumerRecord, IsolationLevel, ProducerRecord, TimestampType};

use super::dead_letter::DeadLetter;
use super::decode::Decoded;
use super::produce;
use super::reader::Event;
use super::row::{Detail, Row, Shown};
use super::slots::{self, Kind};
use super::source::{self, Scope, Source};
use super::transactions::Transactions;
use super::view::{DECODER_FIELDS, View};
use crate::frame::{Context, Error, Form, Link, Outcome, fmt, url};
use crate::pages::Pages;

const MAX_SHOWN_HEADERS: usize = 200;

#[derive(Template, Serialize)]
#[template(path = "records/record.html")]
struct Page {
    topic: String,
    #[serde(flatten)]
    row: Row,
    timestamp_type: &'static str,
    leader_epoch: Option<i32>,
    headers: Vec<ShownHeader>,
    is_masked: bool,
    /// The list, with the same decoders.
    #[serde(skip)]
    list: Link,
    #[serde(skip)]
    pages: Pages,
    form: Form,
}

#[derive(Serialize)]
struct ShownHeader {
    key: Shown,
    value: Shown,
}

impl Page {
    /// `has_masks` says whether the reader has hidden anything in the record.
    async fn new(source: &Source, record: &ConsumerRecord, has_masks: bool, form: Form) -> Page {
        // The mark says whether the record's transaction is aborted or still open.
        let mark = Transactions::default().mark(source, record).await;
        // Headers have no decoder, so they are shown as their own bytes.
        let show = |bytes: Option<&[u8]>| Shown::new(bytes, &Decoded::default(), Detail::HEADER);
        let headers = record.headers.iter().take(MAX_SHOWN_HEADERS);
        // `[true; 2]` decodes both the key and the value. The form's field `topic`, where a copy goes, starts as this
        // topic.
        Page {
            topic: source.topic.to_string(),
            row: Row::with(record, mark, source.decoding().decode(record, [true; 2]).await, Detail::PAGE),
            timestamp_type: match record.timestamp_type {
                TimestampType::CreateTime => "CreateTime",
                TimestampType::LogAppendTime => "LogAppendTime",
            },
            leader_epoch: record.leader_epoch,
            headers: headers
                .map(|header| ShownHeader { key: show(Some(&header.key)), value: show(header.value.as_deref()) })
                .collect(),
            is_masked: has_masks || source.view.mask.is_some(),
            list: source.view.link(""),
            pages: Pages::default(),
            form: form.or("topic", &source.topic),
        }
    }

    /// A share group's dead letter is retried with a redrive, which restores the record's headers.
    fn can_be_copied(&self) -> bool {
        !self.is_masked && self.row.dead_letter.as_ref().is_none_or(|letter| letter.group.is_none())
    }

    /// The sentence that explains a null value.
    fn null_value(&self) -> &'static str {
        match &self.row.dead_letter {
            Some(letter) if !letter.has_copy => "The dead letter has no copy of the value. The original record has it.",
            _ => "The value is null: this record is a tombstone.",
        }
    }

    fn title(&self) -> String {
        format!("Offset {} of {}-{}", self.row.offset, self.topic, self.row.partition)
    }

    fn path(&self) -> String {
        format!("{}/{}/{}", super::path(&self.topic), self.row.partition, self.row.offset)
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    // The slot limits how many pages of records the node reads at once.
    let _slot = slots::acquire(&context, Kind::Page).await?;
    let (source, record, has_masks) = read(&context).await?;
    let mut page = Page::new(&source, &record, has_masks, Form::default()).await;
    // For a dead letter, this checks that its offset in the source topic still holds the original.
    super::original::verify(&context, Vec::from_iter(page.row.dead_letter.as_deref_mut())).await;
    // The page links to the letter's share group only if the user can open it. It has no topics to check.
    let group = page.row.dead_letter.as_ref().and_then(|letter| letter.group.clone());
    page.pages = Pages::find(&context, Default::default(), group.into_iter().collect()).await;
    context.page(&page.title(), &page)
}

/// The key (`?part=key`) or the value, as it is stored, except for Connect's secrets and masked fields.
pub(super) async fn download(context: Context) -> Outcome {
    let _slot = slots::acquire(&context, Kind::Page).await?;
    let (source, record, _) = read(&context).await?;
    let (part, bytes) = if context.query("part") == "key" { ("key", &record.key) } else { ("value", &record.value) };
    // A copy, so that a slow download does not keep the whole batch.
    let bytes = bytes.as_ref().ok_or_else(|| Error::not_found(format!("The record's {part} is null.")))?.to_vec();
    let topic = url::segment(&source.topic);
    let partition = record.partition.partition;
    let disposition = format!("attachment; filename=\"{topic}-{partition}-{}-{part}.bin\"", record.offset);
    let headers = [(header::CONTENT_TYPE, "application/octet-stream"), (header::CONTENT_DISPOSITION, &disposition)];
    Ok((headers, bytes).into_response())
}

/// Sends the same key, value and headers again, with the current time.
pub(super) async fn resend(context: Context) -> Outcome {
    let _slot = slots::acquire(&context, Kind::Page).await?;
    let (source, record) = read_unmasked(&context).await?;
    let mut form = context.form();
    let topic = form.required("topic");
    let partition = form.number("partition");
    // By default a copy in the same topic keeps its partition. In another topic, the producer chooses.
    let partition = partition.or((topic == *source.topic).then_some(record.partition.partition));
    let headers =
        record.headers.iter().map(|header| Some((str::from_utf8(&header.key).ok()?, header.value.as_deref())));
    let headers = headers.collect::<Option<Vec<_>>>().unwrap_or_else(|| {
        form.fail("The name of a header is not UTF-8, so the record cannot be sent unchanged.");
        Vec::new()
    });
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    let copy = ProducerRecord { partition, key, value, headers: &headers, ..ProducerRecord::to(&topic) };
    let no_warnings = "";
    // `send` returns `None` without sending if the form already has an error, such as the one about a header's name.
    if let Some(redirect) = produce::send(&context, &mut form, copy, no_warnings).await? {
        return Ok(redirect);
    }

    // The record was not sent, and the form has the error. `read_unmasked` has shown that nothing in it is masked.
    let page = Page::new(&source, &record, false, form).await;
    context.rejected(&page.title(), &page)
}

/// The record for a copy, which must not have masks in place of its data.
pub(super) async fn read_unmasked(context: &Context) -> Result<(Source, ConsumerRecord), Error> {
    match read(context).await? {
        (_, record, _) if DeadLetter::of(&record).is_some_and(|letter| !letter.has_copy) => Err(Error::invalid(
            "This dead letter has no copy of its record. Redrive its group, or send the original record again.",
        )),
        (source, record, false) => Ok((source, record)),
        _ => Err(Error::invalid("This record has hidden secrets or masked fields, so it cannot be sent again.")),
    }
}

/// The record that the request's path names, and whether secrets or masked fields in it are hidden. The `Source` reads
/// and decodes the record's topic for this user.
async fn read(context: &Context) -> Result<(Source, ConsumerRecord, bool), Error> {
    let (Ok(partition), Ok(offset)) = (context.name("partition").parse::<i32>(), context.name("offset").parse::<i64>())
    else {
        return Err(Error::not_found("The partition and the offset in the address must be numbers."));
    };

    // A mask hides fields of a topic's records from a user. Those of a connector's dead letters depend on the
    // connectors' configurations, which this reads.
    super::mask_scope::learn(context).await;
    let mut form = context.form();
    // The `View` has the user's choices, such as the decoders. The page also shows aborted and uncommitted records.
    let source = Source::of(context, IsolationLevel::ReadUncommitted, View::read(context, &mut form))?;
    // A decoder that the node does not know only adds a notice to the page, and the record is decoded automatically.
    for error in DECODER_FIELDS.iter().filter_map(|field| form.error(field)) {
        context.missing(error);
    }

    // The extent has the topic's partition count, and the partition's log start and end offsets.
    let extent = source.extent(Scope { partition: Some(partition), ..Scope::default() }).await?;
    source::check_partition(Some(partition), extent.partition_count).map_err(Error::not_found)?;
    // A partition that exists has no range if its offsets could not be read.
    let Some(offsets) = extent.ranges.get(&partition) else {
        return Err(Error::unavailable(extent.failures.sentences().concat()));
    };

    let missing =
        |reason: &str| Error::not_found(format!("Partition {partition} has no record at offset {offset}: {reason}."));
    if offset < offsets.start {
        return Err(missing(&format!("its log starts at offset {}", offsets.start)));
    }
    if offset >= offsets.end {
        return Err(missing(&format!("the next record will get offset {}", offsets.end)));
    }

    let mut reader = source.reader();
    reader.add(partition, std::slice::from_ref(&(offset..offset + 1)));
    while let Some(event) = reader.next().await {
        match event {
            Event::Record(record) => return Ok((source, record, reader.has_masked)),
            Event::Failed(_, error) => return Err(error.into()),
            // The record's batch is corrupt or exceeds the reader's limits.
            Event::Skipped(sentence) => return Err(Error::invalid(sentence)),
            Event::Finished(_) | Event::Progress => {}
        }
    }
    Err(missing("the offset belongs to a transaction marker, or compaction has removed the record"))
}
