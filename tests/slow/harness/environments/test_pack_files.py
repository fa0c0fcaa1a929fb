"""The tar that containers and machines receive."""

import subprocess
import tarfile

from splitbrain.harness.environments.archive import pack_files


def test_a_tar_ends_at_its_end_mark_and_can_be_extracted(tmp_path):
    packed = pack_files({"config": "text"})
    assert len(packed) == 4 * tarfile.BLOCKSIZE  # the header, the content and the mark
    subprocess.run(["tar", "-xf", "-"], input=packed, cwd=tmp_path, check=True)
    assert (tmp_path / "config").read_text() == "text"
