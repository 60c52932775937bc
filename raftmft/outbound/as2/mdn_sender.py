"""A process that posts our asynchronous MDNs, for features/rules/mdn_attempt.py.

An order is an endpoint and an MDN as a MIME file. The answer is the server's reply or the error, the Fault or "", the
requested delay in seconds, and whether the server was reached. An empty order ends the process.
"""

from __future__ import annotations

from raftmft.as2.mdn import RawMdn
from raftmft.child.link import ChildLink
from raftmft.outbound.buckets.responses import retry_after_s
from raftmft.outbound.push_link import Fault
from raftmft.outbound.remote import as2 as http
from raftmft.outbound.remote.base import FileError, LoginRefused, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint


def _post(endpoint: Endpoint, mdn: RawMdn) -> tuple[str, str, float, bool]:
    delay_s = 0.0
    is_connected = False
    try:
        with http.Connector().connect(endpoint) as sock:
            is_connected = True
            response = http.post(endpoint, sock, mdn.headers | {"Content-Length": str(len(mdn.body))}, mdn.body)
        delay_s = max(retry_after_s(response) or 0, 0)
        http.check_status(response)
    except FileError as error:  # not final, because the MDN may have overtaken the partner's record of its message
        return str(error), Fault.FILE, delay_s, is_connected
    except RemoteError as error:
        return str(error), Fault.LOGIN if isinstance(error, LoginRefused) else Fault.SERVER, delay_s, is_connected
    return f"HTTP {response.status}", "", 0, True


def main(node: ChildLink) -> None:
    """Carries out the orders that the node sends."""
    while order := node.receive():
        node.send(*_post(Endpoint(**order[0]), RawMdn.from_bytes(bytes(order[1]))))
