"""Paths in a plan file are relative to that file."""

from pathlib import Path

import pytest

from splitbrain.harness.campaigns.nightly.file import read_nightly
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.plan.plan import build_plan, read_fields


@pytest.fixture(autouse=True)
def write_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("db/src").mkdir(parents=True)
    for name in ("db/client.py", "db/src/server.py", "db/ca.pem", "here.pem", "store"):
        Path(name).touch()


def read(text, name="db/plan.toml"):
    Path(name).write_text(text)
    return read_fields(Path(name))


@pytest.mark.parametrize(
    ("option", "written", "resolved"),
    [
        ("client", "python3 client.py store", "cd ./db; python3 client.py store"),
        ("server", "src/server.py {port}", "cd ./db; src/server.py {port}"),
        ("client", "rediss://{host}?ssl_ca_certs=ca.pem", "rediss://{host}?ssl_ca_certs=db/ca.pem"),
        ("ssh_key", "ca.pem,here.pem,~/key", "db/ca.pem,here.pem,~/key"),
    ],
)
def test_a_path_is_found_beside_the_plan(option, written, resolved):
    assert read(f"options.{option} = '{written}'")["options"][option] == resolved


@pytest.mark.parametrize("command", ["python3 db/client.py", "cd db && python3 client.py", "go run .", "/bin/client"])
def test_a_command_that_counts_from_the_current_directory_is_unchanged(command):
    assert read(f"options.client = '{command}'")["options"]["client"] == command


def test_a_stored_plan_starts_no_file_beside_it():
    assert read('{"options": {"client": "./client.py"}}', "db/plan.json")["options"]["client"] == "./client.py"


def test_server_files_keep_their_path_on_a_node():
    fields = read("on = 'docker'\noptions = { image = 'python', server = 'src/server.py', server_files = 'src' }")
    system = CustomServer().with_plan(build_plan(fields), needs_client=False)
    assert system.files() == {"src/server.py": Path("db/src/server.py")}
    assert system.settings["server"] == "src/server.py"


def test_the_commands_of_a_fault_share_a_directory():
    fields = read("custom_faults.own = { inject = './client.py > flag', heal = 'rm flag' }")
    assert fields["custom_faults"]["own"]["heal"] == "cd ./db; rm flag"


def test_paths_in_a_nightly_file_are_relative_to_it():
    Path("db/nightly.toml").write_text("[[configurations]]\noptions.client = './client.py'")
    [configuration] = read_nightly(Path("db/nightly.toml")).configurations
    assert configuration["options"]["client"] == "cd ./db; ./client.py"
