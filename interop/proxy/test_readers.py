"""What readers get when their connection, their topic or their broker fails."""

import random
import select
import socket

from harness.topics import command, create_topic
from harness.waiting import TIMEOUT_SECONDS, wait_for
from proxy import journeys
from proxy.callers import Caller
from proxy.servers import Haproxy, Proxy


def abandon_read(proxy, instance):
    """Closes the connection when the response has arrived, without reading it, as after a client's timeout."""
    with socket.create_connection(("127.0.0.1", proxy.port)) as connection:
        target = f"{instance}/records?max_bytes=1&timeout=60000"
        connection.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        assert select.select([connection], [], [], TIMEOUT_SECONDS)[0]
        assert b'"value":2' in connection.recv(4096, socket.MSG_PEEK)


def test_commit_does_not_pass_an_unread_response(node, folder):
    create_topic(node, "unread")
    with (Proxy("direct-proxy", folder, node.address, {"redeliver.after.reset": "true"}) as proxy,
          proxy.caller() as caller):
        journeys.produce(caller, "unread", 1, 2, 3)
        instance = journeys.subscribe(caller, "hasty", "unread", {"auto.commit.enable": "false"})
        assert journeys.read(caller, instance, "?max_bytes=1") == [1]
        abandon_read(proxy, instance)
        caller.call("POST", f"{instance}/offsets")
        assert journeys.committed(caller, instance, "unread") == 1
        assert journeys.read(caller, instance, "?max_bytes=1") == [2]


def test_each_record_arrives_once_behind_haproxy(node, proxy, folder):
    create_topic(node, "balanced")
    chance, values, received = random.Random(1), list(range(10, 70)), []
    with Haproxy("haproxy", folder, [proxy]) as balancer, Caller(balancer.address) as caller:
        journeys.produce(caller, "balanced", *values)
        instance = journeys.subscribe(caller, "behind", "balanced")
        while len(received) < len(values):
            received += journeys.read(caller, instance, f"?max_bytes={chance.randint(1, 6)}")
            if chance.random() < 0.5:
                caller.connection.close()
            if chance.random() < 0.1:
                caller.call("DELETE", instance)
                journeys.subscribe(caller, "behind", "balanced")
    assert received == values


def test_events_of_a_recreated_topic_start_at_its_beginning(node, proxy):
    create_topic(node, "again")
    with proxy.caller() as caller:
        journeys.produce(caller, "again", "old")
        last_id, _ = journeys.next_event(caller, "again")
        command(node, "topics", "delete", "again")
        create_topic(node, "again")
        wait_for("the empty topic", lambda: caller.request("GET", "/topics/again/partitions/0/offsets").json,
                 until=lambda it: it.get("end_offset") == 0)
        journeys.produce(caller, "again", "first", "second")
        assert journeys.next_event(caller, "again", last_id)[1] == "first"


def test_reads_end_while_the_broker_is_paused(node, folder):
    create_topic(node, "quiet")
    # The clients would wait longer than the caller does.
    patient = {"client.request.timeout.ms": 600_000, "client.default.api.timeout.ms": 600_000,
               "producer.delivery.timeout.ms": 700_000}
    with Proxy("patient-proxy", folder, node.address, patient) as proxy, proxy.caller() as caller:
        instance = journeys.subscribe(caller, "waiting", "quiet")
        receive = {"topic": "quiet", "timeout": 100}
        assert caller.call("POST", "/queues/idle/receive", receive) == {"jobs": []}
        node.pause()
        try:
            assert caller.call("GET", f"{instance}/records?timeout=100") == []
            assert caller.call("POST", "/queues/idle/receive", receive) == {"jobs": []}
        finally:
            node.resume()
