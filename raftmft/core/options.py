"""The cluster options that `raftmft config` sets. OPTIONS defines them, and option_store.py stores their values.

A value is text in commands and in the state ("config.<key>" in the `settings` table), and is parsed when it is first
read. Only text that `parse` accepts is stored, in the canonical form that `render` returns, so different spellings of a
value are stored identically. To add an option, append it to OPTIONS.
"""

from __future__ import annotations

from raftmft.core.identity.credentials.host_keys import ALGORITHMS_KEY, MODERN, SERVED
from raftmft.core.levels import (
    ADMIN_PANEL,
    AUTOMATION,
    ENCRYPTION,
    EVENT_ORDER,
    EXPECTED_FILES,
    PULL_JOBS,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    SAFE_TRASH,
    SHARING,
    SMALL_FILES,
    WEB_ACCESS,
)
from raftmft.core.option_types import (
    MAX_NETWORKS,
    MAX_SITE_NAME_CHARS,
    MAX_VALUE_CHARS,
    MAX_VOTERS,
    Option,
    number_option,
    one_of,
    parse_lines,
    parse_name,
    parse_networks,
    parse_proxies,
    parse_rate,
    parse_site_name,
    parse_size,
    parse_voters,
    switch_option,
    whole_number,
)
from raftmft.core.protocols import SFTP, parse_protocols
from raftmft.core.settings import MAX_REPLICAS
from raftmft.immutable import immutable
from raftmft.text import certificate_lists, temporary_names
from raftmft.text.addresses import hosts_of, https_origin_of, web_address_of

MAX_CERTIFICATES_CHARS = 65_536
MAX_RATE = 1_000_000
MAX_STARTUPS = 1_000_000
MAX_DIRECTORIES = 10**18 - 1
MAX_DEFAULT_TRASH_S = 3660 * 86_400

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
STRICT = "strict"
JOURNALED = "journaled"
RELAXED = "relaxed"
INLINE_KEY = "upload.inline"
SYMLINKS_KEY = "symlinks.create"
VOTERS_KEY = "raft.max_voters"
PROTOCOLS_KEY = "login.protocols"
NOTICE_KEY = "login.notice"
PASSWORD_CACHE_KEY = "password.cache_s"
PASSWORD_AGE_KEY = "password.max_age_days"
MAX_PASSWORD_AGE_DAYS = 3650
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


@immutable
class Startups:
    """A limit on unauthenticated connections, in the format of sshd's MaxStartups (node/listener/handshakes.py)."""

    start: int
    rate: int
    full: int


def _startups(text: str) -> Startups:
    start, rate, full = (whole_number(0, MAX_STARTUPS)(part) for part in text.split(":"))
    if not 1 <= start <= full or not 1 <= rate <= 100:
        raise ValueError(text)
    return Startups(start, rate, full)


class _OpensOption(Option):
    """`audit.opens`, whose value "journaled" needs a higher feature level than the option itself."""

    def level_of(self, text: str) -> int:
        return RELEASE_0_4 if text == JOURNALED else self.level

    def allowed_at(self, level: int) -> str:
        return "strict or relaxed" if level < RELEASE_0_4 else self.allowed


