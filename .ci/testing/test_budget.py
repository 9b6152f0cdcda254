"""The short form of the step `quick`: its measure on a small crate, and its rules."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import budget
from options import ROOT


class Budget(unittest.TestCase):
    def instructions(self, folder, types):
        calls = "".join(f"pub fn sort_{it.lower()}(values: &mut [{it}]) {{ values.sort() }}\n" for it in types)
        source = Path(folder, "sorts.rs")
        source.write_text(calls)
        subprocess.run(["rustc", "--crate-type=lib", "--emit=dep-info,link,llvm-ir", "-Ccodegen-units=4",
                        "-Cextra-filename=-1a", "--out-dir", folder, source], cwd=ROOT, check=True)
        files = budget.ir_files(Path(folder, "libsorts-1a.rlib"))
        return sum(budget.count_instructions(file.read_bytes()) for file in files)

    def test_each_instance_of_generic_code_counts_and_stale_files_do_not(self):
        with tempfile.TemporaryDirectory() as folder:
            stale = Path(folder, "sorts-1a.old-cgu.9.rcgu.ll")
            stale.write_text("\n  ret void" * 100_000)
            os.utime(stale, (0, 0))
            one = self.instructions(folder, ["u8"])
            three = self.instructions(folder, ["u8", "i32", "String"])
        self.assertTrue(1_000 < one < 100_000, one)
        self.assertGreater(three, 2 * one)

    def test_growth_beyond_the_allowance_is_reported(self):
        recorded = {"large": 1000, "small": 2, budget.TOTAL: 1002}
        self.assertEqual(list(budget.excesses({"large": 1100, "small": 7, budget.TOTAL: 1030}, recorded)), [])
        found = budget.excesses({"large": 1101, "small": 8, "new": 1, budget.TOTAL: 1040}, recorded)
        self.assertEqual([line.split()[0] for line in found], [budget.TOTAL, "large", "new", "small"])

    def test_each_crate_of_the_binary_has_a_budget(self):
        folders = {manifest.parent.name for manifest in ROOT.glob("crates/*/*/Cargo.toml")}
        self.assertEqual(set(budget.recorded()), folders - {"streams", "simulation"} | {budget.LIBRARIES, budget.TOTAL})
