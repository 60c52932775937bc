"""`file remove`, `file move` and `file erase`: their plans, previews and routes. core/recalls applies each step."""
