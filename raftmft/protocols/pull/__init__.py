"""The worker's side of a pull job: stores the files that the fetch process sends (wire/pull.py)."""
