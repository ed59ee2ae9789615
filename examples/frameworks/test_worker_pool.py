"""The example `worker-pool`: its planner, its routing, and a rolling restart."""

import json
import shutil
from collections import Counter
from pathlib import Path

from processes import HERE, MODULES, Process, Start, request, wait_until

from quorate import sync
from quorate.testing import binary

PARTITIONS = range(8)


class Pool:
    """The running workers, and the orders that they have accepted."""

    def __init__(self, start: Start, shop: sync.Assignment) -> None:
        self._start = start
        self._table = shop.table()
        self.workers: dict[str, Process] = {}
        self.urls: dict[str, str] = {}
        self.rounds = 0

    def add(self, id: str) -> None:
        self.workers[id] = self._start("node", "worker.mjs", id)
        self.urls[id] = self.workers[id].wait_for(r"listens on (\S+)\n")

    def stop(self, id: str) -> None:
        del self.urls[id]
        assert self.workers.pop(id).terminate() == 0

    def owners(self) -> list[str] | None:
        """Returns each partition's owner, if the tenants are together and evenly spread."""
        partitions = self._table.partitions("orders")
        owners = [part.leader for part in partitions if part.leader and not part.targets]
        shares = Counter(owners[::2])
        if len(owners) < len(PARTITIONS) or shares.keys() != self.workers.keys():
            return None

        is_even = max(shares.values()) - min(shares.values()) <= 1
        return owners if is_even and owners[::2] == owners[1::2] else None

    def post(self, partition: int) -> str:
        """Sends an order to the oldest worker, follows a redirect, and returns who accepted it."""
        url = f"{next(iter(self.urls.values()))}/orders/{partition}/item-{self.rounds}"

        def attempt() -> str | None:
            status, text = request("POST", url)
            if status == 307:
                status, text = request("POST", text)
            return text.split()[-1] if status == 202 else None

        return wait_until(attempt)

    def order(self) -> list[str]:
        """Adds an order to each partition, and returns the workers that accepted them."""
        accepting = [self.post(partition) for partition in PARTITIONS]
        self.rounds += 1
        return accepting


def test_a_rolling_restart_ships_each_order_once(
    quorate_target: str, project: Path, start: Start
) -> None:
    for source in (HERE.parent / "worker-pool").glob("*.ts"):
        shutil.copy(source, project)
    options = ["--bundle", "--platform=node", "--format=esm", "--external:quorate"]
    assert (
        start(MODULES / ".bin/esbuild", "worker.ts", *options, "--outfile=worker.mjs").wait() == 0
    )
    settings = ["--partitions", "8", "--strategy", "external"]
    assert start(binary(), "part", "create", "shop/orders", *settings).wait() == 0

    with sync.connect() as client:
        shop = client.assignment("shop")
        pool = Pool(start, shop)
        for id in ("w1", "w2", "w3"):
            pool.add(id)
        wait_until(lambda: pool.owners() == pool.order())

        # Orders also arrive while partitions move.
        for id in ("w1", "w2", "w3"):
            pool.order()
            pool.stop(id)
            pool.order()
            wait_until(pool.owners)
            pool.add(id)
            pool.order()
            wait_until(pool.owners)

        wait_until(lambda: pool.owners() == pool.order())
        wait_until(lambda: [at.offset for at in shop.offsets("orders")] == [pool.rounds] * 8)

    shipped = [json.loads(line) for line in (project / "shipped.log").read_text().splitlines()]
    for partition in PARTITIONS:
        orders = [order for order in shipped if order["partition"] == partition]
        assert [order["item"] for order in orders] == [f"item-{at}" for at in range(pool.rounds)]
        epochs = [order["epoch"] for order in orders]
        assert epochs == sorted(epochs)
        assert epochs[0] < epochs[-1]
