//! The keys of the Schema Registry, with Confluent's names. It also has the [HTTP keys](super::http).

use super::Fallback::{Derived, Is, Unset};
use super::{Ignored, Row, Table, rows};

/// The registry's own keys.
pub const KEYS: Table = Table { rows: ROWS, ignored: &[CONFLUENT_ONLY] };

const ROWS: &[Row] = rows! {
    "listeners" = Is("http://localhost:8081");
        "`http://` and `https://` URLs."
    "host.name" = Derived("the listener's host, or the machine's name");
        "The name under which other registries reach this one."
    "inter.instance.protocol" | "schema.registry.inter.instance.protocol" = Derived("the first listener's");
        "Which listener other registries use: `http` or `https`."
    "kafkastore.bootstrap.servers" = Is("localhost:9092");
        "The brokers."
    "kafkastore.client.id" = Is("schema-registry");
        "The registry's client id."
    "kafkastore.*" = Unset;
        "Other keys of the Kafka client, such as `kafkastore.security.protocol`."
    "kafkastore.topic" = Is("_schemas");
        "The topic of the schemas. It must have one partition and `cleanup.policy=compact`."
    "kafkastore.topic.replication.factor" = Is("3");
        "Used to create the topic. It is lowered to the number of brokers."
    "kafkastore.topic.config.*" = Unset;
        "Topic keys, used to create the topic."
    "kafkastore.topic.skip.validation" = Is("false");
        "Skips the check of `cleanup.policy`."
    "kafkastore.transactional.id" = Derived("`schema-registry-` and the topic");
        "It must be the same on all registries of a topic."
    "kafkastore.init.timeout.ms" = Is("60000");
        "How long to wait for the topic to load."
    "schema.compatibility.level" | "avro.compatibility.level" = Is("BACKWARD");
        "The level where none is configured."
    "schema.registry.group.id" = Is("schema-registry");
        "The name of the registry cluster."
    "mode.mutability" = Is("true");
        "Whether modes can be changed."
    "leader.eligibility" | "master.eligibility" = Is("true");
        "Whether this registry may become the writer."
};

const CONFLUENT_ONLY: Ignored = Ignored {
    reason: "These keys are common in Confluent's files, and are ignored without a warning",
    names: &[
        "debug",
        "kafkastore.group.id",
        "kafkastore.timeout.ms",
        "kafkastore.write.max.retries",
        "metadata.encoder.secret",
    ],
};
