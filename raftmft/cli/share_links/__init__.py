"""Commands for share links and request links."""
