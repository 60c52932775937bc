"""Policies, holds, expiry and restores (docs/guides/retention.md). What enforces them is core/keeping."""
