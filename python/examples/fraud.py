"""Reports a card that pays in several countries within one session. Usage: fraud.py [BOOTSTRAP_SERVERS]

It reads values such as {"country": "CZ", "cents": 250} from `payments`, whose key is the card, and writes `alerts`.
"""

import sys
from datetime import timedelta

from vltava_streams import App, agg, key, session


def build(servers: str = "localhost:9092") -> App:
    app = App("fraud", servers, exactly_once=True)
    (
        app.stream("payments")
        .group_by_key()
        .windowed_by(session(timedelta(minutes=5), grace=timedelta(minutes=1)))
        .agg("sessions", cents=agg.sum("cents"), countries=agg.collect("country"))
        .updates()
        .filter(lambda visit: len(set(visit["countries"])) > 1)
        .select_key(key("key"))
        .to("alerts")
    )
    return app


if __name__ == "__main__":
    build(*sys.argv[1:]).run()
