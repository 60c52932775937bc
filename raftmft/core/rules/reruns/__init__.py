"""Runs rules at an administrator's request. Requires feature level 14.

`rule run` (runs.py) gives existing files to a rule as if they had just been uploaded. `transfer resend` (resends.py)
gives it only their content, under the original names. Such an event is *detached*: it has no inode, so its `delete`
does nothing and its `move` makes a copy. core/rules/detached.py has what events and actions need to know.
"""
