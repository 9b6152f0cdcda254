"""Waits until a change has reached all brokers. Only the one that took the request has applied it when it responds.

    python -m harness.metadata HOST:PORT...
"""

import http.client
import re
import sys
from collections.abc import Sequence
from contextlib import closing

from harness.expectations import CheckError
from harness.waiting import TIMEOUT_SECONDS, wait_for

APPLIED_OFFSET = re.compile(rb"^kafka_server_brokermetadatametrics_last_applied_record_offset (\S+)$", re.MULTILINE)


def applied_offset(address: str) -> float | None:
    """`None` for a node that is down or loads its logs. It catches up before it serves."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", "/metrics")
            response = connection.getresponse()
            page = response.read()
    except ConnectionError:
        return None
    if response.status == http.client.SERVICE_UNAVAILABLE:
        return None
    if found := APPLIED_OFFSET.search(page):
        return float(found[1])
    raise CheckError(f"{address} does not report its metadata offset")


def await_metadata(addresses: Sequence[str]) -> None:
    """Waits until each running node has applied all that any has applied now. It takes their metrics listeners."""
    offsets = {address: offset for address in addresses if (offset := applied_offset(address)) is not None}
    latest = max(offsets.values(), default=0)
    behind = [address for address, offset in offsets.items() if offset < latest]
    wait_for(f"the metadata offset {latest:.0f} on {behind}", lambda: list(map(applied_offset, behind)),
             until=lambda found: all(it is None or it >= latest for it in found))


if __name__ == "__main__":
    await_metadata(sys.argv[1:])
