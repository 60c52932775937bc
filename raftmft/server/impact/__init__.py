"""Previews of destructive operations: what each would delete, end or cut off. Nothing here changes the state.

A preview describes one moment. Clients keep working between the preview and the operation, so the numbers may differ.
"""
