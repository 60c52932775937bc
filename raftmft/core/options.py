"""The cluster options that `raftmft config` sets. OPTIONS defines them, and the replicated state stores their values.

A value is text in commands and in the state ("config.<key>" in the `settings` table), and is parsed when it is first
read. Only text that `parse` accepts is stored, in the canonical form that `render` returns, so different spellings of a
value are stored identically. To add an option, append it to OPTIONS.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.identity.credentials.host_keys import (
    ALGORITHMS_KEY,
    MODERN,
    SERVED,
    check_algorithms,
    check_users,
    listed,
)
from raftmft.core.levels import (
    ADMIN_PANEL,
    AUTOMATION,
    BASELINE,
    ENCRYPTION,
    EVENT_ORDER,
    EXPECTED_FILES,
    PULL_JOBS,
    RELEASE_0_4,
    RELEASE_0_5,
    SAFE_TRASH,
    SHARING,
    SMALL_FILES,
    WEB_ACCESS,
)
from raftmft.core.machine.commands import ConfigSet
from raftmft.core.names import user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.protocols import SFTP, level_of_protocols, parse_protocols
from raftmft.core.settings import MAX_REPLICAS, Settings
from raftmft.core.state import Refuse, State
from raftmft.text import certificate_lists, temporary_names
from raftmft.text.addresses import hosts_of, https_origin_of, web_address_of
from raftmft.text.amounts import size_of
from raftmft.text.display import clipped

MAX_VALUE_CHARS = 4096
MAX_CERTIFICATES_CHARS = 65_536
MAX_NETWORKS = 256
MAX_VOTERS = 63
MAX_RATE = 1_000_000
MAX_STARTUPS = 1_000_000
MAX_DIRECTORIES = 10**18 - 1
MAX_SITE_NAME_CHARS = 80
MAX_DEFAULT_TRASH_S = 3660 * 86_400

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True, slots=True)
class Startups:
    """A limit on unauthenticated connections, in the format of sshd's MaxStartups (node/listener/handshakes.py)."""

    start: int
    rate: int
    full: int


@dataclass(frozen=True, slots=True)
class Option:
    """The definition of an option, which can be set from feature `level` on.

    `parse` returns the typed value or raises ValueError. `allowed` completes the rejection "<key> must be ...", so it
    is part of the replicated format. `help` is only displayed.
    """

    key: str
    kind: str
    default: str
    allowed: str
    help: str
    parse: Callable[[str], Any]
    render: Callable[[Any], str] = str
    level: int = BASELINE
    max_chars: int = MAX_VALUE_CHARS

    def shown(self, text: str) -> str:
        """Returns a valid value as audit records and plans show it: certificates by their fingerprints."""
        if self.kind != "certificates":
            return text
        return ",".join(map(certificate_lists.fingerprint_of, self.parse(text)))

    def level_of(self, text: str) -> int:
        """Returns the feature level from which the option can have this value."""
        if (self.key, text) == (OPENS_KEY, JOURNALED):
            return RELEASE_0_4
        return max(self.level, level_of_protocols(text) if self.kind == "protocols" else 0)

    def allowed_at(self, level: int) -> str:
        """Returns `allowed` as the rejections at a feature level word it."""
        return "strict or relaxed" if self.key == OPENS_KEY and level < RELEASE_0_4 else self.allowed


@dataclass(frozen=True, slots=True)
class OptionRow:
    """An option's current `value` and its `default`, as text. `is_set` is False while the default applies."""

    key: str
    value: str
    default: str
    is_set: bool
    kind: str
    allowed: str
    help: str


