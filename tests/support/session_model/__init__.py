"""A model of what each session sees of a name (docs/contract.md), and random operations that check it."""
