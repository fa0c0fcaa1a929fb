"""tests/core.txt names tests that exist. With a missing one, pytest-xdist says only "no tests ran"."""

from tests.support import ROOT


def test_every_line_names_a_slow_or_system_test() -> None:
    for line in (ROOT / "tests/core.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        path, _, function = line.partition("::")
        assert path.startswith(("tests/slow/", "tests/system/")), line
        source = (ROOT / path).read_text()
        assert not function or f"def {function}(" in source, line
