"""Tools for third-party software: the lock file, the notices and the bill of materials."""
