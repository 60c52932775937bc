"""What the routes of all areas share."""
