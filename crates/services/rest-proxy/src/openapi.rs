//! The OpenAPI description, made from the table of routes and the bodies below.
//!
//! A body is a list of `name:type`. `name?` may be absent or null, and `name~` is always present but may be null.
//! A type is a scalar, a body, `[T]`, a map `{T}`, or `a|b` for one of these strings. `..Body` includes a body's
//! members, and `BodyList` is a list of resources.

use serde_json::{Map, Value, json};

use crate::call::{JSON, V2};
use crate::format::Format;
use crate::routes::{Handler, Route};

const FORMATS: &str = "binary|json|string|avro|jsonschema|protobuf";

const BODIES: &[(&str, &str)] = &[
    ("Error", "error_code:int message:string"),
    ("Header", "key:string value?:base64"),
    ("NewRecord", "key?:any value?:any partition?:int headers?:[Header]"),
    (
        "ProduceRequest",
        "records:[NewRecord] key_schema?:string key_schema_id?:int value_schema?:string value_schema_id?:int",
    ),
    ("ProduceResult", "partition~:int offset~:long error_code~:int error~:string"),
    ("ProduceResponse", "offsets:[ProduceResult] key_schema_id~:int value_schema_id~:int"),
    ("ConsumedRecord", "topic:string key:any value:any partition:int offset:long headers?:[Header]"),
    ("Receive", "topic:string format?:Format max_records?:int timeout?:int"),
    (
        "Job",
        "..ConsumedRecord timestamp:long receipt:string delivery_count:int lock_timeout_ms:long error_code?:int error?:string",
    ),
    ("Jobs", "jobs:[Job]"),
    ("Receipts", "receipts:[string]"),
    ("ReceiptResult", "receipt:string error_code~:int error~:string"),
    ("ReceiptResults", "results:[ReceiptResult]"),
    (
        "NewInstance",
        "name?:string id?:string format?:Format auto.offset.reset?:earliest|latest|none auto.commit.enable?:true|false \
         fetch.min.bytes?:int consumer.request.timeout.ms?:int headers?:bool",
    ),
    ("Instance", "instance_id:string base_uri:string"),
    ("Subscription", "topics?:[string] topic_pattern?:string"),
    ("TopicPartition", "topic:string partition:int"),
    ("Partitions", "partitions:[TopicPartition]"),
    ("Offset", "..TopicPartition offset:long metadata?:string"),
    ("Offsets", "offsets?:[Offset]"),
    ("Time", "..TopicPartition timestamp:time metadata?:string"),
    ("Positions", "..Offsets timestamps?:[Time]"),
    ("BrokerIds", "brokers:[int]"),
    ("ReplicaV2", "broker:int leader:bool in_sync:bool"),
    ("PartitionV2", "partition:int leader:int replicas:[ReplicaV2]"),
    ("TopicV2", "name:string configs:{any} partitions:[PartitionV2]"),
    ("OffsetRange", "beginning_offset:long end_offset:long"),
    (
        "Data",
        "type?:BINARY|JSON|STRING|AVRO|JSONSCHEMA|PROTOBUF data:any subject?:string \
         subject_name_strategy?:TOPIC_NAME|RECORD_NAME|TOPIC_RECORD_NAME schema_id?:int schema_version?:int schema?:string",
    ),
    ("NamedHeader", "name:string value?:base64"),
    ("Record", "partition_id?:int headers?:[NamedHeader] key?:Data value?:Data timestamp?:time"),
    ("DataResult", "type:string size:long subject?:string schema_id?:int schema_version?:int"),
    (
        "Written",
        "cluster_id?:string topic_name?:string partition_id?:int offset?:long timestamp?:time key?:DataResult value?:DataResult",
    ),
    ("RecordResult", "error_code:int message?:string ..Written"),
    ("BatchEntry", "id:string ..Record"),
    ("RecordBatch", "entries:[BatchEntry]"),
    ("BatchSuccess", "id:string ..Written"),
    ("BatchFailure", "id:string ..Error"),
    ("BatchResult", "successes:[BatchSuccess] failures:[BatchFailure]"),
    ("Link", "related:string"),
    ("Metadata", "self:string resource_name?:string next?:string"),
    ("Resource", "kind:string metadata:Metadata cluster_id:string"),
    (
        "Cluster",
        "..Resource controller~:Link acls:Link brokers:Link broker_configs:Link consumer_groups:Link topics:Link \
         partition_reassignments:Link",
    ),
    ("Broker", "..Resource broker_id:int host:string port:int rack~:string configs:Link partition_replicas:Link"),
    (
        "Topic",
        "..Resource topic_name:string is_internal:bool replication_factor:int partitions_count:int partitions:Link \
         configs:Link partition_reassignments:Link authorized_operations:[string]",
    ),
    ("Setting", "name:string value?:string"),
    (
        "NewTopic",
        "topic_name:string partitions_count?:int replication_factor?:int replicas_assignments?:{[int]} configs?:[Setting] \
         validate_only?:bool",
    ),
    ("PartitionCount", "partitions_count:int"),
    ("OfPartition", "..Resource topic_name:string partition_id:int"),
    ("Partition", "..OfPartition leader~:Link replicas:Link reassignment:Link"),
    ("PartitionOffsets", "..OfPartition earliest_offset:long latest_offset:long"),
    ("Replica", "..OfPartition broker_id:int is_leader:bool is_in_sync:bool broker:Link"),
    ("Reassignment", "..OfPartition adding_replicas:[int] removing_replicas:[int] replicas:Link"),
    ("Synonym", "name:string value~:string source:string"),
    (
        "Config",
        "..Resource ..Synonym is_default:bool is_read_only:bool is_sensitive:bool synonyms:[Synonym] topic_name?:string \
         broker_id?:int config_type?:string",
    ),
    ("NewValue", "value:string"),
    ("Change", "..Setting operation?:SET|DELETE"),
    ("Changes", "data:[Change] validate_only?:bool"),
    ("TopicChanges", "topic_name:string configs:[Change]"),
    ("TopicsChanges", "data:[TopicChanges] validate_only?:bool"),
    ("TopicFailure", "topic_name:string ..Error"),
    ("TopicFailures", "failures:[TopicFailure]"),
    (
        "NewAcl",
        "resource_type:TOPIC|GROUP|CLUSTER|TRANSACTIONAL_ID|DELEGATION_TOKEN|USER resource_name:string \
         pattern_type:LITERAL|PREFIXED principal:string host:string operation:string permission:ALLOW|DENY",
    ),
    ("NewAcls", "data:[NewAcl]"),
    ("Acl", "..Resource ..NewAcl"),
    ("DeletedAcls", "data:[Acl]"),
    ("OfGroup", "..Resource consumer_group_id:string"),
    (
        "Group",
        "..OfGroup is_simple:bool partition_assignor:string state:string type:string is_mixed_consumer_group:bool \
         coordinator:Link consumers:Link lag_summary:Link",
    ),
    ("Consumer", "..OfGroup consumer_id:string instance_id~:string client_id:string assignments:Link"),
    ("Assignment", "..OfPartition consumer_group_id:string consumer_id:string partition:Link lag:Link"),
    (
        "Lag",
        "..OfPartition consumer_group_id:string consumer_id:string instance_id~:string client_id:string \
         current_offset:long log_end_offset:long lag:long",
    ),
    (
        "LagSummary",
        "..OfGroup max_lag:long total_lag:long max_lag_consumer_id:string max_lag_consumer:Link max_lag_client_id:string \
         max_lag_instance_id~:string max_lag_topic_name:string max_lag_partition_id:int max_lag_partition:Link",
    ),
];

