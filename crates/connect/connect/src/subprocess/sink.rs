//! The task of a subprocess sink: the requests `put` and `flush`.

use std::sync::Arc;

use connect_api::json::{self, Options};
use connect_api::{Data, Error, Result, SinkOffsets, SinkRecord, SinkTask, TaskHost, Value, async_trait};
use serde::Deserialize;
use serde_json::json;

use super::process::{Process, violation};

/// Decimals are numbers, which a process can read without the schema.
const OPTIONS: Options = Options { numeric_decimals: true, replace_null_with_default: false };

pub(super) fn new(process: Process, host: Arc<dyn TaskHost>, sends_schemas: bool) -> Box<dyn SinkTask> {
    Box::new(Sink { process, host, sends_schemas })
}

struct Sink {
    process: Process,
    host: Arc<dyn TaskHost>,
    sends_schemas: bool,
}

/// A record that the process has rejected, by its position in the request.
#[derive(Deserialize)]
struct Rejection {
    index: usize,
    error: String,
}

impl Sink {
    /// Appends the member `name`, and `name_schema` if the process wants schemas.
    fn write_data(&self, out: &mut Vec<u8>, name: &str, data: &Data) -> Result<()> {
        out.extend([",\"", name, "\":"].into_iter().flat_map(str::bytes));
        json::write_payload(out, data.schema.as_ref(), &data.value, OPTIONS)?;
        if let Some(schema) = data.schema.as_ref().filter(|_| self.sends_schemas) {
            out.extend([",\"", name, "_schema\":"].into_iter().flat_map(str::bytes));
            json::write_schema(out, schema, OPTIONS)?;
        }
        Ok(())
    }

    /// Appends a record as a JSON object. The partition and the offset come from `origin`, which is the record as it
    /// was in Kafka. All other members are those after the converters and transforms.
    fn write_record(&self, out: &mut Vec<u8>, SinkRecord { record, origin }: &SinkRecord) -> Result<()> {
        out.extend_from_slice(br#"{"topic":"#);
        json::write_string(out, &record.topic);
        let position: [(_, Value); 3] = [
            ("partition", origin.partition.partition.into()),
            ("offset", origin.offset.into()),
            ("timestamp", record.timestamp_ms.into()),
        ];
        for (name, value) in position {
            self.write_data(out, name, &Data::schemaless(value))?;
        }
        self.write_data(out, "key", &record.key)?;
        self.write_data(out, "value", &record.value)?;
        out.extend_from_slice(br#","headers":["#);
        for (index, header) in record.headers.iter().enumerate() {
            out.extend_from_slice(if index == 0 { br#"{"key":"# } else { br#",{"key":"# });
            json::write_string(out, &header.key);
            self.write_data(out, "value", &header.data)?;
            out.push(b'}');
        }
        out.extend_from_slice(b"]}");
        Ok(())
    }
}

#[async_trait]
impl SinkTask for Sink {
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let mut request = br#"{"op":"put","records":["#.to_vec();
        // The indexes in the response refer to `sent`, which lacks the records that cannot be written as JSON.
        let mut sent = Vec::new();
        let mut rejected = Vec::new();
        for record in records {
            let start = request.len();
            if !sent.is_empty() {
                request.push(b',');
            }
            match self.write_record(&mut request, record) {
                Ok(()) => sent.push(record),
                Err(error) => {
                    request.truncate(start);
                    rejected.push((record, error));
                }
            }
        }

        request.extend_from_slice(b"]}\n");
        // The process responds with one JSON object. An index that is not in the request breaks the protocol and fails
        // the whole `put`.
        let response = self.process.call(&request).await?;
        for Rejection { index, error } in response.get::<Option<Vec<_>>>("rejected")?.unwrap_or_default() {
            let record = sent.get(index).ok_or_else(|| violation(format_args!("the batch has no record {index}")))?;
            rejected.push((record, Error::data(error)));
        }

        // The worker applies `errors.tolerance` to each one, and fails the task unless it is tolerated.
        for (record, error) in rejected {
            self.host.reject(record, error).await?;
        }
        Ok(())
    }

    /// After a successful `flush`, all `consumed` offsets are safe to commit.
    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        self.process.call_json(&json!({ "op": "flush" })).await.map(|_| consumed)
    }

    async fn stop(&mut self) {
        self.process.end().await;
    }
}
