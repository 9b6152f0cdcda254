"""Runs the alert rules in `promtool test rules`. Each case lists every alert that may fire at any time."""

import json
import subprocess
from collections import defaultdict
from pathlib import Path

RULES = Path(__file__).resolve().parents[2] / "deploy/helm/files/alerts.yaml"
MANUAL = "file:///usr/share/doc/vltava/docs"
STEP = 30
# The faults begin at this second, when the nodes no longer count as starting.
FAULT = 360
END = 1080
FENCED, ACTIVE = 10, 30
REASSIGNING = "kafka_server_replicamanager_reassigningpartitions"


def labels(**values):
    return "{" + ",".join(f"{name}={json.dumps(str(value))}" for name, value in values.items()) + "}"


class Cluster:
    """The metrics of combined nodes with one partition on all of them. Its methods add faults."""

    def __init__(self, size=3, job="vltava"):
        self.nodes = range(1, size + 1)
        self.job = job
        self.outages = defaultdict(list)
        self.behind = defaultdict(list)
        self.extras = []
        self.has_targets = True

    def stop(self, node, start=FAULT, end=END + 1, catch_up=0):
        self.outages[node].append((start, end))
        return self.lag(node, start, end + catch_up)

    def lag(self, node, start=FAULT, end=END + 1):
        self.behind[node].append((start, end))
        return self

    def report(self, node, metric, value=1, end=END + 1, **of):
        self.extras.append((node, metric, of, value, range(FAULT, end)))
        return self

    def condition(self, node, name, problem, end=END + 1, **of):
        self.report(node, "vltava_condition", end=end, name=name)
        return self.report(node, "vltava_condition_problem", end=end, name=name, problem=problem, **of)

    def effect(self, node, name, cause):
        """What the node's judgement reports."""
        return self.report(node, "vltava_problem_effect", name=name, cause=cause)

    def out_of_sync(self, *brokers):
        """The brokers whose replicas the leader lacks. A leader of an earlier version does not report them."""
        for broker in brokers:
            self.report(1, "vltava_out_of_sync_replicas", broker=broker)
        return self

    def samples(self):
        """Yields the second, the node, the metric, its labels and its value."""
        fenced, isr = set(), set(self.nodes)
        for now in range(0, END + 1, STEP):
            running = [it for it in self.nodes if not any(start <= now < end for start, end in self.outages[it])]
            has_quorum = 2 * len(running) > len(self.nodes)
            # Without a quorum, the metadata stays as it was.
            if has_quorum:
                fenced = set(self.nodes) - set(running)
                isr = {it for it in self.nodes if not any(start <= now < end for start, end in self.behind[it])}
            for node in self.nodes:
                if node in running or self.has_targets:
                    yield now, node, "up", {}, int(node in running)
            for node in running:
                is_first = node == running[0]
                for metric, of, value in self.page(node, now, fenced, is_first and has_quorum, is_first and len(isr)):
                    yield now, node, metric, of, value

    def page(self, node, now, fenced, is_active, in_sync):
        """One scrape. Only the partition's leader has `in_sync`."""
        partition = {"topic": "orders", "partition": 0}
        yield "kafka_server_app_info", {"id": node}, 1
        yield "process_start_time_seconds", {}, max([0, *(end for _, end in self.outages[node] if end <= now)])
        yield "kafka_controller_kafkacontroller_activecontrollercount", {}, int(is_active)
        for broker in self.nodes:
            state = FENCED if broker in fenced else ACTIVE
            yield "kafka_controller_kafkacontroller_brokerregistrationstate", {"broker": broker}, state
        yield "kafka_log_log_logendoffset", partition, 1
        yield REASSIGNING, {}, 0
        if in_sync:
            yield "kafka_cluster_partition_insyncreplicascount", partition, in_sync
            yield "kafka_server_replicamanager_underreplicatedpartitions", {}, int(in_sync < len(self.nodes))
        for reporter, metric, of, value, seconds in self.extras:
            if reporter == node and now in seconds:
                yield metric, of, value

    def series(self, **target):
        values = defaultdict(dict)
        for now, node, metric, of, value in self.samples():
            values[metric + labels(job=self.job, instance=f"{self.job}-{node}:9644", **target, **of)][now] = value
        times = range(0, END + 1, STEP)
        return [{"series": name, "values": " ".join(str(at.get(now, "stale")) for now in times)}
                for name, at in values.items()]

    def without_targets(self):
        """As in Kubernetes, where a deleted pod is no longer a target."""
        self.has_targets = False
        return self


