//! The built-in transforms and predicates.
//!
//! To add a transform, write a file with `keys` and `new`, and add a row to [`TRANSFORMS`].

mod cast;
mod confluent;
mod expand_json;
mod extract_field;
mod fields;
mod flatten;
mod headers;
mod hoist_field;
mod insert_field;
mod json_path;
mod logical_router;
mod mask_field;
mod new_record_state;
mod outbox;
mod predicates;
mod replace_field;
mod routers;
mod set_schema_metadata;
#[cfg(test)]
mod tests;
mod timestamp_converter;
mod value_to_key;

use connect_api::{Config, Description, Key, Transform};

use self::Constructor::{KeyOrValue, Record};
use self::fields::Side;
use crate::plugins::{Built, Plugins};

/// The package of the classes that the table names without one.
const PACKAGE: &str = "org.apache.kafka.connect.transforms";

#[derive(Clone, Copy)]
enum Constructor {
    /// The transform has one class.
    Record(fn(&Config) -> Built<dyn Transform>),
    /// The transform has the classes `NAME$Key` and `NAME$Value`.
    KeyOrValue(fn(&Config, Side) -> Built<dyn Transform>),
}

type Keys = fn() -> Vec<Key>;

/// Each transform's name, configuration keys and constructor. The argument of `logical_router::keys` is the default
/// name of the key's new field.
const TRANSFORMS: &[(&str, Keys, Constructor)] = &[
    ("Cast", cast::keys, KeyOrValue(cast::new)),
    ("DropHeaders", headers::drop_keys, Record(headers::new_drop)),
    ("ExtractField", extract_field::keys, KeyOrValue(extract_field::new)),
    ("Filter", Vec::new, Record(predicates::new_filter)),
    ("Flatten", flatten::keys, KeyOrValue(flatten::new)),
    ("HeaderFrom", headers::from_keys, KeyOrValue(headers::new_from)),
    ("HoistField", hoist_field::keys, KeyOrValue(hoist_field::new)),
    ("InsertField", insert_field::keys, KeyOrValue(insert_field::new)),
    ("InsertHeader", headers::insert_keys, Record(headers::new_insert)),
    ("MaskField", mask_field::keys, KeyOrValue(mask_field::new)),
    ("RegexRouter", routers::regex_keys, Record(routers::new_regex)),
    ("ReplaceField", replace_field::keys, KeyOrValue(replace_field::new)),
    ("SetSchemaMetadata", set_schema_metadata::keys, KeyOrValue(set_schema_metadata::new)),
    ("TimestampConverter", timestamp_converter::keys, KeyOrValue(timestamp_converter::new)),
    ("TimestampRouter", routers::timestamp_keys, Record(routers::new_timestamp)),
    ("ValueToKey", value_to_key::keys, Record(value_to_key::new)),
    ("io.debezium.transforms.ExtractNewRecordState", new_record_state::keys, Record(new_record_state::new)),
    (
        "io.debezium.transforms.ByLogicalTableRouter",
        || logical_router::keys("__dbz__physicalTableIdentifier"),
        Record(logical_router::new),
    ),
    (
        "io.debezium.transforms.ToLogicalTopicRouter",
        || logical_router::keys("__dbz__sourceIdentifier"),
        Record(logical_router::new),
    ),
    ("io.debezium.transforms.outbox.EventRouter", outbox::keys, Record(outbox::new)),
    (
        "io.confluent.connect.transforms.ExtractTopic",
        confluent::topic_keys,
        KeyOrValue(|config, side| confluent::new_topic(config, Some(side))),
    ),
    (
        "io.confluent.connect.transforms.ExtractTopic$Header",
        confluent::topic_keys,
        Record(|config| confluent::new_topic(config, None)),
    ),
    ("io.confluent.connect.transforms.Filter", confluent::filter_keys, KeyOrValue(confluent::new_filter)),
    ("io.confluent.connect.transforms.TombstoneHandler", confluent::tombstone_keys, Record(confluent::new_tombstone)),
];

/// Adds the built-in transforms and predicates to the worker's plugins. Each is registered under the name of the Java
/// class that it replaces, which is how a connector's configuration selects it.
pub(crate) fn register(plugins: &mut Plugins) {
    for &(name, keys, constructor) in TRANSFORMS {
        let class = if name.contains('.') { name.to_owned() } else { format!("{PACKAGE}.{name}") };
        // A `Description` has the class name, its aliases, of which there are none here, and its configuration keys.
        match constructor {
            Record(new) => plugins.add_transform(Description::new(&class, &[], keys()), new),
            KeyOrValue(new) => {
                for (suffix, side) in [("Key", Side::Key), ("Value", Side::Value)] {
                    let description = Description::new(&format!("{class}${suffix}"), &[], keys());
                    plugins.add_transform(description, move |config| new(config, side));
                }
            }
        }
    }
    predicates::register(plugins);
}
