//! AssignReplicasToDirs (73), version 0: a broker reports the log directory of each replica (KIP-858).

use metadata::controller::{AssignReplicasToDirs, AssignedTopic, DirectoryAssignment, TopicAssignment};
use metadata::{Answer, Command};
use request_path::request::Context;
use wire::assign_replicas_to_dirs_response::{Directory, Partition, Topic};
use wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};

pub(crate) async fn handle(context: Context, request: AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse {
    let directories = request.directories.into_iter().map(|directory| {
        let topics = directory.topics.into_iter().map(|topic| TopicAssignment {
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(|partition| partition.partition_index).collect(),
        });
        DirectoryAssignment { directory: directory.id, topics: topics.collect() }
    });

    let broker_id = request.broker_id;
    let broker_epoch = request.broker_epoch;
    let command = AssignReplicasToDirs { broker_id, broker_epoch, directories: directories.collect() };
    // `submit` checks ClusterAction and passes the command to the controller. `pick` extracts this command's result
    // from `Answer`, the enum of all commands' results.
    let pick = |answer| if let Answer::AssignReplicasToDirs(result) = answer { Some(result) } else { None };
    let result = super::submit(&context, Command::AssignReplicasToDirs(command), pick).await;
    // An error here is about the whole request, and the response then has no directories. Otherwise the code is NONE,
    // and each partition has its own.
    let error_code = super::code_of(&result);

    let directories = result.unwrap_or_default().into_iter().map(|reported| Directory {
        id: reported.directory,
        topics: reported.topics.iter().map(assigned).collect(),
        ..Default::default()
    });
    AssignReplicasToDirsResponse { error_code, directories: directories.collect(), ..Default::default() }
}

fn assigned(topic: &AssignedTopic) -> Topic {
    let partitions = topic.partitions.iter().map(|(number, result)| Partition {
        partition_index: *number,
        error_code: super::code_of(result),
        ..Default::default()
    });
    Topic { topic_id: topic.topic_id, partitions: partitions.collect(), ..Default::default() }
}
