"""Six applications on the topics of `vltava dev demo`. Each prints its results.

Usage: demos.py NAME [BOOTSTRAP_SERVERS [SCHEMA_REGISTRY_URL]]
"""

import sys
from collections.abc import Callable
from typing import Any

from vltava_streams import App, Avro, Stream, agg, col, hopping, join_window, key, session, tumbling

Results = Stream[Any, Any]


def logs(app: App, _registry: str) -> Results:
    """Log aggregation: counts each service's errors in windows of ten seconds."""
    lines = app.stream(["logs-frontend", "logs-backend"], value=str)
    errors = lines.filter(lambda line: line.startswith("ERROR")).group_by_key()
    return errors.windowed_by(tumbling(10, grace=1)).count("errors").updates().select_key(key("key"))


def analytics(app: App, _registry: str) -> Results:
    """Real-time analytics: sums the sales of each product."""
    sales = app.stream("analytics-sales").group_by(col("product"))
    return sales.agg("totals", sales=agg.count(), cents=agg.sum("cents")).to_stream()


def alerts(app: App, _registry: str) -> Results:
    """Metrics and alerts: reports a host whose mean CPU load over four seconds is above 80%."""
    samples = app.stream("alerts-samples", timestamp=col("measured_at")).group_by_key()
    loads = samples.windowed_by(hopping(4, 2, grace=1)).agg("load", percent=agg.mean("percent"), final=True)
    return loads.updates().filter(col("percent") > 80).select_key(key("key"))


def sessions(app: App, _registry: str) -> Results:
    """Activity tracking: counts the pages of each visit, once its user has been inactive for two seconds."""
    clicks = app.stream("sessions-clicks", value=str).group_by_key()
    return clicks.windowed_by(session(2, grace=1)).count("visits", final=True).updates().select_key(key("key"))


def fraud(app: App, _registry: str) -> Results:
    """Fraud detection: reports a card that pays in one country and withdraws cash in another within five seconds."""
    def countries(payment: dict[str, Any], withdrawal: dict[str, Any]) -> dict[str, Any]:
        return {"paid_in": payment["country"], "withdrew_in": withdrawal["country"]}

    payments = app.stream("fraud-payments")
    pairs = payments.join(app.stream("fraud-withdrawals"), countries, window=join_window(5, grace=1), name="charges")
    suspects = pairs.filter(col("paid_in") != col("withdrew_in"))
    return suspects.left_join(app.table("fraud-holders", value=str), into="holder")


def iot(app: App, registry: str) -> Results:
    """IoT: reports a fridge that is warmer than 8 °C, with its shop. The readings are Avro."""
    warm = app.stream("iot-readings", value=Avro(registry)).filter(col("celsius") > 8)
    return warm.left_join(app.table("iot-devices"), into="device")


DEMOS: dict[str, Callable[[App, str], Results]] = {
    demo.__name__: demo for demo in [logs, analytics, alerts, sessions, fraud, iot]
}


def main(name: str = "", servers: str = "localhost:9092", registry: str = "http://localhost:8081") -> None:
    if name not in DEMOS:
        sys.exit(f"usage: demos.py {'|'.join(DEMOS)} [BOOTSTRAP_SERVERS [SCHEMA_REGISTRY_URL]]")
    app = App(f"python-demo-{name}", servers)
    DEMOS[name](app, registry).print(name)
    app.run()


if __name__ == "__main__":
    main(*sys.argv[1:])
