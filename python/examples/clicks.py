"""Counts each page's clicks per minute, entirely in Rust. Usage: clicks.py [BOOTSTRAP_SERVERS]

It reads values such as {"page": "/", "at": 1700000000000} from `clicks`, and writes `clicks-per-minute`.
"""

import sys
from datetime import timedelta

from vltava_streams import App, col, fields, key, tumbling


def build(servers: str = "localhost:9092") -> App:
    app = App("clicks", servers)
    (
        app.stream("clicks", timestamp=col("at"))
        .group_by(col("page"))
        .windowed_by(tumbling(timedelta(minutes=1), grace=timedelta(seconds=30)))
        .count("counts", final=True)
        .to_stream()
        .map_values(fields(minute=key("start"), clicks=col()))
        .select_key(key("key"))
        .to("clicks-per-minute")
    )
    return app


if __name__ == "__main__":
    build(*sys.argv[1:]).run()
