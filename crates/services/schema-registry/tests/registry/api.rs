//! The REST API on one registry.

use schema_registry::Registry;
use serde_json::Value::Null;
use serde_json::json;
use testkit::TestBroker;

use crate::harness::{Api, admin, record, start};

async fn running() -> (TestBroker, Registry, Api) {
    let broker = TestBroker::in_memory().await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    (broker, registry, api)
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_rejected_writes_create_no_topic() {
    let (broker, _registry, api) = running().await;
    assert_eq!(api.get("/subjects/").await, json!([]));
    assert_eq!(api.get("/config").await, json!({"compatibilityLevel": "BACKWARD"}));
    assert_eq!(api.get("/associations/resources/-/orders?resourceType=topic").await, json!([]));
    assert!(api.get("/v1/metadata/id").await["scope"]["clusters"]["kafka-cluster"].is_string());
    for (request, body, code) in [
        ("GET /schemas/ids/1", Null, 40403),
        ("GET /schemas/guids/x", Null, 40403),
        ("GET /subjects/s/versions", Null, 40401),
        ("GET /subjects/s/versions/0", Null, 42202),
        ("GET /subjects?limit=x", Null, 400),
        ("GET /config/s", Null, 40408),
        ("GET /mode/s", Null, 40409),
        ("GET /nothing", Null, 404),
        ("PUT /subjects", Null, 405),
        ("DELETE /subjects/s", Null, 40401),
        ("PUT /config", json!({"compatibility": "SOME"}), 42203),
        ("PUT /mode", json!({"mode": "SOME"}), 42204),
        ("POST /subjects/s", record(&[]), 40401),
        ("POST /subjects/s/versions", Null, 400),
        ("POST /subjects/s/versions", json!({"schema": "{"}), 42201),
        ("POST /subjects/s/versions", json!({"schema": null}), 42201),
        ("POST /subjects/s/versions", json!({"schema": "{}", "schemaType": "XML"}), 42201),
        ("POST /subjects/s/versions", json!({"schema": " ".repeat(1 << 21)}), 42209),
        ("POST /subjects/s/versions", json!({"schema": "\"int\"", "id": 7}), 42205),
        ("POST /subjects/s/versions", json!({"schema": "\"int\"", "ruleSet": {"domainRules": [{}]}}), 42210),
        ("POST /subjects/a%0Ab/versions", record(&[]), 42208),
        ("POST /subjects/__GLOBAL/versions", record(&[]), 42208),
    ] {
        api.fails(request, body, code).await;
    }
    assert!(admin(&broker).list_topics().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_get_ids_and_versions_and_are_checked() {
    let (_broker, _registry, api) = running().await;
    let registered = api.ok("POST /subjects/s/versions", json!({"schema": r#"{ "type": "int" }"#})).await;
    let guid = "ef524ea1-b91e-7317-3d93-8ade36c1db32";
    assert_eq!(registered, json!({"id": 1, "version": 1, "guid": guid, "schemaType": "AVRO", "schema": "\"int\""}));
    assert_eq!(api.register("s", json!({"schema": "\"long\""})).await, 2);
    assert_eq!(api.register("s", json!({"schema": "\"int\"", "id": -1, "references": null})).await, 1);
    assert_eq!(api.register("a%2Fb%20c", json!({"schema": "\"int\""})).await, 1);
    assert_eq!(api.get("/subjects").await, json!(["a/b c", "s"]));
    assert_eq!(api.get("/subjects?offset=1&limit=1").await, json!(["s"]));
    assert_eq!(api.get("/subjects/s/versions/latest/schema").await, "long");
    assert_eq!(
        api.get("/schemas/ids/1/versions").await,
        json!([{"subject": "a/b c", "version": 1}, {"subject": "s", "version": 1}])
    );
    assert_eq!(api.get("/schemas/ids/1?fetchMaxId=true").await["maxId"], 2);
    assert_eq!(api.get(&format!("/schemas/guids/{guid}/ids")).await, json!([{"context": ".", "id": 1}]));
    assert_eq!(api.get("/schemas?subjectPrefix=s&latestOnly=true").await[0]["id"], 2);
    assert_eq!(api.ok("POST /subjects/s", json!({"schema": r#"{"type":"long"}"#})).await["version"], 2);
    api.fails("POST /subjects/s", record(&[]), 40403).await;

    api.register("r", record(&["a"])).await;
    api.register("r", record(&[])).await;
    let message = api.fails("POST /subjects/r/versions", record(&["price"]), 40901).await;
    assert!(message.contains("version 2") && message.contains("R.price"), "{message}");
    let text =
        json!({"schema": r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string","default":""}]}"#});
    assert_eq!(api.ok("POST /compatibility/subjects/r/versions", text.clone()).await, json!({"is_compatible": true}));
    let level = json!({"compatibility": "BACKWARD_TRANSITIVE"});
    assert_eq!(api.ok("PUT /config/r", level.clone()).await, level);
    let verdict = api.ok("POST /compatibility/subjects/r/versions?verbose=true", text.clone()).await;
    assert!(verdict["messages"][0].as_str().unwrap().contains("version 1"), "{verdict}");
    assert_eq!(api.ok("POST /compatibility/subjects/r/versions/2", text.clone()).await["is_compatible"], true);
    api.fails("POST /compatibility/subjects/r/versions/9", text, 40402).await;
    api.ok("PUT /config/r", json!({"normalize": true})).await;
    assert_eq!(api.delete("/config/r").await, json!({"compatibilityLevel": "BACKWARD_TRANSITIVE", "normalize": true}));
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_is_soft_first() {
    let (_broker, _registry, api) = running().await;
    api.register("s", record(&["a"])).await;
    api.register("s", record(&[])).await;
    api.ok("PUT /config/s", json!({"compatibility": "NONE"})).await;
    api.fails("DELETE /subjects/s/versions/1?permanent=true", Null, 40407).await;
    assert_eq!(api.delete("/subjects/s/versions/1").await, 1);
    api.fails("DELETE /subjects/s/versions/1", Null, 40406).await;
    api.fails("GET /subjects/s/versions/1", Null, 40402).await;
    assert_eq!(api.get("/schemas/ids/1").await["deleted"], true);
    assert_eq!(api.register("s", record(&["a"])).await, 1);
    assert_eq!(api.get("/subjects/s/versions?deleted=true").await, json!([2, 3]));
    api.fails("DELETE /subjects/s?permanent=true", Null, 40405).await;
    assert_eq!(api.delete("/subjects/s").await, json!([2, 3]));
    api.fails("DELETE /subjects/s", Null, 40404).await;
    assert_eq!((api.get("/subjects").await, api.get("/subjects?deletedOnly=true").await), (json!([]), json!(["s"])));
    assert_eq!(api.delete("/subjects/s?permanent=true").await, json!([2, 3]));
    api.fails("GET /schemas/ids/1", Null, 40403).await;
    api.fails("GET /config/s", Null, 40408).await;
    let again = api.ok("POST /subjects/s/versions", record(&[])).await;
    assert_eq!((&again["id"], &again["version"]), (&json!(3), &json!(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn references_resolve_and_protect_their_targets() {
    let (_broker, _registry, api) = running().await;
    let order = json!({
        "schemaType": "PROTOBUF",
        "schema": "syntax = \"proto3\"; import \"money.proto\"; message Order { Money price = 1; }",
        "references": [{"name": "money.proto", "subject": "money", "version": -1}],
    });
    api.fails("POST /subjects/order/versions", order.clone(), 42201).await;
    api.register("money", json!({"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message Money {}"})).await;
    assert_eq!(api.register("order", order).await, 2);
    let serialized = api.get("/schemas/ids/2?format=serialized").await;
    assert_eq!(serialized["references"][0]["version"], 1);
    assert!(!serialized["schema"].as_str().unwrap().contains(' '));
    assert_eq!(api.ok("POST /subjects/order", serialized.clone()).await["id"], 2);
    assert_eq!(api.register("order", serialized).await, 2);
    assert_eq!(api.get("/subjects/money/versions/1/referencedby").await, json!([2]));
    api.fails("DELETE /subjects/money", Null, 42206).await;
    api.delete("/subjects/order").await;
    api.delete("/subjects/money").await;
    api.fails("DELETE /subjects/money?permanent=true", Null, 42206).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_restrict_writes_and_import_keeps_numbers() {
    let (_broker, _registry, api) = running().await;
    api.register("s", record(&[])).await;
    api.ok("PUT /mode", json!({"mode": "READONLY"})).await;
    assert_eq!(api.register("s", record(&[])).await, 1);
    api.fails("POST /subjects/t/versions", record(&[]), 42205).await;
    api.fails("DELETE /subjects/s", Null, 42205).await;
    api.fails("PUT /mode", json!({"mode": "IMPORT"}), 42205).await;
    api.ok("PUT /mode?force=true", json!({"mode": "IMPORT"})).await;
    assert_eq!(api.get("/mode/s?defaultToGlobal=true").await, json!({"mode": "IMPORT"}));
    api.fails("POST /subjects/s/versions", json!({"schema": "\"int\""}), 42205).await;
    api.fails("POST /subjects/s/versions", json!({"schema": "\"int\"", "id": 1}), 42205).await;
    api.fails("POST /subjects/s/versions", json!({"schema": "\"int\"", "id": 70, "version": 1}), 42205).await;
    assert_eq!(api.register("s", json!({"schema": "\"int\"", "id": 70, "version": 5})).await, 70);
    api.delete("/mode").await;
    assert_eq!(api.register("s", json!({"schema": "\"long\""})).await, 71);
    assert_eq!(api.get("/subjects/s/versions").await, json!([1, 5, 6]));
}

#[tokio::test(flavor = "multi_thread")]
async fn contexts_aliases_and_metadata() {
    let (_broker, _registry, api) = running().await;
    assert_eq!(api.register(":.prod:s", record(&["a"])).await, 1);
    assert!(api.get("/schemas/ids/1?subject=s").await["schema"].as_str().unwrap().contains("\"a\""));
    assert_eq!(api.register("s", record(&[])).await, 1);
    assert_eq!(api.get("/contexts").await, json!([".", ".prod"]));
    assert_eq!(api.get("/subjects").await, json!([":.prod:s", "s"]));
    assert_eq!(api.get("/contexts/.prod/subjects").await, json!([":.prod:s"]));
    assert_eq!(api.get("/contexts/.prod/schemas/ids/1").await, api.get("/schemas/ids/1?subject=:.prod:").await);
    api.ok("PUT /config/:.__GLOBAL:", json!({"compatibility": "FULL"})).await;
    api.ok("PUT /contexts/.prod/config", json!({"compatibility": "NONE"})).await;
    assert_eq!(api.get("/config/s?defaultToGlobal=true").await["compatibilityLevel"], "FULL");
    assert_eq!(api.get("/config/:.prod:s?defaultToGlobal=true").await["compatibilityLevel"], "NONE");
    api.fails("DELETE /contexts/.prod", Null, 42211).await;
    api.delete("/subjects/:.prod:s").await;
    api.delete("/subjects/:.prod:s?permanent=true").await;
    api.delete("/contexts/.prod").await;
    assert_eq!(api.get("/contexts").await, json!(["."]));

    api.ok("PUT /config/other", json!({"alias": "m"})).await;
    let owned = json!({"schema": "\"int\"", "metadata": {"properties": {"owner": "shop"}}});
    assert_eq!(api.register("m", json!({"schema": "\"int\""})).await, 2);
    assert_eq!(api.register("other", owned).await, 3);
    api.ok("PUT /config/m", json!({"compatibility": "BACKWARD"})).await;
    api.register("m", json!({"schema": "\"long\""})).await;
    assert_eq!(api.get("/subjects/m/metadata?key=owner&value=shop").await["version"], 3);
    assert_eq!(api.register("m", json!({"schema": "\"long\""})).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_by_id_prefers_the_subject_in_another_context_to_another_subject() {
    let (_broker, _registry, api) = running().await;
    assert_eq!(api.register("other", json!({"schema": "\"int\""})).await, 1);
    assert_eq!(api.register(":.prod:s", json!({"schema": "\"long\""})).await, 1);
    assert_eq!(api.get("/schemas/ids/1/schema?subject=s").await, "long");
    assert_eq!(api.get("/schemas/ids/1/schema?subject=unknown").await, "int");
}

/// An Avro record whose one field has the type `inner`.
fn wrapper(name: &str, inner: serde_json::Value) -> serde_json::Value {
    json!({"type": "record", "name": name, "fields": [{"name": "f", "type": inner}]})
}

/// A request with a schema that refers to version 1 of the subject `inner`.
fn referring(schema: serde_json::Value) -> serde_json::Value {
    json!({"schema": schema.to_string(), "references": [{"name": "Inner", "subject": "inner", "version": 1}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn an_avro_schema_with_inlined_references_finds_its_version() {
    let (_broker, _registry, api) = running().await;
    let inner = wrapper("Inner", json!("int"));
    api.register("inner", json!({"schema": inner.to_string()})).await;
    assert_eq!(api.register("s", referring(wrapper("Outer", json!("Inner")))).await, 2);
    let inlined = json!({"schema": wrapper("Outer", inner).to_string()});
    assert_eq!(api.ok("POST /subjects/s", inlined.clone()).await["id"], 2);
    assert_eq!(api.register("s", inlined).await, 2);
    let other = json!({"schema": wrapper("Outer", wrapper("Inner", json!("long"))).to_string()});
    api.fails("POST /subjects/s", other, 40403).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_chain_of_referenced_types_is_not_inlined() {
    let (_broker, _registry, api) = running().await;
    let link = |n: u32| wrapper(&format!("T{n}"), if n == 0 { json!("int") } else { json!(format!("T{}", n - 1)) });
    let chain: serde_json::Value = (0..=5000).map(link).collect();
    api.register("inner", json!({"schema": chain.to_string()})).await;
    api.register("s", referring(wrapper("Outer", json!("T5000")))).await;
    api.fails("POST /subjects/s", record(&[]), 40403).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_mode_does_not_delete_a_referenced_version() {
    let (_broker, _registry, api) = running().await;
    api.register("inner", json!({"schema": wrapper("Inner", json!("int")).to_string()})).await;
    api.register("s", referring(wrapper("Outer", json!("Inner")))).await;
    api.delete("/subjects/s").await;
    api.delete("/subjects/inner").await;
    api.fails("PUT /mode/inner", json!({"mode": "IMPORT"}), 42206).await;
    api.ok("PUT /mode", json!({"mode": "IMPORT"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_property_follows_the_version_and_lookups_may_omit_it() {
    let (_broker, _registry, api) = running().await;
    api.ok("PUT /config/s", json!({"compatibility": "NONE"})).await;
    let (int, long) = (json!({"schema": "\"int\""}), json!({"schema": "\"long\""}));
    let as_latest = json!({"schema": "\"int\"", "version": -1});
    for (request, version) in [(&as_latest, 1), (&as_latest, 1), (&long, 2), (&int, 1), (&as_latest, 3)] {
        let response = api.ok("POST /subjects/s/versions", request.clone()).await;
        assert_eq!(response["version"], version);
        assert_eq!(response["metadata"]["properties"]["confluent:version"], version.to_string());
    }
    assert_eq!(api.ok("POST /subjects/s", long).await["version"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_without_the_group_property_are_checked_against_each_other() {
    let (_broker, _registry, api) = running().await;
    api.ok("PUT /config/s", json!({"compatibilityGroup": "major"})).await;
    api.register("s", json!({"schema": "\"int\""})).await;
    api.register("s", json!({"schema": "\"string\"", "metadata": {"properties": {"major": "2"}}})).await;
    api.fails("POST /subjects/s/versions", json!({"schema": "\"bytes\"", "metadata": {}}), 40901).await;
    assert_eq!(api.register("s", json!({"schema": "\"long\"", "metadata": {}})).await, 3);
}
