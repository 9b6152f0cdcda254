//! What the writer of Iceberg tables raises.

use crate::Kind;
use crate::Source::Service;

const QUERIES_TABLE: &str = "they query the table";

kinds! {
    /// A table cannot continue: its topic was recreated, records were deleted unread, or its next commit would be wrong.
    TABLE_STOPPED = Kind::error("table-stopped")
        .affects_clients_if(QUERIES_TABLE)
        .never_clears_by_itself()
        .source(Service)
        .problem("the table of topic {topic} has stopped")
        .remedy(
            "keep its rows and continue with `vltava tables resume {topic} --url {url}`, or discard them and rebuild it \
             from the topic with `vltava tables drop {topic} --discard-rows --url {url}`",
        );

    /// A table's writer keeps retrying the catalog, the store, the Schema Registry or the topic.
    TABLE_STALLED = Kind::error("table-stalled")
        .affects_clients_if(QUERIES_TABLE)
        .source(Service)
        .problem("the table of topic {topic} makes no progress")
        .remedy("remove the cause, and the table continues; `vltava tables describe {topic} --url {url}` shows its lag")
        .after_seconds(5);

    /// A topic has `vltava.table.enable=true`, but no table service has looked for its new records for a minute.
    TABLE_UNSERVED = Kind::error("table-unserved")
        .affects_clients_if(QUERIES_TABLE)
        .problem("no service writes the table of topic {topic}")
        .remedy(
            "start a table service that has Describe, DescribeConfigs and Read on the topic, as with \
             `vltava tables serve tables.properties`; or do without the table: \
             `vltava configs alter --topic {topic} --set vltava.table.enable=false`",
        );

    /// A table continues, but may have rows that its topic lacks, as after a failover. This is stored until a dismissal, or
    /// until a connector has read its source again. The repair is a rebuild from the topic, or that read if the topic's own
    /// records are wrong.
    TABLE_DIFFERS = Kind::warning("table-differs")
        .affects_clients_if(QUERIES_TABLE)
        .never_clears_by_itself()
        .source(Service)
        .problem("the table of topic {topic} may differ from the topic")
        .remedy("accept the difference with `vltava tables resume {topic} --url {url}`, or {repair}");

    /// The values of one field keep failing to fit their column.
    TABLE_COLUMN_ERRORS = Kind::warning("table-column-errors")
        .affects_clients_if(QUERIES_TABLE)
        .source(Service)
        .problem("rows of the table of topic {topic} keep having errors in the column {key}")
        .remedy(
            "declare a type that fits with `vltava configs alter --topic {topic} --set {setting}`, and write the rows \
             again with `vltava tables rebuild {topic} --url {url}`; or correct the producer",
        );

    /// Records keep having errors that concern no single column, as when they cannot be decoded or have no key.
    TABLE_RECORD_ERRORS = Kind::warning("table-record-errors")
        .affects_clients_if(QUERIES_TABLE)
        .source(Service)
        .problem("records of topic {topic} keep having errors in its table")
        .remedy(
            "correct the producer or the key vltava.table.format, and accept the rows that have errors with \
             `vltava tables resume {topic} --url {url}`",
        );

    /// A table has 1,000 columns, so new fields get none. Mostly, a JSON object is used as a map.
    TABLE_FULL = Kind::warning("table-full")
        .affects_clients_if(QUERIES_TABLE)
        .source(Service)
        .problem("the table of topic {topic} can get no further columns, and {key} has most of them")
        .remedy(
            "store that as one column with `vltava configs alter --topic {topic} --set {setting}`, and write the rows \
             again with `vltava tables rebuild {topic} --url {url}`",
        );

    /// Merging a table's files or deleting its old ones fails.
    TABLE_UNMAINTAINED = Kind::warning("table-unmaintained")
        .source(Service)
        .problem("the maintenance of the table of topic {topic} fails")
        .remedy("remove the cause, and it continues; `vltava tables describe {topic} --url {url}` shows the files");

    /// A process that writes tables cannot list the topics or join its group.
    TABLE_WRITER_STALLED = Kind::error("table-writer-stalled")
        .affects_clients_if(QUERIES_TABLE)
        .source(Service)
        .problem("{reporter} cannot {key}")
        .remedy("correct its address, credentials or ACLs, or what `vltava cluster health` finds; it keeps retrying")
        .after_seconds(5);
}
