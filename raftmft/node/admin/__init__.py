"""The admin API and its server: the frame, and one file for each theme."""
