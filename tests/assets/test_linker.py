"""The linker refuses modules that would not behave in a bundle as they do in a browser."""

import pytest

from raftmft.assets.linker import link


def test_each_module_appears_once_and_after_its_imports():
    script = link(
        {
            "main.js": b'import {\n  a as b,\n} from "./x/all.js";\nimport * as one from "./one.js";\nsecond();',
            "x/all.js": b'export * from "../one.js";',
            "one.js": b"export const [a, c] = first();",
            "unused.js": b"never();",
        },
        "main.js",
    )
    assert script.count("first()") == 1 and script.index("first()") < script.index("second()")
    assert 'const b = $modules["x/all.js"].a;' in script and "never" not in script


@pytest.mark.parametrize(
    "source, message",
    [
        ('import { a } from "./none.js";', "main.js imports none.js, which is missing"),
        ('import { b } from "./one.js";', "main.js imports b, which one.js does not export"),
        ('export { b } from "./one.js";', "which one.js does not export"),
        ('import * as all from "./main.js";', "cycle"),
        ("export let a = 1;", "unsupported"),
        ("export default 1;", "unsupported"),
        ("export const { a: b } = c;", "unsupported"),
        ('import a from "./one.js";', "unsupported"),
        ('const load = () => import("./one.js");', "unsupported"),
    ],
)
def test_a_module_that_cannot_be_linked_is_refused(source, message):
    with pytest.raises(ValueError, match=message):
        link({"main.js": source.encode(), "one.js": b"export const a = 1;"}, "main.js")


def test_a_minified_library_imports_a_package_from_its_own_directory():
    script = link(
        {
            "main.js": b'import { useState } from "./vendor/hooks.mjs";',
            "vendor/hooks.mjs": b'import{options as n}from"core";function s(){n.x()}export{s as useState};\n//# map\n',
            "vendor/core.mjs": b'var o={text:";export{a};"};export{o as options};',
        },
        "main.js",
    )
    assert 'const n = $modules["vendor/core.mjs"].options;' in script
    assert "function s(){n.x()}\n" in script
    assert "return { useState: s };" in script
    assert 'var o={text:";export{a};"};\n' in script


@pytest.mark.parametrize(
    "library, message",
    [
        ('import{a}from"none";var b;export{b};', "library.mjs imports none.mjs, which is missing"),
        ('import a from"other";var b;export{b};', "unsupported"),
        ('var b=import("other");export{b};', "unsupported"),
        ("var b;export default b;", "library.mjs does not end with a list of exports"),
        ("var b;export{b};b=1;", "library.mjs does not end with a list of exports"),
    ],
)
def test_a_minified_library_that_cannot_be_linked_is_refused(library, message):
    with pytest.raises(ValueError, match=message):
        link({"main.js": b'import { b } from "./library.mjs";', "library.mjs": library.encode()}, "main.js")
