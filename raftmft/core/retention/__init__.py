"""Policies, holds, expiry and restores (docs/retention.md). What enforces them is core/keeping."""
