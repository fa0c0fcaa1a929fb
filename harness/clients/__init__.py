"""The clients that `--client` names. They need no system definition; for those, see `harness/products/`.

- `program`, `programs`, `program_check`: a client program, a run's pool of them, and their conformance check
- `urls`, `url_tls`: what all clients of `--client URL` share
- `http`: urllib3, for products and services
- `http_url`, `http_service`, `http_requests`, `http_trial`: a service, its declared requests, and its preflight check
- `http_client`, `http_session`, `http_conditions`: its operations, their connections and cookies, and their success
- `fresh_keys`: a run's own keys, on a cluster that holds older data
- `choices`: the `{choose:…}` placeholders in a user's command or URL
"""
