//! The built-in converters.

mod binary;
pub(crate) mod header;
mod json;
pub(crate) mod losses;
pub(crate) mod registry;
mod string;

use connect_api::{Description, Type};

use crate::plugins::Plugins;

/// Adds the built-in converters.
pub(crate) fn register(plugins: &mut Plugins) {
    // A configuration names a converter by Kafka's Java class or by the short alias. `keys` are the configuration keys
    // that it accepts.
    let describe =
        |class: &str, alias, keys| Description::new(&format!("org.apache.kafka.connect.{class}"), &[alias], keys);
    plugins.add_converter(describe("json.JsonConverter", "json", json::keys()), json::new);
    plugins.add_converter(describe("storage.StringConverter", "string", string::keys()), string::new);
    plugins.add_header_converter(describe("storage.SimpleHeaderConverter", "simple", Vec::new()), header::new);
    // These are Confluent's Schema Registry converters for Avro, Protobuf and JSON Schema. In a trial, such as
    // `vltava connect try`, they would register no schemas, and write the schema id 0 instead.
    let is_trial = false;
    registry::register(plugins, is_trial);
    for (class, alias, kind) in [
        ("converters.ByteArrayConverter", "bytes", Type::Bytes),
        ("converters.BooleanConverter", "boolean", Type::Boolean),
        ("converters.ShortConverter", "short", Type::Int16),
        ("converters.IntegerConverter", "integer", Type::Int32),
        ("converters.LongConverter", "long", Type::Int64),
        ("converters.FloatConverter", "float", Type::Float32),
        ("converters.DoubleConverter", "double", Type::Float64),
    ] {
        // The factory ignores its arguments, the configuration and the role (key, value or header), because these
        // converters have no keys and work alike in each role.
        plugins.add_converter(describe(class, alias, Vec::new()), move |_, _| Ok(binary::new(kind.clone())));
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use bytes::Bytes;
    use connect_api::{Converter, Data, Encoded, Result, Role, Step};

    use crate::plugins::Plugins;
    use crate::plugins::tests::properties;

    /// A converter with methods that return the plain results.
    pub(crate) struct Harness(Box<dyn Converter>);

    impl Harness {
        pub(crate) fn new(class: &str, keys: &[(&str, &str)]) -> Harness {
            let mut all = properties(&[("c", class)]);
            all.extend(keys.iter().map(|(key, value)| (format!("c.{key}"), value.to_string())));
            Harness(Plugins::new(Vec::new()).converter("c", Role::Header, &all).unwrap())
        }

        pub(crate) fn encode(&mut self, data: &Data) -> Result<Option<Vec<u8>>> {
            let mut out = Vec::new();
            Ok(match self.0.encode("t", data, &mut out, &mut Vec::new())? {
                Step::Done(Encoded::Null) => None,
                Step::Done(Encoded::Borrowed(bytes)) => Some(bytes.to_vec()),
                Step::Done(Encoded::Written) => Some(out),
                Step::Fetch => panic!("a built-in converter wants to fetch"),
            })
        }

        pub(crate) fn text(&mut self, data: &Data) -> String {
            String::from_utf8(self.encode(data).unwrap().unwrap()).unwrap()
        }

        pub(crate) fn decode(&mut self, bytes: impl AsRef<[u8]>) -> Result<Data> {
            match self.0.decode("t", Some(&Bytes::copy_from_slice(bytes.as_ref())), &[])? {
                Step::Done(data) => Ok(data),
                Step::Fetch => panic!("a built-in converter wants to fetch"),
            }
        }
    }
}
