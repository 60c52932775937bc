"""What outlasts an erasure: the record of what no restore may return, and its completion on the members' disks."""
