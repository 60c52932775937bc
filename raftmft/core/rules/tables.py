"""The tables of rules, their events, and the results and tombstones of their actions."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, EVENT_ORDER, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, SAFE_TRASH
from raftmft.core.layout import Layout, Logged, Table, log_triggers

RESULT_POSITION = "max(file_version, 1)"
"""The SQL for a result's position. An unpublished result has no version, so a walk visits it first
(fs/content_registry.py).
"""

_LEVEL_5 = (
    """CREATE TABLE rules (
        name TEXT PRIMARY KEY, version INTEGER NOT NULL, since_ms INTEGER NOT NULL, waiting INTEGER NOT NULL DEFAULT 0,
        failed INTEGER NOT NULL DEFAULT 0, done INTEGER NOT NULL DEFAULT 0, missed INTEGER NOT NULL DEFAULT 0,
        loops INTEGER NOT NULL DEFAULT 0) WITHOUT ROWID""",
    # An old version of a rule is kept while an event refers to it.
    "CREATE TABLE rule_specs (version INTEGER PRIMARY KEY, spec TEXT NOT NULL)",
    "CREATE TABLE rule_marks (rule TEXT NOT NULL, subject TEXT NOT NULL, mark INTEGER NOT NULL, "
    "PRIMARY KEY (rule, subject)) WITHOUT ROWID",
    # Until it is done, an event protects the content of its file from deletion.
    """CREATE TABLE events (
        id INTEGER PRIMARY KEY, rule TEXT NOT NULL, version INTEGER NOT NULL, facts TEXT NOT NULL, member TEXT NOT NULL,
        file INTEGER NOT NULL, file_version INTEGER NOT NULL, tree INTEGER NOT NULL, size INTEGER NOT NULL,
        depth INTEGER NOT NULL, ids BLOB NOT NULL, state TEXT NOT NULL DEFAULT 'waiting',
        step INTEGER NOT NULL DEFAULT 0, turn INTEGER NOT NULL DEFAULT 0, attempts INTEGER NOT NULL DEFAULT 0,
        due_ms INTEGER NOT NULL DEFAULT 0, error TEXT NOT NULL DEFAULT '')""",
    "CREATE INDEX events_due ON events (member, rule, due_ms) WHERE state = 'waiting'",
    "CREATE INDEX events_by_state ON events (state)",
    "CREATE INDEX events_by_version ON events (version)",
    # Uploads whose event is deferred until their CLOSE, such as those that an fsync has published.
    "CREATE TABLE unclosed (upload INTEGER PRIMARY KEY, facts TEXT NOT NULL)",
)

_LEVEL_6 = (
    """CREATE TABLE tombstones (
        uid INTEGER NOT NULL, parent INTEGER NOT NULL, name BLOB NOT NULL, file INTEGER NOT NULL,
        version INTEGER NOT NULL, mode INTEGER NOT NULL, atime INTEGER NOT NULL, mtime INTEGER NOT NULL,
        size INTEGER NOT NULL, depth INTEGER NOT NULL, ids BLOB NOT NULL, digest TEXT NOT NULL, tree INTEGER NOT NULL,
        session INTEGER NOT NULL, since_ms INTEGER NOT NULL, PRIMARY KEY (uid, parent, name)) WITHOUT ROWID""",
    "CREATE INDEX tombstones_by_age ON tombstones (since_ms)",
    # Events that exist when the level is raised have no session, and remain unordered.
    "ALTER TABLE events ADD COLUMN session INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN sequence INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN blocked INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN delay_ms INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN progress TEXT NOT NULL DEFAULT ''",
    "CREATE INDEX events_ready ON events (member, rule, due_ms) WHERE state = 'waiting' AND blocked = 0",
    "CREATE INDEX events_in_order ON events (session, rule, blocked, sequence) WHERE state = 'waiting' AND session > 0",
    "CREATE INDEX events_provisional ON events (file) WHERE turn = 0 AND due_ms > 0",
    # Until its event is done, a result protects its content from deletion.
    """CREATE TABLE event_results (
        event INTEGER NOT NULL, step INTEGER NOT NULL, facts TEXT NOT NULL, file INTEGER NOT NULL,
        file_version INTEGER NOT NULL, tree INTEGER NOT NULL, size INTEGER NOT NULL, depth INTEGER NOT NULL,
        ids BLOB NOT NULL, PRIMARY KEY (event, step)) WITHOUT ROWID""",
)

_LEVEL_7 = (
    # For the walks of fs/content_registry.py.
    "CREATE INDEX events_by_content ON events (file_version) WHERE size > 0",
    f"CREATE INDEX event_results_by_content ON event_results ({RESULT_POSITION})",
    "CREATE INDEX tombstones_by_content ON tombstones (version)",
)

_LEVEL_13 = (
    "CREATE INDEX rules_by_version ON rules (version)",
    "CREATE INDEX rules_with_failures ON rules (failed) WHERE failed > 0",
    "CREATE INDEX rule_marks_by_subject ON rule_marks (subject, mark)",
    """CREATE TABLE rule_totals (
        one INTEGER PRIMARY KEY, waiting INTEGER NOT NULL, failed INTEGER NOT NULL, done INTEGER NOT NULL,
        missed INTEGER NOT NULL, loops INTEGER NOT NULL)""",
    "INSERT INTO rule_totals SELECT 1, total(waiting), total(failed), total(done), total(missed), total(loops) "
    "FROM rules",
    """CREATE TRIGGER rule_counted AFTER UPDATE ON rules BEGIN UPDATE rule_totals SET
        waiting = waiting + new.waiting - old.waiting, failed = failed + new.failed - old.failed,
        done = done + new.done - old.done, missed = missed + new.missed - old.missed,
        loops = loops + new.loops - old.loops; END""",
    """CREATE TRIGGER rule_deleted AFTER DELETE ON rules BEGIN UPDATE rule_totals SET
        done = done - old.done, missed = missed - old.missed, loops = loops - old.loops; END""",
)

EVENT_FILES = Logged("event_files", "file_version", "@.tree", "@.file_version", "tree, depth")
PRIVATE_CONTENT = "is_private AND size > 0"
_FILE_LISTS = (
    # See file_lists.py. Each row protects its content. The `file_version` of a private result is the Raft index at
    # which it was stored, or 0 while it is discarded.
    """CREATE TABLE event_files (
        event INTEGER NOT NULL, step INTEGER NOT NULL, position INTEGER NOT NULL, facts TEXT NOT NULL,
        file INTEGER NOT NULL, file_version INTEGER NOT NULL, tree INTEGER NOT NULL, size INTEGER NOT NULL,
        depth INTEGER NOT NULL, ids BLOB NOT NULL, is_private INTEGER NOT NULL DEFAULT 0,
        PRIMARY KEY (event, step, position)) WITHOUT ROWID""",
    "CREATE INDEX event_files_by_content ON event_files (file_version)",
    f"CREATE INDEX event_files_private ON event_files (event, step, position) WHERE {PRIVATE_CONTENT}",
    *log_triggers(10, EVENT_FILES),
    "CREATE TABLE event_leftovers (event INTEGER PRIMARY KEY, after_step INTEGER NOT NULL)",
)

# The roles of events (markers.py). Other events have 0, and so does a failed one whose file was corrected.
DATA = 1
MARKER = 2

SOURCE_DIRECTORY = "rtrim(source, replace(source, '/', ''))"  # up to and including the last slash
OPEN_DATA = f"role = {DATA} AND state != 'done'"
FAILED_DATA = f"role = {DATA} AND state = 'failed'"
_SENDER_ORDER = (
    "ALTER TABLE events ADD COLUMN source TEXT NOT NULL DEFAULT ''",
    "ALTER TABLE events ADD COLUMN role INTEGER NOT NULL DEFAULT 0",
    "UPDATE events SET lane = json_extract(facts, '$.user'), source = json_extract(facts, '$.file'), role = CASE "
    f"WHEN file = 0 OR json_extract(facts, '$.event') != 'upload' THEN 0 WHEN size > 0 THEN {DATA} ELSE {MARKER} END "
    "WHERE session > 0 AND state != 'done'",
    "CREATE INDEX events_in_lane ON events (lane, rule, blocked, sequence) WHERE state = 'waiting' AND lane != ''",
    f"CREATE INDEX events_of_markers ON events (lane, rule) WHERE state = 'waiting' AND role = {MARKER}",
    f"CREATE INDEX events_of_data ON events (lane, {SOURCE_DIRECTORY}, state, rule, sequence) WHERE {OPEN_DATA}",
    f"CREATE INDEX events_of_failed_data ON events (lane, rule, sequence) WHERE {FAILED_DATA}",
    f"CREATE INDEX events_to_correct ON events (lane, rule, source) WHERE {FAILED_DATA}",
    "CREATE INDEX held_by_user ON held (user)",
)

_BATCHES = (
    # See batches/store.py.
    """CREATE TABLE batches (
        event INTEGER PRIMARY KEY, rule TEXT NOT NULL, parent INTEGER NOT NULL, directory TEXT NOT NULL,
        since_ms INTEGER NOT NULL, state TEXT NOT NULL, marker INTEGER NOT NULL, source INTEGER NOT NULL,
        files INTEGER NOT NULL, size INTEGER NOT NULL, used INTEGER NOT NULL, recorded INTEGER NOT NULL,
        standing INTEGER NOT NULL)""",
    "CREATE INDEX batches_by_parent ON batches (parent, rule)",
    "CREATE INDEX batches_by_directory ON batches (rule, directory, standing)",
    "CREATE INDEX batches_by_age ON batches (rule, state, since_ms)",
    "CREATE INDEX batches_closed ON batches (event) WHERE state = 'closed'",
    "CREATE INDEX batches_by_source ON batches (source) WHERE source > 0",
    """CREATE TABLE batch_names (
        event INTEGER NOT NULL, name BLOB NOT NULL, position INTEGER NOT NULL, file INTEGER NOT NULL,
        due_ms INTEGER NOT NULL, PRIMARY KEY (event, name)) WITHOUT ROWID""",
    "CREATE INDEX batch_names_provisional ON batch_names (file) WHERE due_ms > 0",
    "CREATE INDEX batch_names_due ON batch_names (event, due_ms) WHERE due_ms > 0",
    """CREATE TABLE batch_gaps (
        event INTEGER NOT NULL, name BLOB NOT NULL, since INTEGER NOT NULL, reason TEXT NOT NULL,
        PRIMARY KEY (event, name)) WITHOUT ROWID""",
)

_CORRECTIONS = (
    """CREATE TABLE deliveries (
        place BLOB NOT NULL, arrival INTEGER NOT NULL, event INTEGER NOT NULL, step INTEGER NOT NULL,
        size INTEGER NOT NULL, stage INTEGER NOT NULL, version INTEGER NOT NULL, turn INTEGER, temporary TEXT NOT NULL,
        PRIMARY KEY (place, arrival, event)) WITHOUT ROWID""",
    "CREATE INDEX deliveries_by_arrival ON deliveries (arrival)",
    "CREATE INDEX deliveries_by_event ON deliveries (event, turn, step)",
    "CREATE TABLE delivery_totals (one INTEGER PRIMARY KEY, records INTEGER NOT NULL, horizon INTEGER NOT NULL)",
    "INSERT INTO delivery_totals VALUES (1, 0, 0)",
    "CREATE TRIGGER delivery_added AFTER INSERT ON deliveries BEGIN "
    "UPDATE delivery_totals SET records = records + 1; END",
    "CREATE TRIGGER delivery_deleted AFTER DELETE ON deliveries BEGIN "
    "UPDATE delivery_totals SET records = records - 1; END",
    # Steps count from 1. In the row of step 0, `files` is the position up to which a batch is kept in the trash.
    """CREATE TABLE superseded (
        event INTEGER NOT NULL, step INTEGER NOT NULL, files INTEGER NOT NULL, reason TEXT NOT NULL,
        PRIMARY KEY (event, step)) WITHOUT ROWID""",
    # An event gets a row of step -1 if a later one of its rule and path has overtaken it below this level, and has
    # completed `files` steps. After a move, the original path is `before`.
    """INSERT INTO superseded SELECT id, -1, max(reached), '' FROM (
        SELECT id, state, step, size, max(iif(state = 'done', 1000, step)) OVER (
            PARTITION BY rule, json_extract(facts, path)
            ORDER BY coalesce(json_extract(facts, '$.sequence'), json_extract(facts, '$.index')) DESC
            GROUPS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS reached
        FROM events, (SELECT '$.file' AS path UNION ALL SELECT '$.before')
        WHERE file > 0 AND rule IN (SELECT name FROM rules WHERE waiting + failed > 0)
            AND (path = '$.file' OR json_type(facts, '$.chain') IS NOT NULL))
        WHERE state != 'done' AND size > 0 AND reached > step GROUP BY id""",
    "CREATE TRIGGER superseded_deleted AFTER DELETE ON events BEGIN DELETE FROM superseded WHERE event = old.id; END",
    "CREATE TRIGGER superseded_repeated AFTER UPDATE OF step ON events WHEN new.step < old.step BEGIN "
    "DELETE FROM superseded WHERE event = new.id AND step > new.step; END",
)

URGENT = "state = 'waiting' AND version = 0 AND json_extract(facts, '$.message.template') IN ('link-code', 'reset')"
"""Selects the events of the messages for which a person is waiting."""

_DESTINATIONS = (
    # See destinations/health.py.
    """CREATE TABLE destinations (
        name TEXT PRIMARY KEY, member TEXT NOT NULL, result TEXT NOT NULL, error TEXT NOT NULL,
        failures INTEGER NOT NULL, refusals INTEGER NOT NULL, since_ms INTEGER NOT NULL, failed_ms INTEGER NOT NULL,
        retry_ms INTEGER NOT NULL, rule TEXT NOT NULL, changed INTEGER NOT NULL, files TEXT NOT NULL,
        subjects TEXT NOT NULL, counted_ms INTEGER NOT NULL, paused_ms INTEGER NOT NULL, resume_ms INTEGER NOT NULL,
        paused_by TEXT NOT NULL) WITHOUT ROWID""",
    "CREATE INDEX destinations_by_member ON destinations (member)",
    "CREATE INDEX destinations_troubled ON destinations (name) WHERE failures + paused_ms > 0",
    "CREATE INDEX events_queued ON events (member, rule, destination, due_ms) WHERE state = 'waiting' AND blocked = 0",
    "CREATE INDEX events_by_destination ON events (destination, attempts) "
    "WHERE state = 'waiting' AND destination != ''",
    f"CREATE INDEX events_urgent ON events (member, destination, due_ms) WHERE {URGENT}",
    "DROP INDEX events_ready",
)

MDN_VERSION = 1 << 52
"""The version of the built-in rule MDN (store.py). No Raft index reaches it."""
AWAITING = 2
"""The value of `blocked` while an event waits for a confirmation (waits.py)."""
FAILING = "state != 'done' AND error != ''"
EVENT_USER = "json_extract(facts, '$.user')"

_LEVEL_14 = (
    f"CREATE INDEX events_failing_by_user ON events ({EVENT_USER}) WHERE {FAILING}",
    *_CORRECTIONS,
    *_BATCHES,
    *_FILE_LISTS,
    "ALTER TABLE rules ADD COLUMN renamed_at INTEGER NOT NULL DEFAULT 0",  # see RuleStore.revision
    "ALTER TABLE events ADD COLUMN item INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN lane TEXT NOT NULL DEFAULT ''",
    "ALTER TABLE events ADD COLUMN destination TEXT NOT NULL DEFAULT ''",
    *_DESTINATIONS,
    *_SENDER_ORDER,
    "ALTER TABLE events ADD COLUMN awaits TEXT NOT NULL DEFAULT ''",
    f"CREATE INDEX events_awaiting ON events (due_ms) WHERE blocked = {AWAITING}",
    "CREATE INDEX events_of_empty_files ON events (file_version) WHERE size = 0 AND file != 0 AND state != 'done'",
)

_INTERMEDIATES = (
    # See actions/intermediates.py.
    """CREATE TABLE intermediates (
        file INTEGER PRIMARY KEY, parent INTEGER NOT NULL, name BLOB NOT NULL, rule TEXT NOT NULL,
        event INTEGER NOT NULL, is_dropped INTEGER NOT NULL)""",
    "CREATE INDEX intermediates_by_event ON intermediates (event)",
    "CREATE TRIGGER intermediate_removed AFTER DELETE ON inodes BEGIN "
    "DELETE FROM intermediates WHERE file = old.id; END",
    "CREATE TRIGGER intermediate_dropped AFTER DELETE ON events WHEN old.state != 'done' BEGIN "
    "UPDATE intermediates SET is_dropped = 1 WHERE event = old.id; END",
)

_RETRIES = (
    "ALTER TABLE deliveries ADD COLUMN source BLOB NOT NULL DEFAULT x''",
    "ALTER TABLE deliveries ADD COLUMN sender INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN files_done INTEGER NOT NULL DEFAULT 0",
    "ALTER TABLE events ADD COLUMN records TEXT NOT NULL DEFAULT ''",
    # The list of a batch can have gaps, and a list of results has none.
    "UPDATE events SET files_done = coalesce(nullif((SELECT count(*) FROM event_files WHERE event = events.id AND "
    "event_files.step = 0 AND position < item), 0), item) WHERE state IN ('waiting', 'failed') AND item > 0",
)

FILE_NAME = "json_extract(facts, '$.name')"
FAILED_MARKER = f"role = {MARKER} AND state = 'failed'"
_REPAIRS = (
    f"CREATE INDEX event_files_by_name ON event_files (event, {FILE_NAME}) WHERE step = 0",
    f"CREATE INDEX events_to_withdraw ON events (lane, source) WHERE {FAILED_DATA}",
    f"CREATE INDEX events_withheld ON events (lane, sequence) WHERE {FAILED_MARKER}",
)

NOT_UPLOADED = "was not uploaded completely"
"""It is part of the stored format, and cannot be reworded."""
PARKED = 3
"""The value of `blocked` while a marker waits for files outside its queue (marker_check.py)."""
WAITING_MARKER = f"role = {MARKER} AND state = 'waiting'"


def _expect(table: str, uid: str, session: str = "0", condition: str = "1") -> str:
    """Returns the SQL of a trigger that gives a new row of a table its row in `missing_files`."""
    return (
        f"CREATE TRIGGER {table}_expected AFTER INSERT ON {table} WHEN {condition} AND EXISTS (SELECT 1 FROM rules) "
        "BEGIN INSERT OR IGNORE INTO missing_files (uid, parent, name, since, session) "
        f"VALUES ({uid}, new.parent, new.name, new.id, {session}); END"
    )


_MARKER_CHECK = (
    # See missing.py. `session` is that of an upload that it has not ended itself. A trigger cannot know the time,
    # because `clock` is written once for several entries, so the next sweep sets `time_ms`.
    f"""CREATE TABLE missing_files (
        uid INTEGER NOT NULL, parent INTEGER NOT NULL, name BLOB NOT NULL, since INTEGER NOT NULL,
        session INTEGER NOT NULL DEFAULT 0, time_ms INTEGER NOT NULL DEFAULT 0,
        reason TEXT NOT NULL DEFAULT '{NOT_UPLOADED}', address TEXT NOT NULL DEFAULT '',
        marker TEXT NOT NULL DEFAULT '', is_followed INTEGER NOT NULL DEFAULT 0,
        PRIMARY KEY (uid, parent, name, since)) WITHOUT ROWID""",
    "CREATE INDEX missing_files_by_age ON missing_files (time_ms)",
    "CREATE INDEX missing_files_below ON missing_files (uid) WHERE instr(name, x'2f')",
    "CREATE INDEX missing_files_assigned ON missing_files (uid, marker) WHERE marker != '' AND NOT is_followed",
    _expect("uploads", "new.uid", "new.session", "new.base >= 0"),
    _expect("resumable", "new.uid", condition="NOT new.is_complete"),
    _expect("held", "(SELECT uid FROM users WHERE name = new.user)"),
    "CREATE TRIGGER held_renamed AFTER UPDATE OF parent, name ON held BEGIN UPDATE OR REPLACE missing_files SET "
    "parent = new.parent, name = new.name WHERE uid = (SELECT uid FROM users WHERE name = old.user) AND "
    "parent = old.parent AND name = old.name; END",
    "CREATE TRIGGER upload_renamed AFTER UPDATE OF parent, name ON uploads BEGIN UPDATE OR REPLACE missing_files SET "
    "parent = new.parent, name = new.name WHERE uid = old.uid AND parent = old.parent AND name = old.name AND "
    "since = old.id; END",
    "CREATE TRIGGER last_rule_deleted AFTER DELETE ON rules WHEN NOT EXISTS (SELECT 1 FROM rules) "
    "BEGIN DELETE FROM missing_files WHERE 1; END",
    # What the open batches would have found at their markers below this level.
    "INSERT OR IGNORE INTO missing_files (uid, parent, name, since) SELECT * "
    "FROM (SELECT uid, parent, name, id FROM uploads WHERE base >= 0 UNION ALL "
    "SELECT uid, parent, name, id FROM resumable WHERE NOT is_complete UNION ALL "
    "SELECT uid, parent, name, id FROM attempts JOIN batches b USING (parent) WHERE state = 'open' AND "
    "attempts.since_ms >= b.since_ms) WHERE EXISTS (SELECT 1 FROM rules)",
    f"CREATE INDEX events_of_waiting_markers ON events (lane, sequence) WHERE {WAITING_MARKER}",
    f"CREATE INDEX events_parked ON events (id) WHERE blocked = {PARKED}",
    f"CREATE INDEX events_to_replace ON events (lane, source) WHERE {FAILED_MARKER}",
    "CREATE INDEX batches_unstarted ON batches (directory) WHERE state != 'started'",
)

_DEPARTURES = (
    # See departures.py.
    """CREATE TABLE departures (
        file INTEGER NOT NULL, selector TEXT NOT NULL, version INTEGER NOT NULL, tree INTEGER NOT NULL,
        PRIMARY KEY (file, selector)) WITHOUT ROWID""",
    "CREATE TRIGGER departed_file_removed AFTER DELETE ON inodes BEGIN DELETE FROM departures WHERE file = old.id; END",
)

_HOLDS = (
    # See holds.py and following.py.
    "ALTER TABLE events ADD COLUMN hold TEXT NOT NULL DEFAULT ''",
    "CREATE INDEX events_by_file ON events (file) WHERE file > 0 AND state != 'done'",
    "CREATE INDEX events_by_rule_version ON events (member, rule, version) WHERE state = 'waiting'",
)

EVENT_GROUP = "rule, version, step, destination"
_COUNT_KEY = "version, step, destination, kind"  # a version belongs to one rule


def event_kind(row: str = "") -> str:
    """Returns the SQL for the kind of an unfinished event (backlog.py). In a trigger, `row` is "old." or "new.".

    A "collecting" batch waits for files, and an "awaiting" event for a confirmation. The action of a "failing" event
    has failed three times, and that of a "retrying" one less often. An administrator has just "retried" an event.
    """
    return """CASE WHEN @state = 'failed' THEN iif(@hold = '', 'failed', @hold)
        WHEN @file = 0 AND json_extract(@facts, '$.batch') IS NOT NULL AND json_extract(@facts, '$.names') IS NULL
        THEN 'collecting' WHEN @blocked = 2 THEN 'awaiting' WHEN @attempts >= 3 THEN 'failing'
        WHEN @attempts > 0 THEN 'retrying' WHEN @error != '' THEN 'retried' ELSE 'waiting' END""".replace("@", row)


def _group(row: str) -> str:
    return f"{row}rule, {row}version, {row}step, {row}destination, {event_kind(row)}"


def _count(name: str, change: str, row: str, events: int, condition: str = "1") -> str:
    """Returns the SQL of a trigger that adds to the size of an event's group."""
    return (
        f"CREATE TRIGGER {name} AFTER {change} ON events WHEN {row}state != 'done' AND {condition} BEGIN INSERT INTO "
        f"event_counts VALUES ({_group(row)}, {events}) ON CONFLICT ({_COUNT_KEY}) DO UPDATE SET "
        "events = events + excluded.events; END"
    )


_REGROUPING = f"UPDATE OF {EVENT_GROUP}, state, hold, file, facts, blocked, attempts, error"
_IS_REGROUPED = f"(old.state, {_group('old.')}) != (new.state, {_group('new.')})"
_EVENT_COUNTS = (
    f"""CREATE TABLE event_counts (
        rule TEXT NOT NULL, version INTEGER NOT NULL, step INTEGER NOT NULL, destination TEXT NOT NULL,
        kind TEXT NOT NULL, events INTEGER NOT NULL, PRIMARY KEY ({_COUNT_KEY})) WITHOUT ROWID""",
    f"CREATE INDEX events_by_group ON events ({_group('')}) WHERE state != 'done'",
    f"INSERT INTO event_counts SELECT {_group('')}, count(*) FROM events WHERE state != 'done' GROUP BY 1, 2, 3, 4, 5",
    _count("event_added", "INSERT", "new.", 1),
    _count("event_deleted", "DELETE", "old.", -1),
    _count("event_joined_group", _REGROUPING, "new.", 1, _IS_REGROUPED),
    _count("event_left_group", _REGROUPING, "old.", -1, _IS_REGROUPED),
    "CREATE TRIGGER event_group_emptied AFTER UPDATE ON event_counts WHEN new.events = 0 BEGIN DELETE FROM "
    f"event_counts WHERE ({_COUNT_KEY}) = (new.version, new.step, new.destination, new.kind); END",
)

OPEN_UPLOAD = "state != 'done' AND source != '' AND json_extract(facts, '$.event') = 'upload'"
UPLOADED_AS = (
    f"iif(json_extract(facts, '$.chain[0]') IS NULL, {SOURCE_DIRECTORY} || coalesce(json_extract(facts, "
    f"'$.sent_as[0]'), substr(source, length({SOURCE_DIRECTORY}) + 1)), source || '/' || "
    f"coalesce(json_extract(facts, '$.sent_as[0]'), {FILE_NAME}))"
)
"""The location that the sender has given, without a number that the server has added. One upload can bring several
files to a chained rule, so their names follow it.
"""
_FORGET_VERSION = (
    "BEGIN DELETE FROM delivered_versions WHERE version = old.version AND version > 0 AND NOT EXISTS (SELECT 1 FROM "
    "kept WHERE version = old.version) AND NOT EXISTS (SELECT 1 FROM inodes WHERE version = old.version AND "
    "version > 0); END"
)
_REPEATS = (
    # See corrections/repeats.py and reuploads.py.
    """CREATE TABLE delivered_versions (
        version INTEGER NOT NULL, key TEXT NOT NULL, event INTEGER NOT NULL, is_by_path INTEGER NOT NULL,
        PRIMARY KEY (version, key, event)) WITHOUT ROWID""",
    "CREATE INDEX delivered_versions_by_event ON delivered_versions (event)",
    """INSERT INTO delivered_versions SELECT 0, 'rule ' || name, max(
        (SELECT coalesce(max(version), 0) FROM inodes WHERE version > 0), (SELECT coalesce(max(at), 0) FROM kept)), 0
        FROM rules WHERE waiting + failed + done > 0""",
    f"CREATE TRIGGER delivered_file_removed AFTER DELETE ON inodes {_FORGET_VERSION}",
    f"CREATE TRIGGER delivered_file_replaced AFTER UPDATE OF version ON inodes {_FORGET_VERSION}",
    f"CREATE TRIGGER delivered_version_expired AFTER DELETE ON kept {_FORGET_VERSION}",
    f"CREATE INDEX events_by_upload ON events (rule, {UPLOADED_AS}, sequence) WHERE {OPEN_UPLOAD}",
)

LAYOUTS = {
    AUTOMATION: Layout(
        _LEVEL_5,
        [
            Table("rules", "name", 11, is_configuration=True, is_rehearsed=True),
            Table("rule_specs", "version", 12, is_configuration=True, is_rehearsed=True),
            Table("rule_marks", "rule, subject", 13, is_configuration=False, is_rehearsed=True),
            Table("events", "id", 14, is_configuration=False, is_rehearsed=False),
            Table("unclosed", "upload", 15, is_configuration=False, is_rehearsed=False),
        ],
    ),
    EVENT_ORDER: Layout(
        _LEVEL_6,
        [
            Table("tombstones", "uid, parent, name", 2, is_configuration=False, is_rehearsed=False),
            Table("event_results", "event, step", 4, is_configuration=False, is_rehearsed=False),
        ],
    ),
    SAFE_TRASH: Layout(_LEVEL_7),
    RELEASE_0_4: Layout(_LEVEL_13, [Table("rule_totals", "one", is_configuration=False, is_rehearsed=True)]),
    RELEASE_0_5: Layout(
        _LEVEL_14,
        [
            Table("deliveries", "place, arrival, event", is_configuration=False, is_rehearsed=False),
            Table("delivery_totals", "one", is_configuration=False, is_rehearsed=True),
            Table("superseded", "event, step", is_configuration=False, is_rehearsed=False),
            Table("batches", "event", is_configuration=False, is_rehearsed=False),
            Table("batch_names", "event, name", is_configuration=False, is_rehearsed=False),
            Table("batch_gaps", "event, name", is_configuration=False, is_rehearsed=False),
            Table("destinations", "name", is_configuration=False, is_rehearsed=True),
            Table("event_files", "event, step, position", is_configuration=False, is_rehearsed=False),
            Table("event_leftovers", "event", is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_6: Layout(
        (*_INTERMEDIATES, *_RETRIES, *_REPAIRS),
        [Table("intermediates", "file", is_configuration=False, is_rehearsed=False)],
    ),
    RELEASE_0_7: Layout(
        (*_DEPARTURES, *_MARKER_CHECK, *_HOLDS, *_EVENT_COUNTS, *_REPEATS),
        [
            Table("event_counts", _COUNT_KEY, is_configuration=False, is_rehearsed=False),
            Table("delivered_versions", "version, key, event", is_configuration=False, is_rehearsed=False),
            Table("departures", "file, selector", is_configuration=False, is_rehearsed=False),
            Table("missing_files", "uid, parent, name, since", is_configuration=False, is_rehearsed=False),
        ],
    ),
}
