//! The conditions of schema validation: failing lookups, rejected records, and brokers that cannot validate.

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::services::{SCHEMA_IDS_REJECTED, SCHEMA_LOOKUPS_FAILING, SCHEMA_VALIDATION_MISSING};
use config::SchemaOptions;
use metadata::image::{BrokerRegistration, ConfigResourceType};
use metadata::{ClusterImage, ConfigResource};
use replica_manager::schemas::FEATURE;

pub(super) fn conditions(node: &Node) -> Vec<Condition> {
    let Some(broker) = &node.broker else { return Vec::new() };
    let image = node.cluster.image();
    let mut found = missing_validation(node, &image);
    found.extend(broker.schemas.outage().map(|cause| SCHEMA_LOOKUPS_FAILING.because(cause)));

    for rejected in broker.schemas.rejections() {
        // `part` is the key or the value of the records. Rejections are reported only while its validation is still on.
        let key = format!("confluent.{}.schema.validation", rejected.part.name());
        let value = image.config(&ConfigResource::topic(&rejected.topic), &key);
        if value.is_some_and(|value| SchemaOptions::is_turned_on_by(&key, value)) {
            let mut cause = format!("rejected batches: {}; the last came from {}", rejected.batches, rejected.example);
            let others = rejected.other_producers();
            if !others.is_empty() {
                cause = format!("{cause}; also rejected: {}", others.join(", "));
            }
            let condition = SCHEMA_IDS_REJECTED.because(cause).topic(&rejected.topic);
            // `with` fills a placeholder in the condition's text.
            found.push(condition.with("setting", format!("{key}=false")));
        }
    }
    found
}

/// One condition, which is a problem for `vltava cluster health`, for each running broker that does not validate, if
/// any topic has schema validation. Apache Kafka and older versions cannot report themselves. So the validating broker
/// with the lowest id reports all that do not validate. If there is none, each broker of this version does.
fn missing_validation(node: &Node, image: &ClusterImage) -> Vec<Condition> {
    // A broker registers `FEATURE` if it has a Schema Registry with which it can validate.
    let validates = |broker: &BrokerRegistration| broker.features.iter().any(|feature| feature.name == FEATURE);
    let running = || image.brokers().values().filter(|broker| !broker.fenced);
    let lacking: Vec<_> = running().filter(|broker| !validates(broker)).map(|broker| broker.id).collect();
    let is_reporter = running().find(|broker| validates(broker)).is_none_or(|first| first.id == node.id);
    // A cluster that rehearses a restore, and so only reads the object store, has no registry and accepts no records
    // anyway.
    let is_rehearsal = image.store_claim().is_some_and(|claim| claim.is_read_only);
    if lacking.is_empty() || !is_reporter || is_rehearsal {
        return Vec::new();
    }

    // `SWITCHES` are the two topic configs that turn validation on, for keys and for values.
    let mut validated = image.configs().iter().filter(|(resource, configs)| {
        let is_on = |key: &&str| configs.get(*key).is_some_and(|value| SchemaOptions::is_turned_on_by(key, value));
        resource.kind == ConfigResourceType::TOPIC && SchemaOptions::SWITCHES.iter().any(is_on)
    });
    let Some((example, _)) = validated.next() else { return Vec::new() };
    let cause = format!(
        "it is Apache Kafka or an older Vltava, or it has no Schema Registry; topics with schema validation: {}, such \
         as {}",
        1 + validated.count(),
        example.name
    );
    // The key names the broker that the condition is about, and `with` fills a placeholder in its text.
    let condition = |id| SCHEMA_VALIDATION_MISSING.because(&cause).key(id).with("example", &example.name);
    lacking.into_iter().map(condition).collect()
}
