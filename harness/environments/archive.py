"""Packs files into a tar for build contexts, containers and machines, or writes them to a directory."""

import io
import stat
import tarfile
from collections.abc import Mapping
from pathlib import Path

from splitbrain.harness.environments.disk import validate_path


def pack_files(files: Mapping[str, str | bytes | Path], prefix: str = "") -> bytes:
    """Build a reproducible tar: names are sorted, and there are no timestamps or owners.

    Args:
        files: By name, the content or the local path of each file. All are world-readable; programs stay executable.
    """
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in sorted(files.items()):
            data, mode = _read(content)
            member = tarfile.TarInfo(prefix + name)
            member.mode = mode
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
        size = buffer.tell() + 2 * tarfile.BLOCKSIZE  # two empty blocks mark the end
    # Leave out the padding after that. Podman stops reading at the mark, and may then report a broken pipe.
    return buffer.getvalue()[:size]


def write_files(files: Mapping[str, str | bytes | Path], directory: Path) -> None:
    """Write files below a directory, with the permissions that `pack_files` gives them."""
    for name, content in files.items():
        data, mode = _read(content)
        relative = Path(validate_path(name))
        for parent in reversed(relative.parents[:-1]):  # for "a/b/c": "a", then "a/b"
            (directory / parent).mkdir(exist_ok=True)
            (directory / parent).chmod(0o755)
        path = directory / relative
        path.unlink(missing_ok=True)  # a running executable cannot be overwritten
        path.write_bytes(data)
        path.chmod(mode)


def _read(content: str | bytes | Path) -> tuple[bytes, int]:
    """Return the bytes and the permissions of a file."""
    if isinstance(content, Path):
        is_executable = content.stat().st_mode & stat.S_IXUSR
        mode = 0o755 if is_executable else 0o644
        return content.read_bytes(), mode
    if isinstance(content, str):
        return content.encode(), 0o644
    return content, 0o644
