      # What the alerts share. A name starts with its level: one series for each instance, broker, cause or cluster.
      # A rule reads the results of the rules above it, so keep their order, and keep them in the group of the alerts.

      # The node id of each target, as the label `broker`. A dead node no longer reports it.
      - record: instance:vltava_node_id:last1d
        expr: label_replace(last_over_time(kafka_server_app_info{}[1d]), "broker", "$1", "id", "(.+)")

      # The nodes that may still be catching up after a restart. One that keeps restarting gets no such time.
      - record: instance:vltava_starting:seconds
        expr: |
          time() - process_start_time_seconds{} < 300
          unless changes(process_start_time_seconds{}[30m]) > 1

      # The nodes beside an active controller. A partitioned node reports stale metadata, so their view is not used.
      - record: instance:vltava_inactive_controller:info
        expr: |
          kafka_controller_kafkacontroller_activecontrollercount{} == 0
          and on ($CLUSTER) kafka_controller_kafkacontroller_activecontrollercount{} == 1

      # The partitions without a leader, as the active controller sees them, or as all nodes do if there is none.
      - record: instance:vltava_offline_partitions:current
        expr: |
          kafka_controller_kafkacontroller_offlinepartitionscount{}
          unless on ($TARGET) instance:vltava_inactive_controller:info

      # The number of active controllers. It is absent if no node responds.
      - record: cluster:vltava_active_controllers:sum
        expr: sum by ($CLUSTER) (kafka_controller_kafkacontroller_activecontrollercount{})

      # The clusters in which a node has responded within the last hour, and none does now.
      - record: cluster:vltava_silent:count
        expr: |
          count by ($CLUSTER) (last_over_time(kafka_controller_kafkacontroller_activecontrollercount{}[1h]))
          unless on ($CLUSTER) cluster:vltava_active_controllers:sum

      # The brokers that are fenced, or are fenced again and again. One restart is up to three changes.
      - record: broker:vltava_down:max
        expr: |
          max by ($CLUSTER, broker) (
            (kafka_controller_kafkacontroller_brokerregistrationstate{} == 10
              or changes(kafka_controller_kafkacontroller_brokerregistrationstate{}[10m]) > 6)
            unless on ($TARGET) instance:vltava_inactive_controller:info)

      # The targets of those brokers.
      - record: instance:vltava_down:info
        expr: instance:vltava_node_id:last1d and on ($CLUSTER, broker) broker:vltava_down:max

      # The nodes that run but cannot do their work.
      - record: instance:vltava_unfit:info
        expr: |
          instance:vltava_node_id:last1d
          and on ($TARGET) vltava_condition{$SCOPE,name=~"hung-disk|full-disk|stale-metadata|denied-store"} > 0

      # The failing targets whose node id is known, apart from the brokers that are down.
      - record: instance:vltava_unreachable:up
        expr: |
          up{} == 0
          and on ($TARGET) instance:vltava_node_id:last1d
          unless on ($TARGET) instance:vltava_down:info

      # The failing targets whose node id is unknown, if more targets fail than brokers are down.
      - record: instance:vltava_never_scraped:up
        expr: |
          up{$SCOPE,job="vltava"} == 0
          unless on ($TARGET) instance:vltava_node_id:last1d
          unless on ($CLUSTER)
            count by ($CLUSTER) (up{} == 0) <= count by ($CLUSTER) (broker:vltava_down:max)

      # The conditions whose alerts hide their effects, as the label `cause`. An alert that keeps ending before it fires
      # must not hide a lasting effect.
      - record: cause:vltava_alerting:count
        expr: |
          count by ($CLUSTER, cause) (label_replace(
            ALERTS{condition!="",alertstate="firing"}
            or ALERTS_FOR_STATE{condition!=""} and changes(ALERTS_FOR_STATE{condition!=""}[15m]) < 3,
            "cause", "$1", "condition", "(.+)"))

      # The conditions that a node judges to be only effects, if their cause has an alert.
      - record: instance:vltava_effect:info
        expr: vltava_problem_effect{} and on ($CLUSTER, cause) cause:vltava_alerting:count

      # The single problems that are such effects, although others of the same name may have causes of their own.
      - record: instance:vltava_explained_problem:info
        expr: vltava_explained_problem{} and on ($CLUSTER, cause) cause:vltava_alerting:count

      # The other conditions that each process has raised.
      - record: instance:vltava_condition:unexplained
        expr: vltava_condition{} > 0 unless on ($TARGET, name) instance:vltava_effect:info

      # The same, with one series for each problem. The second part is for an earlier version, or for a scrape
      # configuration that drops the problems. Its series have no label `problem`.
      - record: instance:vltava_problem:unexplained
        expr: |
          (vltava_condition_problem{} unless on ($TARGET, name) instance:vltava_effect:info
            unless on ($TARGET, name, problem) instance:vltava_explained_problem:info)
          or (instance:vltava_condition:unexplained unless on ($TARGET, name) vltava_condition_problem{})

      # The log directories with less than 10% free or evictable, or with less than six hours left. The last part is
      # for an earlier version.
      - record: directory:vltava_low_space:info
        expr: |
          (vltava_log_directory_available_bytes{} + vltava_log_directory_evictable_bytes{})
            / vltava_log_directory_size_bytes{} < 0.1
          or vltava_log_directory_full_seconds{} < 6 * 3600
          or (vltava_log_directory_marks_passed{} > 0 unless vltava_log_directory_size_bytes{})

      # The under-replicated partitions that their leaders do not judge to be effects.
      - record: cluster:vltava_under_replicated:unexplained
        expr: |
          sum by ($CLUSTER) (kafka_server_replicamanager_underreplicatedpartitions{}
            unless on ($TARGET) instance:vltava_effect:info{name="under-replicated"})

      # The replicas outside the ISR on brokers that are neither down nor starting. Leaders do not count a replica that
      # a reassignment is adding.
      - record: cluster:vltava_lagging_replicas:sum
        expr: |
          sum by ($CLUSTER) (vltava_out_of_sync_replicas{}
            unless on ($CLUSTER, broker) (broker:vltava_down:max
              or instance:vltava_node_id:last1d and on ($TARGET) instance:vltava_starting:seconds))

      # Leaders of an earlier version lack that metric. So this estimates it: the partitions that have more logs on
      # those brokers than replicas in their ISR. A reassignment adds such a log, so the next rule subtracts those.
      - record: cluster:vltava_surplus_logs:count
        expr: |
          count by ($CLUSTER) (
            count by ($CLUSTER, topic, partition) (kafka_log_log_logendoffset{}
              unless on ($TARGET) (instance:vltava_down:info or instance:vltava_starting:seconds))
            > max by ($CLUSTER, topic, partition) (kafka_cluster_partition_insyncreplicascount{}))

      # The clusters that lack replicas only on brokers that are down or starting.
      - record: cluster:vltava_only_awaits_brokers:count
        expr: |
          count by ($CLUSTER) (broker:vltava_down:max or instance:vltava_starting:seconds)
          unless cluster:vltava_lagging_replicas:sum
          unless cluster:vltava_surplus_logs:count
            > sum by ($CLUSTER) (kafka_server_replicamanager_reassigningpartitions{})

      # The clusters in which the alerts of single logs explain all under-replicated partitions. One corrupt log must
      # not hide all other partitions, so the numbers are compared.
      - record: cluster:vltava_only_awaits_logs:sum
        expr: |
          sum by ($CLUSTER) (vltava_condition{$SCOPE,name=~"$LOG_CAUSES"})
            >= sum by ($CLUSTER) (kafka_server_replicamanager_underreplicatedpartitions{})
          and on ($CLUSTER) cause:vltava_alerting:count{cause=~"$LOG_CAUSES"}
