"""A node that must use a proxy and temporary S3 keys delivers, fetches, backs up, and is restored."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, put
from tests.support.cluster.hosts import Hosts, port_options, refused
from tests.support.partners.directories import BucketPartner
from tests.support.partners.proxies import PASSWORD, Microsocks, Tinyproxy
from tests.support.partners.temporary_keys import KeyProgram, assume_role
from tests.support.repository.servers import private_file
from tests.support.secret_search import where

pytestmark = [pytest.mark.timings({}), pytest.mark.contract("guarantees")]


def test_all_s3_traffic_uses_the_proxy_and_no_secret_is_stored(
    hosts: Hosts, s3_partner: BucketPartner, tmp_path_factory: pytest.TempPathFactory
) -> None:
    aside: Path = tmp_path_factory.mktemp("aside")
    minio = s3_partner.minio
    program = KeyProgram(aside)
    keys = program.prints(assume_role(minio))
    login = ["--s3-credential-process", program.command]
    location = minio.target().location.url
    passphrase = ["--passphrase-file", str(private_file(aside / "pass", "correct horse battery staple\n"))]
    old = hosts.init("old", "--name", "old")
    with Tinyproxy(aside / "http") as proxy:
        with open(old.data_dir / "raftmft.toml", "a") as file:
            file.writelines(
                f"{key} = {json.dumps(value)}\n" for key, value in (proxy.settings | program.settings).items()
            )
        hosts.start(old)
        hosts.wait_ready(old)
        add_user(hosts, old, "ann")
        api = Client(str(old.data_dir), None)
        hosts.json(old, "connection", "add", "bank", s3_partner.arguments[0].replace("127.0.0.1", "localhost"), *login)
        assert "loopback" in api.call("POST", "/api/v1/connections/bank/test")["error"] and not proxy.tunnels()
        api.call("PUT", "/api/v1/config/rules.allowed_hosts", {"value": f"{minio.address},localhost:{minio.port}"})
        report = api.call("POST", "/api/v1/connections/bank/test")
        assert report["ok"] and f"the proxy {proxy.address}" in report["steps"][0]["detail"], report

        s3_partner.put("out/fetched", b"from the bank")
        api.call(
            "POST",
            "/api/v1/jobs",
            {"name": "j", "connection": "bank", "user": "ann", "from": "out", "to": "/", "stable_for_s": 0},
        )
        api.call("POST", "/api/v1/jobs/j/run")
        assert not wait_for("the pull", lambda: api.get("/api/v1/jobs/j")["last_run"])["error"]
        api.call("POST", "/api/v1/rules", {"name": "r", "on": ["upload"], "actions": ["push connection=bank"]})
        put(old, "sent", b"for the bank")
        wait_for("the push", lambda: "sent" in s3_partner.names())
        hosts.json(old, "backup", "target", "add", "cloud", location, *login, *passphrase)
        hosts.json(old, "backup", "run", "cloud")
        assert proxy.tunnels(minio.port) >= 5 and program.runs == 1
        for verb in ("list", "verify"):
            by_name, before = ["backup", verb, "cloud", "--data-dir", str(old.data_dir)], proxy.tunnels()
            assert hosts.run("backup", verb, location, *login, *passphrase, *proxy.arguments).returncode == 0
            assert proxy.tunnels() > before
            done = hosts.run(*by_name, *proxy.arguments)
            assert done.returncode == 0 and b"--proxy has no effect" in done.stderr
            done = hosts.run(*by_name, *login)
            assert done.returncode == 0 and b"--s3-credential-process has no effect" in done.stderr
    assert f"the proxy {proxy.address} refuses" in refused(
        hosts.run("backup", "list", "cloud", "--data-dir", str(old.data_dir))
    )

    with Microsocks(aside / "socks") as proxy:
        reach = [*login, *passphrase, *proxy.arguments]
        extracted = hosts.run("backup", "extract", location, "--to", str(aside / "files"), *reach)
        assert extracted.returncode == 0, extracted.stderr
        assert (aside / "files/ann/fetched").read_bytes() == b"from the bank" and proxy.tunnels()
        new = hosts._made(
            "new",
            hosts.run(
                "restore",
                "--from",
                location,
                *reach,
                "--command-user",
                program.settings["command_user"],
                "--data-dir",
                str(hosts.folder / "new"),
                "--advertise",
                "127.0.0.1",
                "--listen",
                "127.0.0.1",
                *port_options(),
            ),
        )
        before = proxy.tunnels()
        hosts.start(new)
        hosts.wait_ready(new)
        assert get(new, "sent") == b"for the bank" and proxy.tunnels() > before
    for secret in (PASSWORD, keys["SecretAccessKey"], keys["SessionToken"][-40:]):
        assert not where(hosts.folder, secret.encode())
