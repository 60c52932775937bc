"""The click commands. Most call a running node's admin API; `dev` and `node` start processes."""
