"""What the wheel and the sdist hold, whether every declared plugin loads, and whether the locks are exact.

Both archives are built from a copy of the sources, without a network, so that nothing is left behind in the checkout
and no stale build directory can hide a missing file.
"""

from __future__ import annotations

import configparser
import importlib
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.support import PACKAGES, ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
GROUPS = {
    f"splitbrain.{kind}"
    for kind in ("systems", "workloads", "faults", "checkers", "models", "reports", "environments", "clients")
}
ENTRY_POINTS = PROJECT["project"].get("entry-points", {})
BUILD_S = 300


def run_python(*arguments: str | Path, cwd: Path) -> None:
    done = subprocess.run([sys.executable, *arguments], cwd=cwd, capture_output=True, text=True, timeout=BUILD_S)
    assert done.returncode == 0, f"{arguments} gave {done.returncode}:\n{done.stdout[-2000:]}\n{done.stderr[-2000:]}"


def build(kind: str, source: Path, into: Path, pattern: str) -> Path:
    """Calls the build backend directly, in a separate process, so that no pip is needed."""
    into.mkdir(exist_ok=True)
    run_python("-c", f"import sys, setuptools.build_meta as b; b.build_{kind}(sys.argv[1])", into, cwd=source)
    (archive,) = into.glob(pattern)
    return archive


def members(wheel: Path) -> set[str]:
    with zipfile.ZipFile(wheel) as archive:
        return set(archive.namelist())


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of what the archives are built from."""
    copy = tmp_path_factory.mktemp("source")
    for package in PACKAGES:
        shutil.copytree(ROOT / package, copy / package, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, copy / name)
    return copy


@pytest.fixture(scope="module")
def wheel(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build("wheel", source, tmp_path_factory.mktemp("wheel"), "*.whl")


@pytest.fixture(scope="module")
def sdist(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build("sdist", source, tmp_path_factory.mktemp("sdist"), "*.tar.gz")


def source_files() -> set[str]:
    files = (path for package in PACKAGES for path in (ROOT / package).rglob("*") if path.is_file())
    names = (str(path.relative_to(ROOT)) for path in files if "__pycache__" not in path.parts)
    return {f"splitbrain/{name.removeprefix('splitbrain/')}" for name in names}


def test_the_wheel_installs_one_package_and_nothing_else(wheel: Path) -> None:
    """A repository may have directories called `harness` and `reports` of its own."""
    tops = {name.partition("/")[0] for name in members(wheel)}
    assert {top for top in tops if not top.endswith(".dist-info")} == {"splitbrain"}


def test_the_wheel_holds_every_file_of_the_packages(wheel: Path) -> None:
    """Templates, scripts and Dockerfiles too: one that package-data forgets is missed only after installation."""
    inside = {name for name in members(wheel) if ".dist-info/" not in name}
    assert inside == source_files()


@pytest.fixture(scope="module")
def source_without_links(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What a ZIP or `git clone -c core.symlinks=false` gives: each link is a text file that holds its target."""
    copy = tmp_path_factory.mktemp("without-links") / "source"
    shutil.copytree(source, copy, symlinks=True, ignore=shutil.ignore_patterns("build", "*.egg-info"))
    for package in set(PACKAGES) - {"splitbrain"}:
        link = copy / "splitbrain" / package
        link.unlink()
        link.write_text(f"../{package}")
    return copy


def test_sources_without_links_give_the_same_wheel(source_without_links: Path, wheel: Path, tmp_path: Path) -> None:
    assert members(build("wheel", source_without_links, tmp_path, "*.whl")) == members(wheel)


def test_sources_without_links_can_be_installed_for_editing(source_without_links: Path, tmp_path: Path) -> None:
    """`make setup` installs them in this way."""
    with zipfile.ZipFile(build("editable", source_without_links, tmp_path, "*.whl")) as archive:
        archive.extractall(tmp_path / "site")
    program = (
        "import site, sys; site.addsitedir(sys.argv[1]);"
        "from splitbrain import base, harness;"
        "assert all(package.__file__.startswith(sys.argv[2]) for package in (base, harness)), (base, harness)"
    )
    run_python("-I", "-S", "-c", program, tmp_path / "site", source_without_links, cwd=tmp_path)


FROM_A_REGISTRY = re.compile(
    r"""
      (?:pip[x3]?|uv\ tool)\ (?:install|run)\ (?:-\S+\ )*['"]?splitbrain(?![\w./-])
    | (?:uvx|uv\ add|poetry\ add)\ ['"]?splitbrain(?![\w./-])
    | dependencies\ =\ \[[^\]]*['"]splitbrain(?![\w-])
    """,
    re.VERBOSE,
)


