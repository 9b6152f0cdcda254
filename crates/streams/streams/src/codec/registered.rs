//! The codec for Avro, Protobuf and JSON Schema in the wire format of a Schema Registry.

use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use formats::client::{Client, ResolvedSchema};
use formats::{Decoder, Encoder, EncoderOptions, Error, Lookup, Selection, Writer};
use runtime::Random;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;
use types::Backoff;

use super::{Codec, CodecError, Fetch, Field, round_trip};

/// How long a request is retried while the registry is unavailable.
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// Runs the requests of all codecs. Their callers are synchronous, and may be on the only thread of another runtime.
static REQUESTS: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).thread_name("streams-schemas").enable_all().build());

/// Serde types as Avro, Protobuf or JSON Schema, in the format of Confluent's serdes. It needs the feature `registry`.
///
/// It reads records of any schema. It writes with its own schema, which it registers at the start under
/// `<topic>-key` or `<topic>-value`, also for changelogs and repartition topics. The first record with another schema
/// blocks its thread for one request.
///
/// A record whose schema the registry does not have goes to the [`ErrorHandler`](crate::ErrorHandler). If the registry
/// denies access or is unavailable for a minute, the instance stops, so that no valid record is skipped.
#[derive(Clone, Debug)]
pub struct Registered {
    client: Client,
    decoder: Decoder,
    schema: Option<ResolvedSchema>,
    can_write: bool,
    /// For values and for keys.
    encoders: [Encoder; 2],
    around_wait: fn(&mut (dyn FnMut() + Send)),
}

impl Registered {
    /// Reads any schema, and writes with `schema`.
    pub fn new(client: &Client, schema: ResolvedSchema) -> Registered {
        Registered { schema: Some(schema), ..Registered::reader(client) }.options(EncoderOptions::default())
    }

    /// Reads any schema. It cannot write, unless its [`options`](Registered::options) select a registered schema.
    pub fn reader(client: &Client) -> Registered {
        // One encoder is for values and one for keys. `options` tells them apart.
        let encoders = [(); 2].map(|()| Encoder::new(client.clone(), EncoderOptions::default()));
        let (client, decoder) = (client.clone(), Decoder::new(client.clone()));
        Registered { client, decoder, schema: None, can_write: false, encoders, around_wait: |wait| wait() }
    }

    /// Sets the subject names, the choice of the schema and the Protobuf message. `is_key` follows from where the codec
    /// is used, and `guid_in_header` has no effect.
    #[must_use]
    pub fn options(self, options: EncoderOptions) -> Registered {
        // Without a schema of its own, the codec can write only with one that the registry already has.
        let can_write = self.schema.is_some() || matches!(options.selection, Selection::Latest | Selection::Id(_));
        let encoders = [false, true].map(|is_key| {
            let mut options = options.clone();
            options.is_key = is_key;
            // A codec writes only the key or the value, so the schema's id must be there and not in a header.
            options.guid_in_header = false;
            Encoder::new(self.client.clone(), options)
        });
        Registered { can_write, encoders, ..self }
    }

    /// Sets a function that runs each blocking wait for the registry, for example to release an interpreter's lock.
    #[must_use]
    pub fn around_wait(self, around_wait: fn(&mut (dyn FnMut() + Send))) -> Registered {
        Registered { around_wait, ..self }
    }

    /// Appends a key or a value as JSON text, in the mapping that [`formats`] describes.
    pub fn decode_json(&self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.open(bytes)?.decode_json(out).map_err(CodecError::invalid)
    }

    /// Appends the encoding of JSON text. It fails if the schema cannot hold the value unchanged.
    pub fn encode_json(&self, field: &Field, json: &str, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let writer = self.writer(field)?;
        let start = out.len();
        // `Losses::of` collects the changes that the conversion had to make to the value.
        let (encoded, mut losses) = data::Losses::of(|| writer.encode_json(json, out));
        encoded.map_err(CodecError::invalid)?;
        let Some(loss) = losses.next() else { return Ok(()) };
        out.truncate(start);
        Err(CodecError::invalid(format!("the schema cannot hold the value ({loss}); change the schema or the value")))
    }

