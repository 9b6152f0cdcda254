"""Runs mirrors between real processes. Each scenario yields the names of the checks that it has passed.

    MIRRORS_SCENARIOS=runbook interop/run mirrors
"""

from contextlib import closing

import pytest

from harness.environment import chosen
from mirrors.apache_source import check_apache
from mirrors.leaving import check_leaving
from mirrors.runbook import check_runbook, check_services
from mirrors.secured import check_security

SCENARIOS = {"runbook": check_runbook, "services": check_services, "security": check_security, "apache": check_apache,
             "leaving": check_leaving}


@pytest.mark.parametrize("scenario", chosen("MIRRORS_SCENARIOS", SCENARIOS))
def test_scenario(scenario, folder, checks):
    with closing(SCENARIOS[scenario](folder)) as steps:
        for name in steps:
            checks.passed(name)
