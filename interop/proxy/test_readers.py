"""What readers get when their connection, their topic or their broker fails."""

import http.client
import json
import random
import select
import socket
import ssl
import subprocess
from contextlib import closing

from harness.ports import reserve_port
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
    with Proxy("direct-proxy", folder, node.address) as proxy, proxy.caller() as caller:
        journeys.produce(caller, "unread", 1, 2, 3)
        instance = journeys.subscribe(caller, "hasty", "unread", {"auto.commit.enable": "false"})
        assert journeys.read(caller, instance, "?max_bytes=1") == [1]
        abandon_read(proxy, instance)
        caller.call("POST", f"{instance}/offsets")
        assert journeys.committed(caller, instance, "unread") == 1
        assert journeys.read(caller, instance, "?max_bytes=1") == [2]


def test_only_an_unread_response_is_repeated_over_https_without_keep_alive(node, folder):
    create_topic(node, "secured")
    key = folder / "proxy.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", key],
                   capture_output=True, check=True)
    context, port = ssl.create_default_context(cafile=key), reserve_port()
    proxy = Proxy("secured-proxy", folder, node.address)
    with (folder / "secured-proxy.properties").open("a") as file:
        file.write(f"listeners={proxy.url},https://127.0.0.1:{port}\n"
                   f"ssl.keystore.type=PEM\nssl.keystore.location={key}\n")

    def read(is_abandoned=False):
        with closing(http.client.HTTPSConnection("127.0.0.1", port, context=context)) as connection:
            # A first exchange takes the session tickets from the socket.
            connection.request("GET", "/topics")
            connection.getresponse().read()
            connection.request("GET", f"{instance}/records?max_bytes=1&timeout=60000", headers={"Connection": "close"})
            if not is_abandoned:
                return [it["value"] for it in json.load(connection.getresponse())]
            closed = select.poll()
            closed.register(connection.sock, select.POLLRDHUP)
            return closed.poll(TIMEOUT_SECONDS * 1000)

    with proxy, proxy.caller() as caller:
        journeys.produce(caller, "secured", 1, 2, 3)
        instance = journeys.subscribe(caller, "careful", "secured")
        assert read() == [1]
        assert read(is_abandoned=True)
        assert [read(), read()] == [[2], [3]]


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
