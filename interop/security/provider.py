"""An identity provider: keys that OpenSSL makes, tokens signed with them, and an address where clients get some."""

import base64
import hashlib
import hmac
import json
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from security.authority import openssl

ISSUER = "https://identity.test"
AUDIENCE = "kafka"


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def dump(value):
    return encode(json.dumps(value).encode())


class Provider:
    """Signs tokens; its public keys are in `keys.json`. The key `stranger` is not among them."""

    def __init__(self, folder):
        self.folder = Path(folder)
        openssl("genrsa", "-out", self.file("rsa"), "2048")
        openssl("genrsa", "-out", self.file("stranger"), "2048")
        openssl("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", self.file("ec"))
        modulus = openssl("rsa", "-in", self.file("rsa"), "-noout", "-modulus").decode().strip().partition("=")[2]
        # The point at the end of the key: both coordinates.
        point = openssl("ec", "-in", self.file("ec"), "-pubout", "-outform", "DER")[-64:]
        keys = [{"kty": "RSA", "use": "sig", "kid": "rsa", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"},
                {"kty": "EC", "use": "sig", "kid": "ec", "crv": "P-256", "x": encode(point[:32]), "y": encode(point[32:])}]
        (self.folder / "keys.json").write_text(json.dumps({"keys": keys}))
        server = ThreadingHTTPServer(("127.0.0.1", 0), self.handler())
        self.url = f"http://127.0.0.1:{server.server_address[1]}/token"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def file(self, key):
        return self.folder / f"{key}.key.pem"

    def claims(self, user, **changes):
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user, "iat": now, "exp": now + 3600, **changes}
        return {name: value for name, value in claims.items() if value is not None}

    def token(self, user, key="rsa", header=None, **changes):
        return self.sign(dump(self.claims(user, **changes)), key, header)

    def sign(self, claims, key="rsa", header=None):
        header = {"alg": "ES256" if key == "ec" else "RS256", "kid": "rsa" if key == "stranger" else key, **(header or {})}
        signed = f"{dump({name: value for name, value in header.items() if value is not None})}.{claims}"
        signature = openssl("dgst", "-sha256", "-sign", self.file(key), input=signed.encode())
        if key == "ec":
            signature = self.fixed(signature)
        return f"{signed}.{encode(signature)}"

    def fixed(self, der):
        """Both numbers of a signature, 32 bytes each, out of what OpenSSL writes."""
        first = der[4:4 + der[3]]
        second = der[6 + der[3]:]
        return b"".join(number.lstrip(b"\0").rjust(32, b"\0") for number in [first, second])

    def given_to(self, user):
        """The token of whom the provider knows; `elsewhere` gets one for others."""
        return self.token(user, aud="elsewhere" if user == "elsewhere" else AUDIENCE)

    def confused(self, user):
        """Signed with an HMAC whose secret is what everybody knows."""
        signed = f"{dump({'alg': 'HS256', 'kid': 'rsa'})}.{dump(self.claims(user))}"
        public = openssl("rsa", "-in", self.file("rsa"), "-pubout")
        return f"{signed}.{encode(hmac.new(public, signed.encode(), hashlib.sha256).digest())}"

    def unsigned(self, user):
        return f"{dump({'alg': 'none'})}.{dump(self.claims(user))}."

    def twice(self, user, other):
        claims = json.dumps(self.claims(user))
        return self.sign(encode((claims[:-1] + f', "sub": "{other}"}}').encode()))

    def handler(provider):
        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                """Who knows `NAME-secret` gets the token of NAME."""
                given = base64.b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode()
                user, _, secret = given.partition(":")
                form = self.rfile.read(int(self.headers["Content-Length"])).decode()
                right = secret == f"{user}-secret" and re.search(r"\bgrant_type=client_credentials\b", form)
                answer = {"access_token": provider.given_to(user)} if right else {"error": "invalid_client"}
                body = json.dumps(answer).encode()
                self.send_response(200 if right else 401)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        return Handler
