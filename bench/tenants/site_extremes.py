"""The rush of logins and the slow uploads of the benchmark `site`."""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import secrets
import time
from collections import Counter
from contextlib import AsyncExitStack

import asyncssh

from bench.tenants.site_clients import ERRORS, Denied, sftp_session
from bench.tenants.site_mix import KEY_POLL, PUT, VISIT_LIMIT_S, Kind, Outcomes, Site, Visit, partners_for

BLOCK_BYTES = 32768
SLOW_BYTES_PER_S = 50_000
RETRY_AFTER_S = (5.0, 15.0)
TRANSFERS = 6
TRANSFER_PAUSE_S = 0.2
DOWNLOAD_BLOCKS = 64
PASSWORD_PROTOCOLS = ("sftp", "sftp", "sftp", "ftps", "https")


def _senders(site: Site, count: int) -> list[Visit]:
    return [Visit(PUT, one) for one in itertools.islice(itertools.cycle(partners_for(PUT, site.partners)), count)]


async def _poll_with_one_retry(site: Site, visit: Visit, outcomes: Outcomes) -> str:
    began = time.monotonic()
    for success, pause_s in (("at_once", 0), ("retried", random.Random(visit.partner.number).uniform(*RETRY_AFTER_S))):
        await asyncio.sleep(pause_s)
        try:
            await site.visit(visit)
        except ERRORS as error:
            outcomes.errors[f"{visit.kind}: {error!r}"] += 1
            if isinstance(error, Denied):
                return "denied"
        else:
            outcomes.spans.append((began, time.monotonic()))
            return success
    return "unserved"


async def _is_cut(file: asyncssh.SFTPClientFile, is_upload: bool, polls: asyncio.Future, outcomes: Outcomes) -> bool:
    """Continues a transfer until the polls are over."""
    try:
        for block in itertools.takewhile(lambda _: not polls.done(), itertools.cycle(range(DOWNLOAD_BLOCKS))):
            request = file.write(os.urandom(BLOCK_BYTES)) if is_upload else file.read(BLOCK_BYTES, block * BLOCK_BYTES)
            await asyncio.wait_for(request, VISIT_LIMIT_S)
            await asyncio.sleep(TRANSFER_PAUSE_S)
        await asyncio.wait_for(file.close(), VISIT_LIMIT_S)
    except ERRORS as error:
        outcomes.errors[f"running transfer: {error!r}"] += 1
        return True
    return False


async def rush(site: Site, outcomes: Outcomes) -> dict[str, float]:
    """Lets all partners poll at the same moment, beside uploads and downloads. Returns the counts of the results."""
    protocols = itertools.cycle(PASSWORD_PROTOCOLS)
    visits = [
        Visit(Kind(next(protocols), "poll", "password") if partner.password_hash else KEY_POLL, partner)
        for partner in site.partners
    ]
    async with AsyncExitStack() as sessions:
        transfers = []
        for number, sender in enumerate(_senders(site, TRANSFERS)):
            sftp = await sessions.enter_async_context(sftp_session(site.login(sender)))
            name, is_upload = f"running{number}", number % 2 == 0
            if not is_upload:
                async with sftp.open(name, "wb") as file:
                    await file.write(os.urandom(DOWNLOAD_BLOCKS * BLOCK_BYTES))
            transfers.append((await sftp.open(name, "wb" if is_upload else "rb"), is_upload))
        began = time.monotonic()
        polls = asyncio.gather(*(_poll_with_one_retry(site, visit, outcomes) for visit in visits))
        cut = sum(await asyncio.gather(*(_is_cut(*transfer, polls, outcomes) for transfer in transfers)))
        results = Counter(await polls)
        return {
            **{result: results[result] for result in ("at_once", "retried", "denied", "unserved")},
            "transfers_cut": cut,
            "seconds": time.monotonic() - began,
        }


async def slow_uploads(site: Site, count: int, size: int) -> None:
    """Uploads `count` files at once, each at SLOW_BYTES_PER_S. They begin at different times within a second."""

    async def upload(number: int, sender: Visit) -> None:
        await asyncio.sleep(number / count)
        async with sftp_session(site.login(sender)) as sftp, sftp.open(secrets.token_hex(6), "wb") as file:
            began = time.monotonic()
            for offset in range(0, size, BLOCK_BYTES):
                await asyncio.sleep(began + offset / SLOW_BYTES_PER_S - time.monotonic())
                await file.write(os.urandom(min(BLOCK_BYTES, size - offset)))

    await asyncio.gather(*itertools.starmap(upload, enumerate(_senders(site, count))))