def alert(name, job="vltava", **subject):
    return {"alertname": f"Vltava{name}", "job": job, **subject}


def node_down(node):
    return alert("NodeDown", instance=f"vltava-{node}:9644")


def with_dead_third(size=3, job="vltava", explained=(1, 2)):
    cluster = Cluster(size, job).stop(3)
    for node in (1, 2):
        cluster.condition(node, "leader-unreachable", f"broker {node} cannot fetch from broker 3", broker=3)
        cluster.condition(node, "compaction-waits", f"compacted logs grow on broker {node}", broker=3)
        cluster.effect(node, "compaction-waits", "broker-down")
        if node in explained:
            cluster.effect(node, "leader-unreachable", "broker-down")
    return cluster


def without_quorum():
    cluster = Cluster().stop(2).stop(3)
    cluster.condition(1, "controller-failing", "requests of broker 1 to the controller fail")
    cluster.condition(1, "store-catalog-unavailable", "broker 1 cannot use the list of remote segments")
    return cluster.condition(1, "leader-unreachable", "broker 1 cannot fetch from broker 2", broker=2)


def without_bucket():
    """Each node has noticed it in another way."""
    cluster = Cluster()
    for node, names in {1: ["store-failing", "denied-store"], 2: ["store-failing"], 3: ["denied-store"]}.items():
        for name in [*names, "backup-behind", "tiering-stalled"]:
            cluster.condition(node, name, f"broker {node} has {name}")
            if name != names[0]:
                cluster.effect(node, name, names[0])
    return cluster


def stalled(topic):
    return f"the table of topic {topic} makes no progress"


def with_stalled_tables(cluster, node, cause):
    """The cause explains the table of `orders`, and not that of `jobs`."""
    cluster.condition(node, "table-stalled", stalled("jobs"))
    cluster.report(node, "vltava_condition_problem", name="table-stalled", problem=stalled("orders"))
    return cluster.report(node, "vltava_explained_problem", name="table-stalled", problem=stalled("orders"),
                          cause=cause)


def flapping_cause():
    cluster = Cluster().condition(1, "backup-behind", "behind")
    for start in range(FAULT, END, 2 * STEP):
        cluster.extras.append((2, "vltava_condition", {"name": "store-failing"}, 1, range(start, start + STEP)))
    return cluster


def disk(cluster, node, available, evictable=0):
    for name, value in {"size": 1000, "available": available, "evictable": evictable}.items():
        cluster.report(node, f"vltava_log_directory_{name}_bytes", value, logDirectory="/data")
    return cluster


def crash_loop():
    cluster = Cluster()
    for start in range(FAULT, END, 90):
        cluster.stop(3, start, start + 60, catch_up=30)
    return cluster


def starting_third():
    return Cluster().stop(3, end=FAULT + STEP, catch_up=240)


def rolling_restart():
    cluster = Cluster()
    for node in cluster.nodes:
        start = FAULT + 210 * (node - 1)
        cluster.stop(node, start, start + 60, catch_up=150)
    return cluster


