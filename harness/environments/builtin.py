"""The built-in environments, which pyproject.toml lists as entry points.

Classes and functions are referenced by name, so that listing the environments imports neither Docker's SDK nor
paramiko.
"""

from splitbrain.interfaces.environment_kind import EnvironmentKind

simulated = EnvironmentKind(
    "Deterministic simulation: the real server code in one process, with a simulated network, disks and clocks.",
    f"{__package__}.simulation.environment:SimEnvironment",
    takes=("seed",),
    examine=f"{__package__}.doctor:examine_simulation",
    is_simulated=True,
)
docker = EnvironmentKind(
    "Containers on a private network, provisioned with the Docker SDK and controlled over SSH.",
    f"{__package__}.docker.environment:DockerEnvironment",
    takes=("base_image",),
    examine=f"{__package__}.doctor:examine_docker",
    clean=f"{__package__}.cleaning:clean_docker",
    has_containers=True,
)
local = EnvironmentKind(
    "Local processes, in network namespaces if the kernel allows it.",
    f"{__package__}.local.environment:LocalEnvironment",
    examine=f"{__package__}.doctor:examine_local",
    clean=f"{__package__}.cleaning:clean_local",
)
ssh = EnvironmentKind(
    "Your own machines, reached with your SSH keys.",
    f"{__package__}.ssh.environment:SshEnvironment",
    examine=f"{__package__}.doctor:examine_machines",
    clean=f"{__package__}.cleaning:clean_remote",
    is_remote=True,
)
compose = EnvironmentKind(
    "Containers that you run with Docker Compose; they are restored after the run.",
    f"{__package__}.compose.environment:ComposeEnvironment",
    takes=("base_image",),
    examine=f"{__package__}.doctor:examine_compose",
    clean=f"{__package__}.cleaning:clean_docker",
    attaches=True,
    has_containers=True,
)
running = EnvironmentKind(
    "Servers that are already running, specified by address.",
    f"{__package__}.running.environment:RunningEnvironment",
    clean=f"{__package__}.cleaning:clean_local",
    attaches=True,
    may_have_users=True,
)
