"""Backup repositories, and real or faulty storage for them."""
