"""The receipt of a transfer: its data, its page, and how both are verified without a cluster.

A receipt is an inclusion proof (features/audit/signing.py) for the audit records of one transfer, with four more keys:

- `transfer` is what the records say. If the upload recorded no digest, the issuer computes one from the stored file and
  sets `digest_computed`. Such a digest is covered by the signature, but not by the inclusion proof. So are
  `protocol`, `link`, `visitor_email` and `visitor_name`, which are derived from other records of the session, and
  `pulled_from`, which a pull job records.
- `key` is the fingerprint of the audit key. The key itself is left out, because a verifier must not trust it from here.
- `page_sha256` is the hash of the page without its data block. It lets a later version, whose pages look different,
  detect a change to the visible text.
- `signature` is Ed25519 over [FORMAT, all other keys]. It also ties the records together: otherwise an upload under a
  temporary name could be combined with the genuine rename of another file.

The page embeds the receipt as base64. Mail programs change line endings and add byte order marks, so the hash ignores
those, and also empty lines and spaces at the end of a line.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Sequence
from typing import IO, Any, NamedTuple

from blake3 import blake3
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import PUSH, ActionResult, PullOrigin
from raftmft.core.audit.query import Record
from raftmft.core.identity.credentials.public_keys import fingerprint_of
from raftmft.core.protocols import FTPS
from raftmft.errors import RaftmftError
from raftmft.features.audit import signing
from raftmft.features.transfers.reports import pages
from raftmft.features.transfers.reports.pages import Html, tag
from raftmft.text.display import actor_text, clipped
from raftmft.text.encodings import text_of_bytes

FORMAT = "raftmft receipt 1"
ALGORITHM = "BLAKE3"
TRANSFER = {
    "id": str,
    "kind": str,
    "name": str,
    "path": str,
    "uploaded_as": (str, None),
    "size": (int, None),
    "digest": (str, None),
    "digest_computed": bool,
    "algorithm": str,
    "time": str,
    "user": str,
    "address": (str, None),
    "protocol": (str, None),
    "link": (int, None),
    "visitor_email": (str, None),
    "visitor_name": (str, None),
    "pulled_from": (dict.fromkeys(PullOrigin._fields, str), None),
    "pushed_to": ({"connection": str, "confirmation": str}, None),
}
BEGIN = "-----BEGIN RAFTMFT RECEIPT-----"
END = "-----END RAFTMFT RECEIPT-----"
NO_DIGEST = "the file was not uploaded in one piece from start to end, for example because the upload was resumed"
READ_BYTES = 1 << 20
_BLOCK = re.compile(rf"{BEGIN}([A-Za-z0-9+/=\s]*){END}", re.ASCII)
_NOT_A_RECEIPT = "this is not a receipt; give the unchanged file that raftmft transfer receipt wrote"

Receipt = dict[str, Any]


class Issued(NamedTuple):
    """A receipt, its page, and a name under which the page can be saved."""

    receipt: Receipt
    html: str
    filename: str


def issue(
    key: Ed25519PrivateKey,
    transfer_id: str,
    checkpoint: dict[str, Any],
    proofs: list[dict[str, Any]],
    computed_digest: str | None = None,
    protocol: str = "",
    link: int | None = None,
    origin: PullOrigin | None = None,
    email: str | None = None,
    visitor_name: str | None = None,
) -> Issued:
    """Returns the receipt for the proofs of an upload and its final renames, or of a download's open and end."""
    transfer = _summary(transfer_id, [proof["record"] for proof in proofs])
    transfer |= {
        "digest": computed_digest or transfer["digest"],
        "digest_computed": bool(computed_digest),
        "protocol": protocol or None,
        "link": link,
        "pulled_from": origin and origin._asdict(),
        "pushed_to": None,
        "visitor_email": email,
        "visitor_name": visitor_name,
    }
    return _signed(key, transfer, checkpoint, proofs)


def issue_for_push(
    key: Ed25519PrivateKey,
    transfer_id: str,
    checkpoint: dict[str, Any],
    proofs: list[dict[str, Any]],
    connection: str,
    path: str,
) -> Issued:
    """Returns the receipt for the proof of a `push` record. It describes the remote file, and not the upload."""
    record = proofs[0]["record"]
    transfer = dict.fromkeys(TRANSFER) | _summary(transfer_id, [record | {"path": path}])
    push = {"connection": connection, "confirmation": ActionResult.parse(record["outcome"]).answer}
    transfer |= {"kind": PUSH, "user": checkpoint["cluster"], "digest_computed": False, "pushed_to": push}
    return _signed(key, transfer, checkpoint, proofs)


