# Generated from crates/base/conditions/src: recording_rules.yaml, and one alert for each row of the table.
groups:
  - name: vltava
    rules:
      # What the alerts share. A name starts with its level: one series for each instance, broker, cause or cluster.
      # A rule reads the results of the rules above it, so keep their order, and keep them in the group of the alerts.

      # The node id of each target, as the label `broker`. A dead node no longer reports it.
      - record: instance:vltava_node_id:last1d
        expr: label_replace(last_over_time(kafka_server_app_info{job!=""}[1d]), "broker", "$1", "id", "(.+)")

      # The nodes that may still be catching up after a restart. One that keeps restarting gets no such time.
      - record: instance:vltava_starting:seconds
        expr: |
          time() - process_start_time_seconds{job!=""} < 300
          unless changes(process_start_time_seconds{job!=""}[30m]) > 1

      # The nodes beside an active controller. A partitioned node reports stale metadata, so their view is not used.
      - record: instance:vltava_inactive_controller:info
        expr: |
          kafka_controller_kafkacontroller_activecontrollercount{job!=""} == 0
          and on (namespace, job, cluster) kafka_controller_kafkacontroller_activecontrollercount{job!=""} == 1

      # The partitions without a leader, as the active controller sees them, or as all nodes do if there is none.
      - record: instance:vltava_offline_partitions:current
        expr: |
          kafka_controller_kafkacontroller_offlinepartitionscount{job!=""}
          unless on (namespace, job, cluster, instance) instance:vltava_inactive_controller:info

      # The number of active controllers. It is absent if no node responds.
      - record: cluster:vltava_active_controllers:sum
        expr: sum by (namespace, job, cluster) (kafka_controller_kafkacontroller_activecontrollercount{job!=""})

      # The clusters in which a node has responded within the last hour, and none does now.
      - record: cluster:vltava_silent:count
        expr: |
          count by (namespace, job, cluster) (last_over_time(kafka_controller_kafkacontroller_activecontrollercount{job!=""}[1h]))
          unless on (namespace, job, cluster) cluster:vltava_active_controllers:sum

      # The brokers that are fenced, or are fenced again and again. One restart is up to three changes.
      - record: broker:vltava_down:max
        expr: |
          max by (namespace, job, cluster, broker) (
            (kafka_controller_kafkacontroller_brokerregistrationstate{job!=""} == 10
              or changes(kafka_controller_kafkacontroller_brokerregistrationstate{job!=""}[10m]) > 6)
            unless on (namespace, job, cluster, instance) instance:vltava_inactive_controller:info)

      # The targets of those brokers.
      - record: instance:vltava_down:info
        expr: instance:vltava_node_id:last1d and on (namespace, job, cluster, broker) broker:vltava_down:max

      # The nodes that run but cannot do their work.
      - record: instance:vltava_unfit:info
        expr: |
          instance:vltava_node_id:last1d
          and on (namespace, job, cluster, instance) vltava_condition{job!="",name=~"hung-disk|full-disk|stale-metadata|denied-store"} > 0

      # The failing targets whose node id is known, apart from the brokers that are down.
      - record: instance:vltava_unreachable:up
        expr: |
          up{job!=""} == 0
          and on (namespace, job, cluster, instance) instance:vltava_node_id:last1d
          unless on (namespace, job, cluster, instance) instance:vltava_down:info

      # The failing targets whose node id is unknown, if more targets fail than brokers are down.
      - record: instance:vltava_never_scraped:up
        expr: |
          up{job!="",job="vltava"} == 0
          unless on (namespace, job, cluster, instance) instance:vltava_node_id:last1d
          unless on (namespace, job, cluster)
            count by (namespace, job, cluster) (up{job!=""} == 0) <= count by (namespace, job, cluster) (broker:vltava_down:max)

      # The conditions whose alerts hide their effects, as the label `cause`. An alert that keeps ending before it fires
      # must not hide a lasting effect.
      - record: cause:vltava_alerting:count
        expr: |
          count by (namespace, job, cluster, cause) (label_replace(
            ALERTS{condition!="",alertstate="firing"}
            or ALERTS_FOR_STATE{condition!=""} and changes(ALERTS_FOR_STATE{condition!=""}[15m]) < 3,
            "cause", "$1", "condition", "(.+)"))

      # The conditions that a node judges to be only effects, if their cause has an alert.
      - record: instance:vltava_effect:info
        expr: vltava_problem_effect{job!=""} and on (namespace, job, cluster, cause) cause:vltava_alerting:count

      # The single problems that are such effects, although others of the same name may have causes of their own.
      - record: instance:vltava_explained_problem:info
        expr: vltava_explained_problem{job!=""} and on (namespace, job, cluster, cause) cause:vltava_alerting:count

      # The other conditions that each process has raised.
      - record: instance:vltava_condition:unexplained
        expr: vltava_condition{job!=""} > 0 unless on (namespace, job, cluster, instance, name) instance:vltava_effect:info

      # The same, with one series for each problem. The second part is for an earlier version, or for a scrape
      # configuration that drops the problems. Its series have no label `problem`.
      - record: instance:vltava_problem:unexplained
        expr: |
          (vltava_condition_problem{job!=""} unless on (namespace, job, cluster, instance, name) instance:vltava_effect:info
            unless on (namespace, job, cluster, instance, name, problem) instance:vltava_explained_problem:info)
          or (instance:vltava_condition:unexplained unless on (namespace, job, cluster, instance, name) vltava_condition_problem{job!=""})

      # The log directories with less than 10% free or evictable, or with less than six hours left. The last part is
      # for an earlier version.
      - record: directory:vltava_low_space:info
        expr: |
          (vltava_log_directory_available_bytes{job!=""} + vltava_log_directory_evictable_bytes{job!=""})
            / vltava_log_directory_size_bytes{job!=""} < 0.1
          or vltava_log_directory_full_seconds{job!=""} < 6 * 3600
          or (vltava_log_directory_marks_passed{job!=""} > 0 unless vltava_log_directory_size_bytes{job!=""})

      # The under-replicated partitions that their leaders do not judge to be effects.
      - record: cluster:vltava_under_replicated:unexplained
        expr: |
          sum by (namespace, job, cluster) (kafka_server_replicamanager_underreplicatedpartitions{job!=""}
            unless on (namespace, job, cluster, instance) instance:vltava_effect:info{name="under-replicated"})

      # The replicas outside the ISR on brokers that are neither down nor starting. Leaders do not count a replica that
      # a reassignment is adding.
      - record: cluster:vltava_lagging_replicas:sum
        expr: |
          sum by (namespace, job, cluster) (vltava_out_of_sync_replicas{job!=""}
            unless on (namespace, job, cluster, broker) (broker:vltava_down:max
              or instance:vltava_node_id:last1d and on (namespace, job, cluster, instance) instance:vltava_starting:seconds))

      # Leaders of an earlier version lack that metric. So this estimates it: the partitions that have more logs on
      # those brokers than replicas in their ISR. A reassignment adds such a log, so the next rule subtracts those.
      - record: cluster:vltava_surplus_logs:count
        expr: |
          count by (namespace, job, cluster) (
            count by (namespace, job, cluster, topic, partition) (kafka_log_log_logendoffset{job!=""}
              unless on (namespace, job, cluster, instance) (instance:vltava_down:info or instance:vltava_starting:seconds))
            > max by (namespace, job, cluster, topic, partition) (kafka_cluster_partition_insyncreplicascount{job!=""}))

      # The clusters that lack replicas only on brokers that are down or starting.
      - record: cluster:vltava_only_awaits_brokers:count
        expr: |
          count by (namespace, job, cluster) (broker:vltava_down:max or instance:vltava_starting:seconds)
          unless cluster:vltava_lagging_replicas:sum
          unless cluster:vltava_surplus_logs:count
            > sum by (namespace, job, cluster) (kafka_server_replicamanager_reassigningpartitions{job!=""})

      # The clusters in which the alerts of single logs explain all under-replicated partitions. One corrupt log must
      # not hide all other partitions, so the numbers are compared.
      - record: cluster:vltava_only_awaits_logs:sum
        expr: |
          sum by (namespace, job, cluster) (vltava_condition{job!="",name=~"rebuild-stalled|corrupt-log|missing-records|replica-stuck"})
            >= sum by (namespace, job, cluster) (kafka_server_replicamanager_underreplicatedpartitions{job!=""})
          and on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"rebuild-stalled|corrupt-log|missing-records|replica-stuck"}

      # The cluster

      - alert: VltavaNoQuorum
        expr: |
          cluster:vltava_active_controllers:sum == 0
          or (cluster:vltava_silent:count unless count by (namespace, job, cluster) (up{job!=""}) == 1)
        for: 2m
        labels: {condition: no-quorum, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''no-quorum''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} has no active controller'
          description: 'The controller quorum has no reachable leader, so nothing fails over. Start the missing controllers, and check with `vltava quorum describe`. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/repair-the-quorum.md'

      - alert: VltavaBrokerDown
        expr: |
          broker:vltava_down:max
          unless on (namespace, job, cluster, broker) instance:vltava_unfit:info
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause="no-quorum"}
        for: 2m
        labels: {condition: broker-down, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''broker-down''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}Broker {{ $labels.broker }}{{ with printf "last_over_time(kafka_server_app_info{namespace=%q,job=%q,cluster=%q,id=%q}[1d])" $labels.namespace $labels.job $labels.cluster $labels.broker | query }} ({{ . | first | label "instance" }}){{ end }} of cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} is down'
          description: 'A broker is fenced: it is stopped, keeps restarting, or is cut off from the controllers. `cluster health` only warns if it holds no replica. Start it; if its machine is lost for good, format a new one with node.id={{ $labels.broker }}, the same host name and the cluster id that `vltava cluster describe` shows, and start that; if only its disk has failed, follow docs/how-to/replace-a-disk.md. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/replace-a-machine.md'

      - alert: VltavaOffline
        expr: |
          max by (namespace, job, cluster) (instance:vltava_offline_partitions:current
            unless on (namespace, job, cluster, instance) instance:vltava_effect:info{name="offline"}) > 0
        for: 2m
        labels: {condition: offline, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''offline''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} has partitions without a leader: {{ $value | printf "%.0f" }}'
          description: 'Partitions have no leader, and cannot be read or written. Start the brokers that `vltava cluster health` names. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#offline'

      - alert: VltavaUnderMinIsr
        expr: |
          sum by (namespace, job, cluster) (kafka_server_replicamanager_underminisrpartitioncount{job!=""}
            unless on (namespace, job, cluster, instance) instance:vltava_effect:info{name="under-min-isr"}) > 0
        for: 2m
        labels: {condition: under-min-isr, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''under-min-isr''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} has partitions that reject acks=all writes: {{ $value | printf "%.0f" }}'
          description: 'Partitions are below `min.insync.replicas`, and reject `acks=all` writes. Start their brokers, and wait with `vltava cluster health --wait 300`. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#under-min-isr'

      - alert: VltavaUnderReplicated
        expr: |
          cluster:vltava_under_replicated:unexplained > 0
          unless cluster:vltava_only_awaits_brokers:count
          unless cluster:vltava_only_awaits_logs:sum
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"leader-unreachable"}
        for: 2m
        labels: {condition: under-replicated, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''under-replicated''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} has under-replicated partitions: {{ $value | printf "%.0f" }}'
          description: 'Replicas are outside the ISR. Start their brokers, or check the disks and the network of those that run, and wait with `vltava cluster health --wait 300`. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#under-replicated'

      - alert: VltavaDiskFailed
        expr: |
          kafka_log_logmanager_offlinelogdirectorycount{job!=""} > 0
        for: 2m
        labels: {condition: disk-failed, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''disk-failed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}A log directory of node {{ $labels.instance }} in cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} is offline'
          description: 'A log directory is offline. Repair or replace the disk, restart the broker, and wait with `vltava cluster health --wait 300`; stopping a node can take partitions offline, so first run the check that `vltava cluster health` prints. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/replace-a-disk.md'

      - alert: VltavaDiskLow
        expr: |
          directory:vltava_low_space:info
          unless on (namespace, job, cluster, instance) instance:vltava_effect:info{name="disk-low"}
        for: 2m
        labels: {condition: disk-low, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''disk-low''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}Log directory {{ $labels.logDirectory }} of node {{ $labels.instance }} in cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} is low on space'
          description: 'A log directory has less than 10% free or evictable, or will be full within six hours at the present rate. If the object store fails, repair that, which frees the disk and loses nothing; otherwise remove other programs'' files, or enlarge the disk; only without a working object store, lower retention.bytes or retention.ms of the largest topics in `vltava topics list --long`, which deletes their oldest records. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/full-disk.md'

      # Nodes

      - alert: VltavaHungDisk
        expr: |
          instance:vltava_problem:unexplained{name="hung-disk"}
        for: 2m
        labels: {condition: hung-disk, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''hung-disk''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}hung-disk on {{ $labels.instance }}{{ end }}'
          description: 'A read, a write or an fsync does not return, so the node is unfit. Check the volume and the kernel log, and replace a broken disk; the node returns by itself when the disk responds, which `vltava cluster health --wait 300` waits for. `vltava cluster conditions --name hung-disk` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name hung-disk` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/replace-a-disk.md'

      - alert: VltavaFullDisk
        expr: |
          instance:vltava_problem:unexplained{name="full-disk"}
        for: 2m
        labels: {condition: full-disk, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''full-disk''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}full-disk on {{ $labels.instance }}{{ end }}'
          description: 'A disk is full, so the broker rejects writes to it and hands its partitions to other replicas where it can. If the object store fails, repair that, which frees the disk and loses nothing; otherwise remove other programs'' files, or enlarge the disk; only without a working object store, lower retention.bytes or retention.ms of the largest topics in `vltava topics list --long`, which deletes their oldest records. `vltava cluster conditions --name full-disk` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name full-disk` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/full-disk.md'

      - alert: VltavaStaleMetadata
        expr: |
          instance:vltava_problem:unexplained{name="stale-metadata"}
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: stale-metadata, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''stale-metadata''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}stale-metadata on {{ $labels.instance }}{{ end }}'
          description: 'A broker does not apply committed metadata, so it is unfit. Check the node''s log, its metadata disk and its progress in `vltava quorum describe`, or restart it; stopping a node can take partitions offline. `vltava cluster conditions --name stale-metadata` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name stale-metadata` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#stale-metadata'

      - alert: VltavaDeniedStore
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="denied-store"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"store-failing"}
        for: 2m
        labels: {condition: denied-store, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''denied-store''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''denied-store''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}denied-store{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A broker''s writes to the object store fail or hang, so it is unfit. Restore the store''s service, or correct the node''s credentials or its network. `vltava cluster conditions --name denied-store` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name denied-store` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/bucket-outage.md'

      - alert: VltavaSlowMetadataFsync
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="slow-metadata-fsync"})
        for: 2m
        labels: {condition: slow-metadata-fsync, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''slow-metadata-fsync''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''slow-metadata-fsync''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}slow-metadata-fsync{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'An fsync of a voter''s metadata log has taken 2 s or more within the last 15 s. The controller stays, but metadata changes and failovers wait for the disk. Reduce the load on that disk, or give metadata.log.dir a disk of its own; `vltava quorum describe` shows which voters lag. `vltava cluster conditions --name slow-metadata-fsync` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name slow-metadata-fsync` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#slow-metadata-fsync'

      - alert: VltavaControllerFailing
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="controller-failing"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: controller-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''controller-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''controller-failing''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}controller-failing{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A broker''s heartbeats or ISR changes fail. Leaders cannot change their ISRs, and the broker may be fenced. Start the controllers that are down, and check with `vltava quorum describe`; or correct the broker''s network, its credentials or its ClusterAction permission. `vltava cluster conditions --name controller-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name controller-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#controller-failing'

      - alert: VltavaControllerUnreachable
        expr: |
          instance:vltava_problem:unexplained{name="controller-unreachable"}
        for: 2m
        labels: {condition: controller-unreachable, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''controller-unreachable''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}controller-unreachable on {{ $labels.instance }}{{ end }}'
          description: 'Another controller runs and reaches the active one, but its own controller listener does not respond. So it cannot be asked for its vote, and cannot lead. The active controller tests this once a minute. Open that port to the other nodes, or correct that controller''s address; `vltava quorum describe` shows the voters. `vltava cluster conditions --name controller-unreachable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name controller-unreachable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#controller-unreachable'

      - alert: VltavaUnrelatedLog
        expr: |
          instance:vltava_problem:unexplained{name="unrelated-log"}
        for: 0s
        labels: {condition: unrelated-log, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''unrelated-log''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}unrelated-log on {{ $labels.instance }}{{ end }}'
          description: 'Two nodes have metadata logs with different histories, and ignore each other. If the active controller has the wrong one, topics and users are missing. Delete nothing. `vltava cluster conditions --name unrelated-log` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name unrelated-log` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#unrelated-log'

      - alert: VltavaBalancerBlocked
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="balancer-blocked",problem!=""})
          or instance:vltava_problem:unexplained{name="balancer-blocked",problem=""}
        for: 2m
        labels: {condition: balancer-blocked, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''balancer-blocked''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}balancer-blocked on {{ $labels.instance }}{{ end }}'
          description: 'The balancer has been unable to act for five minutes, for a reason that is unlikely to end by itself. Remove the obstacle that `vltava cluster balancer` names. `vltava cluster conditions --name balancer-blocked` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name balancer-blocked` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#balancer-blocked'

      - alert: VltavaBrokerUnregistered
        expr: |
          instance:vltava_problem:unexplained{name="broker-unregistered"}
        for: 0s
        labels: {condition: broker-unregistered, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''broker-unregistered''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}broker-unregistered on {{ $labels.instance }}{{ end }}'
          description: 'A broker runs although it has been unregistered. It leads no partitions, and only its log and metrics show this. Stop it. `vltava cluster conditions --name broker-unregistered` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name broker-unregistered` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#broker-unregistered'

      - alert: VltavaInternalTopicMissing
        expr: |
          (max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="internal-topic-missing",problem!=""})
          or instance:vltava_problem:unexplained{name="internal-topic-missing",problem=""})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: internal-topic-missing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''internal-topic-missing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}internal-topic-missing on {{ $labels.instance }}{{ end }}'
          description: 'Clients wait for a coordinator whose topic cannot be created, because it needs more brokers than the cluster has. `vltava cluster conditions --name internal-topic-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name internal-topic-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#internal-topic-missing'

      - alert: VltavaHistoryStalled
        expr: |
          instance:vltava_problem:unexplained{name="history-stalled"}
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: history-stalled, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''history-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}history-stalled on {{ $labels.instance }}{{ end }}'
          description: 'A node cannot create or write `__vltava_history`. It keeps the changes in memory, and marks a gap if they exceed its limit. Correct the cause, or turn the history off: `vltava configs alter --broker-defaults --set vltava.history.enable=false`. `vltava cluster conditions --name history-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name history-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#history-stalled'

      - alert: VltavaLimitReached
        expr: |
          instance:vltava_problem:unexplained{name="limit-reached"}
        for: 2m
        labels: {condition: limit-reached, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''limit-reached''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}limit-reached on {{ $labels.instance }}{{ end }}'
          description: 'A node has used 7/8 of a limit on its state, or has rejected work at a limit within the last minute. Delete what is not needed, make the clients use less, or raise the limit on every node, because clients, leaders and coordinators move. `vltava cluster conditions --name limit-reached` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name limit-reached` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#limit-reached'

      - alert: VltavaBatchTooLarge
        expr: |
          instance:vltava_problem:unexplained{name="batch-too-large"}
        for: 2m
        labels: {condition: batch-too-large, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''batch-too-large''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}batch-too-large on {{ $labels.instance }}{{ end }}'
          description: 'A broker has rejected a producer''s batch at a limit of its topic within the last minute. `vltava cluster conditions --name batch-too-large` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name batch-too-large` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#batch-too-large'

      - alert: VltavaFixedLimitReached
        expr: |
          instance:vltava_problem:unexplained{name="fixed-limit-reached"}
        for: 2m
        labels: {condition: fixed-limit-reached, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''fixed-limit-reached''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}fixed-limit-reached on {{ $labels.instance }}{{ end }}'
          description: 'A node has rejected work at a limit without a key within the last minute. Make the clients send less at once; `vltava cluster conditions --name fixed-limit-reached` counts the rejections. `vltava cluster conditions --name fixed-limit-reached` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name fixed-limit-reached` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#fixed-limit-reached'

      - alert: VltavaConnectionsRejected
        expr: |
          instance:vltava_problem:unexplained{name="connections-rejected"}
        for: 2m
        labels: {condition: connections-rejected, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''connections-rejected''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}connections-rejected on {{ $labels.instance }}{{ end }}'
          description: 'A node has closed new connections at a connection limit within the last 10 s. `vltava cluster conditions --name connections-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name connections-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#connections-rejected'

      - alert: VltavaOpenFilesLow
        expr: |
          instance:vltava_problem:unexplained{name="open-files-low"}
        for: 2m
        labels: {condition: open-files-low, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''open-files-low''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}open-files-low on {{ $labels.instance }}{{ end }}'
          description: 'A node uses 3/4 of its open file limit, so producers to further partitions wait, or has closed new connections for that limit within the last minute. `vltava cluster conditions --name open-files-low` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name open-files-low` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#open-files-low'

      - alert: VltavaCertificateExpiring
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="certificate-expiring",problem!=""})
          or instance:vltava_problem:unexplained{name="certificate-expiring",problem=""}
        for: 2m
        labels: {condition: certificate-expiring, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''certificate-expiring''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}certificate-expiring on {{ $labels.instance }}{{ end }}'
          description: 'The certificate of a listener or of a client, in a node or a service, or a CA that has signed it, has expired or expires within 30 days. Replace the certificate''s file, after the CA if that expires; the process loads both within 10 s, which `vltava cluster conditions --name certificate-expiring` shows. `vltava cluster conditions --name certificate-expiring` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name certificate-expiring` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/rotate-certificates.md'

      - alert: VltavaListenerClosed
        expr: |
          instance:vltava_problem:unexplained{name="listener-closed"}
        for: 2m
        labels: {condition: listener-closed, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''listener-closed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}listener-closed on {{ $labels.instance }}{{ end }}'
          description: 'A listener accepts no TLS connection, because the trust store that a dynamic config names cannot be loaded. Put the listener''s key store and trust store in place; the node loads them within 10 s, which `vltava cluster conditions --name listener-closed` shows. `vltava cluster conditions --name listener-closed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name listener-closed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#listener-closed'

      - alert: VltavaRevocationListStale
        expr: |
          instance:vltava_problem:unexplained{name="revocation-list-stale"}
        for: 2m
        labels: {condition: revocation-list-stale, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''revocation-list-stale''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}revocation-list-stale on {{ $labels.instance }}{{ end }}'
          description: 'A file with revocation lists cannot be reloaded, or a list in it has expired. The loaded lists stay in force. Replace the file with the current lists of its CAs; the process loads it within 5 s, which `vltava cluster conditions --name revocation-list-stale` shows. `vltava cluster conditions --name revocation-list-stale` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name revocation-list-stale` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#revocation-list-stale'

      - alert: VltavaGroupDenialsIgnored
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="group-denials-ignored",problem!=""})
          or instance:vltava_problem:unexplained{name="group-denials-ignored",problem=""}
        for: 2m
        labels: {condition: group-denials-ignored, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''group-denials-ignored''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}group-denials-ignored on {{ $labels.instance }}{{ end }}'
          description: 'An ACL denies a group something, but a broker ignores groups. Set vltava.acl.groups.claim on it to a claim that the tokens have, or deny the groups'' users by name; `vltava acls list` shows the ACLs. `vltava cluster conditions --name group-denials-ignored` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name group-denials-ignored` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#group-denials-ignored'

      - alert: VltavaOldPasswordInUse
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="old-password-in-use",problem!=""})
          or instance:vltava_problem:unexplained{name="old-password-in-use",problem=""}
        for: 12m
        labels: {condition: old-password-in-use, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''old-password-in-use''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}old-password-in-use on {{ $labels.instance }}{{ end }}'
          description: 'A client has authenticated with a password that a rotation has replaced. It is still connected, or has authenticated within the last ten minutes. Restart these clients with the new password; `vltava cluster conditions --name old-password-in-use` names those that remain. `vltava cluster conditions --name old-password-in-use` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name old-password-in-use` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#old-password-in-use'

      - alert: VltavaIncompatibleClient
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="incompatible-client",problem!=""})
          or instance:vltava_problem:unexplained{name="incompatible-client",problem=""}
        for: 7m
        labels: {condition: incompatible-client, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''incompatible-client''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}incompatible-client on {{ $labels.instance }}{{ end }}'
          description: 'Within the last five minutes, a node has closed a client''s connection because of an unsupported API version or a malformed request. Upgrade the client''s library or correct its Kafka version setting; `vltava clients` has advice for each client. `vltava cluster conditions --name incompatible-client` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name incompatible-client` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#incompatible-client'

      - alert: VltavaReservedUserName
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="reserved-user-name",problem!=""})
          or instance:vltava_problem:unexplained{name="reserved-user-name",problem=""}
        for: 0s
        labels: {condition: reserved-user-name, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''reserved-user-name''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}reserved-user-name on {{ $labels.instance }}{{ end }}'
          description: 'A SCRAM user has a reserved name. A node that runs Apache Kafka or has no identity gives it the permissions of the node or the service with that name. `vltava cluster conditions --name reserved-user-name` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name reserved-user-name` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#reserved-user-name'

      - alert: VltavaTokenKeysFailing
        expr: |
          instance:vltava_problem:unexplained{name="token-keys-failing"}
        for: 2m
        labels: {condition: token-keys-failing, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''token-keys-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}token-keys-failing on {{ $labels.instance }}{{ end }}'
          description: 'A node cannot load the keys that verify OAuth tokens. It keeps the keys it has, and disconnects clients whose tokens need newer ones. Make the JWKS endpoint return its keys. `vltava cluster conditions --name token-keys-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name token-keys-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#token-keys-failing'

      # Logs and replicas

      - alert: VltavaCorruptLog
        expr: |
          instance:vltava_problem:unexplained{name="corrupt-log"}
        for: 2m
        labels: {condition: corrupt-log, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''corrupt-log''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}corrupt-log on {{ $labels.instance }}{{ end }}'
          description: 'A replica is corrupt and not repaired yet. Start all replicas. `vltava cluster conditions --name corrupt-log` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name corrupt-log` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#corrupt-log'

      - alert: VltavaRecordsLost
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="records-lost",problem!=""})
          or instance:vltava_problem:unexplained{name="records-lost",problem=""}
        for: 0s
        labels: {condition: records-lost, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''records-lost''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}records-lost on {{ $labels.instance }}{{ end }}'
          description: 'A partition came back shorter than its high watermark was. This is stored until a dismissal. Produce them again if they are needed, and check the offsets of their consumers. `vltava cluster conditions --name records-lost` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name records-lost` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#records-lost'

      - alert: VltavaTruncatedCommitted
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="truncated-committed",problem!=""})
          or instance:vltava_problem:unexplained{name="truncated-committed",problem=""}
        for: 0s
        labels: {condition: truncated-committed, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''truncated-committed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}truncated-committed on {{ $labels.instance }}{{ end }}'
          description: 'A broker has a copy of committed records that it truncated, after a failback or an unclean election. `vltava cluster conditions --name truncated-committed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name truncated-committed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#truncated-committed'

      - alert: VltavaTruncatedAfterOutage
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="truncated-after-outage",problem!=""})
          or instance:vltava_problem:unexplained{name="truncated-after-outage",problem=""}
        for: 0s
        labels: {condition: truncated-after-outage, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''truncated-after-outage''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}truncated-after-outage on {{ $labels.instance }}{{ end }}'
          description: 'A broker has a copy of records that it truncated after an election outside the ISR. They may have been committed. `vltava cluster conditions --name truncated-after-outage` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name truncated-after-outage` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#truncated-after-outage'

      - alert: VltavaTruncatedUnconfirmed
        expr: |
          instance:vltava_problem:unexplained{name="truncated-unconfirmed"}
        for: 2m
        labels: {condition: truncated-unconfirmed, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''truncated-unconfirmed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}truncated-unconfirmed on {{ $labels.instance }}{{ end }}'
          description: 'A broker has a copy of batches that it truncated because they followed a torn or corrupt one, or that it could not compare with the bucket. `vltava cluster conditions --name truncated-unconfirmed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name truncated-unconfirmed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#truncated-unconfirmed'

      - alert: VltavaJournalUnplaced
        expr: |
          instance:vltava_problem:unexplained{name="journal-unplaced"}
        for: 0s
        labels: {condition: journal-unplaced, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''journal-unplaced''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}journal-unplaced on {{ $labels.instance }}{{ end }}'
          description: 'A broker has a copy of journal entries that did not continue their segment. `vltava cluster conditions --name journal-unplaced` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name journal-unplaced` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#journal-unplaced'

      - alert: VltavaMissingRecords
        expr: |
          instance:vltava_problem:unexplained{name="missing-records"}
        for: 2m
        labels: {condition: missing-records, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''missing-records''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}missing-records on {{ $labels.instance }}{{ end }}'
          description: 'A replica starts later than its leader, and is about to be fetched again. `vltava cluster conditions --name missing-records` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name missing-records` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#missing-records'

      - alert: VltavaStrayLog
        expr: |
          instance:vltava_problem:unexplained{name="stray-log"}
        for: 2m
        labels: {condition: stray-log, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''stray-log''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}stray-log on {{ $labels.instance }}{{ end }}'
          description: 'A broker has set a log aside. `vltava cluster conditions --name stray-log` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name stray-log` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#stray-log'

      - alert: VltavaCorruptJournal
        expr: |
          instance:vltava_problem:unexplained{name="corrupt-journal"}
        for: 0s
        labels: {condition: corrupt-journal, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''corrupt-journal''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}corrupt-journal on {{ $labels.instance }}{{ end }}'
          description: 'A node found its journal corrupt or missing after a power failure. Check the disk; find the partitions without another replica with `vltava topics describe --long`, and resend their last records. `vltava cluster conditions --name corrupt-journal` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name corrupt-journal` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/power-cut.md'

      - alert: VltavaLeaderUnreachable
        expr: |
          instance:vltava_problem:unexplained{name="leader-unreachable"}
          unless on (namespace, job, cluster, broker) broker:vltava_down:max
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: leader-unreachable, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''leader-unreachable''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}leader-unreachable on {{ $labels.instance }}{{ end }}'
          description: 'A follower cannot fetch from a leader that is not fenced. `vltava cluster conditions --name leader-unreachable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name leader-unreachable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#leader-unreachable'

      - alert: VltavaReplicaStuck
        expr: |
          instance:vltava_problem:unexplained{name="replica-stuck"}
        for: 2m
        labels: {condition: replica-stuck, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''replica-stuck''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}replica-stuck on {{ $labels.instance }}{{ end }}'
          description: 'The leader rejects the fetches of one replica, or the replica cannot be written. Remove the cause, and the replica catches up by itself. `vltava cluster conditions --name replica-stuck` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name replica-stuck` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#replica-stuck'

      - alert: VltavaCompactionFailed
        expr: |
          instance:vltava_problem:unexplained{name="compaction-failed"}
        for: 2m
        labels: {condition: compaction-failed, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''compaction-failed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}compaction-failed on {{ $labels.instance }}{{ end }}'
          description: 'A compacted log cannot be compacted, so it grows. `vltava cluster conditions --name compaction-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name compaction-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#compaction-failed'

      - alert: VltavaTransactionHanging
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="transaction-hanging",problem!=""})
          or instance:vltava_problem:unexplained{name="transaction-hanging",problem=""}
        for: 2m
        labels: {condition: transaction-hanging, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''transaction-hanging''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}transaction-hanging on {{ $labels.instance }}{{ end }}'
          description: 'A transaction has been open for longer than `transaction.max.timeout.ms`, so `read_committed` consumers are blocked. `vltava cluster conditions --name transaction-hanging` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name transaction-hanging` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#transaction-hanging'

      - alert: VltavaCompactionWaits
        expr: |
          instance:vltava_problem:unexplained{name="compaction-waits"}
        for: 2m
        labels: {condition: compaction-waits, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''compaction-waits''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}compaction-waits on {{ $labels.instance }}{{ end }}'
          description: 'Compacted logs keep tombstones for an absent replica. `vltava cluster conditions --name compaction-waits` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name compaction-waits` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#compaction-waits'

      - alert: VltavaProducersRejected
        expr: |
          instance:vltava_problem:unexplained{name="producers-rejected"}
        for: 2m
        labels: {condition: producers-rejected, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''producers-rejected''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}producers-rejected on {{ $labels.instance }}{{ end }}'
          description: 'A topic has too many producer ids, and rejects new producers. Make the applications reuse their producers; idle ones expire after an hour, or sooner after `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are needed, raise vltava.memory.bytes. `vltava cluster conditions --name producers-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name producers-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#producers-rejected'

      - alert: VltavaProducersEvicted
        expr: |
          instance:vltava_problem:unexplained{name="producers-evicted"}
        for: 7m
        labels: {condition: producers-evicted, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''producers-evicted''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}producers-evicted on {{ $labels.instance }}{{ end }}'
          description: 'A partition has evicted idle producers within the last five minutes. Make the applications reuse their producers, or expire idle ones sooner with `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are needed, raise vltava.max.producers.per.partition and vltava.memory.bytes. `vltava cluster conditions --name producers-evicted` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name producers-evicted` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#producers-evicted'

      # Groups, queues and transactions

      - alert: VltavaDeadLetterTopicMissing
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letter-topic-missing",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letter-topic-missing",problem=""}
        for: 2m
        labels: {condition: dead-letter-topic-missing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letter-topic-missing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letter-topic-missing on {{ $labels.instance }}{{ end }}'
          description: 'A share group''s dead letter topic does not exist. Its letters wait. `vltava cluster conditions --name dead-letter-topic-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letter-topic-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letter-topic-missing'

      - alert: VltavaDeadLettersRejected
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letters-rejected",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letters-rejected",problem=""}
        for: 2m
        labels: {condition: dead-letters-rejected, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letters-rejected''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letters-rejected on {{ $labels.instance }}{{ end }}'
          description: 'A setting of a dead letter topic rejects even a letter without a copy. The letters wait. `vltava cluster conditions --name dead-letters-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letters-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letters-rejected'

      - alert: VltavaDeadLetterTopicUnusable
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letter-topic-unusable",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letter-topic-unusable",problem=""}
        for: 2m
        labels: {condition: dead-letter-topic-unusable, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letter-topic-unusable''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letter-topic-unusable on {{ $labels.instance }}{{ end }}'
          description: 'A share group has dead letters to write, but names no topic that can take them. The letters wait. `vltava cluster conditions --name dead-letter-topic-unusable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letter-topic-unusable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letter-topic-unusable'

      - alert: VltavaDeadLetterCopyFailing
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letter-copy-failing",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letter-copy-failing",problem=""}
        for: 2m
        labels: {condition: dead-letter-copy-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letter-copy-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letter-copy-failing on {{ $labels.instance }}{{ end }}'
          description: 'A record cannot be read for its dead letter. The letters from that record on wait. `vltava cluster conditions --name dead-letter-copy-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letter-copy-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letter-copy-failing'

      - alert: VltavaDeadLettersFailing
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letters-failing",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letters-failing",problem=""}
        for: 2m
        labels: {condition: dead-letters-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letters-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letters-failing on {{ $labels.instance }}{{ end }}'
          description: 'Writes to a dead letter topic fail or hang, as when it has no leader or too small an ISR. The letters wait. `vltava cluster conditions --name dead-letters-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letters-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letters-failing'

      - alert: VltavaDeadLetterLoop
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letter-loop",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letter-loop",problem=""}
        for: 7m
        labels: {condition: dead-letter-loop, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letter-loop''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letter-loop on {{ $labels.instance }}{{ end }}'
          description: 'Within the last five minutes, a share group has failed a dead letter that came from its own dead letter topic. `vltava cluster conditions --name dead-letter-loop` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letter-loop` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letter-loop'

      - alert: VltavaDeadLettersDisabled
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="dead-letters-disabled",problem!=""})
          or instance:vltava_problem:unexplained{name="dead-letters-disabled",problem=""}
        for: 2m
        labels: {condition: dead-letters-disabled, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''dead-letters-disabled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}dead-letters-disabled on {{ $labels.instance }}{{ end }}'
          description: 'A share group has a dead letter topic, but the cluster''s `share.version` is 1. Failed records get no letter. Run `vltava features upgrade share.version=2`. `vltava cluster conditions --name dead-letters-disabled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name dead-letters-disabled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#dead-letters-disabled'

      - alert: VltavaShareRecordsDeleted
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="share-records-deleted",problem!=""})
          or instance:vltava_problem:unexplained{name="share-records-deleted",problem=""}
        for: 0s
        labels: {condition: share-records-deleted, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''share-records-deleted''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}share-records-deleted on {{ $labels.instance }}{{ end }}'
          description: 'Retention or DeleteRecords has removed records before a share group had finished them. `vltava cluster conditions --name share-records-deleted` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name share-records-deleted` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#share-records-deleted'

      - alert: VltavaShareRecordsSkipped
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="share-records-skipped",problem!=""})
          or instance:vltava_problem:unexplained{name="share-records-skipped",problem=""}
        for: 0s
        labels: {condition: share-records-skipped, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''share-records-skipped''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}share-records-skipped on {{ $labels.instance }}{{ end }}'
          description: 'A share group without a dead letter topic has skipped records after their last attempt. `vltava cluster conditions --name share-records-skipped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name share-records-skipped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#share-records-skipped'

      - alert: VltavaShareWindowBlocked
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="share-window-blocked",problem!=""})
          or instance:vltava_problem:unexplained{name="share-window-blocked",problem=""}
        for: 2m
        labels: {condition: share-window-blocked, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''share-window-blocked''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}share-window-blocked on {{ $labels.instance }}{{ end }}'
          description: 'A share partition''s window is full, and has not moved for longer than a lock lasts. `vltava cluster conditions --name share-window-blocked` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name share-window-blocked` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/lagging-group.md'

      - alert: VltavaShareStateFailing
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="share-state-failing",problem!=""})
          or instance:vltava_problem:unexplained{name="share-state-failing",problem=""}
        for: 2m
        labels: {condition: share-state-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''share-state-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}share-state-failing on {{ $labels.instance }}{{ end }}'
          description: 'The state of a share partition cannot be created, read or written, so it is not assigned or delivers nothing. Start the replicas that `vltava topics describe __share_group_state` lacks; after POLICY_VIOLATION, raise vltava.offset.memory.bytes; after INVALID_REQUEST, restart the group''s consumers. `vltava cluster conditions --name share-state-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name share-state-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#share-state-failing'

      - alert: VltavaShareStateCompacted
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="share-state-compacted",problem!=""})
          or instance:vltava_problem:unexplained{name="share-state-compacted",problem=""}
        for: 2m
        labels: {condition: share-state-compacted, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''share-state-compacted''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}share-state-compacted on {{ $labels.instance }}{{ end }}'
          description: '`__share_group_state` is compacted. The share coordinators need all its updates, and delete old ones themselves. `vltava cluster conditions --name share-state-compacted` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name share-state-compacted` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#share-state-compacted'

      - alert: VltavaGroupUnassigned
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="group-unassigned",problem!=""})
          or instance:vltava_problem:unexplained{name="group-unassigned",problem=""}
        for: 2m
        labels: {condition: group-unassigned, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''group-unassigned''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}group-unassigned on {{ $labels.instance }}{{ end }}'
          description: 'A group''s assignment does not fit into memory or into one batch. Its members keep the partitions that they have. Delete unused groups, or raise the limit on every broker, because coordinators move. `vltava cluster conditions --name group-unassigned` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name group-unassigned` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#group-unassigned'

      - alert: VltavaStateTooLarge
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="state-too-large",problem!=""})
          or instance:vltava_problem:unexplained{name="state-too-large",problem=""}
        for: 2m
        labels: {condition: state-too-large, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''state-too-large''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}state-too-large on {{ $labels.instance }}{{ end }}'
          description: 'Within the last minute, the records of a group, a share partition or a transaction did not fit into one batch of their internal topic. Its requests fail. `vltava cluster conditions --name state-too-large` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name state-too-large` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#state-too-large'

      - alert: VltavaCoordinatorFailing
        expr: |
          instance:vltava_problem:unexplained{name="coordinator-failing"}
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: coordinator-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''coordinator-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}coordinator-failing on {{ $labels.instance }}{{ end }}'
          description: 'A group, transaction or share coordinator cannot load or write its partition, so it rejects requests. `vltava cluster conditions --name coordinator-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name coordinator-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#coordinator-failing'

      - alert: VltavaTransactionMarkersFailing
        expr: |
          (max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="transaction-markers-failing",problem!=""})
          or instance:vltava_problem:unexplained{name="transaction-markers-failing",problem=""})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: transaction-markers-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''transaction-markers-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}transaction-markers-failing on {{ $labels.instance }}{{ end }}'
          description: 'Transactions cannot end, because their markers cannot be written to a partition. Their producers wait. `vltava cluster conditions --name transaction-markers-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name transaction-markers-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#transaction-markers-failing'

      # Object storage

      - alert: VltavaStoreFailing
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="store-failing"})
        for: 2m
        labels: {condition: store-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''store-failing''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}store-failing{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A broker cannot use the object store. Restore the store''s service, or correct the node''s credentials or its network, before the disks fill. `vltava cluster conditions --name store-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/bucket-outage.md'

      - alert: VltavaStoreWrongUrl
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="store-wrong-url"})
        for: 0s
        labels: {condition: store-wrong-url, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-wrong-url''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''store-wrong-url''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}store-wrong-url{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A broker''s `vltava.store.url` is not the one that the cluster remembers. `vltava cluster conditions --name store-wrong-url` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-wrong-url` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-wrong-url'

      - alert: VltavaStoreForeign
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="store-foreign"})
        for: 0s
        labels: {condition: store-foreign, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-foreign''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''store-foreign''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}store-foreign{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'The store belongs to an unrelated cluster, or to an earlier one with the same id. `vltava cluster conditions --name store-foreign` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-foreign` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-foreign'

      - alert: VltavaStoreTaken
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="store-taken"})
        for: 0s
        labels: {condition: store-taken, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-taken''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''store-taken''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}store-taken{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A restore has taken the store from this cluster. If this cluster was replaced, stop it. `vltava cluster conditions --name store-taken` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-taken` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-taken'

      - alert: VltavaStoreLost
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="store-lost"})
        for: 2m
        labels: {condition: store-lost, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-lost''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''store-lost''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}store-lost{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'The store is empty, although the cluster has used it. Correct the endpoint, mount the directory or put the objects back. `vltava cluster conditions --name store-lost` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-lost` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-lost'

      - alert: VltavaStoreObjectMissing
        expr: |
          instance:vltava_problem:unexplained{name="store-object-missing"}
        for: 2m
        labels: {condition: store-object-missing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-object-missing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}store-object-missing on {{ $labels.instance }}{{ end }}'
          description: 'Records are only in the store, and their object is missing or corrupt. `vltava cluster conditions --name store-object-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-object-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-object-missing'

      - alert: VltavaStoreRecordsLost
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="store-records-lost",problem!=""})
          or instance:vltava_problem:unexplained{name="store-records-lost",problem=""}
        for: 0s
        labels: {condition: store-records-lost, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-records-lost''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}store-records-lost on {{ $labels.instance }}{{ end }}'
          description: 'A restore or a rebuild has lost records. The WAL objects after them are kept. Produce again what is needed. `vltava cluster conditions --name store-records-lost` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-records-lost` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-records-lost'

      - alert: VltavaStoreSegmentLimit
        expr: |
          instance:vltava_problem:unexplained{name="store-segment-limit"}
        for: 2m
        labels: {condition: store-segment-limit, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-segment-limit''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}store-segment-limit on {{ $labels.instance }}{{ end }}'
          description: 'The cluster has as many remote segments as a broker''s memory allows. `vltava cluster conditions --name store-segment-limit` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-segment-limit` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-segment-limit'

      - alert: VltavaStoreCatalogUnavailable
        expr: |
          instance:vltava_problem:unexplained{name="store-catalog-unavailable"}
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: store-catalog-unavailable, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-catalog-unavailable''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}store-catalog-unavailable on {{ $labels.instance }}{{ end }}'
          description: 'A broker cannot create, read or write `__remote_log_metadata`. Start the brokers that `vltava cluster describe --fenced` shows as fenced or unreachable, and correct the ACLs; only while the controller quorum has a leader, and if its replicas are lost for good and all brokers run Vltava, `vltava topics delete __remote_log_metadata -X client.id=__admin_client` has it rebuilt from the store. `vltava cluster conditions --name store-catalog-unavailable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-catalog-unavailable` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#store-catalog-unavailable'

      - alert: VltavaTieringStalled
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="tiering-stalled"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"store-failing|denied-store"}
        for: 2m
        labels: {condition: tiering-stalled, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''tiering-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''tiering-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}tiering-stalled{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A replica''s segments are not copied, compacted or deleted, so its disk fills. Remove the cause, and the broker continues by itself. `vltava cluster conditions --name tiering-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name tiering-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/bucket-outage.md'

      - alert: VltavaGapUnconfirmed
        expr: |
          instance:vltava_problem:unexplained{name="gap-unconfirmed"}
        for: 2m
        labels: {condition: gap-unconfirmed, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''gap-unconfirmed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}gap-unconfirmed on {{ $labels.instance }}{{ end }}'
          description: 'A segment has a gap that may be a loss, so it and the later ones are not uploaded. `vltava cluster conditions --name gap-unconfirmed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name gap-unconfirmed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#gap-unconfirmed'

      - alert: VltavaDisklessBacklog
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="diskless-backlog"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"store-failing|denied-store"}
        for: 2m
        labels: {condition: diskless-backlog, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''diskless-backlog''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''diskless-backlog''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}diskless-backlog{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'Records of a diskless topic in mode `never` have waited over 5 s for their upload, and `acks=all` waits with them. `vltava cluster conditions --name diskless-backlog` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name diskless-backlog` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/bucket-outage.md'

      - alert: VltavaBackupBehind
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="backup-behind"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"store-failing|denied-store"}
        for: 2m
        labels: {condition: backup-behind, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''backup-behind''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''backup-behind''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}backup-behind{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'Metadata, group offsets or records do not reach the bucket, so a restore would lose more than it should. Remove the cause, and the broker continues by itself. `vltava cluster conditions --name backup-behind` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name backup-behind` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/bucket-outage.md'

      - alert: VltavaBackupIncomplete
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="backup-incomplete",problem!=""})
          or instance:vltava_problem:unexplained{name="backup-incomplete",problem=""}
        for: 2m
        labels: {condition: backup-incomplete, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''backup-incomplete''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}backup-incomplete on {{ $labels.instance }}{{ end }}'
          description: 'The bucket has lost objects whose records the disks still have, and the leader has not uploaded them again. Correct what deletes objects, such as a lifecycle rule, and put copies of them back. `vltava cluster conditions --name backup-incomplete` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name backup-incomplete` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#backup-incomplete'

      - alert: VltavaRebuildStalled
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="rebuild-stalled"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"store-failing|denied-store"}
        for: 2m
        labels: {condition: rebuild-stalled, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''rebuild-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''rebuild-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}rebuild-stalled{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'An elected replica cannot recover its records from the bucket, so its partition is unavailable. Remove the cause, and the broker continues by itself. `vltava cluster conditions --name rebuild-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name rebuild-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#rebuild-stalled'

      - alert: VltavaStoreCleanupFailing
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="store-cleanup-failing"})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"store-failing|denied-store"}
        for: 2m
        labels: {condition: store-cleanup-failing, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''store-cleanup-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''store-cleanup-failing''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}store-cleanup-failing{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'Objects that are no longer needed cannot be deleted, such as those of a deleted topic. Remove the cause, and the broker continues by itself. `vltava cluster conditions --name store-cleanup-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name store-cleanup-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/bucket-outage.md'

      # Mirrors

      - alert: VltavaMirrorFailed
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-failed",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-failed",problem=""}
        for: 0s
        labels: {condition: mirror-failed, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-failed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-failed on {{ $labels.instance }}{{ end }}'
          description: 'The copy of a mirrored topic would be wrong if it continued. `vltava cluster conditions --name mirror-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-failed'

      - alert: VltavaMirrorTopicNotCopied
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-topic-not-copied",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-topic-not-copied",problem=""}
        for: 2m
        labels: {condition: mirror-topic-not-copied, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-topic-not-copied''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-topic-not-copied on {{ $labels.instance }}{{ end }}'
          description: 'A topic of the source matches a mirror, but is not being copied. A failover would lose all of it. `vltava cluster conditions --name mirror-topic-not-copied` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-topic-not-copied` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-topic-not-copied'

      - alert: VltavaMirrorPatternUnmatched
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-pattern-unmatched",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-pattern-unmatched",problem=""}
        for: 2m
        labels: {condition: mirror-pattern-unmatched, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-pattern-unmatched''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-pattern-unmatched on {{ $labels.instance }}{{ end }}'
          description: 'A pattern in `topics.include` or `groups.include` matches nothing at the source. `vltava cluster conditions --name mirror-pattern-unmatched` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-pattern-unmatched` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-pattern-unmatched'

      - alert: VltavaMirrorStalled
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-stalled",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-stalled",problem=""}
        for: 2m
        labels: {condition: mirror-stalled, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-stalled on {{ $labels.instance }}{{ end }}'
          description: 'A mirror does not fetch. It keeps trying. If other brokers reach the source, the problem names the broker that does not. Correct the cause. `vltava cluster conditions --name mirror-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/fail-over.md'

      - alert: VltavaMirrorPaused
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-paused",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-paused",problem=""}
        for: 2m
        labels: {condition: mirror-paused, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-paused''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-paused on {{ $labels.instance }}{{ end }}'
          description: 'A mirror is paused. `vltava cluster conditions --name mirror-paused` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-paused` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-paused'

      - alert: VltavaMirrorLag
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-lag",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-lag",problem=""}
        for: 2m
        labels: {condition: mirror-lag, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-lag''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-lag on {{ $labels.instance }}{{ end }}'
          description: 'A mirror is over a minute behind. `vltava cluster conditions --name mirror-lag` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-lag` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-lag'

      - alert: VltavaMirrorSync
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-sync",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-sync",problem=""}
        for: 2m
        labels: {condition: mirror-sync, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-sync''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-sync on {{ $labels.instance }}{{ end }}'
          description: 'A mirror cannot copy configs, group offsets or ACLs, cannot check for missed tombstones, or has suspended retention after a failover. Or a user that its source has deleted still has a password here. `vltava cluster conditions --name mirror-sync` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-sync` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-sync'

      - alert: VltavaMirrorWaiting
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-waiting",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-waiting",problem=""}
        for: 2m
        labels: {condition: mirror-waiting, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-waiting''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-waiting on {{ $labels.instance }}{{ end }}'
          description: 'A switch, or the truncation on the way back, waits for a broker or a group. The topics are read-only until then. `vltava cluster conditions --name mirror-waiting` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-waiting` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-waiting'

      - alert: VltavaMirrorLeftBehind
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-left-behind",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-left-behind",problem=""}
        for: 0s
        labels: {condition: mirror-left-behind, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-left-behind''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-left-behind on {{ $labels.instance }}{{ end }}'
          description: 'After a switch, the source has records that are not here. `vltava cluster conditions --name mirror-left-behind` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-left-behind` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-left-behind'

      - alert: VltavaMirrorRecordsSkipped
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-records-skipped",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-records-skipped",problem=""}
        for: 0s
        labels: {condition: mirror-records-skipped, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-records-skipped''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-records-skipped on {{ $labels.instance }}{{ end }}'
          description: 'The source has deleted records before they were copied. The copy continues after them. `vltava cluster conditions --name mirror-records-skipped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-records-skipped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-records-skipped'

      - alert: VltavaMirrorRehearsal
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="mirror-rehearsal",problem!=""})
          or instance:vltava_problem:unexplained{name="mirror-rehearsal",problem=""}
        for: 2m
        labels: {condition: mirror-rehearsal, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''mirror-rehearsal''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}mirror-rehearsal on {{ $labels.instance }}{{ end }}'
          description: 'A failover is being rehearsed, so the standby does not follow the primary. `vltava cluster conditions --name mirror-rehearsal` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name mirror-rehearsal` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#mirror-rehearsal'

      # State in backups and mirrors

      - alert: VltavaStateNotBackedUp
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="state-not-backed-up",problem!=""})
          or instance:vltava_problem:unexplained{name="state-not-backed-up",problem=""}
        for: 2m
        labels: {condition: state-not-backed-up, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''state-not-backed-up''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}state-not-backed-up on {{ $labels.instance }}{{ end }}'
          description: 'The cluster has a backup, but a topic with a service''s or an application''s state is not in it. `vltava cluster conditions --name state-not-backed-up` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name state-not-backed-up` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#state-not-backed-up'

      - alert: VltavaTopicNotBackedUp
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="topic-not-backed-up",problem!=""})
          or instance:vltava_problem:unexplained{name="topic-not-backed-up",problem=""}
        for: 2m
        labels: {condition: topic-not-backed-up, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''topic-not-backed-up''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}topic-not-backed-up on {{ $labels.instance }}{{ end }}'
          description: 'The cluster backs up all topics, but the controller could not add this one. `vltava cluster conditions --name topic-not-backed-up` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name topic-not-backed-up` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#topic-not-backed-up'

      - alert: VltavaStateNotMirrored
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="state-not-mirrored",problem!=""})
          or instance:vltava_problem:unexplained{name="state-not-mirrored",problem=""}
        for: 2m
        labels: {condition: state-not-mirrored, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''state-not-mirrored''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}state-not-mirrored on {{ $labels.instance }}{{ end }}'
          description: 'A mirror copies a group''s offsets, but not a topic that the group''s application needs. `vltava cluster conditions --name state-not-mirrored` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name state-not-mirrored` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#state-not-mirrored'

      - alert: VltavaGroupConfigsNotMirrored
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="group-configs-not-mirrored",problem!=""})
          or instance:vltava_problem:unexplained{name="group-configs-not-mirrored",problem=""}
        for: 2m
        labels: {condition: group-configs-not-mirrored, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''group-configs-not-mirrored''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}group-configs-not-mirrored on {{ $labels.instance }}{{ end }}'
          description: 'A mirror cannot copy a group''s configs, such as a queue''s dead letter topic. `vltava cluster conditions --name group-configs-not-mirrored` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name group-configs-not-mirrored` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#group-configs-not-mirrored'

      # Connect and the Schema Registry

      - alert: VltavaConnectorFailed
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="connector-failed",problem!=""})
          or instance:vltava_problem:unexplained{name="connector-failed",problem=""}
        for: 2m
        labels: {condition: connector-failed, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''connector-failed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}connector-failed on {{ $labels.instance }}{{ end }}'
          description: 'A connector cannot divide its work into tasks, or cannot store their configurations. `vltava cluster conditions --name connector-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name connector-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#connector-failed'

      - alert: VltavaTaskFailed
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="task-failed",problem!=""})
          or instance:vltava_problem:unexplained{name="task-failed",problem=""}
        for: 2m
        labels: {condition: task-failed, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''task-failed''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}task-failed on {{ $labels.instance }}{{ end }}'
          description: 'A connector''s task has failed. The condition lasts through automatic restarts until the task works again. `vltava cluster conditions --name task-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name task-failed` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#task-failed'

      - alert: VltavaConnectorUnserved
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="connector-unserved",problem!=""})
          or instance:vltava_problem:unexplained{name="connector-unserved",problem=""}
        for: 2m
        labels: {condition: connector-unserved, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''connector-unserved''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}connector-unserved on {{ $labels.instance }}{{ end }}'
          description: 'A connector or a standing query is neither paused nor stopped, but no worker has read the topic with its configuration for a minute. Start the workers that have run these connectors, as with `systemctl start vltava-connect` on each of their machines, or correct what their logs report; if there are none, the topic may be a copy of another cluster''s config topic, such as MirrorMaker 2''s; start no worker on a copy, because its connectors would run twice. `vltava cluster conditions --name connector-unserved` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name connector-unserved` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#connector-unserved'

      - alert: VltavaTaskStalled
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="task-stalled",problem!=""})
          or instance:vltava_problem:unexplained{name="task-stalled",problem=""}
        for: 2m
        labels: {condition: task-stalled, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''task-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}task-stalled on {{ $labels.instance }}{{ end }}'
          description: 'A task is `RUNNING`, but keeps retrying or waiting for Kafka or for the other system. Remove the cause, and the task continues. `vltava cluster conditions --name task-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name task-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#task-stalled'

      - alert: VltavaTaskDegraded
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="task-degraded",problem!=""})
          or instance:vltava_problem:unexplained{name="task-degraded",problem=""}
        for: 2m
        labels: {condition: task-degraded, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''task-degraded''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}task-degraded on {{ $labels.instance }}{{ end }}'
          description: 'A task runs, but does not do all of its work: it falls behind, skips nearly all records, or finds no topic, or a side job such as reading signals keeps failing. Remove the cause, and the task continues. `vltava cluster conditions --name task-degraded` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name task-degraded` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#task-degraded'

      - alert: VltavaCopyDiffers
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="copy-differs",problem!=""})
          or instance:vltava_problem:unexplained{name="copy-differs",problem=""}
        for: 0s
        labels: {condition: copy-differs, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''copy-differs''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}copy-differs on {{ $labels.instance }}{{ end }}'
          description: 'Rows of a captured table changed without records, as in a skipped TRUNCATE. This is stored until a snapshot of the table or a dismissal. `vltava cluster conditions --name copy-differs` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name copy-differs` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#copy-differs'

      - alert: VltavaCopyUnverified
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="copy-unverified",problem!=""})
          or instance:vltava_problem:unexplained{name="copy-unverified",problem=""}
        for: 0s
        labels: {condition: copy-unverified, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''copy-unverified''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}copy-unverified on {{ $labels.instance }}{{ end }}'
          description: 'A connector has missed or misapplied changes, and no snapshot of one table repairs that. This is stored until a dismissal. `vltava cluster conditions --name copy-unverified` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name copy-unverified` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#copy-unverified'

      - alert: VltavaWorkerStalled
        expr: |
          (max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="worker-stalled",problem!=""})
          or instance:vltava_problem:unexplained{name="worker-stalled",problem=""})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: worker-stalled, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''worker-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}worker-stalled on {{ $labels.instance }}{{ end }}'
          description: 'A Connect worker cannot reach the cluster, use an internal topic, or join its group. Correct the worker''s address, credentials or ACLs, or what `vltava cluster health` finds; the worker keeps retrying. `vltava cluster conditions --name worker-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name worker-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#worker-stalled'

      - alert: VltavaWorkerOnStandby
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="worker-on-standby",problem!=""})
          or instance:vltava_problem:unexplained{name="worker-on-standby",problem=""}
        for: 2m
        labels: {condition: worker-on-standby, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''worker-on-standby''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}worker-on-standby on {{ $labels.instance }}{{ end }}'
          description: 'A worker''s internal topics are read-only copies, so it runs no connector before the switch. Nothing, while this cluster is the standby. `vltava cluster conditions --name worker-on-standby` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name worker-on-standby` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#worker-on-standby'

      - alert: VltavaRegistryFailing
        expr: |
          count by (namespace, job, cluster) (instance:vltava_condition:unexplained{name="registry-failing"})
        for: 2m
        labels: {condition: registry-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''registry-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with printf "vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name=''registry-failing''}" $labels.namespace $labels.job $labels.cluster | query }}{{ . | sortByLabel "problem" | first | label "problem" }}{{ else }}registry-failing{{ end }}{{ if gt $value 1.0 }} ({{ $value | printf "%.0f" }} nodes report this){{ end }}'
          description: 'A Schema Registry cannot read its topic, or its last write has failed. It still serves the schemas that it has loaded. `vltava cluster conditions --name registry-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name registry-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#registry-failing'

      - alert: VltavaSchemaLookupsFailing
        expr: |
          instance:vltava_problem:unexplained{name="schema-lookups-failing"}
        for: 2m
        labels: {condition: schema-lookups-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''schema-lookups-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}schema-lookups-failing on {{ $labels.instance }}{{ end }}'
          description: 'A broker cannot look up a schema id, so the producers of a validated topic must retry. Records with ids that it has already accepted still pass. Start the registry, which `vltava schemas list` tests, and the producers continue; if it runs, check the broker''s confluent.schema.registry.url, its credentials and its permission to describe the topics. `vltava cluster conditions --name schema-lookups-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name schema-lookups-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#schema-lookups-failing'

      - alert: VltavaSchemaIdsRejected
        expr: |
          instance:vltava_problem:unexplained{name="schema-ids-rejected"}
        for: 2m
        labels: {condition: schema-ids-rejected, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''schema-ids-rejected''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}schema-ids-rejected on {{ $labels.instance }}{{ end }}'
          description: 'A broker has rejected records of a validated topic within the last minute, because they have no schema id that is registered under the topic''s subject. Correct the producer''s serializer, or register its schema. `vltava cluster conditions --name schema-ids-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name schema-ids-rejected` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#schema-ids-rejected'

      - alert: VltavaSchemaValidationMissing
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="schema-validation-missing",problem!=""})
          or instance:vltava_problem:unexplained{name="schema-validation-missing",problem=""}
        for: 2m
        labels: {condition: schema-validation-missing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''schema-validation-missing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}schema-validation-missing on {{ $labels.instance }}{{ end }}'
          description: 'A topic has schema validation, but a broker cannot do it. As a leader, Apache Kafka or an older Vltava accepts every record, and a broker without a registry accepts none. Run this version of Vltava on it, with confluent.schema.registry.url or vltava.registry.listener. `vltava cluster conditions --name schema-validation-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name schema-validation-missing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#schema-validation-missing'

      - alert: VltavaProxyFailing
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="proxy-failing",problem!=""})
          or instance:vltava_problem:unexplained{name="proxy-failing",problem=""}
        for: 2m
        labels: {condition: proxy-failing, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''proxy-failing''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}proxy-failing on {{ $labels.instance }}{{ end }}'
          description: 'A REST proxy cannot deliver records, or cannot join the group in which proxies find each other. Correct the proxy''s address, credentials or ACLs, or what `vltava cluster health` finds. `vltava cluster conditions --name proxy-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name proxy-failing` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#proxy-failing'

      - alert: VltavaProxyAtLimit
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="proxy-at-limit",problem!=""})
          or instance:vltava_problem:unexplained{name="proxy-at-limit",problem=""}
        for: 2m
        labels: {condition: proxy-at-limit, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''proxy-at-limit''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}proxy-at-limit on {{ $labels.instance }}{{ end }}'
          description: 'A REST proxy has just rejected requests with status 429. `vltava cluster conditions --name proxy-at-limit` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name proxy-at-limit` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#proxy-at-limit'

      - alert: VltavaServiceDenied
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="service-denied",problem!=""})
          or instance:vltava_problem:unexplained{name="service-denied",problem=""}
        for: 2m
        labels: {condition: service-denied, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''service-denied''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}service-denied on {{ $labels.instance }}{{ end }}'
          description: 'A service with an identity lacks an ACL that it needs. A broker raises this, because the service may be unable to report its own conditions. `vltava cluster conditions --name service-denied` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name service-denied` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#service-denied'

      - alert: VltavaServiceStopped
        expr: |
          instance:vltava_problem:unexplained{name="service-stopped"}
        for: 2m
        labels: {condition: service-stopped, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''service-stopped''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}service-stopped on {{ $labels.instance }}{{ end }}'
          description: 'A service is configured in a node, but could not start or has ended. `vltava cluster conditions --name service-stopped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name service-stopped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#service-stopped'

      # Iceberg tables

      - alert: VltavaTableStopped
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-stopped",problem!=""})
          or instance:vltava_problem:unexplained{name="table-stopped",problem=""}
        for: 0s
        labels: {condition: table-stopped, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-stopped''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-stopped on {{ $labels.instance }}{{ end }}'
          description: 'A table cannot continue: its topic was recreated, records were deleted unread, or its next commit would be wrong. `vltava cluster conditions --name table-stopped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-stopped` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-stopped'

      - alert: VltavaTableStalled
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-stalled",problem!=""})
          or instance:vltava_problem:unexplained{name="table-stalled",problem=""}
        for: 2m
        labels: {condition: table-stalled, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-stalled on {{ $labels.instance }}{{ end }}'
          description: 'A table''s writer keeps retrying the catalog, the store, the Schema Registry or the topic. Remove the cause, and the table continues. `vltava cluster conditions --name table-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-stalled'

      - alert: VltavaTableUnserved
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-unserved",problem!=""})
          or instance:vltava_problem:unexplained{name="table-unserved",problem=""}
        for: 2m
        labels: {condition: table-unserved, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-unserved''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-unserved on {{ $labels.instance }}{{ end }}'
          description: 'A topic has `vltava.table.enable=true`, but no table service has looked for its new records for a minute. Start a table service that has Describe, DescribeConfigs and Read on the topic, as with `vltava tables serve tables.properties`. `vltava cluster conditions --name table-unserved` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-unserved` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-unserved'

      - alert: VltavaTableDiffers
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-differs",problem!=""})
          or instance:vltava_problem:unexplained{name="table-differs",problem=""}
        for: 0s
        labels: {condition: table-differs, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-differs''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-differs on {{ $labels.instance }}{{ end }}'
          description: 'A table continues, but may have rows that its topic lacks, as after a failover. This is stored until a dismissal, or until a connector has read its source again. The repair is a rebuild from the topic, or that read if the topic''s own records are wrong. `vltava cluster conditions --name table-differs` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-differs` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-differs'

      - alert: VltavaTableColumnErrors
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-column-errors",problem!=""})
          or instance:vltava_problem:unexplained{name="table-column-errors",problem=""}
        for: 2m
        labels: {condition: table-column-errors, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-column-errors''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-column-errors on {{ $labels.instance }}{{ end }}'
          description: 'The values of one field keep failing to fit their column. `vltava cluster conditions --name table-column-errors` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-column-errors` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-column-errors'

      - alert: VltavaTableRecordErrors
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-record-errors",problem!=""})
          or instance:vltava_problem:unexplained{name="table-record-errors",problem=""}
        for: 2m
        labels: {condition: table-record-errors, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-record-errors''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-record-errors on {{ $labels.instance }}{{ end }}'
          description: 'Records keep having errors that concern no single column, as when they cannot be decoded or have no key. `vltava cluster conditions --name table-record-errors` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-record-errors` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-record-errors'

      - alert: VltavaTableFull
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-full",problem!=""})
          or instance:vltava_problem:unexplained{name="table-full",problem=""}
        for: 2m
        labels: {condition: table-full, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-full''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-full on {{ $labels.instance }}{{ end }}'
          description: 'A table has 1,000 columns, so new fields get none. Mostly, a JSON object is used as a map. `vltava cluster conditions --name table-full` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-full` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-full'

      - alert: VltavaTableUnmaintained
        expr: |
          max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-unmaintained",problem!=""})
          or instance:vltava_problem:unexplained{name="table-unmaintained",problem=""}
        for: 2m
        labels: {condition: table-unmaintained, severity: warning}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-unmaintained''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-unmaintained on {{ $labels.instance }}{{ end }}'
          description: 'Merging a table''s files or deleting its old ones fails. Remove the cause, and it continues. `vltava cluster conditions --name table-unmaintained` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-unmaintained` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-unmaintained'

      - alert: VltavaTableWriterStalled
        expr: |
          (max by (namespace, job, cluster, problem) (instance:vltava_problem:unexplained{name="table-writer-stalled",problem!=""})
          or instance:vltava_problem:unexplained{name="table-writer-stalled",problem=""})
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause=~"no-quorum"}
        for: 2m
        labels: {condition: table-writer-stalled, severity: error}
        annotations:
          summary: '{{ with printf "vltava_problem{namespace=%q,job=%q,cluster=%q,name=''table-writer-stalled''}" $labels.namespace $labels.job $labels.cluster | query }}Clients are {{ . | sortByLabel "clients" | first | label "clients" | reReplaceAll "maybe" "possibly" }}. {{ end }}In cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}: {{ with $labels.problem }}{{ . }}{{ else }}table-writer-stalled on {{ $labels.instance }}{{ end }}'
          description: 'A process that writes tables cannot list the topics or join its group. Correct its address, credentials or ACLs, or what `vltava cluster health` finds; it keeps retrying. `vltava cluster conditions --name table-writer-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          details: '`vltava cluster conditions --name table-writer-stalled` prints each subject with its cause and its whole remedy. So does the log of the process that reports it.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/reference/conditions.md#table-writer-stalled'

      # Alerts without a condition

      - alert: VltavaNodeDown
        expr: |
          (instance:vltava_unreachable:up or instance:vltava_never_scraped:up)
          unless on (namespace, job, cluster) cause:vltava_alerting:count{cause="no-quorum"}
        for: 2m
        labels: {severity: error}
        annotations:
          summary: 'Node {{ $labels.instance }} of cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} does not respond'
          description: 'Prometheus cannot scrape the node. Start it, or correct the network or its vltava.metrics.listener. If its machine is lost for good, format a new one with the same node.id. `vltava cluster health` prints the cause and the whole remedy.'
          details: '`vltava cluster health` prints the cause and the whole remedy.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/replace-a-machine.md'

      - alert: VltavaGroupLagging
        expr: |
          max by (namespace, job, cluster, group, topic, type) (
            vltava_group_lag_seconds{job!=""} unless vltava_group_lag_predates_assignment{job!=""}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} of cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}'
          description: 'The group''s consumers have stopped, are stuck, are slower than the producers, or wait for an open transaction. Start or add consumers, end that transaction, or delete the group if it is no longer used. `vltava groups list` shows the groups, and the runbook finds the cause.'
          details: '`vltava groups list` shows the groups, and the runbook finds the cause.'
          runbook_url: 'file:///usr/share/doc/vltava/docs/how-to/lagging-group.md'
