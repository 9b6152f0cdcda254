"""The runner must never report a broken suite as passed. These tests run it on small suites of their own."""

import json
import textwrap

import pytest

from harness.environment import INTEROP
from runner import catalog, frameworks, junit, lanes, setups
from runner.catalog import Setup, Suite
from runner.junit import Case, Result, Status


@pytest.fixture
def run(folder):
    """Runs the source text as a pytest suite, and returns its cases."""
    def run(source, **keys):
        file = folder / "test_sample.py"
        file.write_text(textwrap.dedent(source))
        suite = Suite("runner-sample", "runner", [], "pytest", ["-p", "conftest", str(file)], **keys)
        return lanes.run_suites([suite], {}, is_short=False)[0].cases

    return run


def statuses(cases):
    return {case.name: case.status for case in cases}


def test_checks_are_cases_and_a_failed_one_fails_its_test(run):
    cases = run("""
        def test_plain(): pass
        def test_good(checks): checks.passed("a")
        def test_bad(checks):
            checks.relay("DIFFERENT b")
            checks.relay("same c")
        def test_step(checks):
            with checks.step("d"):
                raise OSError("broken")
    """)
    assert statuses(cases) == {"test_plain": Status.PASSED, "test_good: a": Status.PASSED, "test_bad: c": Status.PASSED,
                               "test_bad": Status.FAILED, "test_step": Status.FAILED}
    assert [case.message for case in cases if case.status is Status.FAILED] == [
        "Failed: b: differs", "OSError: broken\nin the step: d"]


@pytest.mark.parametrize(("source", "keys", "message"), [
    ("import atexit, os\natexit.register(os._exit, 3)\ndef test_passes(): pass", {}, "exit code 3"),
    ("import os\ndef test_exits(): os._exit(0)", {}, "ran no test"),
    ("", {"shards": 2}, "ran no test"),
    ("import time\ndef test_hangs(): time.sleep(600)", {"limit": 1}, "timed out"),
], ids=["exit code", "no report", "no tests", "time limit"])
def test_suite_fails_without_a_failed_test(run, source, keys, message):
    [failure] = [case for case in run(source, **keys) if case.status is Status.FAILED]
    assert failure.name == "suite"
    assert failure.message.startswith(message)


def test_shards_run_each_test_once(run):
    cases = run("def test_a(): pass\ndef test_b(): pass\ndef test_c(): pass", shards=2)
    assert sorted(case.name for case in cases) == ["test_a", "test_b", "test_c"]


def test_junit_keeps_every_status_and_drops_control_characters(folder):
    plain = [Case("a"), Case("b", Status.SKIPPED, "why")]
    junit.write(Result("sample", [*plain, Case("c", Status.FAILED, "\x1b[31m<red>\x00\nnext", "trace")]), folder)
    assert junit.read(folder / "sample.xml") == [*plain, Case("c", Status.FAILED, "<red>\nnext", "trace")]
    (folder / "cut.xml").write_text("<testsuite><testcase name='a'/>")
    assert [case.status for case in junit.read(folder / "cut.xml")] == [Status.FAILED]


def test_go_events_and_cargo_output_become_cases():
    events = [{"Action": "output", "Test": "B", "Output": "=== RUN B\n"}, {"Action": "pass", "Test": "A"},
              {"Action": "output", "Test": "B", "Output": "  wrong\n"}, {"Action": "fail", "Test": "B"},
              {"Action": "fail"}]
    assert frameworks.go_cases("\n".join(map(json.dumps, events)) + '\n{"Act') == [
        Case("A"), Case("B", Status.FAILED, "wrong")]
    output = "test a ... ok\ntest b ... FAILED\ntest c ... ignored, slow\n\n---- b stdout ----\nwrong\n\nfailures:\n"
    assert frameworks.cargo_cases(output) == [
        Case("a"), Case("b", Status.FAILED, "wrong"), Case("c", Status.SKIPPED, "slow")]


def test_missing_program_names_the_command_that_installs_it(folder):
    suite = Suite("sample", "runner", [], "pytest", needs=["vltava"], setups=[Setup("s", "runner", needs=["a/b"])])
    assert suite.missing(folder / "absent").endswith("does not exist; run `cargo build --release`")
    assert suite.missing(None) == "a/b is not installed; run `./test --only tools`"


def test_setup_runs_again_after_a_change_or_a_failure(folder, monkeypatch):
    monkeypatch.setattr(setups, "STAMPS", folder / "stamps")
    setup = Setup("sample", str(folder), commands=[["sh", "-c", "cat input >>output; grep -qv bad input"]],
                  inputs=["input"], outputs=["output"])
    for text in ["one", "one", "bad", "bad", "one"]:
        (folder / "input").write_text(f"{text}\n")
        assert bool(setups.prepare(setup)) == (text == "bad")
    assert (folder / "output").read_text().split() == ["one", "bad", "bad", "one"]


def test_data_file_is_consistent_and_runs_every_test_module():
    known = catalog.load()
    for suite in known.suites:
        assert suite.areas and set(suite.areas) <= set(catalog.AREAS), suite.name
        assert suite.when in ("default", "long", "named"), suite.name
    for setup in known.setups.values():
        assert all(list((INTEROP / setup.folder).glob(pattern)) for pattern in setup.inputs), setup.name
    targets = {it.partition("::")[0] for suite in known.suites if suite.runner == "pytest" for it in suite.arguments}
    modules = [file.relative_to(INTEROP) for file in INTEROP.glob("*/test_*.py")]
    assert [file for file in modules if not targets & {str(file), str(file.parent)}] == []
