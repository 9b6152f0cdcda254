//! The codec for Avro, Protobuf and JSON Schema. Values pass through the JSON mapping of `formats`.

use std::fmt::Display;
use std::sync::OnceLock;

use formats::client::{Client, ClientOptions, ResolvedSchema};
use formats::schema::SchemaType;
use formats::{EncoderOptions, Selection, SubjectStrategy};
use pyo3::exceptions::{PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use vltava_streams::codec::{Codec, CodecError, Fetch, Field, Registered};

use crate::codec::PyCodec;
use crate::value::Value;

/// The process in which the thread for requests runs. A forked process does not have that thread.
static PROCESS: OnceLock<u32> = OnceLock::new();

/// The attributes of a serde of `_registry.py`.
#[derive(FromPyObject)]
struct Options {
    schema_type: String,
    schema: Option<String>,
    message: Option<String>,
    subject_strategy: String,
    auto_register: bool,
    use_latest: bool,
}

struct SchemaCodec {
    registered: Registered,
    can_write: bool,
    /// Converts between values and JSON text.
    model: PyCodec,
}

impl Codec<Value> for SchemaCodec {
    fn encode(&self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Result<(), CodecError> {
        if !self.can_write {
            let problem =
                format!("the serde has no schema to write {} with; pass one, or use_latest=True", field.topic);
            return Err(CodecError::Unavailable(problem.into()));
        }
        let mut json = Vec::new();
        self.model.encode(field, value, &mut json)?;
        self.registered.encode_json(field, str::from_utf8(&json).map_err(CodecError::invalid)?, out)
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Value, CodecError> {
        let mut json = Vec::new();
        self.registered.decode_json(bytes, &mut json)?;
        self.model.decode(field, &json)
    }

    fn format_name(&self) -> String {
        Codec::<()>::format_name(&self.registered)
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        Codec::<()>::prepare(&self.registered, field)
    }
}

#[pyfunction]
fn schema_codec(config: Vec<(String, String)>, options: Options, model: PyCodec) -> PyResult<PyCodec> {
    if *PROCESS.get_or_init(std::process::id) != std::process::id() {
        return Err(PyRuntimeError::new_err("the Schema Registry's client cannot be used after fork; use spawn"));
    }
    let config = ClientOptions::from_properties(config.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let client = config.and_then(Client::new).map_err(invalid)?;
    let schema_type = match options.schema_type.as_str() {
        "AVRO" => SchemaType::Avro,
        "PROTOBUF" => SchemaType::Protobuf,
        _ => SchemaType::Json,
    };
    let registered = match &options.schema {
        Some(text) => {
            let schema = ResolvedSchema::parse(schema_type, text).map_err(invalid)?;
            formats::Codec::new(schema.schema(), options.message.as_deref()).map_err(invalid)?;
            Registered::new(&client, schema)
        }
        None => Registered::reader(&client),
    };
    let mut encoder = EncoderOptions::default();
    encoder.message = options.message;
    encoder.subject = match options.subject_strategy.as_str() {
        "topic" => SubjectStrategy::Topic,
        "record" => SubjectStrategy::Record,
        "topic_record" => SubjectStrategy::TopicRecord,
        _ => return Err(invalid("subject_strategy must be 'topic', 'record' or 'topic_record'")),
    };
    encoder.selection = match (options.use_latest, options.auto_register) {
        (true, _) => Selection::Latest,
        (false, true) => Selection::AutoRegister,
        (false, false) => Selection::Lookup,
    };
    let registered = registered.options(encoder).around_wait(|wait| Python::attach(|py| py.detach(wait)));
    Ok(PyCodec::new(SchemaCodec { registered, can_write: options.schema.is_some() || options.use_latest, model }))
}

fn invalid(error: impl Display) -> PyErr {
    PyValueError::new_err(error.to_string())
}

/// Adds the function to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(schema_codec, module)?)
}
