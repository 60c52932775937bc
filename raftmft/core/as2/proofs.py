"""The signatures, certificates and MDNs of messages, which are several kilobytes each.

A proof is first a row of `as2_proofs`. The leader moves the oldest rows into a *pack*, which is ordinary content in the
chunk store. A proof's number never changes and numbers only grow, so it is in the first pack whose `through` is not
lower. A pack counts the proofs that are still needed, and is deleted with the last one.
"""

from __future__ import annotations

from dataclasses import astuple

from raftmft.core.command import Proof
from raftmft.core.manifest import Manifest
from raftmft.core.state import State

PACK_PROOFS = 256
SIGNED_PART = 0
MDN = 1
_COLUMNS = "data, certificate, signature, is_canonical, is_base64"
_PACK_OF = "(SELECT version FROM as2_packs WHERE through >= ? ORDER BY through LIMIT 1)"


class ProofStore:
    """Stores proofs by number. The number 0 stands for none."""

    def __init__(self, state: State) -> None:
        self._state = state

    def get(self, number: int) -> Proof | Manifest | None:
        """Returns a proof, or the content of the pack that has it."""
        db = self._state.db
        if not number:
            return None
        if row := db.execute(f"SELECT {_COLUMNS} FROM as2_proofs WHERE id = ?", (number,)).fetchone():
            return Proof(*row)
        row = db.execute(f"SELECT size, depth, ids FROM as2_contents WHERE version = {_PACK_OF}", (number,)).fetchone()
        return Manifest(*row) if row else None

    def next_pack(self) -> list[tuple[int, Proof]]:
        """Returns the oldest proofs with their numbers, or nothing if they do not fill a pack."""
        db = self._state.db
        if db.execute("SELECT count(*) FROM as2_proofs").fetchone()[0] < PACK_PROOFS:
            return []
        rows = db.execute(f"SELECT id, {_COLUMNS} FROM as2_proofs ORDER BY id LIMIT ?", (PACK_PROOFS,))
        return [(number, Proof(*fields)) for number, *fields in rows]

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, proof: Proof | None, part: int) -> int:
        """Returns the new proof's number. An entry can add one SIGNED_PART and one MDN."""
        if proof is None:
            return 0
        number: int = 2 * self._state.index + part
        self._state.db.execute("INSERT INTO as2_proofs VALUES (?,?,?,?,?,?)", (number, *astuple(proof)))
        return number

    def remove(self, number: int) -> None:
        """Deletes a proof."""
        db = self._state.db
        if number and not db.execute("DELETE FROM as2_proofs WHERE id = ?", (number,)).rowcount:
            (pack,) = db.execute(f"SELECT {_PACK_OF}", (number,)).fetchone()
            db.execute("UPDATE as2_packs SET proofs = proofs - 1 WHERE version = ?", (pack,))
            if db.execute("DELETE FROM as2_packs WHERE version = ? AND proofs = 0", (pack,)).rowcount:
                db.execute("DELETE FROM as2_contents WHERE version = ?", (pack,))

    def pack(self, through: int, content: Manifest) -> None:
        """Replaces the rows up to the number `through` by a pack that has them all."""
        db = self._state.db
        index = self._state.index
        if not (proofs := db.execute("DELETE FROM as2_proofs WHERE id <= ?", (through,)).rowcount):
            return  # a former leader has packed them
        db.execute("INSERT INTO as2_packs VALUES (?,?,?)", (index, through, proofs))
        db.execute("INSERT INTO as2_contents (version, size, depth, ids) VALUES (?,?,?,?)", (index, *astuple(content)))
