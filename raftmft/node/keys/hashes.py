"""Verifies password hashes: those that raftmft creates, and those imported from another server.

A hash specifies its own cost, and anyone who knows the user's name can make a node pay that cost. Each hash is
therefore parsed first, and one that exceeds a limit is never computed. The limits correspond to about one second on one
core for a typical password. The system's libcrypt computes the crypt(5) family. All slow work releases the GIL.
"""

from __future__ import annotations

import base64
import ctypes
import functools
import hashlib
import hmac
import re
from collections.abc import Callable

import bcrypt
from argon2 import PasswordHasher
from argon2.exceptions import Argon2Error

MAX_HASH_CHARS = 512
MAX_MEMORY_KIB = 256 * 1024
MAX_ARGON2_WORK_KIB = 1024 * 1024
"""Memory times passes."""
MAX_ARGON2_LANES = 16
MAX_BCRYPT_COST = 14
MAX_CRYPT_ROUNDS = 1_000_000
MAX_PBKDF2_ROUNDS = 2_000_000
"""Iterations times the number of output blocks."""
BCRYPT_PASSWORD_BYTES = 72
"""bcrypt uses only this many bytes, and its library rejects longer passwords."""
CRYPT_DATA_BYTES = 1 << 18
"""The buffer for `struct crypt_data`: 32 KiB in libxcrypt, a little over 128 KiB in glibc's libcrypt."""

_DIGITS = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_DIGIT = "[./0-9A-Za-z]"
_BASE64 = "[+/0-9A-Za-z]"
_SALT = r"(?:(?![$:;*!\\])[!-~])"
_COUNT = "([1-9][0-9]{0,9})"
_ROUNDS = r"(?:rounds=([1-9][0-9]{3,9})\$|(?!rounds=))"
_RESET_HINT = "give the user a new password"

Check = Callable[[bytes], bool]


class _Unusable(ValueError):
    """A hash cannot be used. The message does not quote the hash."""


def password_matches(stored: str, password: str) -> bool:
    """Whether the password matches the hash; False if the hash is unusable. This is slow, so call it in a thread."""
    try:
        return _check_of(stored)(password.encode())
    except ValueError, Argon2Error:
        return False


def problem_of(stored: str) -> str | None:
    """Returns why this host cannot verify the hash, or None. This is cheap, and the line does not quote the hash."""
    try:
        _check_of(stored)
    except _Unusable as error:
        return str(error)
    return None


def is_hash(text: str) -> bool:
    """Whether the text starts like a hash of a supported scheme."""
    return any(re.match(start, text) for _, start, _, _ in _SCHEMES)


def _check_of(stored: str) -> Check:
    for name, start, rest, read in _SCHEMES:
        if re.match(start, stored):
            match = re.fullmatch(start + rest, stored) if len(stored) <= MAX_HASH_CHARS else None
            if match is None:
                raise _Unusable(
                    f"the {name} password hash is damaged or in an unsupported form; copy the complete "
                    f"hash, or {_RESET_HINT}"
                )
            return read(match)
    raise _Unusable(f"the password hash is not one of {', '.join(scheme[0] for scheme in _SCHEMES)}; {_RESET_HINT}")


def _bound(what: str, value: int, most: int) -> None:
    if value > most:
        raise _Unusable(
            f"the password hash is too expensive to verify ({what}: {value}, at most {most}); {_RESET_HINT}"
        )


def _argon2(match: re.Match[str]) -> Check:
    memory_kib, passes, lanes = map(int, match.groups())
    _bound("KiB of memory", memory_kib, MAX_MEMORY_KIB)
    _bound("KiB of memory times passes", memory_kib * passes, MAX_ARGON2_WORK_KIB)
    _bound("lanes", lanes, MAX_ARGON2_LANES)
    return lambda password: PasswordHasher().verify(match[0], password)


def _bcrypt(match: re.Match[str]) -> Check:
    _bound("cost", int(match[1]), MAX_BCRYPT_COST)
    return lambda password: (
        b"\0" not in password and bcrypt.checkpw(password[:BCRYPT_PASSWORD_BYTES], match[0].encode())
    )