THIRD_DOWN = alert("BrokerDown", broker=3)
OFFLINE = "kafka_controller_kafkacontroller_offlinepartitionscount"
UNDER_MIN_ISR = "kafka_server_replicamanager_underminisrpartitioncount"
FULL_IN = "vltava_log_directory_full_seconds"
LAG = "vltava_group_lag_seconds"
BILLING = {"group": "billing", "topic": "orders", "type": "consumer"}
STALLED = "mirror dr cannot copy from its source"
UNREACHABLE = "broker 1 cannot fetch from broker 2"
FULL = "a disk of broker 3 is full and rejects writes"
STUCK = "broker 2 cannot replicate partitions"
# The clusters of each case, and their alerts.
CASES = {
    "healthy": ([Cluster()], []),
    "one dead node": ([with_dead_third()], [THIRD_DOWN]),
    "a dead active controller": ([Cluster().stop(1)], [alert("BrokerDown", broker=1)]),
    "a node that was dead before the first scrape": ([Cluster().stop(3, start=0)], [THIRD_DOWN]),
    "a dead node that returns and catches up": ([Cluster().stop(3, end=660, catch_up=240)], [THIRD_DOWN]),
    "a crash loop": ([crash_loop()], [THIRD_DOWN]),
    "a rolling restart": ([rolling_restart()], []),
    "two of five dead": ([with_dead_third(5).stop(4)], [THIRD_DOWN, alert("BrokerDown", broker=4)]),
    "two of three dead": ([without_quorum()], [alert("NoQuorum")]),
    "a second death": ([Cluster().stop(3).stop(2, start=600)], [THIRD_DOWN, alert("NoQuorum")]),
    "all dead": ([Cluster().stop(1).stop(2).stop(3)], [alert("NoQuorum")]),
    "all pods deleted": ([Cluster().stop(1).stop(2).stop(3).without_targets()], [alert("NoQuorum")]),
    "a dead single node": ([Cluster(1).stop(1)], [node_down(1)]),
    "a dead node and a slow replica": ([with_dead_third().lag(2)], [THIRD_DOWN, alert("UnderReplicated")]),
    "a dead node and the copy that replaces its replica": (
        [with_dead_third(4).lag(4).report(1, REASSIGNING)], [THIRD_DOWN]),
    "a dead node and a move, by the leader's report": (
        [with_dead_third(4).lag(4).report(1, REASSIGNING).out_of_sync(3)], [THIRD_DOWN]),
    "a dead node, a slow replica and a move": (
        [with_dead_third().lag(2).report(1, REASSIGNING).out_of_sync(2, 3)], [THIRD_DOWN, alert("UnderReplicated")]),
    "a starting node": ([starting_third().out_of_sync(3)], []),
    "a starting node, a slow replica and a move": (
        [starting_third().lag(2, end=FAULT + 270).report(1, REASSIGNING, 5).out_of_sync(2, 3)],
        [alert("UnderReplicated")]),
    "a dead node and its offline partition": (
        [with_dead_third().report(1, OFFLINE).report(2, OFFLINE).effect(1, "offline", "broker-down")], [THIRD_DOWN]),
    "a dead node and another offline partition": (
        [with_dead_third().report(1, OFFLINE).report(2, OFFLINE)], [THIRD_DOWN, alert("Offline")]),
    "a dead node and its rejected writes": (
        [with_dead_third().report(1, UNDER_MIN_ISR).effect(1, "under-min-isr", "broker-down")], [THIRD_DOWN]),
    "an effect whose cause has no alert": (
        [Cluster().report(1, UNDER_MIN_ISR).effect(1, "under-min-isr", "hung-disk")], [alert("UnderMinIsr")]),
    "an outage of the bucket": ([without_bucket()], [alert("StoreFailing")]),
    "an outage of the bucket, and a table with a cause of its own": (
        [with_stalled_tables(without_bucket(), 3, "store-failing")],
        [alert("StoreFailing"), alert("TableStalled", problem=stalled("jobs"))]),
    "a dead node, and a table with a cause of its own": (
        [with_stalled_tables(with_dead_third(), 1, "broker-down")],
        [THIRD_DOWN, alert("TableStalled", problem=stalled("jobs"))]),
    "tables whose store fails while the nodes' store works": (
        [with_stalled_tables(Cluster(), 1, "store-failing")],
        [alert("TableStalled", problem=stalled(topic)) for topic in ("jobs", "orders")]),
    "a cause that keeps ending": ([flapping_cause()], [alert("BackupBehind")]),
    "a stuck follower": (
        [Cluster().lag(2).condition(2, "replica-stuck", STUCK)],
        [alert("ReplicaStuck", instance="vltava-2:9644", problem=STUCK)]),
    "a stuck follower and more partitions that lack a replica": (
        [Cluster().lag(2).condition(2, "replica-stuck", STUCK)
         .report(3, "kafka_server_replicamanager_underreplicatedpartitions", 4, topic="others")],
        [alert("ReplicaStuck", instance="vltava-2:9644", problem=STUCK), alert("UnderReplicated")]),
    "disks with 9 % free, of which eviction frees one": (
        [disk(disk(disk(Cluster(), 1, 90), 2, 90, evictable=500), 3, 110)],
        [alert("DiskLow", instance="vltava-1:9644")]),
    "disks that are full in five and in seven hours": (
        [disk(Cluster(), 1, 500).report(1, FULL_IN, 5 * 3600, logDirectory="/data")
         .report(2, FULL_IN, 7 * 3600, logDirectory="/data")], [alert("DiskLow", instance="vltava-1:9644")]),
    "a dead node and lost records": (
        [with_dead_third().condition(1, "records-lost", "lost", end=FAULT + STEP)],
        [THIRD_DOWN, alert("RecordsLost", problem="lost")]),
    "a dead node and another unreachable leader": (
        [with_dead_third(explained=[2]).condition(1, "leader-unreachable", UNREACHABLE, broker=2)],
        [THIRD_DOWN, alert("LeaderUnreachable", instance="vltava-1:9644", broker=2, problem=UNREACHABLE)]),
    "a dead node in another cluster": (
        [with_dead_third(job="standby"), Cluster().lag(3)],
        [alert("BrokerDown", job="standby", broker=3), alert("UnderReplicated")]),
    "a full disk and a stuck replica on another node": (
        [Cluster().condition(3, "full-disk", FULL).condition(3, "replica-stuck", "broker 3 cannot replicate partitions")
         .effect(3, "replica-stuck", "full-disk").condition(2, "replica-stuck", STUCK)],
        [alert("FullDisk", instance="vltava-3:9644", problem=FULL),
         alert("ReplicaStuck", instance="vltava-2:9644", problem=STUCK)]),
    "a follower with old metadata": ([Cluster().report(3, OFFLINE)], []),
    "one problem on two brokers": (
        [Cluster().condition(1, "mirror-stalled", STALLED).condition(2, "mirror-stalled", STALLED)],
        [alert("MirrorStalled", problem=STALLED)]),
    "a condition without its problem": (
        [Cluster().report(2, "vltava_condition", name="corrupt-log")], [alert("CorruptLog", instance="vltava-2:9644")]),
    "conditions that clear by themselves": (
        [Cluster().condition(1, "hung-disk", "unfit", end=FAULT + 90)
         .condition(1, "producers-evicted", "evicts", end=FAULT + 300)], []),
    "a lagging group": (
        [Cluster().report(1, LAG, 900, **BILLING).report(1, LAG, 20, group="audit")
         .report(2, LAG, 900, end=FAULT + 240, group="batch")
         .report(2, LAG, 900, group="new").report(2, "vltava_group_lag_predates_assignment", group="new")],
        [alert("GroupLagging", group="billing")]),
}


