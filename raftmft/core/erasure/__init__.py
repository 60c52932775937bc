"""The erasure of files, and its completion on the disks of the members."""
