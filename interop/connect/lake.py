"""An S3 server for the Connect tests: MinIO on loopback, with one bucket."""

import hashlib
import hmac
import shutil
import time
import urllib.request
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from harness.expectations import CheckError
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS

BUCKET, ACCESS_KEY, SECRET_KEY = "lake", "tutorial", "tutorial-secret"


class Minio(Server):
    def __init__(self, folder: Path, name: str = "minio") -> None:
        super().__init__(name, folder)
        program = shutil.which("minio")
        if not program:
            raise CheckError("MinIO is not installed: install conda-forge's package minio-server")
        # MinIO adopts the directories that exist at its start as buckets.
        (folder / "minio-data" / BUCKET).mkdir(parents=True)
        self.command = ["env", "MINIO_UPDATE=off", "MINIO_BROWSER=off", f"MINIO_ROOT_USER={ACCESS_KEY}",
                        f"MINIO_ROOT_PASSWORD={SECRET_KEY}", program, "--certs-dir", "minio-certs", "server",
                        "minio-data", "--address", self.address]
        self.downloaded: dict[tuple[str, str], bytes] = {}

    def is_ready(self) -> bool:
        return bool(self.get("", {"list-type": "2"}))

    def get(self, key: str, parameters: dict[str, str]) -> bytes:
        """Sends a GET request with AWS Signature Version 4."""
        path, query = quote(f"/{BUCKET}/{key}"), urlencode(sorted(parameters.items()), quote_via=quote)
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self.address, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        lines = [f"{name}:{value}" for name, value in headers.items()]
        canonical = "\n".join(["GET", path, query, *lines, "", names, "UNSIGNED-PAYLOAD"])
        signed = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        signature = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), signed]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, "
                                    f"Signature={signature.hex()}")
        request = urllib.request.Request(f"http://{self.address}{path}?{query}", headers=headers)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=TIMEOUT_SECONDS) as response:
            return bytes(response.read())

    def objects(self, prefix: str) -> list[bytes]:
        """The contents of the objects under a prefix, in the order of their names."""
        versions: list[tuple[str, str]] = []
        while True:
            after = {"start-after": versions[-1][0]} if versions else {}
            page = ElementTree.fromstring(self.get("", {"list-type": "2", "prefix": prefix, **after}))
            versions += [(it.findtext("{*}Key", ""), it.findtext("{*}ETag", "")) for it in page.findall("{*}Contents")]
            if page.findtext("{*}IsTruncated") != "true":
                break
        self.downloaded |= {it: self.get(it[0], {}) for it in versions if it not in self.downloaded}
        return [self.downloaded[version] for version in versions]

    def connector(self, topic: str, directory: str) -> dict[str, object]:
        """The keys of an S3 sink that writes a topic into a directory of the bucket."""
        return {
            "connector.class": "io.confluent.connect.s3.S3SinkConnector",
            "topics": topic,
            "topics.dir": directory,
            "store.url": f"http://{self.address}",
            "s3.bucket.name": BUCKET,
            "aws.access.key.id": ACCESS_KEY,
            "aws.secret.access.key": SECRET_KEY,
        }
