"""What rules can do: one file for each kind of action. `kinds.py` lists them."""
