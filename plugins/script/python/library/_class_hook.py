"""Lets a base class decide what a class statement creates. MicroPython has no metaclasses.

After this module was imported, a class whose first base has `__create__` is passed to that
function, and replaced by its result.
"""

import builtins

_build_class = builtins.__build_class__


def _build(body, name, *bases, **keywords):
    created = _build_class(body, name, *bases)
    create = getattr(bases[0], "__create__", None) if bases else None
    if any(hasattr(base, "__create__") for base in bases[1:]):
        raise TypeError("Enum, NamedTuple and TypedDict must be the first base of a class")
    if create is None and keywords:
        raise TypeError("a class can't have keywords, such as a metaclass")
    return create(created) if create else created


builtins.__build_class__ = _build
