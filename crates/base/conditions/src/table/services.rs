//! What Connect and the Schema Registry raise, and what a node raises about them.

use crate::Kind;
use crate::Source::Service;

const USES_CONNECTOR: &str = "they need what a connector copies";
const USES_SERVICE: &str = "they use this service";

kinds! {
    /// A connector cannot divide its work into tasks, or cannot store their configurations.
    CONNECTOR_FAILED = Kind::error("connector-failed")
        .affects_clients_if(USES_CONNECTOR)
        .source(Service)
        .problem("connector {connector} has failed")
        .remedy(
            "remove the cause, and run `vltava connect restart {connector} --only-failed --url {url}`; \
             `vltava connect status {connector} --url {url}` shows the whole error",
        )
        .after_seconds(5);

    /// A connector's task has failed. The condition lasts through [automatic restarts](connect-tasks.md#failures-and-restarts)
    /// until the task works again.
    TASK_FAILED = Kind::error("task-failed")
        .affects_clients_if(USES_CONNECTOR)
        .source(Service)
        .problem("tasks of connector {connector} have failed")
        .remedy(
            "remove the cause, and run `vltava connect restart {connector} --only-failed --url {url}`; \
             `vltava connect status {connector} --url {url}` shows the whole error",
        )
        .after_seconds(5);

    /// A connector or a standing query is neither paused nor stopped, but [no worker](connect-tasks.md#connectors-without-a-worker)
    /// has read the topic with its configuration for a minute.
    CONNECTOR_UNSERVED = Kind::error("connector-unserved")
        .affects_clients_if(USES_CONNECTOR)
        .problem("no worker runs the connectors of topic {topic}")
        .remedy(
            "start the workers that have run these connectors, as with `systemctl start vltava-connect` on each of their \
             machines, or correct what their logs report; if there are none, the topic may be a copy of another cluster's \
             config topic, such as MirrorMaker 2's; start no worker on a copy, because its connectors would run twice; \
             `vltava topics describe {topic} --long` shows which clients use the topic; exclude a copy from the \
             replication and delete it, and delete a topic whose connectors are no longer needed",
        );

    /// A task is `RUNNING`, but [keeps retrying or waiting](connect-tasks.md#conditions) for Kafka or for the other system.
    TASK_STALLED = Kind::error("task-stalled")
        .affects_clients_if(USES_CONNECTOR)
        .source(Service)
        .problem("tasks of connector {connector} make no progress")
        .remedy(
            "remove the cause, and the task continues; `vltava connect status {connector} --url {url}` shows its details, \
             and `vltava connect restart {connector} --task {task} --url {url}` ends a call that hangs",
        );

    /// A task runs, but does not do all of its work: it falls behind, skips nearly all records, or finds no topic, or a
    /// side job such as reading signals keeps failing.
    TASK_DEGRADED = Kind::warning("task-degraded")
        .affects_clients_if(USES_CONNECTOR)
        .source(Service)
        .problem("a task of connector {connector} cannot {key}")
        .remedy("remove the cause, and the task continues; `vltava connect status {connector} --url {url}` shows its details");

    /// Rows of a captured table changed without records, as in a skipped TRUNCATE. This is
    /// [stored](connect-tasks.md#copies-that-differ) until a snapshot of the table or a dismissal.
    COPY_DIFFERS = Kind::warning("copy-differs")
        .repair("With `auto.repair=true`, the connector reads the table again.")
        .affects_clients_if(USES_CONNECTOR)
        .never_clears_by_itself()
        .source(Service)
        .problem("copies of {table} from connector {connector} differ from it")
        .remedy(
            "read the table again with `vltava connect snapshot {connector} {table} --replace --wait --url {url}`; or \
             accept the difference with `vltava connect dismiss {connector} {key} --url {url}`",
        );

    /// A connector has missed or misapplied changes, and no snapshot of one table repairs that. This is
    /// [stored](connect-tasks.md#copies-that-differ) until a dismissal.
    COPY_UNVERIFIED = Kind::warning("copy-unverified")
        .affects_clients_if(USES_CONNECTOR)
        .never_clears_by_itself()
        .source(Service)
        .problem("the copy of connector {connector} may differ from its source")
        .remedy("compare and repair the copy, and run `vltava connect dismiss {connector} {key} --url {url}`");

    /// A Connect worker cannot reach the cluster, use an internal topic, or join its group.
    WORKER_STALLED = Kind::error("worker-stalled")
        .affects_clients_if(USES_CONNECTOR)
        .source(Service)
        .problem("{reporter} cannot use its cluster")
        .remedy(
            "correct the worker's address, credentials or ACLs, or what `vltava cluster health` finds; the worker keeps \
             retrying",
        )
        .after_seconds(5);

    /// A worker's internal topics are read-only copies, so it [runs no connector](connect.md#on-a-standby) before the switch.
    WORKER_ON_STANDBY = Kind::warning("worker-on-standby")
        .source(Service)
        .problem("{reporter} runs no connector before the switch")
        .remedy(
            "nothing, while this cluster is the standby; a switch such as `vltava mirrors promote {mirror}` starts the \
             connectors",
        );

    /// A Schema Registry cannot read its topic, or its last write has failed. It still serves the schemas that it has loaded.
    REGISTRY_FAILING = Kind::error("registry-failing")
        .affects_clients_if(USES_SERVICE)
        .source(Service)
        .problem("{reporter} cannot {key} its topic")
        .remedy(
            "correct the registry's address, credentials or ACLs, or the topic that `vltava topics describe {topic}` shows",
        )
        .after_seconds(5);

    /// A broker cannot look up a schema id, so the producers of a [validated topic](../how-to/validate-schemas.md) must
    /// retry. Records with ids that it has already accepted still pass.
    SCHEMA_LOOKUPS_FAILING = Kind::error("schema-lookups-failing")
        .affects_clients()
        .problem("{reporter} cannot look up schema ids in the Schema Registry")
        .remedy(
            "start the registry, which `vltava schemas list` tests, and the producers continue; if it runs, check the \
             broker's confluent.schema.registry.url, its credentials and its permission to describe the topics",
        )
        .private_cause();

    /// A broker has rejected records of a [validated topic](../how-to/validate-schemas.md) within the last minute,
    /// because they have no schema id that is registered under the topic's subject.
    SCHEMA_IDS_REJECTED = Kind::warning("schema-ids-rejected")
        .affects_clients()
        .problem("{reporter} rejects records of {topic} that have no registered schema")
        .remedy(
            "correct the producer's serializer, or register its schema; `vltava topics describe {topic} --long` shows the \
             producers and the subject name strategy; to accept any record, run \
             `vltava configs alter --topic {topic} --set {setting}`",
        );

    /// A topic has [schema validation](../how-to/validate-schemas.md#mixed-clusters), but a broker cannot do it. As a
    /// leader, Apache Kafka or an older Vltava accepts every record, and a broker without a registry accepts none.
    SCHEMA_VALIDATION_MISSING = Kind::error("schema-validation-missing")
        .affects_clients()
        .problem("broker {key} cannot validate the schema ids of topics")
        .remedy(
            "run this version of Vltava on it, with confluent.schema.registry.url or vltava.registry.listener; or do \
             without the validation: `vltava configs alter --topic {example} --set confluent.key.schema.validation=false \
             --set confluent.value.schema.validation=false`",
        );

    /// A REST proxy cannot deliver records, or cannot join the group in which proxies find each other.
    PROXY_FAILING = Kind::error("proxy-failing")
        .affects_clients_if(USES_SERVICE)
        .source(Service)
        .problem("{reporter} cannot {key}")
        .remedy("correct the proxy's address, credentials or ACLs, or what `vltava cluster health` finds");

    /// A REST proxy has just rejected requests with status 429.
    PROXY_AT_LIMIT = Kind::warning("proxy-at-limit")
        .affects_clients_if(USES_SERVICE)
        .source(Service)
        .problem("{reporter} has reached its limit {key}")
        .remedy("raise {key} or add a proxy; `vltava groups list` shows the consumers and queues");

    /// A service with an [identity](http-services.md#identities) lacks an ACL that it needs. A broker raises this, because
    /// the service may be unable to report its own conditions.
    SERVICE_DENIED = Kind::error("service-denied")
        .affects_clients_if(USES_SERVICE)
        .problem("the {key} service lacks permissions")
        .remedy(
            "run `vltava acls add --service {service}`, and the service continues; if its topics or its group do not have \
             the default names, also run `vltava acls add --service {service} {grant...}`",
        )
        .after_seconds(5);

    /// A service is configured in a node, but could not start or has ended.
    SERVICE_STOPPED = Kind::error("service-stopped")
        .repair("The node keeps trying to start a service that could not start.")
        .affects_clients_if(USES_SERVICE)
        .problem("node {node} runs without its {key} service")
        .remedy(stops_node!(
            "remove the cause, stop the node, test its configuration with `vltava serve {file} --check`, and start it"
        ))
        .private_cause();
}
