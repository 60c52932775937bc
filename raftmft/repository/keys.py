"""Creates and unlocks a repository, whose keys are stored in the objects `config` and `config.copy`.

    config   "RMFTREPO" | u32 version | u32 crc32 of the rest | 16 B id | 16 B salt | 12 B nonce | encrypted keys
    keys     32 B data key | 32 B X25519 private key

The keys are encrypted with AES-256-GCM under scrypt of the passphrase. The format version fixes scrypt's cost, so a
target cannot demand more memory. The checksum serves only to distinguish damage from a wrong passphrase.

A cluster keeps the data key and the public key. It can therefore write, verify and prune, and it can seal its own key
into a snapshot, but only the passphrase opens that seal. configs.py changes the passphrase.
"""

from __future__ import annotations

import hmac
import os
import struct
import zlib
from dataclasses import field

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from raftmft.core.identity.credentials.saslprep import password_of
from raftmft.immutable import immutable
from raftmft.repository.errors import NoRepository, ObjectDamaged, RepositoryError, WrongPassphrase
from raftmft.repository.storage.base import ObjectMissing, ObjectUnreadable, Storage, StorageError
from raftmft.text.display import clipped

MAGIC = b"RMFTREPO"
VERSION = 1
CONFIGS = ("config", "config.copy")

# With these parameters, each attempt at a passphrase costs 64 MiB and about half a second.
SCRYPT_N = 1 << 16
SCRYPT_R = 8
SCRYPT_P = 2

KEY_SIZE = 32
NONCE_SIZE = 12
TAG_SIZE = 16
MAX_CONFIG_BYTES = 1 << 12
HEADER = struct.Struct(">8sI")
"""The magic and version with which every object begins."""
_CONFIG = struct.Struct(">8sII16s16s12s80s")
_CHECKED_FROM = HEADER.size + 4
_DIGEST_SIZE = 32
_CLUSTER_MAGIC = b"RMFTRKEY"
_CLUSTER_KEYS = struct.Struct(">8sI16s32s32s32s")


@immutable
class RepositoryKeys:
    """A repository's id and keys. `private_key` is known only after `create` or `unlock`. The repr omits the keys."""

    id: str
    data_key: bytes = field(repr=False)
    public_key: bytes = field(repr=False)
    config_digest: bytes = field(repr=False)
    private_key: bytes | None = field(default=None, repr=False)

    def for_cluster(self) -> bytes:
        """Encodes everything but the private key. The result is a secret."""
        return _CLUSTER_KEYS.pack(
            _CLUSTER_MAGIC, VERSION, bytes.fromhex(self.id), self.data_key, self.public_key, self.config_digest
        )

    @classmethod
    def from_cluster(cls, encoded: bytes) -> RepositoryKeys:
        """Decodes the result of `for_cluster`. Raises RepositoryError."""
        if len(encoded) != _CLUSTER_KEYS.size or not encoded.startswith(HEADER.pack(_CLUSTER_MAGIC, VERSION)):
            raise RepositoryError(
                "the stored keys of this backup target are damaged; remove the target and add it "
                "again with its passphrase"
            )
        _, _, repository_id, data_key, public_key, config_digest = _CLUSTER_KEYS.unpack(encoded)
        return cls(repository_id.hex(), data_key, public_key, config_digest)

    def cipher(self, name: str) -> AESGCM:
        """Returns the cipher of one object. Its key binds the object to its name and to this repository."""
        return AESGCM(hmac.digest(self.data_key, f"{self.id}/{name}".encode(), "sha256"))

    def seal(self, name: str, secret: bytes) -> bytes:
        """Encrypts a secret for the object `name`, so that only the private key can decrypt it."""
        ephemeral = X25519PrivateKey.generate()
        public = ephemeral.public_key().public_bytes_raw()
        shared = ephemeral.exchange(X25519PublicKey.from_public_bytes(self.public_key))
        return public + self._seal_cipher(shared, public, name).encrypt(bytes(NONCE_SIZE), secret, None)

    def unseal(self, name: str, sealed: bytes) -> bytes:
        """Decrypts the result of `seal`. Raises RepositoryError."""
        if self.private_key is None:
            raise RepositoryError("the cluster key in a snapshot can only be decrypted with the passphrase")
        public = sealed[:KEY_SIZE]
        try:
            private = X25519PrivateKey.from_private_bytes(self.private_key)
            shared = private.exchange(X25519PublicKey.from_public_bytes(public))
            return self._seal_cipher(shared, public, name).decrypt(bytes(NONCE_SIZE), sealed[KEY_SIZE:], None)
        except InvalidTag, ValueError:
            raise ObjectDamaged(f"the cluster key in {name} cannot be decrypted; choose another snapshot") from None

    def _seal_cipher(self, shared: bytes, ephemeral: bytes, name: str) -> AESGCM:
        return AESGCM(hmac.digest(shared, ephemeral + self.public_key + f"{self.id}/{name}".encode(), "sha256"))


def exists(storage: Storage) -> bool:
    """Returns whether the location has either copy of a repository's config, intact or not."""
    return any(read_config(storage, name) is not None for name in CONFIGS)


