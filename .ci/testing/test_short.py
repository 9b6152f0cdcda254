"""The short run: when it is chosen, what it selects, and how it runs a Rust test."""

import contextlib
import io
import os
import re
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path
from unittest import mock

import prerequisites
import rust
import short
import short_tests
from main import parse_arguments
from options import ROOT
from results import Result
from test_results import outcome

SAMPLE = """
#[test] fn passes() {}
#[test] fn passes_not() { assert_eq!(1, 2, "the reason"); }
#[test] fn aborts() { std::process::abort(); }
#[test] #[ignore] fn long() {}
"""


class Selection(unittest.TestCase):
    def test_only_a_run_without_arguments_is_short(self):
        for arguments in ([], ["--all"], ["--install"], ["--fast"], ["--long"], ["--only", "unit"], ["server"]):
            with self.subTest(arguments), mock.patch("sys.argv", ["./test", *arguments]):
                self.assertEqual(parse_arguments().is_short, not arguments)

    def test_every_name_exists_in_its_package(self):
        folders = {name: folder for folder, name in rust.packages().items()}
        for package, prefixes in [*short_tests.RUST.items(), *short_tests.RUST_LEFT_OUT.items()]:
            source = "".join(file.read_text() for file in folders[package].rglob("*.rs"))
            for prefix in prefixes:
                *modules, function = prefix.split("::")
                with self.subTest(prefix):
                    self.assertTrue(all(re.search(rf"\bmod {it}\b", source) for it in modules))
                    self.assertTrue(f"fn {function}" in source)

    def test_a_test_runs_if_its_name_is_listed_and_not_left_out(self):
        self.assertTrue(short_tests.includes("vltava", "kill::any"))
        self.assertFalse(short_tests.includes("vltava", "disk_full::any"))
        self.assertFalse(short_tests.includes("testkit", "cluster::listeners::any"))
        for package in ("broker", "net", "replica-manager", "tiering"):
            self.assertTrue(short_tests.includes(package, "any"))

    def test_clients_need_only_python_packages(self):
        suites = tomllib.loads((ROOT / "interop/suites.toml").read_text())["suites"]
        for name in short_tests.CLIENTS:
            self.assertEqual({"needs", "setups", "python"} & suites[name].keys(), {"python"})


class Prerequisites(unittest.TestCase):
    def test_all_missing_programs_are_named_and_no_later_step_runs(self):
        with mock.patch.dict(os.environ, PATH="/nonexistent"):
            passed, lines = outcome(*short.STEPS)
        self.assertFalse(passed)
        self.assertRegex("\n".join(lines), "(?s)install rustup.*install gcc libc6-dev")
        self.assertEqual([line for line in lines if line.startswith("==== ") and "prerequisites" not in line], [])

    def test_disk_space_is_needed_only_for_a_first_build(self):
        nearly_full = mock.patch("shutil.disk_usage", return_value=mock.Mock(free=10**9))
        with tempfile.TemporaryDirectory() as folder, mock.patch.dict(os.environ, CARGO_TARGET_DIR=folder), nearly_full:
            [problem] = prerequisites.problems(Path(folder))
            self.assertIn("has 1.0 GB free", problem)
            Path(folder, "debug").mkdir()
            self.assertEqual(list(prerequisites.problems(Path(folder))), [])


class NamedTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.binary = rust.Artifact(ROOT / "crates/server/net", "sample", cls.folder / "sample", True)
        command = ["rustc", "--test", "-o", cls.binary.file, "-"]
        subprocess.run(command, input=SAMPLE, text=True, cwd=ROOT, check=True)

    def run_tests(self, *names):
        result = Result("rust")
        with contextlib.redirect_stdout(io.StringIO()):
            rust.Tests([self.binary], [], {}, False, self.folder, result).run_named({self.binary: names})
        return result

    def test_ignored_tests_are_not_listed(self):
        self.assertEqual(rust.test_names(self.binary), ["aborts", "passes", "passes_not"])

    def test_only_the_exact_names_run(self):
        for names in ([], ["passes"]):
            result = self.run_tests(*names)
            self.assertEqual((result.passed, result.failures), (len(names), []))

    def test_every_kind_of_failure_is_reported_with_its_cause(self):
        for name, cause in {"passes_not": "the reason", "aborts": "exit code -6"}.items():
            with self.subTest(name):
                [failure] = self.run_tests(name, "passes").failures
                self.assertIn(cause, "\n".join(failure.lines))
