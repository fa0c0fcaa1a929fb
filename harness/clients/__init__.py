"""The clients that `--client` names. They need no system definition; for those, see `harness/products/`.

- `program`, `programs`, `program_check`: a client program, a run's pool of them, and their conformance check
- `urls`, `url_tls`: what all clients of `--client URL` share
- `http`, `http_client`, `http_requests`: HTTP, and the requests that a plan declares
- `fresh_keys`: a run's own keys, on a cluster that holds older data
- `choices`: the `{choose:…}` placeholders in a user's command or URL
"""
