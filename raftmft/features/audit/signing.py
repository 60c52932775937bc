"""Signs and verifies audit checkpoints.

A checkpoint is the cluster's signed statement that the first N records of its audit log have a given Merkle root. The
signature is Ed25519 over a JSON array of the values of SIGNED, encoded like the line of a record. The key is sealed in
the vault, and signs only checkpoints and receipts (features/transfers/reports/receipts.py).
"""

from __future__ import annotations

from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_ssh_public_key

from raftmft.core.audit.log import FIELDS, line_of
from raftmft.core.audit.merkle import climb, leaf_of
from raftmft.core.audit.query import Record
from raftmft.errors import RaftmftError

FORMAT = "raftmft audit checkpoint 1"
SIGNED = {"format": str, "cluster": str, "cluster_id": str, "time": str, "records": int, "root": str}
_HASH_BYTES = 32


def public_line(key: Ed25519PrivateKey) -> str:
    """Returns the public key, which a verifier keeps, in OpenSSH format."""
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


def public_key_of(public: str) -> Ed25519PublicKey:
    """Reverses `public_line`. Raises RaftmftError for another kind of key."""
    if not public.startswith("ssh-ed25519 ") or not isinstance(
        key := load_ssh_public_key(public.encode()), Ed25519PublicKey
    ):
        raise RaftmftError("this is not an audit key; give the public key that raftmft audit key printed")
    return key


def sign(key: Ed25519PrivateKey, **values: Any) -> dict[str, Any]:
    """Returns a signed checkpoint. `values` are the fields of SIGNED other than `format`."""
    checkpoint = {"format": FORMAT, **values}
    return {**checkpoint, "signature": key.sign(_statement(checkpoint)).hex()}


def verified(document: Any, public: str) -> tuple[dict[str, Any], list[Record]]:
    """Verifies the output of `audit prove` or `audit checkpoint`, and returns its checkpoint and proven records.

    Raises RaftmftError unless the public key `public` verifies the checkpoint and every record.
    """
    key = public_key_of(public)
    try:
        checkpoint = document["checkpoint"]
        if checkpoint["format"] != FORMAT or set(checkpoint) != {*SIGNED, "signature"}:
            raise ValueError
        key.verify(bytes.fromhex(checkpoint["signature"]), _statement(checkpoint))
        return checkpoint, [_proven(proof, _hash(checkpoint["root"])) for proof in document["proofs"]]
    except InvalidSignature:
        raise RaftmftError("the checkpoint was modified, or signed with another key; do not rely on it") from None
    except ValueError, KeyError, TypeError, RecursionError:
        raise RaftmftError("this is not a proof or checkpoint; create one with raftmft audit prove") from None


def _proven(proof: Any, root: bytes) -> Record:
    record: Record = proof["record"]
    leaf = leaf_of(_hash(proof["salt"]), line_of([record[field] for field in FIELDS]))
    if len(record) != len(FIELDS) or climb(leaf, [(side, _hash(one)) for side, one in proof["siblings"]]) != root:
        raise RaftmftError("a record of this proof is not in the log that was signed; do not rely on it")
    return record


def _statement(checkpoint: dict[str, Any]) -> bytes:
    return line_of([checkpoint[name] for name in SIGNED])


def _hash(text: str) -> bytes:
    digest = bytes.fromhex(text)
    # Otherwise a forger could shift the boundary between a hash and the data that follows it.
    if len(digest) != _HASH_BYTES:
        raise ValueError
    return digest
