"""Cleanup removes the leftovers of a killed harness, and cannot be tricked into removing anything else."""

from __future__ import annotations

import io
import os
import pwd
from pathlib import Path

import msgspec
import pytest

from splitbrain.base import shutdown, undo_log
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import UndoEntry, UndoLog, temporary_directory
from tests.support.leftovers import remove_leftovers


@pytest.fixture(autouse=True)
def undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give the test its own state directory and temporary directory. Returns the directory of undo logs."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr("tempfile.gettempdir", lambda: str(tmp_path / "tmp"))
    return tmp_path / "state" / "splitbrain"


def plant_undo_log(directory: Path, *entries: UndoEntry, name: str = "run-00.jsonl", mode: int = 0o700) -> Path:
    """An unlocked undo log, as a killed harness would have left it."""
    directory.mkdir(parents=True, exist_ok=True)
    directory.chmod(mode)
    (directory / name).write_bytes(b"".join(msgspec.json.encode(entry) + b"\n" for entry in entries))
    return directory / name


def test_a_directory_is_logged_before_it_is_created(monkeypatch: pytest.MonkeyPatch, undo_logs: Path) -> None:
    made = []
    undo_log.choose_state_directory()

    def mkdir(directory: Path, *_arguments: object, **_settings: object) -> None:
        if directory.name.startswith("splitbrain-run-1-"):
            (file,) = undo_logs.iterdir()
            made.append((directory, msgspec.json.decode(file.read_bytes(), type=UndoEntry)))

    with UndoLog("run-1") as entries:
        monkeypatch.setattr(Path, "mkdir", mkdir)
        directory = entries.make_directory()
        monkeypatch.undo()
    assert made == [(directory, UndoEntry("directory", str(directory)))]


def test_nothing_is_left_of_a_finished_run(tmp_path: Path, undo_logs: Path) -> None:
    with temporary_directory() as directory:
        (directory / "nodes").mkdir()
        assert directory.stat().st_mode & 0o777 == 0o700
        assert remove_leftovers() == [], "its harness is alive"
    assert list(undo_logs.iterdir()) == list((tmp_path / "tmp").iterdir()) == []


@pytest.mark.parametrize("mode", [0o755, 0o777, 0o750, 0o1777])
def test_an_undo_log_in_a_directory_that_others_can_open_is_not_trusted(
    tmp_path: Path, undo_logs: Path, mode: int
) -> None:
    victim = tmp_path / "splitbrain-victim"
    victim.mkdir()
    plant_undo_log(undo_logs, UndoEntry("directory", str(victim)), mode=mode)
    plant_undo_log(tmp_path / "tmp" / f"splitbrain-{os.geteuid()}", UndoEntry("directory", str(victim)), mode=mode)
    assert remove_leftovers(everything=True) == []
    assert victim.exists()


