"""Six clients authenticate to one node with every mechanism. `logins.py` has the cases.

    LOGINS_CLIENTS=kafkajs,vltava interop/run logins
"""

from harness.environment import AGAINST, chosen
from security import logins
from security.node import serving
from security.provider import Provider

CREDENTIALS = [f"{mechanism}=[name=alice,password=alice-secret]" for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"]]


def test_clients_authenticate(folder, checks):
    provider = Provider(folder)
    programs = logins.programs(provider.url)
    clients = {client: programs[client] for client in chosen("LOGINS_CLIENTS", programs)}
    logins.certificates(folder)
    with serving(AGAINST, folder, logins.LISTENERS, logins.node_settings(folder), CREDENTIALS) as ports:
        logins.play(folder, ports, clients, provider, checks)
