"""Runs the comparison of `mysql_debezium.py` for MySQL and MariaDB."""

from contextlib import ExitStack

import pytest

from connect.mysql_debezium import compare
from connect.mysql_servers import KINDS


@pytest.mark.parametrize("kind", KINDS)
def test_records_equal_those_of_debezium(kind, folder, checks):
    with ExitStack() as stack:
        compare(kind, folder, stack, checks)
