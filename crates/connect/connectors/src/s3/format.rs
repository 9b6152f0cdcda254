//! The formats of objects, and the buffer of one object's rows.
//!
//! Rows are encoded when they arrive, so that they take little memory and a bad record is found at once. Avro and
//! Parquet rows without a schema are buffered as JSON, because their shape is known only when the file ends.
//! A `Shape` is the type of a file's rows in the terms of Avro and Parquet.

use std::io::Write;
use std::sync::{Arc, OnceLock};

use connect_api::{Bytes, Config, ConfigError, Data, Error, Result, Schema, Value, json};
use flate2::write::GzEncoder;
use formats::avro::AvroSchema;
use formats::avro::container::Compression as Codec;
use parquet::basic::Compression;

use super::config::{Compatibility, name_part};
use super::infer::Inference;
use super::shape::Shape;
use super::{avro, parquet as parquet_writer};

/// A block ends at this many bytes.
const BLOCK_BYTES: usize = 64 << 10;

#[derive(Clone)]
pub(super) enum Format {
    Json { gzip: Option<flate2::Compression>, numeric_decimals: bool },
    Bytes { gzip: Option<flate2::Compression>, extension: String, separator: Vec<u8> },
    Avro(Codec),
    Parquet(Compression),
}

impl Format {
    /// Reads the format that `key` names, which is that of the values, the keys or the headers, with its options.
    pub(super) fn new(config: &Config, key: &str) -> Result<Format, ConfigError> {
        // The level -1 fails the conversion to an unsigned number, and so selects gzip's default.
        let level = config.integer("s3.compression.level").and_then(|level| level.try_into().ok());
        let level = level.map(flate2::Compression::new).unwrap_or_default();
        let gzip = (config.text("s3.compression.type") == "gzip").then_some(level);
        Ok(match config.text(key).trim_start_matches("io.confluent.connect.s3.format.") {
            "json.JsonFormat" | "JsonFormat" | "json" => {
                Format::Json { gzip, numeric_decimals: config.text("json.decimal.format") == "NUMERIC" }
            }
            "bytearray.ByteArrayFormat" | "ByteArrayFormat" | "bytearray" => Format::Bytes {
                gzip,
                extension: name_part(config, "format.bytearray.extension")?,
                separator: separator(config)?,
            },
            "avro.AvroFormat" | "AvroFormat" | "avro" => Format::Avro(match config.text("avro.codec") {
                "deflate" => Codec::Deflate,
                "snappy" => Codec::Snappy,
                _ => Codec::Null,
            }),
            "parquet.ParquetFormat" | "ParquetFormat" | "parquet" => {
                Format::Parquet(match config.text("parquet.codec") {
                    "snappy" => Compression::SNAPPY,
                    "gzip" => Compression::GZIP(Default::default()),
                    "zstd" => Compression::ZSTD(Default::default()),
                    _ => Compression::UNCOMPRESSED,
                })
            }
            other => {
                let message = format!("`{other}` is not supported; use json, avro, parquet or bytearray");
                return Err(ConfigError::new(key, message));
            }
        })
    }

    pub(super) fn extension(&self) -> String {
        let suffix = |gzip: &Option<_>| if gzip.is_some() { ".gz" } else { "" };
        match self {
            Format::Json { gzip, .. } => format!(".json{}", suffix(gzip)),
            Format::Bytes { gzip, extension, .. } => format!("{extension}{}", suffix(gzip)),
            Format::Avro(_) => ".avro".to_owned(),
            Format::Parquet(Compression::SNAPPY) => ".snappy.parquet".to_owned(),
            Format::Parquet(Compression::GZIP(_)) => ".gz.parquet".to_owned(),
            Format::Parquet(Compression::ZSTD(_)) => ".zstd.parquet".to_owned(),
            Format::Parquet(_) => ".parquet".to_owned(),
        }
    }

    /// Whether its files have a schema, which all their rows must fit.
    pub(super) fn is_typed(&self) -> bool {
        matches!(self, Format::Avro(_) | Format::Parquet(_))
    }

