"""The built-in catalog and the console's pages apply the cluster's users and ACLs."""

import duckdb
import pytest
import requests
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import ForbiddenError, NoSuchTableError, OAuthError, UnauthorizedError

from harness.cluster import Cluster
from harness.node import Node
from harness.ports import reserve_address
from harness.waiting import eventually, wait_for
from tables.engines import Engines, open_duckdb
from tables.formats import Source
from tables.lake import Lake
from tables.writers import in_node

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
# By user, the arguments of `vltava acls add`. Those of `tables` are the ones that the manual lists.
ACLS = {
    "tables": ["--operation read,describe-configs --topic * --include-internal",
               "--operation read --group vltava-tables", "--operation describe,describe-configs --cluster"],
    "reader": ["--operation read --topic orders"],
    "viewer": ["--operation describe --topic orders"],
    "owner": ["--operation all --topic orders"],
    "nobody": [],
}
CONSOLE = reserve_address()
DENIED = (403, 404)


def session():
    opened = requests.Session()
    opened.trust_env = False
    return opened


def request(lake, user, method, path, body=None):
    with session() as http:
        return http.request(method, lake.url + path, json=body, auth=user and (user, f"{user}-secret"), timeout=60)


@pytest.fixture(scope="module")
def lake(module_folder):
    address, secured = reserve_address(), reserve_address()
    node = Node("secured", module_folder)
    nodes = Cluster("secured", module_folder, [node])
    users = " ".join(f'user_{it}="{it}-secret"' for it in ACLS)
    login = {"bootstrap.servers": secured, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
             "sasl.jaas.config": f'{PLAIN} username="tables" password="tables-secret";',
             "sasl.enabled.mechanisms": "PLAIN"}
    nodes.format(in_node(address, module_folder, login), {
        "listeners": ",".join([*node.listeners(), f"SASL_PLAINTEXT://{secured}"]),
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{PLAIN} {users};",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        # The test itself uses the listener without SASL.
        "super.users": "User:ANONYMOUS",
        "offsets.topic.num.partitions": 1,
        "vltava.store.url": (module_folder / "bucket").as_uri(),
        "vltava.console.listener": CONSOLE,
        "vltava.console.page.timeout.ms": 60_000,
    })
    with nodes:
        wait_for("the node's services", lambda: "Stop with Ctrl-C." in node.log.read_text())
        opened = Lake(nodes, f"http://{address}", None)
        for user, acls in ACLS.items():
            for acl in acls:
                opened.vltava(f"acls add --principal User:{user} {acl}")
        for name in ("orders", "salaries"):
            topic = opened.create(name, 1)
            opened.send(topic, [Source("json", name, topic.chance).sample(is_full=True)])
        wait_for("the rows", lambda: request(opened, "tables", "GET", "/tables"), max_delay=1,
                 until=lambda response: response.ok and [it["rows"] for it in response.json()] == [1, 1])
        yield opened


def test_engines_read_only_the_tables_of_topics_that_their_user_may_read(lake):
    with Engines(lake.url, "reader:reader-secret") as engines:
        assert engines.names() == ["orders"]
        assert len(engines.pyiceberg_rows("orders")) == len(engines.duckdb_rows("orders")) == 1
        with pytest.raises((ForbiddenError, NoSuchTableError)):
            engines.table("salaries")
        with pytest.raises(duckdb.Error):
            engines.duckdb_rows("salaries")
    with pytest.raises((OAuthError, UnauthorizedError)):
        Engines(lake.url, "reader:wrong")


def test_the_lines_that_describe_prints_work(lake):
    lines = request(lake, "reader", "GET", "/tables/orders").json()["connect"]
    lines = {name: it.replace("USER", "reader").replace("PASSWORD", "reader-secret") for name, it in lines.items()}
    with open_duckdb() as database:
        assert database.execute(lines["duckdb"]).to_arrow_table().num_rows == 1
    assert eval(lines["pyiceberg"], {"load_catalog": load_catalog}).num_rows == 1


def test_each_route_needs_a_login_and_its_permission(lake):
    table = "/v1/namespaces/kafka/tables/orders"
    commit = {"requirements": [], "updates": [{"action": "set-properties", "updates": {"owner": "test"}}]}
    schema = {"type": "struct", "fields": [{"id": 1, "name": "a", "type": "int", "required": False}]}
    for method, path, body, denied, allowed in [
        ("GET", "/tables/orders", None, "nobody", "viewer"),
        ("GET", table, None, "viewer", "reader"),
        ("POST", table, commit, "reader", "owner"),
        ("POST", "/tables/orders/resume", None, "reader", "owner"),
        ("GET", "/metrics", None, "owner", "tables"),
        ("POST", "/v1/namespaces/kafka/tables", {"name": "other", "schema": schema}, "owner", None),
        ("DELETE", table, None, "reader", None),
        ("DELETE", "/tables/orders", None, "reader", None),
    ]:
        assert request(lake, None, method, path, body).status_code == 401, (method, path)
        response = request(lake, denied, method, path, body)
        assert response.status_code in DENIED and "bucket" not in response.text, (method, path)
        assert not allowed or request(lake, allowed, method, path, body).ok, (method, path)
    assert request(lake, "nobody", "GET", "/tables").json() == []
    assert request(lake, "nobody", "GET", "/v1/namespaces/kafka/tables").json()["identifiers"] == []


def test_a_token_loses_its_access_with_the_acl(lake):
    acl = "--principal User:nobody --operation read --topic orders"
    lake.vltava(f"acls add {acl}")
    with Engines(lake.url, "nobody:nobody-secret") as engines:
        wait_for("the access", lambda: engines.table("orders"), transient=(ForbiddenError, NoSuchTableError))
        lake.vltava(f"acls remove {acl}")
        eventually("the tables", engines.names, [])


def test_the_console_shows_and_changes_what_its_user_may(lake):
    def log_in(user):
        browser = session()
        assert browser.post(f"http://{CONSOLE}/login", {"user": user, "password": f"{user}-secret"}).ok
        return browser

    pages = f"http://{CONSOLE}/tables"
    with log_in("viewer") as viewer, log_in("owner") as owner:
        listed = viewer.get(pages).text
        assert "kafka.orders" in listed and "salaries" not in listed
        assert "Read it with DuckDB" in viewer.get(f"{pages}/orders").text
        assert viewer.get(f"{pages}/salaries").status_code in DENIED
        for verb in ("resume", "drop"):
            assert viewer.post(f"{pages}/orders/{verb}", {"confirm": "orders"}).status_code == 403
        lake.vltava("configs alter --topic orders --set vltava.table.enable=false")
        eventually("the state", lambda: owner.get(f"{pages}/orders?as=json").json()["table"]["state"], "disabled")
        assert owner.post(f"{pages}/orders/drop", {"confirm": "wrong"}).status_code == 422
        assert "Dropped the table of orders" in owner.post(f"{pages}/orders/drop", {"confirm": "orders"}).text
        assert request(lake, "owner", "GET", "/v1/namespaces/kafka/tables/orders").status_code == 404
