"""Sign-in to the web client, and the changes that users make to their own accounts."""
