"""The most used functions of CPython's `itertools`."""


class chain:  # noqa: N801
    def __new__(cls, *iterables):
        return chain.from_iterable(iterables)

    @staticmethod
    def from_iterable(iterables):
        for iterable in iterables:
            yield from iterable


def count(start=0, step=1):
    while True:
        yield start
        start += step


def repeat(item, times=None):
    for _ in count() if times is None else range(times):
        yield item


def cycle(iterable):
    seen = []
    for item in iterable:
        seen.append(item)
        yield item
    while seen:
        yield from seen


def islice(iterable, *bounds):
    start, stop, step = (0, bounds[0], 1) if len(bounds) == 1 else (bounds + (1,))[:3]  # noqa: RUF005
    start = start or 0

    # The positions come first, so that no item is taken after the last one.
    for index, item in zip(count() if stop is None else range(max(start, stop)), iterable):  # noqa: B905
        if index >= start and (index - start) % (step or 1) == 0:
            yield item


def accumulate(iterable, func=None, *, initial=None):
    items = iterable if initial is None else chain([initial], iterable)
    total = None
    for index, item in enumerate(items):
        total = item if index == 0 else func(total, item) if func else total + item
        yield total


def takewhile(predicate, iterable):
    for item in iterable:
        if not predicate(item):
            return
        yield item


def dropwhile(predicate, iterable):
    is_dropping = True
    for item in iterable:
        is_dropping = is_dropping and predicate(item)
        if not is_dropping:
            yield item


def pairwise(iterable):
    previous = None
    for index, item in enumerate(iterable):
        if index > 0:
            yield previous, item
        previous = item


def groupby(iterable, key=None):
    """Reads each group completely before it returns it."""
    group = []
    current = None
    for item in iterable:
        found = item if key is None else key(item)
        if group and found != current:
            yield current, iter(group)
            group = []
        if not group:
            current = found
        group.append(item)

    if group:
        yield current, iter(group)


def product(*iterables, repeat=1):
    rows = [()]
    for pool in [tuple(iterable) for iterable in iterables] * repeat:
        rows = [row + (item,) for row in rows for item in pool]  # noqa: RUF005
    return iter(rows)


def combinations(iterable, r):
    pool = tuple(iterable)
    if r == 0:
        yield ()
        return

    for index, first in enumerate(pool):
        for rest in combinations(pool[index + 1 :], r - 1):
            yield (first,) + rest  # noqa: RUF005
