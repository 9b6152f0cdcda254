"""Which tickets a node accepts, and what it reports about the others."""

import time

import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from harness.node import SingleNode
from harness.waiting import TIMEOUT_SECONDS, eventually
from kerberos.client import NO_SECURITY_LAYER, Connection, Context, Credential, Rejected
from kerberos.nodes import KerberosNode, vltava
from kerberos.realm import BRIEF_TICKET_SECONDS, HOME, PARTNER, SERVICE, running_realm


def rejection(node, token):
    with Connection(node.secured) as connection, pytest.raises(Rejected) as rejected:
        connection.token(token)
    return str(rejected.value)


def user(node, credential, is_mutual=False, handshake_version=1, choice=NO_SECURITY_LAYER):
    with Connection(node.secured, handshake_version) as connection:
        return connection.log_in(Context(credential, is_mutual), choice).user()


def altered(token, position):
    return token[:position] + bytes([token[position] ^ 1]) + token[position + 1:]


def alice(realm):
    return Credential(realm.keytab("alice"), "alice")


def test_the_ticket_names_the_user_in_each_form_of_the_exchange(realm):
    with KerberosNode(realm) as node:
        for is_mutual in (False, True):
            for handshake_version in (None, 0, 1):
                assert user(node, alice(realm), is_mutual, handshake_version) == "alice"
        assert user(node, alice(realm), choice=NO_SECURITY_LAYER + SERVICE.encode()) == "alice"


def test_a_ticket_alone_is_no_login(realm):
    with KerberosNode(realm) as node:
        other = Context(alice(realm)).wrap(NO_SECURITY_LAYER)
        for last in [lambda _: b"", lambda _: NO_SECURITY_LAYER, lambda _: other, lambda _: bytes(65537),
                     lambda context: context.wrap(b"\4\0\0\0"), lambda context: context.wrap(b"\1")]:
            with Connection(node.secured) as connection:
                context = Context(alice(realm))
                assert connection.offer(context) == NO_SECURITY_LAYER
                with pytest.raises(Rejected, match="Authentication failed"):
                    connection.token(last(context))
        with Connection(node.secured) as connection, pytest.raises(Rejected, match="closed"):
            connection.offer(Context(alice(realm)))
            connection.user()


