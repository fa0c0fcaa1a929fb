"""Commands and faults on Linux nodes, whether `docker`, `compose`, `local` or `ssh` provides them.

- `control`, `host`: running commands on nodes, and on the machine that holds them
- `network` (with `rules`, `packet_queue`): network faults, with iptables
- `traced_disks`, `volume`, `torn_writes`, `unsynced_names`: disk faults and power loss
- `node_image/`: the programs that run on a node, and the image that has them
"""
