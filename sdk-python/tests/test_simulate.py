"""Tests ``quorate.testing.simulate``, and the settings and reports that go with planners and offsets."""

import pytest

from quorate import errors, sync
from quorate.testing import simulate

SCENARIO = """
resources = [{ name = "orders", partitions = 4 }]
members = [{ id = "w", count = 2 }]
events = [{ lose = "w1" }]
"""


@pytest.fixture
def scenario(tmp_path):
    file = tmp_path / "a scenario.toml"
    file.write_text(SCENARIO)
    return file


def all_to_first(problem):
    first = min(member.id for member in problem.members if member.present)
    return {("orders", one.partition): [first] for one in problem.resources[0].partitions}


async def all_to_first_later(problem):
    return all_to_first(problem)


@pytest.mark.parametrize("planner", [all_to_first, all_to_first_later])
def test_the_report_shows_the_effect_of_the_planner(scenario, planner):
    start, loss = simulate(scenario, planner)
    assert (start["imbalance"], loss["unavailable"], loss["unassigned"]) == (200, 4, 0)


def test_failures_are_raised(scenario):
    with pytest.raises(ZeroDivisionError):
        simulate(scenario, lambda problem: 1 / 0)
    with pytest.raises(RuntimeError, match="partition 9"):
        simulate(scenario, lambda problem: {("orders", 9): ["w1"]})
    with pytest.raises(RuntimeError, match="missing"):
        simulate(scenario.with_name("missing"), all_to_first)


def test_settings_and_offsets_reach_the_group(quorate_target):
    with sync.connect(quorate_target) as client:
        group = client.assignment("shop")
        group.create("orders", partitions=2)
        group.create("orders", partitions=9, exist_ok=True)
        with pytest.raises(errors.ConflictError):
            group.create("orders")
        group.create("payments", partitions=2, together="orders")
        assert (group.resource("orders").partitions, group.resource("payments").together) == (2, "orders")

        group.configure_group(step_in=3, confirm=60)
        info = group.info()
        assert (info.step_in, info.confirm, info.planner) == (3, 60, None)

        group.set_offsets("orders", 2)
        group.ends("orders", {0: 9, 1: 9})
        group.ends("orders", {1: 5}, reset=True)
        assert [offset.lag for offset in group.offsets("orders")] == [7, 3]
