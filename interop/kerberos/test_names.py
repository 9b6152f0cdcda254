"""Generated principals get the same user names from a node as from Kafka's `KerberosShortNamer`."""

import random
import subprocess

from harness.environment import INTEROP, IS_LONG
from harness.java import client_java
from harness.waiting import eventually
from kerberos.client import Connection, Context, Credential, Rejected
from kerberos.nodes import KerberosNode, vltava
from kerberos.realm import HOME, PARTNER

RULES = "sasl.kerberos.principal.to.local.rules"
PRINCIPALS, RULE_SETS = (60, 60) if IS_LONG else (20, 20)
WORDS = ["a", "b", "Kafka", "svc", "app", "-", "_", ".", "7", "42", "$", "Jiří", "ß", "٣", "host", "example.com"]
FORMATS = ["$1", "$1", "$1@$0", "$1@$0", "$0-$1", "$1$2", "$2.$1@$0", "$1/$2@$0", "fixed", "$", "$01"]
FILTERS = [".*", f".*@{HOME}", r".*@PARTNER\.TEST", r"\w+", r"[\w.-]+@.*", r".*\d.*", "a.*|.*b", r"\p{Alpha}+.*",
           r"\D+", r"[^@]*[a-z]@.*", r".*\Q.\E.*"]
SEARCHES = ["@.*", "@.*", "@.*", ".*", "b*", "^.*$", r"\W", r"(\w)(\w)", r"^(.+?)[-_.@].*", r"(?i)KAFKA", "", r"(a)|b",
            r"(?<first>.)", r"\$"]
REPLACEMENTS = ["", "", "", "x", "$1", "$2$1", "$0$0", "$11", r"\$", "${first}"]


def principal(chance):
    components = ["".join(chance.choices(WORDS, k=chance.randint(1, 3))) for _ in range(chance.choice([1, 1, 2, 2, 3]))]
    # kadmin would take a leading hyphen for an option.
    return "/".join(components).lstrip("-").rjust(1, "z") + "@" + chance.choice([HOME, HOME, PARTNER])


def rule(chance):
    if chance.random() < 0.2:
        return "DEFAULT"
    text = f"RULE:[{chance.randint(1, 2)}:{chance.choice(FORMATS)}]"
    if chance.random() < 0.6:
        text += f"({chance.choice(FILTERS)})"
    if chance.random() < 0.8:
        text += f"s/{chance.choice(SEARCHES)}/{chance.choice(REPLACEMENTS)}/{chance.choice(['', 'g'])}"
    return text + chance.choice(["", "", "/L", "/U", "L", "/"])


def user_of(node, credential):
    with Connection(node.secured) as connection:
        try:
            return "User:" + connection.log_in(Context(credential)).user()
        except Rejected as rejection:
            assert RULES in str(rejection)
            return "rejected"


def test_names_equal_those_of_kafka(realm):
    chance = random.Random(1)
    principals = sorted({principal(chance) for _ in range(PRINCIPALS)})
    # The first rule of each set shows when the node has applied it.
    rule_sets = [",".join([f"RULE:[1:$1](alice)s/.+/set{number}/", *(rule(chance) for _ in range(4))])
                 for number in range(RULE_SETS)]
    java = subprocess.run([*client_java(), INTEROP / "kerberos/ShortNames.java", HOME], check=True, encoding="utf-8",
                          input="\n".join(["\t".join(principals), *rule_sets]), stdout=subprocess.PIPE)
    expected = [line.split("\t") for line in java.stdout.splitlines()]
    assert len({name for names in expected for name in names}) > PRINCIPALS
    keytab = realm.add("generated", *principals)
    credentials = [Credential(keytab, it) for it in principals]
    alice = Credential(realm.keytab("alice"), "alice")
    with KerberosNode(realm) as node:
        for number, (rules, names) in enumerate(zip(rule_sets, expected, strict=True)):
            vltava("configs", "alter", "--broker", node.id, "--set", f"{RULES}={rules}", "-b", node.address)
            eventually("the new rules", lambda: user_of(node, alice), f"User:set{number}")
            found = [user_of(node, it) for it in credentials]
            assert dict(zip(principals, found, strict=True)) == dict(zip(principals, names, strict=True)), rules
