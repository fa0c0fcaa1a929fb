"""The programs that run on nodes: what they decide, without a kernel."""

from __future__ import annotations

import socket
import struct
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.linux.host import ContainerOnHost
from splitbrain.harness.environments.linux.node_image import capture, disk_tool, process_clocks, sync_faults
from splitbrain.harness.environments.linux.node_image.link_queue import LinkShaper, encode_attribute, parse_attributes
from splitbrain.harness.environments.linux.volume import count_lost_bytes

MS = 1_000_000
PEER = "10.0.0.2"


def make_packet(source: str = PEER, size: int = 100) -> bytes:
    """An IPv4 packet of `size` bytes with the protocol UDP. Only its 20-byte header is filled in."""
    header = struct.pack("!BBHHHBBH4s4s", 0x45, 0, size, 0, 0, 64, 17, 0, socket.inet_aton(source), bytes(4))
    return header + bytes(size - len(header))


def make_shaper(**link: Any) -> LinkShaper:
    links = LinkShaper()
    links.configure({PEER: link}, seed=3)
    return links


# ── the queue ────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_attributes_are_read_as_they_are_written() -> None:
    assert parse_attributes(encode_attribute(1, b"abc") + encode_attribute(10, b"")) == {1: b"abc", 10: b""}
    assert parse_attributes(b"\x00\x00\x01\x00") == {}


def test_packets_of_an_unconfigured_peer_pass_immediately() -> None:
    links = make_shaper(delay_ms=20)
    assert links.arrive(1, make_packet("10.0.0.3"), 0) == [(1, True, None)]
    assert links.arrive(2, b"short", 0) == [(2, True, None)]
    assert links.count_waiting() == 0


def test_a_delay_lasts_as_long_as_it_should_and_not_longer() -> None:
    links = make_shaper(delay_ms=20)
    assert links.arrive(1, make_packet(), 5 * MS) == []
    assert links.release_due(24 * MS) == []
    assert links.pause_s(15 * MS) == pytest.approx(0.01)
    assert links.release_due(25 * MS) == [(1, True, None)]
    assert links.pause_s(25 * MS) is None


