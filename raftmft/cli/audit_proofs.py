"""raftmft audit key, checkpoint, prove and verify"""

from __future__ import annotations

import json
from typing import IO, Any

import click

from raftmft.cli.audit_export import READ_LIMIT_S, ask, verify_file
from raftmft.cli.client import Client, node_options
from raftmft.cli.exit_codes import FAILED
from raftmft.cli.inputs import public_key
from raftmft.cli.output import print_json, progress, say
from raftmft.core.audit.formats import iso, json_line
from raftmft.core.audit.merkle import MerkleTree
from raftmft.core.audit.query import Record
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

MAX_PROOF_BYTES = 128 << 20
"""One index may have 10,000 records."""


@click.command(epilog="Example: raftmft audit key")
@click.option("--renew", is_flag=True,
              help="Sign with a new key from now on. Keep the old public key to verify what it signed.")
@node_options
def key(client: Client, output: str, renew: bool) -> None:
    """Print the public key that verifies checkpoints and proofs."""
    told = client.call("POST" if renew else "GET", "/api/v1/audit/key")
    say(output, told, told["key"])


@click.command(epilog="Example: raftmft audit checkpoint")
@node_options
def checkpoint(client: Client, output: str) -> None:
    """Print a signed checkpoint of the audit log.

    The checkpoint is a JSON document. Store it outside the cluster, so that 'raftmft audit verify --checkpoint' can
    later detect whether the log was rewritten.
    """
    print_json(ask(client, "/proof"))


@click.command(epilog="Example: raftmft audit prove 1042")
@click.argument("index", type=click.IntRange(min=0))
@node_options
def prove(client: Client, output: str, index: int) -> None:
    """Print a signed proof that records are in the audit log.

    The proof is a JSON document that covers the records with the index INDEX. It discloses no other records.
    """
    click.echo(json_line(ask(client, "/proof", index=index)))


@click.command(epilog="Example: raftmft audit verify --file audit.jsonl")
@click.option("--file", "source", type=click.File("rb"),
              help="Verify this export, without contacting a node. Use - for standard input.")
@click.option("--proof", type=click.File("rb"),
              help="Verify this output of 'raftmft audit prove', or this receipt, without contacting a node.")
@click.option("--checkpoint", "earlier", type=click.File("rb"),
              help="Also verify that the log still begins with the records of this output of 'raftmft audit "
                   "checkpoint'.")
@click.option("--key", "key_file", metavar="FILE",
              help="File with the output of 'raftmft audit key'. Required with --proof and --checkpoint.")
@node_options(required=False)
def verify(client: Client | None, output: str, source: IO[bytes] | None, proof: IO[bytes] | None,
           earlier: IO[bytes] | None, key_file: str | None) -> int:
    """Verify the audit log, an export or a proof.

    Without --file or --proof, this checks the whole hash chain on a node. The exit code is 1 if a record was changed or
    removed.
    """
    if proof and (source or earlier):
        raise click.UsageError("--proof cannot be combined with --file or --checkpoint.")
    if bool(proof or earlier) != bool(key_file):
        raise click.UsageError("--proof and --checkpoint need --key, and --key needs one of them.")
    if proof and key_file:
        _tell_proven(output, *_verified(proof, key_file))
        return 0
    signed = _verified(earlier, key_file)[0] if earlier and key_file else None
    result, root = _chain(client, source, signed["records"] if signed else 0)
    if signed and result["ok"]:
        if root != signed["root"]:
            raise RaftmftError(f"this log does not begin with the {_about(signed)}: it was changed or is incomplete")
        result["checkpoint"] = signed
    if output == "json":
        print_json(result)
    elif result["ok"]:
        click.echo(f"the chain of {counted(result['count'], 'record')} is unbroken; the last hash is {result['head']}"
                   + ("" if result.get("from_beginning", True) else "; records before the first one are not included")
                   + (f"; it begins with the {_about(signed)}" if signed else ""))
    else:
        click.echo(f"the record at index {result['bad_index']} does not match the records before it; compare the "
                   "members' chains and restore from an intact one", err=True)
    return 0 if result["ok"] else FAILED


def _chain(client: Client | None, source: IO[bytes] | None, records: int) -> tuple[dict[str, Any], str]:
    """Returns the result of verifying a chain, and the Merkle root of its first `records` records."""
    if source is not None:
        tree = MerkleTree()
        result = verify_file(source, lambda line, chained: tree.add(line, chained) if tree.leaves < records else None)
        return result, tree.finish().hex()
    if client is None:
        raise click.UsageError("no node specified; give --data-dir or --admin, or an export with --file.")
    with progress("checking the audit log"):
        result = client.call("GET", "/api/v1/audit/verify", timeout_s=READ_LIMIT_S)
        return result, ask(client, "/proof", records=records)["checkpoint"]["root"] if records and result["ok"] else ""


def _verified(source: IO[bytes], key_file: str) -> tuple[dict[str, Any], list[Record]]:
    from raftmft.node.audit.signing import verified
    from raftmft.node.reports import receipts

    data = source.read(MAX_PROOF_BYTES)
    if receipts.is_receipt(data):
        receipt = receipts.verified(data, public_key(key_file))
        return receipt["checkpoint"], [proof["record"] for proof in receipt["proofs"]]
    try:
        document = json.loads(data)
    except (ValueError, RecursionError):
        document = None
    return verified(document, public_key(key_file))


def _tell_proven(output: str, signed: dict[str, Any], records: list[Record]) -> None:
    if not records:
        raise RaftmftError("this file is a checkpoint, not a proof; pass it with --checkpoint")
    lines = [json_line({**record, "time": iso(record["time"])}) for record in records]
    say(output, {"ok": True, "checkpoint": signed, "records": records},
        "\n".join([f"proven to be among the {_about(signed)}:", *lines]))


def _about(signed: dict[str, Any]) -> str:
    return f"{counted(signed['records'], 'record')} that {signed['cluster']} signed at {signed['time']}"
