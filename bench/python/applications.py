"""The two applications of the benchmark in each library. All are at-least-once, and otherwise have their defaults.

    applications.py LIBRARY WORKLOAD SERVERS NAME

They read `NAME-in`, write `NAME-out`, and keep their state in the working directory.
"""

import sys
from typing import Any

WINDOW_MS = 10_000
Row = dict[str, Any]
EMPTY: Row = {"orders": 0, "cents": 0}


def is_paid(order: Row) -> bool:
    return bool(order["status"] == "paid")


def invoice(order: Row) -> Row:
    return {"id": order["id"], "customer": order["customer"], "total": order["cents"] * order["quantity"]}


def add(total: Row, order: Row) -> Row:
    return {"orders": total["orders"] + 1, "cents": total["cents"] + order["cents"]}


def run_vltava(workload: str, servers: str, name: str, expressions: bool) -> None:
    from vltava_streams import App, agg, col, fields, tumbling

    app = App(name, servers, exactly_once=False, state_dir="state")
    orders = app.stream(f"{name}-in")
    if workload == "window":
        windows = orders.group_by_key().windowed_by(tumbling(WINDOW_MS / 1000, grace=0))
        if expressions:
            windows.agg("totals", orders=agg.count(), cents=agg.sum("cents"), final=True).to(f"{name}-out")
        else:
            windows.aggregate("totals", EMPTY, add, final=True).to(f"{name}-out")
    elif expressions:
        result = fields(id=col("id"), customer=col("customer"), total=col("cents") * col("quantity"))
        orders.filter(col("status") == "paid").map_values(result).to(f"{name}-out")
    else:
        orders.filter(is_paid).map_values(invoice).to(f"{name}-out")
    app.run()


def run_quix(workload: str, servers: str, name: str, expressions: bool) -> None:
    from quixstreams import Application
    from quixstreams.dataframe.windows import Count, Sum

    app = Application(servers, consumer_group=name, auto_offset_reset="earliest", loglevel="WARNING")
    frame = app.dataframe(app.topic(f"{name}-in"))
    if workload == "window":
        windows = frame.tumbling_window(WINDOW_MS)
        if expressions:
            frame = windows.agg(orders=Count(), cents=Sum("cents")).final()
        else:
            frame = windows.reduce(add, lambda order: add(EMPTY, order)).final()
    elif expressions:
        frame = frame[frame["status"] == "paid"]
        frame["total"] = frame["cents"] * frame["quantity"]
        frame = frame[["id", "customer", "total"]]
    else:
        frame = frame.filter(is_paid).apply(invoice)
    frame.to_topic(app.topic(f"{name}-out"))
    app.run()


def run_faust(workload: str, servers: str, name: str) -> None:
    import faust

    sys.argv[1:] = ["worker", "--without-web"]
    app = faust.App(name, broker=f"kafka://{servers}", topic_partitions=1)
    source, sink = (app.topic(f"{name}-{end}", key_type=str) for end in ("in", "out"))

    async def invoices(orders: Any) -> None:
        async for key, order in orders.items():
            if is_paid(order):
                await sink.send(key=key, value=invoice(order))

    async def totals(orders: Any) -> None:
        async for key, order in orders.items():
            total = table[key].current()
            # Faust has no final results, so a key's first record in a window sends the previous window.
            if not total["orders"] and (previous := table[key].delta(WINDOW_MS / 1000))["orders"]:
                await sink.send(key=key, value=previous)
            table[key] = add(total, order)

    if workload == "window":
        table = app.Table("totals", default=EMPTY.copy).tumbling(WINDOW_MS / 1000, expires=86_400)
    app.agent(source)(totals if workload == "window" else invoices)
    app.main()


def main(library: str, workload: str, servers: str, name: str) -> None:
    if library == "faust":
        import uvloop

        uvloop.install()
        run_faust(workload, servers, name)
    else:
        run = run_vltava if library.startswith("vltava") else run_quix
        run(workload, servers, name, library.endswith("-expressions"))


if __name__ == "__main__":
    main(*sys.argv[1:])