OPTIONS: dict[str, Option] = {
    option.key: option
    for option in (
        number_option(
            "replicas",
            "",
            (1, MAX_REPLICAS),
            "number of copies of each chunk, limited by the number of members that store content; the default is the "
            "number that the cluster was created with",
        ),
        Option(
            "proxy.trusted",
            "networks",
            "",
            f"networks like 10.0.0.0/8,fd00::/8 (at most {MAX_NETWORKS}), or nothing",
            "networks of the load balancers whose PROXY protocol headers (version 1 or 2) are trusted",
            parse_networks,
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
        number_option(
            "login.rate_per_address",
            "30",
            (1, MAX_RATE),
            "maximum number of new connections per second from one address to one node; others wait in the login queue",
        ),
        number_option(
            "login.limit_s",
            "30",
            (1, 3600),
            "seconds that a client has to log in before it is disconnected, not counting the login queue",
        ),
        number_option(
            KEEPALIVE_KEY,
            "0",
            (0, 86_400),
            "seconds of inactivity after which a client is sent a keepalive request; a client that misses three is "
            "disconnected; 0 disables keepalives",
            level=ENCRYPTION,
        ),
        Option(
            "dedup.scope",
            "word",
            "home",
            "home or cluster",
            "whether identical content is stored once per home or once in the whole cluster; with cluster, a user can "
            "infer from the duration of an upload that another user has the same content",
            one_of("home", "cluster"),
        ),
        switch_option(
            ENCRYPTION_KEY,
            OFF,
            "whether newly uploaded content is encrypted on disk; the default is on, but off in clusters that had "
            "files before version 0.2.0",
            level=ENCRYPTION,
        ),
        _OpensOption(
            OPENS_KEY,
            "word",
            STRICT,
            "strict, journaled or relaxed",
            "when opening a file for reading is recorded in the audit log: with strict, before the client gets a "
            "response; with journaled, on the node's disk before the response and in the log within 1 second, so the "
            "records of a node's last second are lost only with its disk; with relaxed, within 1 second, so they can "
            "be lost if the node crashes",
            one_of(STRICT, JOURNALED, RELAXED),
        ),
        number_option(
            KEEP_RECORDS_KEY,
            "20000",
            (0, 100_000_000),
            "number of recent audit records that stay in the replicated state; older records are packed into chunks; "
            "0 disables packing",
            level=AUTOMATION,
        ),
        number_option(
            GC_AUDIT_KEY,
            "30",
            (0, 3650),
            "days after which each member compares its reference counts with all files again; with 0, an audit runs "
            "only when 'raftmft gc audit' starts it",
            level=RELEASE_0_4,
        ),
        number_option(
            SCRUB_KEY,
            "14",
            (0, 3650),
            "days in which each member reads and verifies every copy on its disk once; with 0, a scrub runs only when "
            "'raftmft scrub --now' starts it",
            level=ENCRYPTION,
        ),
        number_option(
            REPAIR_KEY,
            "600",
            (0, 31_536_000),
            "seconds after which the copies of a dead member are recreated on other members; with 0, this happens "
            "only when the member is removed",
            level=ENCRYPTION,
        ),
        Option(
            REPAIR_RATE_KEY,
            "size",
            "0",
            "bytes a second, like 100MB",
            "maximum bandwidth with which each member fetches copies for repair and rebalancing; 0 means no limit",
            parse_rate,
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
            one_of("tls", DIRECT),
            level=RELEASE_0_4,
        ),
        Option(
            ALGORITHMS_KEY,
            "word",
            MODERN,
            "modern, fips or compat",
            "the algorithms that new SSH connections may use; fips permits only those that FIPS 140-3 allows, and "
            "compat adds SHA-1 for old clients",
            one_of(*SERVED),
        ),
        number_option(
            IDLE_KEY,
            "1800",
            (60, 43_200),
            "seconds of inactivity after which an administrator is signed out of the control panel",
            level=ADMIN_PANEL,
        ),
        number_option(
            SESSIONS_KEY,
            "0",
            (0, 1_000_000),
            "maximum number of concurrent sessions in the whole cluster; 0 means no limit",
            level=SHARING,
        ),
        *(
            Option(
                key,
                "size",
                "0",
                "bytes a second, like 100MB",
                f"maximum combined bandwidth of all {what} in the cluster; 0 means no limit",
                parse_rate,
                level=SHARING,
            )
            for key, what in ((UPLOAD_KEY, "uploads"), (DOWNLOAD_KEY, "downloads"))
        ),
        number_option(
            BAN_AFTER_KEY,
            "20",
            (0, 1000),
            "number of failed login attempts after which an address is banned; 0 disables both bans and delays, and "
            "is the default in clusters that had users before version 0.2.0",
            level=SHARING,
        ),
        number_option(
            WINDOW_KEY,
            "600",
            (1, 86_400),
            "seconds for which a failed login attempt counts toward a ban",
            level=SHARING,
        ),
        number_option(
            BAN_KEY,
            "600",
            (1, 86_400),
            "seconds that the first automatic ban of an address lasts; each further ban is twice as long, up to a day",
            level=SHARING,
        ),
        Option(
            ALWAYS_KEY,
            "networks",
            "127.0.0.0/8,::1/128",
            f"networks like 10.0.0.0/8 (at most {MAX_NETWORKS}), or none",
            "networks that brute-force protection never delays or bans",
            lambda text: parse_networks("" if text == "none" else text),
            lambda networks: ",".join(map(str, networks)) or "none",
            SHARING,
        ),
        number_option(
            LENGTH_KEY,
            "1",
            (1, 128),
            "minimum number of characters in a user's new password, including one that an administrator sets",
            level=SHARING,
        ),
        number_option(
            CHOSEN_LENGTH_KEY,
            str(DEFAULT_CHOSEN_LENGTH),
            (1, 128),
            "minimum number of characters in a password that users choose themselves, for their account or for a link "
            "in the web client; password.min_length applies as well; the default is 1 in clusters that were created "
            "before version 0.5.0",
            level=RELEASE_0_5,
        ),
        number_option(
            PASSWORD_CACHE_KEY,
            "90000",
            (0, 30 * 86_400),
            "seconds after its last use for which a node remembers a verified password, as a keyed hash in memory; "
            "changes to the account still take effect immediately; 0 verifies every login with the slow hash",
            level=RELEASE_0_5,
        ),
        number_option(
            PASSWORD_AGE_KEY,
            "0",
            (0, MAX_PASSWORD_AGE_DAYS),
            "days after which a user's local password expires, unless the user or a group is exempt; a password that "
            "is already too old remains valid for 14 days; 0 means never",
            level=RELEASE_0_6,
        ),
        number_option(
            KINDS_KEY,
            "1",
            (1, 4),
            "minimum number of character classes in a user's new password; the classes are lowercase letters, "
            "uppercase letters, digits and other characters",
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
        number_option(
            QUEUE_KEY,
            "100000",
            (1, 1_000_000),
            "maximum number of waiting and failed events per rule; uploads for a full queue get a temporary error",
            level=AUTOMATION,
        ),
        number_option(
            BATCH_WAIT_KEY,
            "14400",
            (1, 31_536_000),
            "seconds for which a batch may wait for its marker, or after that for its start, before status reports it",
            level=RELEASE_0_5,
        ),
        Option(
            TEMPORARY_KEY,
            "patterns",
            temporary_names.DEFAULT,
            f"patterns like *.part,!keep.part (at most {temporary_names.MAX_PATTERNS}, without a slash), or none",
            "file names that are never final; such an upload counts as finished only when it is renamed, however long "
            "that takes, whereas any other name waits 5 seconds for a rename",
            temporary_names.TemporaryNames.parse,
            level=EVENT_ORDER,
        ),
        Option(
            DIRECTORIES_KEY,
            "int",
            "1000000",
            "a whole number, 0 (no limit) or more",
            "maximum number of directories and links in a home or folder that has no limit of its own; 0 means no "
            "limit, and is the default in clusters that had users before version 0.3.0",
            whole_number(0, MAX_DIRECTORIES),
            level=SAFE_TRASH,
        ),
        switch_option(
            INLINE_KEY,
            ON,
            "whether a file of under 1 MiB is uploaded as a single Raft log entry, which is about twice as fast; "
            "an exclusive create then does not notice another session's plain open that is under a second old; off is "
            "the default in clusters that had users before version 0.3.0",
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
            one_of("strict", LEASED),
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
            parse_proxies,
            lambda networks: ",".join(map(str, networks)),
            RELEASE_0_4,
        ),
        Option(
            SITE_NAME_KEY,
            "text",
            "",
            f"one line of at most {MAX_SITE_NAME_CHARS} characters, or nothing",
            "the name that the web client shows on every page, such as that of your organization",
            parse_site_name,
            level=WEB_ACCESS,
        ),
        Option(
            NOTICE_KEY,
            "lines",
            "",
            f"text of at most {MAX_VALUE_CHARS} characters without control characters, or nothing",
            "a legal notice that SSH, FTPS, the web client and the control panel show before the login",
            parse_lines,
            level=RELEASE_0_6,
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
        number_option(
            USER_IDLE_KEY,
            "1800",
            (60, 43_200),
            "seconds of inactivity after which a user is signed out of the web client; a running transfer counts as "
            "activity",
            level=WEB_ACCESS,
        ),
        switch_option(
            SELF_SERVICE_KEY,
            ON,
            "whether users can change their own password, SSH keys and second factor, and create API keys",
            level=WEB_ACCESS,
        ),
        switch_option(
            PASSWORD_RESET_KEY,
            OFF,
            "whether the sign-in page offers to mail a link for a forgotten password; this needs a mail server and "
            "https.public_url",
            level=RELEASE_0_4,
        ),
        switch_option(
            AS2_ENABLED_KEY,
            OFF,
            "whether the HTTPS port accepts AS2 messages and asynchronous receipts (MDNs) at /as2",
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
        number_option(
            LINK_DAYS_KEY,
            "30",
            (1, 3650),
            "maximum number of days for which a share or request link is valid; lowering it also shortens existing "
            "links",
            level=WEB_ACCESS,
        ),
        Option(
            LINK_MAIL_KEY,
            "name",
            "",
            "the name of a rule, or nothing",
            "the rule whose first mail action provides the server, login and sender for the mail of links; "
            "the rule may be disabled; if this is empty, links use the cluster's mail server",
            parse_name,
            level=WEB_ACCESS,
        ),
        number_option(
            MAIL_USER_KEY,
            "100",
            (1, 100_000),
            "maximum number of recipients to whom a user can send links in a day, in the whole cluster",
            level=RELEASE_0_4,
        ),
        number_option(
            MAIL_ADDRESS_KEY,
            "20",
            (1, 100_000),
            "maximum number of messages of one kind to one address in an hour, in the whole cluster; it does not limit "
            "rules",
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
            one_of("modern", "compat"),
            level=RELEASE_0_4,
        ),
        Option(
            FTP_PLAIN_KEY,
            "networks",
            "",
            f"networks like 10.0.0.0/8,fd00::/8 (at most {MAX_NETWORKS}), or nothing",
            "client networks that may use FTP without TLS, which sends passwords and files unencrypted",
            parse_networks,
            lambda networks: ",".join(map(str, networks)),
            PULL_JOBS,
        ),
        switch_option(
            FTP_ACTIVE_KEY,
            OFF,
            "whether FTP clients may use active mode (PORT and EPRT), in which the node connects to the client",
            level=PULL_JOBS,
        ),
        switch_option(
            FTP_REUSE_KEY,
            OFF,
            "whether an FTPS data connection must resume the TLS session of its control connection; some clients "
            "cannot do that",
            level=PULL_JOBS,
        ),
        switch_option(
            FTP_NUL_KEY,
            OFF,
            "whether FTP's ASCII mode accepts files with NUL bytes, such as a mainframe's low-values; a binary file "
            "that is sent in ASCII mode is then damaged instead of refused",
            level=PULL_JOBS,
        ),
        switch_option(
            FTP_ROUTING_KEY,
            ON,
            "whether FTPS sessions are relayed to the least-loaded member that has the same certificate; with off, the "
            "node that a client dials serves it; the default is off in clusters that were created before version "
            "0.4.0",
            level=RELEASE_0_4,
        ),
        number_option(
            FTP_UPLOAD_WAIT_KEY,
            "5",
            (0, MAX_FTP_WAIT_S),
            "seconds for which rules wait for a rename or a second block (APPE or REST) of an FTP upload, unless the "
            "client disconnects",
            level=RELEASE_0_4,
        ),
        number_option(
            FTP_BLOCK_WAIT_KEY,
            "120",
            (0, MAX_FTP_WAIT_S),
            "seconds for which rules wait for the next block of an FTP upload that is known to have several, "
            "unless the client disconnects",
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
        switch_option(
            FTP_CERTIFICATES_KEY,
            OFF,
            "whether every FTPS login requires a client certificate in addition to the password",
            level=PULL_JOBS,
        ),
        Option(
            VOTERS_KEY,
            "int",
            "5",
            f"an odd number, 3 to {MAX_VOTERS}, or 0",
            "number of members that vote; the others store content and serve clients, and replace voters that fail; 0 "
            "lets all members vote, and is the default in clusters that were created before version 0.4.0",
            parse_voters,
            level=RELEASE_0_4,
        ),
        switch_option(
            SYMLINKS_KEY,
            ON,
            "whether users can create symbolic links; existing links are not affected",
            level=RELEASE_0_4,
        ),
        number_option(
            DELETE_AFTER_KEY,
            "0",
            (0, 31_536_000_000),
            "seconds, or a period like 7y, after which audit records and the history of transfers are deleted; 0 keeps "
            "them forever; setting or shortening the period requires two keepers",
            level=RELEASE_0_4,
        ),
        Option(
            AS2_KEEP_MESSAGES_KEY,
            "int",
            "34560000",
            "a whole number, 604800 (7 days) to 31536000000",
            "seconds, or a period like 7y, for which the signatures and receipts of AS2 messages are kept, and "
            "duplicates are recognized",
            whole_number(604_800, 31_536_000_000),
            level=RELEASE_0_5,
        ),
        number_option(
            AS2_KEEP_CONTENT_KEY,
            "7776000",
            (0, 31_536_000_000),
            "seconds, or a period like 30d, for which the content of AS2 messages is kept as evidence, even if their "
            "files are deleted; 0 keeps none",
            level=RELEASE_0_5,
        ),
        switch_option(
            TOTP_KEY,
            OFF,
            "whether every user who is not exempt needs a second factor, also for SFTP and FTPS",
            level=RELEASE_0_5,
        ),
        number_option(
            TRASH_KEY,
            "604800",
            (0, MAX_DEFAULT_TRASH_S),
            "seconds, or a period like 30d, for which homes and folders without their own trash period keep deleted "
            "and replaced files; 0 means no trash",
            level=RELEASE_0_5,
        ),
        Option(
            TRASH_LIMIT_KEY,
            "size",
            "0",
            "bytes, like 50GB",
            "size above which the default trash of each home or folder is purged early, unless it has its own limit; 0 "
            "means no limit",
            parse_size,
            level=RELEASE_0_5,
        ),
    )
}
