"""The node's part of user management: proposing configuration changes, and enforcing limits on sessions."""
