"""Six clients authenticate to one node with every mechanism. `logins.py` has the cases.

    LOGINS_CLIENTS=kafkajs,vltava interop/run logins
"""

from harness.environment import AGAINST, chosen
from harness.ports import reserve_address
from security import logins
from security.node import serving
from security.provider import Provider

CREDENTIALS = [f"{mechanism}=[name=alice,password=alice-secret]" for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"]]


def test_clients_authenticate(folder, checks):
    provider = Provider(folder)
    programs = logins.programs(provider.url)
    clients = {client: programs[client] for client in chosen("LOGINS_CLIENTS", programs)}
    logins.certificates(folder)
    metrics = reserve_address()
    with serving(AGAINST, folder, logins.LISTENERS, logins.node_settings(folder, metrics), CREDENTIALS) as ports:
        logins.play(folder, ports, metrics, clients, provider, checks)