def test_an_undo_log_behind_a_link_or_of_another_user_is_not_trusted(
    tmp_path: Path, undo_logs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    victim = tmp_path / "splitbrain-victim"
    victim.mkdir()
    plant_undo_log(tmp_path / "elsewhere", UndoEntry("directory", str(victim)))
    undo_logs.parent.mkdir()
    undo_logs.symlink_to(tmp_path / "elsewhere")
    assert remove_leftovers(everything=True) == []
    undo_logs.unlink()
    (tmp_path / "elsewhere").rename(undo_logs)
    monkeypatch.setattr("os.geteuid", lambda: os.getuid() + 1)
    assert remove_leftovers(everything=True) == []
    assert victim.exists()


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        ("directory", "{}/precious"),
        ("directory", "{}/splitbrain-x/../precious"),
        ("directory", "{}/splitbrain-link"),
        ("directory", "{}/splitbrain-file"),
        ("directory", "precious"),
        ("directory", "/"),
        ("namespace", "production"),
        ("namespace", "-all"),
        ("link", "eth0"),
        ("link", "lo"),
        ("user", "root"),
    ],
)
def test_only_resources_with_our_prefix_are_removed(
    tmp_path: Path, undo_logs: Path, monkeypatch: pytest.MonkeyPatch, kind: str, name: str
) -> None:
    monkeypatch.setattr("splitbrain.base.commands.run", lambda arguments: pytest.fail(f"ran {arguments}"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "precious").mkdir()
    (tmp_path / "splitbrain-link").symlink_to(tmp_path / "precious")
    (tmp_path / "splitbrain-file").touch()
    plant_undo_log(undo_logs, UndoEntry(kind, name.format(tmp_path)))
    assert remove_leftovers(everything=True) == []
    assert (tmp_path / "precious").is_dir()
    assert (tmp_path / "splitbrain-file").exists()


def test_a_torn_undo_log_is_discarded(undo_logs: Path) -> None:
    plant_undo_log(undo_logs, name="torn-00.jsonl").write_bytes(b'{"kind":"fol')
    assert remove_leftovers() == []
    assert list(undo_logs.iterdir()) == []


@pytest.mark.parametrize("line", [b'{"kind";"fault","remedy":"heal"}', b'{"kind":"?","name":"heal"}', b'{"\xa8heal"}'])
def test_a_damaged_entry_stays_until_the_user_has_seen_it(undo_logs: Path, line: bytes) -> None:
    plant_undo_log(undo_logs).write_bytes(line + b"\n")
    assert len(undo_log.list_leftovers()) == 1
    reported: list[str] = []
    assert not list(undo_log.undo_leftovers(lambda _change: True, report_manual=reported.append))
    assert "heal" in reported[0]
    assert list(undo_logs.iterdir()) == []


def test_an_entry_without_its_details_does_not_stop_the_cleanup(undo_logs: Path, tmp_path: Path) -> None:
    directory = tmp_path / "splitbrain-run-00000000"
    directory.mkdir()
    plant_undo_log(undo_logs, UndoEntry("fault", "drain"), UndoEntry("directory", str(directory)))
    with pytest.raises(InfrastructureError, match="Cannot undo fault drain"):
        remove_leftovers()
    assert not directory.exists()


def test_no_directory_is_created_if_its_entry_does_not_fit_on_the_disk(tmp_path: Path) -> None:
    class AlmostFull(io.BytesIO):
        name = "undo_log"

        def write(self, line: bytes) -> int:
            return super().write(line[:5])

    with UndoLog() as entries:
        real_file = entries._file
        entries._file = AlmostFull()
        with pytest.raises(InfrastructureError, match="the disk is full"):
            entries.make_directory()
        entries._file = real_file
    assert list((tmp_path / "tmp").iterdir()) == []


def test_a_safe_place_is_found_or_the_run_is_rejected(
    tmp_path: Path, undo_logs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The state directory, and then the temporary directory too, already exists with unsafe permissions."""
    fallback = tmp_path / "tmp" / f"splitbrain-{os.geteuid()}"
    plant_undo_log(undo_logs, mode=0o777)
    with temporary_directory():
        assert len(list(fallback.iterdir())) == 1
    fallback.chmod(0o755)
    with pytest.raises(InfrastructureError, match="There is no safe place"), temporary_directory():
        pass


def test_undo_logs_are_in_one_place_and_a_test_never_sees_those_of_others(
    tmp_path: Path, undo_logs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fallback = tmp_path / "tmp" / f"splitbrain-{os.geteuid()}"
    assert undo_log._list_candidate_directories() == [undo_logs, fallback]
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setenv("HOME", str(tmp_path))
    home = Path(pwd.getpwuid(os.geteuid()).pw_dir)
    assert undo_log._list_candidate_directories() == [home / ".local" / "state" / "splitbrain", fallback]
    monkeypatch.setattr("pwd.getpwuid", {}.__getitem__)  # raises KeyError, as for an unknown user
    assert undo_log._list_candidate_directories() == [fallback]


def test_no_directory_is_created_where_any_user_could_replace_it(tmp_path: Path) -> None:
    (tmp_path / "open").mkdir()
    (tmp_path / "open").chmod(0o777)
    with pytest.raises(InfrastructureError, match="is world-writable"), temporary_directory(tmp_path / "open"):
        pass
    (tmp_path / "open").chmod(0o1777)
    with temporary_directory(tmp_path / "open") as directory:
        assert directory.parent == tmp_path / "open"


def test_two_concurrent_cleanups_do_not_disturb_a_run_that_begins(
    monkeypatch: pytest.MonkeyPatch, undo_logs: Path
) -> None:
    """A cleanup may see an undo log before its run has locked it; then the run takes another."""
    lock = undo_log.fcntl.flock
    seen = []

    def flock(file: object, how: int) -> None:
        if not seen:
            seen.extend(undo_logs.iterdir())
            assert remove_leftovers() == []
        lock(file, how)

    monkeypatch.setattr(undo_log.fcntl, "flock", flock)
    with UndoLog() as entries:
        entries.make_directory()
        assert len(list(undo_logs.iterdir())) == 1
        assert not seen[0].exists()


def test_mounts_are_found_behind_a_link_and_with_a_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "with space").mkdir()
    (tmp_path / "link").symlink_to("with space")
    monkeypatch.setattr("splitbrain.base.host_resources.MOUNTS", tmp_path / "mountinfo")
    commands: list[list[str]] = []
    monkeypatch.setattr("splitbrain.base.commands.run", commands.append)
    with temporary_directory(tmp_path / "link") as directory:
        assert directory.parent.name == "with space"
        escaped = str(directory).replace(" ", "\\040")
        (tmp_path / "mountinfo").write_text(f"36 35 7:3 / {escaped}/n1 rw - ext4 /dev/loop3 rw\n")
    assert commands == [["umount", "--lazy", f"{directory}/n1"]]


def test_a_directory_that_cannot_be_removed_does_not_stop_the_cleanup(
    tmp_path: Path, undo_logs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directories = [tmp_path / f"splitbrain-{name}" for name in ("stuck", "second", "third")]
    stuck, second, third = directories
    for directory in directories:
        directory.mkdir()
    kept = plant_undo_log(
        undo_logs, UndoEntry("directory", str(stuck)), UndoEntry("directory", str(second)), name="a-00.jsonl"
    )
    plant_undo_log(undo_logs, UndoEntry("directory", str(third)), name="b-00.jsonl")
    monkeypatch.setattr("splitbrain.base.host_resources.RETRIES_S", (0.0,))

    def remove_unless_stuck(directory: Path, **_settings: object) -> None:
        if directory != stuck:
            directory.rmdir()

    with monkeypatch.context() as patch, pytest.raises(InfrastructureError, match="stuck could not be removed"):
        patch.setattr("shutil.rmtree", remove_unless_stuck)
        remove_leftovers()
    assert [directory for directory in directories if directory.exists()] == [stuck]
    assert list(undo_logs.iterdir()) == [kept]


@pytest.fixture
def undone(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The names of the entries that were undone. The undo of an entry named "stuck" fails."""
    names = []

    def undo(entry: UndoEntry) -> bool:
        if entry.name == "stuck":
            raise InfrastructureError("it is stuck")
        names.append(entry.name)
        return True

    monkeypatch.setattr(undo_log, "resolve_name", lambda _name: undo)
    return names


def test_only_the_entry_whose_undo_failed_stays_and_is_reported(undone: list[str]) -> None:
    with pytest.raises(InfrastructureError, match="Cannot undo fault stuck"), UndoLog("r1") as entries:
        for kind, name in [("test data", "table"), ("fault", "first"), ("fault", "stuck"), ("fault", "last")]:
            entries.add(UndoEntry(kind, name, remedy=f"repair {name}"))
    assert undone == ["last", "first", "table"]
    assert [change.entry.name for change in undo_log.list_leftovers()] == ["stuck"]
    [message] = shutdown.leftovers.values()
    assert "splitbrain cleanup --run r1" in message and "repair stuck" in message


def test_credentials_are_used_by_the_run_but_not_stored(undone: list[str], undo_logs: Path) -> None:
    command = "heal --password hunter22"
    with UndoLog("r1") as entries:
        entries.add(UndoEntry("fault", "mark", remedy=command, commands={"heal": command}))
        [file] = undo_logs.iterdir()
        stored = file.read_bytes()
    assert b"hunter22" not in stored
    file.write_bytes(stored)
    with pytest.raises(InfrastructureError, match="needs credentials"):
        remove_leftovers()
    assert undone == ["mark"]
    assert "heal --password REDACTED" in shutdown.describe_leftovers()


def test_a_change_without_an_undo_stays_until_it_is_reported(undo_logs: Path) -> None:
    plant_undo_log(undo_logs, UndoEntry(undo_log.MANUAL, "some keys", "delete them"))
    assert remove_leftovers() == []
    messages: list[str] = []
    assert list(undo_log.undo_leftovers(lambda _change: True, report_manual=messages.append)) == []
    assert messages == ["Left in place: some keys, of the run run. To undo that, delete them."]
    assert list(undo_logs.iterdir()) == []


@pytest.mark.parametrize(("name", "may_change"), [("LEADER_KEY", False), ("API_TOKEN", True), ("PGPASSWORD", True)])
def test_only_a_credential_may_change_before_cleanup(name: str, may_change: bool, monkeypatch) -> None:
    monkeypatch.setenv(name, "first")
    before = undo_log.fingerprint_variables(f"heal ${name}", ())
    monkeypatch.setenv(name, "second")
    assert (undo_log.fingerprint_variables(f"heal ${name}", ()) == before) == may_change


def test_many_leftovers_are_listed_below_their_remedy() -> None:
    shutdown.manual_undos.update(dict.fromkeys(["keys b*", "keys a*", "keys c*"], "delete them"))
    assert shutdown.describe_leftovers().splitlines() == [
        "Left in place: 3 changes. To undo that, delete them:",
        "  keys a*",
        "  keys b*",
        "  keys c*",
    ]
