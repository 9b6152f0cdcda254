"""A step that fails in any way fails the run, and the last lines name the failure."""

import contextlib
import io
import os
import re
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import rust
from main import needs_cargo, run_steps
from options import AREAS, OTHER_FOLDERS, ROOT, Options
from results import summarize
from steps import SERVICES, STEPS, SUITE_PROGRAMS, Run, Step
from tools import TOOLS, Method

PASSED = '<testcase classname="suite" name="good"/>'
FAILED = '<testcase classname="suite" name="bad"><failure message="1 is not 2"/></testcase>'
ERROR = '<testcase classname="suite" name="bad"><error>\x1b[31mno fixture</error></testcase>'
SKIPPED = '<testcase name="all"><skipped message="no Java; run `./test --only tools`"/></testcase>'


def command(*words):
    """The action of a step that runs one command."""
    return lambda _, result: result.check(words)


def report(*cases):
    return f'<testsuites><testsuite name="suite">{"".join(cases)}</testsuite></testsuites>'


def runner(text, code=0):
    """A test runner that writes this report, or none, and exits with this code."""

    def action(run, result):
        file = run.scratch / "report.xml"
        if text is not None:
            file.write_text(text)
        result.read_reports(result.terminal.run(["sh", "-c", f"exit {code}"]), [file])

    return action


def outcome(*steps, ci="", fast=False):
    """Whether a run of these steps and a passing one has passed, and its lines."""
    steps = [it if isinstance(it, Step) else Step("first", "", it) for it in steps]
    output = io.StringIO()
    environment = mock.patch.dict(os.environ, CI=ci)
    with tempfile.TemporaryDirectory() as scratch, contextlib.redirect_stdout(output), environment:
        results = run_steps([*steps, Step("last", "", command("true"))], Run(Options(fast=fast), Path(scratch)))
        return summarize(results, 0), output.getvalue().splitlines()


class Results(unittest.TestCase):
    def test_passed_tests_are_counted(self):
        passed, lines = outcome(runner("output of a child process\n" + report(PASSED, PASSED)), ci="true")
        self.assertEqual((passed, lines[-2:]), (True, ["skipped: nothing", "3 passed, 0 failed"]))

    def test_every_kind_of_failure_fails_the_run_and_later_steps_run(self):
        actions = {
            "exit code": command("false"),
            "signal": command("sh", "-c", "kill -9 $$"),
            "missing program": command("./no-such-program"),
            "exception": lambda run, result: 1 / 0,
            "no check": lambda run, result: None,
            "no report file": runner(None),
            "no report folder": lambda run, result: result.read_reports(0, []),
            "empty report": runner(""),
            "truncated report": runner(report(PASSED)[:-9]),
            "no test": runner(report()),
            "failed test with exit code 0": runner(report(FAILED)),
            "error in a test": runner(report(ERROR), 1),
            "exit code without a failed test": runner(report(PASSED), 1),
            "exit code beside a skip": runner(report(SKIPPED), 1),
        }
        for name, action in actions.items():
            with self.subTest(name):
                passed, lines = outcome(action)
                self.assertFalse(passed)
                self.assertIn("failed: first", lines)
                self.assertRegex(lines[-1], "^[12] passed, 1 failed$")

    def test_failed_tests_are_repeated_at_the_end(self):
        _, lines = outcome(runner(report(PASSED, FAILED), 100))
        self.assertEqual(lines[-5:], ["test suite::bad ... FAILED", "    1 is not 2", "failed: first",
                                      "skipped: nothing", "2 passed, 1 failed"])

    def test_skip_names_its_remedy_and_fails_only_in_ci(self):
        passed, lines = outcome(runner(report(SKIPPED)))
        self.assertEqual((passed, lines[-2]), (True, "skipped: first/suite::all: no Java; run `./test --only tools`"))
        for code in (0, 1):
            passed, lines = outcome(runner(report(SKIPPED), code), ci="true")
            self.assertEqual((passed, lines[-1]), (False, "1 passed, 1 failed"))

    def test_fast_and_a_failed_build_skip_steps_by_name(self):
        slow = Step("slow", "", command("false"), is_slow=True)
        self.assertTrue(outcome(slow, fast=True)[0])
        self.assertFalse(outcome(slow, fast=True, ci="true")[0])
        dependent = Step("next", "", command("true"), needs_build=True)
        passed, lines = outcome(Step("build", "", command("false")), dependent)
        self.assertEqual((passed, lines[-1]), (False, "1 passed, 1 failed"))
        self.assertIn("skipped: next: the build failed", lines[-2])


