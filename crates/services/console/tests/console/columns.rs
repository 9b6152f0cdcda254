//! What the chosen columns are used for beyond the list, the links to a group's next record, and doubtful input.

use serde_json::{Value, json};
use vltava_client::{CommittedOffset, TopicPartition};

use crate::support::{self, admin, create_topic};

const ORDERS: [&str; 4] = [r#"{"state":"paid","total":1.50}"#, r#"{"state":"=open"}"#, r#"{"state":"paid"}"#, "poison"];

#[tokio::test(flavor = "multi_thread")]
async fn chosen_columns_are_exported_and_counted() {
    let (broker, browser) = support::open().await;
    create_topic(&admin(&broker), "t", 1).await;
    for value in ORDERS {
        browser.submit("/records/t/produce", &[("value", value)]).await;
    }

    let csv = browser.html("/records/t/export?format=csv&columns=value.state,value.total").await;
    let ends =
        [r#"transaction,"value.state","value.total""#, r#","paid","1.50""#, r#","'=open","#, r#","paid","#, ",,"];
    assert!(csv.lines().count() == 5 && csv.lines().zip(ends).all(|(line, end)| line.ends_with(end)), "{csv}");
    let lines = browser.html("/records/t/export?columns=value.total").await;
    assert!(lines.lines().next().unwrap().ends_with(r#","columns":{"value.total":1.50}}"#), "{lines}");
    assert!(lines.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{lines}");

    assert!(browser.html("/records/t?columns=value.state").await.contains("Count by value.state"));
    let counts = browser.json("/records/t/counts?by=value.state").await;
    let rows: Value =
        counts["rows"].as_array().unwrap().iter().map(|it| json!([it["value"]["text"], it["records"]])).collect();
    assert_eq!(rows, json!([["paid", 2], ["", 1], ["=open", 1]]));
    assert!(browser.html("/records/t/counts?by=value.state&value=paid").await.contains("100.0 %"));
    assert!(browser.get("/records/t/counts?by=key,value").await.text.contains("Count by one field"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_partition_links_to_its_next_record_and_to_a_reset_past_it() {
    let (broker, browser) = support::open().await;
    let admin = admin(&broker);
    create_topic(&admin, "t", 1).await;
    for value in ORDERS {
        browser.submit("/records/t/produce", &[("value", value)]).await;
    }
    let page_at = async |offset| {
        admin.alter_group_offsets("g", [(TopicPartition::new("t", 0), CommittedOffset::new(offset))]).await.unwrap();
        browser.html("/groups/g").await
    };

    let page = page_at(3).await;
    let skip = "groups/g/reset?topic=t&amp;partitions=0&amp;to=offset&amp;value=4";
    assert!(page.contains(r#"href="records/t/0/3""#) && page.contains(skip), "{page}");
    assert!(browser.html(&format!("/{}", skip.replace("&amp;", "&"))).await.contains("skips 1 offset"));
    assert!(!page_at(4).await.contains("Skip</a>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_warn_of_a_number_in_the_wrong_unit() {
    let (_broker, browser) = support::open().await;
    let page = browser.submit("/create-topic", &[("name", "t"), ("configs", "retention.ms=7")]).await;
    assert!(page.contains("notice warn flash") && page.contains("retention.ms=7 is in milliseconds"), "{page}");
    let page = browser.submit("/topics/t/config", &[("key", "retention.ms"), ("value", "7d")]).await;
    assert!(page.contains("notice ok flash"), "{page}");
    let page = browser.submit("/topics/t/config", &[("key", "retention.bytes"), ("value", "10")]).await;
    assert!(page.contains("retention.bytes=10 is in bytes"), "{page}");
    assert!(browser.html("/records/t?since=1800000000").await.contains("is a time in 1970"));
}
