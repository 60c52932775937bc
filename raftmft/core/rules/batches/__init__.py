"""Collects the uploads to a directory into one event. Requires feature level 14.

A batch is a blocked event with a file list (file_lists.py), and has one of these states:

- OPEN: it takes the directory's uploads, until a marker, the rule's schedule or an administrator closes it.
- CLOSED: it takes only the files that were on their way before its marker. If one of those is lost, the event fails.
- STARTED: the event runs. A directory's next batch starts only after this one is done or dropped. Even a failed batch
  blocks it, because its marker would also announce the files that the failed batch has already delivered.

    store.py      the batches, their files, and their *gaps*: the names that they lack
    collector.py  assigns files to batches, and follows what their senders do to them
    starter.py    decides what a batch waits for, and starts it
"""
