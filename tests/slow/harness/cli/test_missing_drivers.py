"""Without the extra `products`, a product says what to install, and everything else works."""

from __future__ import annotations

import shlex
import sys
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import PluginImportError
from splitbrain.harness import cli
from splitbrain.harness.faults.catalogue import general_faults

pytestmark = pytest.mark.usefixtures("bare_host")

COMMAND = f"{shlex.quote(sys.executable)} -m pip install redis"
OTHER_WAYS = "pipx: `pipx inject splitbrain redis`; uvx: add `--with redis`"
ADVICE = f"The system 'cache' needs the driver redis: run `{COMMAND}` ({OTHER_WAYS})."


@pytest.fixture(autouse=True)
def product_without_driver(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "cache_product.py").write_text("import redis\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "redis", None)
    for group in ("systems", "faults"):
        monkeypatch.setitem(registry._entries(group), "cache", EntryPoint("cache", "cache_product:PART", group))


def test_run_says_what_to_install(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["run", "cache"]) == 254
    assert capsys.readouterr().err == f"splitbrain: {ADVICE}\n"


def test_all_systems_are_still_listed(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["list", "systems"]) == 0
    output = capsys.readouterr().out
    assert ADVICE in output
    assert "leader-follower" in output


def test_the_product_s_faults_do_not_hide_the_others() -> None:
    assert "kill" in general_faults()
    assert cli.main(["run", "leader-follower", "--matrix", "--dry-run"]) == 0


def test_a_broken_driver_hides_only_its_product(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "redis.py").write_text("import what_the_driver_needs\n")
    monkeypatch.delitem(sys.modules, "redis")
    assert "kill" in general_faults()
    with pytest.raises(PluginImportError, match=r"redis, which is installed but broken: .*what_the_driver_needs"):
        registry.load("systems", "cache")
