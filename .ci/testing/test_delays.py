"""`.ci/delays/run` preloads its library, and leaves a command's result unchanged."""

import subprocess
import sys
import unittest

from options import ROOT

PROGRAM = """
import select, sys
for _ in range(20):
    assert select.poll().poll(0) == []
sys.exit(7 if "delays.so" in open("/proc/self/maps").read() else 0)
"""


@unittest.skipUnless(sys.platform == "linux", "the library needs Linux")
class Delays(unittest.TestCase):
    def test_command_runs_with_the_library(self):
        result = subprocess.run([ROOT / ".ci/delays/run", sys.executable, "-c", PROGRAM], capture_output=True,
                                text=True, check=False)
        self.assertEqual(result.returncode, 7, result.stderr)
