"""The modules for processes and test reports, which ./test shares with interop/run."""

import sys

from options import ROOT

# It comes last, because `interop` has folders with the names of modules here.
sys.path.append(str(ROOT / "interop"))

from runner import junit, processes
from runner.processes import Command

__all__ = ["Command", "junit", "processes"]
