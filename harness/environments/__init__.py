"""The environments in which nodes run: `simulation`, `docker`, `local`, `ssh`, `compose` and `running`.

The other modules are shared:

- `builtin`, `doctor`, `cleaning`: the entry points, and what `splitbrain doctor` and `splitbrain cleanup` do for each
- `linux/`: commands, network faults and disk faults on any Linux node
- `supervised`: starts, watches and restarts the programs of a node
- `server`, `installed`: run installed programs without a container
- `ssh_connection`: runs commands over SSH, on containers and machines alike
- `clock_methods`, `traced_files`: clock faults and crash points for real servers
- `archive`, `disk`: pack files for a node, and a node's real disk
"""
