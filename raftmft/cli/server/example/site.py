"""Sets up the example site in a new test cluster, and transfers files as its users."""

from __future__ import annotations

import ftplib
import io
import threading
import zipfile
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from raftmft.as2.algorithms import KeyPair
from raftmft.as2.certificates import load_certificate
from raftmft.as2.writer import Protection
from raftmft.cli.cluster.apply import LIMIT_S
from raftmft.cli.common.client import Client, Conflict, NotFound
from raftmft.cli.server.example import traffic
from raftmft.cli.server.example.clients import Clients
from raftmft.cli.server.example.document import FILE, local_parts
from raftmft.cluster.certificates import write_file
from raftmft.errors import RaftmftError
from raftmft.features.as2.key_files import generated
from raftmft.outbound.remote.mount import MARKER
from raftmft.text import certificate_lists

ADMIN = "operations"
KEEPERS = ("compliance", "management")
PASSWORD_USERS = ("office", "finance", "shop", "warehouse")
MISSED = "bank-statement"
PAUSED = "accounting"


class ExampleSite:
    """The example in the cluster that `about` (cluster.json) describes. `wait` polls a condition until it is true.

    The nodes allow connections to `share`. It is missing in a site from an earlier version, which has no traffic.
    """

    def __init__(
        self, folder: Path, share: Path, about: dict[str, Any], wait: Callable[[Callable[[], Any]], None]
    ) -> None:
        self._folder = folder
        self._share = share
        self._about = about
        self._wait = wait
        self._api = Client(about["nodes"][0]["data_dir"], None)
        self._password = about["users"][0]["password"]
        self._document, self._omitted = local_parts()

    def steps(self) -> list[Callable[[], None]]:
        """Returns the steps of the setup. Each can be repeated if it was interrupted."""
        return [
            self._add_administrators,
            self._configure,
            self._transfer_files,
            self._send_as2_order,
            self._miss_a_deadline,
            self._back_up,
        ]

    def start_traffic(self, is_stopping: Callable[[], bool]) -> None:
        """Lets some partners transfer files. A session that hangs does not keep the process from exiting."""
        threading.Thread(target=traffic.keep_transferring, args=(self._about, is_stopping), daemon=True).start()

    def hints(self) -> list[str]:
        """Returns the lines that describe the site. The last has a new invitation, until one has been accepted."""
        panel = self._about["nodes"][0]["admin"]
        if any(
            admin["name"] == ADMIN and admin["enabled"] and admin["signs_in_by"] in ("nothing", "invitation")
            for admin in self._api.get("/api/v1/admins")["admins"]
        ):
            panel = self._api.call("POST", f"/api/v1/admins/{ADMIN}/invitation", {})["link"]
        activity = [
            f"  a delivery waits until you resume the connection {PAUSED}, which writes to {self._share}",
            f"  {', '.join(one.name for one in traffic.PARTNERS)} transfer a file every few seconds, and a few "
            "fail; to stop that, disable these users",
        ]
        return [
            f"example site: {FILE.resolve()}",
            f"  left out, because they need other servers: {'; '.join(self._omitted)}",
            "  the failed transfers, the refused login and the missing files are part of the example",
            *(activity if self._share.exists() else []),
            f"  users with the password of demo: {', '.join(PASSWORD_USERS)}; with its key: supplier",
            f"open the control panel as {ADMIN} (you need an authenticator app): {panel}",
        ]

    def _add_administrators(self) -> None:
        for name, role in ((ADMIN, "admin"), ("helpdesk", "manager")):
            with suppress(Conflict):
                self._api.call("POST", "/api/v1/admins", {"name": name, "role": role})
        for name in KEEPERS:  # tokens, because an account must sign in before it can be a keeper
            with suppress(NotFound):
                self._api.call("DELETE", f"/api/v1/admin-tokens/{name}")
            token = self._api.call("POST", "/api/v1/admin-tokens", {"name": name, "role": "admin"})["token"]
            write_file(self._folder / f"{name}.token", f"{token}\n".encode())
        self._api.call("PUT", "/api/v1/retention/keepers", {"keepers": [f"token:{name}" for name in KEEPERS]})

    def _configure(self) -> None:
        self._document["options"]["https.public_url"] = self._about["nodes"][0]["https"]
        self._document["users"]["supplier"]["keys"] = [(self._folder / "demo.key.pub").read_text().strip()]
        self._apply(self._document)
        for name in PASSWORD_USERS:
            self._api.call("PATCH", f"/api/v1/users/{name}", {"password": self._password})

    def _transfer_files(self) -> None:
        clients = Clients(self._about)
        sales = io.BytesIO()
        clients.https("office", "POST", "/outbox/supplier?action=mkdir&parents")
        for number in (1001, 1002):  # the second one remains to be collected
            clients.https("office", "PUT", f"/outbox/supplier/purchase-{number}.csv", _table(number - 980))
        clients.sftp("supplier", {"/in/order-1001.csv": _table(21)}, download="/out/purchase-1001.csv")
        for rows in (5000, 5200):  # the first one becomes a previous version
            clients.ftps("warehouse", "/in/stock.csv", _table(rows))
        with suppress(ftplib.error_perm):  # the group does not allow this name
            clients.ftps("warehouse", "/in/stock.exe", _table(1))
        with suppress(ftplib.error_perm):  # this user may not use FTPS
            clients.ftps("shop", "/in/sales.csv", _table(1))
        with zipfile.ZipFile(sales, "w") as archive:
            archive.writestr("sales.csv", _table(300))
            archive.writestr("returns.csv", _table(12))
        clients.https("shop", "PUT", "/in/sales.zip", sales.getvalue())
        clients.https("office", "GET", "/inbox/supplier/order-1001.csv")
        with suppress(RaftmftError):  # this order has not arrived
            clients.https("office", "GET", "/inbox/supplier/order-1002.csv")

    def _hold_a_delivery(self) -> None:
        """The destination is a local directory, so the cluster contacts no server, even after the pause."""
        self._share.mkdir(exist_ok=True)
        (self._share / MARKER.decode()).touch()
        rule = {"on": "upload", "folders": ["payments"], "names": "ledger*", "actions": [f"push connection={PAUSED}"]}
        self._apply({"connections": {PAUSED: {"url": str(self._share)}}, "rules": {"send-ledger": rule}})
        self._api.call("POST", f"/api/v1/connections/{PAUSED}/pause", {})
        Clients(self._about).https("finance", "PUT", "/payments/ledger.csv", _table(900))

    def _send_as2_order(self) -> None:
        partner = self._document["as2_partners"]["retailer"]
        der, key = generated(partner["id"], bits=2048, days=730)
        self._apply(
            {"as2_partners": {"retailer": partner | {"certificates": [{"certificate": certificate_lists.pem_of(der)}]}}}
        )
        identity = self._api.get("/api/v1/export")["as2_identities"][partner["identity"]]
        recipient = load_certificate(*certificate_lists.parse(identity["certificates"][0]["certificate"]))
        protection = Protection(KeyPair(load_certificate(der), key), "sha256", recipient, "aes256-cbc")
        Clients(self._about).as2(partner["id"], identity["id"], protection, "order-7001.csv", _table(40))

    def _miss_a_deadline(self) -> None:
        """Moves one deadline to the next seconds. A deadline that has passed before it is set would not count."""
        expectation = self._document["expectations"][MISSED]
        deadline = datetime.now(UTC)
        lead = timedelta(seconds=1)
        while deadline <= datetime.now(UTC) and not self._misses():
            lead *= 2
            deadline = (datetime.now(UTC) + lead).replace(microsecond=0)
            self._apply(
                {
                    "expectations": {
                        MISSED: {
                            "folder": expectation["folder"],
                            "names": expectation["names"],
                            "schedule": f"{deadline:%S %M %H} * * *",
                        }
                    }
                }
            )
        # This work needs no time of its own here, because the deadline is still ahead.
        self._apply(traffic.document_of((self._folder / "demo.key.pub").read_text().strip()))
        traffic.upload_first_files(self._about)
        self._hold_a_delivery()
        self._wait(self._misses)
        self._apply({"expectations": {MISSED: expectation}})

    def _back_up(self) -> None:
        """The target has no schedule, because its backups would be overdue whenever the cluster is restarted."""
        (directory := self._folder / "backup").mkdir(exist_ok=True)
        with suppress(Conflict):
            self._api.call(
                "POST",
                "/api/v1/backup-targets",
                {"name": "local", "location": str(directory), "passphrase": self._password},
            )
        self._api.call("POST", "/api/v1/backup-targets/local/run", {})

    def _misses(self) -> Any:
        return self._api.get("/api/v1/misses")["misses"]

    def _apply(self, document: dict[str, Any]) -> None:
        self._api.call("POST", "/api/v1/apply", {"document": document}, timeout_s=LIMIT_S)


def _table(rows: int) -> bytes:
    return b"article,quantity\n" + b"".join(b"A-%05d,%d\n" % (row, row * 37 % 90 + 1) for row in range(rows))
