"""The names of `typing`, so that annotated code runs. Nothing is checked."""

import _class_hook  # noqa: F401 - it installs itself
from ucollections import namedtuple

TYPE_CHECKING = False


class _Anything:
    """Stands for every type, such as `Any` or `Optional[int]`."""

    def __getitem__(self, parameters):
        return self

    def __or__(self, other):
        return self

    __ror__ = __or__


class _Generic:
    def __getitem__(self, parameters):
        return object


class Protocol:
    pass


class TypedDict:
    @staticmethod
    def __create__(declared):
        return dict


class NamedTuple:
    @staticmethod
    def __create__(declared):
        names = list(declared.__annotations__)
        if any(name == "__init__" or name[0] != "_" for name in declared.__dict__):
            raise TypeError("a NamedTuple can't have defaults or methods here; use a dataclass")
        return namedtuple(declared.__name__, names)


Generic = _Generic()
_anything = _Anything()


def TypeVar(name, *constraints, **options):  # noqa: N802
    return _anything


def NewType(name, base):  # noqa: N802
    return lambda value: value


def cast(kind, value):
    return value


def final(declared):
    return declared


overload = override = final


def __getattr__(name):
    if not name[0].isupper():
        raise AttributeError("typing has no " + name + " here")
    return _anything
