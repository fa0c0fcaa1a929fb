"""A real ext4 volume that can lose power: an image file on a loop device, stopped by ext4's own shutdown call.

`EXT4_IOC_SHUTDOWN` with "no log flush" drops everything that is not on stable storage, the journal's last transaction
too, just as a power loss does; mounting again replays the journal.
"""

import contextlib
import fcntl
import os
import struct
import subprocess
from pathlib import Path

SHUTDOWN = (2 << 30) | (4 << 16) | (ord("X") << 8) | 125  # _IOR('X', 125, __u32)
NO_LOG_FLUSH = struct.pack("I", 2)
PATH = {**os.environ, "PATH": f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"}


class Volume:
    """A mounted ext4 file system below `directory`."""

    def __init__(self, directory):
        self.image = directory / "image"
        self.root = directory / "mounted"
        self.root.mkdir()
        with self.image.open("wb") as file:
            file.truncate(32 << 20)
        command("mkfs.ext4", "-q", "-E", "lazy_itable_init=0", self.image)
        self.mount()

    def mount(self):
        command("mount", "-o", "loop,data=ordered", self.image, self.root)

    def lose_power(self):
        descriptor = os.open(self.root, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, SHUTDOWN, NO_LOG_FLUSH)
        finally:
            os.close(descriptor)
        command("umount", self.root)
        # A mount namespace that another test created meanwhile keeps the dead file system, and mounting the same file
        # would bring that back. A copy gets a new loop device.
        copy = self.image.with_name("copy")
        command("cp", self.image, copy)
        copy.replace(self.image)
        self.mount()

    def sync(self):
        command("sync", "--file-system", self.root)

    def close(self):
        command("umount", self.root)


@contextlib.contextmanager
def ext4_volume(directory: Path):
    """A volume, unmounted in any case."""
    volume = Volume(directory)
    try:
        yield volume
    finally:
        volume.close()


def command(*words):
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=300, env=PATH)
    if done.returncode:
        raise RuntimeError(f"{words[0]} failed: {done.stderr.strip()}")
