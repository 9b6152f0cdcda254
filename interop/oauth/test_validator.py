"""Vltava accepts the tokens that Strimzi's validator accepts, as the same users, or does not start."""

import time

from harness.node import Node, combined_settings
from oauth.nodes import listeners, user_of, validator_jaas, vltava
from oauth.originals import run_java

OPTIONS = {
    "DEFAULT": {},
    "LAX": {"valid.issuer.uri": None, "check.issuer": "no", "check.access.token.type": "false"},
    "AUDIENCE": {"check.audience": "true", "client.id": "kafka", "client.secret": "s"},
    "NAMES": {"username.claim": "user.name", "username.prefix": "u-", "fallback.username.claim": "['client'].id",
              "fallback.username.prefix": "c-"},
    "PATH": {"username.claim": "client.id", "force.jsonpath.username.extraction": "true"},
    "MEMBER": {"custom.claim.check": "'kafka' in @.aud || @.client.id in ['x', 'app'] && @.verified == true"},
    "EQUAL": {"custom.claim.check": "@.client && (@.['client'].id == 7 || @.sub == 'alice')"},
    "ORDER": {"custom.claim.check": "@.level > 8 || @.level == '7' || @.level <= 2.5"},
    "PATTERN": {"custom.claim.check": "@.sub =~ /A.*E/i && !(@.verified == true) && !@.level"},
    "SETS": {"custom.claim.check": "@.sub != 'bob' && @.level nin [7, 9] && @.client != null || @.aud size 2"},
}


def tokens(provider):
    def token(**changes):
        return provider.access_token("alice", **changes)

    header, _, signature = token().split(".")
    return {
        "valid": token(),
        "elliptic": token(key="ec"),
        "expired": token(exp=int(time.time()) - 5),
        "without expiry": token(exp=None),
        "without iat": token(iat=None),
        "foreign key": token(key="stranger"),
        "foreign issuer": token(iss="https://other.test"),
        "without issuer": token(iss=None),
        "altered": ".".join([header, token(sub="admin").split(".")[1], signature]),
        "unsigned": provider.unsigned("alice"),
        "public key as secret": provider.confused("alice"),
        "id token": token(typ="ID"),
        "without type": token(typ=None),
        "token_type": token(typ=None, token_type="Bearer"),
        "without subject": token(sub=None),
        "foreign audience": token(aud="other"),
        "without audience": token(aud=None),
        "audience array": token(aud=["other", "kafka"]),
        "audiences with spaces": token(aud="other kafka"),
        "name with a dot": token(**{"user.name": "bob"}, client={"id": "app"}),
        "empty name": token(**{"user.name": ""}, client={"id": "app"}, verified=True),
        "numeric name": token(sub="bob", client={"id": 7}, verified=True),
        "verified": token(aud=["other"], client={"id": "app"}, verified=True),
        "unverified": token(sub="bob", client={"id": "app"}, verified=False),
        **{f"level {it!r}": token(level=it) for it in (7, 7.0, "7", 9, 9.0, "9", 2, 8, True)},
    }


def test_same_tokens_give_the_same_users(folder, provider, checks):
    modules = {name: validator_jaas(provider, options | {"config.id": name}) for name, options in OPTIONS.items()}
    node = Node("validator", folder)
    settings, addresses = listeners(node, modules)
    node.configure(combined_settings([node]), settings, {"connection.failed.authentication.delay.ms": 0})
    node.format()
    named = tokens(provider)
    results = iter(run_java([("validate", module, token) for module in modules.values() for token in named.values()]))
    with node:
        for listener, address in addresses.items():
            users = {name: (next(results), user_of(address, token)) for name, token in named.items()}
            different = {name: pair for name, pair in users.items() if pair[0] != pair[1]}
            checks.verify(listener, not different, f"Strimzi and Vltava differ: {different}")
            assert {users[name][1] for name in ("expired", "foreign key", "altered", "unsigned")} == {"rejected"}
            assert any(user != "rejected" for _, user in users.values())


def test_unsupported_restrictions_stop_the_start(folder, provider):
    node = Node("unsupported", folder)
    for options, environment, named in [
        ({"custom.claim.check": "@.a[0] == 'b'"}, {}, "oauth.custom.claim.check"),
        ({}, {"OAUTH_CUSTOM_CLAIM_CHECK": "!@.a == 1"}, "oauth.custom.claim.check"),
        ({}, {"KAFKA_OPTS": "-Doauth.newer.check=true"}, "oauth.newer.check"),
        ({"introspection.endpoint.uri": provider.url}, {}, "oauth.introspection.endpoint.uri"),
        ({"valid.issuer.uri": None}, {}, "oauth.valid.issuer.uri"),
        ({"check.audience": "true"}, {}, "oauth.client.id"),
        ({"check.audience": "maybe"}, {}, "oauth.check.audience"),
        ({"username.claim": "['a'][0]"}, {}, "oauth.username.claim"),
    ]:
        node.configure(combined_settings([node]), listeners(node, {"CLIENT": validator_jaas(provider, options)})[0])
        if not node.data.exists():
            node.format()
        done = vltava("serve", node.properties, environment=environment)
        assert done.returncode != 0
        assert named in done.stdout
