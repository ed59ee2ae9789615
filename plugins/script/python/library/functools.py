"""`reduce`, `partial` and `cmp_to_key` of CPython's `functools`."""


def reduce(function, items, *initial):
    rest = iter(items)
    try:
        result = initial[0] if initial else next(rest)
    except StopIteration:
        raise TypeError("reduce() of empty iterable with no initial value")  # noqa: B904

    for item in rest:
        result = function(result, item)
    return result


def partial(function, *first, **fixed):
    return lambda *more, **named: function(*(first + more), **dict(fixed, **named))


def cmp_to_key(compare):
    class Key:
        def __init__(self, item):
            self.item = item

        def __lt__(self, other):
            return compare(self.item, other.item) < 0

        def __gt__(self, other):
            return compare(self.item, other.item) > 0

        def __eq__(self, other):
            return compare(self.item, other.item) == 0

    return Key
