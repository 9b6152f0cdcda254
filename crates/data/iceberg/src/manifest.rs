//! Manifests, which list files, and manifest lists. Their layout is that of the specification's format version 2.

mod partitions;

use formats::avro::binary::{write_bytes, write_long};
use serde_json::{Value as Json, json};

pub(crate) use self::partitions::TypedSpec;
use crate::avro::{self, Value, write_array, write_optional};
use crate::{Error, Files, Partition, Result};

/// The id of the column `file_path` of position delete files.
pub(crate) const DELETED_PATH_ID: i32 = 2_147_483_546;

/// What a file holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Iceberg's")]
pub enum Content {
    #[default]
    Data,
    PositionDeletes,
    EqualityDeletes,
}

/// A data file or a delete file. The statistics are by field id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Iceberg's")]
pub struct DataFile {
    pub content: Content,
    pub path: String,
    pub format: String,
    pub partition: Partition,
    pub rows: i64,
    pub bytes: i64,
    pub column_sizes: Vec<(i32, i64)>,
    pub value_counts: Vec<(i32, i64)>,
    pub null_counts: Vec<(i32, i64)>,
    pub nan_counts: Vec<(i32, i64)>,
    pub lower_bounds: Vec<(i32, Vec<u8>)>,
    pub upper_bounds: Vec<(i32, Vec<u8>)>,
    pub split_offsets: Vec<i64>,
    pub equality_ids: Vec<i64>,
    pub sort_order_id: Option<i64>,
    /// The data file to which all deletes of this file refer.
    pub referenced_file: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Existing,
    Added,
    Deleted,
}

/// A file in a manifest, with the values that it inherits from the manifest list.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) status: Status,
    pub(crate) snapshot_id: i64,
    pub(crate) sequence_number: i64,
    pub(crate) file_sequence_number: i64,
    pub(crate) file: DataFile,
}

/// An entry of a manifest list.
#[derive(Clone, Debug)]
pub(crate) struct Manifest {
    pub(crate) path: String,
    bytes: i64,
    pub(crate) spec_id: i32,
    pub(crate) has_deletes: bool,
    sequence_number: i64,
    min_sequence_number: i64,
    snapshot_id: i64,
    /// Those of the added, the existing and the deleted files.
    file_counts: [i64; 3],
    row_counts: [i64; 3],
    partitions: Vec<PartitionSummary>,
}

/// What the files of a manifest have in one partition field. The bounds are the lower and the upper one.
#[derive(Clone, Debug)]
struct PartitionSummary {
    has_null: bool,
    has_nan: Option<bool>,
    bounds: [Option<Vec<u8>>; 2],
}

/// The statuses in the order of `file_counts` and `row_counts`, each with the start of its fields' names.
const COUNTED: [(Status, &str); 3] =
    [(Status::Added, "added"), (Status::Existing, "existing"), (Status::Deleted, "deleted")];

/// What a new manifest records about its table and its snapshot.
pub(crate) struct Origin<'a> {
    pub(crate) schema: &'a Json,
    pub(crate) snapshot_id: i64,
    pub(crate) parent_id: Option<i64>,
    pub(crate) sequence_number: i64,
}

impl Manifest {
    /// The number of files that belong to the snapshot.
    pub(crate) fn live_files(&self) -> i64 {
        self.file_counts[0].saturating_add(self.file_counts[1])
    }

    /// The number of their rows.
    pub(crate) fn live_rows(&self) -> i64 {
        self.row_counts[0].saturating_add(self.row_counts[1])
    }

    /// Reads the manifest. An entry without a snapshot id or a sequence number inherits that of the manifest.
    pub(crate) async fn entries(&self, files: &Files) -> Result<Vec<Entry>> {
        avro::read(&self.path, &files.get(&self.path).await?, |row| {
            let inherited = |name| row.get(name).long().unwrap_or(self.sequence_number);
            // The position of a status is its number in the file.
            let statuses = [Status::Existing, Status::Added, Status::Deleted];
            Some(Entry {
                status: *statuses.get(usize::try_from(row.get("status").long()?).ok()?)?,
                snapshot_id: row.get("snapshot_id").long().unwrap_or(self.snapshot_id),
                sequence_number: inherited("sequence_number"),
                file_sequence_number: inherited("file_sequence_number"),
                file: read_file(row.get("data_file"), self.spec_id)?,
            })
        })
    }

