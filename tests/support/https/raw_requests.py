"""Writes HTTP requests to a socket, and reads the responses."""

from __future__ import annotations

import http.client


def request(line, *headers):
    return "\r\n".join([f"{line} HTTP/1.1", "Host: files.example", *headers, "", ""]).encode("latin-1")


def answer(connection, method="GET"):
    response = http.client.HTTPResponse(connection, method=method)
    response.begin()
    response.body = response.read()
    return response


def ask(site, data):
    with site.connect() as connection:
        connection.sendall(data)
        return answer(connection)


def rest_of(connection):
    return b"".join(iter(lambda: connection.recv(1 << 16), b""))
