"""A package that the distribution lacks is skipped with its name, and the other packages are installed."""

import contextlib
import io
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import install
from options import Options
from results import Result
from tools import Tool

# Ubuntu has `chromium` only as a virtual package, and prints nothing for an unknown one.
POLICY = """kcat:
  Installed: (none)
  Candidate: 1.7.1-2
  Version table:
chromium:
  Installed: (none)
  Candidate: (none)
  Version table:
"""
TOOLS = (Tool("kcat", ("sample-kcat",), debian=("kcat",)),
         Tool("Chromium", ("sample-chromium",), debian=("chromium", "chromium-headless-shell")))


class LackingPackage(unittest.TestCase):
    def set_up_with(self, installation):
        """Runs the step `tools` with an apt-get that rejects Chromium, and installs by this shell command."""
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        scripts = {"apt-cache": f"cat <<END\n{POLICY}END",
                   "apt-get": f'cd {folder}; case "$*" in *chromium*) exit 100;; *install*kcat) {installation};; esac'}
        for name, script in scripts.items():
            (folder / name).write_text(f"#!/bin/sh\n{script}\n")
            (folder / name).chmod(0o755)
        self.enterContext(mock.patch.dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}"))
        self.enterContext(mock.patch("tools.TOOLS", TOOLS))
        self.enterContext(mock.patch("os.geteuid", return_value=0))
        result = Result("tools")
        with contextlib.redirect_stdout(io.StringIO()):
            install.set_up(Options(install=True, fast=True), result)
        return result

    def test_other_packages_are_installed(self):
        result = self.set_up_with("cp apt-get sample-kcat")
        self.assertEqual(result.failures, [])
        self.assertEqual(result.skips, [
            "tools: Chromium is not installed, because apt finds no package chromium and no chromium-headless-shell",
        ])

    def test_failed_installation_of_an_existing_package_still_fails(self):
        [failure] = self.set_up_with("exit 100").failures
        self.assertEqual(failure.lines[-1], "the installation of kcat failed")
