"""Administration, and the ways to say which cluster is meant."""

import os
import re

import pytest

import quorate
from quorate import errors, sync


@pytest.fixture
def settings(endpoints, monkeypatch, tmp_path):
    """Contexts of the command line, and none of this machine's own settings."""
    for name in list(os.environ):
        if name.startswith("QUORATE_") and name != "QUORATE_BIN":
            monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "quorate").mkdir()
    (tmp_path / "quorate/contexts.toml").write_text(f'[contexts.staging]\nendpoints = "{endpoints}/staging"\n')
    return monkeypatch


async def test_a_context_names_the_cluster(settings):
    async with quorate.connect(context="staging") as client:
        assert (await client.admin.status()).healthy
    assert (await quorate.admin(context="staging").status()).healthy
    with pytest.raises(errors.NotFoundError, match="staging"):
        await quorate.connect(context="production")


async def test_the_environment_names_cluster_and_credentials(settings, endpoints):
    settings.setenv("QUORATE_ENDPOINTS", endpoints)
    settings.setenv("QUORATE_AUTH", "digest:ann:secret")
    async with quorate.connect() as client:
        assert any("ann" in identity for identity in await client.identities())


def test_the_administration_reports_the_cluster(observer, endpoints):
    status = observer.admin.status()
    assert (status.healthy, len(status.members), status.leader) == (True, 1, status.node)
    [own] = [session for session in observer.admin.sessions() if session.session == observer.session_id]
    assert own.node == status.node
    recipes = sync.admin(endpoints, timeout=10).recipes()
    assert {"lock", "queue"} <= {instance.instance for instance in recipes.instances}
    assert recipes.components[0].bytes > 0


def test_an_instance_is_created_suspended_and_removed(observer, key):
    name = f"lock-{key[-12:]}"
    created = observer.admin.create_instance(name, like="lock")
    assert created.instance == name
    with observer.lock("a", instance=name), observer.lock("a") as lease:
        assert lease.held
    observer.admin.suspend(name)
    with pytest.raises(errors.SuspendedError):
        observer.lock("a", instance=name).try_acquire()
    observer.admin.resume(name)
    observer.admin.deactivate(name)
    observer.admin.remove_instance(name)
    with pytest.raises(errors.UnknownInstanceError):
        observer.lock("a", instance=name).try_acquire()


async def test_a_token_has_exactly_its_grants(endpoints, key):
    path, role = f"/{key}", f"role-{key[-12:]}"
    async with quorate.connect(endpoints) as client:
        admin = client.admin
        await client.create(path, b"v1")
        made = await admin.create_token(role, f"read:{path}", valid=60, note="a test")
        assert made.secret not in repr(made)

        await admin.require_grants()
        try:
            async with quorate.connect(endpoints, token=made.secret) as device:
                assert (await device.get(path)).data == b"v1"
                with pytest.raises(errors.NoAuthError, match=f"token:{role} has no permission write for {path}"):
                    await device.set(path, b"v2")
                await admin.create_role(role, f"write:{path}")
                await admin.give_role(role, f"token:{role}")
                await device.set(path, b"v2")
                assert role in (await device.admin.who_am_i()).roles
        finally:
            await admin.require_grants(False)

        assert (await admin.test_access(f"write:{path}", f"token:{role}")).granted
        [token] = [token for token in (await admin.access()).tokens if token.name == role]
        assert (token.grants, token.note) == ([f"read:{path}"], "a test")
        assert any(entry["event"] == "denied" and entry["path"] == path for entry in await admin.audit(100))

        await admin.revoke_token(role)
        await admin.remove_role(role)
        with pytest.raises(errors.AuthFailedError, match="revoked"):
            await quorate.connect(endpoints, token=made.secret)


def test_a_token_may_end_with_a_newline_as_in_a_file(observer, endpoints, key):
    name = f"file-{key[-12:]}"
    made = observer.admin.create_token(name, "read:/")

    with sync.connect(endpoints, token=f"{made.secret}\n") as client:
        assert f"token:{name}" in client.identities()


def test_files_may_be_in_the_home_folder(observer, monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))

    with pytest.raises(quorate.QuorateError, match=re.escape(f"{tmp_path}/ca.crt")):
        sync.connect(f"unix:{tmp_path}/none", tls=quorate.Tls(ca="~/ca.crt"))
    with pytest.raises(quorate.QuorateError, match=re.escape(f"{tmp_path}/none.wasm")):
        observer.admin.install("~/none.wasm")


def test_a_token_is_not_sent_to_another_machine_in_plain_text():
    with pytest.raises(errors.BadArgumentsError, match="without encryption"):
        sync.connect("db1.example", token="qt_secret")
