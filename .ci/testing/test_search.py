"""The search finds the long simulations, goes on after a seed that fails, aborts or hangs, and reports each."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from options import ROOT

# It stands for a test binary with three ignored tests, of which two are long simulations.
BINARY = """#!/bin/sh
case "$*" in
  --list*) printf '%s: test\\n' flaky_for_a_long_time slow sound_for_a_long_time ;;
  *flaky*) case $VLTAVA_SIMULATION_SEED in
    1) echo 'P1: a record is lost'; exit 101 ;;
    2) kill -ABRT $$ ;;
    3) exec sleep 600 ;;
  esac ;;
esac
"""


class Search(unittest.TestCase):
    def search(self, *arguments):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        binary = folder / "tests"
        binary.write_text(BINARY)
        binary.chmod(0o755)
        command = [ROOT / ".ci/search", f"--binary=demo={binary}", *arguments]
        env = {**os.environ, "CARGO_TARGET_DIR": str(folder)}
        return subprocess.run(command, env=env, capture_output=True, text=True, check=False), folder / "tmp/search"

    def test_each_bad_seed_is_reported_with_its_command_and_the_other_simulation_still_runs(self):
        for seed, verdict in [(1, "fails"), (2, "fails"), (3, "did not end within 0.5 s")]:
            timeout = "0.5" if seed == 3 else "600"
            run, logs = self.search("--minutes=0", "--jobs=1", f"--seed={seed}", f"--timeout={timeout}")
            self.assertEqual(run.returncode, 1, run.stderr)
            self.assertIn(f"seed {seed} of flaky_for_a_long_time {verdict}", run.stdout)
            self.assertIn(f"VLTAVA_SIMULATION_SEED={seed} VLTAVA_SIMULATION_MINUTES=0 cargo test -p demo --profile "
                          "search -- --ignored --exact flaky_for_a_long_time", run.stdout)
            self.assertRegex(run.stdout, r" 1 +1 +\d+  flaky\n +1 +\d +\d+  sound\n")
            self.assertNotIn("slow", run.stdout)
            self.assertTrue((logs / f"flaky_for_a_long_time-{seed}.log").exists())

    def test_names_limit_the_search_and_an_unknown_one_is_an_error(self):
        run, _ = self.search("sou", "--minutes=0.001", "--seed=1")
        self.assertEqual(run.returncode, 0, run.stderr)
        self.assertNotIn("flaky", run.stdout)

        run, _ = self.search("slow")
        self.assertEqual(run.returncode, 1)
        self.assertIn("no long simulation has `slow` in its name", run.stderr)
