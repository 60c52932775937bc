"""What `apply` needs only for the logs of earlier releases: commands that no member proposes, and stores that are gone.

A member replays the tail of its log after a crash, and a new member may replay all of it. Each entry must then have the
effect that it had in its release, so nothing here may change or be removed. A rule that only differs by level stays in
its domain.
"""
