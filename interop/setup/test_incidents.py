"""With --long: killed commands, lost hosts and disks, a new CA, a company's CA, and configuration management."""

import json
import random

from harness.pages import steps
from setup.clients import Clients

HEALTHY = "the cluster is healthy"
RUNBOOK = "how-to/rotate-certificates.md"
HOSTS = "node-{1,2,3}.example"
INIT = f"vltava setup init prod {HOSTS} --store file:///var/lake"
FIRST_RECORD = "vltava topics create orders && echo hello | vltava produce orders"
WITH_CERTIFICATE = ("vltava topics list -b node-1.example:9095 -X security.protocol=SSL "
                    "-X ssl.ca.location=prod/private/trust.pem -X ssl.keystore.type=PEM -X ssl.keystore.location=")
STOP_ALL = f"for h in {HOSTS}; do ssh root@$h 'systemctl stop vltava-connect; systemctl stop vltava' & done; wait"


def killed_and_repeated(machines, generator, command, first_seconds):
    """Kills a command later and later, until it ends by itself. It must never fail."""
    seconds = first_seconds
    while "killed" in machines.run(f"timeout -s KILL {seconds:.3f} {command} || {{ test $? = 137 && echo killed; }}"):
        seconds *= generator.uniform(1.2, 1.8)


def test_each_command_can_be_killed_and_repeated(machines):
    generator = random.Random(1)
    machines.install(1, 2, 3, 4)
    killed_and_repeated(machines, generator, INIT, 0.01)
    killed_and_repeated(machines, generator, "vltava setup deploy prod", 0.3)
    machines.run(FIRST_RECORD)
    killed_and_repeated(machines, generator, "vltava setup add prod node-4.example --deploy", 0.02)
    killed_and_repeated(machines, generator, "vltava certs renew prod --deploy --revoke-old", 0.05)

    before = machines.process_ids(1, 2, 3, 4)
    machines.run("echo num.partitions=2 | tee -a prod/*/node/server.properties")
    machines.run("echo offset.flush.interval.ms=5000 | tee -a prod/*/connect/worker.properties")
    killed_and_repeated(machines, generator, "vltava setup deploy prod", 0.5)
    after = machines.process_ids(1, 2, 3, 4)
    assert all(old != new for old, new in zip(before, after, strict=True))
    machines.run("vltava cluster health --wait 100 --expect-brokers 4 && vltava consume orders", "hello")
    machines.run("vltava setup deploy prod", f"no host has changed; {HEALTHY}")


def test_lost_host_lost_disks_and_a_restore(machines, checks):
    machines.install(1, 2, 3)
    machines.run(f"{INIT} && cp -a prod backup && vltava setup deploy prod")
    machines.run(FIRST_RECORD)

    with checks.step("wrong properties replace none"):
        machines.run("cp -a prod colleague")
        machines.run("echo num.partitions=many >> prod/node-1.example/node/server.properties")
        machines.fail("vltava setup deploy prod", "…the node would not start with the new server.properties…")
        machines.fail("ssh root@node-1.example grep many /etc/vltava/server.properties", "")
        machines.run("sed -i '$d' prod/node-1.example/node/server.properties")
        machines.run("vltava setup deploy prod", f"no host has changed; {HEALTHY}")
        machines.run("vltava setup deploy colleague --no-start", "no host has changed; nothing was started")

    with checks.step("a revoked host is cut off and skipped"):
        machines.follow(*steps(f"{RUNBOOK}#revoke-a-lost-host"))
        machines.run("while vltava cluster describe | grep 'node-3.*alive'; do sleep 1; done")
        machines.fail("vltava profile show prod | grep node-3", "")
    with checks.step("an old copy of the directory undoes no revocation"):
        machines.fail("vltava setup deploy backup", "error: backup is not the newest copy…")
        machines.fail("vltava setup deploy backup --overwrite-newer", "error: another copy has revoked node-3.example…")
        machines.run("rm -r backup/node-3.example")
        machines.fail("vltava setup deploy backup --overwrite-newer", "…revokes certificates that the new list lacks…")
    with checks.step("another cluster's directory does not take the hosts"):
        machines.run("vltava setup init other node-1.example")
        machines.fail("vltava setup deploy other --no-start", "…has the files of a cluster with another CA…")
    with checks.step("a new machine replaces it"):
        machines.lose("node-3.example")
        machines.add_host("node-3.example")
        machines.install(3)
        machines.run("vltava setup deploy prod --replace node-3.example", f"started 1 node and 1 worker; {HEALTHY}")

    machines.run("until ssh root@node-1.example runuser -u vltava -- vltava restore file:///var/lake --dry-run \\\n"
                 "  -c /etc/vltava/server.properties | grep -E '^orders .*diskless +0 +1'; do sleep 2; done")
    machines.run(STOP_ALL)
    with checks.step("no disk is formatted without a quorum"):
        machines.run("for h in node-{2,3}.example; do ssh root@$h mount -t tmpfs empty /var/lib/vltava; done")
        machines.fail("vltava setup deploy prod --replace node-2.example --replace node-3.example --wait 5",
                      "…the quorum, without which no disk is formatted…")
        machines.run("test -z \"$(ssh root@node-2.example ls /var/lib/vltava)\"")
    with checks.step("a restore"):
        machines.run(f"{STOP_ALL}\nssh root@node-1.example mount -t tmpfs empty /var/lib/vltava")
        machines.run("vltava kafka-storage random-uuid > prod/private/cluster-id")
        machines.run("vltava setup deploy prod --no-start", "updated the files of 3 hosts; nothing was started")
        machines.run(f"for h in {HOSTS}; do ssh root@$h 'runuser -u vltava -- vltava restore file:///var/lake "
                     "-c /etc/vltava/server.properties --cluster-id=\"$(cat /etc/vltava/cluster-id)\"'; done")
        machines.run("vltava setup deploy prod && vltava consume orders", "started 3 nodes and 3 workers; …\nhello")


