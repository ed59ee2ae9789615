"""What the SDK stores for others, as the command line reads and writes it."""

import os
import socket
import subprocess

import pytest

import quorate
from quorate.testing import binary

ITEMS = [b"\x00\xff", b"plain", b"", b'{"b": 1.10,  "a": 2}', b'{"base64":"/w=="}', b"null"]


def command(endpoints, *args, stdin=b""):
    line = [binary(), "--endpoints", endpoints, *args]
    return subprocess.run(line, input=stdin, capture_output=True, check=True, timeout=60).stdout


def test_bytes_come_back_as_they_were_put(observer, key):
    queue = observer.queue(key)
    queue.put(*ITEMS, bytearray(b"\xfe"), memoryview(b"\xfd"))

    jobs = queue.take_batch(10)
    assert [quorate.to_bytes(job.data) for job in jobs] == [*ITEMS, b"\xfe", b"\xfd"]

    observer.value(key).set({"image": b"\xff"})
    assert quorate.to_bytes(observer.value(key).get().value["image"]) == b"\xff"


def test_bytes_pass_between_python_and_the_command_line(observer, endpoints, key):
    queue = observer.queue(key)
    for item in ITEMS:
        queue.put(item)
        assert command(endpoints, "queue", "take", key, "--raw") == item

    for item in [b"\x00\xff", b"plain", b'{"a":1}', b'{"base64":"aGk="}', b'{"base64":"?"}']:
        command(endpoints, "queue", "put", key, "-", stdin=item)
        with queue.take() as job:
            assert quorate.to_bytes(job.data) == item


def test_other_objects_are_still_refused(observer, key):
    with pytest.raises(TypeError, match="set"):
        observer.queue(key).put({1})


def test_a_holder_is_described_by_its_host_and_process(observer, key, monkeypatch):
    monkeypatch.setattr("sys.argv", ["/opt/billing/__main__.py"])
    process = {"host": socket.gethostname(), "pid": os.getpid(), "program": "billing"}

    for meta, expected in [(None, process), ("mine", "mine")]:
        for recipe in (observer.lock(key, meta=meta), observer.semaphore(key, 1, meta=meta)):
            with recipe:
                assert [holder.meta for holder in recipe.holders()] == [expected]

    with observer.lock(key, shared=True):
        assert [holder.meta for holder in observer.lock(key).holders()] == [None]
