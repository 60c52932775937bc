"""Reads the newest snapshot in a directory as docs/reference/backup-format.md describes, without raftmft."""

from __future__ import annotations

import hmac
import sqlite3
import struct
import tempfile
import unicodedata
import zlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgpack
from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

MIB = 1 << 20
VERSION = (1).to_bytes(4)


def derive(context: str, key: bytes) -> bytes:
    return blake3(key, derive_key_context=context).digest()


class Reader:
    """Keeps all blobs in memory, which is enough for a demonstration."""

    def __init__(self, root: Path, passphrase: str) -> None:
        self.root = root
        config = (root / "config").read_bytes()
        assert config[:16] == b"RMFTREPO" + VERSION + zlib.crc32(config[16:]).to_bytes(4)
        spaced = "".join(" " if unicodedata.category(each) == "Zs" else each for each in passphrase)
        key = Scrypt(config[32:48], 32, 65536, 8, 2).derive(unicodedata.normalize("NFC", spaced).encode())
        self.id = config[16:32]
        keys = AESGCM(key).decrypt(config[48:60], config[60:], config[:12] + self.id)
        self.data_key = keys[:32]
        self.private_key = X25519PrivateKey.from_private_bytes(keys[32:])
        self.blobs = dict(blob for path in root.glob("packs/?/[0-9a-f]*") for blob in self.pack(path))

    def label(self, path: Path) -> bytes:
        return f"{self.id.hex()}/{path.relative_to(self.root)}".encode()

    def cipher(self, path: Path) -> AESGCM:
        return AESGCM(hmac.digest(self.data_key, self.label(path), "sha256"))

    def pack(self, path: Path) -> Iterator[tuple[bytes, bytes]]:
        data = path.read_bytes()
        cipher = self.cipher(path)
        assert data[:12] == b"RMFTPACK" + VERSION
        start = len(data) - 4 - int.from_bytes(data[-4:])
        offset = 12
        trailer = cipher.decrypt(start.to_bytes(12), data[start:-4], data[:12])
        for blob_id, length, encoding in struct.iter_unpack(">32sIB", trailer):
            plain = cipher.decrypt(offset.to_bytes(12), data[offset : offset + length], blob_id)
            blob = zlib.decompress(plain) if encoding == 1 else plain
            assert blake3(blob).digest() == blob_id
            yield blob_id, blob
            offset += length

    def expand(self, depth: int, ids: bytes) -> list[bytes]:
        """Returns the blobs of a list, or the stored chunks of a file."""
        blobs = [self.blobs[ids[at : at + 32]] for at in range(0, len(ids), 32)]
        return self.expand(depth - 1, b"".join(blobs)) if depth else blobs

    def files(self) -> dict[bytes, bytes]:
        """Returns the content of every file, by its path: USER/path or :FOLDER/path."""
        path = max(self.root.glob("snapshots/[0-9]*"))
        data = path.read_bytes()
        assert data[:12] == b"RMFTBSNP" + VERSION
        snapshot = msgpack.unpackb(self.cipher(path).decrypt(data[12:24], data[24:], data[:12]))
        ephemeral = snapshot["sealed_key"][:32]
        sealed = snapshot["sealed_key"][32:]
        shared = self.private_key.exchange(X25519PublicKey.from_public_bytes(ephemeral))
        message = ephemeral + self.private_key.public_key().public_bytes_raw() + self.label(path)
        cluster_key = AESGCM(hmac.digest(shared, message, "sha256")).decrypt(bytes(12), sealed, None)
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "state").write_bytes(b"".join(self.expand(*snapshot["state_list"])))
            with closing(sqlite3.connect(Path(folder, "state"))) as db:
                keys = content_keys(db, cluster_key)
                roots = db.execute("SELECT name, home FROM users UNION ALL SELECT ':' || name, id FROM folders")
                return dict(file for name, root in roots for file in self.walk(db, keys, name.encode(), root))

    def walk(
        self, db: sqlite3.Connection, keys: dict[bytes, AESGCM], path: bytes, directory: int
    ) -> Iterator[tuple[bytes, bytes]]:
        for name, inode, kind, size, depth, ids, digest in db.execute(
            "SELECT d.name, i.id, i.kind, i.size, i.depth, i.ids, i.digest "
            "FROM dentries d JOIN inodes i ON i.id = d.inode WHERE d.parent = ?",
            (directory,),
        ):
            if kind == 0:
                yield from self.walk(db, keys, path + b"/" + name, inode)
            elif kind == 1:
                content = b"".join(
                    chunk
                    if len(chunk) == min(MIB, size - number * MIB)
                    else keys[chunk[:8]].decrypt(chunk[8:20], chunk[20:], None)
                    for number, chunk in enumerate(self.expand(depth, ids))
                )
                assert digest in ("", blake3(content).hexdigest())
                yield path + b"/" + name, content


def content_keys(db: sqlite3.Connection, cluster_key: bytes) -> dict[bytes, AESGCM]:
    keys = {}
    for (sealed,) in db.execute("SELECT value FROM settings WHERE key = 'sealed_vault' AND length(value) > 0"):
        cipher = ChaCha20Poly1305(derive("raftmft 2026-01 sealed secret v1", cluster_key))
        vault = cipher.decrypt(sealed[1:13], sealed[13:], b"vault")
        for at in range(0, len(vault), 32):
            secret = derive("raftmft 2026-12 key of stored content v1", vault[at : at + 32])
            name = derive("raftmft 2026-12 key name of stored content v1", secret)[:8]
            keys[name] = AESGCM(derive("raftmft 2026-12 encryption of stored content v1", secret))
    return keys