def test_certificates_and_the_ca_change_while_clients_run(machines, checks):
    machines.install(1, 2, 3)
    machines.run(f"{INIT} && vltava setup deploy prod && {FIRST_RECORD}")
    machines.run("vltava users add shop --role producer,consumer --topic orders --group shop")
    clients = Clients(machines, "first")
    for section in ("steps", "check-the-result", "revoke-the-earlier-keys"):
        with checks.step(section):
            clients.await_progress()
            machines.follow(*steps(f"{RUNBOOK}#{section}"))

    with checks.step("a converter that the registry denies prints its grant"):
        source = json.dumps({"name": "lines", "connector.class": "file-source", "file": "in.txt", "topic": "lines",
                             "value.converter": "io.confluent.connect.avro.AvroConverter"})
        machines.run(f"for h in {HOSTS}; do ssh root@$h 'echo line > /var/lib/vltava-connect/in.txt'; done")
        machines.run(f"vltava topics create lines && echo '{source}' | vltava connect create -")
        machines.run("until vltava connect status lines --json | grep -o 'vltava acls add [^`]*' > grant; do\n"
                     "  sleep 1\ndone")
        machines.run("sh grant && until vltava consume lines --json | grep line; do sleep 1; done")
        machines.run("vltava connect delete lines")

    with checks.step("a renewal goes on without a machine that does not respond"):
        machines.run("ssh root@node-3.example 'mount --bind /bin/false /usr/bin/vltava'")
        machines.fail("vltava certs renew prod --deploy", "error: to go on without node-3.example, move …")
        machines.run("mv prod/node-3.example . && vltava certs renew prod --deploy", "updated the files of 2 hosts; …")
        machines.run("ssh root@node-3.example umount -l /usr/bin/vltava && mv node-3.example prod")
        machines.run("vltava setup deploy prod", f"…{HEALTHY}")

    with checks.step("replace-the-ca"):
        machines.run("cp prod/private/admin.pem old-admin.pem && rm prod/private/ca.key")
        trust_both, update_applications, *remaining = steps(f"{RUNBOOK}#replace-the-ca")
        machines.follow(trust_both, update_applications)
        clients.stop()
        clients = Clients(machines, "second")
        for step in remaining:
            clients.await_progress()
            machines.follow(step)
        clients.stop()
        machines.run("vltava connect list && vltava schemas list && vltava cluster health --wait 100")
        machines.fail(f"{WITH_CERTIFICATE}old-admin.pem", "…UnknownCA")


