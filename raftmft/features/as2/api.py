"""Admin API operations for identities and partners. As with connections, operators read and admins change them."""

from __future__ import annotations

from itertools import islice
from typing import Any

from raftmft.core.as2.agreement import key_of
from raftmft.core.as2.commands import As2ProfileSet
from raftmft.core.as2.profiles import BOTH, ENCRYPTION, IDENTITY, PARTNER, SIGNING, TABLES, Partner, Profile, missing
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.features.accounts.login_check.causes import REFUSAL, described_refusal
from raftmft.features.as2 import certificates, key_files, model
from raftmft.features.as2.problems import problems_of, store_of, warnings_of
from raftmft.features.as2.receiving import refusals_of
from raftmft.node.api.fields import Field, fields_of, read_resource, validating
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.paging import PagedList
from raftmft.node.config.common.spelling import new_name
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.as2_certificates import CERTIFICATE, described
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected

_FILES = {
    IDENTITY: (
        Field(
            "certificate",
            "text",
            "PEM text, or a PEM, DER, PKCS #7 or PKCS #12 file in base64; default: generate a certificate",
            most=model.MAX_FILE_CHARS,
        ),
        Field("key", "text", "likewise the private key, if it is separate; never shown", most=model.MAX_FILE_CHARS),
        Field("passphrase", "text", "the passphrase of the private key; it is not stored"),
        Field("bits", "whole", f"the size of a generated key; default: {key_files.DEFAULT_BITS}", low=2048, high=4096),
        Field(
            "days",
            "whole",
            f"the validity of a generated certificate; default: {key_files.DEFAULT_DAYS}",
            low=1,
            high=3660,
        ),
    ),
    PARTNER: (
        Field("certificate", "text", "PEM text, or a PEM, DER or PKCS #7 file in base64", most=model.MAX_FILE_CHARS),
        Field("usage", "text", "default: what the certificate declares", choices=(BOTH, SIGNING, ENCRYPTION)),
    ),
}
_LISTS = {
    IDENTITY: PagedList("identities", TABLES[IDENTITY], searched={"AS2 ID": "as2_id"}),
    PARTNER: PagedList(
        "partners",
        TABLES[PARTNER],
        searched={"AS2 ID": "as2_id"},
        of_user=lambda view, user: store_of(view).partners_of(user),
    ),
}


