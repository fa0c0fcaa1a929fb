"""The `local` environment: servers run as plain processes on this machine, which helps with debugging.

With root or a user namespace, each node gets its own network namespace, so that links can be cut. Otherwise only
process faults are available. There are no clock or disk faults.

`environment` provisions the cluster, `node` starts and signals programs, and `namespaces` builds the network.
"""