def _whole(low: int, high: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.isascii() or not text.isdigit() or len(text) > 18 or not low <= int(text) <= high:
            raise ValueError(text)
        return int(text)

    return parse


def _voters(text: str) -> int:
    count = _whole(0, MAX_VOTERS)(text)
    if count and (count < 3 or count % 2 == 0):
        raise ValueError(text)
    return count


def _size(text: str) -> int:
    if not text.isascii():
        raise ValueError(text)
    return _whole(0, 1 << 50)(str(size_of(text)))


def _rate(text: str) -> int:
    return _size(text.removesuffix("/s"))


def _networks(text: str) -> tuple[Network, ...]:
    parts = [part.strip() for part in text.split(",") if part.strip()]
    if len(parts) > MAX_NETWORKS or any(not part.isascii() or "%" in part for part in parts):
        raise ValueError(text)
    return tuple(dict.fromkeys(ipaddress.ip_network(part) for part in parts))


def _proxies(text: str) -> tuple[Network, ...]:
    networks = _networks(text)
    if any(not network.prefixlen for network in networks):  # every client could choose its own address
        raise ValueError(text)
    return networks


def _startups(text: str) -> Startups:
    start, rate, full = (_whole(0, MAX_STARTUPS)(part) for part in text.split(":"))
    if not 1 <= start <= full or not 1 <= rate <= 100:
        raise ValueError(text)
    return Startups(start, rate, full)


def _site_name(text: str) -> str:
    # The characters are listed, because str.isprintable() differs between versions of Python.
    if len(text) > MAX_SITE_NAME_CHARS or re.search(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]", text):
        raise ValueError(text)
    return text.strip(" ")


def _name(text: str) -> str:
    if text and user_name_problem(text):
        raise ValueError(text)
    return text


def _one_of(*words: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if text not in words:
            raise ValueError(text)
        return text

    return parse


GC_AUDIT_KEY = "gc.audit_days"
KEEPALIVE_KEY = "session.keepalive_s"
SCRUB_KEY = "scrub.days"
REPAIR_KEY = "repair.after_s"
REPAIR_RATE_KEY = "repair.rate"
LENGTH_KEY = "password.min_length"
KINDS_KEY = "password.kinds"
CHOSEN_LENGTH_KEY = "password.min_chosen_length"
DEFAULT_CHOSEN_LENGTH = 12
QUEUE_KEY = "rules.max_queue"
BATCH_WAIT_KEY = "rules.batch_wait_s"
DIRECTORIES_KEY = "quota.max_directories"
TEMPORARY_KEY = "upload.temporary_names"
IDLE_KEY = "panel.idle_s"
KEEP_RECORDS_KEY = "audit.keep_records"
DELETE_AFTER_KEY = "audit.delete_after_s"
AS2_KEEP_MESSAGES_KEY = "as2.keep_messages_s"
AS2_KEEP_CONTENT_KEY = "as2.keep_content_s"
HOSTS_KEY = "rules.allowed_hosts"
SESSIONS_KEY = "limit.sessions"
UPLOAD_KEY = "limit.upload_rate"
DOWNLOAD_KEY = "limit.download_rate"
BAN_AFTER_KEY = "guess.ban_after"
WINDOW_KEY = "guess.window_s"
BAN_KEY = "guess.ban_s"
ALWAYS_KEY = "guess.always"
ENCRYPTION_KEY = "content.encryption"
ON = "on"
OFF = "off"
OPENS_KEY = "audit.opens"
OPENS_SINCE = "opens_since"
STRICT = "strict"
JOURNALED = "journaled"
RELAXED = "relaxed"
INLINE_KEY = "upload.inline"
SYMLINKS_KEY = "symlinks.create"
VOTERS_KEY = "raft.max_voters"
PROTOCOLS_KEY = "login.protocols"
PASSWORD_CACHE_KEY = "password.cache_s"
READS_KEY = "reads.mode"
LEASED = "leased"
TRANSPORT_KEY = "replication.transport"
DIRECT = "direct"
PUBLIC_ADDRESS_KEY = "sftp.public_address"
LINK_DAYS_KEY = "links.max_days"
LINK_MAIL_KEY = "links.mail_rule"
MAIL_USER_KEY = "mail.per_user"
MAIL_ADDRESS_KEY = "mail.per_address"
PUBLIC_URL_KEY = "https.public_url"
HTTPS_PROXIES_KEY = "https.trusted_proxies"
SITE_NAME_KEY = "https.site_name"
USER_IDLE_KEY = "https.idle_s"
SELF_SERVICE_KEY = "https.self_service"
PASSWORD_RESET_KEY = "https.password_reset"
FTP_PLAIN_KEY = "ftp.plain_networks"
FTP_ACTIVE_KEY = "ftp.active_mode"
FTP_REUSE_KEY = "ftp.require_session_reuse"
FTP_CAS_KEY = "ftp.client_cas"
FTP_CERTIFICATES_KEY = "ftp.require_client_certificate"
FTP_ADDRESS_KEY = "ftp.public_address"
FTP_NUL_KEY = "ftp.ascii_allows_nul"
FTP_ROUTING_KEY = "ftp.routing"
FTP_UPLOAD_WAIT_KEY = "ftp.upload_wait_s"
FTP_BLOCK_WAIT_KEY = "ftp.block_wait_s"
MAX_FTP_WAIT_S = 900
AS2_ENABLED_KEY = "as2.enabled"
AS2_URL_KEY = "as2.url"
TLS_CIPHERS_KEY = "tls.ciphers"
TOTP_KEY = "login.totp_required"
TRASH_KEY = "trash.default_s"
TRASH_LIMIT_KEY = "trash.default_max_bytes"

OPTIONS: dict[str, Option] = {
    option.key: option
    for option in (
        Option(
            "replicas",
            "int",
            "",
            f"a whole number, 1 to {MAX_REPLICAS}",
            "number of copies of each chunk, limited by the number of members that store content; the default is the "
            "number that the cluster was created with",
            _whole(1, MAX_REPLICAS),
        ),
        Option(
            "proxy.trusted",
            "networks",
            "",
            f"networks like 10.0.0.0/8,fd00::/8 (at most {MAX_NETWORKS}), or nothing",
            "networks of the load balancers whose PROXY protocol headers are trusted",
            _networks,
            lambda networks: ",".join(map(str, networks)),
        ),
        Option(
            "login.max_startups",
            "startups",
            "100:30:300",
            f"start:rate:full with 1 <= start <= full <= {MAX_STARTUPS} and a rate of 1 to 100 percent",
            "limit on each node's unauthenticated connections: at most `start` begin their handshakes at once, at most "
            "`full` are open, and others wait in the login queue; at `full`, stalled connections are dropped, at most "
            "`rate` percent at a time",
            _startups,
            lambda s: f"{s.start}:{s.rate}:{s.full}",
        ),
        Option(
            "login.rate_per_address",
            "int",
            "30",
            f"a whole number, 1 to {MAX_RATE}",
            "maximum number of new connections per second from one address to one node; others wait in the login queue",
            _whole(1, MAX_RATE),
        ),
        Option(
            "login.limit_s",
            "int",
            "30",
            "a whole number, 1 to 3600",
            "seconds that a client has to log in before it is disconnected, not counting the login queue",
            _whole(1, 3600),
        ),
        Option(
            KEEPALIVE_KEY,
            "int",
            "0",
            "a whole number, 0 to 86400",
            "seconds of inactivity after which a client is sent a keepalive request; a client that misses three is "
            "disconnected; 0 disables keepalives",
            _whole(0, 86_400),
            level=ENCRYPTION,
        ),
        Option(
            "dedup.scope",
            "word",
            "home",
            "home or cluster",
            "whether identical content is stored once per home or once in the whole cluster; with cluster, a user can "
            "infer from the duration of an upload that another user has the same content",
            _one_of("home", "cluster"),
        ),
        Option(
            ENCRYPTION_KEY,
            "word",
            OFF,
            "on or off",
            "whether newly uploaded content is encrypted on disk; the default is on, but off in clusters that had "
            "files before feature level 2",
            _one_of(ON, OFF),
            level=ENCRYPTION,
        ),
        Option(
            OPENS_KEY,
            "word",
            STRICT,
            "strict, journaled or relaxed",
            "when opening a file for reading is recorded in the audit log: with strict, before the client gets a "
            "response; with journaled, on the node's disk before the response and in the log within 1 second, so the "
            "records of a node's last second are lost only with its disk; with relaxed, within 1 second, so they can "
            "be lost if the node crashes",
            _one_of(STRICT, JOURNALED, RELAXED),
        ),
        Option(
            KEEP_RECORDS_KEY,
            "int",
            "20000",
            "a whole number, 0 to 100000000",
            "number of recent audit records that stay in the replicated state; older records are packed into chunks; "
            "0 disables packing",
            _whole(0, 100_000_000),
            level=AUTOMATION,
        ),
        Option(
            GC_AUDIT_KEY,
            "int",
            "30",
            "a whole number, 0 to 3650",
            "days after which each member compares its reference counts with all files again; with 0, an audit runs "
            "only when 'raftmft gc audit' starts it",
            _whole(0, 3650),
            level=RELEASE_0_4,
        ),
        Option(
            SCRUB_KEY,
            "int",
            "14",
            "a whole number, 0 to 3650",
            "days in which each member reads and verifies every copy on its disk once; with 0, a scrub runs only when "
            "'raftmft scrub --now' starts it",
            _whole(0, 3650),
            level=ENCRYPTION,
        ),
        Option(
            REPAIR_KEY,
            "int",
            "600",
            "a whole number, 0 to 31536000",
            "seconds after which the copies of a dead member are recreated on other members; with 0, this happens "
            "only when the member is removed",
            _whole(0, 31_536_000),
            level=ENCRYPTION,
        ),
        Option(
            REPAIR_RATE_KEY,
            "size",
            "0",
            "bytes a second, like 100MB",
            "maximum bandwidth with which each member fetches copies for repair and rebalancing; 0 means no limit",
            _rate,
            level=RELEASE_0_4,
        ),
        Option(
            TRANSPORT_KEY,
            "word",
            "tls",
            "tls or direct",
            "how members send each other large chunks that are already encrypted: direct omits TLS for them, which "
            "saves CPU time, but an eavesdropper sees which chunks are equal, and can read recorded chunks if a "
            "content key ever leaks",
            _one_of("tls", DIRECT),
            level=RELEASE_0_4,
        ),
        Option(
            ALGORITHMS_KEY,
            "word",
            MODERN,
            "modern, fips or compat",
            "the algorithms that new SSH connections may use; fips permits only those that FIPS 140-3 allows, and "
            "compat adds SHA-1 for old clients",
            _one_of(*SERVED),
        ),
        Option(
            IDLE_KEY,
            "int",
            "1800",
            "a whole number, 60 to 43200",
            "seconds of inactivity after which an administrator is signed out of the control panel",
            _whole(60, 43_200),
            level=ADMIN_PANEL,
        ),
        Option(
            SESSIONS_KEY,
            "int",
            "0",
            "a whole number, 0 to 1000000",
            "maximum number of concurrent sessions in the whole cluster; 0 means no limit",
            _whole(0, 1_000_000),
            level=SHARING,
        ),
        *(
            Option(
                key,
                "size",
                "0",
                "bytes a second, like 100MB",
                f"maximum combined bandwidth of all {what} in the cluster; 0 means no limit",
                _rate,
                level=SHARING,
            )
            for key, what in ((UPLOAD_KEY, "uploads"), (DOWNLOAD_KEY, "downloads"))
        ),
        Option(
            BAN_AFTER_KEY,
            "int",
            "20",
            "a whole number, 0 to 1000",
            "number of failed login attempts after which an address is banned; 0 disables both bans and delays, and "
            "is the default in clusters that had users before feature level 4",
            _whole(0, 1000),
            level=SHARING,
        ),
        Option(
            WINDOW_KEY,
            "int",
            "600",
            "a whole number, 1 to 86400",
            "seconds for which a failed login attempt counts toward a ban",
            _whole(1, 86_400),
            level=SHARING,
        ),
        Option(
            BAN_KEY,
            "int",
            "600",
            "a whole number, 1 to 86400",
            "seconds that the first automatic ban of an address lasts; each further ban is twice as long, up to a day",
            _whole(1, 86_400),
            level=SHARING,
        ),
        Option(
            ALWAYS_KEY,
            "networks",
            "127.0.0.0/8,::1/128",
            f"networks like 10.0.0.0/8 (at most {MAX_NETWORKS}), or none",
            "networks that brute-force protection never delays or bans",
            lambda text: _networks("" if text == "none" else text),
            lambda networks: ",".join(map(str, networks)) or "none",
            SHARING,
        ),
        Option(
            LENGTH_KEY,
            "int",
            "1",
            "a whole number, 1 to 128",
            "minimum number of characters in a user's new password, including one that an administrator sets",
            _whole(1, 128),
            level=SHARING,
        ),
        Option(
            CHOSEN_LENGTH_KEY,
            "int",
            str(DEFAULT_CHOSEN_LENGTH),
            "a whole number, 1 to 128",
            "minimum number of characters in a password that users choose themselves, for their account or for a link "
            "in the web client; password.min_length applies as well; the default is 1 in clusters that were created "
            "before feature level 14",
            _whole(1, 128),
            level=RELEASE_0_5,
        ),
        Option(
            PASSWORD_CACHE_KEY,
            "int",
            "90000",
            "a whole number, 0 to 2592000",
            "seconds after its last use for which a node remembers a verified password, as a keyed hash in memory; "
            "changes to the account still take effect immediately; 0 verifies every login with the slow hash",
            _whole(0, 30 * 86_400),
            level=RELEASE_0_5,
        ),
        Option(
            KINDS_KEY,
            "int",
            "1",
            "a whole number, 1 to 4",
            "minimum number of character classes in a user's new password; the classes are lowercase letters, "
            "uppercase letters, digits and other characters",
            _whole(1, 4),
            level=SHARING,
        ),
        Option(
            HOSTS_KEY,
            "hosts",
            "",
            "HOST or HOST:PORT with commas between, or nothing",
            "loopback addresses, link-local addresses and members' own ports that rules and connections may use; such "
            "destinations are otherwise blocked",
            hosts_of,
            ",".join,
            AUTOMATION,
        ),
        Option(
            QUEUE_KEY,
            "int",
            "100000",
            "a whole number, 1 to 1000000",
            "maximum number of waiting and failed events per rule; further events are discarded and reported as missed",
            _whole(1, 1_000_000),
            level=AUTOMATION,
        ),
        Option(
            BATCH_WAIT_KEY,
            "int",
            "14400",
            "a whole number, 1 to 31536000",
            "seconds for which a batch may wait for its marker, or after that for its start, before status reports it",
            _whole(1, 31_536_000),
            level=RELEASE_0_5,
        ),
        Option(
            TEMPORARY_KEY,
            "patterns",
            temporary_names.DEFAULT,
            f"patterns like *.part,!keep.part (at most {temporary_names.MAX_PATTERNS}, without a slash), or none",
            "temporary file names that clients upload to before they rename the file; the upload counts as finished "
            "only when the file gets its final name",
            temporary_names.TemporaryNames.parse,
            level=EVENT_ORDER,
        ),
        Option(
            DIRECTORIES_KEY,
            "int",
            "1000000",
            "a whole number, 0 (no limit) or more",
            "maximum number of directories and links in a home or folder that has no limit of its own; 0 means no "
            "limit, and is the default in clusters that had users before feature level 7",
            _whole(0, MAX_DIRECTORIES),
            level=SAFE_TRASH,
        ),
        Option(
            INLINE_KEY,
            "word",
            ON,
            "on or off",
            "whether a file of under 1 MiB is uploaded as a single Raft log entry, which is about twice as fast; "
            "an exclusive create then does not notice another session's plain open that is under a second old; off is "
            "the default in clusters that had users before feature level 8",
            _one_of(ON, OFF),
            level=SMALL_FILES,
        ),
        Option(
            READS_KEY,
            "word",
            "strict",
            "strict or leased",
            "how a node ensures that a read is current: with strict, it asks the leader each time; with leased, it "
            "answers locally under a lease, which is faster but relies on clocks and lets a failed node briefly delay "
            "writes",
            _one_of("strict", LEASED),
            level=SMALL_FILES,
        ),
        Option(
            PUBLIC_ADDRESS_KEY,
            "hosts",
            "",
            "HOST or HOST:PORT with commas between, or nothing",
            "the address that connection sheets give to partners, such as that of a load balancer; the default port is "
            "22; if this is empty, a sheet lists the members' own addresses",
            hosts_of,
            ",".join,
            EXPECTED_FILES,
        ),
        Option(
            PUBLIC_URL_KEY,
            "url",
            "",
            "https://HOST or https://HOST:PORT, or nothing",
            "the address at which users reach the HTTPS port, such as that of a load balancer; it is used in links, "
            "connection sheets, single sign-on and the cluster's own certificate",
            lambda text: text and https_origin_of(text),
            level=WEB_ACCESS,
        ),
        Option(
            HTTPS_PROXIES_KEY,
            "networks",
            "",
            f"networks like 10.0.0.7,fd00::/64 (at most {MAX_NETWORKS}, and none with the prefix /0), or nothing",
            "addresses of the HTTP reverse proxies whose X-Forwarded-For header is trusted; they can claim any client "
            "address, and are never banned automatically",
            _proxies,
            lambda networks: ",".join(map(str, networks)),
            RELEASE_0_4,
        ),
        Option(
            SITE_NAME_KEY,
            "text",
            "",
            f"one line of at most {MAX_SITE_NAME_CHARS} characters, or nothing",
            "the name that the web client shows on every page, such as that of your organization",
            _site_name,
            level=WEB_ACCESS,
        ),
        Option(
            PROTOCOLS_KEY,
            "protocols",
            SFTP,
            "a list of protocols like sftp,https or all",
            "the protocols that a user may log in with, if neither the user nor any of their groups sets `protocols`",
            parse_protocols,
            ",".join,
            WEB_ACCESS,
        ),
        Option(
            USER_IDLE_KEY,
            "int",
            "1800",
            "a whole number, 60 to 43200",
            "seconds of inactivity after which a user is signed out of the web client; a running transfer counts as "
            "activity",
            _whole(60, 43_200),
            level=WEB_ACCESS,
        ),
        Option(
            SELF_SERVICE_KEY,
            "word",
            ON,
            "on or off",
            "whether users can change their own password, SSH keys and second factor, and create API keys",
            _one_of(ON, OFF),
            level=WEB_ACCESS,
        ),
        Option(
            PASSWORD_RESET_KEY,
            "word",
            OFF,
            "on or off",
            "whether the sign-in page offers to mail a link for a forgotten password; this needs a mail server and "
            "https.public_url",
            _one_of(ON, OFF),
            level=RELEASE_0_4,
        ),
        Option(
            AS2_ENABLED_KEY,
            "word",
            OFF,
            "on or off",
            "whether the HTTPS port accepts AS2 messages and asynchronous receipts (MDNs) at /as2",
            _one_of(ON, OFF),
            level=RELEASE_0_5,
        ),
        Option(
            AS2_URL_KEY,
            "url",
            "",
            "a URL like https://as2.example.com/as2, or nothing",
            "the URL to which AS2 partners send messages and asynchronous receipts (MDNs); if this is empty, it is "
            "https.public_url with the path /as2",
            lambda text: text and web_address_of(text),
            level=RELEASE_0_5,
        ),
        Option(
            LINK_DAYS_KEY,
            "int",
            "30",
            "a whole number, 1 to 3650",
            "maximum number of days for which a share or request link is valid; lowering it also shortens existing "
            "links",
            _whole(1, 3650),
            level=WEB_ACCESS,
        ),
        Option(
            LINK_MAIL_KEY,
            "name",
            "",
            "the name of a rule, or nothing",
            "the rule whose first mail action provides the server, login and sender for the mail of links; the rule "
            "may be disabled; if this is empty, links use the cluster's mail server",
            _name,
            level=WEB_ACCESS,
        ),
        Option(
            MAIL_USER_KEY,
            "int",
            "100",
            "a whole number, 1 to 100000",
            "maximum number of recipients to whom a user can send links in a day, in the whole cluster",
            _whole(1, 100_000),
            level=RELEASE_0_4,
        ),
        Option(
            MAIL_ADDRESS_KEY,
            "int",
            "20",
            "a whole number, 1 to 100000",
            "maximum number of messages of one kind to one address in an hour, in the whole cluster; it does not limit "
            "rules",
            _whole(1, 100_000),
            level=RELEASE_0_4,
        ),
        Option(
            FTP_ADDRESS_KEY,
            "hosts",
            "",
            "HOST or HOST:PORT with commas between, or nothing",
            "the address for explicit FTPS that connection sheets give to partners, such as that of a load balancer; "
            "the default port is 21; the cluster's own certificate includes its hosts",
            hosts_of,
            ",".join,
            PULL_JOBS,
        ),
        Option(
            TLS_CIPHERS_KEY,
            "word",
            "modern",
            "modern or compat",
            "TLS 1.2 ciphers of HTTPS and FTPS; compat adds AES-CBC, and RSA key exchange without forward secrecy, for "
            "clients that support nothing better",
            _one_of("modern", "compat"),
            level=RELEASE_0_4,
        ),
        Option(
            FTP_PLAIN_KEY,
            "networks",
            "",
            f"networks like 10.0.0.0/8,fd00::/8 (at most {MAX_NETWORKS}), or nothing",
            "client networks that may use FTP without TLS, which sends passwords and files unencrypted",
            _networks,
            lambda networks: ",".join(map(str, networks)),
            PULL_JOBS,
        ),
        Option(
            FTP_ACTIVE_KEY,
            "word",
            OFF,
            "on or off",
            "whether FTP clients may use active mode (PORT and EPRT), in which the node connects to the client",
            _one_of(ON, OFF),
            level=PULL_JOBS,
        ),
        Option(
            FTP_REUSE_KEY,
            "word",
            OFF,
            "on or off",
            "whether an FTPS data connection must resume the TLS session of its control connection; some clients "
            "cannot do that",
            _one_of(ON, OFF),
            level=PULL_JOBS,
        ),
        Option(
            FTP_NUL_KEY,
            "word",
            OFF,
            "on or off",
            "whether FTP's ASCII mode accepts files with NUL bytes, such as a mainframe's low-values; a binary file "
            "that is sent in ASCII mode is then damaged instead of refused",
            _one_of(ON, OFF),
            level=PULL_JOBS,
        ),
        Option(
            FTP_ROUTING_KEY,
            "word",
            ON,
            "on or off",
            "whether FTPS sessions are relayed to the least-loaded member that has the same certificate; with off, the "
            "node that a client dials serves it; the default is off in clusters that were created before feature level "
            "13",
            _one_of(ON, OFF),
            level=RELEASE_0_4,
        ),
        Option(
            FTP_UPLOAD_WAIT_KEY,
            "int",
            "10",
            f"a whole number, 0 to {MAX_FTP_WAIT_S}",
            "seconds for which rules wait for a second block (APPE or REST) of an FTP upload, unless the client "
            "disconnects or uploads another file",
            _whole(0, MAX_FTP_WAIT_S),
            level=RELEASE_0_4,
        ),
        Option(
            FTP_BLOCK_WAIT_KEY,
            "int",
            "120",
            f"a whole number, 0 to {MAX_FTP_WAIT_S}",
            "seconds for which rules wait for the next block of an FTP upload that is known to have several, "
            "unless the client disconnects",
            _whole(0, MAX_FTP_WAIT_S),
            level=RELEASE_0_4,
        ),
        Option(
            FTP_CAS_KEY,
            "certificates",
            "",
            f"at most {certificate_lists.MAX_CERTIFICATES} PEM certificates, or nothing",
            "the CAs that may issue the client certificates of FTPS users; see 'raftmft ftp client-ca'",
            certificate_lists.parse,
            certificate_lists.render,
            PULL_JOBS,
            MAX_CERTIFICATES_CHARS,
        ),
        Option(
            FTP_CERTIFICATES_KEY,
            "word",
            OFF,
            "on or off",
            "whether every FTPS login requires a client certificate in addition to the password",
            _one_of(ON, OFF),
            level=PULL_JOBS,
        ),
        Option(
            VOTERS_KEY,
            "int",
            "5",
            f"an odd number, 3 to {MAX_VOTERS}, or 0",
            "number of members that vote; the others store content and serve clients, and replace voters that fail; 0 "
            "lets all members vote, and is the default in clusters that were created before feature level 13",
            _voters,
            level=RELEASE_0_4,
        ),
        Option(
            SYMLINKS_KEY,
            "word",
            ON,
            "on or off",
            "whether users can create symbolic links; existing links are not affected",
            _one_of(ON, OFF),
            level=RELEASE_0_4,
        ),
        Option(
            DELETE_AFTER_KEY,
            "int",
            "0",
            "a whole number, 0 to 31536000000",
            "seconds, or a period like 7y, after which audit records and the history of transfers are deleted; 0 keeps "
            "them forever; setting or shortening the period requires two keepers",
            _whole(0, 31_536_000_000),
            level=RELEASE_0_4,
        ),
        Option(
            AS2_KEEP_MESSAGES_KEY,
            "int",
            "34560000",
            "a whole number, 604800 (7 days) to 31536000000",
            "seconds, or a period like 7y, for which the signatures and receipts of AS2 messages are kept, and "
            "duplicates are recognized",
            _whole(604_800, 31_536_000_000),
            level=RELEASE_0_5,
        ),
        Option(
            AS2_KEEP_CONTENT_KEY,
            "int",
            "7776000",
            "a whole number, 0 to 31536000000",
            "seconds, or a period like 30d, for which the content of AS2 messages is kept as evidence, even if their "
            "files are deleted; 0 keeps none",
            _whole(0, 31_536_000_000),
            level=RELEASE_0_5,
        ),
        Option(
            TOTP_KEY,
            "word",
            OFF,
            "on or off",
            "whether every user who is not exempt needs a second factor, also for SFTP and FTPS",
            _one_of(ON, OFF),
            level=RELEASE_0_5,
        ),
        Option(
            TRASH_KEY,
            "int",
            "0",
            f"a whole number, 0 to {MAX_DEFAULT_TRASH_S}",
            "seconds, or a period like 30d, for which homes and folders without their own trash period keep deleted "
            "and replaced files; 0 means no trash",
            _whole(0, MAX_DEFAULT_TRASH_S),
            level=RELEASE_0_5,
        ),
        Option(
            TRASH_LIMIT_KEY,
            "size",
            "0",
            "bytes, like 50GB",
            "size above which the default trash of each home or folder is purged early, unless it has its own limit; 0 "
            "means no limit",
            _size,
            level=RELEASE_0_5,
        ),
    )
}


class Options:
    """Reads the cluster options and applies ConfigSet."""

    def __init__(self, state: State, settings: Settings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit
        self._values: dict[str, Any] = {}
        self.guards: dict[str, Callable[[Any, str], bool]] = {}
        """Called with an option's new value and the actor. False means that the change awaits a second keeper."""
        self.observers: dict[str, Callable[[], dict[str, Any]]] = {}
        """Called after an option was set. The result is added to the command's value."""

    def get(self, key: str) -> Any:
        """Returns an option's typed value, or its default if it is not set. Values are cached, so this is cheap."""
        if key in self._values:
            return self._values[key]
        value = OPTIONS[key].parse(self._text(key))
        if self._settings.is_bootstrapped:  # the default of `replicas` is not known before the bootstrap
            self._values[key] = value
        return value

    @property
    def opens_are_deferred(self) -> bool:
        """Whether opens for reading are committed after the response instead of before it."""
        return bool(self.get(OPENS_KEY) != STRICT)

    @property
    def opens_are_journaled(self) -> bool:
        """Whether a deferred open must be in a local journal before the response."""
        return bool(self.get(OPENS_KEY) == JOURNALED)

    @property
    def uploads_are_inline(self) -> bool:
        """Whether a small upload may be a single log entry (fs/inline_uploads.py)."""
        return self._settings.level >= SMALL_FILES and self.get(INLINE_KEY) == ON

    @property
    def voter_limit(self) -> int:
        """The number of members that should vote, or 0 for all.

        An inline upload is acknowledged when a majority of the voters has it. The limit is therefore raised until that
        majority is as large as the write quorum of `replicas`.
        """
        limit = self.get(VOTERS_KEY) if self._settings.level >= RELEASE_0_4 else 0
        return int(max(limit, self.get("replicas") // 2 * 2 + 1)) if limit else 0

    @property
    def reads_are_leased(self) -> bool:
        """Whether members answer reads under a lease instead of asking the leader."""
        return bool(self.get(READS_KEY) == LEASED)

    @property
    def opens_since(self) -> int:
        """The Raft index at which `audit.opens` was last set, or 0 if it never was."""
        return self._settings.get(OPENS_SINCE, 0)

    def requires_totp(self) -> bool:
        """Returns whether users need a second factor by default."""
        return bool(self.get(TOTP_KEY) == ON)

    def row(self, key: str) -> OptionRow | None:
        """Returns an option's current value and description, or None for an unknown key."""
        option = OPTIONS.get(key)
        if option is None:
            return None
        return OptionRow(
            key,
            self._text(key),
            self._default(key),
            self._stored(key) is not None,
            option.kind,
            option.allowed,
            option.help,
        )

    def list(self) -> tuple[OptionRow, ...]:
        """Returns the current values and descriptions of all options, in the order of OPTIONS."""
        return tuple(row for row in map(self.row, OPTIONS) if row is not None)

    def forget(self) -> None:
        """Drops the cached values. Called after a rollback or a change of the feature level."""
        self._values.clear()

    # --- apply ---------------------------------------------------------------------------------------------------
    def set(self, command: ConfigSet) -> dict[str, Any]:
        """Sets an option, or resets it to its default if the value is ""."""
        key = command.key
        text = command.value
        if not self._settings.is_bootstrapped:
            raise Refuse(Code.INVALID, "the cluster is not made yet; try again in a moment")
        # Below its level, an option must get the same rejection as from older programs, because members compare
        # outcomes.
        known = {option.key: option for option in OPTIONS.values() if option.level <= self._settings.level}
        option = known.get(key)
        if option is None:
            raise Refuse(Code.NOT_FOUND, f"there is no option '{clipped(key, 64)}'; known are {', '.join(known)}")
        before = self.get("replicas")
        if text:
            try:
                if len(text) > option.max_chars or option.level_of(text) > self._settings.level:
                    raise ValueError(text)
                text = option.render(option.parse(text))
            except ValueError:
                allowed = option.allowed_at(self._settings.level)
                raise Refuse(Code.INVALID, f"{key} must be {allowed}, not '{clipped(text, 64)}'") from None
        if key in self.guards and not self.guards[key](option.parse(text or option.default), command.actor):
            return {"value": self._text(key), "done": False}
        self._state.db.execute("DELETE FROM settings WHERE key = ?", (_row_key(key),))
        if text:
            self._state.db.execute("INSERT INTO settings VALUES (?, ?)", (_row_key(key), text))
        self._values.clear()
        if key == ALGORITHMS_KEY:
            check_algorithms(listed(self._state), self.get(key))
            check_users(self._state, self.get(key))
        if self.get("replicas") != before:
            self._settings.replicas_changed(self.get("replicas"))
        if key == OPENS_KEY:
            self._settings.put(OPENS_SINCE, self._state.index)
        if self.opens_are_deferred:
            # From this entry on, members may serve reads that are not in the log yet. Each reports its progress later.
            self._state.db.execute(
                "UPDATE members SET reads_from = ? WHERE reads_from = 0 AND epoch > 0 AND epoch = nonce_epoch",
                (self._state.index,),
            )
        self._audit.admin(clipped(f"config set {key}={option.shown(text)}", MAX_VALUE_CHARS), actor=command.actor)
        return {"value": self._text(key)} | self.observers.get(key, dict)()

    def _text(self, key: str) -> str:
        stored = self._stored(key)
        return self._default(key) if stored is None else stored

    def _stored(self, key: str) -> str | None:
        return self._settings.get(_row_key(key), "") or None

    def _default(self, key: str) -> str:
        if key == "replicas":
            return str(self._settings.first_replicas)
        if key == CHOSEN_LENGTH_KEY and self._settings.level < RELEASE_0_5:
            return "1"  # as on the members that are not upgraded yet
        if key == PASSWORD_CACHE_KEY and self._settings.level < RELEASE_0_5:
            return "0"  # nobody could turn it off yet
        # see "default.*" in the tables.py files
        return self._settings.get(f"default.{key}", "") or OPTIONS[key].default


def _row_key(key: str) -> str:
    return f"config.{key}"
