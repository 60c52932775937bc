"""One member's proxy refuses it, and it may not run programs. The others do its work until it is repaired."""

import json
import os
import pwd
import re
import socketserver
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import wait_for
from tests.support.cluster.pull_jobs import Jobs, digests
from tests.support.partners.mounts import marked
from tests.support.partners.proxies import PASSWORD, Tinyproxy
from tests.support.partners.temporary_keys import KeyProgram, assume_role
from tests.support.repository.servers import private_file
from tests.support.rules.action_world import CA, server_tls

pytestmark = pytest.mark.timings(
    {
        "node.runtime.failover.FIRST_PAUSE_S": 0.5,
        "node.runtime.failover.MAX_PAUSE_S": 2.0,
        "node.runtime.backoff.FIRST_DELAY_MS": 500,
        "features.rules.delivery.LOOK_EVERY_S": 0.2,
        "features.audit.syslog.ROUND_S": 0.5,
    }
)


@pytest.fixture
def receiver():
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            server.names.append(self.path[1:])
            self.rfile.read(int(self.headers["content-length"]))
            self.send_response_only(204)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.names = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_other_members_take_over_the_work_of_a_misconfigured_member_until_it_is_fixed(
    cluster, sftp_partner, ftps_partner, s3_partner, receiver, tmp_path
):
    def shown(*words):
        return json.loads(cluster.run(*words, "-o", "json").stdout)

    def failures():
        listed = shown("member", "failures", "list")["failures"]
        return {(one["member"], one["service"]): one["error"] for one in listed}

    def restart(*names):
        cluster.kill(*names)
        cluster.restart(*names)
        cluster.wait_ready(*names)
        cluster.settle()

    bad = min(shown("member", "list"), key=lambda one: one["id"])["name"]  # it is the first choice for jobs
    jobs = Jobs(cluster)
    keys = KeyProgram(tmp_path)
    keys.prints(assume_role(s3_partner.minio))
    (scanner := tmp_path / "scan").write_text("#!/bin/sh\n! grep virus\n")
    scanner.chmod(0o755)
    programs = {"commands": [*keys.settings["commands"], str(scanner)], "command_user": pwd.getpwuid(os.getuid())[0]}
    (share := (nas := marked(tmp_path / "nas")) / "share").mkdir()
    hook = f"http://127.0.0.1:{receiver.server_port}"
    names = [f"{number}.csv" for number in range(3)]
    with Tinyproxy(tmp_path / "proxy") as proxy:
        proxy.password_file.write_text("stale")
        for name in cluster.names:
            add_settings(
                cluster,
                name,
                **(proxy.settings if name == bad else programs),
                directories=[str(share if name == bad else nas)],
            )
            if name != bad:  # so that no session is relayed to it
                cluster.run("member", "set-mode", name, "standby")
        restart(*cluster.names)
        cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
        cluster.run("connection", "add", "bank", *ftps_partner.arguments)
        cluster.run("connection", "add", "nas", str(share))
        cluster.run("rule", "add", "scan", "--on", "inspect", "--do", f"command run={scanner}")
        for name, action in {
            "hook": f"webhook url={hook}/{{{{name}}}}",
            "program": f"command run={scanner}",
            "bank": "push connection=bank",
            "nas": "push connection=nas",
        }.items():
            jobs.call(
                "POST", "rules", {"name": name, "on": ["upload"], "names": "*.csv", "attempts": 1, "actions": [action]}
            )
        (file := tmp_path / "data").write_bytes(b"content")
        cluster.sftp(bad, "".join(f"put {file} {name}\n" for name in names))
        wait_for("the events", lambda: [one["state"] != "waiting" for one in shown("event", "list")] == [True] * 12)
        assert not shown("event", "list", "--failed")
        assert receiver.names == ftps_partner.names() == sorted(os.listdir(share)) == names
        file.write_bytes(b"virus")
        assert cluster.sftp(bad, f"put {file} bad\n", check=False).returncode

        sftp_partner.put("fetched", b"x")
        cluster.run("connection", "add", "shop", *sftp_partner.arguments)
        jobs.call(
            "POST", "jobs", {"name": "shop", "connection": "shop", "user": "demo", "to": "/shop", "stable_for_s": 0}
        )
        jobs.start("shop")
        assert not jobs.finish("shop")["error"] and jobs.published("shop") == digests({"fetched": b"x"})
        cluster.run(
            "backup",
            "target",
            "add",
            "cloud",
            s3_partner.minio.target().location.url,
            "--s3-credential-process",
            keys.command,
            "--passphrase-file",
            str(private_file(tmp_path / "pass", "correct horse battery staple\n")),
            node=min(set(cluster.names) - {bad}),
        )
        cluster.run("backup", "run", "cloud")

        causes = {
            f"webhook {hook}": "proxy",
            f"program {scanner}": "does not allow",
            "connection bank": "proxy",
            "connection nas": "no marker",
            "connection shop": "proxy",
            "scanner of rule scan": "does not allow",
            "backup target cloud": "credential process",
        }
        wait_for("the checks", lambda: set(failures()) == {(bad, service) for service in causes})
        assert all(causes[service] in error for (_, service), error in failures().items())
        (entry,) = [one for one in shown("status")["attention"] if one["kind"] == "local-failures"]
        assert (entry["name"], entry["count"]) == (bad, len(causes))
        assert f"{bad} cannot use" in cluster.run("doctor", check=False).stdout.decode()
        assert shown("member", "failures", "ignore", bad) == {"failures": len(causes)}
        assert b"cannot use" not in cluster.run("status").stdout
        cluster.run("member", "failures", "report", bad, "--service", "connection bank")
        assert b"cannot use the connection bank" in cluster.run("status").stdout

        proxy.password_file.write_text(PASSWORD)
        (share / ".raftmft-mount").touch()
        add_settings(cluster, bad, **programs)
        restart(bad)
        wait_for("the repair", lambda: not failures())
        assert receiver.names == names


def test_audit_records_reach_a_receiver_that_refuses_the_leader(cluster, tmp_path):
    leader = cluster.leader()
    context = server_tls()
    received = bytearray()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            owner = subprocess.check_output(["ss", "-Htnp", f"sport = {self.client_address[1]}"], text=True)
            if f"pid={cluster.pid(leader)}," not in owner:  # all members have the same address
                with context.wrap_socket(self.request, server_side=True) as stream:
                    while data := stream.recv():
                        received.extend(data)
                    stream.unwrap()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        Jobs(cluster).call(
            "PUT",
            "audit/syslog",
            {"address": f"127.0.0.1:{server.server_address[1]}", "after": 0, "ca": CA.cert_pem.bytes().decode()},
        )
        wait_for("the report", lambda: f"{leader} cannot use the syslog" in cluster.run("status").stdout.decode())
        cluster.run("group", "add", "latecomers")
        wait_for("the record", lambda: b"latecomers" in received)
        indexes = re.findall(rb'"index": ?(\d+)', bytes(received))
        assert 0 < len(indexes) == len(set(indexes))
        Jobs(cluster).call("DELETE", "audit/syslog")
        wait_for("the end of the report", lambda: b"cannot use" not in cluster.run("status").stdout)
        server.shutdown()