def _signed(
    key: Ed25519PrivateKey, transfer: dict[str, Any], checkpoint: dict[str, Any], proofs: list[dict[str, Any]]
) -> Issued:
    name = pages.filename("receipt", transfer["id"], transfer["name"], extension="html")
    receipt = {
        "format": FORMAT,
        "transfer": transfer,
        "key": _fingerprint(signing.public_line(key)),
        "checkpoint": checkpoint,
        "proofs": proofs,
    }
    page = _page(receipt)
    receipt["page_sha256"] = _page_hash(page)
    receipt["signature"] = key.sign(_statement(receipt)).hex()
    data = base64.encodebytes(_canonical(receipt)).decode()
    return Issued(receipt, page.replace(f"{BEGIN}{END}</pre>", f"{BEGIN}\n{data}{END}</pre>"), name)


def is_receipt(data: bytes) -> bool:
    """Returns whether a file claims to be a receipt, as a page or as JSON."""
    text = _text(data)
    if not text.lstrip().startswith("{"):
        return BEGIN in text
    return "transfer" in _document(text)


def verified(data: bytes, public: str) -> Receipt:
    """Returns the receipt in a page or in JSON. Raises RaftmftError unless the public key verifies all of it."""
    text = _text(data)
    key = signing.public_key_of(public)
    receipt, page = (_document(text), None) if text.lstrip().startswith("{") else _split(text)
    try:
        if receipt["format"] != FORMAT:
            raise ValueError
        if receipt["key"] != _fingerprint(public):
            raise RaftmftError(
                f"this receipt names the key {clipped(str(receipt['key']), 64)}, but --key is "
                f"{_fingerprint(public)}; ask the issuer for the audit key of that time"
            )
        key.verify(bytes.fromhex(receipt["signature"]), _statement(receipt))
    except InvalidSignature:
        raise RaftmftError("the data of this receipt was modified after it was signed; do not rely on it") from None
    except ValueError, KeyError, TypeError, RecursionError:
        raise RaftmftError(_NOT_A_RECEIPT) from None
    signing.verified(receipt, public)
    if page is not None and _page_hash(page) != receipt["page_sha256"]:
        raise RaftmftError(
            "the text of this page was changed after it was signed, or a browser has saved it again; do "
            "not rely on it, and ask the issuer for the original file"
        )
    return receipt


def check_file(receipt: Receipt, content: IO[bytes]) -> None:
    """Raises RaftmftError unless the receipt proves that this content was transferred."""
    transfer = receipt["transfer"]
    digest = blake3()
    size = 0
    while piece := content.read(READ_BYTES):
        digest.update(piece)
        size += len(piece)
    if transfer["size"] not in (None, size):
        raise RaftmftError(
            f"the receipt is genuine, but for a different file: it has {transfer['size']} bytes, and yours has {size}"
        )
    if not transfer["digest"]:
        raise RaftmftError(
            "the receipt is genuine and the size does not differ, but the content cannot be compared: "
            f"there is no digest, because {NO_DIGEST}"
        )
    if digest.hexdigest() != transfer["digest"]:
        raise RaftmftError(
            f"the receipt is genuine, but for a different file: its {ALGORITHM} digest is "
            f"{transfer['digest']}, and yours has {digest.hexdigest()}"
        )


def _summary(transfer_id: str, records: Sequence[Record]) -> dict[str, Any]:
    first = records[0]
    last = records[-1]
    is_upload = first["kind"] == "publish"
    is_renamed = last["kind"] == "rename"
    path = last["target"] if is_renamed else first["path"]
    main = first if is_upload else last
    # The end of a download counts the bytes of its last session. Only the open has the size of the file.
    size = first["size"] if first["kind"] != "read_end" else None
    return {
        "id": transfer_id,
        "kind": "upload" if is_upload else "download",
        "name": path.rpartition("/")[2],
        "path": path,
        "uploaded_as": first["path"] if is_renamed else None,
        "size": size,
        "digest": main["digest"],
        "algorithm": ALGORITHM,
        "time": iso(main["time"]),
        "user": main["user"],
        "address": main["address"],
    }