def test_company_ca_with_configuration_management(machines, checks):
    new = "openssl req -x509 -newkey rsa:2048 -noenc -days 30"
    machines.install(1, 2, 3, 4)
    machines.run(f"""
        {new} -subj /CN=root -keyout root.key -out root.pem 2>/dev/null
        {new} -subj /O=Company/CN=kafka -CA root.pem -CAkey root.key -keyout kafka.key -out chain.pem 2>/dev/null
        {new} -subj /O=vltava-system/CN=admin -CA root.pem -CAkey root.key -addext basicConstraints=CA:FALSE \\
          -keyout other.pem -out other.crt 2>/dev/null
        cat other.crt >> other.pem""")
    # The directory's path has characters that a shell or a unit file would interpret.
    init = (f"vltava setup init prod {HOSTS} --connect node-4.example --ca chain.pem --ca-key kafka.key "
            "--set 'log.dirs=/var/my $(data)' --set delegation.token.secret.key=hunter2")
    machines.fail(init, "…has no root certificate…")
    machines.run(f"cat root.pem >> chain.pem && {init}", "warning: the CA expires on …")
    with checks.step("a CA issues nothing outside its name constraints"):
        machines.run(f"{new} -subj /CN=narrow -addext 'nameConstraints=critical,permitted;DNS:corp.example' "
                     "-keyout narrow.key -out narrow.pem 2>/dev/null")
        machines.fail("vltava setup init narrow node-1.example --ca narrow.pem --ca-key narrow.key",
                      "error: the CA cannot issue a valid certificate for node-1.example: …")

    with checks.step("install and deploy --no-ssh"):
        machines.run("for h in node-{1,2,3,4}.example; do\n"
                     "  scp -r prod/$h root@$h:files && ssh root@$h vltava setup install files --format\ndone")
        machines.run("vltava setup deploy prod --no-ssh", f"no host has changed; {HEALTHY}")
        machines.run(f"{FIRST_RECORD} && vltava connect list && vltava schemas list")
        machines.run("vltava setup deploy prod", f"no host has changed; {HEALTHY}")
    with checks.step("install needs consent for a lower retention"):
        lower = "cp -r files lower && echo log.retention.hours=1 >> lower/node/server.properties"
        machines.fail(f"ssh root@node-2.example '{lower} && vltava setup install lower'",
                      "error: the new properties lower log.retention.ms …--accept-lower-retention")
        machines.fail("ssh root@node-2.example grep retention /etc/vltava/server.properties", "")
        machines.run("ssh root@node-2.example vltava setup install lower --accept-lower-retention",
                     "…the new files of the node change log.retention.hours")
        machines.run("ssh root@node-2.example vltava setup install files")
    with checks.step("a secret of --set arrives, and is in no properties file"):
        machines.run("vltava tokens create >/dev/null")
        machines.fail("grep hunter2 prod/*/*/*.properties", "")
    with checks.step("the company's other certificates are no clients"):
        machines.run(f"{WITH_CERTIFICATE}prod/private/admin.pem", "orders…")
        machines.fail(f"{WITH_CERTIFICATE}other.pem", "…UnknownCA")
    with checks.step("--format leaves an unmounted disk alone"):
        machines.run("ssh root@node-1.example 'systemctl stop vltava && mount -t tmpfs empty /var/my*'")
        machines.fail("ssh root@node-1.example vltava setup install files --format", "…a node has run on this host…")


