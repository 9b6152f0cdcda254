"""Apache Kafka opens a metadata log that has the claim of a store, and its controller cannot record one."""

from harness import protocol
from harness.environment import Kind
from harness.node import Node, voters
from harness.waiting import eventually, wait_for
from mixed.members import vltava
from mixed.nodes import METADATA_PARTITION, closing_nodes

CLAIM = b"store:claim"
SETTINGS = """\
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
metadata.log.max.record.bytes.between.snapshots=1024
log.cleaner.enable=false
"""


def start(node):
    node.start()
    eventually("the brokers", lambda: protocol.brokers(node.port), {node.id})


def create(node, topic):
    wait_for(f"the topic {topic}", lambda: protocol.create_topic(node.port, topic, [[node.id]]) == 0
             or protocol.partitions(node.port, topic))


def files_with_claim(node, pattern):
    return {file.name for file in (node.data / METADATA_PARTITION).glob(pattern) if CLAIM in file.read_bytes()}


def test_kafka_continues_a_metadata_log_with_a_claim(folder):
    node = Node("node", folder)
    node.configure(voters([node]), SETTINGS, {"vltava.store.url": f"file://{folder}/bucket"})
    node.format()
    with closing_nodes([node]):
        start(node)
        wait_for("the claim", lambda: files_with_claim(node, "*.log"))
        create(node, "before")
        node.stop()
        # Without a snapshot, Kafka replays the record itself.
        for snapshot in (node.data / METADATA_PARTITION).glob("*.checkpoint"):
            if int(snapshot.name.split("-")[0]) > 0:
                snapshot.unlink()

        node.kind = Kind.KAFKA
        start(node)
        create(node, "after")
        assert protocol.set_config(node.port, "before", "retention.ms", "12345") == 0
        eventually("the config", lambda: protocol.config(node.port, "before", "retention.ms"), "12345")
        wait_for("the claim in a snapshot of Kafka", lambda: files_with_claim(node, "*.checkpoint"))
        node.stop()
        assert "fault" not in node.log.read_text().lower().replace("default", "")

        node.kind = Kind.VLTAVA
        start(node)
        assert protocol.partitions(node.port, "after")


def test_broker_remembers_its_store_under_a_kafka_controller(folder):
    controller = Node("controller", folder, 11, Kind.KAFKA, "controller")
    broker = Node("broker", folder, 1, roles="broker")

    def use(bucket):
        broker.configure(voters([controller]), SETTINGS, {"vltava.store.url": f"file://{folder}/{bucket}"})

    controller.configure(voters([controller]), SETTINGS)
    controller.format(by=Kind.VLTAVA)
    use("bucket")
    broker.format()
    with closing_nodes([controller, broker]):
        controller.start()
        start(broker)
        wait_for("the claim", (broker.data / "vltava-store-claim").exists)
        broker.stop()
        use("typo")
        start(broker)
        wait_for("the condition", lambda: "store-wrong-url" in broker.log.read_text())
        assert "store-wrong-url" in str(vltava("cluster", "health", "-b", broker.address, code=1))
        assert not (folder / "typo").exists()
