"""`dumps` and `loads` of CPython's `json`. MicroPython's own accept what isn't JSON."""

import _quorate

_ESCAPES = {'"': '\\"', "\\": "\\\\", "\b": "\\b", "\f": "\\f"}
_ESCAPES.update({"\n": "\\n", "\r": "\\r", "\t": "\\t"})
_FLOATS = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


class JSONDecodeError(ValueError):
    pass


def loads(source):
    if not isinstance(source, (str, bytes, bytearray)):
        raise TypeError("the JSON object must be str, bytes or bytearray")

    try:
        # Empty data would mean that there is no value.
        return _quorate.decode((source.encode() if isinstance(source, str) else source) or b" ")
    except ValueError as error:
        raise JSONDecodeError(str(error))  # noqa: B904 - no chains here


def _escape(character, ensure_ascii):
    if character in _ESCAPES:
        return _ESCAPES[character]

    code = ord(character)
    if 0x20 <= code < 0x7F or (code >= 0x7F and not ensure_ascii):
        return character
    if code < 0x10000:
        return f"\\u{code:04x}"
    return f"\\u{0xD7C0 + (code >> 10):04x}\\u{0xDC00 + (code & 0x3FF):04x}"


def _scalar(value):
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (int, float)):
        return _FLOATS.get(repr(value), repr(value))
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


def dumps(value, *, sort_keys=False, separators=(", ", ": "), ensure_ascii=True):
    comma, colon = separators

    def write_field(name, item):
        return write(name if isinstance(name, str) else _scalar(name)) + colon + write(item)

    def write(item):
        if isinstance(item, str):
            return '"' + "".join([_escape(character, ensure_ascii) for character in item]) + '"'
        if isinstance(item, (list, tuple)):
            return "[" + comma.join([write(inner) for inner in item]) + "]"
        if isinstance(item, dict):
            names = sorted(item) if sort_keys else item
            return "{" + comma.join([write_field(name, item[name]) for name in names]) + "}"
        return _scalar(item)

    return write(value)
