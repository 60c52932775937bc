"""A real cluster gets its certificate from Pebble, and renews it, while a member is killed."""

from __future__ import annotations

import ftplib
import json
import os
import pwd
import shutil
import ssl
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.gateways import gateway
from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.metrics import metric
from tests.support.https.pebble import EAB_KEY, EAB_KID, NAME, Pebble, serial

pytestmark = pytest.mark.timings({"features.acme.service.CHECK_DUE_S": 0.5})


def about(cluster: Cluster, node: str) -> dict:
    with suppress(RaftmftError):
        return Client(cluster.node(node)["data_dir"], None).get("/api/v1/https/acme")
    return {"state": "unknown", "order": None}


def ftps_serial(cluster: Cluster, node: str, ca: Pebble) -> str:
    with ftplib.FTP_TLS(context=ssl.create_default_context(cafile=ca.root)) as ftp:
        ftp.connect("127.0.0.1", cluster.ftp_port(node))
        ftp.host = NAME
        ftp.auth()
        return ftp.sock.getpeercert()["serialNumber"]


def port_of(cluster: Cluster, node: str) -> int:
    return urlsplit(cluster.https_url(node)).port


def test_ordering_validation_and_failover_work_across_different_members(clusters: Clusters, tmp_path) -> None:
    cluster = clusters(3, start=False)
    for name in ("n1", "n2", "n3"):
        add_settings(cluster, name, commands=[f"{tmp_path}/pebble/"], command_user=pwd.getpwuid(os.geteuid()).pw_name)
    cluster.start()
    cluster.pin("n2", to="n3")
    with Pebble(tmp_path, port_of(cluster, "n2")) as ca:
        refused = cluster.run(*ca.enable_words(NAME), check=False)
        assert refused.returncode == 1 and b"is a loopback address" in refused.stderr
        assert cluster.attention()[0] == ["acme"] and metric(cluster, "n1", "acme_failures") == 1

        ca.allow(cluster)
        for is_repeated in (False, True):
            done = cluster.run(
                *ca.enable_words(NAME, f"www.{NAME}"),
                "--eab-kid",
                EAB_KID,
                "--eab-key-file",
                "-",
                input=EAB_KEY.encode(),
            )
            assert b"state: valid" in done.stdout and (b"the account is kept" in done.stderr) == is_repeated
        assert metric(cluster, "n2", "https_relayed_connections_total") > 0
        (first,) = {wait_for("the certificate", lambda name=name: serial(cluster, name, ca)) for name in cluster.names}
        assert ftps_serial(cluster, "n3", ca) == first and cluster.attention()[0] == []
        items = json.loads(cluster.run("expiring", "--within", "9999d", "-o", "json").stdout)["items"]
        assert [item["owner"] for item in items if "HTTPS" in item["what"]] == ["acme"]

        # The program hangs on its first call, when the order exists, and that member is killed.
        slow = ca.dns_program.with_name("slow")
        slow.write_text(f'#!/bin/sh\nmkdir "$0.once" && exec sleep 600\nexec {ca.dns_program} "$@"\n')
        slow.chmod(0o755)
        cluster.run(*ca.enable_words(NAME, f"*.{NAME}"), "--dns-program", str(slow), "--dns-wait", "0", "--no-wait")
        wait_for("the program", slow.with_suffix(".once").exists)
        assert about(cluster, "n2")["order"] == {"member": "n1", "step": "setting the DNS records"}
        cluster.kill("n1")
        wait_for("the takeover", lambda: about(cluster, "n2")["state"] == "valid")
        assert (ca.count("Added order"), ca.count("Issued certificate")) == (2, 2)
        wait_for("the new one for FTPS", lambda: ftps_serial(cluster, "n2", ca) != first)

        settings = Path(cluster.node("n1")["data_dir"]) / "raftmft.toml"
        settings.write_text(settings.read_text().replace(f"{tmp_path}/pebble/", f"{tmp_path}/other/"))
        cluster.restart("n1")
        wait_for("the same on n1", lambda: serial(cluster, "n1", ca) == ftps_serial(cluster, "n2", ca))

        # n1 no longer allows the program, so another member continues its order. The leader also starts orders.
        wait_for("n1 to lead", lambda: cluster.run("member", "transfer-leader", "n1", check=False).returncode == 0)
        cluster.run("https", "acme", "renew", "--new-account", node="n1")
        assert (ca.count("Added order"), ca.count("Issued certificate")) == (3, 3)
        wait_for("the report", lambda: b"n1 cannot use the DNS program" in cluster.run("status", check=False).stdout)
        (tmp_path / "other").mkdir()
        allowed = shutil.copy(ca.dns_program, tmp_path / "other")
        cluster.run(*ca.enable_words(NAME, f"*.{NAME}"), "--dns-program", allowed)
        wait_for("the repair", lambda: cluster.attention()[0] == [])
        cluster.run("https", "acme", "disable", "--yes")
        wait_for(
            "the cluster's certificate",
            lambda: json.loads(cluster.run("https", "show", "-o", "json").stdout)["certificate"]["source"] == "cluster",
        )


@pytest.mark.soak
def test_a_certificate_is_renewed_through_a_gateway_and_with_a_new_cluster_key(cluster: Cluster, tmp_path) -> None:
    with gateway(cluster) as dmz, Pebble(tmp_path, dmz.https_port, lifetime_s=45) as ca:
        ca.allow(cluster)
        cluster.run(*ca.enable_words(NAME), "--key-type", "ecdsa")
        cluster.kill("n3")
        cluster.run("member", "remove", "n3", "--force", "--yes")  # which rotates the cluster key
        before = wait_for("the certificate", lambda: serial(cluster, "n1", ca))
        renewed = wait_for("the renewal", lambda: (now := serial(cluster, "n1", ca)) != before and now)
        wait_for("FTPS", lambda: ftps_serial(cluster, "n2", ca) == renewed)
        assert ca.count("accounts in memory") == 1
        cluster.run("https", "acme", "renew", "--new-account")
        assert ca.count("accounts in memory") == 2


@pytest.mark.soak
def test_an_expired_certificate_is_renewed_through_a_gateway(clusters: Clusters, tmp_path) -> None:
    cluster = clusters(1)
    with gateway(cluster) as dmz, Pebble(tmp_path, dmz.https_port, lifetime_s=20) as ca:
        ca.allow(cluster)
        cluster.run(*ca.enable_words(NAME), "--key-type", "ecdsa")
        cluster.run("config", "set", "rules.allowed_hosts", "")  # so that the renewal fails
        wait_for("the expiry", lambda: b"ACME certificate expired" in cluster.run("status", check=False).stdout)
        ca.allow(cluster)
        validations = ca.count("set VALID by completed challenge")
        cluster.run("https", "acme", "renew", "--new-account")  # which has no authorization to reuse
        assert ca.count("set VALID by completed challenge") == validations + 1
        wait_for("the new certificate", lambda: serial(dmz.front, "n1", ca))