    /// Stores a new manifest as an Avro file, and returns its entry for the manifest list of the snapshot in `origin`.
    /// The entries must be all data files or all delete files, and have one partition spec. `typed` is that spec with
    /// the type of each field's values.
    pub(crate) async fn write(
        files: &Files,
        origin: &Origin<'_>,
        typed: &TypedSpec<'_>,
        entries: &[Entry],
    ) -> Result<Manifest> {
        let has_deletes = entries.iter().any(|entry| entry.file.content != Content::Data);
        // The rows are encoded by hand, in the field order of `entry_schema`. A status is written as its discriminant,
        // which is its number in the specification.
        let mut rows = Vec::new();
        for entry in entries {
            write_long(&mut rows, entry.status as i64);
            write_optional(&mut rows, Some(entry.snapshot_id), write_long);
            write_optional(&mut rows, Some(entry.sequence_number), write_long);
            write_optional(&mut rows, Some(entry.file_sequence_number), write_long);
            write_file(&mut rows, &entry.file, typed)?;
        }

        // The specification requires these keys in the metadata of the Avro file.
        let header = [
            ("schema", origin.schema.to_string()),
            ("schema-id", origin.schema["schema-id"].to_string()),
            ("partition-spec", json!(typed.spec.fields).to_string()),
            ("partition-spec-id", typed.spec.spec_id.to_string()),
            ("format-version", "2".to_owned()),
            ("content", if has_deletes { "deletes" } else { "data" }.to_owned()),
        ];
        let schema = entry_schema(typed).to_string();
        // The random bytes are Avro's sync marker.
        let content = avro::write(&schema, &header, entries.len(), rows, files.random.next_16())?;

        let with = |status| entries.iter().filter(move |entry| entry.status == status);
        let live = entries.iter().filter(|entry| entry.status != Status::Deleted);
        let manifest = Manifest {
            path: files.new_path("manifests", "avro"),
            bytes: content.len() as i64,
            spec_id: typed.spec.spec_id,
            has_deletes,
            sequence_number: origin.sequence_number,
            // An entry that is carried over from an older manifest keeps its lower sequence number.
            min_sequence_number: live.map(|entry| entry.sequence_number).min().unwrap_or(origin.sequence_number),
            snapshot_id: origin.snapshot_id,
            file_counts: COUNTED.map(|(status, _)| with(status).count() as i64),
            row_counts: COUNTED.map(|(status, _)| with(status).map(|entry| entry.file.rows).sum()),
            // The bounds of each partition field let a reader skip the whole manifest.
            partitions: typed.summarize(entries),
        };
        files.put(&manifest.path, content).await?;
        Ok(manifest)
    }
}

