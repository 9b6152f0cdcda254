# Generated from crates/base/conditions/src/table.
groups:
  - name: vltava
    rules:
      - alert: VltavaNoQuorum
        expr: 'sum by (namespace, job) (kafka_controller_kafkacontroller_activecontrollercount{job!=""}) == 0'
        for: 2m
        labels: {condition: no-quorum, severity: error}
        annotations:
          summary: 'The controller quorum has no reachable leader, so nothing fails over.'
          description: 'Start the missing controllers, and check with `vltava quorum describe`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaBrokerDown
        expr: 'kafka_controller_kafkacontroller_fencedbrokercount{job!=""} > 0'
        for: 2m
        labels: {condition: broker-down, severity: error}
        annotations:
          summary: 'A broker is fenced. This is a warning if it holds no replica.'
          description: 'Start it; if it is lost for good, run `vltava cluster drain NODE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaOffline
        expr: 'kafka_controller_kafkacontroller_offlinepartitionscount{job!=""} > 0'
        for: 2m
        labels: {condition: offline, severity: error}
        annotations:
          summary: 'Partitions have no leader, and cannot be read or written.'
          description: 'Start their brokers; as a last resort, `vltava partitions elect --unclean --all` may lose records.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaUnderMinIsr
        expr: 'kafka_server_replicamanager_underminisrpartitioncount{job!=""} > 0'
        for: 2m
        labels: {condition: under-min-isr, severity: error}
        annotations:
          summary: 'Partitions are below `min.insync.replicas`, and reject `acks=all` writes.'
          description: 'Start their brokers, and wait with `vltava cluster health --wait 300`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaUnderReplicated
        expr: 'kafka_server_replicamanager_underreplicatedpartitions{job!=""} > 0'
        for: 2m
        labels: {condition: under-replicated, severity: error}
        annotations:
          summary: 'Replicas are outside the ISR.'
          description: 'Start their brokers, and wait with `vltava cluster health --wait 300`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDiskFailed
        expr: 'kafka_log_logmanager_offlinelogdirectorycount{job!=""} > 0'
        for: 2m
        labels: {condition: disk-failed, severity: error}
        annotations:
          summary: 'A log directory is offline.'
          description: 'Repair or replace the disk, restart the broker, and wait with `vltava cluster health --wait 300`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDiskLow
        expr: 'vltava_log_directory_marks_passed{job!=""} > 0'
        for: 2m
        labels: {condition: disk-low, severity: warning}
        annotations:
          summary: 'A log directory has less than 10% free. The alert fires at `vltava.disk.warn.bytes`.'
          description: 'Enlarge the disk, lower retention.bytes or retention.ms, or run `vltava cluster rebalance`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaHungDisk
        expr: 'vltava_condition{job!="",name="hung-disk"} > 0'
        for: 2m
        labels: {condition: hung-disk, severity: error}
        annotations:
          summary: 'A read, a write or an fsync does not return, so the node is unfit.'
          description: 'Check the volume and the kernel log; the node returns by itself, or `vltava cluster drain NODE` moves its replicas away.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaFullDisk
        expr: 'vltava_condition{job!="",name="full-disk"} > 0'
        for: 2m
        labels: {condition: full-disk, severity: error}
        annotations:
          summary: 'A log directory rejects producers for lack of space, so the node is unfit.'
          description: 'Free disk space, enlarge the disk, or lower retention.bytes or retention.ms of the largest topics in `vltava logdirs describe --broker NODE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStaleMetadata
        expr: 'vltava_condition{job!="",name="stale-metadata"} > 0'
        for: 2m
        labels: {condition: stale-metadata, severity: error}
        annotations:
          summary: 'A broker does not apply committed metadata, so it is unfit.'
          description: 'Check the node''s log, its metadata disk and its progress in `vltava quorum describe`, or restart it.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeniedStore
        expr: 'vltava_condition{job!="",name="denied-store"} > 0'
        for: 2m
        labels: {condition: denied-store, severity: error}
        annotations:
          summary: 'A broker''s writes to the object store fail or hang, so it is unfit.'
          description: 'Correct the node''s credentials or its network; `vltava store check FILE` on the node tests them.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaControllerFailing
        expr: 'vltava_condition{job!="",name="controller-failing"} > 0'
        for: 2m
        labels: {condition: controller-failing, severity: error}
        annotations:
          summary: 'A broker''s heartbeats or ISR changes fail. Leaders cannot change their ISRs, and the broker may be fenced.'
          description: 'Start the controllers that `vltava quorum describe` lacks, or correct the broker''s network, its credentials or its ClusterAction permission.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaBrokerUnregistered
        expr: 'vltava_condition{job!="",name="broker-unregistered"} > 0'
        for: 0s
        labels: {condition: broker-unregistered, severity: error}
        annotations:
          summary: 'A broker runs although it has been unregistered. It leads no partitions, and only its log and metrics show this.'
          description: 'Stop it; to register it again, start it with `vltava serve FILE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaInternalTopicMissing
        expr: 'vltava_condition{job!="",name="internal-topic-missing"} > 0'
        for: 2m
        labels: {condition: internal-topic-missing, severity: error}
        annotations:
          summary: 'Clients wait for a coordinator whose topic cannot be created, because it needs more brokers than the cluster has.'
          description: 'Start the missing brokers, or create it with fewer replicas: `vltava topics create KEY FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaLimitReached
        expr: 'vltava_condition{job!="",name="limit-reached"} > 0'
        for: 2m
        labels: {condition: limit-reached, severity: warning}
        annotations:
          summary: 'A node has used 7/8 of a limit on its state, or has rejected work at a limit within the last minute.'
          description: 'Delete what is not needed, make the clients use less, or restart the node with a higher limit: `vltava serve FILE FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaBatchTooLarge
        expr: 'vltava_condition{job!="",name="batch-too-large"} > 0'
        for: 2m
        labels: {condition: batch-too-large, severity: warning}
        annotations:
          summary: 'A broker has rejected a producer''s batch at a limit of its topic within the last minute.'
          description: 'Make the producer send smaller ones, or run `vltava configs alter --topic TOPIC FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaFixedLimitReached
        expr: 'vltava_condition{job!="",name="fixed-limit-reached"} > 0'
        for: 2m
        labels: {condition: fixed-limit-reached, severity: warning}
        annotations:
          summary: 'A node has rejected work at a limit without a key within the last minute.'
          description: 'Make the clients send less at once; `vltava cluster conditions --name fixed-limit-reached` counts the rejections.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaConnectionsRejected
        expr: 'vltava_condition{job!="",name="connections-rejected"} > 0'
        for: 2m
        labels: {condition: connections-rejected, severity: warning}
        annotations:
          summary: 'A node has closed new connections at a connection limit within the last 10 s.'
          description: 'Stop clients that leak connections, or run `vltava configs alter --broker NODE --set KEY=LIMIT`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaOpenFilesLow
        expr: 'vltava_condition{job!="",name="open-files-low"} > 0'
        for: 2m
        labels: {condition: open-files-low, severity: warning}
        annotations:
          summary: 'A node uses 3/4 of its open file limit, so producers to further partitions wait, or has closed new connections for that limit within the last minute.'
          description: 'Restart the node with a higher limit (ulimit -n), as with `prlimit --nofile=LIMIT vltava serve FILE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCertificateExpiring
        expr: 'vltava_condition{job!="",name="certificate-expiring"} > 0'
        for: 2m
        labels: {condition: certificate-expiring, severity: warning}
        annotations:
          summary: 'The certificate of a listener has expired, or expires soon.'
          description: 'Replace its file, which the node loads within 10 s, and check with `vltava cluster conditions --name certificate-expiring`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaGroupDenialsIgnored
        expr: 'vltava_condition{job!="",name="group-denials-ignored"} > 0'
        for: 2m
        labels: {condition: group-denials-ignored, severity: warning}
        annotations:
          summary: 'An ACL denies a group something, but a broker ignores groups.'
          description: 'Set vltava.acl.groups.claim on it to a claim that the tokens have, or deny the groups'' users by name; `vltava acls list` shows the ACLs.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTokenKeysFailing
        expr: 'vltava_condition{job!="",name="token-keys-failing"} > 0'
        for: 2m
        labels: {condition: token-keys-failing, severity: warning}
        annotations:
          summary: 'A node cannot load the keys that verify OAuth tokens. It keeps the keys it has, and disconnects clients whose tokens need newer ones.'
          description: 'Make the JWKS endpoint return its keys; the log has its URL, and so does `vltava configs describe --broker NODE --all` unless it is a Strimzi option.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCorruptLog
        expr: 'vltava_condition{job!="",name="corrupt-log"} > 0'
        for: 2m
        labels: {condition: corrupt-log, severity: error}
        annotations:
          summary: 'A replica is corrupt and not repaired yet.'
          description: 'Start all replicas; if this stays, run `vltava log verify PATH` and restore a backup.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaRecordsLost
        expr: 'vltava_condition{job!="",name="records-lost"} > 0'
        for: 0s
        labels: {condition: records-lost, severity: error}
        annotations:
          summary: 'A partition came back shorter than its high watermark was. This is stored until a dismissal.'
          description: 'Produce them again if they are needed, and check the offsets of their consumers; then dismiss this with `vltava configs alter --broker-defaults --set vltava.lost.records.dismissed.ms=TIME`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTruncatedCommitted
        expr: 'vltava_condition{job!="",name="truncated-committed"} > 0'
        for: 0s
        labels: {condition: truncated-committed, severity: error}
        annotations:
          summary: 'A broker has a copy of committed records that it truncated.'
          description: 'Read the copy with `vltava log dump --records PATH`; if its records are needed, run `vltava log resend PATH` on one of the brokers that have a copy; then run `rm -r PATH`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTruncatedAfterOutage
        expr: 'vltava_condition{job!="",name="truncated-after-outage"} > 0'
        for: 0s
        labels: {condition: truncated-after-outage, severity: error}
        annotations:
          summary: 'A broker has a copy of records that it truncated after an election outside the ISR. They may have been committed.'
          description: 'Read the copy with `vltava log dump --records PATH`; if its records are needed, run `vltava log resend PATH` on one of the brokers that have a copy; then run `rm -r PATH`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTruncatedUnconfirmed
        expr: 'vltava_condition{job!="",name="truncated-unconfirmed"} > 0'
        for: 2m
        labels: {condition: truncated-unconfirmed, severity: warning}
        annotations:
          summary: 'A broker has a copy of batches that it truncated because they followed a torn or corrupt one.'
          description: 'Read the copy with `vltava log dump --records PATH`; if its records are needed, run `vltava log resend PATH` on one of the brokers that have a copy; then run `rm -r PATH`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaJournalUnplaced
        expr: 'vltava_condition{job!="",name="journal-unplaced"} > 0'
        for: 0s
        labels: {condition: journal-unplaced, severity: error}
        annotations:
          summary: 'A broker has a copy of journal entries that did not continue their segment.'
          description: 'Read the copy with `vltava log dump --records PATH`; if its records are needed, run `vltava log resend PATH` on one of the brokers that have a copy; then run `rm -r PATH`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMissingRecords
        expr: 'vltava_condition{job!="",name="missing-records"} > 0'
        for: 2m
        labels: {condition: missing-records, severity: error}
        annotations:
          summary: 'A replica starts later than its leader, and is about to be fetched again.'
          description: 'If this stays, repair the log of the leader that `vltava topics describe TOPIC` shows; or, if that log is intact, stop this broker and run `rm -r PATH`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStrayLog
        expr: 'vltava_condition{job!="",name="stray-log"} > 0'
        for: 2m
        labels: {condition: stray-log, severity: warning}
        annotations:
          summary: 'A broker has set a log aside.'
          description: 'Check the log with `vltava log dump PATH`, and run `rm -r PATH` when the ISR is complete.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCorruptJournal
        expr: 'vltava_condition{job!="",name="corrupt-journal"} > 0'
        for: 0s
        labels: {condition: corrupt-journal, severity: error}
        annotations:
          summary: 'A node found its journal corrupt or missing after a power failure.'
          description: 'Check the disk; find the partitions without another replica with `vltava topics describe --long`, and resend their last records; then run `rm PATH`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaLeaderUnreachable
        expr: 'vltava_condition{job!="",name="leader-unreachable"} > 0'
        for: 2m
        labels: {condition: leader-unreachable, severity: error}
        annotations:
          summary: 'A follower cannot fetch from a leader that is not fenced.'
          description: 'Correct the network, the credentials or advertised.listeners of broker NODE; if it is lost for good, run `vltava cluster drain NODE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaReplicaStuck
        expr: 'vltava_condition{job!="",name="replica-stuck"} > 0'
        for: 2m
        labels: {condition: replica-stuck, severity: error}
        annotations:
          summary: 'The leader rejects the fetches of one replica, or the replica cannot be written.'
          description: 'Remove the cause, or move the broker''s replicas away with `vltava cluster drain NODE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCompactionFailed
        expr: 'vltava_condition{job!="",name="compaction-failed"} > 0'
        for: 2m
        labels: {condition: compaction-failed, severity: warning}
        annotations:
          summary: 'A compacted log cannot be compacted, so it grows.'
          description: 'Check the log with `vltava log verify PATH`, remove the cause, and restart the broker.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTransactionHanging
        expr: 'vltava_condition{job!="",name="transaction-hanging"} > 0'
        for: 2m
        labels: {condition: transaction-hanging, severity: error}
        annotations:
          summary: 'A transaction has been open for longer than `transaction.max.timeout.ms`, so `read_committed` consumers are blocked.'
          description: 'If `vltava transactions find-hanging TOPIC:PARTITION --longer-than-ms TIMEOUT` lists it, run `vltava transactions abort TOPIC:PARTITION --start-offset OFFSET`; otherwise its coordinator is down.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCompactionWaits
        expr: 'vltava_condition{job!="",name="compaction-waits"} > 0'
        for: 2m
        labels: {condition: compaction-waits, severity: warning}
        annotations:
          summary: 'Compacted logs keep tombstones for an absent replica.'
          description: 'Start broker NODE or make it reachable; if it is lost for good, run `vltava cluster drain NODE`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaProducersRejected
        expr: 'vltava_condition{job!="",name="producers-rejected"} > 0'
        for: 2m
        labels: {condition: producers-rejected, severity: warning}
        annotations:
          summary: 'A topic has too many producer ids, and rejects new producers.'
          description: 'Make the applications reuse their producers; idle ones expire after an hour, or sooner after `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are needed, raise vltava.memory.bytes.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaProducersEvicted
        expr: 'vltava_condition{job!="",name="producers-evicted"} > 0'
        for: 2m
        labels: {condition: producers-evicted, severity: warning}
        annotations:
          summary: 'A partition has evicted idle producers within the last five minutes.'
          description: 'Make the applications reuse their producers, or expire idle ones sooner with `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are needed, raise vltava.max.producers.per.partition and vltava.memory.bytes.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLetterTopicMissing
        expr: 'vltava_condition{job!="",name="dead-letter-topic-missing"} > 0'
        for: 2m
        labels: {condition: dead-letter-topic-missing, severity: error}
        annotations:
          summary: 'A share group''s dead letter topic does not exist. Its letters wait.'
          description: 'Run `vltava topics create TARGET --config errors.deadletterqueue.group.enable=true`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLettersRejected
        expr: 'vltava_condition{job!="",name="dead-letters-rejected"} > 0'
        for: 2m
        labels: {condition: dead-letters-rejected, severity: error}
        annotations:
          summary: 'A setting of a dead letter topic rejects even a letter without a copy. The letters wait.'
          description: 'Run `vltava configs alter --topic TARGET --set SETTING`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLetterTopicUnusable
        expr: 'vltava_condition{job!="",name="dead-letter-topic-unusable"} > 0'
        for: 2m
        labels: {condition: dead-letter-topic-unusable, severity: error}
        annotations:
          summary: 'A share group has dead letters to write, but names no topic that can take them. The letters wait.'
          description: 'Name another topic with `vltava configs alter --group GROUP --set errors.deadletterqueue.topic.name=OTHER`, and create it with `vltava topics create OTHER --if-not-exists --config errors.deadletterqueue.group.enable=true`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLetterCopyFailing
        expr: 'vltava_condition{job!="",name="dead-letter-copy-failing"} > 0'
        for: 2m
        labels: {condition: dead-letter-copy-failing, severity: error}
        annotations:
          summary: 'A record cannot be read for its dead letter. The letters from that record on wait.'
          description: 'Repair the log or the object store, or write the letters without copies: `vltava configs alter --group GROUP --set errors.deadletterqueue.copy.record.enable=false`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLettersFailing
        expr: 'vltava_condition{job!="",name="dead-letters-failing"} > 0'
        for: 2m
        labels: {condition: dead-letters-failing, severity: error}
        annotations:
          summary: 'Writes to a dead letter topic fail or hang, as when it has no leader or too small an ISR. The letters wait.'
          description: 'Start the replicas that `vltava topics describe TARGET` lacks, and with ACLs give the brokers Write; after NOT_ENOUGH_REPLICAS, `vltava configs alter --topic TARGET --set min.insync.replicas=1` accepts fewer.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLetterLoop
        expr: 'vltava_condition{job!="",name="dead-letter-loop"} > 0'
        for: 2m
        labels: {condition: dead-letter-loop, severity: warning}
        annotations:
          summary: 'Within the last five minutes, a share group has failed a dead letter that came from its own dead letter topic.'
          description: 'Name another topic with `vltava configs alter --group GROUP --set errors.deadletterqueue.topic.name=OTHER`, and create it with `vltava topics create OTHER --if-not-exists --config errors.deadletterqueue.group.enable=true`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDeadLettersDisabled
        expr: 'vltava_condition{job!="",name="dead-letters-disabled"} > 0'
        for: 2m
        labels: {condition: dead-letters-disabled, severity: warning}
        annotations:
          summary: 'A share group has a dead letter topic, but the cluster''s `share.version` is 1. Failed records get no letter.'
          description: 'Run `vltava features upgrade share.version=2`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaShareRecordsDeleted
        expr: 'vltava_condition{job!="",name="share-records-deleted"} > 0'
        for: 0s
        labels: {condition: share-records-deleted, severity: error}
        annotations:
          summary: 'Retention or DeleteRecords has removed records before a share group had finished them.'
          description: 'Produce them again if they are needed, raise the topic''s retention or add workers, and dismiss this with `vltava configs alter --group GROUP --set vltava.share.deleted.records.dismissed.ms=TIME`; if the group is no longer used, delete it.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaShareWindowBlocked
        expr: 'vltava_condition{job!="",name="share-window-blocked"} > 0'
        for: 2m
        labels: {condition: share-window-blocked, severity: warning}
        annotations:
          summary: 'A share partition''s window is full, and has not moved for longer than a lock lasts.'
          description: 'Finish or stop the worker that holds the first record, or run `vltava configs alter --group GROUP --set SETTING`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaShareStateFailing
        expr: 'vltava_condition{job!="",name="share-state-failing"} > 0'
        for: 2m
        labels: {condition: share-state-failing, severity: error}
        annotations:
          summary: 'The state of a share partition cannot be created, read or written, so it is not assigned or delivers nothing.'
          description: 'Start the replicas that `vltava topics describe __share_group_state` lacks; after POLICY_VIOLATION, raise vltava.offset.memory.bytes; after INVALID_REQUEST, restart the group''s consumers.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaShareStateCompacted
        expr: 'vltava_condition{job!="",name="share-state-compacted"} > 0'
        for: 2m
        labels: {condition: share-state-compacted, severity: warning}
        annotations:
          summary: '`__share_group_state` is compacted. The share coordinators need all its updates, and delete old ones themselves.'
          description: 'Run `vltava configs alter --topic TOPIC --set cleanup.policy=delete`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaGroupUnassigned
        expr: 'vltava_condition{job!="",name="group-unassigned"} > 0'
        for: 2m
        labels: {condition: group-unassigned, severity: error}
        annotations:
          summary: 'A group''s assignment does not fit into memory or into one batch. Its members keep the partitions that they have.'
          description: 'Delete unused groups, or restart the node with a higher limit: `vltava serve FILE FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStateTooLarge
        expr: 'vltava_condition{job!="",name="state-too-large"} > 0'
        for: 2m
        labels: {condition: state-too-large, severity: error}
        annotations:
          summary: 'Within the last minute, the records of a group, a share partition or a transaction did not fit into one batch of their internal topic. Its requests fail.'
          description: 'Run `vltava configs alter --topic TOPIC FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCoordinatorFailing
        expr: 'vltava_condition{job!="",name="coordinator-failing"} > 0'
        for: 2m
        labels: {condition: coordinator-failing, severity: error}
        annotations:
          summary: 'A group, transaction or share coordinator cannot load or write its partition, so it rejects requests.'
          description: 'Start the replicas that `vltava topics describe TOPIC` lacks, and repair a corrupt log or a full disk; to write with fewer replicas, run `vltava configs alter --topic TOPIC --set min.insync.replicas=1`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTransactionMarkersFailing
        expr: 'vltava_condition{job!="",name="transaction-markers-failing"} > 0'
        for: 2m
        labels: {condition: transaction-markers-failing, severity: error}
        annotations:
          summary: 'Transactions cannot end, because their markers cannot be written to a partition. Their producers wait.'
          description: 'Start the replicas that `vltava topics describe TOPIC` lacks; to write with fewer replicas, run `vltava configs alter --topic TOPIC --set min.insync.replicas=1`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreFailing
        expr: 'vltava_condition{job!="",name="store-failing"} > 0'
        for: 2m
        labels: {condition: store-failing, severity: error}
        annotations:
          summary: 'A broker cannot use the object store. A second condition often names the remedy.'
          description: 'Follow the broker''s other store conditions, if any, before the disks fill; `vltava store check FILE` on that node tests the store.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreWrongUrl
        expr: 'vltava_condition{job!="",name="store-wrong-url"} > 0'
        for: 0s
        labels: {condition: store-wrong-url, severity: error}
        annotations:
          summary: 'A broker''s `vltava.store.url` is not the one that the cluster remembers.'
          description: 'Correct the URL and restart the node, as with `vltava serve FILE --set vltava.store.url=URL`; if the store was moved on purpose, run `vltava store claim FILE --cluster-id CLUSTER --incarnation INCARNATION`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreForeign
        expr: 'vltava_condition{job!="",name="store-foreign"} > 0'
        for: 0s
        labels: {condition: store-foreign, severity: error}
        annotations:
          summary: 'The store belongs to an unrelated cluster, or to an earlier one with the same id.'
          description: 'Restart each node with a prefix of this cluster''s own, as with `vltava serve FILE --set vltava.store.url=URL`; if this cluster replaces one that has lost its disks, restore that one instead.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreTaken
        expr: 'vltava_condition{job!="",name="store-taken"} > 0'
        for: 0s
        labels: {condition: store-taken, severity: error}
        annotations:
          summary: 'A restore has taken the store from this cluster.'
          description: 'If this cluster was replaced, stop it; otherwise stop the other one and run `vltava store claim FILE --set vltava.store.url=URL --cluster-id CLUSTER --incarnation INCARNATION`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreLost
        expr: 'vltava_condition{job!="",name="store-lost"} > 0'
        for: 2m
        labels: {condition: store-lost, severity: error}
        annotations:
          summary: 'The store is empty, although the cluster has used it.'
          description: 'Correct the endpoint, mount the directory or put the objects back; if they are lost, continue with what the disks hold: `vltava store claim FILE --set vltava.store.url=URL --cluster-id CLUSTER --incarnation INCARNATION --accept-loss`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreObjectMissing
        expr: 'vltava_condition{job!="",name="store-object-missing"} > 0'
        for: 2m
        labels: {condition: store-object-missing, severity: error}
        annotations:
          summary: 'Records are only in the store, and their object is missing or corrupt.'
          description: 'Put a copy of the object back, or delete all records up to its end with `vltava topics delete-records TOPIC:PARTITION=OFFSET`, which needs delete in cleanup.policy.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreRecordsLost
        expr: 'vltava_condition{job!="",name="store-records-lost"} > 0'
        for: 0s
        labels: {condition: store-records-lost, severity: warning}
        annotations:
          summary: 'A restore or a rebuild has lost records. The WAL objects after them are kept.'
          description: 'Produce again what is needed; `vltava store dismiss FILE --set vltava.store.url=URL --topic-id=ID` then lets the brokers delete those objects.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreSegmentLimit
        expr: 'vltava_condition{job!="",name="store-segment-limit"} > 0'
        for: 2m
        labels: {condition: store-segment-limit, severity: error}
        annotations:
          summary: 'The cluster has as many remote segments as a broker''s memory allows.'
          description: 'Lower the retention of tiered topics, or restart each broker with a higher limit: `vltava serve FILE FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreCatalogUnavailable
        expr: 'vltava_condition{job!="",name="store-catalog-unavailable"} > 0'
        for: 2m
        labels: {condition: store-catalog-unavailable, severity: error}
        annotations:
          summary: 'A broker cannot create, read or write `__remote_log_metadata`.'
          description: 'Start the brokers that `vltava cluster describe --fenced` shows as fenced, and correct the ACLs; if its replicas are lost and all brokers run Vltava, `vltava topics delete __remote_log_metadata -X client.id=__admin_client` has it rebuilt from the store.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTieringStalled
        expr: 'vltava_condition{job!="",name="tiering-stalled"} > 0'
        for: 2m
        labels: {condition: tiering-stalled, severity: warning}
        annotations:
          summary: 'A replica''s segments are not copied, compacted or deleted, so its disk fills.'
          description: 'Remove the cause, and the broker continues by itself; `vltava store check FILE` on that node tests the store.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaDisklessBacklog
        expr: 'vltava_condition{job!="",name="diskless-backlog"} > 0'
        for: 2m
        labels: {condition: diskless-backlog, severity: error}
        annotations:
          summary: 'Records of a diskless topic in mode `never` have waited over 5 s for their upload, and `acks=all` waits with them.'
          description: 'Remove the cause, or acknowledge records before their upload: `vltava configs alter --topic TOPIC --set vltava.diskless.direct=always`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaBackupBehind
        expr: 'vltava_condition{job!="",name="backup-behind"} > 0'
        for: 2m
        labels: {condition: backup-behind, severity: warning}
        annotations:
          summary: 'Metadata, group offsets or records do not reach the bucket, so a restore would lose more than it should.'
          description: 'Remove the cause, and the broker continues by itself; `vltava store check FILE` on that node tests the store.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaRebuildStalled
        expr: 'vltava_condition{job!="",name="rebuild-stalled"} > 0'
        for: 2m
        labels: {condition: rebuild-stalled, severity: error}
        annotations:
          summary: 'An elected replica cannot recover its records from the bucket, so its partition is unavailable.'
          description: 'Remove the cause, and the broker continues by itself; `vltava store check FILE` on that node tests the store.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStoreCleanupFailing
        expr: 'vltava_condition{job!="",name="store-cleanup-failing"} > 0'
        for: 2m
        labels: {condition: store-cleanup-failing, severity: warning}
        annotations:
          summary: 'Objects that are no longer needed cannot be deleted, such as those of a deleted topic.'
          description: 'Remove the cause, and the broker continues by itself; `vltava store check FILE` on that node tests the store.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorFailed
        expr: 'vltava_condition{job!="",name="mirror-failed"} > 0'
        for: 0s
        labels: {condition: mirror-failed, severity: error}
        annotations:
          summary: 'The copy of a mirrored topic would be wrong if it continued.'
          description: 'Keep the copy and make it writable with `vltava mirrors failover MIRROR --topics PATTERN`, or copy it again with `vltava topics delete TOPIC`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorTopicNotCopied
        expr: 'vltava_condition{job!="",name="mirror-topic-not-copied"} > 0'
        for: 2m
        labels: {condition: mirror-topic-not-copied, severity: error}
        annotations:
          summary: 'A topic of the source matches a mirror, but is not being copied. A failover would lose all of it.'
          description: 'Correct the cause, or run `vltava mirrors VERB MIRROR FLAGS...` to EFFECT.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorPatternUnmatched
        expr: 'vltava_condition{job!="",name="mirror-pattern-unmatched"} > 0'
        for: 2m
        labels: {condition: mirror-pattern-unmatched, severity: warning}
        annotations:
          summary: 'A pattern in `topics.include` or `groups.include` matches nothing at the source.'
          description: 'Correct the pattern, or remove it with `vltava mirrors alter MIRROR --config SETTING`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorStalled
        expr: 'vltava_condition{job!="",name="mirror-stalled"} > 0'
        for: 2m
        labels: {condition: mirror-stalled, severity: warning}
        annotations:
          summary: 'A mirror does not fetch. It keeps trying.'
          description: 'Correct the cause; if the source is gone, run `vltava mirrors failover MIRROR FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorPaused
        expr: 'vltava_condition{job!="",name="mirror-paused"} > 0'
        for: 2m
        labels: {condition: mirror-paused, severity: warning}
        annotations:
          summary: 'A mirror is paused.'
          description: 'Run `vltava mirrors resume MIRROR`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorLag
        expr: 'vltava_condition{job!="",name="mirror-lag"} > 0'
        for: 2m
        labels: {condition: mirror-lag, severity: warning}
        annotations:
          summary: 'A mirror is over a minute behind.'
          description: 'Remove its rate limit with `vltava mirrors alter MIRROR --rate 0`, and check the network and its quota at the source.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorSync
        expr: 'vltava_condition{job!="",name="mirror-sync"} > 0'
        for: 2m
        labels: {condition: mirror-sync, severity: warning}
        annotations:
          summary: 'A mirror cannot copy configs, group offsets or ACLs, cannot check for missed tombstones, or has suspended retention after a failover.'
          description: 'Correct the cause, or run `vltava mirrors VERB MIRROR FLAGS...` to EFFECT.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorWaiting
        expr: 'vltava_condition{job!="",name="mirror-waiting"} > 0'
        for: 2m
        labels: {condition: mirror-waiting, severity: warning}
        annotations:
          summary: 'A switch, or the truncation on the way back, waits for a broker or a group. The topics are read-only until then.'
          description: 'Correct the cause, then run `vltava mirrors VERB MIRROR FLAGS...`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorLeftBehind
        expr: 'vltava_condition{job!="",name="mirror-left-behind"} > 0'
        for: 0s
        labels: {condition: mirror-left-behind, severity: warning}
        annotations:
          summary: 'After a switch, the source has records that are not here.'
          description: 'Stop the source''s producers, recover the records, and run `vltava mirrors dismiss MIRROR --topics PATTERN`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorRecordsSkipped
        expr: 'vltava_condition{job!="",name="mirror-records-skipped"} > 0'
        for: 0s
        labels: {condition: mirror-records-skipped, severity: warning}
        annotations:
          summary: 'The source has deleted records before they were copied. The copy continues after them.'
          description: 'Check whether a consumer in this cluster needed them, then run `vltava mirrors dismiss MIRROR --topics PATTERN`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaMirrorRehearsal
        expr: 'vltava_condition{job!="",name="mirror-rehearsal"} > 0'
        for: 2m
        labels: {condition: mirror-rehearsal, severity: warning}
        annotations:
          summary: 'A failover is being rehearsed, so the standby does not follow the primary.'
          description: 'Stop the applications here, and discard what they wrote with `vltava mirrors rejoin MIRROR --truncate`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStateNotBackedUp
        expr: 'vltava_condition{job!="",name="state-not-backed-up"} > 0'
        for: 2m
        labels: {condition: state-not-backed-up, severity: warning}
        annotations:
          summary: 'The cluster has a backup, but a topic with a service''s or an application''s state is not in it.'
          description: 'Run `vltava configs alter --topic TOPIC --set diskless.enable=true --set vltava.diskless.direct=always`, or accept the loss by setting diskless.enable=false.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaStateNotMirrored
        expr: 'vltava_condition{job!="",name="state-not-mirrored"} > 0'
        for: 2m
        labels: {condition: state-not-mirrored, severity: warning}
        annotations:
          summary: 'A mirror copies a group''s offsets, but not a topic that the group''s application needs.'
          description: 'Run `vltava mirrors alter MIRROR --config topics.include+=PATTERN`, or accept the loss by adding the topic to topics.exclude.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaGroupConfigsNotMirrored
        expr: 'vltava_condition{job!="",name="group-configs-not-mirrored"} > 0'
        for: 2m
        labels: {condition: group-configs-not-mirrored, severity: warning}
        annotations:
          summary: 'A mirror cannot copy a group''s configs, such as a queue''s dead letter topic.'
          description: 'Correct this, or set them here, as in `vltava configs alter --group GROUP --set SETTING`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaConnectorFailed
        expr: 'vltava_condition{job!="",name="connector-failed"} > 0'
        for: 2m
        labels: {condition: connector-failed, severity: error}
        annotations:
          summary: 'A connector cannot divide its work into tasks, or cannot store their configurations.'
          description: 'Remove the cause, and run `vltava connect restart CONNECTOR --only-failed --url URL`; `vltava connect status CONNECTOR --url URL` shows the whole error.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTaskFailed
        expr: 'vltava_condition{job!="",name="task-failed"} > 0'
        for: 2m
        labels: {condition: task-failed, severity: error}
        annotations:
          summary: 'A connector''s task has failed. The condition lasts through automatic restarts until the task works again.'
          description: 'Remove the cause, and run `vltava connect restart CONNECTOR --only-failed --url URL`; `vltava connect status CONNECTOR --url URL` shows the whole error.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTaskStalled
        expr: 'vltava_condition{job!="",name="task-stalled"} > 0'
        for: 2m
        labels: {condition: task-stalled, severity: error}
        annotations:
          summary: 'A task is `RUNNING`, but keeps retrying or waiting for Kafka or for the other system.'
          description: 'Remove the cause, and the task continues; `vltava connect status CONNECTOR --url URL` shows its details, and `vltava connect restart CONNECTOR --task TASK --url URL` ends a call that hangs.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTaskDegraded
        expr: 'vltava_condition{job!="",name="task-degraded"} > 0'
        for: 2m
        labels: {condition: task-degraded, severity: warning}
        annotations:
          summary: 'A task runs, but a side job of it keeps failing, such as reading signals or copying topic configurations.'
          description: 'Remove the cause, and the task continues; `vltava connect status CONNECTOR --url URL` shows its details.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCopyDiffers
        expr: 'vltava_condition{job!="",name="copy-differs"} > 0'
        for: 0s
        labels: {condition: copy-differs, severity: warning}
        annotations:
          summary: 'Rows of a captured table changed without records, as in a skipped TRUNCATE. This is stored until a snapshot of the table or a dismissal. `vltava tables empty TOPIC` empties an Iceberg table.'
          description: 'Empty COPIES, and run `vltava connect snapshot CONNECTOR TABLE --wait --url URL`; or accept the difference with `vltava connect dismiss CONNECTOR KEY --url URL`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaCopyUnverified
        expr: 'vltava_condition{job!="",name="copy-unverified"} > 0'
        for: 0s
        labels: {condition: copy-unverified, severity: warning}
        annotations:
          summary: 'A connector has missed or misapplied changes, and no snapshot of one table repairs that. This is stored until a dismissal.'
          description: 'Compare and repair the copy, and run `vltava connect dismiss CONNECTOR KEY --url URL`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaWorkerStalled
        expr: 'vltava_condition{job!="",name="worker-stalled"} > 0'
        for: 2m
        labels: {condition: worker-stalled, severity: error}
        annotations:
          summary: 'A Connect worker cannot reach the cluster, use an internal topic, or join its group.'
          description: 'Correct the worker''s address, credentials or ACLs, or what `vltava cluster health` finds; the worker keeps retrying.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaWorkerOnStandby
        expr: 'vltava_condition{job!="",name="worker-on-standby"} > 0'
        for: 2m
        labels: {condition: worker-on-standby, severity: warning}
        annotations:
          summary: 'A worker''s internal topics are read-only copies, so it runs no connector before the switch.'
          description: 'Nothing, while this cluster is the standby; a switch such as `vltava mirrors promote MIRROR` starts the connectors.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaRegistryFailing
        expr: 'vltava_condition{job!="",name="registry-failing"} > 0'
        for: 2m
        labels: {condition: registry-failing, severity: error}
        annotations:
          summary: 'A Schema Registry cannot read its topic, or its last write has failed. It still serves the schemas that it has loaded.'
          description: 'Correct the registry''s address, credentials or ACLs, or the topic that `vltava topics describe TOPIC` shows.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaProxyFailing
        expr: 'vltava_condition{job!="",name="proxy-failing"} > 0'
        for: 2m
        labels: {condition: proxy-failing, severity: error}
        annotations:
          summary: 'A REST proxy cannot deliver records, or cannot join the group in which proxies find each other.'
          description: 'Correct the proxy''s address, credentials or ACLs, or what `vltava cluster health` finds.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaProxyAtLimit
        expr: 'vltava_condition{job!="",name="proxy-at-limit"} > 0'
        for: 2m
        labels: {condition: proxy-at-limit, severity: warning}
        annotations:
          summary: 'A REST proxy has just rejected requests with status 429.'
          description: 'Raise KEY or add a proxy; `vltava groups list` shows the consumers and queues.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaServiceOpen
        expr: 'vltava_condition{job!="",name="service-open"} > 0'
        for: 0s
        labels: {condition: service-open, severity: error}
        annotations:
          summary: 'The cluster has authentication or ACLs, but a service lets anyone on the network use its own permissions.'
          description: 'Make the service authenticate its callers, or accept the risk by setting its key http.authentication=none; restart it, and run `vltava cluster conditions --name service-open`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaServiceStopped
        expr: 'vltava_condition{job!="",name="service-stopped"} > 0'
        for: 0s
        labels: {condition: service-stopped, severity: error}
        annotations:
          summary: 'A service is configured in a node, but could not start or has ended.'
          description: 'Remove the cause, stop the node, test its configuration with `vltava serve FILE --check`, and start it.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableStopped
        expr: 'vltava_condition{job!="",name="table-stopped"} > 0'
        for: 0s
        labels: {condition: table-stopped, severity: error}
        annotations:
          summary: 'A table cannot continue without a gap: its topic was recreated, or records were deleted before they were written.'
          description: 'Keep its rows and continue with `vltava tables resume TOPIC --url URL`, or discard them and rebuild it from the topic with `vltava tables drop TOPIC --discard-rows --url URL`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableStalled
        expr: 'vltava_condition{job!="",name="table-stalled"} > 0'
        for: 2m
        labels: {condition: table-stalled, severity: error}
        annotations:
          summary: 'A table''s writer keeps retrying the catalog, the store, the Schema Registry or the topic.'
          description: 'Remove the cause, and the table continues; `vltava tables describe TOPIC --url URL` shows its lag.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableDiffers
        expr: 'vltava_condition{job!="",name="table-differs"} > 0'
        for: 0s
        labels: {condition: table-differs, severity: warning}
        annotations:
          summary: 'A table continues, but may have rows that its topic lacks, as after a failover. This is stored until a dismissal.'
          description: 'Accept the difference with `vltava tables resume TOPIC --url URL`, or discard the rows and rebuild the table from the topic with `vltava tables drop TOPIC --discard-rows --url URL`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableColumnErrors
        expr: 'vltava_condition{job!="",name="table-column-errors"} > 0'
        for: 2m
        labels: {condition: table-column-errors, severity: warning}
        annotations:
          summary: 'The values of one field keep failing to fit their column.'
          description: 'Declare a type that fits with `vltava configs alter --topic TOPIC --set SETTING`, and write the rows again with `vltava tables rebuild TOPIC --url URL`; or correct the producer.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableRecordErrors
        expr: 'vltava_condition{job!="",name="table-record-errors"} > 0'
        for: 2m
        labels: {condition: table-record-errors, severity: warning}
        annotations:
          summary: 'Records keep having errors that concern no single column, as when they cannot be decoded or have no key.'
          description: 'Correct the producer or the key vltava.table.format, and accept the rows that have errors with `vltava tables resume TOPIC --url URL`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableFull
        expr: 'vltava_condition{job!="",name="table-full"} > 0'
        for: 2m
        labels: {condition: table-full, severity: warning}
        annotations:
          summary: 'A table has 1,000 columns, so new fields get none. Mostly, a JSON object is used as a map.'
          description: 'Store that as one column with `vltava configs alter --topic TOPIC --set SETTING`, and write the rows again with `vltava tables rebuild TOPIC --url URL`.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableUnmaintained
        expr: 'vltava_condition{job!="",name="table-unmaintained"} > 0'
        for: 2m
        labels: {condition: table-unmaintained, severity: warning}
        annotations:
          summary: 'Merging a table''s files or deleting its old ones fails.'
          description: 'Remove the cause, and it continues; `vltava tables describe TOPIC --url URL` shows the files.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
      - alert: VltavaTableWriterStalled
        expr: 'vltava_condition{job!="",name="table-writer-stalled"} > 0'
        for: 2m
        labels: {condition: table-writer-stalled, severity: error}
        annotations:
          summary: 'A process that writes tables cannot list the topics or join its group.'
          description: 'Correct its address, credentials or ACLs, or what `vltava cluster health` finds; it keeps retrying.'
          details: '`vltava cluster health` has the subject, the cause and the exact command.'
