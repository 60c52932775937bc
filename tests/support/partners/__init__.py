"""Real and scripted servers of partners."""
