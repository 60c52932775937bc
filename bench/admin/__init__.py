"""Benchmarks of the audit log, the control panel and SSH hardening."""