    /// Blocks the thread until a request has finished.
    fn wait<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // The request runs on the shared runtime. The task's result, whether the response was received, is not used.
        requests()?.spawn(async move { sender.send(request.await).is_ok() });
        let mut response = None;
        let slot = &mut response;
        // The channel closes without a response if the request panics.
        (self.around_wait)(&mut move || *slot = receiver.recv().ok());
        response.unwrap_or_else(|| Err(Error::Unavailable("the request has panicked".to_owned())))
    }

    /// Registers or looks up the schema with which this field is written, with retries. The future borrows nothing, so
    /// that it can run on another runtime.
    fn fetch_writer(&self, field: &Field) -> impl Future<Output = Result<Writer, Error>> + Send + use<> {
        let encoder = self.encoders[usize::from(field.is_key)].clone();
        let topic = field.topic.clone();
        let schema = self.schema.clone();
        retried(move || {
            let encoder = encoder.clone();
            let topic = topic.clone();
            let schema = schema.clone();
            async move { encoder.fetch(&topic, schema.as_ref()).await }
        })
    }

    /// Returns the writer for this field, and blocks for a request unless it is cached.
    fn writer(&self, field: &Field) -> Result<Writer, CodecError> {
        if !self.can_write {
            let problem = format!("the codec has no schema to write {} with; use `Registered::new`", field.topic);
            return Err(stop(Error::Config(problem)));
        }
        let cached = self.encoders[usize::from(field.is_key)].cached(&field.topic, self.schema.as_ref());
        cached.map_or_else(|| self.wait(self.fetch_writer(field)).map_err(stop), Ok)
    }

    /// Finds the schema whose id the bytes start with, and returns it with the payload. Blocks for a request if the
    /// schema is not cached.
    fn open<'a>(&self, bytes: &'a [u8]) -> Result<formats::Payload<'a>, CodecError> {
        // `fetch` puts the schema into the decoder's cache, where the next iteration finds it.
        loop {
            // The argument `None` stands for a header with the schema's id, which a codec does not see.
            let id = match self.decoder.open_cached(bytes, None).map_err(CodecError::invalid)? {
                Lookup::Ready(payload) => return Ok(payload),
                Lookup::Missing(id) => id,
            };
            let decoder = self.decoder.clone();
            let fetched = self.wait(retried(move || {
                let decoder = decoder.clone();
                async move { decoder.fetch(id).await }
            }));
            // An unknown or invalid schema is the record's fault, so the error handler may skip it. Any other error
            // could hit a valid record, so it stops the task.
            fetched.map_err(|error| match error {
                Error::UnknownSchema(_) | Error::InvalidSchema(_) => CodecError::invalid(error),
                error => stop(error),
            })?;
        }
    }
}

impl<T: Serialize + DeserializeOwned> Codec<T> for Registered {
    fn encode(&self, field: &Field, value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let writer = self.writer(field)?;
        // Only a value that the format may change is decoded again here as a test. A store runs that test on its
        // values itself.
        let always_reads = false;
        round_trip::encode(
            value,
            out,
            always_reads,
            |value, out| writer.encode(value, out).map_err(CodecError::invalid),
            |bytes| self.decode(field, bytes),
        )
    }

    fn decode(&self, _: &Field, bytes: &[u8]) -> Result<T, CodecError> {
        self.open(bytes)?.decode().map_err(CodecError::invalid)
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        // Only a topic that the application writes needs its schema in advance.
        let fetch = (field.is_written && self.can_write).then(|| self.fetch_writer(field))?;
        let topic = field.topic.clone();
        Some(Box::pin(async move {
            let fetched = requests()?.spawn(fetch).await?;
            fetched.map(drop).map_err(|error| format!("cannot get the schema to write {topic} with: {error}").into())
        }))
    }
}

/// An error that stops the task, and that the error handler cannot skip.
fn stop(error: Error) -> CodecError {
    CodecError::Unavailable(error.into())
}

/// The runtime on which the requests to the registry run.
fn requests() -> Result<&'static Runtime, Error> {
    REQUESTS.as_ref().map_err(|error| Error::Unavailable(format!("cannot start a thread: {error}")))
}

/// Repeats a request while its error is retriable, for up to `RETRY_TIMEOUT`.
async fn retried<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> Result<T, Error> {
    let started = Instant::now();
    let mut backoff = Backoff::constant(RETRY_BACKOFF);
    loop {
        match request().await {
            Err(error) if error.is_retriable() && started.elapsed() < RETRY_TIMEOUT => {
                tracing::warn!(%error, "a request to the Schema Registry failed; retrying")
            }
            result => return result,
        }
        tokio::time::sleep(backoff.next_delay(Random::system().next_u64())).await;
    }
}
