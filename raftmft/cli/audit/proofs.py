"""raftmft audit key, checkpoint, prove and verify"""

from __future__ import annotations

import json
import tempfile
from copy import deepcopy
from typing import IO, Any

import click

from raftmft.cli.audit.export import ask, verify_file
from raftmft.cli.common.client import Client, NodeCommand, OptionalNodeCommand
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.inputs import public_key
from raftmft.cli.common.output import print_json, progress, say
from raftmft.core.audit.formats import iso, json_line
from raftmft.core.audit.merkle import leaf_of, salt_of
from raftmft.core.audit.query import Record
from raftmft.core.audit.removed import Removed, too_old
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

LEAF_BYTES = 32
MAX_LEAVES_IN_MEMORY = 1 << 20
MAX_PROOF_BYTES = 128 << 20
"""One index may have 10,000 records."""


@click.command(cls=NodeCommand, epilog="Example: raftmft audit key")
@click.option(
    "--renew", is_flag=True, help="Sign with a new key from now on. Keep the old public key to verify what it signed."
)
def key(client: Client, output: str, renew: bool) -> None:
    """Print the public key that verifies checkpoints and proofs.

    The cluster generates this Ed25519 key on first use, and stores it encrypted in the replicated state.
    """
    told = client.call("POST" if renew else "GET", "/api/v1/audit/key")
    say(output, told, told["key"])


@click.command(cls=NodeCommand, epilog="Example: raftmft audit checkpoint")
def checkpoint(client: Client, output: str) -> None:
    """Print a signed checkpoint of the audit log.

    The checkpoint is a JSON document. Store it outside the cluster, so that 'raftmft audit verify --checkpoint' can
    later detect whether the log was rewritten.
    """
    print_json(ask(client, "/proof"))


@click.command(cls=NodeCommand, epilog="Example: raftmft audit prove 1042")
@click.argument("index", type=click.IntRange(min=0))
def prove(client: Client, output: str, index: int) -> None:
    """Print a signed proof that records are in the audit log.

    The proof is a JSON document that covers the records with the index INDEX. It discloses no other records. It shows
    only how many came before and after, and takes about 2 KB per record.
    """
    click.echo(json_line(ask(client, "/proof", index=index)))


@click.command(cls=OptionalNodeCommand, epilog="Example: raftmft audit verify --file audit.jsonl")
@click.option(
    "--file",
    "source",
    type=click.File("rb"),
    help="Verify this export, without contacting a node. Use - for standard input.",
)
@click.option(
    "--proof",
    type=click.File("rb"),
    help="Verify this output of 'raftmft audit prove', or this receipt, without contacting a node.",
)
@click.option(
    "--checkpoint",
    "earlier",
    type=click.File("rb"),
    multiple=True,
    help="Also verify that the log still begins with the records of this output of 'raftmft audit "
    "checkpoint'. Can be repeated.",
)
@click.option(
    "--key",
    "key_files",
    metavar="FILE",
    multiple=True,
    help="File with the output of 'raftmft audit key'. Required with --proof and --checkpoint. If the "
    "key was renewed, give one for each checkpoint.",
)
def verify(
    client: Client | None,
    output: str,
    source: IO[bytes] | None,
    proof: IO[bytes] | None,
    earlier: tuple[IO[bytes], ...],
    key_files: tuple[str, ...],
) -> int:
    """Verify the audit log, an export or a proof.

    Without --file or --proof, this checks the whole hash chain on a node. The exit code is 1 if a record was changed,
    or was removed other than by retention.
    """
    if proof and (source or earlier):
        raise click.UsageError("--proof cannot be combined with --file or --checkpoint.")
    if bool(proof or earlier) != bool(key_files):
        raise click.UsageError("--proof and --checkpoint need --key, and --key needs one of them.")
    if proof:
        _tell_proven(output, *_verified(proof, key_files[-1]))
        return 0
    keys = key_files if len(key_files) == len(earlier) else key_files[-1:] * len(earlier)
    checkpoints = [_verified(file, key_file)[0] for file, key_file in zip(earlier, keys, strict=True)]
    sizes = sorted({one["records"] for one in checkpoints})
    signed = None
    result, roots = _of_node(client, sizes) if source is None else _of_export(source, sizes)
    for signed in checkpoints if result["ok"] else ():
        if roots[signed["records"]] != signed["root"]:
            raise RaftmftError(f"this log does not begin with the {_about(signed)}: it was changed or is incomplete")
        result["checkpoint"] = signed
    if output == "json":
        print_json(result)
    elif result["ok"]:
        click.echo(
            f"the chain of {counted(result['count'], 'record')} is unbroken; the last hash is {result['head']}"
            + (
                f"; {result['removed']['notice']}"
                if result.get("removed")
                else ""
                if result.get("from_beginning", True)
                else "; records before the first one are not included"
            )
            + (f"; it begins with the {_about(signed)}" if signed else "")
        )
    else:
        click.echo(
            f"the record at index {result['bad_index']} does not match the records before it; compare the "
            "members' chains and restore from an intact one",
            err=True,
        )
    return 0 if result["ok"] else FAILED


