"""raftmft audit key, checkpoint, prove and verify"""

from __future__ import annotations

import json
from typing import IO, Any

import click

from raftmft.cli.audit_export import READ_LIMIT_S, ask, verify_file
from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json, progress, say
from raftmft.cli.people import public_key
from raftmft.core.audit.formats import iso, json_line
from raftmft.core.audit.merkle import MerkleTree
from raftmft.core.audit.query import Record
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

MAX_PROOF_BYTES = 128 << 20
"""One index may have 10,000 records."""


@click.command(epilog="Example: raftmft audit key")
@click.option("--renew", is_flag=True, help="Sign with a new key from now on. Keep the old one for what it signed.")
@node_options
def key(client: Client, output: str, renew: bool) -> None:
    """Print the public key by which checkpoints and proofs are verified."""
    told = client.call("POST" if renew else "GET", "/api/v1/audit/key")
    say(output, told, told["key"])


@click.command(epilog="Example: raftmft audit checkpoint")
@node_options
def checkpoint(client: Client, output: str) -> None:
    """Print a signed checkpoint of the log, as JSON. Kept elsewhere, it shows if the log is ever rewritten."""
    print_json(ask(client, "/proof"))


@click.command(epilog="Example: raftmft audit prove 1042")
@click.argument("index", type=click.IntRange(min=0))
@node_options
def prove(client: Client, output: str, index: int) -> None:
    """Print a signed proof, as JSON, that the records of INDEX are in the log. It discloses no others."""
    click.echo(json_line(ask(client, "/proof", index=index)))


@click.command(epilog="Example: raftmft audit verify --file audit.jsonl")
@click.option("--file", "source", type=click.File("rb"), help="An export to check; no node is asked.  [- is a pipe]")
@click.option("--proof", type=click.File("rb"), help="What audit prove printed; no node is asked.")
@click.option("--checkpoint", "earlier", type=click.File("rb"),
              help="What audit checkpoint printed: the log must still begin with those records.")
@click.option("--key", "key_file", metavar="FILE", help="What audit key printed, for --proof and --checkpoint.")
@node_options(required=False)
def verify(client: Client | None, output: str, source: IO[bytes] | None, proof: IO[bytes] | None,
           earlier: IO[bytes] | None, key_file: str | None) -> int:
    """Check a node's whole chain of hashes, that nothing in an export was changed or left out, or a proof."""
    if proof and (source or earlier):
        raise click.UsageError("a proof is checked by itself; leave --file and --checkpoint out.")
    if bool(proof or earlier) != bool(key_file):
        raise click.UsageError("--proof and --checkpoint need --key, and --key needs one of them.")
    if proof and key_file:
        _tell_proven(output, *_verified(proof, key_file))
        return 0
    signed = _verified(earlier, key_file)[0] if earlier and key_file else None
    result, root = _chain(client, source, signed["records"] if signed else 0)
    if signed and result["ok"]:
        if root != signed["root"]:
            raise RaftmftError(f"this log does not begin with the {_about(signed)}: it was changed, or is not whole")
        result["checkpoint"] = signed
    if output == "json":
        print_json(result)
    elif result["ok"]:
        click.echo(f"the chain of {counted(result['count'], 'record')} is unbroken; the last hash is {result['head']}"
                   + ("" if result.get("from_beginning", True) else "; what came before the first is not here")
                   + (f"; it begins with the {_about(signed)}" if signed else ""))
    else:
        click.echo(f"the record at index {result['bad_index']} does not fit those before it: compare the members'"
                   " chains and restore from a good one", err=True)
    return 0 if result["ok"] else 1


def _chain(client: Client | None, source: IO[bytes] | None, records: int) -> tuple[dict[str, Any], str]:
    """The verdict on a chain, and the root over its first `records`."""
    if source is not None:
        tree = MerkleTree()
        result = verify_file(source, lambda line, chained: tree.add(line, chained) if tree.leaves < records else None)
        return result, tree.finish().hex()
    if client is None:
        raise click.UsageError("which node? Give --data-dir or --admin, or a file with --file.")
    with progress("checking the audit log"):
        result = client.call("GET", "/api/v1/audit/verify", timeout_s=READ_LIMIT_S)
        return result, ask(client, "/proof", records=records)["checkpoint"]["root"] if records and result["ok"] else ""


def _verified(source: IO[bytes], key_file: str) -> tuple[dict[str, Any], list[Record]]:
    from raftmft.node.audit.signing import verified

    try:
        document = json.loads(source.read(MAX_PROOF_BYTES))
    except (ValueError, RecursionError):
        document = None
    return verified(document, public_key(key_file))


def _tell_proven(output: str, signed: dict[str, Any], records: list[Record]) -> None:
    if not records:
        raise RaftmftError("this is a checkpoint and proves no record; give it by --checkpoint")
    lines = [json_line({**record, "time": iso(record["time"])}) for record in records]
    say(output, {"ok": True, "checkpoint": signed, "records": records},
        "\n".join([f"proven to be among the {_about(signed)}:", *lines]))


def _about(signed: dict[str, Any]) -> str:
    return f"{counted(signed['records'], 'record')} that {signed['cluster']} signed at {signed['time']}"
