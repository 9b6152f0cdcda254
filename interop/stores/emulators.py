"""Starts MinIO or Azurite on the loopback address, with static keys and one empty bucket."""

import base64
import hmac
import http.client
import os
import subprocess
from email.utils import formatdate
from pathlib import Path

from nodes import LOGS, eventually

ACCOUNT = "tester"
SECRET = base64.b64encode(b"the test's secret!").decode()


class Emulator:
    def __init__(self, name: str, folder: Path, port: int) -> None:
        self.name, self.folder, self.port = name, folder, port
        self.process: subprocess.Popen[bytes] | None = None
        scheme, path = ("s3", "") if name == "minio" else ("az", f"/{ACCOUNT}")
        self.url = f"{scheme}://bucket/a/prefix"
        self.settings = (f"vltava.store.url={self.url}\nvltava.store.endpoint=http://127.0.0.1:{port}{path}\n"
                         f"vltava.store.access.key.id={ACCOUNT}\nvltava.store.secret.access.key={SECRET}\n")

    def start(self) -> None:
        # MinIO adopts a directory as a bucket.
        (self.folder / "objects/bucket").mkdir(parents=True, exist_ok=True)
        if self.name == "minio":
            command = ["minio", "--certs-dir", "certs", "server", "objects", "--address", f"127.0.0.1:{self.port}"]
        else:
            command = [os.environ["AZURITE"], "--disableTelemetry", "--silent", "--location", "objects",
                       "--blobHost", "127.0.0.1", "--blobPort", str(self.port)]
        env = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
               "MINIO_ROOT_USER": ACCOUNT, "MINIO_ROOT_PASSWORD": SECRET, "AZURITE_ACCOUNTS": f"{ACCOUNT}:{SECRET}"}
        with (LOGS / f"{self.name}.log").open("wb") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)
        eventually(f"{self.name} is ready", self.is_ready, True)

    def is_ready(self) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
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

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait()