/// Converts the record `data_file` of a manifest entry. `None` if a required field is missing or invalid.
fn read_file(row: &Value<'_>, spec_id: i32) -> Option<DataFile> {
    // The statistics are maps by field id, which Avro has as arrays of records with a key and a value.
    let id = |pair: &Value<'_>| i32::try_from(pair.get("key").long()?).ok();
    let counts =
        |name| row.get(name).items().iter().filter_map(|item| Some((id(item)?, item.get("value").long()?))).collect();
    let bounds = |name| {
        row.get(name).items().iter().filter_map(|item| Some((id(item)?, item.get("value").bytes()?.into()))).collect()
    };
    let longs = |name| row.get(name).items().iter().filter_map(Value::long).collect();
    // The position of a content is its number in the file. Without the field, it is a data file.
    let contents = [Content::Data, Content::PositionDeletes, Content::EqualityDeletes];
    let mut file = DataFile {
        content: *contents.get(usize::try_from(row.get("content").long().unwrap_or(0)).ok()?)?,
        path: row.get("file_path").text()?,
        format: row.get("file_format").text()?,
        partition: partitions::read(row.get("partition"), spec_id)?,
        rows: row.get("record_count").long().filter(|rows| *rows >= 0)?,
        bytes: row.get("file_size_in_bytes").long().filter(|bytes| *bytes >= 0)?,
        column_sizes: counts("column_sizes"),
        value_counts: counts("value_counts"),
        null_counts: counts("null_value_counts"),
        nan_counts: counts("nan_value_counts"),
        lower_bounds: bounds("lower_bounds"),
        upper_bounds: bounds("upper_bounds"),
        split_offsets: longs("split_offsets"),
        equality_ids: longs("equality_ids"),
        sort_order_id: row.get("sort_order_id").long(),
        referenced_file: row.get("referenced_data_file").text(),
    };
    // For a position delete file, most writers name the only data file just by equal bounds of the column `file_path`.
    let lower = file.lower_bounds.iter().find(|bound| bound.0 == DELETED_PATH_ID && file.upper_bounds.contains(bound));
    file.referenced_file = file.referenced_file.or(lower.and_then(|(_, path)| String::from_utf8(path.clone()).ok()));
    Some(file)
}

/// Appends the record `data_file`. Avro has no names in its rows, so the order must be that of `entry_schema`.
fn write_file(out: &mut Vec<u8>, file: &DataFile, typed: &TypedSpec<'_>) -> Result<()> {
    write_long(out, file.content as i64);
    write_bytes(out, file.path.as_bytes());
    write_bytes(out, file.format.as_bytes());
    typed.write(out, &file.partition)?;
    write_long(out, file.rows);
    write_long(out, file.bytes);

    for counts in [&file.column_sizes, &file.value_counts, &file.null_counts, &file.nan_counts] {
        write_array(out, counts, |out, (id, count)| {
            write_long(out, (*id).into());
            write_long(out, *count);
        });
    }
    for bounds in [&file.lower_bounds, &file.upper_bounds] {
        write_array(out, bounds, |out, (id, bound)| {
            write_long(out, (*id).into());
            write_bytes(out, bound);
        });
    }

    // No key metadata: 0 selects the null branch of its union.
    out.push(0);
    write_array(out, &file.split_offsets, |out, offset| write_long(out, *offset));
    write_array(out, &file.equality_ids, |out, id| write_long(out, *id));
    write_optional(out, file.sort_order_id, write_long);
    write_optional(out, file.referenced_file.as_deref().map(str::as_bytes), write_bytes);
    Ok(())
}

/// Reads the manifest list at this URL.
pub(crate) async fn read_list(files: &Files, path: &str) -> Result<Vec<Manifest>> {
    let summary = |row: &Value<'_>| PartitionSummary {
        // A boolean is decoded as 0 or 1. Without the flag, the partition may have nulls.
        has_null: row.get("contains_null").long() != Some(0),
        has_nan: row.get("contains_nan").long().map(|flag| flag != 0),
        bounds: ["lower_bound", "upper_bound"].map(|name| row.get(name).bytes().map(Vec::from)),
    };
    let manifests = avro::read(path, &files.get(path).await?, |row| {
        // Java used other names until its release 1.4.
        let files = |name| row.any(&[&format!("{name}_files_count"), &format!("{name}_data_files_count")]).long();
        let [added, existing, deleted] = COUNTED.map(|(_, name)| files(name));
        Some(Manifest {
            path: row.get("manifest_path").text()?,
            bytes: row.get("manifest_length").long()?,
            spec_id: row.get("partition_spec_id").long()?.try_into().ok()?,
            has_deletes: row.get("content").long()? == 1,
            sequence_number: row.get("sequence_number").long()?,
            min_sequence_number: row.get("min_sequence_number").long()?,
            snapshot_id: row.get("added_snapshot_id").long()?,
            file_counts: [added?, existing?, deleted?],
            row_counts: COUNTED.map(|(_, name)| row.get(&format!("{name}_rows_count")).long().unwrap_or(0)),
            partitions: row.get("partitions").items().iter().map(summary).collect(),
        })
    })?;
    match manifests.iter().any(|manifest| manifest.file_counts.iter().any(|count| *count < 0)) {
        true => Err(Error::Invalid(format!("{path} is corrupt: it has a negative count"))),
        false => Ok(manifests),
    }
}

