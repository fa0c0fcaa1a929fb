#!/usr/bin/env bash
# Put micromamba on the PATH of later steps, with the Miniconda of GitHub's runners. It fetches Kubernetes, MySQL and MongoDB.
set -euo pipefail
command -v micromamba && exit 0
"$CONDA/bin/conda" create --quiet --yes --prefix "$RUNNER_TEMP/micromamba" --override-channels --channel conda-forge micromamba
# Link only the command, so that the programs of its dependencies hide none of the runner's.
mkdir -p "$RUNNER_TEMP/micromamba-bin"
ln -sf "$RUNNER_TEMP/micromamba/bin/micromamba" "$RUNNER_TEMP/micromamba-bin/"
echo "$RUNNER_TEMP/micromamba-bin" >> "$GITHUB_PATH"
