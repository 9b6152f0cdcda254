"""A client that sends its whole request before it reads still gets the response, and its next request works."""

import pytest

from proxy.callers import JSON


@pytest.mark.parametrize(("path", "size", "content_type", "status"), [
    ("/", 4 << 20, JSON, 200),
    ("/nothing", 4 << 20, JSON, 404),
    ("/topics/large", 12 << 20, JSON, 413),
    ("/queues/large/receive", 4 << 20, JSON, 413),
    ("/v3/clusters/any/topics/large/records", 0, "text/plain", 415),
])
def test_response_reaches_a_client_that_is_still_sending(proxy, path, size, content_type, status):
    with proxy.caller() as caller:
        for _ in range(2):
            assert caller.request("POST", path, b" " * size, content_type).status == status
        assert caller.call("GET", "/") == {}