    /// Writes the row of `data` in a file with this layout into the empty buffer `out`.
    /// `layout` is `None` for data without a schema.
    pub(super) fn encode(&self, layout: Option<&Layout>, data: &Data, out: &mut Vec<u8>) -> Result<()> {
        match (self, layout) {
            (Format::Bytes { separator, .. }, _) => {
                out.extend_from_slice(match &data.value {
                    Value::Bytes(bytes) => bytes,
                    Value::String(text) => text.as_bytes(),
                    Value::Null => &[],
                    _ => {
                        return Err(Error::data("ByteArrayFormat needs the ByteArrayConverter or the StringConverter"));
                    }
                });
                out.extend_from_slice(separator);
            }
            (Format::Json { numeric_decimals, .. }, _) => {
                write_json(data.schema.as_ref(), &data.value, *numeric_decimals, out)?;
                out.push(b'\n');
            }
            // Only a key can be null here: the value of a tombstone is never encoded, and the headers are a list.
            _ if data.value.is_null() => return Err(Error::data("Avro and Parquet files cannot contain a null key")),
            // Parquet rows are buffered in Avro's encoding too, and converted when the file ends.
            (_, Some(layout)) => {
                let schema = layout.avro.get_or_init(|| avro::schema(&layout.shape)).as_ref().map_err(Error::clone)?;
                // `own` is the data's schema if that is the file's, so that the value can usually be written as it is.
                // Data with another version of the schema gets `None`, and is first converted to the file's shape.
                let own = data.schema.as_ref().filter(|own| **own == layout.schema);
                avro::encode(&layout.shape, schema, own, &data.value, out)?;
            }
            // The row stays a line of JSON until the file ends and its shape has been inferred.
            (_, None) => {
                let numeric_decimals = true;
                write_json(None, &data.value, numeric_decimals, out)?;
                out.push(b'\n');
            }
        }
        Ok(())
    }
}

/// The separator, which may have the escapes of a JSON string.
fn separator(config: &Config) -> Result<Vec<u8>, ConfigError> {
    let key = "format.bytearray.separator";
    // The JSON parser expands the escapes. Quotes and control characters must be escaped to form a valid JSON string.
    let text = config.get(key).unwrap_or("\\n").replace('"', "\\\"");
    let escape = |letter: char| if letter < ' ' { format!("\\u{:04x}", u32::from(letter)) } else { letter.into() };
    let text: String = text.chars().map(escape).collect();
    let parsed = serde_json::from_str::<String>(&format!("\"{text}\""));
    parsed.map(String::into_bytes).map_err(|_| ConfigError::new(key, "use only the escapes of JSON, such as \\n"))
}

/// Appends a value as JSON. With `numeric`, a decimal is a number instead of base64.
pub(super) fn write_json(schema: Option<&Schema>, value: &Value, numeric: bool, out: &mut Vec<u8>) -> Result<()> {
    let options = json::Options { numeric_decimals: numeric, replace_null_with_default: false };
    json::write_payload(out, schema, value, options)
}

/// The schema of a file.
pub(super) struct Layout {
    pub schema: Schema,
    /// The schema's shape, except that a whole row is never optional.
    shape: Shape,
    /// The Avro schema of `shape`, which is built for the first row.
    avro: OnceLock<Result<Arc<AvroSchema>>>,
}

impl Layout {
    pub(super) fn new(schema: &Schema) -> Arc<Layout> {
        Arc::new(Layout { schema: schema.clone(), shape: Shape::of(schema).into_root(), avro: OnceLock::new() })
    }
}

/// A run of encoded rows. No row spans two blocks.
#[derive(Default)]
pub(super) struct Block {
    pub rows: usize,
    pub bytes: Vec<u8>,
}

/// The rows of one object.
pub(super) struct Buffer {
    pub layout: Option<Arc<Layout>>,
    /// Derives a shape from the values, for Avro or Parquet rows without a schema.
    inference: Inference,
    blocks: Vec<Block>,
    /// The length of all rows.
    pub length: usize,
}

impl Buffer {
    pub(super) fn new(layout: Option<Arc<Layout>>) -> Buffer {
        Buffer { layout, inference: Inference::default(), blocks: Vec::new(), length: 0 }
    }

