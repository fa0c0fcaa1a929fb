"""Writes docs/reference/known-anomalies.md from the entries and their stored results."""

from __future__ import annotations

import textwrap
from itertools import groupby
from typing import Final

from splitbrain.harness.campaigns.known_anomalies.results import AnomalyResults, summarize

INTRODUCTION: Final = """# Known anomalies

What real [products](products.md) do not promise, or once failed to keep. Each anomaly has a command that shows it, and
a control: the safe configuration, which stays valid under the same workload and [faults](../explanation/faults.md).
Where no configuration is safe, the control has another kind of fault.

`splitbrain demo anomalies` runs them all, or the anomalies and products that you name. It needs Docker, and commands
with `--disk loop` need root. `--list` shows the stored results and runs nothing:

```console
$ splitbrain demo anomalies etcd --list
```

- An anomaly gets up to three attempts, with the seeds 1, 2 and 3. A seed decides the operations and the faults, but
  not a product's timing, so your numbers will differ. A violation of another kind than expected does not count.
- A control must be valid in two runs, and never show a violation. Up to two runs that are untested or inconclusive are
  replaced by further runs. All of them are listed.
- Each result is stored at once, with its date, and the next call resumes from there. `--fresh` starts again. A run that
  fails, for example without Docker, uses up no attempt. A result is void once its command has changed.

`splitbrain demo anomalies --markdown` prints this page from the stored results. To add or change an anomaly, edit its
product's file in `system_under_test/anomalies/`.
"""


def render_document(all_results: list[AnomalyResults]) -> str:
    """Render the page as Markdown. The results must be sorted by product."""
    sections = [INTRODUCTION, f"**Seen:** {summarize(all_results)}\n"]
    for product, product_results in groupby(all_results, key=lambda results: results.entry.product):
        sections.append(f"## {product}\n")
        sections += [_render_anomaly(results) for results in product_results]
    return "\n".join(sections)


def _render_anomaly(results: AnomalyResults) -> str:
    entry = results.entry
    why = textwrap.fill(" ".join(entry.why.split()), 120, break_long_words=False, break_on_hyphens=False)
    kinds = " or ".join(f"`{name}`" for name in entry.finds)
    return f"""### {entry.title}

`{entry.name}`, in {entry.product} {entry.version}. Source: <{entry.source}>

{why}

```
splitbrain run {entry.run}
```

**Expected:** {entry.expected} ({kinds})

**Seen:** {results.describe_attempts()}.

The control:

```
splitbrain run {entry.control}
```

**Seen:** {results.describe_controls()}.
"""
