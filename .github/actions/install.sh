#!/usr/bin/env bash
# Put the splitbrain that these actions came with on the PATH of later steps, with its locked dependencies.
# A job that has installed splitbrain itself, for example together with a plugin, keeps that one.
set -euo pipefail
command -v splitbrain && exit 0
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
make -C "$root" setup
# Link only the command, so that our virtual environment does not hide the job's own python and pip.
mkdir -p "$RUNNER_TEMP/splitbrain-bin"
ln -sf "$root/.venv/bin/splitbrain" "$RUNNER_TEMP/splitbrain-bin/"
echo "$RUNNER_TEMP/splitbrain-bin" >> "$GITHUB_PATH"
