"""Makes the account at the CA match the settings.

A key is committed before it is registered, and the account's URL afterward. From then on only that URL is used, because
some CAs refuse to look a key up, and others accept a binding only once. A CA ignores the binding for a key that it
knows, so another binding needs another key. That key replaces the working one only after the CA has accepted it.
"""

from __future__ import annotations

import logging

from raftmft.cluster.certificates import make_key
from raftmft.core.acme.commands import AcmeAccountSave, AcmeNextKey
from raftmft.core.acme.state import ACCOUNT_KEY, EAB_KEY, AcmeState
from raftmft.features.acme.client import AcmeClient, AcmeError, Directory, Send
from raftmft.features.acme.job_state import JobState

log = logging.getLogger(__name__)

_MAY_MEAN_UNKNOWN = ("accountDoesNotExist", "unauthorized", "malformed")


class AcmeAccount:
    """The account of one attempt. All methods raise RaftmftError."""

    def __init__(self, state: JobState, send: Send, directory: Directory) -> None:
        self._state = state
        self._send = send
        self._directory = directory
        self._spec = state.read().spec
        self._contact = [f"mailto:{self._spec['contact']}"] if self._spec["contact"] else []
        self._has_registered = False

    async def log_in(self) -> AcmeClient:
        """Registers an account if one is needed. If the CA refuses, the previous one renews a due certificate."""
        acme = self._state.read()
        key = self._state.open(ACCOUNT_KEY, acme.sealed_account_key)
        if key is None or not acme.has_account:
            return await self._register_next()
        if acme.needs_other_account:
            try:
                return await self._register_next()
            except AcmeError as error:
                if not error.allows_fallback:
                    raise
                if acme.certificate is None or self._state.now_ms() < acme.certificate.renew_ms:
                    error.advice += f"; the previous account renews the certificate when it is due; {_undoing(acme)}"
                    raise
                log.warning("the previous ACME account renews the certificate, because %s", error)
        return AcmeClient(self._send, self._directory, key, acme.account_url)

    async def send_contact(self, client: AcmeClient) -> None:
        """Sets the account's contact to that of the settings."""
        await client.post(
            client.account_url, {"contact": self._contact}, "the contact", "give another address with --contact"
        )

    async def update_contact(self, client: AcmeClient) -> None:
        """Sends the contact if the CA may have another. A refusal does not stop the order; a later job reports it."""
        acme = self._state.read()
        is_outdated = acme.needs_other_contact if acme.registration else self._contact and not self._has_registered
        if is_outdated and not acme.needs_other_account and await self._try_contact(client):
            await self._save(client, acme.sealed_account_key)

    async def recover(self, client: AcmeClient, error: AcmeError) -> None:
        """Registers the key again if `error` may mean that the CA has lost the account. Otherwise, raises `error`.

        A deactivated account is not replaced automatically, because someone has decided that it must not order.
        """
        acme = self._state.read()
        may_be_unknown = error.is_refusal and error.problem in _MAY_MEAN_UNKNOWN
        if not may_be_unknown or self._has_registered or acme.needs_other_account:
            raise error
        try:
            await self._register(client, may_exist=True)
        except AcmeError as second:
            if error.problem == "accountDoesNotExist" or not second.is_refusal:
                raise
            error.advice = "if the account is deactivated, run raftmft https acme renew --new-account"
            raise error from None
        await self._save(client, acme.sealed_account_key)

    async def _register_next(self) -> AcmeClient:
        state = self._state
        acme = self._state.read()
        # Without a binding, one key serves all CAs, so that a return to a CA finds the account there.
        keeps_key = not acme.is_account_requested and not (acme.account_url and self._spec["eab_kid"])
        sealed = acme.sealed_next_key or (acme.sealed_account_key if keeps_key else "")
        stored_key = state.open(ACCOUNT_KEY, sealed)
        key = stored_key or make_key()
        if stored_key is None:
            sealed = (await state.seal(ACCOUNT_KEY, key)).hex()
            await state.commit(AcmeNextKey(*state.attempt, bytes.fromhex(sealed)))
        client = AcmeClient(self._send, self._directory, key)
        await self._register(client, may_exist=stored_key is not None)
        await self._save(client, sealed)
        return client

    async def _register(self, client: AcmeClient, *, may_exist: bool) -> None:
        spec = self._spec
        eab_key = self._state.open(EAB_KEY, self._state.read().sealed_eab_key)
        try:
            if spec["eab_kid"] and not eab_key:
                # The CA would answer with the same status.
                raise AcmeError(
                    "the key of the external account is not available", "give it with --eab-key-file", status=401
                )
            is_new = await client.register(self._contact, spec["agree_terms"], spec["eab_kid"], eab_key or b"")
        except AcmeError as error:
            # An attempt that died before it stored the URL may have used up the binding.
            if not (may_exist and error.is_refusal and await client.find_account()):
                raise
            is_new = False
        self._has_registered = True
        if self._contact and not is_new:  # the CA has ignored the fields of the request
            await self._try_contact(client)

    async def _try_contact(self, client: AcmeClient) -> bool:
        try:
            await self.send_contact(client)
        except AcmeError as error:
            if not error.allows_fallback:
                raise
            log.warning("the contact of the ACME account is unchanged: %s", error)
            return False
        return True

    async def _save(self, client: AcmeClient, sealed_key: str) -> None:
        state = self._state
        await state.commit(AcmeAccountSave(*state.attempt, bytes.fromhex(sealed_key), client.account_url))


def _undoing(acme: AcmeState) -> str:
    if acme.registration and not acme.is_account_requested:
        return f"to keep that account, give --eab-kid {acme.registration.eab_kid or 'none'}"
    return "to keep that account, run raftmft https acme renew --keep-account"