def create(storage: Storage, passphrase: str) -> RepositoryKeys:
    """Creates a repository in an empty location. Raises RepositoryError if the location contains anything."""
    if exists(storage):
        raise RepositoryError(
            f"{storage} already contains a backup repository; open it with its passphrase, or choose another location"
        )
    for name, _ in storage.list(""):
        raise RepositoryError(
            f"{storage} is not a backup repository and is not empty (it contains "
            f"{clipped(name, 80)!r}); choose an empty directory or prefix"
        )
    secret = os.urandom(KEY_SIZE) + X25519PrivateKey.generate().private_bytes_raw()
    config = _new_config(os.urandom(16), secret, passphrase)
    # scrypt takes long enough for another cluster to create a repository here, whose config must not be replaced.
    if not exists(storage):
        for name in CONFIGS:
            storage.put(name, config)
    if any(read_config(storage, name) != config for name in CONFIGS):
        raise RepositoryError(
            f"another process created a repository in {storage} at the same time; give each cluster its own location"
        )
    return _keys_of(config, secret)


def unlock(storage: Storage, passphrase: str) -> RepositoryKeys:
    """Decrypts the keys from either copy of the config. Raises NoRepository, ObjectDamaged or WrongPassphrase."""
    for config in _intact_configs(storage):
        if (keys := decrypted(config, passphrase)) is not None:
            return keys
    raise WrongPassphrase(
        f"the passphrase is wrong for the repository in {storage}; use the backup target's current "
        "passphrase, or for a copy, the one that it had when it was copied"
    )


def check_id(storage: Storage, keys: RepositoryKeys) -> None:
    """Raises NoRepository or ObjectDamaged unless an intact config has this id. configs.py also authenticates it."""
    advice = ". If the repository is lost, remove the backup target and add it again"
    if keys.id not in map(id_in, _intact_configs(storage, advice)):
        raise NoRepository(
            f"{storage} contains a different repository than the expected one ({keys.id}); check the "
            "location, or remove the backup target and add it again"
        )


def decrypted(config: bytes, passphrase: str) -> RepositoryKeys | None:
    """Returns the keys in an intact config, or None if the passphrase is wrong."""
    *_, repository_id, salt, nonce, ciphertext = _CONFIG.unpack(config)
    try:
        associated = config[: HEADER.size] + repository_id
        return _keys_of(config, _passphrase_cipher(passphrase, salt).decrypt(nonce, ciphertext, associated))
    except InvalidTag:
        return None


def encrypted(keys: RepositoryKeys, passphrase: str) -> bytes:
    """Returns a new config with these keys, which must include the private key."""
    assert keys.private_key is not None
    return _new_config(bytes.fromhex(keys.id), keys.data_key + keys.private_key, passphrase)


def id_in(config: bytes) -> str:
    """Returns the repository id in a config, or "" if the config is damaged."""
    if len(config) != _CONFIG.size:
        return ""
    magic, version, checksum, repository_id, *_ = _CONFIG.unpack(config)
    return (
        repository_id.hex()
        if (magic, version, checksum) == (MAGIC, VERSION, zlib.crc32(config[_CHECKED_FROM:]))
        else ""
    )


def identity_of(cluster_keys: bytes) -> bytes:
    """Returns the part of a result of `for_cluster` that a change of the passphrase leaves as it is."""
    return cluster_keys[:-_DIGEST_SIZE]


def read_config(storage: Storage, name: str) -> bytes | None:
    """Returns one of CONFIGS without checking it, None if it is missing, or b"" if only the other one can be read."""
    try:
        return storage.get(name, 0, MAX_CONFIG_BYTES)
    except ObjectMissing:
        return None
    except ObjectUnreadable as error:
        try:
            storage.get(CONFIGS[name == CONFIGS[0]], 0, MAX_CONFIG_BYTES)
        except StorageError:
            raise StorageError(str(error)) from None  # The whole location is affected.
        return b""


def _intact_configs(storage: Storage, if_empty: str = "") -> list[bytes]:
    """Returns the distinct configs that pass their checksum, or raises the reason why there is none.

    `if_empty` is appended to the error for a location without any config.
    """
    found = [config for name in CONFIGS if (config := read_config(storage, name)) is not None]
    if not found:
        raise NoRepository(
            f"{storage} contains no backup repository; check the location, and that it is mounted" + if_empty
        )
    if intact := list(filter(id_in, found)):
        return list(dict.fromkeys(intact))
    versions = {
        HEADER.unpack_from(config)[1] for config in found if len(config) >= HEADER.size and config.startswith(MAGIC)
    }
    if not versions:
        raise NoRepository(f"the config in {storage} is not that of a raftmft backup repository; check the location")
    if VERSION not in versions:
        raise ObjectDamaged(
            f"{storage} has repository format {max(versions)}, but this version supports format "
            f"{VERSION}: use the version that wrote it"
        )
    raise ObjectDamaged(
        f"config and config.copy in {storage} are both damaged or missing; restore one of them from a "
        "copy of the repository"
    )


def _new_config(repository_id: bytes, secret: bytes, passphrase: str) -> bytes:
    header = HEADER.pack(MAGIC, VERSION)
    salt = os.urandom(16)
    nonce = os.urandom(NONCE_SIZE)
    ciphertext = _passphrase_cipher(passphrase, salt).encrypt(nonce, secret, header + repository_id)
    rest = repository_id + salt + nonce + ciphertext
    return header + zlib.crc32(rest).to_bytes(4) + rest


def _keys_of(config: bytes, secret: bytes) -> RepositoryKeys:
    data_key = secret[:KEY_SIZE]
    private_key = secret[KEY_SIZE:]
    public_key = X25519PrivateKey.from_private_bytes(private_key).public_key().public_bytes_raw()
    return RepositoryKeys(_CONFIG.unpack(config)[3].hex(), data_key, public_key, blake3(config).digest(), private_key)


def _passphrase_cipher(passphrase: str, salt: bytes) -> AESGCM:
    return AESGCM(Scrypt(salt, KEY_SIZE, SCRYPT_N, SCRYPT_R, SCRYPT_P).derive(password_of(passphrase).encode()))