def _pbkdf2(match: re.Match[str]) -> Check:
    """Parses SFTPGo's format, in which the salt is plain text unless the scheme's name contains b64salt."""
    is_encoded, digest, rounds, salt_text, wanted_text = match.groups()
    try:
        salt = base64.b64decode(salt_text, validate=True) if is_encoded else salt_text.encode()
        wanted = base64.b64decode(wanted_text, validate=True)
    except ValueError:
        raise _Unusable(f"the pbkdf2 password hash is damaged or not in SFTPGo's format; {_RESET_HINT}") from None
    blocks = -(-len(wanted) // hashlib.new(digest).digest_size)
    _bound("rounds", int(rounds) * blocks, MAX_PBKDF2_ROUNDS)
    return lambda password: hmac.compare_digest(
        hashlib.pbkdf2_hmac(digest, password, salt, int(rounds), len(wanted)), wanted
    )


def _yescrypt(match: re.Match[str]) -> Check:
    """Parses the form from crypt_gensalt(3): one digit each for log2(N) - 1 and r - 1. It needs 128 N r bytes."""
    log_n, r = (_DIGITS.index(digit) + 1 for digit in match.groups())
    _bound("KiB of memory", (r << log_n) // 8, MAX_MEMORY_KIB)
    return _by_libcrypt(match[0], "$y$j75$salt")


def _sha_crypt(match: re.Match[str]) -> Check:
    _bound("rounds", int(match[1] or 0), MAX_CRYPT_ROUNDS)
    return _by_libcrypt(match[0], f"{match[0][:3]}rounds=1000$salt")


def _md5_crypt(match: re.Match[str]) -> Check:
    return _by_libcrypt(match[0], "$1$salt")


def _by_libcrypt(stored: str, cheap_setting: str) -> Check:
    if not _is_computed(cheap_setting):
        raise _Unusable(
            f"this host's libcrypt cannot check hashes that begin with {stored[:3]}; install libxcrypt "
            f"(Debian: libcrypt1), or {_RESET_HINT}"
        )
    # C would treat a zero byte as the end of the password.
    return lambda password: b"\0" not in password and hmac.compare_digest(_crypt(password, stored), stored.encode())


@functools.cache
def _is_computed(setting: str) -> bool:
    return _crypt(b"", setting).startswith(setting.encode())


def _crypt(password: bytes, setting: str) -> bytes:
    """crypt_r(3). On failure the result is empty or begins with "*"."""
    function = _crypt_r()
    data = ctypes.create_string_buffer(CRYPT_DATA_BYTES)
    return (function(password, setting.encode(), data) if function is not None else None) or b""


@functools.cache
def _crypt_r() -> Callable[..., bytes | None] | None:
    for library in ("libcrypt.so.1", "libcrypt.so.2", None):  # musl has it in the C library itself
        try:
            function = ctypes.CDLL(library).crypt_r
        except OSError, AttributeError:
            continue
        function.argtypes = (ctypes.c_char_p, ctypes.c_char_p, ctypes.c_void_p)
        function.restype = ctypes.c_char_p
        return function
    return None


_SCHEMES: tuple[tuple[str, str, str, Callable[[re.Match[str]], Check]], ...] = (
    (
        "argon2",
        r"\$argon2(?:id|i|d)\$",
        rf"(?:v=1[69]\$)?m={_COUNT},t={_COUNT},p={_COUNT}\${_BASE64}{{11,}}\${_BASE64}{{16,}}",
        _argon2,
    ),
    ("yescrypt", r"\$y\$", rf"j([./0-9A-Za-j])([./0-9A-Za-j])\${_DIGIT}{{0,86}}\${_DIGIT}{{43}}", _yescrypt),
    ("sha512-crypt", r"\$6\$", rf"{_ROUNDS}{_SALT}{{0,16}}\${_DIGIT}{{86}}", _sha_crypt),
    ("sha256-crypt", r"\$5\$", rf"{_ROUNDS}{_SALT}{{0,16}}\${_DIGIT}{{43}}", _sha_crypt),
    ("md5-crypt", r"\$1\$", rf"{_SALT}{{0,8}}\${_DIGIT}{{22}}", _md5_crypt),
    ("bcrypt", r"\$2[aby]\$", rf"(0[4-9]|[1-3][0-9])\${_DIGIT}{{21}}[.Oeu]{_DIGIT}{{31}}", _bcrypt),
    ("pbkdf2", r"\$pbkdf2-(b64salt-)?(sha1|sha256|sha512)\$", rf"{_COUNT}\$([^$]*)\$({_BASE64}{{22,}}=*)", _pbkdf2),
)
"""For each scheme: its name, patterns for the prefix and the rest of a hash, and a function that reads the match."""