    /// Whether `data` belongs in this object, as far as its schema decides.
    /// `Older` and `Newer` also accept the older or the newer versions of the object's schema.
    pub(super) fn accepts(&self, data: &Data, compatibility: Compatibility) -> bool {
        match (self.layout.as_ref().map(|layout| &layout.schema), &data.schema) {
            // The value of a tombstone adds no row, so it fits any object.
            _ if data.value.is_null() => true,
            (None, None) => true,
            (Some(own), Some(other)) if own == other => true,
            (Some(own), Some(other)) if own.name == other.name => match (compatibility, own.version, other.version) {
                (Compatibility::Older, Some(own), Some(other)) => other < own,
                (Compatibility::Newer, Some(own), Some(other)) => other > own,
                _ => false,
            },
            _ => false,
        }
    }

    /// Adds the `row` that [`Format::encode`] has made of `value`.
    pub(super) fn push(&mut self, format: &Format, value: &Value, row: &[u8]) {
        if self.layout.is_none() && format.is_typed() {
            self.inference.add(value);
        }
        self.length += row.len();
        push_row(&mut self.blocks, row);
    }

    /// An estimate of its memory.
    pub(super) fn memory(&self) -> usize {
        let spare = self.blocks.last().map_or(0, |block| block.bytes.capacity() - block.bytes.len());
        size_of::<Buffer>() + self.length + spare + self.inference.bytes()
    }

    /// The content of the object with this name.
    pub(super) fn finish(self, format: &Format, name: &str) -> Result<Vec<Bytes>> {
        match format {
            Format::Json { gzip: None, .. } | Format::Bytes { gzip: None, .. } => {
                Ok(self.blocks.into_iter().map(|block| block.bytes.into()).collect())
            }
            Format::Json { gzip: Some(level), .. } | Format::Bytes { gzip: Some(level), .. } => {
                let mut encoder = GzEncoder::new(Vec::new(), *level);
                let written = self.blocks.into_iter().try_for_each(|block| encoder.write_all(&block.bytes));
                Ok(vec![written.and_then(|()| encoder.finish()).map_err(Error::failed)?.into()])
            }
            Format::Avro(codec) => {
                let (shape, blocks) = self.into_avro_rows()?;
                avro::container(&shape, blocks, *codec, name)
            }
            Format::Parquet(compression) => {
                let (shape, blocks) = self.into_avro_rows()?;
                Ok(vec![parquet_writer::file(&shape, blocks, *compression).map_err(Error::failed)?.into()])
            }
        }
    }

    /// The shape of the rows, and the rows in Avro's encoding. Rows that were buffered as JSON are converted to the
    /// shape that has been inferred from all of them.
    fn into_avro_rows(self) -> Result<(Shape, Vec<Block>)> {
        if let Some(layout) = self.layout {
            return Ok((layout.shape.clone(), self.blocks));
        }

        let shape = self.inference.finish();
        let mut blocks = Vec::new();
        let mut row = Vec::new();
        let schema = avro::schema(&shape)?;
        for block in self.blocks {
            let lines = Bytes::from(block.bytes);
            for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                row.clear();
                // A row that was parsed from JSON has no schema of its own, hence `None`.
                avro::encode(&shape, &schema, None, &json::parse(&lines.slice_ref(line))?, &mut row)?;
                push_row(&mut blocks, &row);
            }
        }
        Ok((shape, blocks))
    }
}

/// Appends a row to the last block, or starts a new block if the row does not fit.
fn push_row(blocks: &mut Vec<Block>, row: &[u8]) {
    match blocks.last_mut() {
        Some(block) if block.bytes.len() + row.len() <= BLOCK_BYTES => {
            block.rows += 1;
            block.bytes.extend_from_slice(row);
        }
        full => {
            if let Some(block) = full {
                // The finished block gives up its spare capacity, because `Buffer::memory` counts only that of the last
                // block.
                block.bytes.shrink_to_fit();
            }
            blocks.push(Block { rows: 1, bytes: row.to_vec() });
        }
    }
}
