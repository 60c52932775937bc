"""What gives access to a user's account, and the command that revokes all of it."""
