"""Keeps an older arrival from replacing a newer one. Requires feature level 14.

deliveries.py records which arrival has reached each place, claims.py decides which push may change a remote file, and
skips.py handles a file that is *superseded*: it is not delivered, because a newer one was. sources.py tells such a
correction from a different file. From level 16, repeats.py and reuploads.py keep a file from being delivered twice.
"""
