"""`dataclass`, `field`, `asdict` and `replace` of CPython's `dataclasses`.

Every annotated name is a field, also one with `ClassVar`, because annotations aren't evaluated.
"""

_MISSING = object()


class FrozenInstanceError(AttributeError):
    pass


class field:  # noqa: N801
    def __init__(self, *, default=_MISSING, default_factory=None):
        self.default = default
        self.default_factory = default_factory


def _values(instance):
    return tuple(getattr(instance, name) for name in instance.__dataclass_fields__)


def _initialize(self, *arguments, **named):
    fields = self.__dataclass_fields__
    if len(arguments) > len(fields):
        raise TypeError(f"{type(self).__name__} has only {len(fields)} fields")

    for index, (name, declared) in enumerate(fields.items()):
        if index < len(arguments):
            value = arguments[index]
        elif name in named:
            value = named.pop(name)
        else:
            value = declared.default_factory() if declared.default_factory else declared.default
        if value is _MISSING:
            raise TypeError(f"{type(self).__name__} needs the argument '{name}'")
        object.__setattr__(self, name, value)

    if named:
        raise TypeError(f"{type(self).__name__} got the unexpected argument '{min(named)}'")
    if hasattr(self, "__post_init__"):
        self.__post_init__()


def _represent(self):
    parts = [name + "=" + repr(getattr(self, name)) for name in self.__dataclass_fields__]
    return type(self).__name__ + "(" + ", ".join(parts) + ")"


def _refuse_change(self, name, value):
    raise FrozenInstanceError(f"cannot assign to field '{name}'")


def dataclass(declared=None, *, frozen=False, order=False, slots=False):
    if declared is None:
        return lambda later: dataclass(later, frozen=frozen, order=order)

    own = declared.__dict__
    fields = dict(getattr(declared, "__dataclass_fields__", {}))
    for name in own.get("__annotations__", ()):
        default = own.get(name, _MISSING)
        fields[name] = default if isinstance(default, field) else field(default=default)

    added = {
        "__dataclass_fields__": fields,
        "__init__": _initialize,
        "__repr__": _represent,
        "__eq__": lambda self, other: type(other) is type(self) and _values(self) == _values(other),
    }
    if frozen:
        added["__setattr__"] = _refuse_change
        added["__hash__"] = lambda self: hash(_values(self))
    if order:
        added["__lt__"] = lambda self, other: _values(self) < _values(other)
        added["__le__"] = lambda self, other: _values(self) <= _values(other)
        added["__gt__"] = lambda self, other: _values(self) > _values(other)
        added["__ge__"] = lambda self, other: _values(self) >= _values(other)

    # MicroPython looks for `__setattr__` only when a class is created, so this is a subclass.
    kept = {name: value for name, value in added.items() if name not in own}
    return type(declared.__name__, (declared,), kept)


def _plain(value):
    if hasattr(value, "__dataclass_fields__"):
        return asdict(value)
    if type(value) in (list, tuple):
        return type(value)(_plain(item) for item in value)
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    return value


def asdict(instance):
    return {name: _plain(getattr(instance, name)) for name in instance.__dataclass_fields__}


def replace(instance, **changes):
    current = {name: getattr(instance, name) for name in instance.__dataclass_fields__}
    return type(instance)(**dict(current, **changes))
