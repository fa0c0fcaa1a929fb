# GitHub added this runner after the release of actionlint that .ci/run --all installs.
self-hosted-runner:
  labels: [macos-15-intel]
