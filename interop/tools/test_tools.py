"""Compares Kafka's tools with Vltava's on the common broker.

    TOOLS_SCENES=configs,quotas interop/run kafka-tools
"""

import os

from harness.environment import chosen
from tools.compare import SCENES, Comparison

# The other scenes use the topics and groups that these create.
ALWAYS = ["topics", "groups"]


def test_tools_print_the_same(folder, checks):
    selected = [*ALWAYS, *chosen("TOOLS_SCENES", SCENES)]
    with Comparison(os.environ["BOOTSTRAP"], folder, checks) as comparison:
        for name, scene in SCENES.items():
            if name in selected:
                scene(comparison)
