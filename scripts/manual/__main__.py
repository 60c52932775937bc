"""Writes the generated pages, and prints the names of those that changed."""

from scripts.manual.contents import DOCS
from scripts.manual.reference import pages, stale

generated = pages()
for name in stale(generated):
    (DOCS / name).write_text(generated[name], encoding="utf-8")
    print(f"updated docs/{name}")
