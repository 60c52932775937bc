"""The SSH requests and channel types that a worker must refuse."""

from __future__ import annotations

from asyncssh.packet import Boolean, String, UInt32

REQUESTS = {
    "pty-req": (String("xterm"), *4 * (UInt32(80),), String(b"\0")),
    "env": (String("LANG"), String("C")),
    "x11-req": (Boolean(False), String("MIT-MAGIC-COOKIE-1"), String("00" * 16), UInt32(0)),
    "auth-agent-req@openssh.com": (),
    "shell": (),
    "exec": (String("id"),),
    "subsystem": (String("shell"),),
    "no-such-request": (),
}
CHANNELS = {
    "direct-tcpip": (String("127.0.0.1"), UInt32(22), String("127.0.0.1"), UInt32(1)),
    "direct-streamlocal@openssh.com": (String("/run/any"), String(""), UInt32(0)),
    "tun@openssh.com": (UInt32(1), UInt32(0x7FFFFFFF)),
    "forwarded-tcpip": (String("h"), UInt32(1), String("h"), UInt32(1)),
    "x11": (String("127.0.0.1"), UInt32(1)),
    "auth-agent@openssh.com": (),
    "no-such-channel": (),
}
