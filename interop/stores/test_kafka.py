"""Apache Kafka opens a metadata log that has the claim of a store. It keeps no claim, so brokers rely on their copy."""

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
log.cleaner.dedupe.buffer.size=4194304
"""


def start(node):
    node.start()
    eventually("the brokers", lambda: protocol.brokers(node.port), {node.id})


def create(node, topic):
    wait_for(f"the topic {topic}", lambda: protocol.create_topic(node.port, topic, [[node.id]]) == 0
             or protocol.partitions(node.port, topic))


def has_claim(node):
    return any(CLAIM in batch for batch in node.batches(METADATA_PARTITION))


def snapshots(node):
    return [file for file in (node.data / METADATA_PARTITION).glob("*.checkpoint") if int(file.name.split("-")[0]) > 0]


def configure(node, controller, bucket):
    node.configure(voters([controller]), SETTINGS, {"vltava.store.url": f"file://{node.folder}/{bucket}"})


def check_wrong_url_is_rejected(broker, controller):
    configure(broker, controller, "typo")
    start(broker)
    wait_for("the condition", lambda: "store-wrong-url" in broker.log.read_text())
    assert "store-wrong-url" in str(vltava("cluster", "health", "-b", broker.address, code=3))
    assert not (broker.folder / "typo").exists()


def test_kafka_continues_a_metadata_log_with_a_claim(folder):
    node = Node("node", folder)
    configure(node, node, "bucket")
    node.format()
    with closing_nodes([node]):
        start(node)
        wait_for("the claim", lambda: has_claim(node) and (node.data / "vltava-store-claim").exists())
        create(node, "before")
        node.stop()
        # Without a snapshot, Kafka replays the record itself.
        for snapshot in snapshots(node):
            snapshot.unlink()

        node.kind = Kind.KAFKA
        start(node)
        create(node, "after")
        assert protocol.set_config(node.port, "before", "retention.ms", "12345") == 0
        eventually("the config", lambda: protocol.config(node.port, "before", "retention.ms"), "12345")
        wait_for("a snapshot of Kafka", lambda: snapshots(node))
        node.stop()
        assert " fault" not in node.log.read_text()

        node.kind = Kind.VLTAVA
        check_wrong_url_is_rejected(node, node)
        assert protocol.partitions(node.port, "after")


def test_broker_remembers_its_store_under_a_kafka_controller(folder):
    controller = Node("controller", folder, 11, Kind.KAFKA, "controller")
    broker = Node("broker", folder, 1, roles="broker")
    controller.configure(voters([controller]), SETTINGS)
    controller.format(by=Kind.VLTAVA)
    configure(broker, controller, "bucket")
    broker.format()
    with closing_nodes([controller, broker]):
        controller.spawn()
        start(broker)
        wait_for("the claim", (broker.data / "vltava-store-claim").exists)
        broker.stop()
        check_wrong_url_is_rejected(broker, controller)
