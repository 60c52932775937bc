"""The file layer under every protocol (asyncio). Protocols use it through `FileSession` in session.py."""
