"""The original scp protocol (`scp -O`)."""