def run(folder, tests, rules=(RULES,)):
    file = folder / "tests.json"
    rule_files = [str(path) for path in rules]
    file.write_text(json.dumps({"rule_files": rule_files, "evaluation_interval": f"{STEP}s", "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_alerts_that_fire(tmp_path):
    """Each case is a namespace in one Prometheus, so no case may hide the alerts of another."""
    series, queries = [], []
    for case, (clusters, alerts) in CASES.items():
        series += [it for cluster in clusters for it in cluster.series(namespace=case)]
        fired = f"last_over_time(ALERTS{labels(alertstate='firing', namespace=case)}[{END}s])"
        queries.append({
            "expr": f"count by (alertname, job, instance, broker, problem, group) ({fired})",
            "eval_time": f"{END}s",
            "exp_samples": [{"labels": labels(**it), "value": 1} for it in alerts],
        })
    run(tmp_path, [{"interval": f"{STEP}s", "input_series": series, "promql_expr_test": queries}])


def test_two_releases_of_the_chart_fire_each_alert_once(tmp_path):
    """Makes the replacements of templates/prometheusrule.yaml for two releases in one namespace."""
    files, series = [], []
    for release, cluster in {"main": with_dead_third(job="main"), "standby": Cluster(job="standby").lag(3)}.items():
        text = RULES.read_text().replace('job!=""', f'namespace="kafka",pod=~"{release}-.*"')
        files.append(tmp_path / f"{release}.yaml")
        # The added label shows which release's rule has fired.
        text = text.replace("labels: {", f"labels: {{release: {release}, ")
        files[-1].write_text(text.replace(":vltava_", f":vltava_kafka__{release}__"))
        series += cluster.series(namespace="kafka", pod=f"{release}-0")
    expected = [alert("BrokerDown", job="main", release="main"),
                alert("UnderReplicated", job="standby", release="standby")]
    query = {
        "expr": f'count by (alertname, job, release) (last_over_time(ALERTS{{alertstate="firing"}}[{END}s]))',
        "eval_time": f"{END}s",
        "exp_samples": [{"labels": labels(**it), "value": 1} for it in expected],
    }
    run(tmp_path, [{"interval": f"{STEP}s", "input_series": series, "promql_expr_test": [query]}], files)


def listing_of(name):
    return (f"`vltava cluster conditions --name {name}` prints each subject with its cause and its whole remedy. "
            "So does the log of the process that reports it.")


def test_texts_have_the_subject_and_the_runbook(tmp_path):
    cluster = with_dead_third().condition(1, "mirror-paused", "mirror dr is paused").report(1, LAG, 900, **BILLING)
    for node, clients in ((1, "not affected"), (2, "affected")):
        cluster.report(node, "vltava_problem", name="broker-down", clients=clients)
        cluster.condition(node, "denied-store", f"broker {node} cannot write to the object store")
    store = listing_of("denied-store")
    health = "`vltava cluster health` prints the cause and the whole remedy."
    listing = listing_of("mirror-paused")
    groups = "`vltava groups list` shows the groups, and the runbook finds the cause."
    expected = {
        "BrokerDown": ({"broker": "3", "condition": "broker-down", "severity": "error"}, {
            "summary": "Clients are affected. Broker 3 (vltava-3:9644) of cluster vltava is down",
            "description": "A broker is fenced: it is stopped, keeps restarting, or is cut off from the controllers. "
                           "`cluster health` only warns if it holds no replica. Start it; if its machine is lost for "
                           "good, format a new one with node.id=3, the same host name and the cluster id that "
                           "`vltava cluster describe` shows, and start that; if only its disk has failed, follow "
                           f"docs/how-to/replace-a-disk.md. {health}",
            "details": health,
            "runbook_url": f"{MANUAL}/how-to/replace-a-machine.md",
        }),
        "DeniedStore": ({"condition": "denied-store", "severity": "error"}, {
            "summary": "In cluster vltava: broker 1 cannot write to the object store (2 nodes report this)",
            "description": "A broker's writes to the object store fail or hang, so it is unfit. Restore the store's "
                           f"service, or correct the node's credentials or its network. {store}",
            "details": store,
            "runbook_url": f"{MANUAL}/how-to/bucket-outage.md",
        }),
        "MirrorPaused": ({"problem": "mirror dr is paused", "condition": "mirror-paused", "severity": "warning"}, {
            "summary": "In cluster vltava: mirror dr is paused",
            "description": f"A mirror is paused. {listing}",
            "details": listing,
            "runbook_url": f"{MANUAL}/reference/conditions.md#mirror-paused",
        }),
        "GroupLagging": ({**BILLING, "severity": "warning"}, {
            "summary": "Group billing of cluster vltava is 15m 0s behind in topic orders",
            "description": "The group's consumers have stopped, are stuck, are slower than the producers, or wait for "
                           "an open transaction. Start or add consumers, end that transaction, or delete the group if "
                           f"it is no longer used. {groups}",
            "details": groups,
            "runbook_url": f"{MANUAL}/how-to/lagging-group.md",
        }),
    }
    checks = [{"eval_time": f"{END}s", "alertname": f"Vltava{name}",
               "exp_alerts": [{"exp_labels": {"job": "vltava", **of}, "exp_annotations": texts}]}
              for name, (of, texts) in expected.items()]
    run(tmp_path, [{"interval": f"{STEP}s", "input_series": cluster.series(), "alert_rule_test": checks}])
