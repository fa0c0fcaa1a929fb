"""The `local` environment: servers run as plain processes on this machine, which helps with debugging.

With root or a user namespace, each node gets its own process table and network, so that links can be cut. Root
can also cut the power. Process faults, clock faults and crash points need no special rights.

`environment` provisions the cluster, `node` starts and signals programs, `machine` holds a node's processes, and
`namespaces` builds the network. `clocks` and `disks` use the code of the `docker` environment.
"""
