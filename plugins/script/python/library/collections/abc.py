"""The names of `collections.abc`, for annotations only."""

from typing import __getattr__  # noqa: F401
