"""Writes the reference pages, and prints the names of those that changed."""

from scripts.manual.reference import DIRECTORY, pages, stale

generated = pages()
for name in stale(generated):
    (DIRECTORY / name).write_text(generated[name], encoding="utf-8")
    print(f"updated docs/reference/{name}")
