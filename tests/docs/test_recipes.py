"""Runs the page of recipes: the setup once, and the traffic of two days with the same file names."""

import io
import json
import os
import subprocess
import sys
import zipfile
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftmft.cli.common.client import Client
from tests.support import tiers
from tests.support.cluster.harness import wait_for
from tests.support.mailbox import Mailbox
from tests.support.manual.fences import Block, Terminal, labelled_blocks
from tests.support.manual.forking import forking_program
from tests.support.rules.recording_partner import recording_partner

pytestmark = pytest.mark.slow


@pytest.fixture
def gpg():
    with TemporaryDirectory(ignore_cleanup_errors=True) as home:  # a short path, for the agent's socket

        def run(words, data=b""):
            return subprocess.run(
                ["gpg", "--homedir", home, "--batch", "--passphrase", "", *words.split()],
                input=data,
                capture_output=True,
                check=True,
            ).stdout

        for name in ("ours", "bank"):
            run(f"--quick-generate-key {name} future-default default never")
        yield run


@pytest.fixture
def commands(monkeypatch):
    """Puts `raftmft` on the PATH. Only in soaks does it start a new interpreter for each command."""
    with forking_program() as folder:
        monkeypatch.setenv("PATH", f"{tiers.scaled(folder, Path(sys.executable).parent)}:{os.environ['PATH']}")
        yield


def packed(files):
    with zipfile.ZipFile(data := io.BytesIO(), "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return data.getvalue()


def unpacked(data):
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


class Reader:
    """Someone who follows the page."""

    def __init__(self, cluster, home, bank, erp):
        self.cluster = cluster
        self.home = home
        node = cluster.node("n1")
        self.api = Client(node["data_dir"], None)
        self.blocks = labelled_blocks("docs/automation/recipes.md")
        self.unused = set(self.blocks)
        host, port = node["sftp"].split(":")
        self.terminal = Terminal(
            home,
            {"RAFTMFT_DATA_DIR": node["data_dir"]},
            replaced={
                "-P 2222": f"-P {port} -o UserKnownHostsFile={cluster.about['known_hosts']}",
                "files.example.com": host,
                "sftp.bank.example": bank.address,
                "erp.example.com": erp.address,
                "our.key": str(bank.key),
                "bank.pub": str(bank.host_key),
                "erp.pub": str(erp.host_key),
                "0 23 *": f"0 {(datetime.now(UTC).hour + 12) % 24} *",
            },
        )  # so that only the test closes the batch
        self.shell("ssh-keygen -q -t ed25519 -N '' -f acme.key")

    def shell(self, script):
        return self.terminal.run(Block("this test", 0, "sh", "", script))

    def run(self, label, **values):
        self.unused.discard(label)
        block = self.blocks[label]
        for name, value in values.items():
            block = replace(block, text=block.text.replace(name, str(value)))
        return self.terminal.run(block)

    def write(self, files):
        for name, content in files.items():
            (self.home / name).write_bytes(content)
        return files

    def waiting(self):
        return self.api.get("/api/v1/events", state="waiting")["events"]

    def finish(self, label, **values):
        self.run(label, **values)
        wait_for(f"the events of {label}", lambda: not self.waiting())

    def stored(self, directory):
        """The contents of all files below a directory of the sender's view, sorted."""
        with TemporaryDirectory(dir=self.home) as copy:
            self.shell(f"as_acme 'get -R {directory} {copy}/'")
            return sorted(file.read_bytes() for file in Path(copy).rglob("*") if file.is_file())


def test_each_recipe_works_twice_with_the_same_file_names(clusters, commands, gpg, tmp_path):
    cluster = clusters(tiers.scaled(1, 3))
    with recording_partner(tmp_path / "bank") as bank, recording_partner(tmp_path / "erp") as erp, Mailbox() as mailbox:
        mailbox.set_up(cluster)
        reader = Reader(cluster, tmp_path, bank, erp)
        reader.write({"bank.asc": gpg("-a --export bank"), "ours.asc": gpg("-a --export-secret-keys ours")})
        for label in ("setup", "payments", "archive", "orders", "errors"):
            reader.run(label)
        for folder in ("archive", "errors"):
            cluster.run("folder", "grant", folder, "--user", "acme", "--rights", "list,read")
        kept = {"archive/payments": [], "archive/orders": [], "errors": [], "payments": [], "reports": [], "orders": []}

        for count, day in enumerate((b"monday", b"tuesday"), 1):
            payments = reader.write({"1.xml": day + b" 1", "2.xml": day + b" 2"})
            reader.write({"pay.done": b""})
            reader.finish("payments, each day")
            (name, archive), marker = bank.collect_all()
            assert (name, unpacked(gpg("-d", archive)), marker) == ("in/pay.zip.pgp", payments, ("in/pay.done", b""))
            kept["archive/payments"] += [*payments.values(), b""]

            reports = reader.write({"north.csv": day + b" north", "south.csv": day + b" south"})
            reader.run("archive, each day")
            (batch,) = reader.waiting()
            reader.finish("archive, early", EVENT_ID=batch["id"])
            archives = list(map(unpacked, reader.stored("archive/reports")))
            assert len(archives) == count and reports in archives

            orders = {"a.csv": day + b" a", "eu/b.csv": day + b" b"}
            message = gpg("-r ours -e", packed(orders))
            reader.write({"orders.zip.pgp": message, "damaged.zip.pgp": day})
            reader.finish("errors, each day")
            text = mailbox.next_to("ops@example.com").text
            assert "damaged.zip.pgp" in text and "PGP" in text
            kept["errors"].append(day)

            reader.finish("orders, each day")
            delivered = [(f"orders/{name}", content) for name, content in orders.items()]
            assert erp.collect_all() == delivered
            kept["archive/orders"].append(message)
            assert "damaged.zip.pgp" in reader.run("errors, afterward")

            uploads = json.loads(cluster.run("transfer", "list", "--name", "orders.zip.pgp", "-o", "json").stdout)
            latest = next(one["id"] for one in uploads["transfers"] if one["kind"] == "upload")
            assert str(latest) in reader.run("find")
            reader.finish("resend", TRANSFER_ID=latest)
            assert erp.collect_all() == delivered

        assert {path: reader.stored(path) for path in kept} == {path: sorted(files) for path, files in kept.items()}
        assert not reader.unused and len(mailbox.received) == 2
        assert not reader.api.get("/api/v1/events", state="failed")["events"]
