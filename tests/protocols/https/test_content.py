"""Stated checksums, forms, and requests that mean something other than what their route does."""

import asyncio
import base64
import hashlib
from types import SimpleNamespace

import pytest

from raftmft.errors import NotApplied
from raftmft.files.checksums import Checksum, Hashes
from raftmft.files.write.running_digest import RunningDigest
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.https.content import forms, intent
from raftmft.protocols.https.content.digests import parse_checksums
from raftmft.protocols.https.http.heads import parse_head
from raftmft.protocols.https.http.limits import HttpTimings
from raftmft.protocols.https.http.messages import HttpError, HttpRequest

MD5, SHA1, SHA256 = (hashlib.new(name, b"abc").digest() for name in ("md5", "sha1", "sha256"))


def b64(data):
    return base64.b64encode(data).decode()


def test_checksums_are_read_as_clients_write_them():
    for name, value in [
        ("content-md5", b64(MD5)),
        ("content-md5", MD5.hex().upper()),
        ("digest", f"SHA={b64(SHA1)}"),
        ("content-digest", f"unixsum=:AAA=:, sha-256=:{b64(SHA256)}:;a=1"),
        ("digest", "adler32=024d0127"),
        ("upload-checksum", f"sha256 {b64(SHA256.hex().encode())}"),
        ("oc-checksum", f"SHA1:{SHA1.hex()}"),
        ("x-amz-checksum-crc32", "NSRBwg=="),
        ("x-checksum-sha256", SHA256.hex()),
    ]:
        (checksum,) = parse_checksums({name: value})
        hashes = Hashes([checksum.algorithm])
        assert hashes.unmatched([checksum])
        hashes.update(memoryview(b"abc"))
        hashes.copy().verify([checksum])


@pytest.mark.parametrize("value", ["sha-256", "sha-256=::", f"sha-256=:{b64(MD5)}:", "md5=\xff", "unixsum=:AAA=:"])
def test_a_checksum_that_cannot_be_verified_is_refused(value):
    with pytest.raises(HttpError, match="Content-Digest"):
        parse_checksums({"content-digest": value})


def test_a_file_that_was_not_read_back_in_time_is_not_verified():
    digest = RunningDigest(-1, [Checksum("md5", MD5, "a test")])
    digest.update(0, memoryview(b"abc"))
    with pytest.raises(NotApplied):
        digest.verify(4)


def part(parameters, content=b"x"):
    return b"--edge\r\nContent-Disposition: form-data; %b\r\n\r\n%b\r\n" % (parameters.encode(), content)


def read_form(body, step=1 << 17):
    pieces = (body[start : start + step] for start in range(0, len(body), step))

    async def read_body():
        return memoryview(next(pieces, b""))

    async def read():
        form = forms.Form(b"edge", read_body)
        content = b""
        await form.open()
        while piece := await form.read():
            content += piece
        return form.filename, content, form.fields

    return asyncio.run(read())


FILE = part('name="f"; filename="a"')
END = b"--edge--\r\n"


@pytest.mark.parametrize("content", [b"", b"\r\n--edg\r\n-x--edge\r\n"])
def test_a_form_gives_its_file_however_it_is_split(content):
    body = part("name=a") + part("filename=b", content) + part('name=c; filename=""', b"") + END
    for step in (*range(1, 12), len(body)):
        assert read_form(body, step) == (b"b", content, [("a", "x"), ("c", "")])


def test_file_names_are_read_as_clients_write_them():
    for parameters, name in [
        ('filename="à;%22.txt"', 'à;".txt'),
        (r'filename="C:\in\a.txt"', "a.txt"),
        ('filename="../a"', "a"),
        (f'filename="=?utf-8?B?{b64("ü".encode())}?="', "ü"),
        ("filename=u; filename*=utf-8''%C3%BC", "ü"),
    ]:
        assert read_form(part(parameters) + END)[0] == name.encode()


def test_a_form_that_is_cut_or_ambiguous_never_ends_its_file():
    for body in [
        *((FILE + END)[:size] for size in range(len(FILE + END) - 2)),
        FILE + FILE + END,
        part("name=a") + END,
        FILE + part("name=a\r\nContent-Type: multipart/mixed") + END,
        FILE + END + b"rest of the file\r\n" + END,
        FILE + b"--edges\r\n\r\nrest of the file\r\n" + END,
        FILE + part("name=a", bytes(forms.MAX_ENVELOPE_BYTES)) + END,
        FILE + part('filename=""') + END,
    ]:
        with pytest.raises(HttpError):
            read_form(body)


def put(addition, buffered=b""):
    query, header = (addition, "") if addition.startswith("?") else ("", f"{addition}\r\n")
    head = parse_head(f"PUT /files/a{query} HTTP/1.1\r\nHost: x\r\n{header}\r\n".encode())
    return HttpRequest(
        SimpleNamespace(buffered=buffered, timings=HttpTimings()), head, AcceptedClient("client:1", 0, 1.0)
    )


def is_accepted(request):
    try:
        intent.check_change(request)
        intent.check_whole(request.headers)
        intent.check_size([*request.headers.items(), *request.query_fields], 3)
        intent.overwrite_of(request)
    except HttpError:
        return False
    return True


def test_unsupported_parameters_and_headers_that_would_change_an_upload_are_refused():
    assert not [
        one
        for one in (
            "?append",
            "?chunk=0",
            "?offset=3",
            "?partNumber=1",
            "?resumableTotalChunks=2",
            "?flowTotalSize=4",
            "?overwite=false",
            "?no-clobber",
            "?overwrite=never",
            "?overwrite=0&overwrite",
            "?_method=DELETE",
            "?to=/b",
            "?action=mkdir",
            "X-HTTP-Method-Override: PATCH",
            "Upload-Offset: 0",
            "Upload-Length: 4",
            "Upload-Complete: ?0",
            "Content-Range: bytes 0-2/4",
            "Content-Range: bytes 0-3/4",
            "Content-Range: bytes */3",
            "Range: bytes=3-",
            "Content-Encoding: aws-chunked",
            "X-Amz-Decoded-Content-Length: 1",
            "X-Amz-Copy-Source: /b",
            "Content-Transfer-Encoding: base64",
            "Content-Type: application/offset+octet-stream",
        )
        if is_accepted(put(one))
    ]


def test_harmless_extra_parameters_and_headers_are_accepted():
    assert not [
        one
        for one in (
            "?_=123&trace=a&api-version=2",
            "?append=false&offset=0",
            "?chunk=0&chunks=1",
            "?overwrite=True",
            "Tus-Resumable: 1.0.0",
            "Upload-Complete: ?1",
            "Content-Range: bytes 0-2/3",
            "X-HTTP-Method-Override: PUT",
            "X-File-Size: 3",
            "Content-Type: application/x-www-form-urlencoded",
        )
        if not is_accepted(put(one))
    ]


def test_content_without_a_length_is_neither_dropped_nor_read_as_a_request():
    for request in (put("?", buffered=b"content"), put("Expect: 100-continue")):
        with pytest.raises(HttpError, match="no length"):
            asyncio.run(request.check_no_body_follows())
        assert request.is_last
