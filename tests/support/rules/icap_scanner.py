"""An ICAP server on loopback for inspection rules."""

from __future__ import annotations

from socketserver import StreamRequestHandler


class Scanner(StreamRequestHandler):
    def handle(self):
        for _ in range(3):  # the heads of ICAP, of the request and of the response
            while self.rfile.readline().strip():
                pass
        data = b""
        while piece := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            data += piece
        self.server.may_answer.wait(120)
        self.wfile.write(b"ICAP/1.0 %b\r\n\r\n" % (b"200 OK\r\nX-Virus-ID: Flu" if b"a sneeze" in data else b"204 OK"))
