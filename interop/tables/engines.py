"""PyIceberg and DuckDB, connected to one REST catalog."""

import importlib.resources
import os
from typing import Any, Self

# The AWS SDK in pyarrow reads this when it is loaded. It must not look for a cloud machine's identity.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"

import duckdb
from pyiceberg.catalog.rest import RestCatalog

from harness.waiting import wait_for
from stores.emulators import ACCOUNT, SECRET

NAMESPACE = "kafka"
REGION = "us-east-1"
# In the order of their dependencies.
EXTENSIONS = ("avro", "httpfs", "iceberg")

Row = dict[str, Any]


def open_duckdb() -> Any:
    """A database with the extensions from their Python packages. It downloads none."""
    database = duckdb.connect(config={"autoinstall_known_extensions": False, "autoload_known_extensions": False,
                                      "threads": 1})
    for name in EXTENSIONS:
        package = importlib.resources.files(f"duckdb_extension_{name}")
        database.execute(f"LOAD '{package}/extensions/v{duckdb.__version__}/{name}.duckdb_extension'")
    database.execute("SET TimeZone = 'UTC'")
    return database


def open_catalog(url: str, credential: str = "", s3: str = "") -> Any:
    """`credential` is `USER:PASSWORD`. `s3` is the address of the MinIO that has the files, if they are not local."""
    properties = {"uri": url}
    if credential:
        properties |= {"credential": credential, "oauth2-server-uri": f"{url}/v1/oauth/tokens"}
    if s3:
        # Without a region, PyIceberg would query AWS for it.
        properties |= {"s3.endpoint": f"http://{s3}", "s3.region": REGION, "s3.access-key-id": ACCOUNT,
                       "s3.secret-access-key": SECRET}
    return RestCatalog("lake", **properties)


class Engines:
    """The arguments are those of `open_catalog`. It waits until the catalog listens."""

    def __init__(self, url: str, credential: str = "", s3: str = "") -> None:
        self.catalog = wait_for(f"the catalog at {url}", lambda: open_catalog(url, credential, s3))
        self.database = open_duckdb()
        options = "AUTHORIZATION_TYPE 'none'"
        if credential:
            user, password = credential.split(":", 1)
            options = f"CLIENT_ID '{user}', CLIENT_SECRET '{password}', OAUTH2_SERVER_URI '{url}/v1/oauth/tokens'"
        if s3:
            self.database.execute(f"CREATE SECRET (TYPE s3, KEY_ID '{ACCOUNT}', SECRET '{SECRET}', REGION '{REGION}', "
                                  f"ENDPOINT '{s3}', URL_STYLE 'path', USE_SSL false)")
        self.database.execute(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{url}', ACCESS_DELEGATION_MODE 'none', "
                              f"{options})")

    def names(self) -> list[str]:
        return sorted(identifier[-1] for identifier in self.catalog.list_tables(NAMESPACE))

    def table(self, name: str) -> Any:
        return self.catalog.load_table((NAMESPACE, name))

    def pyiceberg_rows(self, name: str, **scan: Any) -> list[Row]:
        return list(self.table(name).scan(**scan).to_arrow().to_pylist())

    def duckdb_rows(self, name: str, where: str = "true") -> list[Row]:
        query = f'SELECT * FROM lake.{NAMESPACE}."{name}" WHERE {where}'
        return list(self.database.execute(query).to_arrow_table().to_pylist())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.database.close()
