"""Runs the journeys of `check.py`: Apache Kafka and Vltava use one data directory in turn."""

import pytest

from exchange.check import TURNS, journey
from exchange.member import Stranded


@pytest.mark.parametrize("first", TURNS)
def test_directory_is_exchanged(first, kafka_tools, checks):
    try:
        journey(*TURNS[first], kafka_tools, checks)
    except Stranded as where:
        print(f"{where}: librdkafka has lost every broker address, so the journey is repeated", flush=True)
        journey(*TURNS[first], kafka_tools, checks)
