"""Uploads with the Python library that the argument names. ../uploaders.py describes the environment."""

import ftplib
import os
import sys
from pathlib import Path


def with_aioftp(env):
    import asyncio
    import logging

    import aioftp

    async def upload():
        async with aioftp.Client.context(
            env["HOST"], int(env["PORT"]), env["NAME"], env["PASSWORD"], upgrade_to_tls=True
        ) as client:
            if env["RESUME"] and await client.exists(env["REMOTE"]):
                stored = int((await client.stat(env["REMOTE"]))["size"])
                async with client.upload_stream(env["REMOTE"], offset=stored) as stream:
                    await stream.write(Path(env["LOCAL"]).read_bytes()[stored:])
            else:
                await client.upload(env["LOCAL"], env["REMOTE"], write_into=True)

    logging.basicConfig(level=logging.DEBUG, format="%(message)s")
    asyncio.run(upload())


def with_fsspec(env):
    import fsspec

    if env["URL"].startswith("https"):
        url = env["URL"].replace("//", "//{NAME}:{PASSWORD}@".format_map(env))
        fsspec.filesystem("https").put_file(env["LOCAL"], url, method="put")
    else:
        fsspec.filesystem(
            "ftp", host=env["HOST"], port=int(env["PORT"]), username=env["NAME"], password=env["PASSWORD"], tls=True
        ).put(env["LOCAL"], env["REMOTE"])


def with_smart_open(env):
    import smart_open

    with smart_open.open("ftps://{NAME}:{PASSWORD}@{HOST}:{PORT}{REMOTE}".format_map(env), "wb") as remote:
        remote.write(Path(env["LOCAL"]).read_bytes())


def with_urllib(env):
    from urllib import request

    passwords = request.HTTPPasswordMgrWithDefaultRealm()
    passwords.add_password(None, env["URL"], env["NAME"], env["PASSWORD"])
    opener = request.build_opener(request.HTTPBasicAuthHandler(passwords))
    opener.open(request.Request(env["URL"], Path(env["LOCAL"]).read_bytes(), method="PUT")).close()


if __name__ == "__main__":
    ftplib.FTP.debugging = 1
    globals()[f"with_{sys.argv[1]}"](os.environ)