def test_data_secrets_and_revocations_survive_mistakes(machines, checks):
    machines.install(1, 2, 3)
    init = f"{INIT} --set log.dirs=/var/data"
    machines.run(f"{init} --set delegation.token.secret.key=hunter2")

    with checks.step("--format leaves the unmounted disk of a node alone that systemd has started"):
        machines.run(f"for h in {HOSTS}; do\n  scp -r prod/$h root@$h:files\n"
                     "  ssh root@$h 'vltava setup install files --format --no-start && systemctl start vltava'\ndone")
        machines.run("ssh root@node-1.example 'systemctl stop vltava && mount -t tmpfs empty /var/data'")
        machines.fail("ssh root@node-1.example vltava setup install files --format", "…a node has run on this host…")
        machines.run("ssh root@node-1.example umount /var/data")
    assert "created the missing user" not in machines.run(f"vltava setup deploy prod 2>&1 && {FIRST_RECORD}")

    with checks.step("the worker's user can read neither the logs nor the backup"):
        machines.run('until [ "$(find /var/lake -type f)" ]; do sleep 1; done')
        for path in ("/var/data", "/var/lib/vltava", "/var/lake/*/"):
            machines.fail(f"ssh root@node-1.example runuser -u vltava-connect -- ls '{path}'", "…Permission denied")
    with checks.step("deploy reports that it has created a deleted admin again"):
        machines.run(f"{WITH_CERTIFICATE.replace('topics list', 'users delete admin')}prod/private/admin.pem")
        machines.run(f"while {WITH_CERTIFICATE.replace('topics', 'users')}prod/private/admin.pem | grep SCRAM; do\n"
                     "  sleep 0.2\ndone")
        machines.run("vltava setup deploy prod", "warning: created the missing user admin …")

    with checks.step("a host with an edited file keeps a revocation from no other, nor from the profile"):
        machines.run("ssh root@node-1.example 'echo \\# edited >> /etc/vltava/server.properties'")
        machines.run("rm -r prod/node-3.example")
        machines.fail("vltava certs revoke prod node-3.example --deploy",
                      "…the revocation list is on 1 host, but node-1.example may still accept the revoked keys…")
        for directory in ("vltava", "vltava-connect"):
            machines.run(f"ssh root@node-2.example cat /etc/{directory}/crl.pem | cmp - prod/private/crl.pem")
        assert "node-3" not in machines.run("vltava profile show prod")
        machines.run("ssh root@node-1.example rm /etc/vltava/server.properties")

    with checks.step("directories that are written again cost no secret"):
        machines.run("rm -r prod/node-*")
        machines.run(init, "warning: prod/node-1.example is written again, without later edits…")
        machines.run("vltava setup deploy prod --no-start", "skipped node-3.example, whose certificates are revoked; …")
        machines.run("ssh root@node-2.example grep -h . /etc/vltava/.previous/delegation.token.secret.key.secret",
                     "hunter2")


def test_older_copies_and_wrong_settings(machines, checks):
    machines.install(1, 2, 3)
    machines.run(f"{INIT} && echo log.retention.huors=1 >> prod/node-1.example/node/server.properties")
    machines.run("vltava setup deploy prod", "warning: node-1.example: node: …log.retention.huors…")
    machines.run(f"{FIRST_RECORD} && cp -a prod old")
    installed = "ssh root@node-1.example cat /etc/vltava/server.properties"
    logs = [machines.folder / f"node-{number}.example/vltava.log" for number in (1, 2, 3)]

    with checks.step("the warnings about a running node's new file are printed"):
        machines.run("echo num.partitons=2 >> prod/node-1.example/node/server.properties")
        machines.run("vltava setup deploy prod", "only this copy of prod can deploy from now on; …\n"
                     "changing num.partitons for the node on node-1.example\n"
                     "warning: node-1.example: node: …num.partitons…")
    with checks.step("an older copy changes nothing"):
        machines.fail("vltava setup deploy old", "error: old is not the newest copy…")
        machines.run(f"{installed} | grep num.partitons")
        machines.fail("vltava certs renew old --deploy", "error: old is not the newest copy: … UTC by …")
        machines.run("cmp old/private/admin.pem prod/private/admin.pem")
    with checks.step("a host without the package is not added"):
        machines.fail("vltava setup add prod node-4.example --deploy", "error: nothing was written, …")
        machines.run("test ! -e prod/node-4.example && test ! -e prod/private/issued/node-4.example")
    with checks.step("a lower retention needs consent"):
        machines.run("echo log.retention.hours=1 >> prod/node-2.example/node/server.properties")
        machines.fail("vltava setup deploy prod", "error: node-2.example: …--accept-lower-retention")
        machines.run("sed -i '$d' prod/node-2.example/node/server.properties")
    with checks.step("a file without an authorizer or a super user is rejected"):
        file = "prod/node-2.example/node/server.properties"
        for key, error in [("authorizer", "has no authorizer"), ("super.users", "lacks User:CN=admin")]:
            machines.run(f"sed -i~ /^{key}/d {file}")
            machines.fail("vltava setup deploy prod", f"error: node-2.example: …{error}…")
            machines.run(f"mv {file}~ {file}")

    with checks.step("--revoke-old fences no broker"):
        earlier = {log: len(log.read_text()) for log in logs}
        machines.run("vltava certs renew prod --deploy --revoke-old", f"…; {HEALTHY}")
        for log, length in earlier.items():
            assert "closed the connections of a revoked certificate" in log.read_text()[length:]
            assert "closed its connections" not in log.read_text()[length:]
    with checks.step("a copy whose admin.pem is revoked learns that it is an older one"):
        machines.fail("vltava certs revoke old node-3.example --deploy", "error: old is not the newest copy…")

    with checks.step("--restart-now undoes super users that lock deploy out"):
        machines.run(f"for h in {HOSTS}; do ssh root@$h 'cd /etc/vltava\n"
                     "  sed -i \"s/;User:CN=admin[^;]*//\" server.properties\n"
                     "  systemctl restart vltava' & done; wait")
        machines.run("until vltava cluster health --wait 100 --expect-brokers 3; do sleep 1; done")
        machines.run(f"for h in {HOSTS}; do ssh root@$h rm /etc/vltava/server.properties; done")
        flags = " ".join(f"--restart-now node-{number}.example" for number in (1, 2, 3))
        machines.fail("vltava setup deploy prod --wait 1", f"…`vltava setup deploy prod {flags}`…")
        machines.run(f"vltava setup deploy prod {flags}", "restarted 3 nodes; …")
        machines.run("vltava cluster health --wait 100")

    with checks.step("an older copy revokes a later certificate"):
        machines.run("rm -r old && cp -a prod old && vltava certs renew prod --deploy")
        machines.fail("vltava certs revoke old node-3.example", "error: the cluster still accepts node-3.example")
        machines.run("vltava setup deploy old --overwrite-newer", "skipped node-3.example, …")
        machines.run("ssh root@node-1.example cat /etc/vltava/crl.pem > installed.pem")
        machines.fail("openssl verify -crl_check -CAfile prod/private/ca.pem -CRLfile installed.pem "
                      "prod/node-3.example/node/node.pem", "…certificate revoked")
        machines.fail("vltava setup deploy prod", "error: prod is not the newest copy…")
    with checks.step("a node does not start without its revocation list"):
        machines.fail("ssh root@node-3.example 'rm /etc/vltava/crl.pem && systemctl restart vltava'", "Job for …")
        assert "vltava.ssl.crl.location: /etc/vltava/crl.pem" in logs[2].read_text()