/// Stores a manifest list, and returns its URL.
pub(crate) async fn write_list(files: &Files, origin: &Origin<'_>, manifests: &[Manifest]) -> Result<String> {
    let mut rows = Vec::new();
    for manifest in manifests {
        write_bytes(&mut rows, manifest.path.as_bytes());
        let numbers = [
            manifest.bytes,
            manifest.spec_id.into(),
            manifest.has_deletes.into(),
            manifest.sequence_number,
            manifest.min_sequence_number,
            manifest.snapshot_id,
        ];
        for number in numbers.into_iter().chain(manifest.file_counts).chain(manifest.row_counts) {
            write_long(&mut rows, number);
        }
        // Java needs an empty array for an unpartitioned table, whereas `write_array` would write null.
        match manifest.partitions.is_empty() {
            // The 2 is the union's branch 1 in zigzag encoding, and the 0 ends the array.
            true => rows.extend([2, 0]),
            false => write_array(&mut rows, &manifest.partitions, |out, summary| {
                out.push(summary.has_null.into());
                write_optional(out, summary.has_nan, |out, flag| out.push(flag.into()));
                for bound in summary.bounds.iter() {
                    write_optional(out, bound.as_deref(), write_bytes);
                }
            }),
        }
    }
    let header = [
        ("snapshot-id", origin.snapshot_id.to_string()),
        ("parent-snapshot-id", json!(origin.parent_id).to_string()),
        ("sequence-number", origin.sequence_number.to_string()),
        ("format-version", "2".to_owned()),
    ];
    let content = avro::write(&list_schema().to_string(), &header, manifests.len(), rows, files.random.next_16())?;
    let path = files.new_path("manifests", "list.avro");
    files.put(&path, content).await?;
    Ok(path)
}

/// A field of an Avro record, with its Iceberg field id.
fn required(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "type": kind.into(), "field-id": id})
}

fn optional(id: i32, name: &str, kind: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", kind.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: Vec<Json>) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

fn array(element_id: i32, items: impl Into<Json>) -> Json {
    json!({"type": "array", "items": items.into(), "element-id": element_id})
}

/// The Avro schema of a manifest. The ids are those that the specification assigns.
fn entry_schema(typed: &TypedSpec<'_>) -> Json {
    // Avro's own maps need string keys, so a map by field id is an array of records. The value's id follows the key's.
    let map = |id, name, key_id: i32, kind: &str| {
        let fields = vec![required(key_id, "key", "int"), required(key_id + 1, "value", kind)];
        let items = record(&format!("k{key_id}_v{}", key_id + 1), fields);
        optional(id, name, json!({"type": "array", "items": items, "logicalType": "map"}))
    };
    let file = vec![
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", typed.avro_fields())),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        map(108, "column_sizes", 117, "long"),
        map(109, "value_counts", 119, "long"),
        map(110, "null_value_counts", 121, "long"),
        map(137, "nan_value_counts", 138, "long"),
        map(125, "lower_bounds", 126, "bytes"),
        map(128, "upper_bounds", 129, "bytes"),
        optional(131, "key_metadata", "bytes"),
        optional(132, "split_offsets", array(133, "long")),
        optional(135, "equality_ids", array(136, "int")),
        optional(140, "sort_order_id", "int"),
        optional(143, "referenced_data_file", "string"),
    ];
    let entry = vec![
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", file)),
    ];
    record("manifest_entry", entry)
}

/// The Avro schema of a manifest list. The ids are those that the specification assigns.
fn list_schema() -> Json {
    let summary = vec![
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let manifest = vec![
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", array(508, record("r508", summary))),
    ];
    record("manifest_file", manifest)
}
