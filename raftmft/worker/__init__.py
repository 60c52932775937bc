"""The worker process (asyncio): it serves client connections for its node."""