def test_two_nodes_with_a_public_certificate(machines, checks):
    machines.install(1, 2)
    machines.run("vltava setup init prod node-{1,2}.example")
    machines.run("echo vltava.ssl.crl.location= >> prod/node-1.example/node/server.properties")
    machines.run(f"vltava setup deploy prod && {FIRST_RECORD}", f"started 2 nodes and 2 workers; {HEALTHY}")

    with checks.step("nothing is revoked while a node would ignore it"):
        machines.run("cp prod/private/crl.pem before.pem")
        machines.fail("vltava certs revoke prod node-2.example", "error: nothing was revoked: …")
        machines.run("cmp prod/private/crl.pem before.pem")

    machines.run("""vltava certs dev --host node-1.example >/dev/null
        for part in node connect; do cp certs/server.pem prod/node-1.example/$part/public.pem; done
        tee -a prod/private/trust.pem prod/*/*/trust.pem < certs/ca.pem >/dev/null""")
    with checks.step("the only voter restarts only with consent"):
        machines.fail("vltava setup deploy prod", "error: node 1 was not restarted: …--accept-unavoidable")
        machines.run("vltava setup deploy prod --accept-unavoidable", "restarted 1 node and 1 worker; …")
    with checks.step("clients and HTTPS get the public certificate"):
        for port in (9092, 8081, 8083):
            machines.run(f"openssl s_client -connect node-1.example:{port} -CAfile certs/ca.pem -verify_return_error "
                         ">/dev/null 2>&1")
        machines.run("vltava consume orders && vltava connect list && vltava schemas list", "hello")
    with checks.step("another host's certificate is not installed"):
        machines.run("cp certs/server.pem prod/node-2.example/node/public.pem")
        machines.fail("vltava setup deploy prod", "error: node-2.example: node/public.pem was not installed: …")
        machines.fail("ssh root@node-2.example test -e /etc/vltava/public.pem", "")
    with checks.step("a revocation retires the public certificate, and names what still leads to the host"):
        machines.run("sed -i /crl.location/d prod/node-1.example/node/server.properties")
        machines.run("mv prod/node-2.example/node/public.pem . && vltava setup deploy prod --accept-unavoidable")
        machines.run("mv public.pem prod/node-2.example/node")
        machines.run("vltava certs revoke prod node-2.example",
                     "warning: the other hosts' services trust …http.authentication.bootstrap.servers…")
        machines.run("test ! -e prod/node-2.example/node/public.pem")
