"""Writes the generated pages, and prints the names of those that changed."""

from scripts.manual.contents import DOCS
from scripts.manual.reference import pages, stale

generated = pages()
for name in stale(generated):
    if name in generated:
        (DOCS / name).parent.mkdir(exist_ok=True)
        (DOCS / name).write_text(generated[name], encoding="utf-8")
        print(f"updated docs/{name}")
    else:
        (DOCS / name).unlink()
        print(f"removed docs/{name}")
