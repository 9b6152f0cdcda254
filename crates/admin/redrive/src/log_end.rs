//! Waits until a partition has committed all records that its leader has now.
//!
//! A send that has timed out can leave its record above the high watermark, where no consumer sees it yet. The admin
//! client lists no such offsets, so this sends its own ListOffsets request, with the replica id for debugging.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use types::{ErrorCode, Offset, TopicPartition};
use vltava_client::AclOperation::Read;
use vltava_client::raw::RawDialer;
use vltava_client::{Admin, ClientConfig};
use wire::list_offsets_request::{Partition, Topic};
use wire::{Api, ListOffsetsRequest, ListOffsetsResponse, frame};

use crate::Error;
use crate::reader::Reader;

/// Every broker with share groups supports this version.
const VERSION: i16 = 5;
const DEBUGGING_REPLICA: i32 = -2;
const LATEST: i64 = -1;
const MAX_RESPONSE_BYTES: u32 = 4096;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the high watermark when it has reached the present log end. Fails after the admin client's timeout.
pub(crate) async fn committed(
    admin: &Admin,
    client: &ClientConfig,
    reader: &Reader,
    partition: &TopicPartition,
) -> Result<Offset, Error> {
    let high_watermark = async || match reader.offsets(partition).await {
        Ok(offsets) => Ok(offsets.end),
        Err(error) => Err(Error::of_topic(partition, error, Read, &partition.topic)),
    };
    let unknown = |cause: String| Error::UnknownEnd(partition.clone(), cause);
    // This comes first, because it names a missing permission, and waits for a leader.
    let mut committed = high_watermark().await?;
    let listed = timeout(admin.timeout(), Box::pin(log_end(admin, client, partition))).await;
    let end = listed.map_err(|error| unknown(error.to_string()))?.map_err(|error| unknown(error.to_string()))?;

    let deadline = Instant::now() + admin.timeout();
    while committed < end {
        if Instant::now() >= deadline {
            return Err(Error::Uncommitted(partition.clone()));
        }
        sleep(POLL_INTERVAL).await;
        committed = high_watermark().await?;
    }
    Ok(committed)
}

async fn log_end(
    admin: &Admin,
    client: &ClientConfig,
    partition: &TopicPartition,
) -> Result<Offset, Box<dyn std::error::Error + Send + Sync>> {
    let described = admin.describe_topics([&*partition.topic]).await.into_values().next().transpose()?;
    let mut partitions = described.into_iter().flat_map(|topic| topic.partitions);
    let leader = partitions.find(|it| it.partition == partition.partition).and_then(|it| it.leader);
    let include_fenced = false;
    let brokers = admin.describe_cluster(include_fenced).await?.nodes;
    let leader = brokers.iter().find(|broker| Some(broker.node.id) == leader).ok_or("it has no leader")?;

    let partitions = vec![Partition { partition_index: partition.partition, timestamp: LATEST, ..Default::default() }];
    let topics = vec![Topic { name: (&*partition.topic).into(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: DEBUGGING_REPLICA, topics, ..Default::default() };
    let request = frame::request_frame(0, Some(&client.client_id), VERSION, &request)?.into_bytes()?;

    let dialer = RawDialer::for_brokers(client.clone(), "vltava-client");
    let mut stream = dialer.connect(&leader.node.address(), admin.timeout()).await?.stream;
    stream.write_all(&request).await?;
    stream.flush().await?;
    let mut response = vec![0; stream.read_u32().await?.min(MAX_RESPONSE_BYTES) as usize];
    stream.read_exact(&mut response).await?;

    let (_, response) = frame::decode_response::<ListOffsetsResponse>(response.into(), Api::ListOffsets, VERSION)?;
    let listed = response.topics.first().and_then(|topic| topic.partitions.first()).ok_or("the response is empty")?;
    match ErrorCode::from_code(listed.error_code) {
        ErrorCode::None => Ok(listed.offset),
        code => Err(code.to_string().into()),
    }
}
