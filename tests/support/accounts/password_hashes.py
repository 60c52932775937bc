"""One password, hashed in each format that an import accepts."""

from __future__ import annotations

import base64
import hashlib

from argon2 import PasswordHasher

PASSWORD = "old pässword"


def pbkdf2(digest: str, size: int) -> str:
    return base64.b64encode(hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), b"pepper", 10, size)).decode()


HASHES = {
    "argon2": PasswordHasher(1, 64, 2).hash(PASSWORD),
    "yescrypt": "$y$j9T$CeZ3VPCsTn5FxAwO0CbDr0$NIRJdUKSLg9wvDGzmEnwC/.zZaNE3LqGRODl2vEUz5A",
    "sha512": "$6$TjKalvkzdJN1t8R.$"
    "8tGQd7hLYUAsSalXCxiyCHfyUXkYOKiheIa47oVfMGJNn9XTr3vFDch/47D72yvRnu2aydpkPbJ/BSXc2STl/.",
    "sha256": "$5$rounds=1000$aerlIACkmFArkPZS$e6hLAgT.r5EpqXL6OBkaF7TELyUILEvvYAzb0OEYGD8",
    "md5": "$1$lUE.0jdf$d/nKJ5h9pLAsxLNevcYAk/",
    "bcrypt": "$2y$04$Oou6MOHp.GuS/MJ1ngUUFeV5qa7P8AYvMGUpNmS33BBL39NPDsZ6a",
    "pbkdf2-sha1": f"$pbkdf2-sha1$10$pepper${pbkdf2('sha1', 32)}",
    "pbkdf2-sha256": f"$pbkdf2-sha256$10$pepper${pbkdf2('sha256', 32)}",
    "pbkdf2-sha512": f"$pbkdf2-sha512$10$pepper${pbkdf2('sha512', 64)}",
    "pbkdf2-b64salt": f"$pbkdf2-b64salt-sha256$10$cGVwcGVy${pbkdf2('sha256', 32)}",
}