def test_nothing_installs_our_name_from_a_registry() -> None:
    """The name `splitbrain` on PyPI is not ours."""
    paths = [*ROOT.glob("*.md"), ROOT / "Makefile", ROOT / "pyproject.toml"]
    for directory in (*PACKAGES, "docs", "examples", "benchmarks", ".github", ".gitlab", ".ci"):
        paths += [path for path in (ROOT / directory).rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    offenders = [path for path in paths if FROM_A_REGISTRY.search(path.read_text(encoding="utf-8", errors="ignore"))]
    assert offenders == []


@pytest.mark.parametrize(
    "line", ["pip install 'splitbrain[dask]'", "pip install -U splitbrain", 'dependencies = ["splitbrain>=0.1"]']
)
def test_an_installation_from_a_registry_is_caught(line: str) -> None:
    assert FROM_A_REGISTRY.search(line)


def test_the_wheel_carries_the_licence(wheel: Path) -> None:
    assert any(name.endswith(".dist-info/licenses/LICENSE") for name in members(wheel))


@pytest.mark.extended
def test_a_wheel_built_from_the_sdist_is_the_same(sdist: Path, wheel: Path, tmp_path: Path) -> None:
    with tarfile.open(sdist) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has no filters
        archive.extractall(tmp_path / "unpacked")
    (unpacked,) = (tmp_path / "unpacked").iterdir()
    assert members(build("wheel", unpacked, tmp_path / "wheel", "*.whl")) == members(wheel)


def test_the_wheel_declares_the_entry_points_of_pyproject(wheel: Path) -> None:
    declared = {"console_scripts": PROJECT["project"]["scripts"], **ENTRY_POINTS}
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith("/entry_points.txt"))
        parser = configparser.ConfigParser(delimiters=("=",))
        parser.optionxform = str  # keep the case of names
        parser.read_string(archive.read(name).decode())
    assert {section: dict(parser[section]) for section in parser.sections()} == declared


def test_every_group_of_plugins_is_declared() -> None:
    assert set(ENTRY_POINTS) == GROUPS | {"pytest11"}
    assert all(ENTRY_POINTS.values()), "a group without a plugin"


@pytest.mark.parametrize(
    ("group", "name", "target"),
    [
        (group, name, target)
        for group, points in [("scripts", PROJECT["project"]["scripts"]), *ENTRY_POINTS.items()]
        for name, target in points.items()
    ],
)
def test_an_entry_point_loads(group: str, name: str, target: str) -> None:
    module, _, attribute = target.partition(":")
    loaded = importlib.import_module(module)
    for part in attribute.split(".") if attribute else ():
        loaded = getattr(loaded, part)
    assert loaded is not None


PIN = re.compile(r"^(?P<name>[A-Za-z0-9._-]+)==(?P<version>[^ ;\\]+)(?: ; (?P<marker>[^\\]+))? ?\\$")
HASH = re.compile(r"^    --hash=sha256:[0-9a-f]{64}(?: \\)?$")


def pins(lock: str) -> dict[str, Version]:
    """Name → version on this platform. A lock may hold pins, their hashes and comments, and nothing else."""
    versions: dict[str, Version] = {}
    hashes = 1
    for number, line in enumerate((ROOT / lock).read_text(encoding="utf-8").splitlines(), 1):
        if line.lstrip().startswith("#"):
            continue
        if HASH.match(line):
            hashes += 1
            continue
        pin = PIN.match(line)
        assert pin, f"{lock}:{number}: neither a pin, nor a hash, nor a comment: {line!r}"
        assert hashes, f"{lock}:{number}: the pin before this line has no hash"
        hashes = 0
        if not pin["marker"] or Marker(pin["marker"]).evaluate():
            versions[canonicalize_name(pin["name"])] = Version(pin["version"])
    assert hashes, f"{lock}: the last pin has no hash"
    return versions


def test_the_locks_pin_what_pyproject_declares() -> None:
    """A dependency that is declared and not locked, or locked outside its range, means: run `make lock`."""
    run = [*PROJECT["build-system"]["requires"], *PROJECT["project"]["dependencies"]]
    develop = [*PROJECT["project"]["dependencies"], *PROJECT["project"]["optional-dependencies"]["dev"]]
    for lock, requirements in (("requirements.lock", run), ("requirements-dev.lock", develop)):
        locked = pins(lock)
        for requirement in map(Requirement, requirements):
            if requirement.marker and not requirement.marker.evaluate():
                continue
            version = locked.get(canonicalize_name(requirement.name))
            assert version is not None, f"{lock} lacks {requirement.name}; run `make lock`"
            assert version in requirement.specifier, f"{lock}: {requirement} is pinned to {version}; run `make lock`"


def test_both_locks_agree() -> None:
    run = pins("requirements.lock")
    develop = pins("requirements-dev.lock")
    both = run.keys() & develop.keys()
    assert {name: run[name] for name in both} == {name: develop[name] for name in both}
    assert run.keys() - both == {canonicalize_name(Requirement(r).name) for r in PROJECT["build-system"]["requires"]}


def test_the_fast_tests_get_the_same_versions_as_the_others() -> None:
    assert pins("requirements-test.lock").items() <= pins("requirements-dev.lock").items()


def test_the_locks_name_no_address() -> None:
    for lock in ("requirements.lock", "requirements-dev.lock", "requirements-test.lock"):
        text = (ROOT / lock).read_text(encoding="utf-8")
        assert "://" not in text
        assert "--index" not in text and "--find-links" not in text
