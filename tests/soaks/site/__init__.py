"""The soak that runs the example site with real partners, and compares it with an independent ledger."""
