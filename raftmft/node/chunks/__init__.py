"""Content: where chunks lie, how many members hold them, what need not be stored again."""
