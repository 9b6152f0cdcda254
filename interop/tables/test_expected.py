"""The comparison notices each kind of wrong table."""

from decimal import Decimal

import pytest

from tables.expected import TOMBSTONE, Fit, Record, Sample, differences, instant, is_same, last_by_key

SAMPLES = {None: TOMBSTONE, b"1": Sample(b"1", {"a": 1}), b"2": Sample(b"2", {"a": Decimal("2.75")}, Fit.EITHER)}
LOG = [Record(0, offset, instant(offset), b"k", value, []) for offset, value in enumerate([b"1", b"2"])]


def row(offset, a, **kafka):
    usual = {"partition": 0, "offset": offset, "timestamp": instant(offset), "key": b"k"}
    return {"a": a, "_kafka": usual | dict.fromkeys(["headers", "value", "error"]) | kafka}


def test_right_tables_pass():
    assert not list(differences(LOG, SAMPLES, [row(1, 2.75), row(0, 1.0)]))
    assert not list(differences(last_by_key(LOG), SAMPLES, [row(1, None, error="a", value=b"2")]))
    assert not last_by_key([*LOG, LOG[1]._replace(offset=2, value=None)])


@pytest.mark.parametrize("rows", [
    [row(0, 1)],
    [row(0, 1), row(0, 1), row(1, 2.75)],
    [row(0, 1), row(1, 2)],
    [row(0, 1), row(1, None)],
    [row(0, 1), row(1, None, error="a")],
    [row(0, 1), row(1, 2, error="a", value=b"2")],
    [row(0, None, error="a", value=b"1"), row(1, 2.75)],
    [row(0, 1, key=None), row(1, 2.75)],
])
def test_a_wrong_table_has_one_difference(rows):
    assert len(list(differences(LOG, SAMPLES, rows))) == 1


@pytest.mark.parametrize(("wanted", "found"), [
    (1, True), (-0.0, 0.0), (2**53 + 1, 2.0**53), ([], None), ({}, None), ({}, {"a": 0}), ("a", b"a"),
    ({"a": None}, [("b", None)]), (Decimal("0.10000000000000000001"), 0.1),
])
def test_a_changed_value_differs(wanted, found):
    assert not is_same(wanted, found)
