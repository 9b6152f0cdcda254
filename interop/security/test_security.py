"""Plays the script of `check.py` on Apache Kafka and on Vltava, and compares the result of each step."""

from harness.environment import Kind
from security.check import LISTENERS, MUST, Script, certificates, play, play_tokens, settings
from security.node import serving
from security.provider import Provider


def results(kind, folder, provider):
    with serving(kind, folder, LISTENERS, settings(folder)) as ports:
        script = Script(folder, ports, provider)
        play(script)
        play_tokens(script)
        return script.told


def test_both_brokers_give_the_same_results(folder, checks):
    certificates(folder)
    provider = Provider(folder)
    kafka = results(Kind.KAFKA, folder, provider)
    for name, ours in results(Kind.VLTAVA, folder, provider).items():
        checks.verify(name, ours == kafka[name] == MUST.get(name, ours), f"Apache Kafka {kafka[name]}, Vltava {ours}")
