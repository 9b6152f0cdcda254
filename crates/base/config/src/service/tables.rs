//! The keys of the service that writes topics to Iceberg tables. It also has the [HTTP keys](super::http) and those of
//! the Kafka client.

use super::Fallback::{Derived, Is, Unset};
use super::{Row, Table, rows};

/// The service's own keys.
pub const KEYS: Table = Table { rows: ROWS, ignored: &[] };

const ROWS: &[Row] = rows! {
    "listeners" = Is("http://localhost:8181");
        "`http://` and `https://` URLs."
    "bootstrap.servers" = Is("localhost:9092");
        "The brokers. Other keys of the Kafka client also apply."
    "group.id" = Is("vltava-tables");
        "The group whose members divide the tables."
    "session.timeout.ms" = Is("10000");
        "The time until other members take over the tables of a failed one."
    "namespace" = Is("kafka");
        "The namespace of the tables."
    "topics" = Unset;
        "A pattern of topics that get a table unless they set `vltava.table.enable=false`."
    "table.*" = Unset;
        "Defaults of the topic keys `vltava.table.*`."
    "store.url" = Derived("in a node, `tables` below `vltava.store.url`");
        "The location of the tables."
    "store.*" = Derived("in a node, its own");
        "The other `vltava.store.*` keys, such as `store.endpoint`."
    "catalog.uri" = Unset;
        "An external REST catalog, instead of the built-in one."
    "catalog.warehouse" = Unset;
        "Its warehouse."
    "catalog.credential" = Unset;
        "`ID:SECRET` for OAuth."
    "catalog.oauth2-server-uri" = Derived("the catalog's");
        "The token endpoint."
    "catalog.scope" = Is("catalog");
        "The OAuth scope."
    "catalog.token" = Unset;
        "A fixed bearer token."
    "catalog.rest.sigv4-enabled" = Is("false");
        "Signs requests with the store's AWS credentials."
    "catalog.rest.signing-name" = Is("execute-api");
        "The AWS service, such as `glue`."
    "catalog.rest.signing-region" = Derived("the store's");
        "The AWS region."
    "catalog.header.*" = Unset;
        "Further HTTP headers."
    "catalog.ssl.*" = Unset;
        "Kafka's keys for trust stores and key stores."
    "schema.registry.*" = Derived("in a node, its registry");
        "The keys of the registry's client, such as `schema.registry.url`."
    "unavailable.value.placeholder" = Is("__debezium_unavailable_value");
        "Debezium's text for an unchanged value."
    "buffer.memory" = Is("67108864");
        "The limit on the buffered rows of all tables, in bytes."
    "state.dir" = Derived("the temporary directory");
        "Holds the key indexes of upsert tables, about 20 bytes a row."
    "maintenance.enable" = Is("true");
        "Whether the service merges files, expires snapshots and deletes files."
    "maintenance.interval.ms" = Is("60000");
        "How often a changed table is checked for files to merge."
    "merge.min.files" = Is("10");
        "The number of files of similar size that are merged."
    "merge.target.bytes" = Is("268435456");
        "The maximum size of a merged file."
    "snapshot.retention.ms" = Is("86400000");
        "How long a replaced snapshot is kept."
    "snapshot.max.count" = Is("1000");
        "The maximum number of snapshots of a table."
    "orphan.retention.ms" = Is("86400000");
        "The age from which an unreferenced file is deleted."
};
