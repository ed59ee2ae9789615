"""Follows the flag set `app` with flagd's provider. The argument is the port.

It prints one line of JSON with all values, and another whenever they change.
"""

import json
import sys
import time

from openfeature import api
from openfeature.contrib.provider.flagd import FlagdProvider
from openfeature.contrib.provider.flagd.config import ResolverType
from openfeature.evaluation_context import EvaluationContext

port = int(sys.argv[1])
api.set_provider_and_wait(
    FlagdProvider(
        resolver_type=ResolverType.IN_PROCESS,
        host="127.0.0.1",
        port=port,
        selector="app",
        deadline_ms=120_000,
    )
)
client = api.get_client()
users = [EvaluationContext(f"{name}-{n}") for name in ["user", "jürgen"] for n in range(100)]

last = None
while True:
    title = client.get_string_details("title", "", EvaluationContext("ann", {"city": "Zürich"}))
    if title.value != last:
        rollout = "".join(client.get_string_value("rollout", "?", user) for user in users)
        values = {"title": title.value, "metadata": title.flag_metadata, "rollout": rollout}
        print(json.dumps({**values, "error": title.error_message}), flush=True)
    last = title.value
    time.sleep(0.05)
