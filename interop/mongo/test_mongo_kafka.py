"""Runs the comparison of `mongo_compare.py`, and lets each worker take over from the other."""

from contextlib import closing

from connect.differences import compare_observations
from connect.servers import ApacheWorker, Worker
from connect.sides import Side
from harness.node import SingleNode
from mongo.mongo_compare import APACHE, change, compare, observe_sources
from mongo.mongo_server import replica_set


def test_records_equal_those_of_mongo_kafka(folder, checks):
    with (SingleNode(folder, {"log.retention.ms": -1, "vltava.durability": "kafka"}) as node,
          replica_set(folder, "mongod") as mongo,
          ApacheWorker(folder, node, "side1", APACHE) as apache,
          Worker(folder, node, "side2") as vltava,
          closing(Worker(folder, node, "side1", name="successor")) as successor):
        sides = [Side(tag, worker, node, None) for tag, worker in [("side1", apache), ("side2", vltava)]]
        compare(mongo, sides, checks)
        # The second side keeps its worker, and so has the expected records.
        for number, part, worker in [(2, "takeover", successor), (3, "return", apache)]:
            sides[0].worker.stop()
            change(mongo, number)
            sides[0].worker = worker
            worker.start()
            compare_observations(checks, part, *(observe_sources(side, number) for side in sides))
