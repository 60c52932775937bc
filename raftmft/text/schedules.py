"""The description of a schedule in help texts. node/runtime/schedules.py implements the grammar."""

FORMS = (
    "an interval like 'every 5m', or a cron expression like '30 6 * * mon-fri Europe/Berlin' (UTC unless a zone "
    "is given)"
)
