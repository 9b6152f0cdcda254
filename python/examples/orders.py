"""Joins `orders` with the table `customers` into `invoices`. Usage: orders.py [BOOTSTRAP_SERVERS]"""

import sys
from dataclasses import dataclass
from decimal import Decimal

from vltava_streams import App


@dataclass
class Order:
    id: int
    customer: str
    price: Decimal


@dataclass
class Customer:
    name: str
    discount: Decimal = Decimal(0)


@dataclass
class Invoice:
    order: int
    name: str | None
    total: Decimal


def invoice(order: Order, customer: Customer | None) -> Invoice:
    if customer is None:
        return Invoice(order.id, None, order.price)
    return Invoice(order.id, customer.name, order.price * (1 - customer.discount))


def build(servers: str = "localhost:9092") -> App:
    app = App("orders", servers, exactly_once=True)
    customers = app.table("customers", value=Customer)
    orders = app.stream("orders", value=Order).key_by(lambda order: order.customer, name="by-customer")
    orders.left_join(customers, invoice).to("invoices", value=Invoice)
    return app


if __name__ == "__main__":
    build(*sys.argv[1:]).run()
