"""Which unsynced writes survive a power loss: anything that POSIX allows, and nothing else."""

from __future__ import annotations

import os

from splitbrain.harness.environments.linux import volume
from splitbrain.harness.environments.linux.torn_writes import PAGE_BYTES, SECTOR_BYTES, choose_kept_pieces
from splitbrain.randomness.streams import Random


def tear(durable: bytes, written: bytes, seed: int) -> bytes:
    content = bytearray(durable)
    for offset, piece in choose_kept_pieces(durable, written, Random(seed)):
        content.extend(bytes(max(0, offset - len(content))))
        content[offset : offset + len(piece)] = piece
    return bytes(content)


def test_a_file_that_was_synced_or_only_shortened_stays_as_it_is() -> None:
    for seed in range(50):
        assert tear(b"synced", b"synced", seed) == b"synced"
        assert tear(b"synced", b"syn", seed) == b"synced"


def test_a_short_append_keeps_any_prefix() -> None:
    outcomes = {tear(b"old", b"old+new", seed) for seed in range(200)}
    assert outcomes == {b"old", b"old+", b"old+n", b"old+ne", b"old+new"}


def test_an_overwrite_keeps_any_set_of_whole_sectors() -> None:
    old, new = b"o" * SECTOR_BYTES, b"n" * SECTOR_BYTES
    outcomes = {tear(old * 4, new + old + new + new, seed) for seed in range(500)}
    assert outcomes == {
        first + old + third + last for first in (old, new) for third in (old, new) for last in (old, new)
    }


def test_a_long_append_may_lack_whole_pages_but_never_touches_what_was_synced() -> None:
    synced = b"s" * 100
    written = synced + b"w" * (5 * PAGE_BYTES)
    holes = 0
    for seed in range(300):
        content = tear(synced, written, seed)
        assert content.startswith(synced)
        for start in range(0, len(content), PAGE_BYTES):
            page = content[start : start + PAGE_BYTES]
            assert page in (written[start : start + len(page)], bytes(PAGE_BYTES))
            holes += page == bytes(PAGE_BYTES)
    assert holes > 0


def test_only_the_newest_files_of_a_volume_are_read_for_tearing(tmp_path, monkeypatch):
    monkeypatch.setattr(volume, "_identify", lambda _: (0, b""))  # it needs ext4
    data = tmp_path / "n1" / volume.DATA
    data.mkdir(parents=True)
    names = [str(number) for number in range(volume.COMPARED_FILES_MAX + 5)]
    for name in names:
        (data / name).write_text("x")
        os.utime(data / name, (0, int(name)))
    assert set(volume.Volume("n1", tmp_path)._read_files()) == set(names[5:])


def test_an_overwrite_often_survives_without_the_append_that_it_refers_to() -> None:
    outcomes = [tear(b"old", b"new" + b"+" * PAGE_BYTES, seed) for seed in range(100)]
    assert outcomes.count(b"new") > 10
