"""Expected files: deadlines by which files must arrive, and periods within which they must be downloaded.

An *expectation* selects files by name, folder and sender. An *arrival* is a finished upload that it selects
(arrivals.py). A *miss* records that a deadline passed without enough arrivals (deadlines.py), or that nobody downloaded
an arrival in time (collection.py). This package knows no time zones: the node computes each deadline, and the commands
carry it in milliseconds. Requires feature level 10.
"""
