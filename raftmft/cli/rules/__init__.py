"""Commands for rules, their events and inspection."""
