"""Client metrics: Kafka's tools beside Vltava's, and pushes of the Java and librdkafka clients.

With `--against kafka` only the tools run, because Apache Kafka needs a plug-in to accept pushes.
"""

import re
import urllib.request
from contextlib import closing

import confluent_kafka

from harness.cluster import Cluster, cluster
from harness.environment import AGAINST, Kind
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from streams.brokers import create_topics
from tools import compare

TOOL = "kafka-client-metrics"
TOPIC = "telemetry.records"
RECORDS = 30


def check_tools(both: compare.Comparison) -> None:
    def run(line: str) -> str:
        return str(both.theirs(TOOL, ["--bootstrap-server", both.servers, *line.split()])[1])

    both.same(TOOL, "--list")
    both.same(TOOL, "--alter", "--name", "{own}", "--metrics", "a.,b.", "--match", "client_id=x.*")
    wait_for("both subscriptions", lambda: len(run("--list").split()) == 2)
    both.same(TOOL, "--describe", "--name", "{own}")
    both.same(TOOL, "--describe", "--name", "missing")
    both.holds("defaults are described", "  interval.ms=300000" in run("--describe"))
    both.same("kafka-configs", "--describe", "--client-metrics", "{own}")
    both.same("kafka-configs", "--alter", "--client-metrics", "{own}", "--add-config", "interval.ms=500")
    for line in ("--interval 99", "--match user=a", "--match client_id=(", "--interval 100"):
        both.same(TOOL, "--alter", "--name", "{own}", *line.split())
    both.same(TOOL, "--delete", "--name", "{own}")
    wait_for("the deletion", lambda: not run("--list").split())


def check_pushes(both: compare.Comparison, nodes: Cluster, address: str) -> None:
    def values(name: str, client: str = "") -> list[float]:
        with urllib.request.urlopen(f"http://{address}/metrics", timeout=TIMEOUT_SECONDS) as response:
            page = response.read().decode()
        labels = rf'\{{client_id="{client}",.*' if client else ""
        return [float(it) for it in re.findall(rf"^{name}{labels} (\S+)$", page, re.MULTILINE)]

    def java(tool: str, line: str) -> None:
        code, out, err = both.theirs(tool, ["--bootstrap-server", nodes.bootstrap, *line.split()])
        assert code == 0, f"{tool} {line}: {out}{err}"

    create_topics(nodes, "telemetry", "records")
    java(TOOL, "--alter --name all --metrics org.apache.kafka. --interval 200 --match client_id=pushing-.*")

    def send() -> list[float]:
        java("kafka-producer-perf-test", f"--topic {TOPIC} --num-records {RECORDS} --record-size 10 --throughput 10 "
             "--command-property client.id=pushing-java")
        return [it for it in values("kafka_client_producer_record_send_total", "pushing-java") if it]

    # The push at close() is not guaranteed, so the last records may be missing, and all of them in a cold JVM.
    sent = wait_for("the Java producer's push", send)
    both.holds(f"the Java producer reports {sent} of {RECORDS} records", len(sent) == 1 and 0 < sent[0] <= RECORDS)

    def consume() -> list[float]:
        java("kafka-consumer-perf-test", f"--topic {TOPIC} --num-records 1000000 --timeout {outlasting(2000)} "
             "--command-property client.id=pushing-java")
        return values("kafka_client_consumer_fetch_manager_records_lag", "pushing-java")

    both.holds("the Java consumer reports its lag", bool(wait_for("the Java consumer's push", consume)))

    producers = [confluent_kafka.Producer(nodes.client_settings | {"client.id": it}) for it in ("other", "pushing-c")]

    def produce() -> bool:
        for producer in producers:
            producer.produce(TOPIC, b"value")
            producer.flush(TIMEOUT_SECONDS)
        return any(values("kafka_client_producer_request_latency_avg", "pushing-c"))

    both.holds("the librdkafka producer reports its latency", wait_for("librdkafka's push", produce))
    settings = nodes.client_settings | {"client.id": "pushing-c", "group.id": "g"}
    with closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.subscribe([TOPIC])

        def poll() -> bool:
            consumer.poll(0.1)
            return values("kafka_client_consumer_coordinator_assigned_partitions", "pushing-c") == [4]

        both.holds("the librdkafka consumer reports its partitions", wait_for("the consumer's push", poll))
    both.holds("a client that does not match has no series", not values(r"kafka_client_\w+", "other"))
    for name in ("vltava_telemetry_rejected_pushes_total", "vltava_telemetry_dropped_points_total"):
        both.holds(f"{name} is {values(name)}", values(name) == [0])
    java(TOOL, "--delete --name all")
    both.holds("the series end with the subscription", not values(r"kafka_client_\w+", "pushing-c"))


def test_client_metrics(folder, checks):
    metrics = reserve_address()
    with (cluster("telemetry", folder, {"vltava.metrics.listener": metrics}, kind=AGAINST) as nodes,
          compare.Comparison(nodes.bootstrap, folder, checks) as both):
        check_tools(both)
        if AGAINST is Kind.VLTAVA:
            check_pushes(both, nodes, metrics)
