"""A model of what each session sees of a name (docs/reference/uploads.md), and random operations that check it."""