const ACL_FILTER: &str = "?resource_type:string ?resource_name:string ?pattern_type:string ?principal:string \
                          ?host:string ?operation:string ?permission:string";

/// Builds the document. The routes that only other proxies call are left out.
pub(crate) fn describe(routes: &[Route]) -> Value {
    let mut schemas = Schemas::default();
    let mut paths = json!({});
    for route in routes.iter().filter(|route| route.name != "peer") {
        paths[route.path][route.method.to_ascii_lowercase()] = operation(route, &mut schemas);
    }
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Vltava REST proxy", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        // The empty entry makes authentication optional.
        "security": [{}, {"password": []}, {"token": []}],
        "components": {
            "schemas": schemas.0,
            "securitySchemes": {
                "password": {"type": "http", "scheme": "basic"},
                "token": {"type": "http", "scheme": "bearer"},
            },
        },
    })
}

/// Describes one route from its signature, which reads `?parameter:type ... Body -> status Body, ...`. `Body?` is an
/// optional request body, and a status may have no body. `?AclFilter` stands for the query parameters of `ACL_FILTER`.
fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let signature = route.signature.replace("?AclFilter", ACL_FILTER);
    let (input, output) = signature.split_once("->").unwrap_or_default();
    let names = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters = Vec::from_iter(names.map(|name| {
        let kind = if matches!(name, "partition" | "broker") { "int" } else { "string" };
        json!({"name": name, "in": "path", "required": true, "schema": schemas.of(kind)})
    }));

    let mut operation = json!({"summary": route.summary, "x-endpoint": route.name});
    for word in input.split_whitespace() {
        if let Some((name, kind)) = word.strip_prefix('?').and_then(|parameter| parameter.split_once(':')) {
            parameters.push(json!({"name": name, "in": "query", "schema": schemas.of(kind)}));
        } else {
            let is_request = true;
            let content = content(route, word.trim_end_matches('?'), is_request, schemas);
            operation["requestBody"] = json!({"required": !word.ends_with('?'), "content": content});
        }
    }
    operation["parameters"] = parameters.into();

    for response in output.split(',') {
        let (status, kind) = response.trim().split_once(' ').unwrap_or((response.trim(), ""));
        operation["responses"][status]["description"] = "Success.".into();
        if !kind.is_empty() {
            let is_request = false;
            operation["responses"][status]["content"] = content(route, kind, is_request, schemas);
        }
    }
    // Only a read from a consumer instance returns these records. Its response has a cursor, which the client sends
    // with its next request to confirm that it has received the records.
    if output.contains("[ConsumedRecord]") {
        let description = "The value of `cursor` for the next read or commit. Only it confirms this response exactly.";
        operation["responses"]["200"]["headers"]["Vltava-Cursor"] =
            json!({"description": description, "required": true, "schema": schemas.of("cursor")});
    }

    let mut error = schemas.of("Error");
    // A produce request of API v2 that lacks a permission still has a result for each record.
    if output.contains("ProduceResponse") {
        error = json!({"anyOf": [error, schemas.of("ProduceResponse")]});
    }
    let description = "An error. The first three digits of its code are the status.";
    // `default` covers every other status. `V2` is the media type of Confluent's REST API v2.
    operation["responses"]["default"] =
        json!({"description": description, "content": {JSON: {"schema": error}, V2: {"schema": error}}});
    // An empty list means that the route needs no authentication.
    if let Handler::Public(_) = route.handler {
        operation["security"] = json!([]);
    }
    operation
}

