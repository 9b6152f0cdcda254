//! A connector that is denied more than the topic that it names: each grant is printed, and works when it is pasted.

use serde_json::Value;

use super::Site;

const CREATE: &str = "vltava connect create --set connector.class=FileStream";
const GRANT: &str = "vltava acls add --principal User:connectors --operation";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_whose_pattern_matches_only_hidden_topics_fails_health_until_they_are_granted() {
    let site = Site::start().await;
    let (_, _worker) = site.start_worker().await;
    site.run("vltava topics create orders-eu && echo first | vltava produce orders-eu");
    site.run(&format!("{CREATE}Sink --set name=hidden --set 'topics.regex=orders-.*' --set file=$PWD/files/out"));

    let listed = site.wait_for("vltava cluster conditions --name task-stalled --json", "topics.regex").await;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let grant = listed["conditions"][0]["cause"].as_str().unwrap().split('`').nth(1).unwrap();
    assert_eq!(grant, format!("{GRANT} read --topic=orders- --prefixed"));
    site.wait_for("vltava cluster health || echo unhealthy", "unhealthy").await;

    site.run(grant);
    site.wait_for("cat files/out", "first").await;
    site.wait_for("vltava cluster health > /dev/null && echo passes", "passes").await;

    // The permission to describe them shows the topics, and the consumer is then denied their records.
    site.run(&format!("{GRANT} describe --topic visible && vltava topics create visible"));
    site.run(&format!("{CREATE}Sink --set name=shown --set 'topics.regex=vis.*' --set file=$PWD/files/other"));
    assert_eq!(site.paste_remedy("shown").await, format!("{GRANT} read --topic visible"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_dead_letters_topic_creation_and_transactions_name_their_grants() {
    let site = Site::start().await;
    let (_, _worker) = site.start_worker().await;
    site.run("vltava topics create lines && vltava topics create existing && echo broken | vltava produce lines");
    site.run(&format!("{GRANT} read --topic lines && {GRANT} describe --topic existing --topic described"));

    for (topic, operations) in [("hidden", "create,write"), ("described", "create,write"), ("existing", "write")] {
        site.run(&format!(
            "{CREATE}Sink --set name={topic} --set topics=lines --set file=$PWD/files/{topic} --set errors.tolerance=all \
             --set value.converter=JsonConverter --set errors.deadletterqueue.topic.name={topic}"
        ));
        assert_eq!(site.paste_remedy(topic).await, format!("{GRANT} {operations} --topic {topic}"));
        site.wait_for(&format!("vltava consume {topic} --from earliest"), "broken").await;
    }

    site.run("vltava acls remove --principal User:connectors --transactional-id vltava-connect- --prefixed");
    site.run(&format!(
        "echo first > files/in && {CREATE}Source --set name=reading --set topic=created --set file=$PWD/files/in \
         --set topic.creation.default.partitions=1 --set topic.creation.default.replication.factor=1 \
         --set offsets.storage.topic=positions"
    ));
    assert_eq!(
        site.paste_remedy("reading").await,
        format!("{GRANT} write --transactional-id vltava-connect-reading-0")
    );
    site.wait_for("vltava cluster conditions --name task-failed --json", "--topic positions").await;
    assert_eq!(site.paste_remedy("reading").await, format!("{GRANT} create,read,write --topic positions"));
    site.wait_for("vltava cluster conditions --name task-failed --json", "--topic created").await;
    assert_eq!(site.paste_remedy("reading").await, format!("{GRANT} create,write --topic created"));
    site.wait_for("vltava consume created --from earliest", "first").await;
}
