"""Follows the manual from empty hosts to a secured platform, and through later changes while clients write and read."""

import json

from connect.lake import SECRET_KEY
from harness.pages import steps
from harness.waiting import wait_for
from setup.clients import Clients

PAGE = "how-to/secure-platform.md"
HEALTHY = "the cluster is healthy"


def presented_serial(machines, address):
    connect = f"openssl s_client -connect {address} -cert prod/private/admin.pem -CAfile prod/private/trust.pem"
    return machines.run(f"{connect} 2>/dev/null | openssl x509 -noout -serial")


def test_secure_platform(machines, checks):
    machines.start_minio()
    for section in ("start-the-cluster", "add-an-application", "add-a-connector"):
        with checks.step(section):
            machines.follow(*steps(f"{PAGE}#{section}"))
    add_broker, rotate_password, renew_certificates = steps(f"{PAGE}#later-changes")
    clients = Clients(machines, "first")
    with checks.step("the generated files work"):
        clients.await_progress()
    with checks.step("the profile serves the registry and the tables"):
        machines.run("vltava schemas list && vltava tables list")
    with checks.step("the worker cannot read the node's key"):
        machines.fail("ssh root@node-1.example runuser -u vltava-connect -- cat /etc/vltava/node.pem",
                      "…Permission denied")
    processes = machines.process_ids(1, 2, 3)

    with checks.step("an added node serves"):
        machines.follow(add_broker)
        machines.run("vltava partitions reassign orders:0=4,1,2 --wait")
        machines.run("until vltava topics describe orders | grep -E '^ *0 +4 '; do\n"
                     "  vltava partitions elect --all || sleep 1\ndone")
        clients.await_progress()
    with checks.step("a password rotates"):
        machines.follow(rotate_password)
        clients.await_progress()
    with checks.step("certificates are renewed and revoked without a restart"):
        machines.run("cp prod/node-1.example/node/node.pem old.pem")
        machines.follow(renew_certificates)
        machines.run("vltava certs renew prod --deploy --revoke-old",
                     f"revoked 58 earlier certificates\nupdated the files of 4 hosts; {HEALTHY}")
        for port, file in [(9092, "node/node"), (8081, "node/registry"), (8083, "connect/connect")]:
            wanted = machines.run(f"openssl x509 -in prod/node-2.example/{file}.pem -noout -serial")
            assert presented_serial(machines, f"node-2.example:{port}") == wanted
        verify = "openssl verify -crl_check -CAfile prod/private/ca.pem -CRLfile prod/node-1.example/node/crl.pem"
        machines.run(f"{verify} prod/node-1.example/node/node.pem")
        machines.fail(f"{verify} old.pem", "…certificate revoked")
        assert machines.process_ids(1, 2, 3) == processes
        clients.await_progress()

    with checks.step("a file that was edited on one host stops all changes"):
        machines.run("echo num.partitions=2 | tee -a prod/*/node/server.properties")
        machines.run("ssh root@node-3.example 'echo log.retention.hours=1 >> /etc/vltava/server.properties'")
        machines.fail("vltava setup deploy prod", "error: node-3.example: edited on the host: /etc/vltava/server.prop…")
        machines.fail("ssh root@node-1.example grep num.partitions /etc/vltava/server.properties", "")
        machines.run("ssh root@node-3.example rm /etc/vltava/server.properties")
    with checks.step("a rolling restart passes a failed connector, and the old password still works"):
        denied = json.dumps({"name": "denied", "connector.class": "file-sink", "topics": "payments", "file": "out"})
        machines.run(f"vltava topics create payments && echo '{denied}' | vltava connect create -")
        machines.run("while vltava cluster health >/dev/null; do sleep 0.5; done")
        machines.run("vltava cluster health --wait 100 --ignore-services")
        machines.run("vltava setup deploy prod", "restarted 4 nodes; the cluster is not healthy: …")
        machines.run("vltava connect delete denied")
        acknowledged = clients.stop()

    with checks.step("the rewritten files work, and every record has reached the sink"):
        acknowledged += Clients(machines, "second").stop()
        read_sinks = "for h in node-{1,2,3,4}; do ssh root@$h.example 'cat /var/lib/vltava-connect/*.txt || true'; done"
        machines.run(f"sinks() {{ {read_sinks}; }}")

        def missing():
            machines.run("sinks >sinks.txt 2>/dev/null")
            return set(acknowledged) - set((machines.home / "sinks.txt").read_text().split())

        wait_for("the sink", missing, until=lambda values: not values)

    with checks.step("an unmounted disk is formatted only with --replace"):
        machines.run("ssh root@node-2.example 'systemctl stop vltava && mount -t tmpfs empty /var/lib/vltava'")
        machines.fail("vltava setup deploy prod", "error: node-2.example: /var/lib/vltava is empty, but the cluster …")
        machines.run("vltava setup deploy prod --replace node-2.example", f"started 1 node; {HEALTHY}")
    with checks.step("admin.pem replaces a lost password"):
        machines.run("echo a-new-password > prod/private/admin.password")
        machines.follow(*steps(f"{PAGE}#keep-the-directory"))
        machines.run("vltava topics list && grep -q a-new-password .config/vltava/profiles/prod.properties")
    with checks.step("no command has printed a secret"):
        for file in ("private/admin.password", "node-1.example/node/proxy.secret"):
            assert (machines.home / "prod" / file).read_text().strip() not in machines.printed
        assert "PRIVATE KEY" not in machines.printed
        assert SECRET_KEY not in machines.printed
