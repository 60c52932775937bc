"""The tables of deliveries.py and skips.py, which are part of the layout of feature level 14."""

from raftmft.core.layout import Table

STATEMENTS = (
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
    "CREATE TRIGGER superseded_deleted AFTER DELETE ON events BEGIN DELETE FROM superseded WHERE event = old.id; END",
    "CREATE TRIGGER superseded_repeated AFTER UPDATE OF step ON events WHEN new.step < old.step BEGIN "
    "DELETE FROM superseded WHERE event = new.id AND step > new.step; END",
)
TABLES = (Table("deliveries", "place, arrival, event"), Table("delivery_totals", "one"),
          Table("superseded", "event, step"))
