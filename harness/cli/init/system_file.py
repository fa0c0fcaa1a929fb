"""`splitbrain init my-store`: write a starter definition of a custom system.

my-store/my_store_system.py  a working product: a copy of system_under_test/skeleton.py under another name
my-store/pyproject.toml      optional: `pip install` registers the product as my-store

Both the module and the package are called `..._system`, so that they never replace the product's client library.
"""

from __future__ import annotations

import re
import shlex
from importlib.resources import files
from pathlib import Path
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import UsageError

METADATA: Final = """[build-system]
requires = ["setuptools>=77"]
build-backend = "setuptools.build_meta"

[project]
name = "{name}-system"
version = "0.1.0"
# splitbrain is not listed as a dependency: on PyPI, that name is not ours. Install it from its clone first.

[project.entry-points."splitbrain.systems"]
{name} = "{module}:SYSTEM"

[tool.setuptools]
py-modules = ["{module}"]
"""
NEXT: Final = """Wrote {file}, which tests Redis until you change it.
To run it:

  splitbrain run {file} --time-limit 15

That needs Docker, and nothing else to be installed. To use it from any directory
as `splitbrain run {name}`, install it: pip install -e {directory}
"""


def write_system(name: str) -> str:
    """Write both files, and return a message for the user.

    Raises:
        UsageError: The name cannot be used, or its directory exists.
    """
    module = name.replace("-", "_") + "_system"
    if not re.fullmatch(r"[a-z][a-z0-9]*(-[a-z0-9]+)*", name):
        raise UsageError(f"A product cannot be called {name!r}. Use lowercase letters, digits and single hyphens.")
    if name in registry.names("systems"):
        raise UsageError(f"The name {name!r} is taken. Choose another one.")
    directory = Path(name)
    try:
        directory.mkdir(parents=True)
        (directory / f"{module}.py").write_text(_render_skeleton(name, module), encoding="utf-8")
        (directory / "pyproject.toml").write_text(METADATA.format(name=name, module=module), encoding="utf-8")
    except FileExistsError as error:
        raise UsageError(f"{directory} exists. Remove it, or choose another name.") from error
    except OSError as error:
        raise UsageError(f"{directory} cannot be written: {error.strerror}.") from error
    return NEXT.format(file=_quote(directory / f"{module}.py"), directory=_quote(directory), name=name)


def _quote(path: Path) -> str:
    """A path as it is typed. Without ./ in front, pip would take a directory for the name of a package on PyPI."""
    if path.is_absolute():
        return shlex.quote(str(path))
    return shlex.quote(f"./{path}")


def _render_skeleton(name: str, module: str) -> str:
    """The skeleton's source under another name."""
    source = (files("splitbrain.system_under_test") / "skeleton.py").read_text(encoding="utf-8")
    source = re.sub(r"run skeleton", f"run ./{module}.py", source)
    class_name = name.title().replace("-", "")
    return source.replace("Skeleton", class_name).replace("skeleton", name)
