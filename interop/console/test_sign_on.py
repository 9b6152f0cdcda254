"""Single sign-on with the npm package oidc-provider, and what depends on the principal: ACLs, masking and the log.

The provider is on `localhost` and the console on 127.0.0.1, which browsers treat as different sites.
"""

import base64
import json
import subprocess
import tempfile
from pathlib import Path

from playwright.sync_api import expect

from console.browser import BrowserTest
from console.nodes import COMPLETE_PAGES
from harness.environment import VLTAVA
from harness.node import SingleNode
from harness.ports import reserve_address
from harness.server import Server
from harness.waiting import wait_for


class SignOnTest(BrowserTest):
    @classmethod
    def setUpClass(cls) -> None:
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="console-")))
        cls.provider = Server("provider", folder)
        console, sasl = (reserve_address() for _ in range(2))
        cls.url, issuer = f"http://{console}/kafka", f"http://localhost:{cls.provider.port}"
        callback = f"{cls.url}/login/callback"
        cls.provider.command = ["node", str(Path(__file__).with_name("provider.js")), str(cls.provider.port), callback]
        cls.enterClassContext(cls.provider)
        cls.node = SingleNode(folder, {
            **COMPLETE_PAGES,
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "sasl.oauthbearer.clock.skew.seconds": 0,
            "sasl.oauthbearer.jwks.endpoint.url": f"{issuer}/jwks",
            "sasl.oauthbearer.expected.issuer": issuer,
            "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.sub.claim.name": "username",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:alice;User:support",
            "vltava.console.listener": console,
            "vltava.console.path.prefix": "/kafka",
            "vltava.console.cluster.staging.url": f"http://{console}/staging",
            "vltava.console.oidc.issuer.url": issuer,
            "vltava.console.oidc.client.id": "console",
            "vltava.console.oidc.client.secret": "client-s3cret",
            "vltava.console.oidc.redirect.url": callback,
            "vltava.console.oidc.scopes": "kafka",
            "vltava.console.masking.cards.topics": "payments",
            "vltava.console.masking.cards.fields": "value.card",
            "vltava.console.masking.cards.principals": "User:support",
        })
        file = folder / "node.properties"
        file.write_text(file.read_text().replace(",CONTROLLER://", f",SASL_PLAINTEXT://{sasl},CONTROLLER://"))
        cls.enterClassContext(cls.node)
        wait_for("the console", lambda: "Stop with Ctrl-C." in cls.node.log.read_text())
        for command in (["topics", "create"], ["produce"]):
            subprocess.run([VLTAVA, *command, "payments", "-b", cls.node.address], check=True, capture_output=True,
                           input=b'{"card": "4111-1111", "total": 377.99}')
        super().setUpClass()

    def sign_on(self, user: str, replaced: str = "") -> None:
        """`replaced` names a secret in the console's cookie that gets another value while the user is away."""
        self.context.clear_cookies()
        self.page.goto(f"{self.url}/records/payments?expand=true")
        self.follow("Log in with single sign-on")
        self.fill({"user": user})
        if replaced:
            cookie = next(it for it in self.context.cookies() if it["name"].startswith("vltava-sign-on"))
            pending = json.loads(base64.urlsafe_b64decode(cookie["value"] + "==")) | {replaced: "x" * 43}
            value = base64.urlsafe_b64encode(json.dumps(pending).encode()).decode().rstrip("=")
            self.context.add_cookies([{**cookie, "value": value}])
        self.press("Sign in")

    def test_the_principal_decides_acls_and_masks_and_is_logged(self) -> None:
        self.sign_on("bob")
        self.see("The cluster's ACLs do not allow this")
        self.sign_on("support")
        self.see('"card": "[hidden]"')
        self.save("masked")
        self.sign_on("alice")
        self.see('"card": "4111-1111"')
        expect(self.page.get_by_role("link", name="staging")).to_be_visible()
        self.page.goto(f"{self.url}/clients/denials")
        self.see("User:bob")
        self.save("denials")
        self.page.goto(f"{self.url}/records/payments/produce")
        self.fill({"key": "s3cret", "value": "s3cret"})
        self.press("Produce")
        wait_for("the log line", lambda: "a change in the console" in self.node.log.read_text())
        self.assertRegex(self.node.log.read_text(), r"User:alice.*/records/payments/produce.*done")
        self.page.goto(f"{self.url}/brokers/1?q=oidc")
        self.assertNotIn("s3cret", self.node.log.read_text() + self.page.content())

    def test_the_response_to_another_sign_on_opens_no_session(self) -> None:
        for user, replaced, message in [("alice", "state", "did not start"), ("alice", "nonce", "another sign-on"),
                                        ("alice", "verifier", "invalid_grant"), ("", "", "access_denied")]:
            self.sign_on(user, replaced)
            self.see(message)
            self.assertEqual([it for it in self.context.cookies() if it["name"].startswith("vltava-session")], [])
        self.save("login")

    def test_a_session_outlives_its_first_token(self) -> None:
        self.sign_on("brief")
        wait_for("two renewals", lambda: self.provider.log.read_text().count("granted refresh_token") > 1)
        self.follow("Topics")
        expect(self.page.locator("form.account")).to_contain_text("brief")
        self.see("No topics yet")
