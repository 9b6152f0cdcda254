"""Certificates, made by OpenSSL."""

import subprocess
from pathlib import Path

NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]


def openssl(*words, **options):
    return subprocess.run(["openssl", *(str(word) for word in words)], check=True, capture_output=True, **options).stdout


class Authority:
    """Whoever believes `NAME.pem` believes what it has signed."""

    def __init__(self, folder, name):
        self.folder, self.name = folder, name
        openssl("req", "-x509", *NEW_KEY, "-subj", f"/CN={name}", "-days", 30, "-keyout", f"{name}.key", "-out", f"{name}.pem", cwd=folder)

    def sign(self, file, subject, days=30, extended=True):
        """Makes `FILE.pem`, `FILE.key`, and `FILE.store.pem` with both of them. What lasts for no day has ended a second later.

        What is not extended is of X.509 version 1, with OpenSSL before 3.2."""
        Path(self.folder, f"{file}.ext").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\n")
        openssl("req", *NEW_KEY, "-subj", f"/O=Example/CN={subject}", "-keyout", f"{file}.key", "-out", f"{file}.csr", cwd=self.folder)
        openssl("x509", "-req", "-in", f"{file}.csr", "-CA", f"{self.name}.pem", "-CAkey", f"{self.name}.key", "-CAcreateserial",
                "-days", days, *(["-extfile", f"{file}.ext"] if extended else []), "-out", f"{file}.pem", cwd=self.folder)
        both = [Path(self.folder, f"{file}.{kind}").read_text() for kind in ["key", "pem"]]
        Path(self.folder, f"{file}.store.pem").write_text("".join(both))
