"""A small OpenID Connect provider on loopback that signs in whomever a test names; also any other site."""

import base64
import hashlib
import json
import secrets
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote_plus, urlencode, urlsplit

from joserfc import jwt
from joserfc.jwk import RSAKey
from joserfc.jws import JWSRegistry

CLIENT = "raftmft"
SECRET = "a-secret-of-the-client"


def new_key(name="one"):
    return RSAKey.generate_key(2048, {"kid": name})


class Provider(ThreadingHTTPServer):
    """`claims` are put over those of a right ID token, which `signer` signs. With `userinfo`, there is a userinfo
    endpoint, and that function writes its response to the request handler. `header` is put over that of the token, and
    `more_keys` precede the signing key in the key set.
    """

    def __init__(self, host, tls=None):
        super().__init__((host, 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'https' if tls else 'http'}://{host}:{self.server_port}"
        self.key = self.signer = new_key()
        self.claims = {}
        self.codes = {}
        self.userinfo = None
        self.metadata = {}
        self.header = {}
        self.more_keys = []
        self.secret = SECRET
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def authorize(self, url):
        """Where the browser is sent back to."""
        asked = dict(parse_qsl(urlsplit(url).query))
        code = secrets.token_hex()
        self.codes[code] = asked
        return f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state'], 'session_state': 'x'})}"


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = self.server.url
        self.path = self.path.removeprefix(urlsplit(url).path)
        if self.path == "/.well-known/openid-configuration":
            userinfo = {"userinfo_endpoint": f"{url}/me"} if self.server.userinfo else {}
            self.answer(
                {
                    "issuer": url,
                    "authorization_endpoint": f"{url}/authorize",
                    "token_endpoint": f"{url}/token",
                    "jwks_uri": f"{url}/keys",
                    **userinfo,
                    **self.server.metadata,
                }
            )
        elif self.path == "/me" and self.headers["authorization"] == "Bearer a":
            with suppress(ConnectionError):
                self.server.userinfo(self)
        elif self.path == "/keys":
            self.answer({"keys": [*self.server.more_keys, self.server.key.as_dict(private=False)]})
        else:
            self.answer(f'<a href="{self.server.authorize(self.path)}">Continue</a>' if "?" in self.path else "<body>")

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        asked = self.server.codes.pop(form["code"], {})
        challenge = base64.urlsafe_b64encode(hashlib.sha256(form["code_verifier"].encode()).digest()).decode()[:-1]
        if (asked.get("code_challenge"), asked.get("redirect_uri"), self._credentials(form)) != (
            challenge,
            form["redirect_uri"],
            [CLIENT, self.server.secret],
        ):
            return self.answer({"error": "invalid_grant"}, 400)
        claims = {
            "iss": self.server.url,
            "aud": CLIENT,
            "iat": int(time.time()),
            "exp": int(time.time()) + 300,
            "nonce": asked["nonce"],
            **self.server.claims,
        }
        header = {"alg": "RS256", "kid": self.server.key.kid, **self.server.header}
        header = {name: value for name, value in header.items() if value is not None}
        token = jwt.encode(header, claims, self.server.signer, registry=JWSRegistry(strict_check_header=False))
        self.answer({"access_token": "a", "token_type": "Bearer", "id_token": token})

    def _credentials(self, form):
        if self.server.metadata.get("token_endpoint_auth_methods_supported") == ["client_secret_post"]:
            return [form.get("client_id"), form.get("client_secret")]
        basic = base64.b64decode(self.headers.get("authorization", "").removeprefix("Basic ")).decode()
        return [unquote_plus(part) for part in basic.split(":")]

    def answer(self, value, status=200, kind="text/html", **headers):
        self.send_response(status)
        self.send_header("content-type", kind if isinstance(value, str) else "application/json")
        for name, text in headers.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write((value if isinstance(value, str) else json.dumps(value)).encode())

    def log_message(self, *_):
        pass
