//! Creates a topic, describes it, and lists the groups of a cluster.
//!
//! ```text
//! cargo run -p vltava-client --example admin -- localhost:9092 orders
//! ```

use vltava_client::{Admin, AdminConfig, ErrorCode, Execution, GroupFilter, NewTopic};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let servers = arguments.next().unwrap_or_else(|| "localhost:9092".to_owned());
    let topic = arguments.next().unwrap_or_else(|| "orders".to_owned());
    let admin = Admin::new(AdminConfig::new(servers))?;

    for (name, outcome) in admin.create_topics([NewTopic::new(&topic, 3, 1)], Execution::Apply).await {
        match outcome {
            Ok(created) => println!("created {name} with id {}", created.id),
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => println!("{name} is there already"),
            Err(error) => return Err(error.into()),
        }
    }
    for (name, outcome) in admin.describe_topics([topic]).await {
        for partition in outcome?.partitions {
            println!("{name}-{}: leader {:?}, in sync {:?}", partition.partition, partition.leader, partition.isr);
        }
    }
    for group in admin.list_groups(&GroupFilter::default()).await?.found {
        println!("group {}: {}", group.group_id, group.state);
    }
    Ok(())
}
