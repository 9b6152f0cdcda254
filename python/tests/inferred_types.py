"""What mypy must infer for users of the DSL. This file is only type-checked."""

from dataclasses import dataclass
from typing import Any

from typing_extensions import assert_type
from vltava_streams import App, Stream, Table, Windowed, col, tumbling


@dataclass
class Order:
    customer: str
    cents: int


async def price(order: Order) -> int:
    return order.cents


def add(total: int, order: Order) -> int:
    return total + order.cents


app = App("app")
assert_type(app.stream("json"), Stream[str, Any])
orders = app.stream("orders", key=int, value=Order, timestamp=lambda order: order.cents)
assert_type(orders.filter(lambda order: order.cents > 0), Stream[int, Order])
assert_type(orders.map_values(lambda order: order.customer), Stream[int, str])
assert_type(orders.map_values(price), Stream[int, int])
assert_type(orders.map_values(col("cents")), Stream[int, Any])
assert_type(orders.map(lambda key, order: (order.customer, key)), Stream[str, int])
assert_type(orders.flat_map_values(lambda order: order.customer.split()), Stream[int, str])
windowed = orders.group_by(lambda order: order.customer).window(tumbling(60, grace=0))
assert_type(windowed.aggregate("a", 0, add), Table[Windowed[str], int])
assert_type(windowed.aggregate("b", 0, lambda total, order: total + order.cents), Table[Windowed[str], int])
assert_type(windowed.aggregate("c", lambda: 0, add), Table[Windowed[str], int])
names = app.table("names", key=int, value=str)
assert_type(orders.left_join(names, lambda order, name: name), Stream[int, str | None])
assert_type(names.to_stream().non_null_values(), Stream[int, str])
orders.filter(lambda order: order.missing)  # type: ignore[attr-defined]
