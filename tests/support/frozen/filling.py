"""Fills a node of a release with what users could store in it, through its own commands and real clients."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import shlex
import subprocess
from tempfile import TemporaryDirectory
from typing import Any

import asyncssh

from tests.support.cluster.harness import wait_for
from tests.support.frozen.reading import KEY_USER, MIB, PASSWORD, Node, digest

LONGEST_LINK = "3650d"
PARTIAL = "an interrupted upload"
CENTURY_S = 36_500 * 86_400


class Site:
    """Each step adds the features of one release, and notes in `contents` how to find them again."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.folder = node.hosts.folder
        self.contents: dict[str, Any] = {"options": {}, "downloads": {}, "restorable": {}}
        self.users = ["ann", KEY_USER, "bulk"]
        self.routes: list[str] = []
        """The admin API's routes that describe what was added."""
        self.uploaded: dict[tuple[str, str], bytes] = {}

    def run(self, *lines: str) -> bytes:
        """Runs commands, with the password on standard input. Returns the output of the last one."""
        return [self.node.run(*shlex.split(line), input=PASSWORD.encode()) for line in lines][-1]

    def set_option(self, key: str, value: object) -> None:
        self.run(f"config set {key} '{value}'")
        self.contents["options"][key] = self.node.get(f"config/{key}")["value"]

    def put(self, user: str, files: dict[str, bytes]) -> None:
        self.node.put(user, files)
        self.uploaded |= {(user, path): data for path, data in files.items()}

    def wait_for_event(self, rule: str, state: str) -> None:
        def has_happened() -> bool:
            events = self.node.get(f"events?rule={rule}&state={state}")["events"]
            return any(state == "done" or event["attempts"] for event in events)

        wait_for(f"a {state} event of {rule}", has_happened)

    def fill(self) -> None:
        self.add_0_1()
        self.add_0_2()
        self.add_0_3()
        self.add_0_4()
        self.add_0_5()
        self.add_0_6()
        self._add_large_files()

    def add_0_1(self) -> None:
        key = asyncssh.generate_private_key("ssh-ed25519")
        key.write_private_key(self.folder / "client.key")
        key.write_public_key(self.folder / "client.pub")
        self.run(
            f"user add ann --password-stdin --key {self.folder}/client.pub --quota 1GiB --max-sessions 9",
            f"user add {KEY_USER} --key {self.folder}/client.pub",
            "user add bulk --password-stdin",
            "user add former --password-stdin --read-only",
            "user totp enable former",
            f"user-ca add {self.folder}/client.pub --name partners",
            "admin-token create monitor --role viewer",
            "hostkey add ecdsa",
        )
        self.set_option("login.limit_s", 300)
        self.node.sftp("ann", lambda client: client.makedirs("/a/b/empty directory"))
        self.put("ann", {"/empty": b"", "/small": b"an order\n", "/a/b/random": os.urandom(70_000)})
        self.put(
            KEY_USER, {"/Größe 文 \U0001f4e6": b"1", "/latin-\udce9": b"2", "/-a\\b\n*": b"3", "/" + "n" * 255: b"4"}
        )
        self.run(f"backup create --out {self.folder}/unused.backup")  # saves a checkpoint; the rest stays in the log
        self._run_openssh("ln -s a/b/random symlink\nln -s missing dangling\nln small a/twin\nchmod 640 small\n")
        self.node.sftp("ann", _set_attributes)
        self.node.sftp("ann", self._interrupt_upload)
        self.routes += ["users/ann", f"users/{KEY_USER}", "users/former"]
        self.routes += ["user-cas", "admin-tokens", "hostkeys"]

    async def _interrupt_upload(self, client: asyncssh.SFTPClient) -> None:
        """The session ends without closing the file, once the data is durable."""
        file = await client.open("/partial", "wb")
        await file.write(PARTIAL.encode())
        await asyncio.to_thread(wait_for, "the partial upload", lambda: self.node.sftp("ann", _has_partial_upload))
        self.contents["partial"] = {"path": "/partial", "text": PARTIAL}

    def _run_openssh(self, batch: str) -> None:
        port = self.node.settings.sftp_port
        (self.folder / "known_hosts").write_text(f"[127.0.0.1]:{port} {self.node.host_key}\n")
        options = f"-F /dev/null -i client.key -o IdentitiesOnly=yes -o UserKnownHostsFile=known_hosts -P {port}"
        command = f"sftp -q -b - {options} ann@127.0.0.1".split()
        subprocess.run(command, input=batch.encode(), cwd=self.folder, stdout=subprocess.DEVNULL, check=True)

    def add_0_2(self) -> None:
        self.set_option("audit.keep_records", 16)
        self.run(
            "group add staff --max-upload 1GiB --note 'All employees'",
            f"group member add staff ann {KEY_USER}",
            "folder add shared --quota 1GiB --max-files 1000",
            "folder grant shared --group staff --rights all",
            "admin add auditor --role viewer",
            "retention set /ann --versions 3 --trash forever",
            "admin-token create legal --role admin",
            "admin-token create finance --role admin",
            "retention keepers token:legal token:finance",
            "retention set /:shared --write-once forever",
        )
        self.node.put("ann", {"/deleted": b"in the trash", "/a/report": b"first version"})
        self.put("ann", {"/a/report": b"second version", "/shared/contract": b"signed"})
        self.node.sftp("ann", lambda client: client.remove("/deleted"))
        for route, data in (
            ("trash?path=/ann/deleted", b"in the trash"),
            ("versions?path=/ann/a/report", b"first version"),
        ):
            self.contents["restorable"][route] = digest(data)
        self._make_pgp_key()
        self.run(
            "hold add lawsuit /ann/a/b --reason 'A legal hold'",
            f"rule add open --on upload --names *.pgp --do 'decrypt key=@{self.folder}/pgp.key'",
            "rule add forward --on upload --names *.csv --do 'copy to=/late/'",  # there is no user late yet
        )
        self.put("ann", {"/waiting.csv": b"1,2\n"})
        self.wait_for_event("forward", "waiting")
        self.contents["waiting_event"] = {"rule": "forward", "needs_user": "late", "file": "/waiting.csv"}
        self.routes += [
            "groups/staff",
            "folders/shared",
            "admins",
            "retention",
            "retention/keepers",
            "holds",
            "rules/open",
            "rules/forward",
        ]
        self.routes += ["events?rule=forward", *self.contents["restorable"]]

    def _make_pgp_key(self) -> None:
        with TemporaryDirectory() as home:
            gpg = ["gpg", "--homedir", home, "--batch", "--quiet", "--pinentry-mode", "loopback", "--passphrase", ""]
            subprocess.run([*gpg, "--quick-generate-key", "frozen", "future-default", "default", "never"], check=True)
            subprocess.run([*gpg, "-o", self.folder / "pgp.key", "--armor", "--export-secret-keys"], check=True)
            subprocess.run([*gpg, "-o", self.folder / "message.pgp", "-er", "frozen"], input=b"decrypted", check=True)
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)
        self.contents["pgp_sha256"] = digest(b"decrypted")

    def add_0_3(self) -> None:
        self.set_option("links.max_days", 3650)
        self.set_option("rules.allowed_hosts", "127.0.0.1")
        self.run("user set ann --protocols all --links share,request")
        key = json.loads(self.run("user api-key create ann script -o json"))["key"]
        self.contents["downloads"]["/files/small"] = {"login": ["ann", key], "sha256": digest(b"an order\n")}
        self._add_link({"path": "/small"}, "/files", b"an order\n")
        self.node.https(
            "POST", "/api/links", "ann", PASSWORD, json={"path": "/a", "kind": "request", "expires": LONGEST_LINK}
        )
        self.put(KEY_USER, {"/statement.xml": b"<pulled/>"})
        self.run(
            f"connection add bank sftp://{KEY_USER}@127.0.0.1:{self.node.settings.sftp_port} "
            f"--key-file {self.folder}/client.key --host-key '{self.node.host_key}'",
            "job add statements --connection bank --names *.xml --user ann --to /pulled --stable-for 0",
            "job run statements",
            "job disable statements",
            "expect add orders --folder shared --names orders-*.csv --by 06:00 --days mon-fri --disabled",
        )
        self.set_option("rules.allowed_hosts", "")
        self.uploaded["ann", "/pulled/statement.xml"] = b"<pulled/>"
        self.routes += ["users/ann/api-keys", "links", "connections/bank", "jobs/statements", "jobs/statements/files"]
        self.routes += ["expectations/orders"]

    def _add_link(self, terms: dict[str, Any], path: str, data: bytes) -> None:
        terms = terms | {"password": PASSWORD, "expires": LONGEST_LINK}
        token = self.node.https("POST", "/api/links", "ann", PASSWORD, json=terms).json()["token"]
        self.contents["downloads"][f"/s/{token}{path}"] = {"login": ["", PASSWORD], "sha256": digest(data)}

    def add_0_4(self) -> None:
        self.run("user set ann --display-name 'Ann Müller' --email ann@example.org")
        (source := self.folder / "import").mkdir()
        (source / "imported").write_bytes(b"from another server")
        self.run(f"file import {source} /ann/old")
        self.uploaded["ann", "/old/imported"] = b"from another server"

    def add_0_5(self) -> None:
        self.run("user add carol --password-stdin")
        self.node.put("carol", {"/kept": b"across the rename"})
        self.run("user rename carol caroline --yes")
        self.users.append("caroline")
        self.uploaded["caroline", "/kept"] = b"across the rename"

        draft = self.node.https("POST", "/api/drafts", "ann", PASSWORD, json={}).json()
        self.node.https("PUT", f"{draft['href']}/salaries", "ann", PASSWORD, data=b"private")
        self._add_link({"draft": draft["id"], "recipients": []}, "/files/salaries", b"private")

        self.run("rule add pack --on upload --names *.pay --batch-marker *.done --do 'copy to=/ann/packed/'")
        self.put("ann", {"/1.pay": b"one", "/2.pay": b"two", "/first.done": b"2 files"})
        self.wait_for_event("pack", "done")
        self.put("ann", {"/3.pay": b"waits for its marker"})
        self.contents["open_batch"] = {"marker": "/second.done", "file": "/3.pay"}
        self.routes += ["users/caroline", "rules/pack", "events?rule=pack&state=waiting"]
        self._add_as2_messages()

    def _add_as2_messages(self) -> None:
        """The node is its own partner, so it has a sent and a received message."""
        for key, value in {"enabled": "on", "keep_messages_s": CENTURY_S, "keep_content_s": CENTURY_S}.items():
            self.set_option(f"as2.{key}", value)
        self.set_option("rules.allowed_hosts", "127.0.0.1")
        for name in ("us", "them"):
            self.run(f"as2 identity add {name} --id {name.upper()} --bits 2048 --days 3650")
            (self.folder / f"{name}.crt").write_bytes(self.run(f"as2 identity certificate export {name}"))
        self.run(
            f"as2 partner add them --id THEM --identity us --certificate-file {self.folder}/them.crt",
            f"as2 partner add us --id US --identity them --certificate-file {self.folder}/us.crt --user caroline",
            f"connection add edi https://127.0.0.1:{self.node.settings.https_port}/as2 --as2-partner them "
            f"--ca-file {self.folder}/https-ca.crt",
            "rule add send --on upload --user ann --names *.edi --do 'push connection=edi'",
            "user set caroline --protocols all",
        )
        self.put("ann", {"/order.edi": b"ISA*00"})
        self.wait_for_event("send", "done")
        self.run("rule set send --disabled")
        self.set_option("rules.allowed_hosts", "")
        self.uploaded["caroline", "/order.edi"] = b"ISA*00"
        self.routes += ["as2/identities/us", "as2/partners/them", "as2/messages", "connections/edi"]

    def add_0_6(self) -> None:
        self.set_option("login.notice", "Authorized use only.")
        self.set_option("password.max_age_days", 3650)
        self.set_option("rules.allowed_hosts", "127.0.0.1")
        own_address = f"127.0.0.1:{self.node.settings.https_port}"
        (self.folder / "azure.key").write_bytes(base64.b64encode(os.urandom(64)))
        self.run(
            f"connection add lake azure:http://{own_address}/frozen/incoming "
            f"--azure-secret-file {self.folder}/azure.key",
            "connection set edi --as2-subject 'Order {{name}}' --as2-header 'X-Route: orders'",
            "as2 partner set them --requested-mic",
            "expect set orders --notify operations@example.org",
            "group add partners",
            "folder add exchange",
            "folder grant exchange --group partners --rights all --subdirectory {user}",
            "user add departed --password-stdin",
            "group member add partners caroline departed",
            f"user oidc set https://{own_address} --client-id files --claim email --group-map partners=sftp-users",
        )
        self.put("caroline", {"/exchange/offer": b"in a granted subdirectory"})
        self.node.put("departed", {"/exchange/left": b"of a removed user"})
        self.run("user remove departed --yes", "group add dissolved", "group remove dissolved --yes")
        self.set_option("rules.allowed_hosts", "")
        self.routes += ["connections/lake", "groups/partners", "folders/exchange", "user-oidc"]

    def _add_large_files(self) -> None:
        """Full chunks fit into the archive only if they are unencrypted, so a backup's repository cannot have them."""
        self.set_option("content.encryption", "off")
        self.put(
            "bulk", {"/large": b"".join(b"%8d" % (offset // 4096) * 512 for offset in range(0, 5 * MIB // 2, 4096))}
        )
        self.node.sftp("bulk", _write_sparse_file)
        self.set_option("content.encryption", "on")


async def _set_attributes(client: asyncssh.SFTPClient) -> None:
    await client.chmod("/a/b", 0o750)
    await client.utime("/small", (1_000_000_000, 1_000_000_000))


async def _write_sparse_file(client: asyncssh.SFTPClient) -> None:
    async with client.open("/sparse", "wb") as file:
        await file.write(b"after more chunks than a manifest lists inline", 70 * MIB)


async def _has_partial_upload(client: asyncssh.SFTPClient) -> bool:
    return await client.exists("/partial") and await client.getsize("/partial") == len(PARTIAL)
