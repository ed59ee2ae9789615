"""`Enum` and `auto` of CPython's `enum`.

An enumeration is an object and not a class here, so `isinstance` refuses it.
"""

import _class_hook  # noqa: F401 - it installs itself


class auto:  # noqa: N801
    pass


class _Enumeration:
    def __init__(self, declared):
        self.__name__ = declared.__name__
        self.__members__ = {}
        self._distinct = []

        last = 0
        for name, value in list(declared.__dict__.items()):
            is_method = callable(value) or isinstance(value, (property, staticmethod, classmethod))
            if name.startswith("_") or is_method:
                continue

            value = last + 1 if isinstance(value, auto) else value
            if type(value) is int:
                last = max(last, value)
            self._add(declared, name, value)

    def _add(self, declared, name, value):
        # A second name for a value is an alias.
        member = self._find(value)
        if member is None:
            member = declared()
            member.name = name
            member.value = value
            self._distinct.append(member)

        self.__members__[name] = member
        setattr(self, name, member)
        setattr(declared, name, member)

    def _find(self, value):
        for member in self._distinct:
            if member is value or member.value == value:
                return member
        return None

    def __call__(self, value):
        member = self._find(value)
        if member is None:
            raise ValueError(repr(value) + " is not a valid " + self.__name__)
        return member

    def __getitem__(self, name):
        return self.__members__[name]

    def __iter__(self):
        return iter(self._distinct)

    def __len__(self):
        return len(self._distinct)


class Enum:
    @staticmethod
    def __create__(declared):
        return _Enumeration(declared)

    def __str__(self):
        return type(self).__name__ + "." + self.name

    def __repr__(self):
        return "<" + str(self) + ": " + repr(self.value) + ">"