def _of_export(source: IO[bytes], sizes: list[int]) -> tuple[dict[str, Any], dict[int, str]]:
    """Returns the result of verifying an export, and the Merkle roots of the log at these ascending sizes."""

    def keep(line: bytes, chained: bytes) -> None:
        if sizes:
            leaves.write(leaf_of(salt_of(chained), line))

    removals: list[tuple[Removed, int]] = []
    # The positions of the leaves are unknown until the record of a removal has been read.
    with tempfile.SpooledTemporaryFile(MAX_LEAVES_IN_MEMORY * LEAF_BYTES) as leaves:
        result = verify_file(source, keep, lambda removed, number: removals.append((removed, number)))
        removed, number = removals[0] if removals and result["ok"] else (Removed(), 0)
        if sizes and sizes[0] < removed.records:
            raise RaftmftError(f"this export says that {too_old(removed, sizes[0])}")
        if sizes and sizes[-1] < number:  # anyone can append a record to an export
            raise RaftmftError(
                f"this export says that {removed.notice}, but no checkpoint covers that removal; add a "
                "second --checkpoint that was created just before the export"
            )
        leaves.seek(0)
        tree = removed.tree()
        roots = {}
        for size in sizes:
            while tree.leaves < size and (leaf := leaves.read(LEAF_BYTES)):
                tree.add_subtree(1, leaf)
            roots[size] = deepcopy(tree).finish().hex()
    return {**result, "removed": removed.shown() if removed.records else None}, roots


def _of_node(client: Client | None, sizes: list[int]) -> tuple[dict[str, Any], dict[int, str]]:
    """Like `_of_export`, for the log of a node."""
    if client is None:
        raise click.UsageError("no node specified; give --data-dir or --admin, or an export with --file.")
    with progress("checking the audit log"):
        result = ask(client, "/verify")
        return result, {
            size: ask(client, "/proof", records=size)["checkpoint"]["root"] for size in sizes if result["ok"]
        }


def _verified(source: IO[bytes], key_file: str) -> tuple[dict[str, Any], list[Record]]:
    from raftmft.features.audit.signing import verified
    from raftmft.features.transfers.reports import receipts

    data = source.read(MAX_PROOF_BYTES)
    if receipts.is_receipt(data):
        receipt = receipts.verified(data, public_key(key_file))
        return receipt["checkpoint"], [proof["record"] for proof in receipt["proofs"]]
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        document = None
    return verified(document, public_key(key_file))


def _tell_proven(output: str, signed: dict[str, Any], records: list[Record]) -> None:
    if not records:
        raise RaftmftError("this file is a checkpoint, not a proof; pass it with --checkpoint")
    lines = [json_line({**record, "time": iso(record["time"])}) for record in records]
    say(
        output,
        {"ok": True, "checkpoint": signed, "records": records},
        "\n".join([f"proven to be among the {_about(signed)}:", *lines]),
    )


def _about(signed: dict[str, Any]) -> str:
    return f"{counted(signed['records'], 'record')} that {signed['cluster']} signed at {signed['time']}"