def test_jitter_stays_within_its_bounds_and_keeps_the_order() -> None:
    links = make_shaper(delay_ms=20, jitter_ms=10)
    delays_ns: dict[int, int] = {}  # by the packet's number, which is the millisecond of its arrival
    for now in range(0, 400 * MS, MS // 2):
        if now < 200 * MS and now % (2 * MS) == 0:
            links.arrive(now // MS, make_packet(), now)
        for number, _, _ in links.release_due(now):
            delays_ns[number] = now - number * MS
    assert list(delays_ns) == sorted(delays_ns)
    assert len(delays_ns) == 100
    assert min(delays_ns.values()) >= 10 * MS
    assert max(delays_ns.values()) <= 31 * MS
    assert max(delays_ns.values()) - min(delays_ns.values()) > 10 * MS


def test_loss_and_corruption_match_their_configured_rates() -> None:
    links = make_shaper(loss=0.2, corrupt=0.25)
    verdicts = [verdict for number in range(2000) for verdict in links.arrive(number, make_packet(), 0)]
    lost = sum(not is_accepted for _, is_accepted, _ in verdicts)
    damaged = [payload for _, _, payload in verdicts if payload is not None]
    assert 330 < lost < 470
    assert 330 < len(damaged) < 470
    assert links.counts["lost"] == lost
    for payload in damaged:
        flipped_bits = sum((a ^ b).bit_count() for a, b in zip(payload, make_packet(), strict=True))
        assert flipped_bits == 1
        assert payload[:20] == make_packet()[:20], "the header stays intact"


def test_reordered_packets_skip_the_delay() -> None:
    links = make_shaper(delay_ms=50, reorder=0.5)
    at_once = sum(len(links.arrive(number, make_packet(), 0)) for number in range(200))
    assert 70 < at_once < 130
    assert at_once + links.count_waiting() == 200


def test_a_fraction_of_packets_is_duplicated_with_the_same_delay_and_uncorrupted() -> None:
    links = make_shaper(delay_ms=20, duplicate=0.5)
    for number in range(200):
        assert links.arrive(number, make_packet() + bytes([number]), number) == []
    assert links.take_copies(19 * MS) == []
    assert links.pause_s(0) == 0.02
    released = [number for number, _, _ in links.release_due(21 * MS)]
    copies = links.take_copies(21 * MS)
    assert released == list(range(200))
    assert 70 < len(copies) < 130
    assert links.counts["doubled"] == len(copies)
    assert [copy[-1] for copy in copies] == sorted({copy[-1] for copy in copies})
    assert {copy[:-1] for copy in copies} == {make_packet()}
    assert links.pause_s(21 * MS) is None


def test_without_a_delay_the_copy_comes_immediately() -> None:
    links = make_shaper(duplicate=1.0)
    assert links.arrive(1, make_packet(), 5) == [(1, True, None)]
    assert links.take_copies(5) == [make_packet()]


def test_lost_or_held_packets_are_not_duplicated_and_queued_copies_are_dropped_when_the_link_changes() -> None:
    for shape in ({"loss": 1.0}, {"hold": True}):
        links = make_shaper(duplicate=1.0, **shape)
        links.arrive(1, make_packet(), 0)
        assert links.take_copies(10**15) == []
    links = make_shaper(duplicate=1.0, delay_ms=20)
    links.arrive(1, make_packet(), 0)
    links.configure({}, 0)
    assert links.take_copies(10**15) == []


def test_a_rate_limited_link_respects_its_bandwidth_and_drops_packets_when_its_buffer_is_full() -> None:
    links = make_shaper(rate_kbit=800)  # 100 bytes take a millisecond
    released_ns = []
    for number in range(500):
        links.arrive(number, make_packet(), 0)
    for now in range(0, 1000 * MS, MS):
        released_ns += [now for _, is_accepted, _ in links.release_due(now) if is_accepted]
    assert links.counts["lost"] == 200
    assert len(released_ns) == 300
    assert released_ns[99] == pytest.approx(100 * MS, abs=2 * MS)


def test_held_packets_are_delivered_in_order_on_release() -> None:
    links = make_shaper(hold=True)
    for number in (4, 5, 6):
        assert links.arrive(number, make_packet(), 0) == []
    assert links.release_due(10**15) == []
    assert links.count_waiting() == 3
    assert links.configure({}, 0) == [(4, True, None), (5, True, None), (6, True, None)]
    assert links.count_waiting() == 0


def test_packets_queued_on_an_unchanged_link_stay_queued() -> None:
    links = make_shaper(delay_ms=20)
    links.arrive(1, make_packet(), 0)
    assert links.configure({PEER: {"delay_ms": 20}, "10.0.0.3": {"loss": 1.0}}, 3) == []
    assert links.configure({PEER: {"delay_ms": 30}}, 3) == [(1, True, None)]


# ── clock and fsync ──────────────────────────────────────────────────────────────────────────────────────────────────


def make_settings(**changed: int) -> dict[str, int]:
    return dict.fromkeys(process_clocks.SETTING_NAMES, 0) | changed


def test_a_clock_fault_skips_a_process_that_is_exiting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Process 8 has lost its memory and its command line, but is not a zombie yet."""
    for pid, cgroup, command in [("self", "ours", "python3"), ("7", "server", "etcd"), ("8", "server", "")]:
        (tmp_path / pid).mkdir()
        (tmp_path / pid / "stat").write_text(f"{pid} (name) R 1")
        (tmp_path / pid / "cgroup").write_text(cgroup)
        (tmp_path / pid / "cmdline").write_text(command)
    monkeypatch.setattr(process_clocks, "PROC", tmp_path)
    assert process_clocks.list_server_processes() == [7]


def test_only_a_change_of_the_offset_makes_a_clock_jump() -> None:
    second = 10**9
    now = 10**18
    behind = process_clocks.change_settings(make_settings(), "offset", -5 * second, now, 7)
    assert process_clocks.compute_reading_ns(behind, now) == now - 5 * second

    # At 1.5 times the speed, the clock gains one second in two.
    fast = process_clocks.change_settings(behind, "rate", 500_000, now, 7)
    later = now + 2 * second
    assert process_clocks.compute_reading_ns(fast, later) == later - 4 * second

    normal_speed = process_clocks.change_settings(fast, "rate", 0, later, 8)
    assert process_clocks.compute_reading_ns(normal_speed, later + second) == later + second - 4 * second

    frozen = process_clocks.change_settings(normal_speed, "freeze", 1, later, 8)
    assert process_clocks.compute_reading_ns(frozen, later + 1000 * second) == later - 4 * second

    thawed = process_clocks.change_settings(frozen, "freeze", 0, later + second, 9)
    assert process_clocks.compute_reading_ns(thawed, later + second) == later - 4 * second

    corrected = process_clocks.change_settings(thawed, "offset", 0, later, 9)
    assert process_clocks.compute_reading_ns(corrected, later) == later


def test_a_jump_of_a_clock_that_is_held_is_seen() -> None:
    still = process_clocks.change_settings(make_settings(), "freeze", 1, 10**18, 0)
    jumped = process_clocks.change_settings(still, "offset", 5, 10**18, 0)
    assert process_clocks.compute_reading_ns(jumped, 10**19) == 10**18 + 5


def test_injected_system_call_results_are_found_in_the_trace(tmp_path: Path) -> None:
    assert sync_faults.Strace(tmp_path).list_changed_calls() == []
    lines = ("14 fsync(3) = 0", "14 fdatasync(9)  = -1 EIO (Input/output error) (INJECTED)", "15 +++ exited with 1 +++")
    (tmp_path / "sync.trace").write_text("\n".join(lines))
    assert sync_faults.Strace(tmp_path).list_changed_calls() == [
        "fdatasync(9) = -1 EIO (Input/output error) (INJECTED)"
    ]


def test_calls_that_overlap_in_the_trace_are_joined(tmp_path: Path) -> None:
    (tmp_path / "sync.trace").write_text(
        "14    fsync(3 <unfinished ...>\n"
        "15    fdatasync(9 <unfinished ...>\n"
        "14    <... fsync resumed>)      = 0 (INJECTED)\n"
        "15    <... fdatasync resumed>)  = 0 (INJECTED)\n"
    )
    assert sync_faults.Strace(tmp_path).list_changed_calls() == [
        "fsync(3) = 0 (INJECTED)",
        "fdatasync(9) = 0 (INJECTED)",
    ]


# ── disks ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_bits_are_flipped_at_the_reported_places(tmp_path: Path) -> None:
    (tmp_path / "log").write_bytes(bytes(1000))
    (tmp_path / "empty").touch()
    damage = disk_tool.damage(tmp_path, "*", "bitflip", 3, seed=5)
    data = (tmp_path / "log").read_bytes()
    assert damage["file"] == "log"
    assert [place for place, byte in enumerate(data) if byte] == damage["places"]
    assert [bin(data[place]).count("1") for place in damage["places"]] == [1, 1, 1]


def test_preallocated_space_is_not_corrupted(tmp_path: Path) -> None:
    (tmp_path / "wal").write_bytes(b"abcdef" + bytes(3 * disk_tool.BLOCK_BYTES))
    assert max(disk_tool.damage(tmp_path, "wal", "bitflip", 3, seed=5)["places"]) < 6
    assert disk_tool.damage(tmp_path, "wal", "truncate", 4, seed=1)["places"] == [2]


def test_a_file_is_truncated_by_the_given_bytes_until_it_is_empty(tmp_path: Path) -> None:
    (tmp_path / "log").write_bytes(b"abcdef")
    assert disk_tool.damage(tmp_path, "l*", "truncate", 4, seed=1)["places"] == [2]
    assert (tmp_path / "log").read_bytes() == b"ab"
    disk_tool.damage(tmp_path, "l*", "truncate", 4, seed=1)
    assert disk_tool.damage(tmp_path, "l*", "truncate", 4, seed=1) == {}


@pytest.mark.parametrize(
    ("before", "after", "lost"),
    [
        ({"a": b"abc"}, {"a": b"abc"}, 0),
        ({"a": b"abc"}, {"a": b"ab"}, 1),
        ({"a": b"abc"}, {"a": b"ab\x00"}, 1),
        ({"a": b"abc", "b": b"xy"}, {"a": b"abc"}, 2),
        ({"a": b"ab"}, {"a": b"abcd", "c": b"1"}, 0),
    ],
)
def test_data_lost_in_a_power_loss_is_counted(before: dict[str, bytes], after: dict[str, bytes], lost: int) -> None:
    assert count_lost_bytes(before, after) == lost


# ── connections and packets ──────────────────────────────────────────────────────────────────────────────────────────


def test_captured_packets_are_truncated_and_keep_their_length() -> None:
    record = capture.encode_record(bytes(2000), 2000, 3 * 10**9 + 5000)
    assert struct.unpack_from("=IIII", record) == (3, 5, capture.SNAP_BYTES, 2000)
    assert len(record) == 16 + capture.SNAP_BYTES


def test_ssh_packets_are_distinguished_from_others() -> None:
    def make_segment(source: int, destination: int, protocol: int = 6) -> bytes:
        ip = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 40, 0, 0, 64, protocol, 0, bytes(4), bytes(4))
        return bytes(12) + b"\x08\x00" + ip + struct.pack("!HH", source, destination)

    assert capture.is_ssh(make_segment(22, 40000))
    assert capture.is_ssh(make_segment(40000, 22))
    assert not capture.is_ssh(make_segment(7000, 40000))
    assert not capture.is_ssh(make_segment(22, 40000, protocol=17))
    assert not capture.is_ssh(bytes(60))


# ── the machine's view of containers ─────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine in a directory: one process, in the container abc, under both versions of control groups."""
    (tmp_path / "7").mkdir()
    (tmp_path / "7" / "cgroup").write_text("4:memory:/docker/abc\n1:name=systemd:/docker/abc\n0::/docker/abc\n")
    for name in ("memory", "systemd", "unified"):
        (tmp_path / "cgroup" / name / "docker/abc").mkdir(parents=True)
    monkeypatch.setattr("splitbrain.harness.environments.linux.host.PROC", tmp_path)
    monkeypatch.setattr("splitbrain.harness.environments.linux.host.CGROUPS", tmp_path / "cgroup")
    return tmp_path


def test_a_pid_counts_only_for_the_container_that_it_belongs_to(machine: Path) -> None:
    assert ContainerOnHost("n1", "abc", 7).is_here()
    assert not ContainerOnHost("n1", "other", 7).is_here()
    assert not ContainerOnHost("n1", "abc", 8).is_here()


def test_control_groups_are_found_in_both_versions(machine: Path) -> None:
    host = ContainerOnHost("n1", "abc", 7)
    groups = machine / "cgroup"
    assert host.cgroup("memory") == groups / "memory/docker/abc"
    assert host.cgroups() == [groups / name / "docker/abc" for name in ("memory", "systemd", "unified")]
    with pytest.raises(InfrastructureError, match="n1: its container has no control group of blkio"):
        host.cgroup("blkio")
    (groups / "cgroup.controllers").touch()
    assert host.cgroup("blkio") == groups / "docker/abc"
    assert host.cgroups() == [groups / "docker/abc"]


@pytest.mark.parametrize(("is_patched", "measurements"), [(True, 1), (False, 5)])
def test_a_frozen_clock_is_measured_again_only_if_it_has_not_stopped(monkeypatch, is_patched, measurements):
    offsets = []

    def now_ns():
        return len(offsets) * 500 * MS

    def measure_slowly(_image, _clock):
        offsets.append(-(now_ns() + 250 * MS) - 1000 * MS if is_patched else 0)
        return offsets[-1]

    time = SimpleNamespace(time_ns=now_ns, monotonic=lambda: now_ns() / 1e9, sleep=lambda _: None)
    monkeypatch.setattr(process_clocks, "time", time)
    monkeypatch.setattr(process_clocks, "Vdso", lambda _: SimpleNamespace(image=bytes))
    monkeypatch.setattr(process_clocks, "measure_image_offset_ns", measure_slowly)
    assert process_clocks.measure_offset_ns({"frozen": 1, "frozen_at": -1000 * MS}, "wall", lambda: [1]) == offsets[-1]
    assert len(offsets) == measurements


def test_clocks_are_set_in_children_first_and_in_those_forked_meanwhile():
    listings = iter([[7, 8], [7, 8, 9], [7, 9]])
    assert list(process_clocks.visit_processes(lambda: next(listings))) == [8, 7, 9]
