"""The `compose` environment: containers that the user runs with Docker Compose, and gets back as they were.

`environment` finds the containers, `services` gives them roles and ports, and `containers` injects faults into them.
`helper.sh` sets up one container's packet filter. `guard` is a process that restores all containers when the harness
ends, even by SIGKILL.
"""
