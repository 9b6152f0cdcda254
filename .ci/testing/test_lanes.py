"""Steps with different lanes run at the same time, and no result or process of theirs is lost."""

import os
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from main import stages
from options import Options
from steps import STEPS, Step
from test_results import command, outcome

INTERRUPTED_RUN = """
import sys
from pathlib import Path
from main import run_steps
from options import Options
from steps import Run, Step
from test_results import command
waits = command("sh", "-c", "echo $$; exec sleep 600")
steps = [Step("a", "", waits, lane="a"), Step("b", "", waits, lane="b"), Step("c", "", waits, lane="b")]
run_steps(steps, Run(Options(), Path()))
"""


class Lanes(unittest.TestCase):
    def test_lanes_run_at_the_same_time_and_end_before_the_next_step(self):
        with tempfile.TemporaryDirectory() as folder:
            pipe = Path(folder, "pipe")
            os.mkfifo(pipe)
            # Neither end of a named pipe opens before the other.
            writes = Step("writes", "", command("timeout", "120", "sh", "-c", f"echo hello >{pipe}"), lane="a")
            reads = Step("reads", "", command("timeout", "120", "cat", str(pipe)), lane="b")
            passed, lines = outcome(writes, reads)
        self.assertEqual((passed, lines[-1]), (True, "3 passed, 0 failed"))
        self.assertLess(lines.index("reads | hello"), lines.index("==== last: "))

    def test_failure_in_a_lane_fails_the_run_and_the_lane_continues(self):
        passed, lines = outcome(Step("bad", "", lambda run, result: 1 / 0, lane="a"),
                                Step("other", "", command("true"), lane="b"),
                                Step("next", "", command("true"), lane="a"))
        self.assertEqual((passed, lines[-3], lines[-1]), (False, "failed: bad", "3 passed, 1 failed"))

    def test_interrupt_ends_the_commands_of_all_lanes(self):
        # A shell lets a background job, such as a run of ./test, ignore SIGINT.
        script = f"import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n{INTERRUPTED_RUN}"
        with subprocess.Popen([sys.executable, "-B", "-c", script], cwd=Path(__file__).parent, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as run:
            commands = (int(line.split()[-1]) for line in run.stdout if " | " in line)
            started = [next(commands), next(commands)]
            run.send_signal(signal.SIGINT)
            self.assertNotIn("c | ", run.stdout.read())
        for pid in started:
            self.assertRaises(ProcessLookupError, os.kill, pid, 0)

    def test_whole_run_has_each_default_step_once(self):
        steps = [step for step in STEPS if step.is_selected(Options(all=True, install=True))]
        self.assertEqual([" ".join(step.name for step in stage) for stage in stages(steps)], [
            "tools", "format", "manual", "build", "examples", "unit", "connectors",
            "python chart operations operator cluster",
            "interop", "lint", "features", "scripts", "peer", "dependencies",
        ])

    def test_unit_selects_the_connectors_too(self):
        for areas, names in [((), ["unit", "connectors"]), (("server",), ["unit"])]:
            options = Options(areas=areas, only=("unit",))
            self.assertEqual([step.name for step in STEPS if step.is_selected(options)], names)