class ProfilesApi:
    """The operations behind `raftmft as2 identity` or `raftmft as2 partner`, depending on `kind`."""

    def __init__(self, kind: str, machine: Machine, epoch: Epoch, vault: Vault) -> None:
        self._kind = kind
        self._machine = machine
        self._epoch = epoch
        self._vault = vault
        self._profiles = machine.as2.profiles
        self._model = model.MODELS[kind]
        self._paged = _LISTS[kind]

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        things = self._paged.things
        noun = f"an AS2 {self._kind}"
        files = _FILES[self._kind]
        every = f"{V1}/as2/{things}"
        one = f"{V1}/as2/{things}/{{name}}"
        shown = {
            "name": str,
            **{name: type(value) for name, value in self._model.defaults().items()},
            "certificates": [CERTIFICATE],
            "used_by": [str],
            "problems": [str],
            "refusals": [REFUSAL],
        }
        saved = {**shown, "warnings": [str]}
        unknown = ApiOperation(
            "GET",
            f"{V1}/as2/unknown-senders",
            "List the recent AS2 requests that matched no partner",
            self._list_unknown,
            {"refusals": [REFUSAL]},
            OPERATOR,
        )
        return [
            *([unknown] if self._kind == PARTNER else []),
            ApiOperation(
                "GET",
                every,
                f"List the AS2 {things}",
                self._list,
                {things: [shown]},
                OPERATOR,
                query=self._paged.fields,
            ),
            ApiOperation(
                "POST",
                every,
                f"Add {noun}",
                self._add,
                saved,
                body=(Field("name", "text", "its name", required=True), *fields_of(self._model), *files),
            ),
            ApiOperation("GET", one, f"Show {noun}", self._show, shown, OPERATOR),
            ApiOperation("PATCH", one, f"Change fields of {noun}", self._set, saved, body=fields_of(self._model)),
            ApiOperation("DELETE", one, f"Remove {noun} that nothing uses", self._remove, {}),
            ApiOperation(
                "POST", f"{one}/certificates", f"Add a certificate to {noun}", self._add_certificate, saved, body=files
            ),
            ApiOperation(
                "POST",
                f"{one}/certificates/{{fingerprint}}/activate",
                f"Activate a certificate of {noun}",
                self._activate,
                saved,
                body=(Field("at", "time", "the time of the switch; default: now"),),
            ),
            ApiOperation(
                "DELETE",
                f"{one}/certificates/{{fingerprint}}",
                f"Remove a certificate of {noun}",
                self._remove_certificate,
                saved,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        return await listing(
            self._paged.things,
            await self._paged.names(self._machine.path, call.query),
            lambda name: (one := self._profiles.get(self._kind, name)) and self._shown(one),
        )

    async def _list_unknown(self, _: Call) -> Any:
        await self._epoch.barrier()
        return {"refusals": self._refusals(None)}

    async def _show(self, call: Call) -> Any:
        return self._shown(await self._known(call.path["name"]))

    async def _add(self, call: Call) -> Any:
        await self._epoch.barrier()
        with validating():
            before = model.empty(self._kind, new_name("profile", call.body["name"]))
            profile = self._changed(before, call)
            if self._kind == IDENTITY or "certificate" in call.body:
                profile = await self._with_certificates(profile, call.body)
            return await self._save(before, profile, call)

    async def _set(self, call: Call) -> Any:
        before = await self._known(call.path["name"])
        with validating():
            return await self._save(before, self._changed(before, call), call)

    async def _remove(self, call: Call) -> Any:
        profile = await self._known(call.path["name"])
        return await self._epoch.value(As2ProfileSet(self._kind, profile.name, "", profile.version, call.actor))

    async def _add_certificate(self, call: Call) -> Any:
        before = await self._known(call.path["name"])
        with validating():
            return await self._save(before, await self._with_certificates(before, call.body), call)

    async def _activate(self, call: Call) -> Any:
        before = await self._known(call.path["name"])
        with validating():
            chosen = certificates.find(before, call.path["fingerprint"])
            if self._kind == IDENTITY and not key_of(chosen, self._vault.open):
                raise ValueError("the certificate lacks its private key; add it again with the key first")
            profile = certificates.activated(before, chosen, call.body.get("at", 0), now_ms())
            return await self._save(before, profile, call)

    async def _remove_certificate(self, call: Call) -> Any:
        before = await self._known(call.path["name"])
        with validating():
            chosen = certificates.find(before, call.path["fingerprint"])
            return await self._save(before, certificates.removed(before, chosen, now_ms()), call)

    def _changed(self, before: Profile, call: Call) -> Profile:
        identities = list(islice(self._profiles.names(IDENTITY), 2))
        return model.changed(before, read_resource(self._model, call.body), identities)

    async def _with_certificates(self, profile: Profile, body: dict[str, Any]) -> Profile:
        if self._kind == PARTNER:
            new = certificates.in_file(body.get("certificate", ""), body.get("usage", ""))
        elif body.keys() & {"certificate", "key"} and body.keys() & {"bits", "days"}:
            raise ValueError("bits and days apply only to a generated certificate; omit them, or omit the files")
        else:
            new = [await certificates.key_pair(profile.as2_id, body, self._vault)]
        return certificates.added(profile, new, now_ms())

    async def _save(self, before: Profile, profile: Profile, call: Call) -> Any:
        certificates.check(profile)
        await self._epoch.value(As2ProfileSet(self._kind, profile.name, profile.spec(), before.version, call.actor))
        return self._shown(await self._known(profile.name)) | {"warnings": list(warnings_of(before, profile))}

    async def _known(self, name: str) -> Profile:
        await self._epoch.barrier()
        if (profile := self._profiles.get(self._kind, composed(name))) is None:
            raise Rejected(Code.NOT_FOUND, missing(self._kind, name))
        return profile

    def _refusals(self, partner: Partner | None) -> list[dict[str, Any]]:
        rows = refusals_of(self._machine.sessions.refusals, partner)
        return [described_refusal(row, is_for_manager=False) for row in rows]

    def _shown(self, profile: Profile) -> dict[str, Any]:
        return {
            "name": profile.name,
            **model.fields_in(profile),
            "certificates": described(profile, now_ms()),
            "used_by": self._profiles.used_by(self._kind, profile.name),
            "refusals": self._refusals(profile) if isinstance(profile, Partner) else [],
            "problems": list(problems_of(profile, self._machine, self._vault.open)),
        }