def _page(receipt: Receipt) -> str:
    transfer = receipt["transfer"]
    checkpoint = receipt["checkpoint"]
    last = receipt["proofs"][-1]["record"]
    is_upload = transfer["kind"] == "upload"
    digest = transfer["digest"]
    size = transfer["size"]
    title = f"{transfer['kind'].capitalize()} receipt"
    rows: list[tuple[str, object]] = [("File", tag("strong", transfer["name"])), ("Path", transfer["path"])]
    if transfer["uploaded_as"]:
        rows.append(("Uploaded as", f"{transfer['uploaded_as']}, renamed at {_time(iso(last['time']))}"))
    rows += [
        ("Size", "Not recorded" if size is None else pages.exact_size(size)),
        (f"{ALGORITHM} digest", tag("code", digest) if digest else f"Not recorded, because {NO_DIGEST}"),
        *[("Source of the digest", "The stored file, when this receipt was issued")] * transfer["digest_computed"],
        ("Completed", _time(transfer["time"])),
    ]
    if push := transfer["pushed_to"]:
        rows += [("Connection", push["connection"]), ("Confirmation", push["confirmation"])]
    else:
        rows += [
            ("Uploaded by" if is_upload else "Downloaded by", _who(transfer)),
            *[("Name given", f"{transfer['visitor_name']} (not verified)")] * bool(transfer["visitor_name"]),
            ("Server address" if transfer["pulled_from"] else "Client address", transfer["address"] or "Not recorded"),
            ("Protocol", _protocol(transfer["protocol"])),
        ]
    rows.append(("Transfer ID", transfer["id"]))
    if origin := transfer["pulled_from"]:
        rows += [("Job", origin["job"]), ("Connection", origin["connection"]), ("Remote path", origin["path"])]
    command = "raftmft transfer verify THIS_RECEIPT --key audit.pub" + " --file YOUR_FILE" * bool(digest)
    return pages.page(
        f"{title}: {transfer['name']}",
        [
            tag("h1", title),
            tag(
                "p",
                "The file transfer service ",
                tag("strong", checkpoint["cluster"]),
                " has received and stored this file." if is_upload else " has sent this file completely.",
            ),
            pages.facts(rows),
            tag("h2", "Signature"),
            pages.facts(
                [
                    ("Issued", _time(checkpoint["time"])),
                    ("Audit key", tag("code", receipt["key"])),
                    ("Cluster ID", tag("code", checkpoint["cluster_id"])),
                ]
            ),
            tag("h2", "How to verify this receipt"),
            tag(
                "p",
                "This page contains a signed proof that the transfer is in the service's audit log. Keep the original "
                "HTML file, because a printout cannot be verified. Ask the service's operator for the public audit "
                "key (audit.pub), and run this command, which needs no network:",
            ),
            tag("p", tag("code", command)),
            *(
                [
                    tag(
                        "p",
                        "To compare only the digest, run ",
                        tag("code", "b3sum YOUR_FILE"),
                        f". {ALGORITHM} digests differ from SHA-256 digests.",
                    )
                ]
                if digest
                else []
            ),
            tag("details", tag("summary", "Signed proof"), Html(f"<pre>{BEGIN}{END}</pre>")),
        ],
    )


def _who(transfer: dict[str, Any]) -> str:
    who = actor_text(transfer["user"], transfer["link"], transfer["visitor_email"], None)
    return who[0].upper() + who[1:] if transfer["link"] and not transfer["visitor_email"] else who


def _protocol(name: str | None) -> str:
    if name == FTPS:  # the records of a transfer do not show whether it was encrypted
        return "FTP or FTPS"
    return (name or "").upper() or "Not recorded"


def _time(text: str) -> str:
    return f"{text[:10]} {text[11:19]} UTC"


def _split(text: str) -> tuple[Receipt, str]:
    """Returns the receipt in a page, and the page without it.

    A file's name may look like a block, so the last counts.
    """
    if not (blocks := list(_BLOCK.finditer(text))):
        raise RaftmftError(_NOT_A_RECEIPT)
    encoded = "".join(blocks[-1][1].split())
    try:
        receipt = _document(base64.b64decode(encoded, validate=True).decode())
    except ValueError:
        receipt = {}
    if not receipt or base64.b64encode(_canonical(receipt)).decode() != encoded:
        raise RaftmftError("the signed proof in this page is damaged; ask the issuer for the original file")
    return receipt, text[: blocks[-1].start(1)] + text[blocks[-1].end(1) :]


def _text(data: bytes) -> str:
    try:
        return text_of_bytes(data)
    except ValueError:
        return ""


def _document(text: str) -> dict[str, Any]:
    try:
        document = json.loads(text)
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}


def _page_hash(page: str) -> str:
    lines = (line.rstrip(" \t") for line in page.split("\n"))
    return hashlib.sha256("\n".join(filter(None, lines)).encode()).hexdigest()


def _statement(receipt: Receipt) -> bytes:
    return _canonical([FORMAT, {name: value for name, value in receipt.items() if name != "signature"}])


def _canonical(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def _fingerprint(public: str) -> str:
    return fingerprint_of(base64.b64decode(public.split()[1]))
