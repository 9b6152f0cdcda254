"""Starts MinIO or Azurite on the loopback address, with static keys and one empty bucket."""

import base64
import hmac
import http.client
import os
from email.utils import formatdate
from pathlib import Path

from harness.environment import INTEROP
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS

AZURITE = INTEROP / "stores/node_modules/.bin/azurite-blob"
ACCOUNT = "tester"
SECRET = base64.b64encode(b"the test's secret!").decode()


class Emulator(Server):
    """`name` is `minio` or `azurite`."""

    def __init__(self, name: str, folder: Path) -> None:
        super().__init__(name, folder)
        scheme, path = ("s3", "") if name == "minio" else ("az", f"/{ACCOUNT}")
        self.url = f"{scheme}://bucket/a/prefix"
        self.settings = (f"vltava.store.url={self.url}\nvltava.store.endpoint=http://{self.address}{path}\n"
                         f"vltava.store.access.key.id={ACCOUNT}\nvltava.store.secret.access.key={SECRET}\n")
        # MinIO adopts a directory as a bucket.
        (folder / "objects/bucket").mkdir(parents=True)
        if name == "minio":
            program = ["minio", "--certs-dir", "certs", "server", "objects", "--address", self.address]
        else:
            program = [str(AZURITE), "--disableTelemetry", "--silent", "--location", "objects",
                       "--blobHost", "127.0.0.1", "--blobPort", str(self.port)]
        env = {"PATH": os.environ["PATH"], "HOME": folder, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
               "MINIO_ROOT_USER": ACCOUNT, "MINIO_ROOT_PASSWORD": SECRET, "AZURITE_ACCOUNTS": f"{ACCOUNT}:{SECRET}"}
        self.command = ["env", "-i", *(f"{key}={value}" for key, value in env.items()), *program]

    def is_ready(self) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)
        if self.name == "minio":
            connection.request("GET", "/minio/health/cluster")
        else:
            headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
            lines = ["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items()),
                     f"/{ACCOUNT}/{ACCOUNT}/bucket", "restype:container"]
            signature = base64.b64encode(hmac.digest(base64.b64decode(SECRET), "\n".join(lines).encode(), "sha256"))
            headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature.decode()}"
            connection.request("PUT", f"/{ACCOUNT}/bucket?restype=container", headers=headers)
        return connection.getresponse().status in (200, 201, 409)
