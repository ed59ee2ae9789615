"""Adds `defaultdict` and `Counter` to MicroPython's own collections."""

from ucollections import OrderedDict, deque, namedtuple  # noqa: F401


class defaultdict(dict):  # noqa: N801
    def __init__(self, default_factory=None, *arguments, **named):
        super().__init__(*arguments, **named)
        self.default_factory = default_factory

    def __getitem__(self, key):
        if key in self:
            return self.get(key)
        if self.default_factory is None:
            raise KeyError(key)
        return self.setdefault(key, self.default_factory())

    def copy(self):
        return defaultdict(self.default_factory, self.items())


class Counter(dict):
    def __init__(self, items=()):
        super().__init__()
        self.update(items)

    def __getitem__(self, key):
        return self.get(key, 0)

    def update(self, items):
        pairs = items.items() if isinstance(items, dict) else ((item, 1) for item in items)
        for key, count in pairs:
            self[key] = self.get(key, 0) + count

    def copy(self):
        return Counter(self)

    def total(self):
        return sum(self.values())

    def most_common(self, count=None):
        ranked = sorted(self.items(), key=lambda pair: pair[1], reverse=True)
        return ranked if count is None else ranked[: max(count, 0)]
