"""The `ssh` environment: runs the system on the user's own machines, with the user's SSH configuration.

    splitbrain run --on ssh --machines admin@10.0.0.1,admin@10.0.0.2,admin@10.0.0.3 --sudo

- `environment`: the entry point and its options
- `machines`: parses the list of machines
- `login`: keys, agent, jump host and known hosts
- `fleet`, `machine.sh`: prepare the machines, copy our helpers, and clean up
- `node`: starts and signals the programs
- `inspection`: the checks of `splitbrain doctor`
"""
