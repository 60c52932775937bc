"""The admin API's limits of keys and authorities of user certificates."""

from __future__ import annotations

from pathlib import Path

from raftmft.core.audit.formats import iso
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.features.accounts.api.user_cas import UserCasApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.node.api.guard import LOCAL
from tests.support.node.api_world import NOW_MS, Client, World

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA me@here"


async def test_keys_are_given_limits_and_shown_with_them(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.rise()
    client = Client(UsersApi(world.state, world).operations())  # type: ignore[arg-type]
    await client.do("POST", "/api/v1/users", {"name": "ann"})
    keys = "/api/v1/users/ann/keys"
    for body, says in (
        ({"from": "gate.example.com"}, "host names"),
        ({"expires": "2001-01-01"}, "expired already"),
        ({"expires": "soon"}, "a time like"),
        ({"from": '::1",restrict,from="::2'}, ""),
        *(({"from": nothing}, "from is empty") for nothing in ("", " ", ",", " ; ")),
    ):
        status, line = await client.refused("POST", keys, {"key": KEY, **body})
        assert status == 400 and says in line
        assert (await client.get(keys))["keys"] == [], "an empty limit must not be none"
    await client.do(
        "POST", keys, {"key": f"no-pty {KEY}", "from": "[192.0.2.0/24]; !192.0.2.7", "expires": "2027-03-01"}
    )
    (key,) = (await client.get(keys))["keys"]
    assert key == {
        "fingerprint": parse_key(KEY)[1],
        "key": KEY,
        "from": ["192.0.2.0/24", "!192.0.2.7/32"],
        "expires": "2027-03-01T00:00:00.000Z",
        "type": "ED25519",
        "bits": 256,
        "comment": "".join(KEY.split(" ", 2)[2:]),
    }


async def test_authorities_are_added_listed_revoked_and_removed(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.rise()
    client = Client(UserCasApi(world.state, world).operations())  # type: ignore[arg-type]
    cas = "/api/v1/user-cas"
    fingerprint = (await client.do("POST", cas, {"name": "staff", "key": KEY}))["fingerprint"]
    assert (await client.refused("POST", cas, {"name": "staff", "key": KEY}))[0] == 409
    for body in ({"serial": 7}, {"key_id": "ann\n\u00e9"}, {"key": fingerprint}):
        await client.do("POST", f"{cas}/staff/revoked", body)
    await client.do("POST", f"{cas}/staff/revoked", {"serial": 7, "lift": True})
    for wrong in ({}, {"serial": 1, "key_id": "x"}, {"serial": 0}, {"key": "x"}):
        assert (await client.refused("POST", f"{cas}/staff/revoked", wrong))[0] == 400
    assert await client.get(cas) == {
        "user_cas": [
            {
                "name": "staff",
                "fingerprint": fingerprint,
                "key": KEY,
                "since": iso(NOW_MS),
                "by": LOCAL.actor,
                "revoked": ["id ann\\u000a\u00e9", f"key {fingerprint}"],
            }
        ]
    }
    await client.do("DELETE", f"{cas}/staff")
    assert await client.get(cas) == {"user_cas": []}
    assert (await client.refused("DELETE", f"{cas}/staff"))[0] == 404