/// The media types of a request's or a response's body of the type `kind`, each with its schema.
fn content(route: &Route, kind: &str, is_request: bool, schemas: &mut Schemas) -> Value {
    let mut media_types = match kind {
        "events" => return json!({"text/event-stream": {"schema": {"type": "string"}}}),
        "text" => return json!({"text/plain": {"schema": {"type": "string"}}}),
        _ => vec![JSON],
    };
    let has_records = matches!(kind, "ProduceRequest" | "[ConsumedRecord]");
    if has_records {
        media_types.extend(Format::V2.map(Format::media_type));
    }
    // The generic type of API v2 does not say which format records have, so a produce request cannot use it. Queues are
    // not part of Confluent's API.
    if route.name.starts_with("api.v2.") && !route.path.starts_with("/queues") && !(has_records && is_request) {
        media_types.push(V2);
    }
    media_types.into_iter().map(|name| (name, json!({"schema": schemas.of(kind)}))).collect()
}

/// The bodies that have been used, by name.
#[derive(Default)]
struct Schemas(Map<String, Value>);

impl Schemas {
    /// The JSON Schema of a type. A body is added to the components at its first use, and returned as a reference.
    fn of(&mut self, kind: &str) -> Value {
        // This is the `T` of `[T]` or `{T}`.
        let inner = kind.get(1..kind.len() - 1).unwrap_or_default();
        match kind {
            "any" => json!({}),
            "string" => json!({"type": "string"}),
            "base64" => json!({"type": "string", "format": "byte"}),
            "time" => json!({"type": "string", "format": "date-time"}),
            "bool" => json!({"type": "boolean"}),
            "int" => json!({"type": "integer", "format": "int32"}),
            "long" => json!({"type": "integer", "format": "int64"}),
            "cursor" => json!({"type": "integer", "format": "int64", "minimum": 0}),
            "Format" => self.of(FORMATS),
            _ if kind.starts_with('[') => json!({"type": "array", "items": self.of(inner)}),
            _ if kind.starts_with('{') => json!({"type": "object", "additionalProperties": self.of(inner)}),
            _ if kind.contains('|') => json!({"type": "string", "enum": Vec::from_iter(kind.split('|'))}),
            _ => {
                if !self.0.contains_key(kind) {
                    let mut object = json!({"type": "object", "required": [], "additionalProperties": false});
                    self.add_members(kind, &mut object);
                    self.0.insert(kind.to_owned(), object);
                }
                json!({"$ref": format!("#/components/schemas/{kind}")})
            }
        }
    }

    /// Adds the members of a body to the schema `object`.
    fn add_members(&mut self, body: &str, object: &mut Value) {
        let list = || Some(format!("kind:string metadata:Metadata data:[{}]", body.strip_suffix("List")?));
        let members =
            BODIES.iter().find(|(name, _)| *name == body).map(|(_, members)| members.to_string()).or_else(list);
        for member in members.expect("every route names known bodies").split_whitespace() {
            // A word without a type is `..Body`.
            let Some((name, kind)) = member.split_once(':') else {
                self.add_members(member.trim_start_matches('.'), object);
                continue;
            };
            // Both suffixes allow null, but only `?` allows the member to be absent.
            let bare_name = name.trim_end_matches(['?', '~']);
            let schema = self.of(kind);
            object["properties"][bare_name] =
                if bare_name == name { schema } else { json!({"anyOf": [schema, {"type": "null"}]}) };
            if let Some(required) = object["required"].as_array_mut().filter(|_| !name.ends_with('?')) {
                required.push(bare_name.into());
            }
        }
    }
}
