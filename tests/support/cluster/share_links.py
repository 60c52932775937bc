"""Creates and lists share links on a real cluster."""

from __future__ import annotations

import json


def create(owner, path, **terms):
    """Returns the path of a new link's URL, and its id."""
    answer = owner.post("/api/links", json={"path": path, **terms})
    assert answer.status_code == 201, answer.text
    return f"/s/{answer.json()['token']}", answer.json()["id"]


def listed(cluster, *words):
    return json.loads(cluster.run(*words, "-o", "json").stdout)
