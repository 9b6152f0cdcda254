//! The column `_kafka`, which has each record's position, key and headers, and its error with its raw value.

use std::borrow::Cow;

use iceberg::{Column, Field, Kind, Schema};
use vltava_client::ConsumerRecord;

use super::{ENTRY_BYTES, Rows, TIMESTAMPS};

/// The struct with what Kafka knows about a record.
pub(crate) const KAFKA: &str = "_kafka";

/// The columns of `_kafka`, in their order.
#[derive(Clone, Copy)]
pub(crate) enum KafkaColumn {
    Partition,
    Offset,
    Timestamp,
    Key,
    HeaderKey,
    HeaderValue,
    Value,
    Error,
}

/// The column `_kafka`, without ids.
pub(crate) fn kafka_struct() -> Field {
    let header =
        Field::nested("", Kind::Struct, vec![Field::new("key", Kind::String), Field::new("value", Kind::Binary)]);
    let fields = vec![
        Field::new("partition", Kind::Int),
        Field::new("offset", Kind::Long),
        Field::new("timestamp", Kind::TimestampTz),
        Field::new("key", Kind::Binary),
        Field::nested("headers", Kind::List, vec![header]),
        Field::new("value", Kind::Binary),
        Field::new("error", Kind::String),
    ];
    Field::nested(KAFKA, Kind::Struct, fields)
}

/// The schema of a new table.
pub(crate) fn initial_schema() -> Schema {
    let mut kafka = kafka_struct();
    kafka.assign_ids(&mut 0);
    Schema::new(vec![kafka])
}

/// A leaf of `_kafka` in a schema that [`check_schema`] accepts.
pub(crate) fn kafka_field(schema: &Schema, column: KafkaColumn) -> &Field {
    schema.root().child(KAFKA).expect("the schema was checked").leaves()[column as usize]
}

/// Another engine may have changed the schema so that records cannot be written to it.
pub(crate) fn check_schema(schema: &Schema) -> Result<(), String> {
    let kafka = |schema: &Schema| schema.root().child(KAFKA).map(Field::type_name);
    if kafka(schema) != kafka(&initial_schema()) {
        return Err(format!("the table's column {KAFKA} is missing or has been changed"));
    }
    Ok(())
}

pub(super) fn kafka_position(schema: &Schema) -> usize {
    schema.root().children.iter().position(|field| field.name == KAFKA).expect("the schema was checked")
}

/// A record's timestamp in microseconds, if it has one that a column can hold.
pub(crate) fn timestamp_of(record: &ConsumerRecord) -> Option<i64> {
    record.timestamp_ms.checked_mul(1000).filter(|micros| *micros >= 0 && TIMESTAMPS.contains(micros))
}

impl Rows {
    /// Completes a row with the columns of `_kafka`. Returns false if the row has an error. The raw value is stored
    /// with an error, or with `keeps_raw`.
    pub(super) fn append_kafka(&mut self, record: &ConsumerRecord, mut error: Option<String>, keeps_raw: bool) -> bool {
        // Appends bytes at this definition level, or a null one level below. Returns their length.
        fn bytes(column: &mut Column, bytes: Option<&[u8]>, definition: i16, repetition: i16) -> usize {
            column.push_levels(definition - i16::from(bytes.is_none()), repetition);
            if let Some(bytes) = bytes {
                column.push_bytes(bytes);
            }
            bytes.map_or(0, <[u8]>::len)
        }

        let kafka = &self.schema.root().children[self.kafka];
        let columns = &mut self.batch.columns[kafka.columns.clone()];
        let timestamp = timestamp_of(record);
        // -1 means that the record has no timestamp.
        if timestamp.is_none() && record.timestamp_ms != -1 {
            error.get_or_insert_with(|| format!("the record's timestamp {} is out of range", record.timestamp_ms));
        }

        // These are the first three columns. Level 1 means that only `_kafka` is present, and level 2 that its member
        // is too.
        let numbers = [Some(record.partition.partition.into()), Some(record.offset), timestamp];
        for (column, number) in columns.iter_mut().zip(numbers) {
            column.push_levels(1 + i16::from(number.is_some()), 0);
            if let Some(number) = number {
                column.push_word(number);
            }
        }

        let mut size = bytes(&mut columns[KafkaColumn::Key as usize], record.key.as_deref(), 2, 0);
        for (index, header) in record.headers.iter().enumerate() {
            let key = String::from_utf8_lossy(&header.key);
            let repetition = i16::from(index > 0);
            if matches!(key, Cow::Owned(_)) {
                error.get_or_insert_with(|| {
                    format!("the key of header {index} is not UTF-8: {}", header.key.escape_ascii())
                });
            }
            // Level 5 counts `_kafka`, the list, its item, the item's struct and the member.
            size += bytes(&mut columns[KafkaColumn::HeaderKey as usize], Some(key.as_bytes()), 5, repetition);
            size += bytes(&mut columns[KafkaColumn::HeaderValue as usize], header.value.as_deref(), 5, repetition);
            size += 2 * ENTRY_BYTES;
        }
        // Level 2 is an empty list.
        if record.headers.is_empty() {
            columns[KafkaColumn::HeaderKey as usize].push_levels(2, 0);
            columns[KafkaColumn::HeaderValue as usize].push_levels(2, 0);
        }

        let raw = record.value.as_deref().filter(|_| keeps_raw || error.is_some());
        size += bytes(&mut columns[KafkaColumn::Value as usize], raw, 2, 0);
        size += bytes(&mut columns[KafkaColumn::Error as usize], error.as_deref().map(str::as_bytes), 2, 0);

        // The strings in the data columns are at most about as long as the value.
        self.bytes += size + record.value.as_ref().map_or(0, |value| value.len());
        self.batch.rows += 1;
        error.is_none()
    }
}
