"""`immutable` classes behave like frozen dataclasses, and keep compilation out of the start of a process."""

import copy
import dataclasses
import inspect
import subprocess
import sys
from dataclasses import dataclass, field

import pytest

from raftmft.immutable import immutable, unchanging

DECORATORS = pytest.mark.parametrize("decorator", [immutable, dataclass(frozen=True, slots=True)], ids=["own", "stock"])


def account_class(decorator):
    @decorator
    class Account:
        name: str
        quota: int = 0
        password: str = field(default="", repr=False)
        note: str = field(default="", compare=False)

    return Account


@DECORATORS
def test_the_constructor_takes_positions_names_and_defaults(decorator):
    account = account_class(decorator)
    assert dataclasses.astuple(account("anna", password="secret")) == ("anna", 0, "secret", "")
    assert tuple(inspect.signature(account).parameters) == account.__match_args__
    with pytest.raises(TypeError, match=r"Account.__init__\(\) missing 1 required positional argument: 'name'"):
        account(quota=1)


@DECORATORS
def test_instances_are_compared_and_hashed_by_their_class_and_their_compared_fields(decorator):
    account = account_class(decorator)
    assert account("anna", note="a") == account("anna", note="b") != account("anna", password="secret")
    assert account("anna") != account_class(decorator)("anna")
    assert hash(account("anna", 5)) == hash(("anna", 5, ""))


@DECORATORS
def test_repr_omits_the_fields_that_are_marked_as_secret(decorator):
    assert repr(account_class(decorator)("anna", 5, "secret")).endswith("Account(name='anna', quota=5, note='')")


@DECORATORS
def test_an_instance_can_be_copied_but_not_changed(decorator):
    anna = account_class(decorator)("anna", note="a")
    assert dataclasses.astuple(copy.deepcopy(anna)) == ("anna", 0, "", "a")
    assert dataclasses.replace(anna, quota=1).quota == 1
    with pytest.raises(dataclasses.FrozenInstanceError):
        anna.quota = 1
    with pytest.raises(dataclasses.FrozenInstanceError):
        del anna.quota


@DECORATORS
def test_a_subclass_adds_fields_and_keeps_its_own_methods(decorator):
    @decorator
    class Empty:
        pass

    @decorator
    class One(Empty):
        number: int

    @decorator
    class Two(One):
        text: str = ""

        def __repr__(self):
            return "two"

    assert (hash(Empty()), hash(One(1)), hash(Two(1))) == (hash(()), hash((1,)), hash((1, "")))
    assert repr(Two(1)) == "two"


@pytest.mark.parametrize(
    "members",
    [
        {"last": field(default_factory=list)},
        {"last": field(default=0, kw_only=True)},
        {"last": field(default=0, init=False)},
        {"first": 0},
        {"__post_init__": lambda self: None},
    ],
    ids=["factory", "keyword", "computed", "early default", "post init"],
)
def test_a_class_that_needs_a_generated_constructor_is_refused(members):
    with pytest.raises(TypeError, match="only positional fields"):
        immutable(type("Odd", (), {"__annotations__": {"first": int, "last": int}, **members}))


@pytest.mark.parametrize("default", [(), field(default_factory=tuple)], ids=["constant", "factory"])
def test_an_unchanging_class_stores_and_compares_its_fields(default):
    pair = unchanging(type("Pair", (), {"__annotations__": {"first": int, "last": tuple}, "last": default}))
    assert dataclasses.astuple(pair(last=(2,), first=1)) == (1, (2,))
    assert pair(1) == pair(1, ()) != pair(2)


COUNT_CLASSES = """
import dataclasses, sys, {}
modules = [module for name, module in sys.modules.items() if name.startswith("raftmft.")]
classes = {{value for module in modules for value in vars(module).values() if isinstance(value, type)}}
methods = [kind.__eq__ for kind in classes if dataclasses.is_dataclass(kind) and kind.__eq__ is not object.__eq__]
print(len(methods), len({{id(method.__code__) for method in methods}}))
"""


@pytest.mark.parametrize("module", ["raftmft.server.process", "raftmft.worker.main"])
def test_a_process_compiles_methods_for_few_of_its_dataclasses(module):
    output = subprocess.check_output([sys.executable, "-W", "ignore", "-c", COUNT_CLASSES.format(module)])
    classes, compiled = map(int, output.split())
    assert compiled < classes / 4