class Selection(unittest.TestCase):
    def test_every_folder_of_crates_is_an_area(self):
        self.assertEqual({it.parent.parent.name for it in ROOT.glob("crates/*/*/Cargo.toml")}, set(AREAS))

    def test_area_selects_its_steps_and_packages(self):
        options = Options(areas=("protocol",))
        names = [step.name for step in STEPS if step.is_selected(options)]
        self.assertEqual(names, ["tools", "format", "manual", "build", "unit", "lint", "dependencies"])
        self.assertTrue(options.includes(ROOT / "crates/protocol/wire"))
        self.assertFalse(options.includes(ROOT / "crates/server/broker"))

    def test_area_compiles_its_packages_and_what_its_suites_run(self):
        self.assertEqual(rust.compiled(Options(all=True)), ["--locked", "--workspace"])
        self.assertEqual(sorted(rust.compiled(Options(areas=("data",)))),
                         ["--locked", "--package=iceberg", "--package=record-filter", "--package=record-types",
                          "--package=topic-sql", "--package=vltava-data", "--package=vltava-formats"])
        server = rust.compiled(Options(areas=("server",)))
        self.assertLessEqual({"--package=vltava", "--package=vltava-streams", "--package=storage"}, set(server))
        self.assertNotIn("--package=vltava-connectors", server)

    def test_every_named_folder_and_package_exists(self):
        for folder in (folder for folders in OTHER_FOLDERS.values() for folder in folders):
            self.assertTrue((ROOT / folder).is_dir(), folder)
        self.assertLessEqual(set(SERVICES), set(rust.packages().values()))

    def test_area_includes_the_rules_and_libraries_that_it_applies(self):
        for area, folder in [("server", "rules/quorum"), ("services", "admin/health"), ("services", "data/topic-sql"),
                             ("streams", "rules/streams-plan")]:
            self.assertTrue(Options(areas=(area,)).includes(ROOT / "crates" / folder), folder)

    def test_weekly_workflow_has_every_long_step(self):
        matrix = re.findall(r"(?m)^ {10}- ([a-z ]+)$", (ROOT / ".github/workflows/long.yml").read_text())
        # `search` has a nightly workflow.
        named = Options(only=("tools", "search", *" ".join(matrix).split()), long=True)
        self.assertEqual([step.name for step in STEPS if step.is_selected(named)],
                         [step.name for step in STEPS if step.is_selected(Options(long=True))])

    def test_interop_runs_beside_the_linters_only_if_it_needs_no_cargo(self):
        step = next(step for step in STEPS if step.name == "interop")
        programs = dict.fromkeys(SUITE_PROGRAMS.values(), "program")
        self.assertFalse(needs_cargo(step, Run(Options(), ROOT, suite_programs=programs)))
        self.assertTrue(needs_cargo(step, Run(Options(long=True), ROOT, suite_programs=programs)))
        self.assertTrue(needs_cargo(step, Run(Options(), ROOT)))

    def test_nothing_is_installed_outside_target_without_the_flag(self):
        with mock.patch("os.geteuid", return_value=0), mock.patch("shutil.which", return_value="/bin/program"):
            for tool in TOOLS:
                self.assertIsNot(tool.method(install=False), Method.APT)
                self.assertTrue(tool.prefix(install=False).is_relative_to(ROOT / "target"))
                self.assertIsNotNone(tool.method(install=True))
