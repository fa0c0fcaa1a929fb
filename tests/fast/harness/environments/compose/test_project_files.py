"""Containers are matched to their Compose file by the labels that each version of Compose writes."""

from unittest.mock import Mock

import pytest

from splitbrain.harness.environments.compose.environment import find_containers


@pytest.mark.parametrize(
    ("directory", "recorded", "is_found"),
    [
        ("app", "{root}/app/compose.yml", True),
        ("app", "compose.yml", True),
        ("app", "app/compose.yml", True),
        ("app", "app/other.yml", False),
        ("app", "{root}/other/compose.yml", False),
        ("other", "other/compose.yml", False),
    ],
)
def test_a_project_is_found_wherever_it_was_started(tmp_path, directory, recorded, is_found):
    file = tmp_path / "app" / "compose.yml"
    file.parent.mkdir()
    file.touch()
    labels = {
        "com.docker.compose.service": "db",
        "com.docker.compose.project.working_dir": str(tmp_path / directory),
        "com.docker.compose.project.config_files": recorded.format(root=tmp_path),
    }
    client = Mock()
    client.api.containers.return_value = [{"Id": "1", "State": "running", "Labels": labels}]
    assert bool(find_containers(client, {"compose_file": str(file)}, {})) == is_found
