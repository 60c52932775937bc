"""Builds dumps of SFTPGo's users and folders."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from raftmft.features.accounts.importing.findings import Fields
from tests.support.accounts.import_samples import write

FOLDERS = [{"name": "pool", "mapped_path": "/srv/pool"}, {"name": "own", "mapped_path": "/srv/own/%username%"}]
POOL = {"name": "pool", "virtual_path": "/pool"}


def user(name: str = "acme", **more: Any) -> Fields:
    return {
        "id": 1,
        "username": name,
        "status": 1,
        "home_dir": f"/srv/{name}",
        "permissions": {"/": ["*"]},
        "total_data_transfer": 0,
        "filters": {"hooks": {"pre_login_disabled": True}},
        **more,
    }


def dump(folder: Path, *users: Fields, **more: Any) -> Path:
    return write(folder / "dump", json.dumps({"users": users, "groups": None, "folders": FOLDERS, **more}, indent=1))
