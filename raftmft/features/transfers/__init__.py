"""The transfer index: one row for each upload and download, and a timeline for each file.

The index is an SQLite file on each node. It is derived only from the audit log, so it is not replicated, it covers the
records of earlier releases, and it can be deleted at any time. Its content depends only on the records, and not on the
batches in which they were read, so all nodes give the same answers. core/audit/DESIGN.md explains removals and
rebuilds.

    service.py     what the rest of the node calls; decides when and where indexing runs
    builder.py     reads new audit records and commits them in batches, in a thread or in child.py
    process.py     runs child.py
    pruning.py     deletes the rows of removed audit records
    indexing/      interprets the records
    database.py    the file and its tables
    search.py      lists transfers, with the search blocks of blocks.py and the further names of derived.py
    sums.py        counts transfers, for the charts of reports/activity.py
    accounts.py    follows renamed users, and limits managers to their own
    timeline.py    follows one file
    current.py     adds why its deliveries are unfinished
    as2_steps.py   adds its AS2 messages
    lineage.py     finds what each rule got of a file, for a resend
    terms.py       tells searches of the audit log which packs they can skip
"""
