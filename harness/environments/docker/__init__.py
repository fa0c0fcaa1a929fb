"""The `docker` environment. Each node has a container of ours, and one for each program of the product.

- `environment`, `availability`, `trials`: the entry point, its options, and what the engine's machine supports
- `engine`, `threads`: the connection to the engine
- `images`, `product_images`: finding and building images
- `provision`, `containers`, `node`, `cluster`, `bounded_log`: the containers of a run
- `access` (with `loopback`, `tunnel`, `relay`): reaching nodes, with or without a route
- `remotes`: running commands on nodes without SSH
- `processes`, `clocks`, `disks`: the fault interfaces, which build on `../linux/`
- `leftovers`, `owner`: cleaning up after a killed harness
"""
