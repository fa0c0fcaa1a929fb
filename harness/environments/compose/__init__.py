"""The `compose` environment: containers that the user runs with Docker Compose. They are restored after the run.

`environment` finds the containers, `services` gives them roles and ports, and `containers` injects faults into them.
`helper.sh` sets up one container's packet filter. `undo` restores all containers when the harness
ends, even by SIGKILL.
"""
