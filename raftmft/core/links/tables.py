"""The tables of share links. The ID of a link or of a download is the Raft index of the entry that created it."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, WEB_ACCESS
from raftmft.core.layout import Layout, Table

_LEVEL_11 = (
    # records.py describes the columns.
    """CREATE TABLE share_links (
        id INTEGER PRIMARY KEY, token_hash TEXT NOT NULL UNIQUE, uid INTEGER NOT NULL, kind TEXT NOT NULL,
        path BLOB NOT NULL, inode INTEGER NOT NULL, version INTEGER NOT NULL, created_ms INTEGER NOT NULL,
        expires_ms INTEGER NOT NULL, password_hash TEXT NOT NULL, emails TEXT NOT NULL,
        max_downloads INTEGER NOT NULL, downloads INTEGER NOT NULL DEFAULT 0, uploads INTEGER NOT NULL DEFAULT 0,
        used_ms INTEGER NOT NULL DEFAULT 0, guesses_ms INTEGER NOT NULL DEFAULT 0)""",
    "CREATE INDEX share_links_by_user ON share_links (uid)",
    "CREATE INDEX share_links_by_expiry ON share_links (expires_ms)",
    "CREATE INDEX share_links_by_age ON share_links (created_ms)",
    # Counted downloads that are not complete yet; see downloads.py.
    """CREATE TABLE share_link_downloads (
        id INTEGER PRIMARY KEY, link INTEGER NOT NULL, visitor TEXT NOT NULL, version INTEGER NOT NULL,
        size INTEGER NOT NULL, since_ms INTEGER NOT NULL, has_start INTEGER NOT NULL, requests INTEGER NOT NULL,
        received TEXT NOT NULL)""",
    "CREATE INDEX share_link_downloads_by_link ON share_link_downloads (link, visitor)",
    # The last code that was sent to each address; see unlocking.py.
    """CREATE TABLE share_link_codes (
        link INTEGER NOT NULL, email TEXT NOT NULL, code_hash TEXT NOT NULL, sent_ms INTEGER NOT NULL,
        PRIMARY KEY (link, email)) WITHOUT ROWID""",
    "CREATE TABLE share_link_mail (uid INTEGER PRIMARY KEY, busy_ms INTEGER NOT NULL)",
)

_LEVEL_13 = (
    "CREATE INDEX share_links_by_inode ON share_links (inode, kind)",
    # See repeats.py.
    *(
        f"ALTER TABLE share_link_downloads ADD COLUMN {column} INTEGER NOT NULL DEFAULT 0"
        for column in ("inode", "session", "running", "ended_ms", "repeats", "is_finished")
    ),
    # See identities.py. The end of a read can be reported after that of its session.
    """CREATE TABLE visitor_sessions (
        session INTEGER PRIMARY KEY, visitor TEXT NOT NULL, link INTEGER NOT NULL, email TEXT NOT NULL,
        name TEXT NOT NULL)""",
    "CREATE TRIGGER visitor_session_forgotten AFTER DELETE ON ended_sessions "
    "BEGIN DELETE FROM visitor_sessions WHERE session = old.session; END",
    """CREATE TABLE visitor_uploads (
        id INTEGER PRIMARY KEY, source TEXT NOT NULL, host TEXT NOT NULL, visitor TEXT NOT NULL,
        email TEXT NOT NULL)""",
    "CREATE INDEX visitor_uploads_by_host ON visitor_uploads (source, host)",
    "CREATE INDEX visitor_uploads_by_visitor ON visitor_uploads (source, visitor)",
    "CREATE TRIGGER visitor_upload_deleted AFTER DELETE ON resumable "
    "BEGIN DELETE FROM visitor_uploads WHERE id = old.id; END",
    "CREATE TRIGGER visitor_upload_completed AFTER UPDATE OF is_complete ON resumable WHEN new.is_complete "
    "BEGIN DELETE FROM visitor_uploads WHERE id = old.id; END",
    # See records.py. `notice` is the event of the latest notice (notices.py), and `notice_ms` its due time.
    """CREATE TABLE link_details (
        link INTEGER PRIMARY KEY, message TEXT NOT NULL, shows_sender INTEGER NOT NULL, notifies INTEGER NOT NULL,
        asks_name INTEGER NOT NULL, max_bytes INTEGER NOT NULL, used_bytes INTEGER NOT NULL, selected INTEGER NOT NULL,
        notice INTEGER NOT NULL, notice_ms INTEGER NOT NULL)""",
    # The latest notice of any link of a user.
    "CREATE TABLE link_notices (uid INTEGER PRIMARY KEY, notice INTEGER NOT NULL, notice_ms INTEGER NOT NULL)",
    # `message` is the event that mails the link to the recipient.
    """CREATE TABLE link_recipients (
        link INTEGER NOT NULL, email TEXT NOT NULL, token_hash TEXT NOT NULL UNIQUE, message INTEGER NOT NULL,
        state TEXT NOT NULL, is_withdrawn INTEGER NOT NULL, files INTEGER NOT NULL, used_ms INTEGER NOT NULL,
        PRIMARY KEY (link, email)) WITHOUT ROWID""",
    # See selection.py and uses.py.
    """CREATE TABLE link_files (
        link INTEGER NOT NULL, name BLOB NOT NULL, inode INTEGER NOT NULL, version INTEGER NOT NULL,
        PRIMARY KEY (link, name)) WITHOUT ROWID""",
    """CREATE TABLE link_uses (
        link INTEGER NOT NULL, number INTEGER NOT NULL, time_ms INTEGER NOT NULL, email TEXT NOT NULL,
        name TEXT NOT NULL, path TEXT NOT NULL, size INTEGER NOT NULL, PRIMARY KEY (link, number)) WITHOUT ROWID""",
    "CREATE INDEX link_uses_by_file ON link_uses (link, email, path)",
    # The links that may still have rows in link_files or link_uses; see registry.py.
    "CREATE TABLE deleted_links (link INTEGER PRIMARY KEY)",
    # The visitor who has sent a file that awaits inspection; see uses.py.
    """CREATE TABLE link_pending (
        id INTEGER PRIMARY KEY, link INTEGER NOT NULL, email TEXT NOT NULL, name TEXT NOT NULL)""",
    "CREATE TRIGGER link_pending_left AFTER DELETE ON held BEGIN DELETE FROM link_pending WHERE id = old.id; END",
)

NEVER_MS = 1 << 62

# See sendings/expiry.py.
_DELETION = Layout(
    (
        "CREATE INDEX sendings_by_deletion ON sendings (delete_ms)",
        "CREATE INDEX sendings_by_directory ON sendings (inode)",
        "CREATE TRIGGER sending_user_removed AFTER DELETE ON users BEGIN DELETE FROM sendings WHERE uid = old.uid; END",
        "CREATE TRIGGER sending_request_ended AFTER DELETE ON share_links WHEN old.kind = 'request' "
        "BEGIN UPDATE sendings SET delete_ms = 1 WHERE link = old.id AND deleting = ''; END",
        "CREATE TRIGGER sending_entry_left AFTER DELETE ON dentries "
        "WHEN EXISTS (SELECT 1 FROM sendings WHERE inode = old.parent) "
        f"BEGIN UPDATE sendings SET delete_ms = 1 WHERE inode = old.parent AND +delete_ms = {NEVER_MS}; END",
        "CREATE TRIGGER sending_hold_released AFTER DELETE ON holds "
        "BEGIN UPDATE sendings SET delete_ms = 1 WHERE uid = old.tree AND deleting != '' AND +delete_ms > 0; END",
    ),
    [],
)

# The private storage of sent and requested files.
_SENDINGS = Layout(
    (
        # `inode` is the directory, and `link` is 0 for a draft. See sendings/.
        """CREATE TABLE sendings (
        id INTEGER PRIMARY KEY, uid INTEGER NOT NULL, kind TEXT NOT NULL, inode INTEGER NOT NULL,
        link INTEGER NOT NULL, delete_ms INTEGER NOT NULL, deleting TEXT NOT NULL DEFAULT '',
        protections TEXT NOT NULL DEFAULT '')""",
        "CREATE INDEX sendings_by_user ON sendings (uid, link)",
        "CREATE INDEX sendings_by_link ON sendings (link)",
        # The users whose view has the storage.
        "CREATE TABLE sending_owners (uid INTEGER PRIMARY KEY)",
        "CREATE TRIGGER sending_owner_removed AFTER DELETE ON users "
        "BEGIN DELETE FROM sending_owners WHERE uid = old.uid; END",
        # See sendings/rejections.py. `at` is a Raft index.
        """CREATE TABLE draft_rejections (
        parent INTEGER NOT NULL, name BLOB NOT NULL, draft INTEGER NOT NULL, at INTEGER NOT NULL,
        PRIMARY KEY (parent, name)) WITHOUT ROWID""",
        "CREATE INDEX draft_rejections_by_draft ON draft_rejections (draft)",
        "CREATE TRIGGER sending_deleted AFTER DELETE ON sendings "
        "BEGIN DELETE FROM draft_rejections WHERE draft = old.id; END",
    ),
    [
        Table("sendings", "id", is_configuration=False, is_rehearsed=False),
        Table("sending_owners", "uid", is_configuration=False, is_rehearsed=True),
        Table("draft_rejections", "parent, name", is_configuration=False, is_rehearsed=False),
    ],
)

# Changes to the recipients and the expiry of a link.
_RECIPIENTS = Layout(
    (
        "ALTER TABLE link_details ADD COLUMN max_per_recipient INTEGER NOT NULL DEFAULT 0",
        "ALTER TABLE link_recipients ADD COLUMN downloads INTEGER NOT NULL DEFAULT 0",
        "ALTER TABLE link_recipients ADD COLUMN renewed INTEGER NOT NULL DEFAULT 0",
        # The tokens of messages that were sent again; see changes.py.
        "CREATE TABLE link_tokens (token_hash TEXT PRIMARY KEY, link INTEGER NOT NULL, email TEXT NOT NULL) "
        "WITHOUT ROWID",
        "CREATE INDEX link_tokens_by_link ON link_tokens (link, email)",
        "CREATE TRIGGER link_tokens_ended AFTER DELETE ON share_links "
        "BEGIN DELETE FROM link_tokens WHERE link = old.id; END",
        # See recipient_limits.py.
        """CREATE TABLE link_counts (
        link INTEGER NOT NULL, email TEXT NOT NULL, renewed INTEGER NOT NULL, inode INTEGER NOT NULL,
        version INTEGER NOT NULL, path BLOB NOT NULL, downloads INTEGER NOT NULL, download INTEGER NOT NULL,
        takeovers INTEGER NOT NULL, PRIMARY KEY (link, email, renewed, inode)) WITHOUT ROWID""",
    ),
    [
        Table("link_tokens", "token_hash", is_configuration=False, is_rehearsed=False),
        Table("link_counts", "link, email, renewed, inode", is_configuration=False, is_rehearsed=False),
    ],
)

# Why a recipient's message was not accepted.
_MAIL_PROBLEMS = Layout(
    (
        "ALTER TABLE link_recipients ADD COLUMN mail_problem TEXT NOT NULL DEFAULT ''",
        "CREATE TRIGGER link_recipient_mailed_again AFTER UPDATE OF message ON link_recipients "
        "BEGIN UPDATE link_recipients SET mail_problem = '' WHERE link = new.link AND email = new.email; END",
    )
)

# The records of links that have ended.
_HISTORY = Layout(
    (
        # See history.py. The first columns are those of share_links and the owner's name, but have no real hashes.
        """CREATE TABLE ended_links (
        id INTEGER PRIMARY KEY, token_hash TEXT NOT NULL, uid INTEGER NOT NULL, name TEXT NOT NULL, kind TEXT NOT NULL,
        path BLOB NOT NULL, inode INTEGER NOT NULL, version INTEGER NOT NULL, created_ms INTEGER NOT NULL,
        expires_ms INTEGER NOT NULL, password_hash TEXT NOT NULL, emails TEXT NOT NULL, max_downloads INTEGER NOT NULL,
        downloads INTEGER NOT NULL, uploads INTEGER NOT NULL, used_ms INTEGER NOT NULL, guesses_ms INTEGER NOT NULL,
        location TEXT NOT NULL, ended_ms INTEGER NOT NULL, reason TEXT NOT NULL, keep_ms INTEGER NOT NULL)""",
        "CREATE INDEX ended_links_by_user ON ended_links (name)",
        "CREATE INDEX ended_links_by_age ON ended_links (keep_ms)",
        # See contents.py.
        """CREATE TABLE link_listings (
        link INTEGER PRIMARY KEY, files INTEGER NOT NULL, is_truncated INTEGER NOT NULL, entries INTEGER NOT NULL)""",
        """CREATE TABLE link_contents (
        link INTEGER NOT NULL, number INTEGER NOT NULL, path TEXT NOT NULL, size INTEGER NOT NULL,
        PRIMARY KEY (link, number)) WITHOUT ROWID""",
        # How many uses of an address are kept besides the link's latest ones; see uses.py.
        """CREATE TABLE link_use_counts (
        link INTEGER NOT NULL, email TEXT NOT NULL, kept INTEGER NOT NULL, PRIMARY KEY (link, email)) WITHOUT ROWID""",
    ),
    [
        Table("ended_links", "id", is_configuration=False, is_rehearsed=False),
        Table("link_listings", "link", is_configuration=False, is_rehearsed=False),
        Table("link_contents", "link, number", is_configuration=False, is_rehearsed=False),
        Table("link_use_counts", "link, email", is_configuration=False, is_rehearsed=False),
    ],
)

_LEVEL_14 = (_SENDINGS, _DELETION, _RECIPIENTS, _MAIL_PROBLEMS, _HISTORY)

LAYOUTS = {
    WEB_ACCESS: Layout(
        _LEVEL_11,
        [
            Table("share_links", "id", is_configuration=True, is_rehearsed=False),
            Table("share_link_downloads", "id", is_configuration=False, is_rehearsed=False),
            Table("share_link_codes", "link, email", is_configuration=False, is_rehearsed=False),
            Table("share_link_mail", "uid", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_4: Layout(
        _LEVEL_13,
        [
            Table("visitor_sessions", "session", is_configuration=False, is_rehearsed=False),
            Table("visitor_uploads", "id", is_configuration=False, is_rehearsed=False),
            Table("link_details", "link", is_configuration=False, is_rehearsed=False),
            Table("link_recipients", "link, email", is_configuration=False, is_rehearsed=False),
            Table("link_files", "link, name", is_configuration=False, is_rehearsed=False),
            Table("link_uses", "link, number", is_configuration=False, is_rehearsed=False),
            Table("deleted_links", "link", is_configuration=False, is_rehearsed=False),
            Table("link_notices", "uid", is_configuration=False, is_rehearsed=False),
            Table("link_pending", "id", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_5: Layout(
        [statement for part in _LEVEL_14 for statement in part.statements],
        [table for part in _LEVEL_14 for table in part.tables],
    ),
}
