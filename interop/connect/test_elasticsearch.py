"""The search sink against Elasticsearch's own test distribution, as a user with the usual privileges."""

import base64
import json
import os
import random
import shutil
import subprocess
import tempfile
import urllib.request
from pathlib import Path

import confluent_kafka
import pytest

from connect.servers import Worker
from harness.environment import CACHE, installed
from harness.node import SingleNode
from harness.ports import reserve_port
from harness.server import Server
from harness.topics import client_settings, command, create_topic
from harness.waiting import TIMEOUT_SECONDS, eventually, outlasting, wait_for

SEED = int(os.environ.get("SEED") or 1)
PASSWORD = "test-password"
ROLES = """writer:
  indices: [{names: ["*"], privileges: [create_index, read, write, view_index_metadata]}]
"""


class Elasticsearch(Server):
    """It does not run as root, and needs a newer Java than Kafka, so it uses that of OpenSearch."""

    def __init__(self):
        home = Path(tempfile.mkdtemp(prefix="elasticsearch-", dir="/tmp"))
        super().__init__("elasticsearch", home)
        shutil.copytree(CACHE / "elasticsearch/elasticsearch-9.1.3", home, dirs_exist_ok=True)
        (home / "config/roles.yml").write_text(ROLES)
        environment = ["env", f"ES_JAVA_HOME={installed('opensearch/lib/jvm')}",
                       "ES_JAVA_OPTS=-Xms300m -Xmx300m -XX:TieredStopAtLevel=1 -XX:-UsePerfData"]
        for user, role in [("admin", "superuser"), ("sink", "writer")]:
            subprocess.run([*environment, "bin/elasticsearch-users", "useradd", user, "-p", PASSWORD, "-r", role],
                           cwd=home, check=True, capture_output=True)
        if os.geteuid() == 0:
            self.user = "nobody"
            subprocess.run(["chown", "-R", self.user, home], check=True)
        settings = {"discovery.type": "single-node", "network.host": "127.0.0.1", "http.port": self.port,
                    "transport.port": reserve_port(), "cluster.routing.allocation.disk.threshold_enabled": "false",
                    "xpack.security.enabled": "true", "xpack.security.autoconfiguration.enabled": "false"}
        self.command = [*environment, "bin/elasticsearch", *(f"-E{key}={value}" for key, value in settings.items())]

    def is_ready(self):
        return self.call("GET", "/_cluster/health?wait_for_status=yellow")

    def call(self, method, path, body=None):
        login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
        request = urllib.request.Request(f"http://{self.address}{path}", body and json.dumps(body).encode(),
                                         {"Content-Type": "application/json", "Authorization": f"Basic {login}"},
                                         method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=TIMEOUT_SECONDS) as response:
            return json.load(response)

    def documents(self, index):
        self.call("POST", f"/{index}/_refresh")
        return {it["_id"]: it["_source"] for it in self.call("GET", f"/{index}/_search?size=1000")["hits"]["hits"]}

    def close(self):
        # The launcher passes only SIGTERM on to the server's process.
        self.stop()
        shutil.rmtree(self.folder)


class Rig:
    def __init__(self, node, search, worker):
        self.node, self.search, self.worker = node, search, worker

    def config(self, topic, keys):
        return {"connector.class": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector", "topics": topic,
                "connection.url": f"http://{self.search.address}", "connection.username": "sink",
                "connection.password": PASSWORD, "read.timeout.ms": 60_000, "key.converter": "StringConverter",
                "value.converter": "JsonConverter", "value.converter.schemas.enable": False} | keys

    def send(self, topic, records):
        producer = confluent_kafka.Producer(client_settings(self.node))
        for key, value in records:
            producer.produce(topic, value and json.dumps(value), key)
        assert producer.flush(TIMEOUT_SECONDS) == 0

    def wait_for_status(self, name, text):
        wait_for(f"'{text}' in the status", lambda: json.dumps(self.worker.call("GET", f"/connectors/{name}/status")),
                 until=lambda status: text in status)


@pytest.fixture(scope="module")
def rig(module_folder):
    sessions = {"session.timeout.ms": outlasting(3000), "heartbeat.interval.ms": 300}
    settings = sessions | {f"consumer.{key}": value for key, value in sessions.items()}
    with (Elasticsearch() as search, SingleNode(module_folder, {"group.min.session.timeout.ms": 1000}) as node,
          Worker(module_folder, node, "search", settings) as worker):
        yield Rig(node, search, worker)


def test_wrong_password_is_rejected(rig):
    response = rig.worker.request("PUT", "/connectors/a/config", rig.config("a", {"connection.password": "wrong"}))
    assert response.status == 400
    assert "connection.password" in str(response.body)


@pytest.mark.parametrize("method", ["insert", "upsert"])
def test_index_equals_the_topic_under_kills(rig, method):
    chance, expected = random.Random(SEED), {}
    create_topic(rig.node, method, 3)
    rig.worker.create(method, rig.config(method, {"tasks.max": 2, "behavior.on.null.values": "delete",
                                                  "write.method": method}))
    for _ in range(3):
        records = [(f"k{chance.randrange(30)}", chance.choice([None, {"n": chance.getrandbits(60)}]))
                   for _ in range(100)]
        rig.send(method, records)
        expected = {key: value for key, value in (expected | dict(records)).items() if value}
        eventually("the documents", lambda: rig.search.documents(method), expected)
        rig.worker.kill()
        rig.worker.start()
    rig.worker.call("DELETE", f"/connectors/{method}")


def test_replay_passes_and_a_recreated_topic_replaces_nothing(rig):
    config = rig.config("logs", {"key.ignore": True})
    create_topic(rig.node, "logs")
    rig.send("logs", [(None, {"day": 1})])
    for name in ["first", "replay"]:
        rig.worker.create(name, config)
        wait_for("the offset", lambda name=name: rig.worker.call("GET", f"/connectors/{name}/offsets")["offsets"])
        rig.worker.call("DELETE", f"/connectors/{name}")
    command(rig.node, "topics", "delete", "logs")
    create_topic(rig.node, "logs")
    rig.send("logs", [(None, {"day": 2})])
    rig.worker.create("logs", config)
    rig.wait_for_status("logs", "use.autogenerated.ids=true")
    rig.worker.call("PATCH", "/connectors/logs/config", {"use.autogenerated.ids": True})
    eventually("both days", lambda: sorted(it["day"] for it in rig.search.documents("logs").values()), [1, 2])


def test_rollover_and_a_deleted_index_are_reported(rig):
    rig.search.call("PUT", "/users-000001", {"aliases": {"users": {"is_write_index": True}}})
    for topic, change, text in [("users", ("POST", "/users/_rollover"), "the alias has several indices"),
                                ("orders", ("DELETE", "/orders"), "copy-unverified")]:
        create_topic(rig.node, topic)
        rig.send(topic, [("a", {"v": 1})])
        rig.worker.create(topic, rig.config(topic, {}))
        wait_for("the offset", lambda topic=topic: rig.worker.call("GET", f"/connectors/{topic}/offsets")["offsets"])
        rig.search.call(*change)
        rig.send(topic, [("a", {"v": 2})])
        rig.wait_for_status(topic, text)


def test_missing_pipeline_is_no_bad_record(rig):
    rig.search.call("PUT", "/piped", {"settings": {"default_pipeline": "absent"}})
    create_topic(rig.node, "piped")
    rig.send("piped", [("a", {"v": 1})])
    rig.worker.create("piped", rig.config("piped", {"errors.tolerance": "all"}))
    rig.wait_for_status("piped", "pipeline with id [absent] does not exist")
