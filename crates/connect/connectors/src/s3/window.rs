//! The records of one Kafka partition that are uploaded together.
//!
//! An output is a part of the records that gets objects of its own: the values, the keys or the headers. A row is one
//! record's encoded data for an output. A layout is the schema of an object. A directory is the prefix of object names
//! that the partitioner chooses for a record.
//!
//! A plan describes a window's upload, and is committed before it. A task that starts at a committed plan *replays* it:
//! it builds the same objects again, and uploads those that are missing.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use connect_api::{Data, Field, Record, Result, Schema, Struct, TopicPartition, Type, Value};

use super::config::{Content, Settings};
use super::format::{Buffer, Format, Layout};
use super::plan::{self, Plan};
use super::store::Object;

/// A record in the form that a window stores.
pub(super) struct Entry<'a> {
    pub offset: i64,
    pub time_ms: i64,
    pub directory: &'a str,
    /// The data for each of the settings' outputs.
    pub parts: Vec<Cow<'a, Data>>,
}

impl<'a> Entry<'a> {
    pub(super) fn parts_of(record: &'a Record, settings: &Settings) -> Vec<Cow<'a, Data>> {
        let part = |(content, _): &(Content, Format)| match content {
            Content::Values => Cow::Borrowed(&record.value),
            Content::Keys => Cow::Borrowed(&record.key),
            Content::Headers => Cow::Owned(headers(record)),
        };
        settings.outputs.iter().map(part).collect()
    }
}

/// The headers as an array of structs with a key and a value as text.
fn headers(record: &Record) -> Data {
    static SCHEMAS: LazyLock<(Schema, Schema)> = LazyLock::new(|| {
        let text = Schema::of(Type::String);
        let header =
            Schema::structure([Field::new("key", text.clone()), Field::new("value", text.with_optional(true))]);
        (Schema::of(Type::Array(header.clone())), header)
    });
    let (list, header) = &*SCHEMAS;
    let items = record.headers.iter().map(|item| {
        let value = (!item.data.value.is_null()).then(|| item.data.value.to_string());
        Struct::new(header.clone(), vec![item.key.clone().into(), value.into()]).into()
    });
    Data::new(list.clone(), Value::Array(items.collect()))
}

/// Consecutive records of one directory. It gives one object for each output.
struct File {
    directory: String,
    /// The offset in the objects' names.
    first_offset: i64,
    last_offset: i64,
    records: usize,
    buffers: Vec<Buffer>,
}

impl File {
    fn memory(&self) -> usize {
        // The directory is stored twice: here, and as a key of `Window::current`.
        size_of::<File>() + 2 * self.directory.len() + self.buffers.iter().map(Buffer::memory).sum::<usize>()
    }
}

/// Reused between records.
#[derive(Default)]
pub(super) struct Encoder {
    /// The last row of each output.
    rows: [Vec<u8>; 3],
    /// The last layout of each output.
    layouts: [Option<Arc<Layout>>; 3],
}

impl Encoder {
    /// The layout for the data's schema, or `None` without a schema. The last one is reused if its schema is equal.
    fn layout(&mut self, output: usize, data: &Data) -> Option<Arc<Layout>> {
        let schema = data.schema.as_ref()?;
        let known = self.layouts[output].take().filter(|layout| layout.schema == *schema);
        Some(self.layouts[output].insert(known.unwrap_or_else(|| Layout::new(schema))).clone())
    }
}

#[derive(Default)]
pub(super) struct Window {
    files: Vec<File>,
    /// The last file of each directory.
    current: HashMap<String, usize>,
    /// The wall-clock time of the first record.
    pub clock_ms: i64,
    /// The time of the first record, by the timestamp extractor.
    pub first_time_ms: i64,
    pub records: usize,
    pub memory: usize,
    /// The length of the largest object's rows.
    pub largest_file: usize,
}

impl Window {
    pub(super) fn first_offset(&self) -> Option<i64> {
        self.files.first().map(|file| file.first_offset)
    }

    pub(super) fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Whether the entry's directory has a file with another schema.
    pub(super) fn changes_schema(&self, entry: &Entry<'_>, settings: &Settings) -> bool {
        self.current.get(entry.directory).is_some_and(|index| !self.accepts(*index, entry, settings))
    }

    /// Whether the file at `index` can take the schemas of all the entry's parts. `compatibility` can also admit older
    /// or newer versions of the file's schema.
    fn accepts(&self, index: usize, entry: &Entry<'_>, settings: &Settings) -> bool {
        let mut pairs = self.files[index].buffers.iter().zip(&entry.parts);
        pairs.all(|(buffer, data)| buffer.accepts(data, settings.compatibility))
    }

