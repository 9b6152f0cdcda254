"""The first build replaces `cargo clippy` only if it has linted every target without a warning."""

import contextlib
import io
import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import rust
from first_build import OTHER_WRAPPERS, Lints, can_lint
from options import ROOT, Options
from results import Result

CLEAN = "pub fn is_blank(text: &str) -> bool { text.is_empty() }\n"
# Only clippy warns of this.
PLANTED = "pub fn is_blank(text: &str) -> bool { text.len() == 0 }\n"


class FirstBuild(unittest.TestCase):
    def setUp(self):
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.target = self.folder / "target"
        stack.enter_context(mock.patch.dict(os.environ, CARGO_TARGET_DIR=str(self.target)))
        stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
        for name in OTHER_WRAPPERS:
            os.environ.pop(name, None)
        self.write("Cargo.toml", '[package]\nname = "sample"\nedition = "2024"\n[workspace]\n')
        self.write("src/lib.rs", CLEAN)
        self.write("tests/sample.rs", "")
        self.manifest = f"--manifest-path={self.folder}/Cargo.toml"

    def write(self, name, text):
        (self.folder / name).parent.mkdir(exist_ok=True)
        (self.folder / name).write_text(text)

    def cargo(self, *arguments):
        return subprocess.run(["cargo", *arguments, self.manifest], cwd=ROOT, capture_output=True, text=True,
                              check=True)

    def is_clean(self):
        lints = Lints()
        result = Result("build")
        rust.compile_targets(["test", "--no-run", self.manifest], self.folder, result, lints)
        self.assertEqual(result.failures, [])
        return lints.are_clean(json.loads(self.cargo("metadata", "--format-version=1").stdout)["packages"])

    def test_clean_build_is_reused_by_plain_cargo(self):
        self.assertTrue(can_lint(self.target))
        self.assertTrue(self.is_clean())
        self.assertNotIn("Compiling", self.cargo("test", "--no-run").stderr)
        self.assertFalse(can_lint(self.target))

    def test_lint_in_a_library_is_noticed_also_in_colored_output(self):
        os.environ["CARGO_TERM_COLOR"] = "always"
        self.write("src/lib.rs", PLANTED)
        self.assertFalse(self.is_clean())

    def test_lint_in_a_unit_test_is_noticed(self):
        self.write("src/lib.rs", f"#[cfg(test)]\n{PLANTED}")
        self.assertFalse(self.is_clean())

    def test_lint_from_the_manifest_is_noticed(self):
        manifest = (self.folder / "Cargo.toml").read_text()
        self.write("Cargo.toml", f'{manifest}[lints.clippy]\nmust_use_candidate = "warn"\n')
        self.assertFalse(self.is_clean())

    def test_lint_from_the_configuration_of_clippy_is_noticed(self):
        self.write("clippy.toml", 'disallowed-methods = ["str::is_empty"]')
        self.assertFalse(self.is_clean())

    def test_target_that_rustc_has_compiled_is_not_linted(self):
        self.cargo("build")
        self.assertFalse(self.is_clean())

    def test_target_that_the_build_leaves_out_is_not_linted(self):
        self.write("benches/speed.rs", "")
        self.assertFalse(self.is_clean())

    def test_doc_tests_run_without_the_other_tests(self):
        self.write("src/lib.rs", f"/// ```\n/// panic!();\n/// ```\n{CLEAN}#[test]\nfn other() {{}}\n")
        command = rust.doc_tests([self.manifest], Options(all=True))
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        self.assertNotEqual(done.returncode, 0)
        self.assertEqual(re.findall(r"(\d) passed; (\d) failed", done.stdout), [("0", "0"), ("0", "0"), ("0", "1")])

    def test_wrapper_of_the_user_is_kept(self):
        os.environ["RUSTC_WRAPPER"] = "sccache"
        self.assertFalse(can_lint(self.target))
