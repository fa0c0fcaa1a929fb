"""The `local` environment: servers run as plain processes on this machine, which helps with debugging.

With root or a user namespace, each node gets its own process table and network, which enables partitions. Root can also
inject power loss. Process faults, clock faults and crash points need no privileges.

`environment` provisions the cluster, `node` starts and signals programs, `machine` holds a node's processes, and
`namespaces` builds the network. `clocks` and `disks` use the code of the `docker` environment.
"""
