//! Describes the node's partitions, transactions and groups when clients do not finish.

use std::fmt::{Debug, Write};

use vltava_client::{AdminError, IsolationLevel, ListedOffset, OffsetSpec};

use crate::histories::clients::{COPIERS, Clients, READERS, everywhere};
use crate::histories::{COPY, TOPIC};

/// The whole state, with one line for each item.
pub async fn tell(clients: &Clients) -> String {
    let mut told = String::new();
    let mut line = |what: &dyn Debug, state: &dyn Debug| {
        // Writing to a string cannot fail.
        let _ = writeln!(told, "  {what:?}: {state:?}");
    };
    let admin = clients.admin();
    let offset = |listed: Result<ListedOffset, AdminError>| listed.map(|listed| listed.offset);
    for isolation in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted] {
        let asked = everywhere(&[TOPIC, COPY]).into_iter().map(|partition| (partition, OffsetSpec::Latest));
        let ends = admin.list_offsets(asked, isolation).await.into_iter();
        ends.for_each(|(partition, end)| line(&(partition, isolation), &offset(end)));
    }
    for (partition, producers) in admin.describe_producers(everywhere(&[TOPIC, COPY, types::CONSUMER_OFFSETS])).await {
        let open = producers.into_iter().flatten().filter(|it| it.transaction_start_offset.is_some());
        open.for_each(|producer| line(&partition, &producer));
    }
    for (id, transaction) in admin.describe_transactions(["writer-0", "writer-1", "copier-0", "copier-1"]).await {
        line(&id, &transaction);
    }
    for (id, group) in admin.describe_groups([COPIERS, READERS]).await {
        line(&id, &group.as_ref().map(|group| (&group.state, group.members.len())));
        let Ok(group) = group else { continue };
        match admin.group_lag(&group).await {
            Ok(lags) => lags.into_iter().for_each(|(partition, lag)| line(&partition, &lag)),
            Err(error) => line(&id, &error),
        }
    }
    told
}