def test_replayed_and_altered_tokens_are_rejected(realm):
    with KerberosNode(realm) as node:
        context = Context(alice(realm))
        with Connection(node.secured) as connection:
            connection.log_in(context)
        # As Kafka does, the node closes the connection, so that an honest client retries.
        assert rejection(node, context.first) == "closed"
        node.stop()
        node.start()
        assert rejection(node, context.first) == "closed"
        assert "replay" in node.log.read_text()
        # A change in an unprotected field is still a replay.
        for position in range(0, len(context.first), 3):
            rejection(node, altered(context.first, position))
        unused = Context(alice(realm)).first
        for position in (len(unused) // 3, len(unused) - 1):
            assert "altered" in rejection(node, altered(unused, position))
        assert user(node, alice(realm)) == "alice"


def test_foreign_tickets_are_rejected(realm, folder):
    with KerberosNode(realm) as node:
        # The broker's keytab has this key too.
        realm.add("kafka", f"HTTP/localhost@{HOME}")
        for_http = Credential(realm.keytab("alice"), "alice", f"HTTP/localhost@{HOME}")
        assert "another service principal; the principal in the listener's" in rejection(node, Context(for_http).first)
        partner = Credential(realm.add("partner", f"alice@{PARTNER}"), f"alice@{PARTNER}")
        assert "principal.to.local.rules" in rejection(node, Context(partner).first)
        with running_realm(folder, "same-names") as other:
            assert "another key" in rejection(node, Context(alice(other)).first)


def test_expiry_and_clock_skew_are_named(realm, folder, monkeypatch):
    brief = Credential(realm.add_brief(), "brief")
    expired, late = Context(brief).first, Context(alice(realm)).first
    monkeypatch.setenv("KRB5_CONFIG", str(realm.write_config(folder / "strict.conf", clock_skew_seconds=1)))
    with KerberosNode(realm) as node:
        time.sleep(BRIEF_TICKET_SECONDS + 2)
        assert "the ticket has expired" in rejection(node, expired)
        assert "clock skew" in rejection(node, late)


def test_a_new_key_version_needs_no_restart(realm):
    with KerberosNode(realm) as node:
        assert user(node, alice(realm)) == "alice"
        new_keys = realm.add("new", SERVICE)
        bob = Credential(realm.add("bob", f"bob@{HOME}"), "bob")
        assert "key version" in rejection(node, Context(bob).first)
        assert "kvno 3" in node.log.read_text()
        # A keytab is a header of two bytes and its entries.
        realm.keytab("kafka").write_bytes(realm.keytab("kafka").read_bytes() + new_keys.read_bytes()[2:])
        assert (user(node, bob), user(node, alice(realm))) == ("bob", "alice")


def test_the_keys_change_dynamically(realm):
    with KerberosNode(realm) as node:
        change = ["configs", "alter", "--broker", node.id, "-b", node.address, "--set"]
        vltava(*change, "sasl.kerberos.min.time.before.relogin=58000", "--set", "sasl.kerberos.service.name=other")
        assert "RULE:[1]" in vltava(*change, "sasl.kerberos.principal.to.local.rules=RULE:[1]", fails=True)
        vltava(*change, "listener.name.sasl_plaintext.sasl.kerberos.principal.to.local.rules=RULE:[1:$1]/U")
        eventually("the user's name", lambda: user(node, alice(realm)), "ALICE")
        node.stop()
        node.start()
        eventually("the user's name after a restart", lambda: user(node, alice(realm)), "ALICE")


def test_librdkafka_alters_a_kerberos_key_of_a_broker_without_kerberos(folder):
    key = "sasl.kerberos.min.time.before.relogin"
    with SingleNode(folder) as node:
        admin = AdminClient({"bootstrap.servers": node.address})
        broker = ConfigResource("broker", str(node.id))

        def value():
            return admin.describe_configs([broker])[broker].result(TIMEOUT_SECONDS)[key].value

        whole = ConfigResource("broker", str(node.id), set_config={key: "58000"})
        admin.alter_configs([whole])[whole].result(TIMEOUT_SECONDS)
        eventually("the value after AlterConfigs", value, "58000")
        entry = ConfigEntry(key, "57000", incremental_operation=AlterConfigOpType.SET)
        change = ConfigResource("broker", str(node.id), incremental_configs=[entry])
        admin.incremental_alter_configs([change])[change].result(TIMEOUT_SECONDS)
        eventually("the value after IncrementalAlterConfigs", value, "57000")


def test_the_start_names_what_is_missing(realm, folder):
    def problem(settings=None, **env):
        return vltava("serve", KerberosNode(realm, settings).properties, fails=True, env=env)

    (folder / "libgssapi_krb5.so.2").touch()
    assert "install libgssapi-krb5-2" in problem(LD_LIBRARY_PATH=str(folder))
    assert "default_realm = OTHER" in problem(KAFKA_OPTS="-Djava.security.krb5.realm=OTHER")
    login = "listener.name.sasl_plaintext.gssapi.sasl.jaas.config"
    assert login in problem({login: None})
    assert "absent.keytab" in problem({login: realm.login("absent", SERVICE)})
    assert "klist -k" in problem({login: realm.login("alice", SERVICE)})
    assert "RULE:[1:$1]s/(?=a)//" in problem({"sasl.kerberos.principal.to.local.rules": "RULE:[1:$1]s/(?=a)//"})


def test_the_right_key_under_another_version_works_only_for_its_own_service(realm):
    other = f"HTTP/localhost@{HOME}"
    realm.admin(f"cpw -pw secret {SERVICE}", f"addprinc -pw first {other}", f"cpw -pw secret {other}")
    realm.keytab("kafka").unlink()
    entries = "".join(f"addent -password -p {it} -k 1 -e aes256-sha2\nsecret\n" for it in (SERVICE, other))
    realm.run("ktutil", stdin=f"{entries}wkt kafka.keytab\n")
    node = KerberosNode(realm)
    assert "Kerberos ticket for SASL_PLAINTEXT: ok" in vltava("serve", node.properties, "--check")
    with node:
        assert user(node, alice(realm)) == "alice"
        assert rejection(node, Context(Credential(realm.keytab("alice"), "alice", other)).first)


def test_the_check_tells_a_wrong_key_from_a_kdc_that_is_down(realm):
    check = ["serve", KerberosNode(realm).properties, "--check"]
    realm.add("newer", SERVICE)
    assert "Kerberos ticket for SASL_PLAINTEXT: rejected" in vltava(*check, fails=True)
    realm.kill()
    assert "Kerberos ticket for SASL_PLAINTEXT: unreachable" in vltava(*check)
