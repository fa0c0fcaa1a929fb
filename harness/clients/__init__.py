"""The clients that `--client` names. They need no definition of a system; `harness/products/` is the kit for that.

- `program`, `programs`, `program_check`: a client in any language, those of one run, and their check before it
- `urls`, `url_tls`: what all clients of `--client URL` share
- `http`, `http_client`, `http_requests`: HTTP, and the requests that a plan declares
- `fresh_keys`: a run's own keys, on a cluster that holds older data
- `choices`: the settings that a user's command or URL leaves open
"""
