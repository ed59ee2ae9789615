"""The settings of a user."""

import asyncio

import pytest

import quorate
from quorate import errors, sync


async def test_offline_edits_reach_the_other_device(endpoints, key, tmp_path):
    async with quorate.connect(endpoints) as one, quorate.connect(endpoints) as other:
        options = {"user": key, "defaults": {"theme": "light"}, "local": ["window"]}
        laptop = await other.settings("notes", **options)
        one.pause()
        phone = await one.settings("notes", store=tmp_path, **options)
        phone.update({"theme": "dark", "window": 3})
        phone.add("tags", "work")
        phone.increment("starts")
        phone.close()

        phone = await one.settings("notes", store=tmp_path, **options)
        assert (phone["theme"], phone["window"], phone.status.pending) == ("dark", 3, 3)
        changes = laptop.changes
        one.resume()
        assert await anext(changes) == ["starts", "tags", "theme"]
        assert dict(laptop) == {"theme": "dark", "tags": ["work"], "starts": 1}

        with pytest.raises(errors.TooLargeError, match="limit 8192"):
            phone["theme"] = "x" * 9000


async def test_the_function_for_tokens_may_be_a_coroutine(endpoints, key):
    async def fresh():
        await asyncio.sleep(0)
        return "qt_unknown"

    async with quorate.connect(endpoints) as client:
        settings = await client.settings("notes", user=key, token=fresh)
        with pytest.raises(errors.AuthFailedError, match="isn't known"):
            await settings.flush()


def test_threads_have_settings_too(endpoints, key):
    with sync.connect(endpoints) as client:
        with pytest.raises(errors.AuthFailedError, match="ZeroDivisionError"):
            client.settings("notes", token=lambda: str(1 / 0))

        settings = client.settings("notes", user=key)
        settings["theme"] = None
        settings.flush()
        assert (settings["theme"], settings.status.online) == (None, True)


def test_conflicts_that_were_not_read_stay_in_the_store(endpoints, key, tmp_path):
    with sync.connect(endpoints) as one, sync.connect(endpoints) as other:
        other.pause()
        laptop = other.settings("notes", user=key)
        phone = one.settings("notes", user=key, store=tmp_path)
        phone.update({"font": "serif", "theme": "dark"})
        phone.flush()
        laptop.update({"font": "sans", "theme": "blue"})
        other.resume()
        laptop.flush()
        phone.flush()

        assert [next(phone.conflicts).key, next(phone.conflicts).key] == ["font", "theme"]


def test_numbers_keep_their_last_digit(endpoints, key):
    numbers = [count / 997 for count in range(1, 200)] + [2**63 - 1, 5e-324]
    with sync.connect(endpoints) as client:
        settings = client.settings("notes", user=key)
        settings["numbers"] = numbers
        settings.flush()
        assert settings["numbers"] == numbers