    /// Adds a record, or changes nothing if the record is invalid. `plan` is `None` unless this is a replay.
    pub(super) fn add(
        &mut self,
        entry: &Entry<'_>,
        settings: &Settings,
        encoder: &mut Encoder,
        plan: Option<&Plan>,
    ) -> Result<()> {
        // The record joins the last file of its directory if the schemas fit. Otherwise it needs the buffers of a new
        // file.
        let last_file = self.current.get(entry.directory).copied();
        let open = last_file.filter(|index| self.accepts(*index, entry, settings));
        let fresh: Vec<Buffer> = match open {
            Some(_) => Vec::new(),
            None => entry.parts.iter().enumerate().map(|(at, data)| Buffer::new(encoder.layout(at, data))).collect(),
        };
        let buffers = open.map_or(&fresh, |index| &self.files[index].buffers);

        // A tombstone adds no row to the values' object.
        let outputs = || {
            let all = settings.outputs.iter().zip(&entry.parts).enumerate();
            all.filter(|(_, ((content, _), data))| *content != Content::Values || !data.value.is_null())
        };
        // All rows are encoded before the window changes, so that an invalid record leaves no trace.
        for (at, ((_, format), data)) in outputs() {
            encoder.rows[at].clear();
            format.encode(buffers[at].layout.as_deref(), data, &mut encoder.rows[at])?;
        }

        // Only a directory's first file takes its name from the plan. A further one could get the same name from it.
        let plan = plan.filter(|_| last_file.is_none());
        let index = open.unwrap_or_else(|| self.start_file(entry, fresh, plan));
        let file = &mut self.files[index];
        // The file's share of the total is subtracted here, and added again once the file has grown.
        self.memory -= file.memory();
        for (at, ((_, format), data)) in outputs() {
            file.buffers[at].push(format, &data.value, &encoder.rows[at]);
            self.largest_file = self.largest_file.max(file.buffers[at].length);
        }
        self.memory += file.memory();

        file.last_offset = entry.offset;
        file.records += 1;
        self.records += 1;
        Ok(())
    }

    /// Starts a new file for the entry's directory, and returns its index.
    fn start_file(&mut self, entry: &Entry<'_>, buffers: Vec<Buffer>, plan: Option<&Plan>) -> usize {
        if self.files.is_empty() {
            self.first_time_ms = entry.time_ms;
        }
        // In a replay, the file keeps its planned name even if compaction has removed its first record.
        let first_offset = plan.map_or(entry.offset, |plan| plan.name_offset(entry.directory, entry.offset));
        let directory = entry.directory.to_owned();
        self.current.insert(directory.clone(), self.files.len());
        let file = File { directory, first_offset, last_offset: entry.offset, records: 0, buffers };
        self.memory += file.memory();
        self.files.push(file);
        self.files.len() - 1
    }

    /// The plan that uploads the window as it is now, unless it is empty.
    pub(super) fn plan(&self) -> Option<Plan> {
        Some(Plan {
            start: self.first_offset()?,
            end: self.files.iter().map(|file| file.last_offset).max()? + 1,
            clock_ms: self.clock_ms,
            files: self.files.iter().map(|file| (plan::hash(&file.directory), file.first_offset)).collect(),
        })
    }

    /// Names the objects, and returns the function that builds them. That takes CPU time.
    ///
    /// Names have the original topic, because a transform may route equal offsets of two topics to one directory.
    pub(super) fn finish(
        self,
        partition: &TopicPartition,
        settings: &Settings,
    ) -> impl FnOnce() -> Result<Vec<Object>> + use<> {
        let delimiter = &settings.file_delimiter;
        let digits = settings.offset_digits;
        let stem = format!("{}{delimiter}{}{delimiter}", partition.topic, partition.partition);
        let outputs = settings.outputs.clone();
        move || {
            let mut objects = Vec::new();
            for File { directory, first_offset, last_offset, records, buffers } in self.files {
                // A buffer without rows, such as that for the values of tombstones, gives no object.
                for (buffer, (content, format)) in buffers.into_iter().zip(&outputs).filter(|(held, _)| held.length > 0)
                {
                    let infix = match content {
                        Content::Values => "",
                        Content::Keys => ".keys",
                        Content::Headers => ".headers",
                    };
                    let name = format!("{directory}{stem}{first_offset:0digits$}{infix}{}", format.extension());
                    let content = buffer.finish(format, &name)?;
                    objects.push(Object { name, content, first_offset, last_offset, records });
                }
            }
            Ok(objects)
        }
    }
}
