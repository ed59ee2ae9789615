"""The provider for OpenFeature under gevent. It prints the title, and ends when that changes."""

from gevent import monkey  # type: ignore[import-untyped]

monkey.patch_all()

from threading import Event  # noqa: E402

from openfeature import api  # noqa: E402
from openfeature.event import ProviderEvent  # noqa: E402

from quorate import sync  # noqa: E402
from quorate.openfeature import QuorateProvider  # noqa: E402

with sync.connect() as client:
    api.set_provider_and_wait(QuorateProvider(client.flags("app"), timeout=120))
    changed = Event()
    api.add_handler(ProviderEvent.PROVIDER_CONFIGURATION_CHANGED, lambda _: changed.set())

    while (title := api.get_client().get_string_value("title", "default")) == "far-one":
        print(title, flush=True)
        changed.wait()
        changed.clear()
    print(title)
    api.shutdown()
